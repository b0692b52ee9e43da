//! Finds the other failover managers that control a PostgreSQL instance, or would do so after a boot. Two managers cause a split brain,
//! so a manager whose data directory is unknown counts.

use super::boot;
use super::files::Owner;
use super::manager_files::ManagerFile;
use super::service::{Service, WRAPPERS, file_name, same_file};
use pgfo_postgres::{Postmaster, unit_of};
use pgfo_system::limited;
use pgfo_system::proc;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::{fmt, io};

/// Debian's init script runs repmgrd only if this file says so.
const REPMGRD_DEFAULTS: &str = "/etc/default/repmgrd";
/// Pacemaker's configuration, which only root and Pacemaker's own user can read.
const CIB: &str = "/var/lib/pacemaker/cib/cib.xml";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "kebab-case")]
pub enum Manager {
    Patroni,
    #[display("repmgrd")]
    Repmgr,
    #[display("pg_auto_failover")]
    AutoFailover,
    Pacemaker,
    /// A pgfo cluster that was imported or set up by hand.
    #[display("the former pgfo daemon")]
    Pgfo,
}

/// A process or an enabled unit of another manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherManager {
    pub manager: Manager,
    pub program: PathBuf,
    /// Its configuration file, or the data directory of pg_auto_failover.
    pub file: Option<PathBuf>,
    pub pid: Option<i32>,
    /// The unit that starts it at boot. A process has none.
    pub unit: Option<String>,
}

impl OtherManager {
    /// Recognizes the command line of a manager, which an interpreter or a wrapper may run.
    fn of(words: &[&str], wrappers: &[&str]) -> Option<Self> {
        let first = file_name(words.first()?);
        let searched = if wrappers.contains(&first) {
            words.len()
        } else if first.contains("python") {
            3
        } else {
            1
        };
        let (at, manager) =
            words.iter().take(searched).enumerate().find_map(|(at, word)| match file_name(word) {
                "patroni" | "patroni.py" => Some((at, Manager::Patroni)),
                "repmgrd" => Some((at, Manager::Repmgr)),
                "pg_autoctl" if words.contains(&"run") || words.contains(&"--run") => {
                    Some((at, Manager::AutoFailover))
                }
                "pacemakerd" => Some((at, Manager::Pacemaker)),
                _ => None,
            })?;
        let (program, arguments) = words.get(at..)?.split_first()?;
        let option = |short: &str, long: &str| {
            let separate =
                arguments.windows(2).find(|pair| [short, long].contains(&pair[0])).map(|pair| pair[1]);
            separate.or_else(|| arguments.iter().find_map(|word| word.strip_prefix(long)?.strip_prefix('=')))
        };
        let file = match manager {
            Manager::Patroni => arguments.iter().find(|word| !word.starts_with('-')).copied(),
            Manager::Repmgr => option("-f", "--config-file"),
            _ => option("-D", "--pgdata"),
        };
        let file = file.filter(|file| file.starts_with('/') && !file.contains('$')).map(PathBuf::from);
        Some(Self { manager, program: program.into(), file, pid: None, unit: None })
    }

    /// Recognizes the process of a manager.
    fn of_process(pid: i32) -> Option<Self> {
        let words = proc::arguments(pid).ok()?;
        let found = Self::of(&words.iter().map(String::as_str).collect::<Vec<_>>(), &[])?;
        Some(Self { pid: Some(pid), ..found })
    }

    /// Recognizes a unit that runs a manager.
    pub fn of_service(service: &Service) -> Option<Self> {
        let found =
            service.commands("ExecStart").iter().find_map(|command| Self::of(&command.words, &WRAPPERS));
        // A script hides the program.
        let found = found.or_else(|| Self::of(&[service.name.strip_suffix(".service")?], &[]))?;
        let file = match found.manager {
            Manager::Repmgr if found.program.starts_with("/etc/init.d") => {
                let text = limited::read_to_string(REPMGRD_DEFAULTS).ok()?;
                let value = |key: &str| {
                    text.lines().rev().find_map(|line| shlex::split(line.trim().strip_prefix(key)?)?.pop())
                };
                value("REPMGRD_ENABLED=").filter(|it| it.starts_with(['y', 'Y']))?;
                value("REPMGRD_CONF=").map(PathBuf::from)
            }
            Manager::AutoFailover => service.variable("PGDATA").map(PathBuf::from),
            _ => None,
        };
        // The running process shows what a variable or a script hides.
        let of_process = || Self::of_process(service.property("MainPID").parse().ok()?)?.file;
        Some(Self {
            file: found.file.clone().or(file).or_else(of_process),
            unit: Some(service.name.clone()),
            ..found
        })
    }

    /// Returns the process's variables that configure Patroni or libpq.
    pub fn variables(&self) -> Vec<(String, String)> {
        let all = self.pid.into_iter().flat_map(|pid| proc::environment(pid).unwrap_or_default());
        all.filter(|(name, _)| name.starts_with("PATRONI_") || name == "PGPASSFILE" || name == "PGPASSWORD")
            .collect()
    }

