//! M14: starts a standby with the limits that its data needs, such as `max_connections`.
//!
//! A standby refuses a limit below the one in its control file. Every member of a stopped cluster starts as a standby, so none would
//! start after the operator has lowered a limit. The recorded value therefore stays in effect, and the lower one waits for a restart of
//! the primary. All calls block.

use super::check::lowered_limits;
use crate::format::files::AUTO_CONF;
use crate::guard::seal::SEAL_FILE;
use crate::processes::process::Postmaster;
use pgfo_system::limited;
use pgfo_system::os::{if_there, write_whole};
use rustix::process::Signal;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The file in the data directory in which a supervisor keeps the settings of its last start.
pub const SUPERVISOR_SETTINGS: &str = "pgfo.supervisor.conf";
/// Ends each line that holds a limit.
const MARK: &[u8] = b" # only for this start\n";

/// Puts the recorded limits into the configuration of a stopped standby, and returns the names of those that it lowers.
pub fn hold_limits(bin_dir: &Path, data_dir: &Path) -> io::Result<Vec<&'static str>> {
    if Postmaster::open(data_dir).is_ok() {
        return Ok(Vec::new());
    }
    // A start that has failed leaves its lines.
    write(data_dir, &[])?;
    let limits =
        if data_dir.join(SEAL_FILE).exists() { lowered_limits(bin_dir, data_dir)? } else { Vec::new() };
    write(data_dir, &limits)?;
    Ok(limits.into_iter().map(|(name, _)| name).collect())
}

/// Removes the held limits of an instance that has started, because `ALTER SYSTEM` would keep them. The file is shortened in place, so
/// that no concurrent change is lost.
pub(crate) fn release_limits(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join(AUTO_CONF);
    if held_bytes(&if_there(limited::read(&path))?.unwrap_or_default()) == 0 {
        return Ok(());
    }
    let (file, mut text) = (File::options().read(true).write(true).open(path)?, Vec::new());
    (&file).take(file.metadata()?.len()).read_to_end(&mut text)?;
    file.set_len((text.len() - held_bytes(&text)) as u64)?;
    // After a reload, PostgreSQL reports the lower values as waiting for a restart.
    Postmaster::open(data_dir).iter().try_for_each(|postmaster| postmaster.signal(Signal::HUP))
}

fn held_bytes(text: &[u8]) -> usize {
    let lines = text.split_inclusive(|byte| *byte == b'\n').rev();
    lines.take_while(|line| line.ends_with(MARK)).map(<[u8]>::len).sum()
}

/// Replaces the held limits.
fn write(data_dir: &Path, limits: &[(&str, u64)]) -> io::Result<()> {
    let path = data_dir.join(AUTO_CONF);
    let before = if_there(limited::read(&path))?.unwrap_or_default();
    let own = before.split_inclusive(|byte| *byte == b'\n').filter(|line| !line.ends_with(MARK));
    let mut text: Vec<u8> = own.flatten().copied().collect();
    for (name, value) in limits {
        text.extend(text.last().is_some_and(|last| *last != b'\n').then_some(b'\n'));
        text.extend([format!("{name} = {value}").as_bytes(), MARK].concat());
    }
    if text == before {
        return Ok(());
    }
    write_whole(&path, &text, std::fs::metadata(data_dir)?.mode() & 0o640)
}
