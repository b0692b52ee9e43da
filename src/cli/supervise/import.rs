//! `pgfo supervise --import`: copies a stopped database into the empty volume of the first member. The source is only read.

use super::instance::require;
use super::note::note;
use super::options::SuperviseArgs;
use super::restore::STAGING;
use super::server::{entries, exists, places_in, version_in};
use super::staged::CompleteCopy;
use super::supervisor::Supervisor;
use super::volume::{Volume, create_private};
use anyhow::Context as _;
use pgfo_host::exit::Refusal;
use pgfo_set_up::files;
use pgfo_system::control_file::ControlFile;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) fn run(args: &SuperviseArgs, from: &Path) -> Result<(), Refusal> {
    let (supervisor, first) = (&Supervisor::new(args)?, args.first()?);
    let Some(server) = supervisor.given.as_ref().filter(|_| supervisor.me == *first) else {
        return Err(Refusal::refused(format!(
            "only the first member creates a cluster: run this command for {}",
            first.name
        )));
    };
    // A running member would never release the lock.
    require_empty(supervisor)?;
    let (source, major) = find(from)?;
    let (server, before) = (server.of_major(&supervisor.args.volume, major)?, stopped(&source)?);
    if entries(&source.join("pg_tblspc"))?.next().is_some() {
        return Err(Refusal::refused(
            "the database has tablespaces, which this command does not copy: restore a dump of it instead",
        ));
    }
    let _locked = Volume::lock(supervisor)?;
    require_empty(supervisor)?;
    let staging = supervisor.home.state.join(STAGING);
    files::remove(&staging)?;
    create_private(&staging)?;
    // The member must not write to the source through a link.
    let parts = entries(&source)?.filter(|it| !it.ends_with("lost+found"));
    require(
        supervisor,
        Command::new("cp").arg("-RL").args(parts).arg(&staging),
        "could not copy the database",
    )?;
    if stopped(&source)? != before {
        return Err(Refusal::refused(
            "the database was started during the copy: leave it stopped, and repeat this command",
        ));
    }
    // PostgreSQL takes the files of a cleanly stopped database for durable.
    require(supervisor, Command::new("sync").arg("-f").arg(&staging), "could not flush the copy")?;
    CompleteCopy::prove(&staging)?.put_in_place(&server)?;
    require(supervisor, Command::new("sync").arg("-f").arg(&server.data_dir), "could not flush the copy")?;
    note(format!("copied {} to {}: start the members now", source.display(), server.data_dir.display()));
    Ok(())
}

fn require_empty(supervisor: &Supervisor) -> Result<(), Refusal> {
    supervisor.is_empty()?.then_some(()).ok_or_else(|| {
        Refusal::refused(format!(
            "nothing was copied, because the volume of {} already has data: give all members new volumes, for example with another \
             COMPOSE_PROJECT_NAME, or delete their data with `docker compose down -v`",
            supervisor.me.name
        ))
    })
}

/// Returns the only data directory in a volume, and its major version.
fn find(volume: &Path) -> Result<(PathBuf, u32), Refusal> {
    // A link may give the data a second name.
    let mut found: BTreeMap<_, _> =
        places_in(volume)?.filter_map(|it| it.canonicalize().ok().zip(version_in(&it))).collect();
    let count = found.len();
    found.pop_first().filter(|_| count == 1).ok_or_else(|| {
        Refusal::refused(format!(
            "{} has {count} readable data directories: mount the old volume there, and name the directory that has PG_VERSION",
            volume.display()
        ))
    })
}

fn stopped(source: &Path) -> Result<ControlFile, Refusal> {
    let control =
        ControlFile::read(source).with_context(|| format!("could not examine {}", source.display()))?;
    if control.is_shut_down() && !exists(&source.join("postmaster.pid"))? {
        return Ok(control);
    }
    Err(Refusal::refused(format!(
        "{} is not the data of a primary that has stopped cleanly: start its container if necessary, and run `docker stop -t 600` on it",
        source.display()
    )))
}
