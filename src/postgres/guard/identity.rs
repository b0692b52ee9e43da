//! Verifies that the PostgreSQL instance that answers is the one that a fence of this data directory would stop (I1). Its
//! processes must be visible here, its postmaster must run in that directory, and the directory's files must name that
//! postmaster and its system identifier. A failed check must never be mistaken for a different instance.

use super::disk::read_postmaster_pid;
use super::procs::{self, DataDir, Watched};
use super::protocol::ProcessId;
use pgfo_events::SystemId;
use pgfo_system::control_file::ControlFile;
use pgfo_system::os::{is_gone, names_postgres};
use pgfo_system::proc;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The result of identifying the PostgreSQL instance that answers.
#[derive(Debug)]
pub enum Identification {
    /// It is the instance that a fence of the data directory stops.
    Own(Watched),
    /// Its postmaster runs in another directory, and is held by a descriptor.
    Elsewhere {
        postmaster: Watched,
        /// The postmaster's working directory, as the kernel reports it.
        directory: PathBuf,
    },
    /// None of its processes is visible here.
    OutOfSight { why: String },
    /// The check failed.
    Unknown { why: String },
}

/// Identifies the instance that `backend` belongs to. `backend` and `reported` are the PID and the system identifier that
/// PostgreSQL reported over a connection that is still open. Reads from the disk of the data directory.
pub fn identify(data_dir: &Path, backend: ProcessId, reported: SystemId) -> Identification {
    match inspect(data_dir, backend, reported) {
        Ok(found) => found,
        Err(why) => Identification::Unknown { why },
    }
}

/// Returns a handle to the postmaster of a backend. The backend's PID is valid only while the backend is running.
pub fn postmaster_of(backend: ProcessId) -> Result<Result<Watched, String>, String> {
    let unseen = || Ok(Err(format!("its backend, process {backend}, is not visible here")));
    let (name, parent) = match proc::live_stat(backend) {
        Ok(Some(stat)) => (stat.comm, ProcessId(stat.ppid)),
        Ok(None) => return unseen(),
        Err(e) => return Err(format!("could not inspect process {backend}: {e}")),
    };
    // Another PID namespace numbers its processes separately, so here the PID belongs to a different process.
    if !names_postgres(&name) {
        return Ok(Err(format!("its backend reports PID {backend}, but that PID belongs to {name:?} here")));
    }
    match procs::hold(parent) {
        Ok(Some(postmaster)) => Ok(Ok(postmaster)),
        Ok(None) => unseen(),
        Err(e) => Err(format!("could not inspect the postmaster, process {parent}: {e}")),
    }
}

fn inspect(data_dir: &Path, backend: ProcessId, reported: SystemId) -> Result<Identification, String> {
    let postmaster = match postmaster_of(backend)? {
        Ok(postmaster) => postmaster,
        Err(why) => return Ok(Identification::OutOfSight { why }),
    };
    let pid = postmaster.postmaster.pid;
    let at = |e: io::Error| format!("could not access {}: {e}", data_dir.display());
    let dir = DataDir::resolve(data_dir).map_err(at)?;
    if !dir
        .is_cwd_of(pid)
        .map_err(|e| format!("could not read the working directory of the postmaster, process {pid}: {e}"))?
    {
        return match std::fs::read_link(format!("/proc/{pid}/cwd")) {
            Ok(directory) => Ok(Identification::Elsewhere { postmaster, directory }),
            Err(e) if is_gone(&e) => Err(format!("the postmaster, process {pid}, has just exited")),
            Err(e) => {
                Err(format!("could not read the working directory of the postmaster, process {pid}: {e}"))
            }
        };
    }
    match read_postmaster_pid(data_dir) {
        Some(named) if named == pid => {}
        Some(named) => {
            return Err(format!(
                "postmaster.pid names process {named}, but the postmaster that responds is process {pid}"
            ));
        }
        None => {
            return Err(format!(
                "could not read postmaster.pid; the postmaster that responds is process {pid}"
            ));
        }
    }
    let kept = ControlFile::read(data_dir)
        .map_err(|e| format!("could not read global/pg_control: {e}"))?
        .system_id();
    if kept != reported {
        return Err(format!(
            "PostgreSQL reports system identifier {}, but global/pg_control has {}",
            reported.0, kept.0
        ));
    }
    Ok(Identification::Own(postmaster))
}

/// Returns an explanation if PostgreSQL cannot start because the PID in `postmaster.pid` now belongs to another process. This
/// happens after a power failure or in a container, where PIDs start again from the beginning.
pub fn stale_lock(data_dir: &Path) -> Option<String> {
    let pid = read_postmaster_pid(data_dir)?;
    if DataDir::resolve(data_dir).ok()?.is_cwd_of(pid).ok()? {
        return None;
    }
    // PostgreSQL assumes that any process of its own user with that PID is its postmaster (`CreateLockFile`).
    let process = std::fs::metadata(format!("/proc/{pid}")).ok()?;
    if process.uid() != std::fs::metadata(data_dir).ok()?.uid() {
        return None;
    }
    let name = proc::name(pid).ok()?;
    let what = match proc::live_stat(pid) {
        Ok(None) => "has exited but has not been reaped by its parent".to_owned(),
        _ => "is an unrelated process".to_owned(),
    };
    Some(format!(
        "PostgreSQL cannot start in {}: its postmaster.pid names process {pid} ({name}), which {what}",
        data_dir.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    /// As after a power failure, the PID now belongs to another process.
    #[test]
    fn a_postmaster_pid_that_names_another_process_is_reported_as_that() {
        let dir = tempfile::tempdir().unwrap();
        let mut outsider = Command::new("sleep").arg("60").current_dir("/").spawn().unwrap();
        std::fs::write(dir.path().join("postmaster.pid"), format!("{}\n", outsider.id())).unwrap();
        let reported = stale_lock(dir.path()).unwrap();
        assert!(reported.contains("(sleep), which is an unrelated process"), "{reported}");
        outsider.kill().unwrap();
        outsider.wait().unwrap();
        assert_eq!(stale_lock(dir.path()), None, "PostgreSQL removes the file by itself");
        let mut own = Command::new("sleep").arg("60").current_dir(dir.path()).spawn().unwrap();
        std::fs::write(dir.path().join("postmaster.pid"), format!("{}\n", own.id())).unwrap();
        assert_eq!(stale_lock(dir.path()), None);
        own.kill().unwrap();
        own.wait().unwrap();
    }

    /// The PID that a backend reports belongs to a different process in another PID namespace.
    #[test]
    fn a_process_that_is_no_postgres_is_no_backend() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let pid = ProcessId(i32::try_from(child.id()).unwrap());
        let dir = tempfile::tempdir().unwrap();
        let found = identify(dir.path(), pid, SystemId(1));
        assert!(matches!(&found, Identification::OutOfSight { why } if why.contains("sleep")), "{found:?}");
        child.kill().unwrap();
        child.wait().unwrap();
        let found = identify(dir.path(), pid, SystemId(1));
        assert!(
            matches!(&found, Identification::OutOfSight { why } if why.contains("not visible")),
            "{found:?}"
        );
    }
}
