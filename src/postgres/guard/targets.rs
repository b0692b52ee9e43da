//! Disables, together with the seal, the recovery targets that a restore left in `postgresql.auto.conf`. With such a target, a
//! sealed PostgreSQL instance would stop replay there, or even end recovery and accept writes (L7, S2). One byte per line is
//! overwritten in place. That works on a full disk, and a running server sees a valid line both before and after.

use crate::format::files::AUTO_CONF;
use crate::format::values::RECOVERY_TARGETS;
use pgfo_system::os::if_there;
use pgfo_system::raw_text;
use pgfo_system::restore_command::sealed;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The file has at most one line per setting, and PostgreSQL has about 400 settings.
const AUTO_CONF_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Comments out each line that sets a recovery target, and flushes the file.
///
/// # Errors
/// Returns an error if the file cannot be read, or contains such a line that cannot be changed. The seal alone is not effective
/// in that case.
pub(super) fn comment_out(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join(AUTO_CONF);
    let Some(text) = read(&path)? else { return Ok(()) };
    let mut at = 0;
    let mut found = Vec::new();
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        if sets_target(line) {
            found.push(at);
        }
        at += line.len() as u64;
    }
    if found.is_empty() {
        return Ok(());
    }
    let file = OpenOptions::new().write(true).open(&path)?;
    for at in found {
        file.write_all_at(b"#", at)?;
    }
    file.sync_all()
}

/// Blocks a former primary's access to the WAL archive until it follows the new primary. With its own `restore_command`, its
/// next start would adopt the newest timeline in the archive, even if a dead winner left it there. If it is past that
/// timeline's fork, it would not start at all. If the setting cannot be written, for example on a full disk, the seal is still
/// effective.
pub(crate) fn shut_archive(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join(AUTO_CONF);
    let Some(text) = read(&path)? else { return Ok(()) };
    let mut command = None;
    for line in text.split(|byte| *byte == b'\n') {
        let (name, value) = setting(line);
        if name.eq_ignore_ascii_case(b"restore_command") {
            // A hand-written value may use syntax that is not understood here.
            let Some(value) = unquoted(value) else { return Ok(()) };
            command = Some(value);
        }
    }
    let quoted = sealed(command.as_deref()).replace('\\', r"\\").replace('\'', "''");
    let begin = if text.last().is_some_and(|last| *last != b'\n') { "\n" } else { "" };
    let end = text.len() as u64;
    let file = OpenOptions::new().write(true).open(&path)?;
    let line = format!("{begin}restore_command = '{quoted}'\n");
    let written = file.write_all_at(&raw_text::encode(&line), end).and_then(|()| file.sync_all());
    if written.is_err() {
        // PostgreSQL does not start with an incomplete line.
        file.set_len(end)?;
    }
    written
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    if_there(pgfo_system::limited::read_at_most(path, AUTO_CONF_BYTES_MAX))
}

/// Returns the name and value of a line `name = value` or `name value`.
pub(crate) fn setting(line: &[u8]) -> (&[u8], &[u8]) {
    let line = line.trim_ascii();
    let end = line.iter().position(|byte| byte.is_ascii_whitespace() || *byte == b'=').unwrap_or(line.len());
    let (name, rest) = line.split_at(end);
    let rest = rest.trim_ascii_start();
    (name, rest.strip_prefix(b"=").unwrap_or(rest).trim_ascii_start())
}

/// Unquotes a value in the format that `ALTER SYSTEM` writes.
pub(crate) fn unquoted(value: &[u8]) -> Option<String> {
    let value = raw_text::decode(value);
    let inner = value.strip_prefix('\'')?.strip_suffix('\'')?;
    let mut out = String::new();
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        match c {
            '\'' | '\\' if chars.next() != Some(c) => return None,
            c => out.push(c),
        }
    }
    Some(out)
}

/// Whether a line sets a recovery target. An empty value does not: it overrides a target from another file. The timeline
/// `latest` does not either.
fn sets_target(line: &[u8]) -> bool {
    let (name, value) = setting(line);
    RECOVERY_TARGETS.iter().any(|target| name.eq_ignore_ascii_case(target.as_bytes()))
        && !value.starts_with(b"''")
        && !value.starts_with(b"'latest'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_primary_is_shut_off_from_the_archive_and_its_command_kept() {
        let dir = tempfile::tempdir().unwrap();
        shut_archive(dir.path()).unwrap();
        let path = dir.path().join(AUTO_CONF);
        let shut = |before: &str| {
            std::fs::write(&path, before).unwrap();
            shut_archive(dir.path()).unwrap();
            let after = std::fs::read_to_string(&path).unwrap();
            after.strip_prefix(before).unwrap().trim_start().to_owned()
        };
        assert_eq!(shut(""), format!("restore_command = '{}'\n", sealed(None)));
        let kept = shut(
            r"restore_command = 'old'
port = 1
Restore_Command='cp ''/a b/%f'' \\ %p'",
        );
        let value = unquoted(setting(kept.trim_end().as_bytes()).1).unwrap();
        assert_eq!(value, sealed(Some(r"cp '/a b/%f' \ %p")));
        assert_eq!(shut(r"restore_command = 'a\tb'"), "", "not as ALTER SYSTEM writes it");
    }

    #[test]
    fn only_what_sets_a_target_becomes_a_comment() {
        let dir = tempfile::tempdir().unwrap();
        comment_out(dir.path()).unwrap();
        let path = dir.path().join(AUTO_CONF);
        let before = "# Do not edit\nprimary_conninfo = 'host=a'\nrecovery_target_time = '2024-01-01 00:00:00+00'\n  \
                      Recovery_Target_XID 7\nrecovery_target_action = 'promote'\nrecovery_target_lsn = ''\nrecovery_target='immediate'";
        std::fs::write(&path, before).unwrap();
        for _ in 0..2 {
            comment_out(dir.path()).unwrap();
            let after = "# Do not edit\nprimary_conninfo = 'host=a'\n#ecovery_target_time = '2024-01-01 00:00:00+00'\n# \
                         Recovery_Target_XID 7\nrecovery_target_action = 'promote'\nrecovery_target_lsn = ''\n#ecovery_target='immediate'";
            assert_eq!(std::fs::read_to_string(&path).unwrap(), after);
        }
    }
}
