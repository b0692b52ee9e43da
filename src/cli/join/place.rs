//! Finds the existing or future data directory of a new standby. It never takes over a directory whose PostgreSQL instance
//! contains user data.

use crate::control_file::ControlFile;
use crate::daemon::unit::Units;
use crate::exit::Refusal;
use crate::postgres::program_major;
use crate::set_up::files::{Owner, USER};
use crate::set_up::instance::{self, Instance};
use crate::set_up::settings;
use crate::set_up::sources::Source;
use anyhow::Context as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The contents of the data directory.
pub(super) enum Data {
    /// A running standby of this cluster.
    Streams(Instance),
    /// A copy of the cluster's data that has not started yet.
    Copied,
    /// No data, or a running PostgreSQL instance that has never been used.
    Empty(Option<Instance>),
}

pub(super) struct LocalInstallation {
    pub(super) data: Data,
    pub(super) data_dir: PathBuf,
    pub(super) bin_dir: PathBuf,
    /// The connection string for the instance on this host.
    pub(super) conninfo: String,
    pub(super) unit: String,
    /// The primary's tablespace directories. The standby uses the same paths.
    pub(super) tablespaces: Vec<PathBuf>,
}

impl LocalInstallation {
    pub(super) fn units(&self) -> Units {
        Units::packaged(&self.data_dir, &self.bin_dir)
    }

    pub(super) fn says(&self) -> String {
        let dir = self.data_dir.display();
        match &self.data {
            Data::Streams(_) => format!("the standby in {dir} would be kept unchanged"),
            Data::Copied => format!("the data in {dir} was already copied"),
            Data::Empty(None) => format!("the data would be copied to {dir}"),
            Data::Empty(Some(_)) => {
                format!(
                    "the empty PostgreSQL instance in {dir} would be moved aside, and the data copied there"
                )
            }
        }
    }
}

/// Finds the data directory for a standby of `primary`.
pub(super) fn find(primary: &Source, data_dir: Option<&Path>) -> Result<LocalInstallation, Refusal> {
    let major = primary.major;
    let mut running = instance::running()?;
    // Run the program as the instance's owner, because it is not yet known who controls that program.
    let postgres = |instance: &Instance| instance.owner.command(&instance.bin_dir.join("postgres"));
    running.retain(|instance| data_dir.is_some() || program_major(&mut postgres(instance)) == Some(major));
    if let Some(instance) = instance::chosen(&running, data_dir)? {
        return of_running(primary, instance);
    }
    let (version, debian) = (major.to_string(), Path::new("/etc/postgresql").join(major.to_string()));
    let bin_dir = [format!("/usr/lib/postgresql/{version}/bin"), format!("/usr/pgsql-{version}/bin")];
    let bin_dir = bin_dir.into_iter().map(PathBuf::from).find(|dir| dir.join("pg_ctl").exists());
    let bin_dir = bin_dir.ok_or_else(|| {
        let why = format!("{} runs PostgreSQL {major}, which is not installed on this host", primary.name);
        Refusal::refused(format!("{why}: run `apt install postgresql-{major}`"))
    })?;
    if !debian.exists() && data_dir.is_none() && Path::new("/usr/bin/pg_createcluster").exists() {
        let made = Command::new("pg_createcluster").args(["--start", &version, "main"]).output();
        let made = made.context("could not run pg_createcluster")?;
        if !made.status.success() {
            let said = String::from_utf8_lossy(&made.stderr).trim().to_owned();
            return Err(Refusal::refused(format!("pg_createcluster {version} main: {said}")));
        }
        return find(primary, None);
    }
    let usual = [format!("/var/lib/postgresql/{version}/main"), format!("/var/lib/pgsql/{version}/data")];
    let usual = usual.into_iter().map(PathBuf::from).find(|dir| dir.parent().is_some_and(Path::exists));
    let data_dir = data_dir.map(Path::to_path_buf).or(usual);
    let data_dir = data_dir.ok_or("specify the data directory with --data-directory".to_owned())?;
    let units = Units::packaged(&data_dir, &bin_dir);
    let found = units.discover().context("could not find PostgreSQL's systemd unit")?;
    let unit = found.into_iter().next().ok_or_else(|| units.no_unit())?.name;
    let data = match ControlFile::read(&data_dir).map(|control| control.system_id().0.to_string()) {
        Ok(id) if id == primary.system_id => Data::Copied,
        _ if data_dir.join("PG_VERSION").exists() => {
            let why = format!("{} contains a PostgreSQL instance that is not running", data_dir.display());
            let remedy =
                format!("start it (`systemctl start {unit}`) so that pgfo can inspect it, or move it away");
            return Err(Refusal::refused(format!("{why}: {remedy}")));
        }
        _ => Data::Empty(None),
    };
    let conninfo = format!("host=/var/run/postgresql user={USER} dbname=postgres");
    let tablespaces = primary.tablespaces.clone();
    Ok(LocalInstallation { data, data_dir, bin_dir, conninfo, unit, tablespaces })
}

fn of_running(primary: &Source, instance: Instance) -> Result<LocalInstallation, Refusal> {
    let server = settings::inspect(&instance)?;
    let dir = instance.data_dir.display();
    if instance.owner != Owner::named(USER)? {
        return Err(Refusal::refused(format!(
            "{dir} is not owned by {USER}, the user that pgfo's units run as"
        )));
    }
    let unit = Units::packaged(&instance.data_dir, &instance.bin_dir).require_owner()?;
    let ours = server.system_id == primary.system_id;
    if ours && !server.in_recovery {
        let why = format!(
            "the PostgreSQL instance in {dir} has the cluster's data and accepts writes, although {} is the primary",
            primary.name
        );
        return Err(Refusal::refused(format!("{why}: stop it, and move that directory away")));
    }
    if !ours && (server.in_recovery || server.made > 0) {
        let why = format!(
            "{dir} is in use: it contains user databases or tables, or is a standby of another cluster"
        );
        return Err(Refusal::refused(format!(
            "{why}; choose another directory with --data-directory, or remove that instance"
        )));
    }
    if server.major != primary.major {
        let why = format!(
            "{dir} belongs to PostgreSQL {}, but {} runs version {}",
            server.major, primary.name, primary.major
        );
        return Err(Refusal::refused(why));
    }
    Ok(LocalInstallation {
        data_dir: instance.data_dir.clone(),
        bin_dir: instance.bin_dir.clone(),
        conninfo: instance.conninfo(&server.superuser),
        unit,
        tablespaces: primary.tablespaces.clone(),
        data: if ours { Data::Streams(instance) } else { Data::Empty(Some(instance)) },
    })
}
