//! Controls what a standby may restore from the WAL archive while it is frozen, being promoted, or moving to another primary.
//! The archive outlives every primary, including election winners that died. A promotion must see their timelines there, so
//! that it does not reuse a timeline ID, but no server may replay their WAL. This module must never change what the operator's
//! own `restore_command` does.

use crate::os::if_there;
use pgfo_events::Timeline;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

/// The prefix of every `restore_command` that pgfo sets. It shows a reader of PostgreSQL's configuration where the command came
/// from.
const MARK: &str = ": set by pgfo until it follows or leads; case %f in ";
/// The same prefix as it appears in the title of a shell that runs the command.
pub const MARK_RUNNING: &str = ": set by pgfo until it follows or leads; case ";
/// Runs the operator's own command, which follows as one shell word.
const SHELL: &str = "/bin/sh -c ";
/// While this directory exists in the data directory, timeline history files are looked up in the archive. Each file that is
/// found is kept in this directory.
const ASKING: &str = "pgfo.promoting";
/// The suffix of a command that pgfo derived from a command in a file other than `postgresql.auto.conf`. A reset restores the
/// original in that case.
const OF_OTHER_FILE: &str = " # from another file";
/// A list of this many timelines is easier to read without brackets.
const GROUPED_AFTER: usize = 8;
/// Represents a line feed. `ALTER SYSTEM` rejects line feeds, but a command from another file can contain them.
const LINE_FEED: char = '\u{1}';

/// Returns the command for a frozen standby, which restores no WAL. During a promotion the command reports which timelines
/// exist. Each history file appears empty, so that PostgreSQL takes the next timeline ID but never adopts another server's
/// history. PostgreSQL reads a history file that is already in `pg_wal` itself. An exit status of 0 proves nothing (`… ||
/// true`), so only the fetched file counts.
pub fn frozen(command: &str) -> String {
    let own = original(command);
    if command.is_empty() || hides_other(command) {
        return command.to_owned();
    }
    let own = as_word(own.as_deref().unwrap_or(command));
    format!(
        "{MARK}*.history) test -d {ASKING} && ! test -e pg_wal/%f && {SHELL}{own} && \
         test -s %p && {{ mv %p {ASKING}/%f; : > %p; }} || false;; *) false;; esac"
    )
}

/// Returns the command for a sealed former primary. It is the same as for a frozen standby, because the next start would search
/// the archive for a timeline to follow. `command` is the value in `postgresql.auto.conf`. A command from another file takes
/// effect again when this command is removed.
pub fn sealed(command: Option<&str>) -> String {
    match command {
        Some(command) if !command.is_empty() && !is_of_other_file(command) => frozen(command),
        _ => format!("{MARK}*) false;; esac"),
    }
}

/// Returns whether this command overrides a command that a file other than `postgresql.auto.conf` may have.
pub fn hides_other(value: &str) -> bool {
    is_pgfos(value) && original(value).is_none()
}

/// Returns whether pgfo set this command in place of the operator's.
pub fn is_pgfos(value: &str) -> bool {
    value.starts_with(MARK)
}

/// Returns the command for a standby that lacks WAL which its new primary no longer has. The command restores only the WAL of
/// these timelines.
pub fn only_of(lines: &[Timeline], command: &str) -> String {
    let own = as_word(&original(command).unwrap_or_else(|| command.to_owned()));
    // Timelines that differ only in their last digit share a pattern, because the kernel limits the command to 128 kB.
    let pattern = |group: &[Timeline]| {
        let digits: String = group.iter().filter_map(|line| char::from_digit(line.0 % 16, 16)).collect();
        let last = if group.len() > GROUPED_AFTER {
            vec![format!("[{digits}]")]
        } else {
            digits.chars().map(String::from).collect()
        };
        let first = group[0].0 / 16;
        last.into_iter().map(move |last| format!("{first:07X}{}????????????????", last.to_uppercase()))
    };
    let lines: Vec<_> = lines.chunk_by(|a, b| a.0 / 16 == b.0 / 16).flat_map(pattern).collect();
    format!("{MARK}{}) {SHELL}{own} || false;; *) false;; esac", lines.join("|"))
}

