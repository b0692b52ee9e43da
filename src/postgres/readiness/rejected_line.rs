//! Sets aside a configuration line that PostgreSQL rejects. After a syntax error or an unknown parameter, PostgreSQL ignores every
//! reload and does not start, so no standby can be frozen and no commit can be released. The callers act only while clients cannot write.

use crate::connection::outcome::{OperationError, Outcome};
use crate::session::Session;
use crate::sessionless::Sessionless;
use crate::start::data_directory::refusal;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::limited;
use pgfo_system::os::{if_there, write_whole};
use pgfo_system::proc::is_mount_point;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The rows of the lines that keep PostgreSQL from applying any setting. An invalid value affects only its own line.
pub(crate) const REJECTED: &str = "SELECT sourcefile, sourceline, error FROM pg_file_settings WHERE error IS NOT NULL \
    AND NOT EXISTS (SELECT FROM pg_file_settings WHERE applied) ORDER BY name IS NOT NULL, seqno";
/// A reload takes a few milliseconds, so the files are examined if it has had no effect after this time.
const RELOAD_MAX: Duration = Duration::from_millis(150);
const PREFIX: &str = "# Rejected by PostgreSQL, and set aside by pgfo: ";
/// Without one of these lines, clients would be locked out, or PostgreSQL would use other files.
const INDISPENSABLE: [&str; 8] =
    ["include", "ssl", "listen_addresses", "port", "data_directory", "hba_file", "ident_file", "hosts_file"];
/// The defaults of these settings, and of those whose names begin like this, can protect less than the operator's values.
const PROTECTIONS: [&str; 27] = [
    "recovery_min_apply_delay",
    "recovery_target",
    "restore_command",
    "archive",
    "synchronous_commit",
    "synchronous_standby_names",
    "synchronized_standby_slots",
    "primary_slot_name",
    "wal_keep_size",
    "max_slot_wal_keep_size",
    "wal_level",
    "wal_log_hints",
    "wal_sync_method",
    "fsync",
    "full_page_writes",
    "restart_after_crash",
    "hot_standby",
    "default_transaction_read_only",
    "default_transaction_isolation",
    "allow_alter_system",
    "password_encryption",
    "unix_socket",
    "shared_preload_libraries",
    "session_preload_libraries",
    "pgaudit",
    "log_statement",
    "log_connections",
];
/// The settings in effect whose lines are gone from the files, or have become unreadable. A reload would reset them.
const UNSET: &str = "SELECT name FROM pg_settings s WHERE source = 'configuration file' AND sourcefile NOT LIKE '%/postgresql.auto.conf' \
    AND NOT EXISTS (SELECT FROM pg_file_settings f WHERE lower(f.name) = lower(s.name))";
/// A file with more errors than this is probably not a configuration file.
pub const LINES_MAX: usize = 16;
/// This file in the data directory lists the changed files, one path on each line.
const CHANGED_FILES: &str = "pgfo.set-aside";

/// A line of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedLine {
    pub file: PathBuf,
    /// The first line has the number 1.
    pub number: usize,
}

impl RejectedLine {
    /// Returns the first place that an error of `postgres -C` names. No server runs then that could return it as a row.
    pub fn named_in(error: &str) -> Option<Self> {
        let (file, rest) = error.split_once(" in file \"")?.1.split_once("\" line ")?;
        Some(Self {
            file: file.into(),
            number: rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()?,
        })
    }

    /// Returns the real path of the file, its content, and the repaired content, unless the line has to stay.
    fn plan(&self) -> io::Result<(PathBuf, Vec<u8>, Vec<u8>)> {
        let file = self.file.canonicalize()?;
        if let Some(why) = file.ancestors().take(2).find_map(refusal) {
            return Err(io::Error::other(why));
        }
        if is_mount_point("self", &file)? {
            return Err(io::Error::other("the file is a mount point"));
        }
        let text = limited::read(&file)?;
        let lines: Vec<&[u8]> = text.split_inclusive(|byte| *byte == b'\n').collect();
        // PostgreSQL names the preceding line for an error at the end of an unterminated one. Its next report is then exact.
        let is_ambiguous = !text.ends_with(b"\n") && self.number + 1 == lines.len();
        let index = if is_ambiguous { Some(self.number) } else { self.number.checked_sub(1) };
        let line = index
            .and_then(|it| lines.get(it))
            .map(|it| it.trim_ascii().to_ascii_lowercase())
            .unwrap_or_default();
        if INDISPENSABLE.iter().any(|name| may_set(&line, name)) {
            return Err(io::Error::other("PostgreSQL would fall back to defaults that can lock clients out"));
        }
        if let Some(name) = PROTECTIONS.iter().find(|name| !is_ambiguous && may_set(&line, name)) {
            return Err(io::Error::other(format!(
                "the line may be meant to set {name}, and its removal could weaken a protection"
            )));
        }
        let repaired = if is_ambiguous {
            [&text[..], b"\n"].concat()
        } else if line.is_empty() || line.starts_with(b"#") {
            return Err(io::Error::other("that line has no setting"));
        } else {
            let (before, after) = lines.split_at(self.number - 1);
            [before.concat(), PREFIX.into(), after.concat()].concat()
        };
        Ok((file, text, repaired))
    }

