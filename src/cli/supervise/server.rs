//! Finds this member's PostgreSQL. An image may have two major versions, of which the data decides.

use super::options::SuperviseArgs;
use anyhow::Context as _;
use pgfo_config::Postgres;
use pgfo_host::exit::Refusal;
use pgfo_postgres::{ConnInfo, MAJOR_MIN, program_major};
use pgfo_system::program::{Limit, Run as _};
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Server {
    pub(super) bin_dir: PathBuf,
    pub(super) data_dir: PathBuf,
    pub(super) port: u16,
}

/// Like [`Path::exists`], but a file that cannot be examined is an error.
pub(super) fn exists(path: &Path) -> anyhow::Result<bool> {
    path.try_exists().with_context(|| format!("could not examine {}", path.display()))
}

pub(super) fn entries(directory: &Path) -> anyhow::Result<impl Iterator<Item = PathBuf> + use<>> {
    let found = pgfo_system::os::entries(directory);
    Ok(found.with_context(|| format!("could not read {}", directory.display()))?.into_iter())
}

/// Returns the major version of the data in a directory.
pub(super) fn version_in(directory: &Path) -> Option<u32> {
    let text = pgfo_system::limited::read_to_string(directory.join("PG_VERSION")).ok()?;
    text.trim().split('.').next()?.parse().ok()
}

/// Returns the directories of a volume in which users of the official image keep their data.
pub(super) fn places_in(volume: &Path) -> anyhow::Result<impl Iterator<Item = PathBuf> + use<>> {
    Ok(entries(volume)?
        .flat_map(|dir| [dir.join("docker"), dir.join("pgdata"), dir])
        .chain([volume.to_owned()]))
}

fn usual_place(volume: &Path, major: u32) -> PathBuf {
    volume.join(major.to_string()).join("docker")
}

impl Server {
    /// Returns the server that the options of this start describe.
    pub(super) fn of_options(args: &SuperviseArgs) -> Result<Self, Refusal> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let on_path = || std::env::split_paths(&path).find(|dir| dir.join("initdb").exists());
        let configured =
            || Command::new("pg_config").arg("--bindir").run_for_text(Limit::BRIEF).ok().map(PathBuf::from);
        let found = args.bin_directory.clone().or_else(on_path).or_else(configured).and_then(|dir| {
            let dir = std::path::absolute(dir).ok()?;
            Some((major_of(&dir).filter(|major| *major >= MAJOR_MIN)?, dir))
        });
        let (major, bin_dir) = found.ok_or_else(|| {
            format!("could not find PostgreSQL {MAJOR_MIN} or later: name the directory of its programs in PGFO_BIN_DIRECTORY")
        })?;
        let data_dir = match &args.data_directory {
            Some(dir) => std::path::absolute(dir).context("invalid path")?,
            None => usual_place(&args.volume, major),
        };
        Ok(Self { bin_dir, data_dir, port: args.port })
    }

    /// Returns the server of a member's configuration, which a major upgrade changes.
    pub(super) fn of_config(&self, postgres: &Postgres) -> Self {
        let port = ConnInfo::parameters_of(postgres.conninfo.expose()).ok();
        Self {
            bin_dir: postgres.bin_directory.clone(),
            data_dir: postgres.data_directory.clone(),
            port: port.and_then(|it| it.get("port")?.parse().ok()).unwrap_or(self.port),
        }
    }

    /// Returns the server of this major version, if its programs are installed next to this server's.
    pub(super) fn of_major(&self, volume: &Path, major: u32) -> Result<Self, Refusal> {
        let own = major_of(&self.bin_dir);
        if own == Some(major) {
            return Ok(self.clone());
        }
        let beside = self.bin_dir.ancestors().nth(2).map(|it| it.join(major.to_string()).join("bin"));
        let bin_dir = beside.filter(|it| major_of(it) == Some(major)).ok_or_else(|| {
            Refusal::refused(format!(
                "the data is that of PostgreSQL {major}, which is not installed: use an image of that version, or for an upgrade one that \
                 was built with PREVIOUS={major}"
            ))
        })?;
        let is_usual = own.is_some_and(|own| self.data_dir == usual_place(volume, own));
        let data_dir = if is_usual { usual_place(volume, major) } else { self.data_dir.clone() };
        Ok(Self { bin_dir, data_dir, port: self.port })
    }

    /// Returns the server for the data that a new member's volume has. An empty cluster would hide data in another place.
    pub(super) fn of_data(&self, volume: &Path) -> Result<Self, Refusal> {
        let mut places = std::iter::once(self.data_dir.clone()).chain(places_in(volume)?);
        let Some((major, dir)) = places.find_map(|dir| Some((version_in(&dir)?, dir))) else {
            return Ok(self.clone());
        };
        let server = self.of_major(volume, major)?;
        if dir == server.data_dir {
            return Ok(server);
        }
        Err(Refusal::refused(format!(
            "the volume has data in {}, but the data directory is {}: import the data into an empty volume, as \"Move a database from the official \
             image\" in containers.md shows",
            dir.display(),
            server.data_dir.display()
        )))
    }

    pub(super) fn major(&self) -> Option<u32> {
        major_of(&self.bin_dir)
    }

    pub(super) fn has_data(&self) -> anyhow::Result<bool> {
        exists(&self.data_dir.join("PG_VERSION"))
    }
}

fn major_of(bin_dir: &Path) -> Option<u32> {
    program_major(&mut Command::new(bin_dir.join("postgres")))
}
