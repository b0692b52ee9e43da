//! Keeps PostgreSQL's lock files from blocking its start after a power failure.
//!
//! PostgreSQL refuses to start while any process or thread of its user has the ID that a lock file names (`CreateLockFile`). pgfo
//! starts just before PostgreSQL, so one of its threads can get the ID that the postmaster had in the previous boot. So can a
//! process of another cluster. PostgreSQL also refuses a lock file whose content did not reach the disk.

use pgfo_system::os::{boot_now, cwd_inode, if_there, wall_now};
use pgfo_system::proc;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

/// Linux assigns only lower IDs.
const UNUSED_PID: &str = "4194304";
const LOCK_FILE_BYTES_MAX: u64 = 16 * 1024;

/// A postmaster writes its lock file within this time after it has created it.
const WRITTEN_WITHIN: std::time::Duration = std::time::Duration::from_secs(2);

/// Removes the lock files that name no process, unless a process of PostgreSQL works in the data directory. A postmaster changes
/// to that directory before it creates them.
pub(crate) fn remove_blank(bin_dir: &Path, data_dir: &Path) -> io::Result<()> {
    let setting = |name| {
        Ok::<_, io::Error>(pgfo_postgres::setting_at_start(bin_dir, data_dir, name)?.unwrap_or_default())
    };
    let remove = |path: &Path| {
        if is_blank(path)? {
            // A socket's lock file may be that of another instance, which is just starting.
            std::thread::sleep(WRITTEN_WITHIN);
            if is_unused(data_dir)? && is_blank(path)? {
                if_there(std::fs::remove_file(path))?;
            }
        }
        io::Result::Ok(())
    };
    remove(&data_dir.join("postmaster.pid"))?;
    // The start itself reports a configuration that PostgreSQL rejects.
    let name = format!(".s.PGSQL.{}.lock", setting("port")?);
    setting("unix_socket_directories")?
        .split(',')
        .try_for_each(|it| remove(&data_dir.join(it.trim().trim_matches('"')).join(&name)))
}

fn is_unused(data_dir: &Path) -> io::Result<bool> {
    let found = pgfo_postgres::scan(data_dir).map_err(io::Error::other)?;
    Ok(!found.iter().any(|process| process.belongs_to_postgres(&found)))
}

fn is_blank(path: &Path) -> io::Result<bool> {
    let is_small =
        if_there(path.symlink_metadata())?.is_some_and(|it| it.is_file() && it.len() <= LOCK_FILE_BYTES_MAX);
    Ok(is_small
        && if_there(pgfo_system::limited::read(path))?
            .is_some_and(|content| content.iter().all(|byte| *byte == 0 || byte.is_ascii_whitespace())))
}

/// Makes the lock files name an unused ID if they name a thread of pgfo, or another newer process. The files stay, so that PostgreSQL still checks whether
/// backends use the former shared memory.
pub(crate) fn disown(data_dir: &Path) -> io::Result<()> {
    let Some(text) = disown_file(&data_dir.join("postmaster.pid"))? else { return Ok(()) };
    let [_pid, _data, _started, port, sockets, ..] = text.lines().collect::<Vec<_>>()[..] else {
        return Ok(());
    };
    // The file names only the first socket directory. The RPM packages add `/tmp`, which may outlast a reboot.
    for directory in [sockets, "/tmp"] {
        disown_file(&data_dir.join(directory).join(format!(".s.PGSQL.{port}.lock")))?;
    }
    Ok(())
}

/// Returns the former content if the file was changed. A new postmaster creates a new file, which this descriptor cannot reach.
fn disown_file(path: &Path) -> io::Result<Option<String>> {
    if !if_there(path.symlink_metadata())?.is_some_and(|it| it.is_file()) {
        return Ok(None);
    }
    let (file, mut content) = (File::options().read(true).write(true).open(path)?, Vec::new());
    (&file).take(LOCK_FILE_BYTES_MAX).read_to_end(&mut content)?;
    let text = String::from_utf8_lossy(&content).into_owned();
    // An earlier call may have ended before it reached the other files.
    let is_stale = |pid: &str| {
        pid == UNUSED_PID || pid.parse().is_ok_and(is_own_program) || is_reused(&text) == Some(true)
    };
    let Some((pid, _)) = text.split_once('\n').filter(|(pid, _)| is_stale(pid)) else {
        return Ok(None);
    };
    file.write_all_at(&[UNUSED_PID.as_bytes(), &content[pid.len()..]].concat(), 0)?;
    Ok(Some(text))
}

/// Returns whether the process that a lock file names is newer than its author. The clock may have been set since, so the process
/// must also work in another directory than the file's postmaster would.
fn is_reused(lock_file: &str) -> Option<bool> {
    let [pid, data_dir, started, ..] = lock_file.lines().collect::<Vec<_>>()[..] else { return None };
    let (pid, started) = (pid.parse::<i32>().ok()?, started.parse::<i64>().ok()?);
    let age = boot_now().0.saturating_sub(proc::stat(pid).ok()??.starttime * proc::TICK_NANOS);
    let began = wall_now().0.saturating_sub_unsigned(age) / 1_000_000_000;
    let directory = std::fs::metadata(data_dir).ok()?;
    Some(began > started.saturating_add(1) && cwd_inode(pid).ok()? != (directory.dev(), directory.ino()))
}

/// Returns whether a thread is known to belong to a process with the name of this one.
fn is_own_program(thread: u32) -> bool {
    let name_of = |thread: u32| proc::name(proc::status(thread).ok()??.tgid).ok();
    name_of(thread).is_some_and(|name| Some(name) == name_of(std::process::id()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newer_process_in_another_directory_is_disowned() {
        let dir = tempfile::tempdir().unwrap();
        let (data, file) = (dir.path(), dir.path().join("postmaster.pid"));
        let now = wall_now().0 / 1_000_000_000;
        for (cwd, started, is_disowned) in
            [(Path::new("/"), now - 60, true), (data, now - 60, false), (Path::new("/"), now + 60, false)]
        {
            let mut process = std::process::Command::new("sleep").arg("60").current_dir(cwd).spawn().unwrap();
            std::fs::write(&file, format!("{}\n{}\n{started}\n", process.id(), data.display())).unwrap();
            disown(data).unwrap();
            process.kill().unwrap();
            process.wait().unwrap();
            let text = pgfo_system::limited::read_to_string(&file).unwrap();
            assert_eq!(text.starts_with(UNUSED_PID), is_disowned, "{text}");
        }
    }
}
