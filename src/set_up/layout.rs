//! Finds PostgreSQL's programs and directories while no instance runs, in the layouts of Debian's packages and of the RPM
//! packages, and creates an empty instance there.

use super::files::{self, Owner, USER};
use super::neighbors::{Neighbors, Resource};
use super::service::same_file;
use super::{no_archive, starters, systemd};
use anyhow::Context as _;
use pgfo_postgres::format::control_data::field;
use pgfo_postgres::format::files::DEBIAN_CLUSTERS;
use pgfo_postgres::{Version, program_major};
use pgfo_system::links;
use pgfo_system::program::{Limit, Run as _};
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

const CREATE_CLUSTER: &str = "/usr/bin/pg_createcluster";
/// PostgreSQL assigns this OID to the first object that is created after `initdb`.
const FIRST_USER_OID: u64 = 16384;

/// Runs a program, and returns its output. An error includes its message.
fn output(name: &str, command: &mut Command) -> anyhow::Result<String> {
    command.current_dir("/").run_for_text(Limit::DATABASE).with_context(|| format!("{name} failed"))
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    // Each layout lacks the directories of the other one.
    let mut found: Vec<PathBuf> =
        fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    found.sort();
    found
}

/// Returns whether this host has Debian's tool that creates an instance together with its unit.
pub fn has_debian_tools() -> bool {
    Path::new(CREATE_CLUSTER).exists()
}

/// Returns the command that installs a PostgreSQL server on this host.
pub fn install_command(major: u32) -> String {
    let has_pgdg_rpm = entries(Path::new("/usr")).iter().any(|dir| dir.to_string_lossy().contains("/pgsql-"));
    match Path::new("/etc/debian_version").exists() && !has_pgdg_rpm {
        true => format!("apt install postgresql-{major}"),
        false => format!("dnf install postgresql{major}-server"),
    }
}

/// The programs of one major version of PostgreSQL.
#[derive(Clone, Debug)]
pub struct Programs {
    pub bin_dir: PathBuf,
    owner: Owner,
}

impl Programs {
    pub fn at(bin_dir: &Path) -> anyhow::Result<Self> {
        Ok(Self { bin_dir: bin_dir.to_owned(), owner: Owner::named(USER)? })
    }

    /// Finds the programs that a package installed.
    pub fn installed(major: u32) -> anyhow::Result<Option<Self>> {
        let dirs = [
            format!("/usr/lib/postgresql/{major}/bin"),
            format!("/usr/pgsql-{major}/bin"),
            "/usr/bin".to_owned(),
        ];
        let has_server =
            |dir: &PathBuf| program_major(&mut Command::new(dir.join("postgres"))) == Some(major);
        dirs.into_iter().map(PathBuf::from).find(has_server).map(|dir| Self::at(&dir)).transpose()
    }

    fn command(&self, program: &str) -> Command {
        self.owner.command(&self.bin_dir.join(program))
    }

    /// Returns a setting of the configuration in `config_dir`. The data directory need not exist.
    pub fn setting(&self, config_dir: &Path, name: &str) -> anyhow::Result<String> {
        output("postgres", self.command("postgres").args(["-C", name, "-D"]).arg(config_dir))
    }

    /// Returns the directory with the `postgresql.conf` of a data directory, if there is one.
    pub fn config_dir(&self, data_dir: &Path) -> Option<PathBuf> {
        // The options of the last start are in double quotes.
        let options =
            pgfo_system::limited::read_to_string(data_dir.join("postmaster.opts")).unwrap_or_default();
        let last = options.split('"').filter_map(|word| match word.split_once("config_file=") {
            Some((_, file)) => Path::new(file).parent().map(Path::to_owned),
            None => word.starts_with('/').then(|| PathBuf::from(word)),
        });
        let mut last: Vec<PathBuf> = last.collect();
        last.reverse();
        let debian = entries(Path::new(DEBIAN_CLUSTERS)).into_iter().flat_map(|version| entries(&version));
        let names_data = |dir: &PathBuf| {
            dir.join("postgresql.conf").exists()
                && self.setting(dir, "data_directory").is_ok_and(|named| {
                    same_file(Path::new(&named), data_dir) || Path::new(&named) == data_dir
                })
        };
        last.into_iter().chain(debian).chain([data_dir.to_owned()]).find(names_data)
    }

    /// Returns the data directories of Debian's clusters and of the units that run these programs. They need not exist.
    pub fn data_directories(&self, major: u32) -> anyhow::Result<Vec<PathBuf>> {
        let mut dirs = entries(&Path::new(DEBIAN_CLUSTERS).join(major.to_string()));
        dirs.retain(|dir| dir.join("postgresql.conf").exists());
        for service in starters::candidates(&[])? {
            let commands = service.commands("ExecStart");
            let mut programs =
                commands.iter().filter_map(|command| Path::new(command.words.first()?).parent());
            if programs.any(|dir| same_file(dir, &self.bin_dir)) {
                dirs.extend(service.variable("PGDATA").map(|dir| Path::new(dir).components().collect()));
            }
        }
        let data_dir = |dir: PathBuf| match dir.join("postgresql.conf").exists() {
            true => self.setting(&dir, "data_directory").map(PathBuf::from),
            false => Ok(dir),
        };
        let mut dirs = dirs.into_iter().map(data_dir).collect::<anyhow::Result<Vec<_>>>()?;
        if let Some(dir) = dirs.iter().find(|dir| dir.starts_with(DEBIAN_CLUSTERS)) {
            anyhow::bail!(
                "{} names no data directory: if pg_createcluster was interrupted, remove that directory and the new data directory, and run this command again",
                dir.display()
            );
        }
        dirs.sort();
        dirs.dedup();
        Ok(dirs)
    }