/// Like [`only_of`], for a command that may stay in effect for a long time, and therefore records where the operator's command
/// came from.
pub fn limited_to(lines: &[Timeline], command: &str, of_other_file: bool) -> String {
    only_of(lines, command) + if of_other_file { OF_OTHER_FILE } else { "" }
}

/// Returns whether this command restores the WAL of some timelines only.
pub fn is_limited(value: &str) -> bool {
    value.strip_prefix(MARK).is_some_and(|cases| !cases.starts_with('*'))
}

/// Returns whether the operator's command takes effect again when this command is reset.
pub fn is_of_other_file(value: &str) -> bool {
    hides_other(value) || is_pgfos(value) && value.ends_with(OF_OTHER_FILE)
}

/// Returns whether the process with this title runs the command of a frozen standby or a sealed server.
pub fn runs_frozen(title: &str) -> bool {
    let running = title.split_once(MARK_RUNNING).and_then(|(_, rest)| rest.split_once(" in "));
    running.is_some_and(|(_, cases)| cases.starts_with('*'))
}

/// Returns the operator's own command, if `value` is a command that pgfo derived from it.
pub fn original(value: &str) -> Option<String> {
    let (_, word) = value.strip_prefix(MARK)?.split_once(SHELL)?;
    let mut rest = word.split_once('\'')?.1;
    let mut command = String::new();
    loop {
        let (part, after) = rest.split_once('\'')?;
        command.push_str(part);
        // A quote inside the command is written as a closing quote, an escaped quote and an opening quote.
        match after.strip_prefix(r"\''") {
            Some(more) => {
                command.push('\'');
                rest = more;
            }
            None => return Some(command.replace(LINE_FEED, "\n")),
        }
    }
}

/// Returns whether this `restore_command` restores no WAL of a foreign timeline.
pub fn is_untied(value: &str) -> bool {
    value.is_empty() || is_pgfos(value)
}

/// Quotes a command as one shell word. PostgreSQL expands the placeholders first, even inside quotes.
fn as_word(command: &str) -> String {
    let quoted = format!("'{}'", command.replace('\'', r"'\''"));
    if !command.contains('\n') {
        return quoted;
    }
    format!(r#""$(printf %%s {} | tr '\001' '\012')""#, quoted.replace('\n', &LINE_FEED.to_string()))
}

/// Lets a promotion look up which timelines exist in the archive, so that it reuses none of their IDs (E3).
pub fn let_ask(data_dir: &Path) -> io::Result<()> {
    match fs::create_dir(data_dir.join(ASKING)) {
        Err(e) if e.kind() != ErrorKind::AlreadyExists => Err(e),
        _ => Ok(()),
    }
}

/// Ends the archive lookups after a promotion has completed or failed. The history files that were found are moved to `pg_wal`,
/// where standbys expect the files of all timelines up to their new primary's. Returns the timelines that were found.
pub fn end_asking(data_dir: &Path) -> io::Result<Vec<Timeline>> {
    let dir = data_dir.join(ASKING);
    let Some(entries) = if_there(fs::read_dir(&dir))? else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(".history"));
        let number = number.and_then(|number| u32::from_str_radix(number, 16).ok());
        let there = data_dir.join("pg_wal").join(&name);
        // PostgreSQL keeps an empty file if it was searching for a timeline to follow at that moment.
        if number.is_some() && fs::metadata(&there).map_or(true, |known| known.len() == 0) {
            fs::rename(entry.path(), there)?;
        } else {
            fs::remove_file(entry.path())?;
        }
        found.extend(number.map(Timeline));
    }
    fs::remove_dir(&dir)?;
    found.sort_unstable();
    Ok(found)
}

