//! The files with the settings that must not apply to a copy of the data on another host. `postgresql.conf` includes each file by a
//! path that leads through pgfo's configuration directory, so PostgreSQL skips it on a host without pgfo.

use crate::format::values::escaped;
use pgfo_system::os::{if_there, write_whole_for};
use pgfo_system::{limited, raw_text};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The file in the data directory with the settings of quorum commit.
pub const QUORUM_COMMIT: &str = "pgfo.quorum_commit.conf";
/// The file beside the commit guard that preloads it.
pub const COMMIT_GUARD: &str = "pgfo.commit_guard.conf";
const DIRECTIVE: &str = "include_if_exists";
/// Ends the line of `postgresql.conf` that stands for the operator's `ALTER SYSTEM`.
const MOVED: &str = "  # pgfo moved this from postgresql.auto.conf.";

/// Returns whether this path names one of the files.
pub fn is_included(path: impl AsRef<Path>) -> bool {
    [QUORUM_COMMIT, COMMIT_GUARD].iter().any(|name| path.as_ref().ends_with(name))
}

/// Returns whether the path that PostgreSQL reports as the source of a setting leads to `file`.
pub fn is_source(source: &str, file: &Path) -> bool {
    Path::new(&raw_text::os_string(source)).ends_with(file.strip_prefix("/").unwrap_or(file))
}

/// Returns the directory that shows that this host is a member. The package alone creates `/etc/pgfo`, but not `tls` in it.
pub fn anchor(pgfo_toml: &Path) -> io::Result<PathBuf> {
    let directory = fs::canonicalize(pgfo_toml)?.with_file_name("");
    fs::canonicalize(Some(directory.join("tls")).filter(|tls| tls.is_dir()).unwrap_or(directory))
}

/// Returns the line that includes `file` if `anchor` exists.
pub fn directive(anchor: &Path, file: &Path) -> String {
    let text = |path: &Path| escaped(&raw_text::decode(path.as_os_str().as_encoded_bytes()));
    let back = "../".repeat(anchor.components().count() - 1);
    format!("{DIRECTIVE} = '{}/{back}{}'  # Keep this line of pgfo last.\n", text(anchor), text(file))
}

/// Returns the text of `postgresql.conf` with exactly these directives. They move to the end only if they differ, or if `must_be_last`.
pub fn with_directives(text: &[u8], directives: &[String], must_be_last: bool) -> Vec<u8> {
    let text = raw_text::decode(text);
    let is_own = |line: &&str| {
        let named = line.trim_start().strip_prefix(DIRECTIVE).and_then(|rest| rest.rsplit('\'').nth(1));
        named.is_some_and(is_included)
    };
    let (own, others): (Vec<&str>, Vec<&str>) = text.split_inclusive('\n').partition(is_own);
    if !must_be_last && own.iter().map(|it| it.trim()).eq(directives.iter().map(|it| it.trim())) {
        return raw_text::encode(&text);
    }
    appended(&others.concat(), &directives.concat())
}

/// Returns the text of `postgresql.conf` without an earlier moved line, and with `setting` as the new one.
pub fn with_moved(text: &[u8], setting: Option<&str>) -> Vec<u8> {
    let text = raw_text::decode(text);
    let others: String = text.split_inclusive('\n').filter(|it| !it.trim_end().ends_with(MOVED)).collect();
    appended(&others, &setting.map(|it| format!("{it}{MOVED}\n")).unwrap_or_default())
}

fn appended(text: &str, lines: &str) -> Vec<u8> {
    let end = if lines.is_empty() || text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    raw_text::encode(&format!("{text}{end}{lines}"))
}

/// Returns the content of a file with these settings.
pub(crate) fn content<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<u8> {
    let lines = settings.into_iter().map(|(name, value)| format!("{name} = '{}'\n", escaped(value)));
    raw_text::encode(&format!(
        "# pgfo's daemon writes this file, and reverts edits.\n{}",
        lines.collect::<String>()
    ))
}

/// Makes a file have these bytes, with the owner and the permissions that its directory suggests. Returns whether it has changed.
pub(crate) fn write(file: &Path, bytes: &[u8]) -> io::Result<bool> {
    if if_there(limited::read(file))?.is_some_and(|before| before == bytes) {
        return Ok(false);
    }
    let directory = fs::metadata(file.with_file_name(""))?;
    let owner = rustix::process::geteuid().is_root().then(|| (directory.uid(), directory.gid()));
    write_whole_for(owner, file, bytes, directory.mode() & 0o640).map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directives_come_once_and_leave_no_trace() {
        let own = |data: &str| [directive("/etc/pgfo/tls".as_ref(), &Path::new(data).join(QUORUM_COMMIT))];
        assert!(own("/it's")[0].contains("'/etc/pgfo/tls/../../..//it''s/pgfo.quorum_commit.conf'"));
        let before = b"# L\xf6sung\r\ninclude_if_exists = 'other.conf'\r\n";
        let once =
            with_directives(&with_directives(before, &own("/of/the/primary"), false), &own("/it's"), false);
        assert_eq!(once, [before, own("/it's")[0].as_bytes()].concat());
        let edited = [&once[..], b"port = 1"].concat();
        assert_eq!(with_directives(&edited, &own("/it's"), false), edited);
        let moved = with_directives(&edited, &own("/it's"), true);
        assert_eq!(moved, [before, &b"port = 1\n"[..], own("/it's")[0].as_bytes()].concat());
        assert_eq!(with_directives(&once, &[], false), before);
    }
}