    /// Returns whether no object was ever created in a stopped instance.
    pub fn is_unused(&self, data_dir: &Path) -> anyhow::Result<bool> {
        let control =
            output("pg_controldata", self.command("pg_controldata").env("LC_ALL", "C").arg(data_dir))?;
        Ok(field::<String>(&control, "Database cluster state").is_some_and(|state| state == "shut down")
            && field::<u64>(&control, "Latest checkpoint's NextOID").is_some_and(|oid| oid < FIRST_USER_OID))
    }

    /// Creates an empty instance. An existing configuration is kept, with its own port.
    pub fn initdb(&self, data_dir: &Path, port: u16) -> anyhow::Result<()> {
        let has_config = self.config_dir(data_dir).is_some();
        let new = self.scratch_directory(data_dir)?;
        let options =
            ["--no-sync", "--no-locale", "--encoding=UTF8", "--auth-local=peer", "--auth-host=scram-sha-256"];
        output("initdb", self.command("initdb").args(options).arg(&new))?;
        if has_config {
            for name in Version::of_data(&new)?.configuration_files {
                files::remove(&new.join(name))?;
            }
        } else {
            let line = format!("port = {port}\n");
            files::change(&new.join("postgresql.conf"), |text| [text, line.as_bytes()].concat())?;
        }
        self.move_up(&new, data_dir)
    }

    /// Creates and starts one of Debian's clusters. It gets the name `wanted` if that is free.
    pub fn create_debian_cluster(
        &self,
        (major, wanted): (u32, &str),
        data_dir: &Path,
        port: u16,
    ) -> anyhow::Result<()> {
        let version = major.to_string();
        let is_free = |name: &&str| !Path::new(DEBIAN_CLUSTERS).join(&version).join(name).exists();
        let name = [wanted, "pgfo"]
            .into_iter()
            .find(is_free)
            .with_context(|| format!("Debian's clusters {wanted} and pgfo both exist"))?;
        let new = if entries(data_dir).is_empty() {
            data_dir.to_owned()
        } else {
            self.scratch_directory(data_dir)?
        };
        // A rejoin keeps its copies next to the data directory, but pg_createcluster would give the version's directory to root.
        files::make_dir(&Path::new("/var/lib/postgresql").join(&version), 0o755, self.owner)?;
        let mut create = Command::new(CREATE_CLUSTER);
        create.args(["--port", &port.to_string(), "--datadir"]).arg(&new);
        output("pg_createcluster", create.args([&version, name, "--", "--no-sync"]))?;
        if new != data_dir {
            let mut set = Command::new("pg_conftool");
            output("pg_conftool", set.args([&version, name, "set", "data_directory"]).arg(data_dir))?;
            self.move_up(&new, data_dir)?;
        }
        no_archive::set(data_dir)?;
        systemd::run(&["start", &format!("postgresql@{version}-{name}.service")]).map(drop)
    }

    /// Returns an unused path in the data directory. `initdb` runs there, because it refuses a directory with any entry, such as
    /// the `lost+found` of a mount point.
    fn scratch_directory(&self, data_dir: &Path) -> anyhow::Result<PathBuf> {
        files::make_dirs(data_dir, self.owner)?;
        files::hand_over(data_dir, self.owner)?;
        let new = data_dir.join("pgsql_tmp.initdb");
        files::remove(&new)?;
        Ok(new)
    }

    /// Moves a new instance into the data directory. It replaces no file.
    fn move_up(&self, new: &Path, data_dir: &Path) -> anyhow::Result<()> {
        let mut made = entries(new);
        // This file marks the instance as complete.
        made.sort_by_key(|path| path.ends_with("PG_VERSION"));
        for from in made {
            let to = data_dir.join(from.file_name().unwrap_or_default());
            if to.is_dir() {
                // The directory may be a mount point or a link, such as a `pg_wal` on its own volume.
                files::hand_over(&to, self.owner)?;
                output(
                    "cp",
                    self.owner.command(Path::new("cp")).arg("-a").args([from.join("."), to.join(".")]),
                )?;
            } else if !to.exists() {
                let held = |path| links::resolve(path, links::Purpose::Entry);
                let moved = held(&from).and_then(|from| fs::rename(&from.held, &held(&to)?.held));
                moved.with_context(|| format!("could not create {}", to.display()))?;
            }
        }
        files::remove(new)
    }
}

/// Returns a subdirectory with files that may belong to the operator or to a damaged instance.
pub fn foreign_entry(data_dir: &Path) -> Option<PathBuf> {
    let is_foreign = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_harmless = ["lost+found", "conf.d", "log"].contains(&&*name) || name.starts_with("pgsql_tmp");
        !is_harmless && path.is_dir() && entries(path).iter().any(|entry| !entry.ends_with("lost+found"))
    };
    entries(data_dir).into_iter().find(is_foreign)
}

/// Returns the first port from `wanted` on that no process listens on, and that neither Debian's clusters nor other members are configured for.
pub fn free_port(wanted: u16, neighbors: &Neighbors) -> u16 {
    // Other distributions have no such program.
    let listed =
        output("pg_lsclusters", Command::new("pg_lsclusters").arg("--no-header")).unwrap_or_default();
    let taken: Vec<u16> =
        listed.lines().filter_map(|line| line.split_whitespace().nth(2)?.parse().ok()).collect();
    let is_free = |port: &u16| {
        !taken.contains(port)
            && !neighbors.have(&Resource::any_address(*port))
            && TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok()
    };
    (wanted..=u16::MAX).find(is_free).unwrap_or(wanted)
}
