//! Keeps an unused instance from archiving while it has the cluster's configuration. Its WAL segments have the same names as the
//! cluster's first segments. The last line of `postgresql.auto.conf` overrides all other files, however the instance is started.

use super::conf_file::{self, AUTO_CONF, read_if_there};
use super::files::{self, Owner};
use anyhow::Context as _;
use std::path::Path;

pub const LINE: &[u8] = b"archive_mode = off  # until pgfo join has replaced this unused instance\n";

/// Turns archiving off from the next start on.
pub fn set(data_dir: &Path) -> anyhow::Result<()> {
    let file = data_dir.join(AUTO_CONF);
    if !file.exists() {
        let owner = Owner::of(data_dir).context("could not examine the data directory")?;
        files::write(&file, "", 0o600, owner)?;
    }
    files::change(&file, |text| {
        let mut text = without(text);
        if text.last().is_some_and(|last| *last != b'\n') {
            text.push(b'\n');
        }
        text.extend_from_slice(LINE);
        text
    })
}

/// Returns whether the last line of `postgresql.auto.conf` is [`LINE`].
pub fn is_set(data_dir: &Path) -> anyhow::Result<bool> {
    Ok(read_if_there(&data_dir.join(AUTO_CONF))?.is_some_and(|text| text.ends_with(LINE)))
}

/// Removes the line, if it is there.
pub fn lift(data_dir: &Path) -> anyhow::Result<()> {
    let file = data_dir.join(AUTO_CONF);
    if file.exists() { files::change(&file, without) } else { Ok(()) }
}

fn without(text: &[u8]) -> Vec<u8> {
    conf_file::lines(text).filter(|line| *line != LINE).flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_wins_and_leaves_no_trace() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(AUTO_CONF);
        std::fs::write(&file, "archive_mode = on").unwrap();
        set(dir.path()).unwrap();
        set(dir.path()).unwrap();
        assert!(is_set(dir.path()).unwrap());
        let values: Vec<String> =
            conf_file::assignments(&file).unwrap().into_iter().map(|it| it.value).collect();
        assert_eq!(values, ["on", "off"]);
        lift(dir.path()).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "archive_mode = on\n");
    }
}