    fn controls(&self, data_dir: &Path) -> bool {
        match (self.manager, &self.file) {
            (Manager::Pacemaker, _) => match limited::read_to_string(CIB) {
                Ok(cib) => ["type=\"pgsql", "type=\"postgresql"].iter().any(|agent| cib.contains(agent)),
                Err(_) => Postmaster::open(data_dir).is_ok_and(|it| {
                    unit_of(it.pid()).is_ok_and(|unit| unit.as_deref() == Some("pacemaker.service"))
                }),
            },
            (_, None) => true,
            (Manager::AutoFailover, Some(directory)) => same_file(directory, data_dir),
            // Debian's package enables a unit that has no configuration yet.
            (_, Some(file)) if self.pid.is_none() && file.try_exists().is_ok_and(|exists| !exists) => false,
            (_, Some(_)) => self.data_directory().is_none_or(|it| same_file(&it, data_dir)),
        }
    }

    /// Returns the data directory in the manager's configuration, if that can be read.
    pub fn data_directory(&self) -> Option<PathBuf> {
        ManagerFile::read(self.file.as_ref()?, &self.variables()).ok()?.data_directory().map(Path::to_owned)
    }

    /// Returns how to end this manager's control while PostgreSQL keeps running, where that is possible.
    pub fn remedy(&self) -> String {
        match (&self.unit, self.manager) {
            (Some(unit), _) => format!("run `systemctl disable {unit}`"),
            (None, Manager::Patroni) => "run `patronictl pause --wait`, so that PostgreSQL keeps running, and then stop and disable Patroni".to_owned(),
            (None, Manager::Repmgr) => "stop and disable repmgrd".to_owned(),
            (None, _) => "see \"Other managers\" in /usr/share/doc/pgfo/migration.md".to_owned(),
        }
    }
}

impl fmt::Display for OtherManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.unit {
            Some(unit) => write!(
                f,
                "{} would control this PostgreSQL after a boot, because {unit} is enabled",
                self.manager
            ),
            None => write!(f, "{} is running, and controls this PostgreSQL", self.manager),
        }
    }
}

/// Returns the managers that run as root or as the data's owner, outside containers.
pub fn running(owner: Owner) -> io::Result<Vec<OtherManager>> {
    let of = |pid: i32| {
        let found = OtherManager::of_process(pid)?;
        let status = proc::status(pid).ok()??;
        let is_trusted = [0, owner.uid].contains(&status.ruid);
        // A manager's child has the same command line until it executes its program.
        let parent = OtherManager::of_process(status.ppid);
        let is_child =
            parent.is_some_and(|parent| (parent.manager, &parent.file) == (found.manager, &found.file));
        (is_trusted && !is_child && status.nspid.is_none_or(|ids| ids.len() == 1)).then_some(found)
    };
    Ok(proc::processes()?.iter().filter_map(|stat| of(stat.pid)).collect())
}

/// Returns the managers that `services` start at boot.
pub fn enabled(services: &[Service]) -> Vec<OtherManager> {
    let started = boot::started(services);
    services.iter().filter(|it| started.contains(&it.name)).filter_map(OtherManager::of_service).collect()
}

/// Returns the running managers of a data directory, followed by those of `enabled` that concern it.
pub fn of(data_dir: &Path, enabled: &[OtherManager]) -> anyhow::Result<Vec<OtherManager>> {
    let mut found = running(Owner::of(data_dir).or_else(|_| Owner::named(super::files::USER))?)?;
    found.extend_from_slice(enabled);
    found.retain(|it| it.controls(data_dir));
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_manager_is_recognized_by_its_program_and_not_by_an_argument() {
        for (line, expected) in [
            (
                "/opt/v/bin/python3.11 -s /opt/v/bin/patroni /etc/p.yml",
                Some((Manager::Patroni, Some("/etc/p.yml"))),
            ),
            ("/bin/sh -c exec patroni ${FILE}", Some((Manager::Patroni, None))),
            ("/usr/pgsql-16/bin/repmgrd -d --config-file=/r.conf", Some((Manager::Repmgr, Some("/r.conf")))),
            ("pg_autoctl run --pgdata /d", Some((Manager::AutoFailover, Some("/d")))),
            ("/usr/sbin/pacemakerd", Some((Manager::Pacemaker, None))),
            ("pg_autoctl show state", None),
            ("journalctl -u patroni", None),
            ("postgres -D /data/patroni", None),
            ("python3 /usr/bin/patronictl -c /etc/patroni list", None),
        ] {
            let found = OtherManager::of(&line.split(' ').collect::<Vec<_>>(), &WRAPPERS)
                .map(|it| (it.manager, it.file));
            assert_eq!(found, expected.map(|(manager, file)| (manager, file.map(PathBuf::from))), "{line}");
        }
    }

    #[test]
    fn the_manager_of_another_data_directory_does_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("patroni.yml");
        let patroni = OtherManager::of(&["patroni", file.to_str().unwrap()], &[]).unwrap();
        assert!(!patroni.controls(Path::new("/a")));
        fs::write(&file, "postgresql: {data_dir: /a}").unwrap();
        assert!(patroni.controls(Path::new("/a")) && !patroni.controls(Path::new("/b")));
        fs::write(&file, "postgresql: {").unwrap();
        assert!(patroni.controls(Path::new("/b")));
    }
}