    /// Turns the line into a comment, after it has saved the file beside the original. The caller then asks PostgreSQL again.
    pub fn set_aside(&self, data_dir: &Path) -> io::Result<()> {
        let (file, text, repaired) = self.plan()?;
        let original = file.metadata()?;
        let mode = original.mode() & 0o777;
        if marked_lines(&text).is_empty() || !backup_of(&file).exists() {
            write_whole(&backup_of(&file), &text, mode)?;
        }
        if !changed_files(data_dir)?.contains(&file) {
            let mut list =
                std::fs::File::options().append(true).create(true).open(data_dir.join(CHANGED_FILES))?;
            writeln!(list, "{}", file.display()).and_then(|()| list.sync_all())?;
        }
        // `write_whole` would remove `postgresql.conf.new`, which may be the operator's.
        let staged = backup_of(&file).with_extension("pgfo-new");
        write_whole(&staged, &repaired, mode)?;
        match std::os::unix::fs::chown(&staged, None, Some(original.gid())) {
            // PostgreSQL's user can keep only a group that it belongs to.
            Err(why) if why.kind() != io::ErrorKind::PermissionDenied => Err(why),
            _ => std::fs::rename(staged, file),
        }
    }

    /// Returns the findings about this line while it is still in effect. `error` is PostgreSQL's message.
    pub(crate) fn findings(&self, error: &str) -> Vec<Finding> {
        let place = if self.number == 0 {
            String::new()
        } else {
            format!(" in {}, line {}", self.file.display(), self.number)
        };
        let what = format!(
            "PostgreSQL applies no configuration changes at a reload because of an error{place}: {error}"
        );
        let remedy = "correct that, and reload PostgreSQL";
        let stuck = self.plan().err().map(|why| {
            Finding::new(
                Check::ConfigurationStuck,
                format!("a failover needs a reload, and pgfo could not set the error{place} aside: {why}"),
                remedy,
            )
        });
        std::iter::once(Finding::new(Check::Configuration, what, remedy)).chain(stuck).collect()
    }
}

/// Returns the findings about the files of a standby that grants no session. pgfo can read no setting from files that PostgreSQL rejects,
/// even if a reload would skip only an invalid value.
pub async fn findings_without_session(standby: &Sessionless, deadline: Instant) -> Outcome<Vec<Finding>> {
    let of_error = |error: String| {
        let stuck = || {
            let what = format!(
                "a failover needs a reload, which pgfo cannot check without a session because of this error: {error}"
            );
            vec![Finding::new(Check::ConfigurationStuck, what, "correct that, and reload PostgreSQL")]
        };
        RejectedLine::named_in(&error).map_or_else(stuck, |line| line.findings(&error))
    };
    standby.read(deadline, move |settings| Ok(settings.rejection()?.map(of_error).unwrap_or_default())).await
}

/// Returns whether a line begins with `name`, apart from two typing errors in a long name or one in a medium one, or with its last words.
fn may_set(line: &[u8], name: &str) -> bool {
    fn begins_with(line: &[u8], name: &[u8], errors: usize) -> bool {
        let same = line.iter().zip(name).take_while(|(a, b)| a == b).count();
        let (line, Some(rest)) = (&line[same..], name.get(same + 1..)) else {
            return !line.get(same).is_some_and(u8::is_ascii_alphanumeric);
        };
        let next = line.get(1..).unwrap_or_default();
        let edits = [(next, rest), (line, rest), (next, &name[same..])];
        errors > 0 && edits.iter().any(|(line, name)| begins_with(line, name, errors - 1))
    }
    let errors = usize::from(name.len() > 4) + usize::from(name.len() > 7);
    let mut endings =
        name.match_indices('_').map(|(at, _)| &name[at + 1..]).filter(|ending| ending.contains('_'));
    line.starts_with(name.as_bytes())
        || endings.any(|ending| begins_with(line, ending.as_bytes(), 0))
        || begins_with(line, name.as_bytes(), errors)
}

