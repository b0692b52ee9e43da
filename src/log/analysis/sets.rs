//! Groups logs into sets. The logs that are named individually form one set, and the logs in each named directory form another.

use crate::{FLAT_MAGIC, HEAD_NAME, STORE_NAME};
use std::io::{Error, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

/// Logs of one cluster.
#[derive(Clone, Debug)]
pub struct LogSet {
    pub name: String,
    pub logs: Vec<PathBuf>,
}

/// Groups the named paths into sets.
pub fn sets(named: &[PathBuf]) -> Result<Vec<LogSet>, String> {
    let mut sets = Vec::new();
    let mut single: Vec<PathBuf> = Vec::new();
    for path in named {
        if is_log(path) {
            single.push(path.clone());
        } else {
            sets.push(folder(path)?);
        }
    }
    if !single.is_empty() {
        let name = single[0].display().to_string();
        let more = single.len() - 1;
        let name = if more == 0 { name } else { format!("{name} and {more} more") };
        sets.insert(0, LogSet { name, logs: single });
    }
    Ok(sets)
}

/// Returns all logs that were named, individually or through the directory that contains them.
pub fn paths(named: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    Ok(sets(named)?.into_iter().flat_map(|set| set.logs).collect())
}

pub fn is_log(path: &Path) -> bool {
    !path.is_dir()
        || path.file_name().is_some_and(|name| name == STORE_NAME)
        || path.join(STORE_NAME).is_dir()
        // These match the remains of a damaged log, and a store under another name. The reader reports the problem.
        || path.join(HEAD_NAME).is_file()
        || path.join("db").is_file()
}

/// Returns whether a file that was found in a directory may be an exported log, judging by its first bytes or its extension.
/// The reader reports any problem with such a file, including a file that cannot be read.
fn may_be_exported(path: &Path) -> bool {
    let is_hidden = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.'));
    let is_called_so = path.extension().is_some_and(|ending| ending == "pgfo" || ending == "log");
    let begins_as_one = || {
        let mut beginning = [0; FLAT_MAGIC.len()];
        match pgfo_system::limited::open(path).and_then(|(mut file, _)| file.read_exact(&mut beginning)) {
            Ok(()) => beginning == *FLAT_MAGIC,
            Err(error) => error.kind() != std::io::ErrorKind::UnexpectedEof,
        }
    };
    !is_hidden && (is_called_so || begins_as_one())
}

/// Returns the error for a directory that cannot be read. It is not skipped, because it may contain a log that would change the
/// result.
fn refused(path: &Path, error: &Error) -> String {
    match error.kind() {
        ErrorKind::PermissionDenied => {
            format!(
                "{}: Permission denied; run the command as the owner of the log, or specify only logs that you can read",
                path.display()
            )
        }
        _ => format!("{}: {error}", path.display()),
    }
}

/// Returns the logs in a directory. Each entry is a file, a log directory, or a member's directory with its log in `log`.
fn folder(path: &Path) -> Result<LogSet, String> {
    let read = |error: Error| refused(path, &error);
    let mut logs = Vec::new();
    for entry in std::fs::read_dir(path).map_err(read)? {
        let entry = entry.map_err(read)?;
        // This directory belongs to the file system, and most users cannot read it.
        if entry.file_name() == "lost+found" {
            continue;
        }
        let entry = entry.path();
        let inner = entry.join("log");
        for dir in [&entry, &inner].into_iter().filter(|dir| dir.is_dir()) {
            dir.join(STORE_NAME).try_exists().map_err(|error| refused(dir, &error))?;
        }
        if entry.is_file() {
            if may_be_exported(&entry) {
                logs.push(entry);
            } else {
                anstream::eprintln!("note: skipping {}, which is not an event log", entry.display());
            }
        } else if entry.is_dir() && is_log(&entry) {
            logs.push(entry);
        } else if inner.is_dir() && is_log(&inner) {
            logs.push(inner);
        }
    }
    logs.sort();
    if logs.is_empty() {
        return Err(format!("{} is not an event log and does not contain one", path.display()));
    }
    Ok(LogSet { name: path.display().to_string(), logs })
}
