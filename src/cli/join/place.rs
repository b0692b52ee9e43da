//! Finds the existing or future data directory of a new standby. It never takes over a directory whose PostgreSQL instance
//! contains user data.

use super::directory::{self, has_data_of};
use crate::host::{require_no_other_manager, require_unclaimed};
use crate::migration::Former;
use crate::report::Report;
use anyhow::Context as _;
use pgfo_config::Placement;
use pgfo_host::exit::Refusal;
use pgfo_host::unit::{Units, adoption};
use pgfo_postgres::guard::seal;
use pgfo_set_up::neighbors::{Neighbors, Resource};

use pgfo_set_up::access::Access;
use pgfo_set_up::files::{Owner, USER};
use pgfo_set_up::instance::{self, Instance};
use pgfo_set_up::layout::{self, Programs};
use pgfo_set_up::sources::Source;
use pgfo_set_up::{no_archive, settings, systemd};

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
    placement: Placement,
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
        Units::packaged(&self.placement, &self.data_dir, &self.bin_dir)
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
    pub(super) placement: &'a Placement,
    pub(super) neighbors: &'a Neighbors,
    pub(super) data_dir: &'a Path,
    /// The host at which the members reach the instance.
    pub(super) host: &'a str,
    /// The name for a new one of Debian's clusters.
    pub(super) name: &'a str,
    /// The port for a new instance, if it is free.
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
    /// The unit of the instance. Without one, Debian's tools create the instance and its unit, or else pgfo does.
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
        let (major, port) = (search.primary.major, layout::free_port(search.port, search.neighbors));
        let unit = match &self.unit {
            Some(unit) => unit.clone(),
            None if layout::has_debian_tools() => {
                return self.programs.create_debian_cluster((major, search.name), &self.data_dir, port);
            }
            None => adoption::write_unit(search.placement, (&self.data_dir, &self.programs.bin_dir), major)?,
        };
        if !self.has_instance() {
            self.programs.initdb(&self.data_dir, port)?;
        }
        if !has_data_of(search.primary, &self.data_dir) {
            no_archive::set(&self.data_dir)?;
        }
        systemd::run(&["start", &unit]).map(drop)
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
    if let Some(instance) = instance::running_in(data_dir)? {
        return Ok(Found::Ready(Box::new(of_running(search, instance)?)));
    }
    let (programs, data_dir) = (directory::programs(primary)?, data_dir.to_owned());
    if let Some(config_dir) = programs.config_dir(&data_dir) {
        require_own_port(
            search,
            programs.setting(&config_dir, "port")?.trim().parse().context("its port is invalid")?,
        )?;
    }
    require_no_other_manager(&data_dir, None)?;
    let units = Units::packaged(search.placement, &data_dir, &programs.bin_dir);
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
        // The unit of the RPM packages serves the first member. An interrupted run may have created the instance.
        let can_create = match layout::has_debian_tools() {
            true => !has_instance,
            false => {
                *search.placement != Placement::First && (!has_instance || programs.is_unused(&data_dir)?)
            }
        };
        return match can_create {
            true => Ok(Found::Unprepared(Preparation { programs, data_dir, unit: None })),
            false => Err(Refusal::refused(format!(
                "no systemd unit is known to start a PostgreSQL in {0}: set `Environment=PGDATA={0}` with `systemctl edit` in \
                 a unit of PostgreSQL that no other instance needs, or start PostgreSQL there with its own unit, and run this command again",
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
        placement: search.placement.clone(),
        data_dir,
        bin_dir: programs.bin_dir,
        // The socket is corrected once PostgreSQL runs.
        conninfo: instance::daemon_conninfo(
            Path::new("/var/run/postgresql"),
            search.port,
            search.access.local_login(),
            &search.placement.passwords(),
        ),
        local_role: search.access.local_role,
        unit,
        tablespaces: primary.tablespaces.clone(),
    })))
}

/// Refuses an instance that would take the port of another member's PostgreSQL while that is stopped.
fn require_own_port(search: &Search<'_>, port: u16) -> Result<(), Refusal> {
    let remedy = format!("give the instance in {} another one", search.data_dir.display());
    require_unclaimed(search.neighbors, &Resource::Port(search.host.to_owned(), port), &remedy)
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
    require_own_port(search, instance.port)?;
    let server = settings::inspect(&instance)?;
    crate::host::require_supported(server.unsupported)?;
    let ours = server.system_id == primary.system_id;
    let unit = match search.former.and_then(Former::unit) {
        Some(unit) if ours => unit.to_owned(),
        Some(_) => {
            return Err(Refusal::refused(format!(
                "{dir} has the data of another cluster: specify the right file with --manager-config"
            )));
        }
        None => Units::packaged(search.placement, &instance.data_dir, &instance.bin_dir).require_owner()?,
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
        placement: search.placement.clone(),
        data_dir: instance.data_dir.clone(),
        bin_dir: instance.bin_dir.clone(),
        conninfo: instance::daemon_conninfo(
            &instance.socket_dir,
            instance.port,
            role,
            &search.placement.passwords(),
        ),
        unit,
        tablespaces: primary.tablespaces.clone(),
        data: if ours { Data::Streams(instance) } else { Data::Empty(Some(instance)) },
    })
}