/// `include_dir` reads only the names that end in `.conf`.
fn backup_of(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".pgfo-backup");
    name.into()
}

fn changed_files(data_dir: &Path) -> io::Result<BTreeSet<PathBuf>> {
    Ok(if_there(limited::read_to_string(data_dir.join(CHANGED_FILES)))?
        .unwrap_or_default()
        .lines()
        .map(PathBuf::from)
        .collect())
}

fn marked_lines(text: &[u8]) -> Vec<String> {
    let lines = (1_usize..).zip(text.split(|byte| *byte == b'\n'));
    lines
        .filter(|(_, line)| line.starts_with(PREFIX.as_bytes()))
        .map(|(number, _)| number.to_string())
        .collect()
}

/// Reports the lines that were set aside, until the operator has dealt with them. `in_use` are the files that have a setting now.
pub fn reports<'a>(data_dir: &Path, in_use: impl Iterator<Item = &'a str>) -> io::Result<Vec<Finding>> {
    // A rejoin replaces the list, and may keep the files.
    let mut files = changed_files(data_dir)?;
    files.extend(in_use.filter_map(|file| data_dir.join(file).canonicalize().ok()));
    let mut found = Vec::new();
    for (file, backup) in
        files.iter().map(|file| (file, backup_of(file))).filter(|(_, backup)| backup.exists())
    {
        let lines = marked_lines(&if_there(limited::read(file))?.unwrap_or_default()).join(", ");
        let (which, remedy) = match lines.is_empty() {
            // ALTER SYSTEM drops comments.
            _ if file.ends_with("postgresql.auto.conf") => (
                "a line".to_owned(),
                format!("compare the file with {}, and delete that backup", backup.display()),
            ),
            false => (
                format!("line {lines}"),
                format!(
                    "correct or delete that line, which is a comment now; the former file is {}",
                    backup.display()
                ),
            ),
            true => continue,
        };
        let what = format!(
            "pgfo has set aside {which} of {}, because PostgreSQL rejected it and clients could not write",
            file.display()
        );
        found.push(Finding::new(Check::LineSetAside, what, remedy));
    }
    Ok(found)
}

impl Session {
    /// Sets the rejected lines aside and reloads, if the reload that was requested at `since` is overdue.
    pub(crate) async fn unblock_overdue_reload(
        &mut self,
        since: &mut Instant,
        deadline: Instant,
    ) -> Outcome<()> {
        if since.elapsed() >= RELOAD_MAX {
            if self.set_rejected_aside(deadline).await? {
                self.alter(&[], deadline).await?;
            }
            *since = Instant::now();
        }
        Ok(())
    }

    /// Like [`Self::alter`], for a change that clients wait for. `ALTER SYSTEM` itself fails after a syntax error in its file.
    pub(crate) async fn alter_urgently(
        &mut self,
        statements: &[crate::SettingChange],
        deadline: Instant,
    ) -> Outcome<()> {
        match self.alter(statements, deadline).await {
            Err(OperationError::Failed(_)) if self.is_open() && self.set_rejected_aside(deadline).await? => {
                self.alter(statements, deadline).await
            }
            altered => altered,
        }
    }

    /// Fails if the failover may succeed without this member, or the reload would end a protection whose name is beyond recognition.
    async fn check_set_aside(&mut self, deadline: Instant) -> Outcome<()> {
        let stays = |why: &str| {
            Err(OperationError::Failed(format!(
                "PostgreSQL ignores every reload because of a rejected line, which stays {why}"
            )))
        };
        if self.keeps_rejected_lines {
            return stays("unless the failover turns out to need this member");
        }
        // An idle session reads the files only at its next statement, so it may never have seen the setting that the postmaster has.
        let mut new = self.sibling();
        new.open_unprepared(deadline).await?;
        for row in new.rows(UNSET, deadline).await? {
            let name: &str = row.try_get(0)?;
            if PROTECTIONS.iter().chain(&INDISPENSABLE).any(|it| name.starts_with(it)) {
                return stays(&format!("because {name} would return to its default"));
            }
        }
        Ok(())
    }

