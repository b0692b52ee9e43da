//! Finds the existing or future data directory of a new standby. It never takes over a directory whose PostgreSQL instance
//! contains user data.

use crate::host::require_no_other_manager;
use crate::migration::Former;
use crate::report::Report;
use anyhow::Context as _;
use pgfo_host::exit::Refusal;
use pgfo_host::unit::Units;
use pgfo_postgres::guard::seal;
use pgfo_postgres::program_major;
use pgfo_set_up::access::Access;
use pgfo_set_up::files::{Owner, PASSWORDS, USER};
use pgfo_set_up::instance::{self, Instance};
use pgfo_set_up::layout::{self, Programs};
use pgfo_set_up::sources::Source;
use pgfo_set_up::{no_archive, settings, systemd};
use pgfo_system::control_file::ControlFile;
use std::path::{Path, PathBuf};

/// The contents of the data directory.
pub(super) enum Data {
    /// A running standby of this cluster.
    Streams(Instance),
    /// A copy of the cluster's data that has not started yet.
    Copied,
    /// No data, or a PostgreSQL instance that has never been used. It holds that instance if it is running.
    Empty(Option<Instance>),
}

pub(super) struct LocalInstallation {
    pub(super) data: Data,
    pub(super) data_dir: PathBuf,
    pub(super) bin_dir: PathBuf,
    /// The daemon's connection string for the instance on this host.
    pub(super) conninfo: String,
    /// Whether that connection string logs in as pgfo's role.
    pub(super) local_role: bool,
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
            Data::Streams(_) => format!("Keep the data of the standby in {dir}."),
            Data::Copied => format!("Keep the data in {dir}, which was already copied."),
            Data::Empty(None) => format!("Copy the data to {dir}."),
            Data::Empty(Some(_)) => {
                format!("Move the empty PostgreSQL instance in {dir} aside, and copy the data there.")
            }
        }
    }
}

/// What [`prepared`] looks for.
pub(super) struct Search<'a> {
    pub(super) primary: &'a Source,
    pub(super) data_dir: Option<&'a Path>,
    /// The port for a new instance.
    pub(super) port: u16,
    /// How the members log in.
    pub(super) access: &'a Access,
    /// Whether this host keeps its own `pg_hba.conf`.
    pub(super) keeps_rules: bool,
    /// Whether an earlier run has already configured this host.
    pub(super) resumes: bool,
    /// The failover manager that this run replaces.
    pub(super) former: Option<&'a Former>,
}

enum Found {
    Ready(Box<LocalInstallation>),
    /// An instance has to run before pgfo can examine and configure it.
    Unprepared(Preparation),
}

/// The steps that result in a running instance.
struct Preparation {
    programs: Programs,
    data_dir: PathBuf,
    /// The unit of the instance. Without one, Debian's tools create the instance and its unit.
    unit: Option<String>,
}

impl Preparation {
    fn has_instance(&self) -> bool {
        self.data_dir.join("PG_VERSION").exists()
    }

    fn says(&self) -> String {
        let dir = self.data_dir.display();
        match (&self.unit, self.has_instance()) {
            (Some(unit), true) => {
                format!("Start the PostgreSQL instance in {dir} ({unit}), and make it a standby.")
            }
            _ => format!("Create a PostgreSQL instance in {dir}, and copy the data there."),
        }
    }

    fn run(&self, search: &Search<'_>) -> anyhow::Result<()> {
        let Some(unit) = &self.unit else {
            return self.programs.create_debian_cluster(search.primary.major, &self.data_dir, search.port);
        };
        if !self.has_instance() {
            self.programs.initdb(&self.data_dir, search.port)?;
        }
        if !has_data_of(search.primary, &self.data_dir) {
            no_archive::set(&self.data_dir)?;
        }
        systemd::run(&["start", unit]).map(drop)
    }
}

