//! Chooses the data directory of a new standby among those that no other cluster on this host has.

use crate::host;
use anyhow::Context as _;
use pgfo_config::Placement;
use pgfo_host::exit::Refusal;
use pgfo_postgres::program_major;
use pgfo_set_up::instance::{self, Instance};
use pgfo_set_up::layout::{self, Programs};
use pgfo_set_up::neighbors::{Neighbors, Resource};
use pgfo_set_up::sources::Source;
use pgfo_system::control_file::ControlFile;
use std::path::{Path, PathBuf};

const DEFAULT_NAME: &str = "main";
const DEFAULT_PORT: u16 = 5432;

/// Returns the directory that was given, or else that of a running instance, or else one that this host's packages or units provide for.
/// `name` and `port` are those of a new instance.
pub(super) fn choose(
    primary: &Source,
    given: Option<&Path>,
    (name, port): (&str, u16),
    neighbors: &Neighbors,
) -> Result<PathBuf, Refusal> {
    let chosen = match given {
        Some(dir) => std::path::absolute(dir).context("could not resolve --data-directory")?,
        None => usual(primary, name, port, neighbors)?,
    };
    let remedy = "choose a directory outside it with --data-directory";
    host::require_unclaimed(neighbors, &Resource::DataDirectory(chosen.clone()), remedy).map(|()| chosen)
}

fn usual(primary: &Source, name: &str, port: u16, neighbors: &Neighbors) -> Result<PathBuf, Refusal> {
    let major = primary.major;
    let debian_directory = |name: &str| PathBuf::from(format!("/var/lib/postgresql/{major}/{name}"));
    // The instance that Debian's package has created is left to the cluster on its port, which may join later.
    let spares_default =
        name != DEFAULT_NAME && port != DEFAULT_PORT && layout::free_port(port, neighbors) == port;
    let is_free = |dir: &Path| {
        let is_spared = spares_default && dir == debian_directory(DEFAULT_NAME) && !has_data_of(primary, dir);
        !is_spared && !neighbors.have(&Resource::DataDirectory(dir.to_owned()))
    };
    let mut running = instance::running()?;
    // Run the program as the instance's owner, because it is not yet known who controls that program.
    let postgres = |instance: &Instance| instance.owner.command(&instance.bin_dir.join("postgres"));
    running.retain(|instance| {
        is_free(&instance.data_dir) && program_major(&mut postgres(instance)) == Some(major)
    });
    if running.iter().any(|it| has_data_of(primary, &it.data_dir)) {
        running.retain(|it| has_data_of(primary, &it.data_dir));
    } else if port != DEFAULT_PORT && running.iter().any(|it| it.port == port) {
        running.retain(|it| it.port == port);
    }
    if let Some(instance) = host::choose_instance(running, Instance::says)? {
        return Ok(instance.data_dir);
    }
    let mut stopped = programs(primary)?.data_directories(major)?;
    stopped.retain(|dir| is_free(dir));
    match host::choose_instance(stopped, |dir| dir.display().to_string())? {
        Some(dir) => Ok(dir),
        None if layout::has_debian_tools() => Ok(debian_directory(name)),
        None => Err("specify the data directory with --data-directory".to_owned().into()),
    }
}

/// Returns the name for a new one of Debian's clusters. Its unit would take a dash for a slash.
pub(super) fn debian_name(placement: &Placement, cluster: &str, port: u16) -> String {
    let is_default = *placement == Placement::First && port == DEFAULT_PORT;
    if is_default { DEFAULT_NAME.to_owned() } else { cluster.replace('-', "_") }
}

/// Returns this host's programs of the primary's version.
pub(super) fn programs(primary: &Source) -> Result<Programs, Refusal> {
    let major = primary.major;
    Programs::installed(major)?.ok_or_else(|| {
        let why = format!("{} runs PostgreSQL {major}, which is not installed on this host", primary.name);
        Refusal::refused(format!("{why}: run `{}`", layout::install_command(major)))
    })
}

pub(super) fn has_data_of(primary: &Source, data_dir: &Path) -> bool {
    ControlFile::read(data_dir).is_ok_and(|control| control.system_id().0.to_string() == primary.system_id)
}