    /// Returns whether there was a rejected line.
    async fn set_rejected_aside(&mut self, deadline: Instant) -> Outcome<bool> {
        for done in 0..LINES_MAX {
            let rows = match self.rows(REJECTED, deadline).await {
                // A readiness check reports the missing privilege, and the reload may only be slow.
                Err(OperationError::Failed(_)) => Vec::new(),
                rows => rows?,
            };
            let Some(row) = rows.first() else { return Ok(done > 0) };
            self.check_set_aside(deadline).await?;
            let number = row.try_get::<_, Option<i32>>(1)?.and_then(|it| it.try_into().ok()).unwrap_or(0);
            let line =
                RejectedLine { file: row.try_get::<_, Option<&str>>(0)?.unwrap_or_default().into(), number };
            let (data_dir, error) = (self.data_dir().to_owned(), row.try_get::<_, &str>(2)?);
            let changed =
                match timeout_at(deadline, tokio::task::spawn_blocking(move || line.set_aside(&data_dir)))
                    .await
                {
                    Ok(joined) => joined.map_err(io::Error::other).and_then(|changed| changed),
                    Err(_) => Err(io::ErrorKind::TimedOut.into()),
                };
            changed.map_err(|why| OperationError::Unknown(format!("PostgreSQL ignores every reload ({error}), and pgfo could not set that error aside: {why}")))?;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_the_rejected_lines_change_and_are_reported_until_they_are_gone() {
        let dir = tempfile::tempdir().unwrap();
        let (real, link) = (dir.path().join("real.conf"), dir.path().join("link.conf"));
        let original = b"# caf\xe9\r\nold = 1\r\n INCLUDE 'gone'\r\nport = 5\r\nsecret 'x";
        fs::write(&real, original).unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let set_aside = |number| RejectedLine { file: link.clone(), number }.set_aside(dir.path()).is_ok();
        assert_eq!([0, 1, 2, 2, 3, 5, 6].map(set_aside), [false, false, true, false, false, true, false]);
        let prefix = PREFIX.as_bytes();
        assert_eq!(
            fs::read(&real).unwrap(),
            [&original[..8], prefix, &original[8..44], prefix, &original[44..]].concat()
        );
        assert!(link.is_symlink() && fs::read(backup_of(&real)).unwrap() == original);
        let reported = || reports(dir.path(), std::iter::empty()).unwrap();
        assert!(
            matches!(&reported()[..], [one] if one.what.contains("line 2, 5 of") && !one.what.contains("secret"))
        );
        fs::write(&real, "port = 5\n").unwrap();
        assert_eq!(reported(), []);
    }

    #[test]
    fn a_line_stays_if_it_may_be_meant_to_set_a_protection() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.conf");
        for (line, stays) in [
            ("recovery_min_apply_delay = 1 h", true),
            ("Recovery_min_aplpy_delay = '1h'", true),
            ("min_apply_delay = '1h'", true),
            ("achive_command = 'x'", true),
            ("lisen_addresses = '*'", true),
            ("wrok_mem = 4MB", false),
            ("wal_keep_segments = 64", false),
            ("recovery_prefetch = = on", false),
        ] {
            fs::write(&file, format!("{line}\n")).unwrap();
            assert_eq!(
                RejectedLine { file: file.clone(), number: 1 }.set_aside(dir.path()).is_err(),
                stays,
                "{line}"
            );
        }
    }

    #[test]
    fn a_valid_line_an_indispensable_one_and_a_staged_file_stay() {
        let dir = tempfile::tempdir().unwrap();
        let (file, staged) = (dir.path().join("a.conf"), dir.path().join("a.conf.new"));
        fs::write(&file, "ssl = on;\nvalid = 1\nwork_mem =").unwrap();
        fs::write(&staged, "").unwrap();
        let set_aside = |number| RejectedLine { file: file.clone(), number }.set_aside(dir.path()).is_ok();
        assert_eq!([1, 2, 3].map(set_aside), [false, true, true]);
        assert_eq!(fs::read_to_string(&file).unwrap(), format!("ssl = on;\nvalid = 1\n{PREFIX}work_mem =\n"));
        assert!(staged.exists());
    }
}