/// Finds the data directory for a standby, and creates or starts its instance if necessary. A dry run returns `None` instead.
pub(super) fn prepared(
    search: &Search<'_>,
    dry_run: bool,
    report: &mut Report,
) -> Result<Option<LocalInstallation>, Refusal> {
    let preparation = match find(search)? {
        Found::Ready(place) => {
            report.add(place.says());
            return Ok(Some(*place));
        }
        Found::Unprepared(preparation) => preparation,
    };
    report.add(preparation.says());
    if dry_run {
        return Ok(None);
    }
    report.changed = true;
    preparation.run(search)?;
    let instance = instance::await_ready(&preparation.data_dir)?;
    of_running(search, instance).map(Some)
}

/// Returns the data directory and the directory of the programs, even if there is no instance yet.
pub(super) fn directories(search: &Search<'_>) -> Result<(PathBuf, PathBuf), Refusal> {
    Ok(match find(search)? {
        Found::Ready(place) => (place.data_dir, place.bin_dir),
        Found::Unprepared(preparation) => (preparation.data_dir, preparation.programs.bin_dir),
    })
}

/// Examines this host without changing anything.
fn find(search: &Search<'_>) -> Result<Found, Refusal> {
    let Search { primary, data_dir, .. } = *search;
    let major = primary.major;
    let mut running = instance::running()?;
    // Run the program as the instance's owner, because it is not yet known who controls that program.
    let postgres = |instance: &Instance| instance.owner.command(&instance.bin_dir.join("postgres"));
    running.retain(|instance| data_dir.is_some() || program_major(&mut postgres(instance)) == Some(major));
    if let Some(instance) = instance::chosen(&running, data_dir)? {
        return Ok(Found::Ready(Box::new(of_running(search, instance)?)));
    }
    let programs = Programs::installed(major)?.ok_or_else(|| {
        let why = format!("{} runs PostgreSQL {major}, which is not installed on this host", primary.name);
        Refusal::refused(format!("{why}: run `{}`", layout::install_command(major)))
    })?;
    let data_dir = match data_dir {
        Some(dir) => std::path::absolute(dir).context("could not resolve --data-directory")?,
        None => usual_directory(&programs, major)?,
    };
    require_no_other_manager(&data_dir, None)?;
    let units = Units::packaged(&data_dir, &programs.bin_dir);
    let found = units.discover().context("could not find PostgreSQL's systemd unit")?;
    let unit = found.into_iter().next().map(|service| service.name);
    let has_instance = data_dir.join("PG_VERSION").exists();
    if let Some(entry) = layout::foreign_entry(&data_dir).filter(|_| !has_instance && !search.resumes) {
        let why = format!(
            "{} is neither empty nor a data directory: it contains {}",
            data_dir.display(),
            entry.display()
        );
        return Err(Refusal::refused(format!(
            "{why}; move that away, or choose another directory with --data-directory"
        )));
    }
    let Some(unit) = unit else {
        return match layout::has_debian_tools() && !has_instance {
            true => Ok(Found::Unprepared(Preparation { programs, data_dir, unit: None })),
            false => Err(Refusal::refused(format!(
                "no systemd unit is known to start a PostgreSQL in {0}: set `Environment=PGDATA={0}` with `systemctl edit` in \
                 PostgreSQL's unit, or start PostgreSQL there with its own unit, and run this command again",
                data_dir.display()
            ))),
        };
    };
    let is_ours = has_data_of(primary, &data_dir);
    if has_instance && !is_ours && !programs.is_unused(&data_dir)? {
        let why = format!("{} contains a PostgreSQL instance that is not running", data_dir.display());
        let remedy = format!(
            "start it (`systemctl start {unit}`) so that pgfo can inspect it, or choose another directory with --data-directory"
        );
        return Err(Refusal::refused(format!("{why}: {remedy}")));
    }
    // A former primary must not start before its unit runs `pgfo guard`.
    if !search.resumes && (!is_ours || data_dir.join(seal::SEAL_FILE).exists()) {
        return Ok(Found::Unprepared(Preparation { programs, data_dir, unit: Some(unit) }));
    }
    Ok(Found::Ready(Box::new(LocalInstallation {
        data: if is_ours { Data::Copied } else { Data::Empty(None) },
        data_dir,
        bin_dir: programs.bin_dir,
        // The socket is corrected once PostgreSQL runs.
        conninfo: instance::daemon_conninfo(
            Path::new("/var/run/postgresql"),
            search.port,
            search.access.local_login(),
            Path::new(PASSWORDS),
        ),
        local_role: search.access.local_role,
        unit,
        tablespaces: primary.tablespaces.clone(),
    })))
}