/// Removes the last, partial segment of the old timeline from the archive queue, for the case that a winner that died has
/// archived its own segment under that name. An `archive_command` must refuse to overwrite the file, so no later file would
/// ever be archived. The segment's WAL up to the fork is also in the first segment of the new timeline. Returns the removed
/// names.
pub fn give_up_partials(data_dir: &Path) -> io::Result<Vec<String>> {
    let mut given_up = Vec::new();
    for entry in fs::read_dir(data_dir.join("pg_wal").join("archive_status"))? {
        let path = entry?.path();
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else { continue };
        if let Some(partial) = name.strip_suffix(".ready").filter(|name| name.ends_with(".partial")) {
            let partial = partial.to_owned();
            // If the file is gone, it was archived just now.
            if if_there(fs::rename(&path, path.with_extension("done")))?.is_some() {
                given_up.push(partial);
            }
        }
    }
    Ok(given_up)
}

/// Discards the results of the archive lookups when no promotion happened or the promoted server is stopped. They must not
/// influence the next start, and an empty history file would prevent it altogether.
pub fn forget_question(data_dir: &Path) -> io::Result<()> {
    if if_there(fs::remove_dir_all(data_dir.join(ASKING)))?.is_none() {
        return Ok(());
    }
    for entry in fs::read_dir(data_dir.join("pg_wal"))? {
        let entry = entry?;
        let is_history = entry.file_name().to_str().is_some_and(|name| name.ends_with(".history"));
        if is_history && entry.metadata()?.len() == 0 {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::{Limit, Run as _};

    const COMMANDS: [&str; 7] = [
        "cp /archive/%f %p",
        "cp '/a b/%f' \"%p\" # it's ours",
        "fetch %f %p; exit 1",
        "echo %%s \\ 'x''y' &",
        "case %f in a) false;; esac",
        "first %f\nsecond 'it''s'\n",
        ": a 'quoted'",
    ];

    #[test]
    fn the_operators_command_comes_back_whatever_was_made_of_it() {
        for command in COMMANDS {
            let made = frozen(command);
            assert!(!made.contains('\n') && is_untied(&made) && !is_untied(command), "{made}");
            assert_eq!(original(&made).as_deref(), Some(command));
            assert_eq!(frozen(&made), made, "frozen twice");
            let title =
                |command: &str| format!("sh\0-c\0--\0{}\0", command.replace("%f", "00000002.history"));
            assert!(runs_frozen(&title(&made)) && !runs_frozen(&title(command)));
            let some = only_of(&[Timeline(1), Timeline(10)], &made);
            assert!(some.contains("00000001????????????????|0000000A????????????????)"), "{some}");
            assert_eq!(original(&some).as_deref(), Some(command));
            assert!(!runs_frozen(&title(&some)), "the command restores WAL of some timelines");
            assert_eq!(frozen(&some), made);
        }
        assert!(frozen("").is_empty() && is_untied(""));
        let nothing = sealed(None);
        assert!(runs_frozen(&format!("sh\0-c\0{}", nothing.replace("%f", "00000002.history"))));
        assert!(is_untied(&nothing) && original(&nothing).is_none() && frozen(&nothing) == nothing);
        assert_eq!(sealed(Some("cp a b")), frozen("cp a b"));
    }

    /// Expands the placeholders and runs the command, as PostgreSQL does with `system()`.
    fn run(command: &str, dir: &Path, file: &str, path: &str) -> i32 {
        let line = command.replace("%%", "\u{2}").replace("%f", file).replace("%p", path);
        let line = line.replace('\u{2}', "%");
        let status = std::process::Command::new("/bin/sh")
            .arg("-c")
            .arg(line)
            .current_dir(dir)
            .run_attached(Limit::BRIEF);
        status.unwrap().code().unwrap()
    }

    #[test]
    fn histories_are_reported_in_a_promotion_only_and_wal_never() {
        let dir = tempfile::tempdir().unwrap();
        let (data, archive) = (dir.path().join("data"), dir.path().join("it's"));
        fs::create_dir_all(data.join("pg_wal")).unwrap();
        fs::create_dir(&archive).unwrap();
        for file in ["00000002.history", "00000001.history", "000000020000000000000003"] {
            fs::write(archive.join(file), "1\t0/3000000\n").unwrap();
        }
        let own = format!("cp \"{0}/%f\" %p 2>/dev/null\ntest -e %p # {0}", archive.display());
        let command = frozen(&own);
        let ask = |file: &str| run(&command, &data, file, "pg_wal/RECOVERYHISTORY");
        assert_eq!(ask("00000002.history"), 1, "no promotion is in progress");
        let_ask(&data).unwrap();
        let_ask(&data).unwrap();
        fs::write(data.join("pg_wal/00000001.history"), "its own").unwrap();
        assert_eq!(ask("00000001.history"), 1, "PostgreSQL reads the local file");
        assert_eq!(ask("00000002.history"), 0);
        assert_eq!(fs::read(data.join("pg_wal/RECOVERYHISTORY")).unwrap(), b"");
        fs::remove_file(data.join("pg_wal/RECOVERYHISTORY")).unwrap();
        assert_eq!(ask("00000003.history"), 1);
        assert_eq!(ask("000000020000000000000003"), 1);
        assert_eq!(run(&only_of(&[Timeline(2)], &own), &data, "000000020000000000000003", "got"), 0);
        assert_eq!(run(&only_of(&[Timeline(1)], &own), &data, "000000020000000000000003", "got"), 1);
        for (omitted, code) in [(3, 0), (2, 1)] {
            let many: Vec<_> = (1..10_000).filter(|it| *it != omitted).map(Timeline).collect();
            assert_eq!(run(&only_of(&many, &own), &data, "000000020000000000000003", "got"), code);
        }

        assert_eq!(end_asking(&data).unwrap(), [Timeline(2)]);
        assert_eq!(fs::read(data.join("pg_wal/00000002.history")).unwrap(), b"1\t0/3000000\n");
        assert_eq!(end_asking(&data).unwrap(), []);
        assert_eq!(ask("00000003.history"), 1);

        // An interrupted promotion leaves nothing behind.
        fs::remove_file(data.join("pg_wal/00000002.history")).unwrap();
        let_ask(&data).unwrap();
        assert_eq!(ask("00000002.history"), 0);
        fs::rename(data.join("pg_wal/RECOVERYHISTORY"), data.join("pg_wal/00000002.history")).unwrap();
        forget_question(&data).unwrap();
        forget_question(&data).unwrap();
        let left: Vec<_> =
            fs::read_dir(data.join("pg_wal")).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(left, ["00000001.history"]);
        assert_eq!(ask("00000002.history"), 1);
    }

    #[test]
    fn a_command_that_succeeds_without_a_file_reports_no_timeline() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("pg_wal")).unwrap();
        let_ask(dir.path()).unwrap();
        for command in ["cp nowhere/%f %p 2>/dev/null || true", "cat nowhere/%f 2>/dev/null > %p; true"] {
            assert_eq!(run(&frozen(command), dir.path(), "00000002.history", "pg_wal/RECOVERYHISTORY"), 1);
        }
        assert_eq!(end_asking(dir.path()).unwrap(), []);
    }

    #[test]
    fn a_partial_segment_no_longer_waits_to_be_archived() {
        let dir = tempfile::tempdir().unwrap();
        let status = dir.path().join("pg_wal/archive_status");
        fs::create_dir_all(&status).unwrap();
        for name in ["000000010000000000000003.partial.ready", "000000030000000000000003.ready"] {
            fs::write(status.join(name), "").unwrap();
        }
        assert_eq!(give_up_partials(dir.path()).unwrap(), ["000000010000000000000003.partial"]);
        assert!(status.join("000000010000000000000003.partial.done").exists());
        assert!(status.join("000000030000000000000003.ready").exists());
    }
}
