//! The state that a stopped PostgreSQL instance left behind: whether it was shut down cleanly, and whether anything has worked
//! on its data since. Also finds the service manager's unit that ran it. This module only reads.

use pgfo_events::Lsn;
use pgfo_system::control_file::ControlFile;
use pgfo_system::os::if_there;
use pgfo_system::proc;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// systemd keeps a link in this directory for each active system unit. Any user can read it, even without D-Bus.
const ACTIVE_UNITS: &str = "/run/systemd/units";

/// A data directory in which no server is running. Two values are equal if nothing has worked on the directory in between.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remains {
    directory: (u64, u64),
    control: ControlFile,
    /// A postmaster that exits by itself removes its PID file. A postmaster that is killed while it sends the last WAL leaves
    /// the file, and a standby may lack that WAL.
    killed: bool,
}

impl Remains {
    /// Reads the state. Returns `None` if there is no PostgreSQL instance to start, or if the directory holds a restored backup
    /// that was never started.
    pub fn inspect(data_dir: &Path) -> io::Result<Option<Self>> {
        let Some(directory) = if_there(fs::metadata(data_dir))? else { return Ok(None) };
        if if_there(fs::symlink_metadata(data_dir.join("backup_label")))?.is_some() {
            return Ok(None);
        }
        let killed = if_there(fs::symlink_metadata(data_dir.join("postmaster.pid")))?.is_some();
        match ControlFile::read(data_dir) {
            Ok(control) => {
                let directory = (directory.dev(), directory.ino());
                Ok(Some(Self { directory, control, killed }))
            }
            Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Returns whether both states were read from the same directory.
    pub fn has_directory_of(&self, other: &Self) -> bool {
        self.directory == other.directory
    }

    /// Returns whether PostgreSQL exited by itself after its last checkpoint. Otherwise it was killed or crashed.
    pub fn was_stopped_cleanly(&self) -> bool {
        self.control.was_stopped_cleanly() && !self.killed
    }

    /// Returns the position at which the last checkpoint record begins.
    pub fn checkpoint(&self) -> Lsn {
        self.control.checkpoint()
    }
}

/// Returns the service manager's unit that runs a process, unless the same unit also runs this process.
pub fn unit_of(pid: i32) -> io::Result<Option<String>> {
    let own = proc::control_groups("self")?;
    let its = proc::control_groups(pid)?;
    let is_users = its.iter().any(|(_, path)| path.contains("/user@"));
    // A process stays in the control group of a unit that has stopped, such as Patroni's. That unit starts nothing again.
    let has_stopped = |unit: &String| {
        let active = Path::new(ACTIVE_UNITS);
        !is_users && active.is_dir() && !active.join(format!("invocation:{unit}")).is_symlink()
    };
    Ok(unit_in(&its, &own).filter(|unit| !has_stopped(unit)))
}

/// The service manager keeps its units in its own hierarchy (cgroups(7)): `N:name=systemd:PATH` with cgroups version 1,
/// otherwise `0::PATH`. If both exist, either may be the empty one.
fn unit_in(its: &[(String, String)], own: &[(String, String)]) -> Option<String> {
    ["name=systemd", ""].into_iter().find_map(|hierarchy| {
        let path = path_in(its, hierarchy)?;
        let unit = path.rsplit('/').next().filter(|leaf| leaf.ends_with(".service"))?;
        (path_in(own, hierarchy) != Some(path)).then(|| unit.to_owned())
    })
}

fn path_in<'c>(groups: &'c [(String, String)], hierarchy: &str) -> Option<&'c str> {
    groups.iter().find(|(controllers, _)| controllers == hierarchy).map(|(_, path)| path.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_is_the_postmasters_own() {
        let v2 = |path: &str| vec![(String::new(), path.to_owned())];
        let hybrid =
            |v1: &str, path: &str| [vec![("name=systemd".to_owned(), v1.to_owned())], v2(path)].concat();
        let (pgfo, debian) = (
            "/system.slice/pgfo.service",
            "/system.slice/system-postgresql.slice/postgresql@15-main.service",
        );
        let unit = Some("postgresql@15-main.service".to_owned());
        assert_eq!(unit_in(&v2(debian), &v2(pgfo)), unit);
        assert_eq!(unit_in(&v2(pgfo), &v2(pgfo)), None, "the daemon started it");
        assert_eq!(unit_in(&v2("/user.slice/user-0.slice/session-5.scope"), &v2(pgfo)), None);
        assert_eq!(unit_in(&v2("/"), &v2("/")), None);
        assert_eq!(unit_in(&hybrid(debian, "/y.service"), &v2(pgfo)), unit);
        assert_eq!(unit_in(&hybrid("/", debian), &hybrid("/", pgfo)), unit);
        assert_eq!(unit_in(&hybrid("/", pgfo), &hybrid("/", pgfo)), None);
        assert!(unit_of(i32::MAX).is_err());
    }

    #[test]
    fn a_process_that_works_on_the_data_changes_what_is_left() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        assert_eq!(Remains::inspect(&data).unwrap(), None);
        fs::create_dir_all(data.join("global")).unwrap();
        assert_eq!(Remains::inspect(&data).unwrap(), None);
        let write = |state: u32| {
            let mut control = vec![7; 512];
            control[16..20].copy_from_slice(&state.to_ne_bytes());
            fs::write(data.join("global/pg_control"), control).unwrap();
            Remains::inspect(&data).unwrap().unwrap()
        };
        let (stopped, killed) = (write(2), write(6));
        assert!(stopped.was_stopped_cleanly() && !killed.was_stopped_cleanly());
        assert_ne!(stopped, killed);
        assert_eq!(Remains::inspect(&data).unwrap(), Some(killed));
        fs::write(data.join("postmaster.pid"), "4711\n").unwrap();
        assert!(!write(1).was_stopped_cleanly(), "it was killed after its last checkpoint");
        fs::write(data.join("backup_label"), "").unwrap();
        assert_eq!(Remains::inspect(&data).unwrap(), None);
    }
}