fn has_data_of(primary: &Source, data_dir: &Path) -> bool {
    ControlFile::read(data_dir).is_ok_and(|control| control.system_id().0.to_string() == primary.system_id)
}

/// Returns the data directory that this host's packages or units provide for.
fn usual_directory(programs: &Programs, major: u32) -> Result<PathBuf, Refusal> {
    match programs.data_directories(major)?.as_slice() {
        [only] => Ok(only.clone()),
        [] if layout::has_debian_tools() => Ok(format!("/var/lib/postgresql/{major}/main").into()),
        [] => Err("specify the data directory with --data-directory".to_owned().into()),
        several => {
            let all: Vec<String> = several.iter().map(|dir| dir.display().to_string()).collect();
            Err(format!(
                "this host has several data directories; choose one with --data-directory: {}",
                all.join(", ")
            )
            .into())
        }
    }
}

fn of_running(search: &Search<'_>, instance: Instance) -> Result<LocalInstallation, Refusal> {
    let primary = search.primary;
    let dir = instance.data_dir.display();
    if instance.owner != Owner::named(USER)? {
        return Err(Refusal::refused(format!(
            "{dir} is not owned by {USER}, the user that pgfo's units run as"
        )));
    }
    require_no_other_manager(&instance.data_dir, search.former.map(Former::manager))?;
    let server = settings::inspect(&instance)?;
    let ours = server.system_id == primary.system_id;
    let unit = match search.former.and_then(Former::unit) {
        Some(unit) if ours => unit.to_owned(),
        Some(_) => {
            return Err(Refusal::refused(format!(
                "{dir} has the data of another cluster: specify the right file with --manager-config"
            )));
        }
        None => Units::packaged(&instance.data_dir, &instance.bin_dir).require_owner()?,
    };
    if ours && !server.in_recovery {
        let why = format!(
            "the PostgreSQL instance in {dir} has the cluster's data and accepts writes, although {} is the primary",
            primary.name
        );
        return Err(Refusal::refused(format!(
            "{why}, so it may have commits that the primary lacks: stop it, and choose another directory with --data-directory"
        )));
    }
    if !ours && (server.in_recovery || server.made > 0) {
        let why = format!(
            "{dir} is in use: it contains user databases or tables, or is a standby of another cluster"
        );
        return Err(Refusal::refused(format!(
            "{why}; choose another directory with --data-directory, or run `pgfo init` here if the cluster is to serve that data"
        )));
    }
    if server.major != primary.major {
        let why = format!(
            "{dir} belongs to PostgreSQL {}, but {} runs version {}",
            server.major, primary.name, primary.major
        );
        return Err(Refusal::refused(why));
    }
    let local_role = search.access.local_role || search.keeps_rules && ours && !instance.admits_owner()?;
    if local_role && !search.access.local_role && search.access.is_restricted {
        return Err(Refusal::refused(
            "the daemon has to log in locally as postgres without a password, as on the primary: add `local postgres postgres peer` at the \
             top of this host's pg_hba.conf, reload PostgreSQL, and run this command again",
        ));
    }
    let role = Access { local_role, ..search.access.clone() }.local_login();
    Ok(LocalInstallation {
        local_role,
        data_dir: instance.data_dir.clone(),
        bin_dir: instance.bin_dir.clone(),
        conninfo: instance::daemon_conninfo(&instance.socket_dir, instance.port, role, Path::new(PASSWORDS)),
        unit,
        tablespaces: primary.tablespaces.clone(),
        data: if ours { Data::Streams(instance) } else { Data::Empty(Some(instance)) },
    })
}
