//! Fills the directory of the new data, with a backup tool or with `pg_basebackup`.

use super::{Phase, Staging};
use crate::format::files::AUTO_CONF;
use crate::rejoin::backup::{bring_with, mapping, move_wal, run_base_backup};
use crate::rejoin::controldata::ControlData;
use crate::rejoin::error::{RejoinError, at};
use crate::rejoin::mounts::names_in;
use crate::rejoin::places::{self, Places};
use crate::rejoin::{copy, settings};
use crate::{ConnInfo, StartOptions, Version, data_major, program_major, shell_quote};
use pgfo_events::rejoin::News;
use pgfo_system::os::if_there;
use pgfo_system::restore_command::is_pgfos;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// pgBackRest's exit code for the mapping of a tablespace that the backup does not have.
const UNKNOWN_TABLESPACE: i32 = 48;

impl Staging {
    /// Removes what an interrupted attempt has left, and returns the member's places on other disks.
    fn begin_again(&mut self) -> Result<Places, RejoinError> {
        self.remove_new_data()?;
        Places::of(self.room.data(), &self.state_dir)
    }

    /// Creates a directory for the new data in `place`.
    fn create_in(&mut self, place: &Path) -> Result<PathBuf, RejoinError> {
        let dir = places::create_own(place, &self.ledger.stamp);
        let dir = dir.map_err(at("could not create a directory in", place))?;
        self.ledger.elsewhere.push(dir.clone());
        self.enter(Phase::Fetching)?;
        Ok(dir)
    }

    /// Returns the place for the tablespaces that have none on this host. It is outside the work area, whose contents the operator deletes.
    fn spare_place(&self) -> PathBuf {
        self.room.path().with_extension("tablespaces")
    }

    /// Restores a backup with pgBackRest. `words` are the program and its options.
    pub fn fetch_with_pgbackrest(&mut self, words: &[String]) -> Result<(), RejoinError> {
        let quoted = |word: &str| shell_quote(word).replace('%', "%%");
        let line = words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ");
        let line = format!("{line} --pg1-path=%d --tablespace-map-all=%t");
        let places = self.begin_again()?;
        let mut mapped = line.clone();
        let spare = self.spare_place();
        for (oid, place) in places.tablespaces.iter().filter(|(_, place)| !place.starts_with(&spare)) {
            let map = format!("--tablespace-map={oid}={}", self.create_in(place)?.display());
            mapped.push_str(&format!(" {}", quoted(&map)));
        }
        // If a tablespace is newer than the backup, the others are restored to the disk of the data directory.
        self.run(
            &format!("{mapped} restore || {{ [ $? = {UNKNOWN_TABLESPACE} ] && {line} restore; }}"),
            &places,
        )
    }

    /// Restores a backup with the operator's command, in which `%d` is the directory for the data, and `%t` that for tablespaces.
    pub fn fetch_with_command(&mut self, command: &str) -> Result<(), RejoinError> {
        let places = self.begin_again()?;
        self.run(command, &places)
    }

    fn run(&mut self, command: &str, places: &Places) -> Result<(), RejoinError> {
        let (new, tablespaces) = (self.new_data(), self.create_in(&self.spare_place())?);
        bring_with(&self.tools, command, &new, &[('t', &tablespaces.display().to_string())])?;
        self.require_own_files()?;
        if let Some(place) = &places.wal {
            let wal = self.create_in(place)?;
            move_wal(&new.join("pg_wal"), &wal).map_err(at("could not move the WAL to", &wal))?;
        }
        self.accept()
    }

    /// B2: a recovery would write through a link to the files of the backup or of a running instance.
    fn require_own_files(&self) -> Result<(), RejoinError> {
        let new = self.new_data();
        let mut links = Vec::new();
        for dir in [new.clone(), new.join("base"), new.join("pg_tblspc")] {
            let names = if_there(names_in(&dir)).map_err(at("could not read", &dir))?.unwrap_or_default();
            let is_used =
                |name: &&std::ffi::OsString| dir != new || name.to_str().is_some_and(crate::rejoin::is_data);
            links.extend(
                names.iter().filter(is_used).map(|name| dir.join(name)).filter(|path| path.is_symlink()),
            );
        }
        let own: Vec<_> =
            self.ledger.elsewhere.iter().chain([&new]).filter_map(|dir| dir.canonicalize().ok()).collect();
        let is_own = |link: &PathBuf| {
            link.canonicalize().is_ok_and(|real| own.iter().any(|dir| real.starts_with(dir)))
        };
        let map = new.join("tablespace_map");
        let has_map = map.metadata().is_ok_and(|file| file.len() > 0);
        let Some(foreign) = links.iter().find(|link| !is_own(link)).or(has_map.then_some(&map)) else {
            return Ok(());
        };
        Err(RejoinError::Refused(format!(
            "{} leads to files that may belong to another instance: let the command copy those files, restore tablespaces below %t, and \
             replace tablespace_map with links to them in pg_tblspc",
            foreign.display()
        )))
    }

    /// B2: replaying `CREATE TABLESPACE` would link to the directory of the original tablespace, which may exist on this host, and then
    /// overwrite its files. Without permission to create the link, the recovery fails instead.
    pub fn allow_new_tablespaces(&self, is_allowed: bool) -> Result<(), RejoinError> {
        let links = self.place_of_new().join("pg_tblspc");
        let mode = Permissions::from_mode(if is_allowed { 0o700 } else { 0o500 });
        if_there(fs::set_permissions(&links, mode)).map(drop).map_err(at("could not change", &links))
    }

    /// Removes the links of the tablespaces that the recovery has dropped, which it had no permission to do.
    pub fn remove_dropped_tablespaces(&self) -> Result<(), RejoinError> {
        self.allow_new_tablespaces(true)?;
        let links = self.place_of_new().join("pg_tblspc");
        let remove = || {
            for link in names_in(&links)?.into_iter().map(|name| links.join(name)) {
                if link.is_symlink() && names_in(&link)?.is_empty() {
                    fs::remove_file(link)?;
                }
            }
            copy::flush_dir(&links)
        };
        remove().map_err(at("could not clean", &links))
    }

    fn place_of_new(&self) -> PathBuf {
        if self.phase() == Phase::InPlace { self.room.data().to_owned() } else { self.new_data() }
    }

    /// Copies a server with `pg_basebackup`. Its WAL is retained by `slot`.
    pub fn fetch_from_server(
        &mut self,
        conninfo: &ConnInfo,
        slot: &str,
        tablespaces: &[(String, String)],
        on_news: &mut dyn FnMut(News),
    ) -> Result<(), RejoinError> {
        let places = self.begin_again()?;
        let mut options = vec![format!("--pgdata={}", self.new_data().display()), format!("--slot={slot}")];
        options.push("--checkpoint=fast".to_owned());
        if let Some(place) = &places.wal {
            options.push(format!("--waldir={}", self.create_in(place)?.display()));
        }
        for (oid, location) in tablespaces {
            options.push(mapping(location, &self.create_in(&places.tablespace(oid, Path::new(location)))?));
        }
        run_base_backup(&self.tools, (conninfo, slot), &options, Duration::ZERO, on_news)?;
        self.accept()
    }

    /// Checks the version of the new data, and removes what ties it to the cluster that it comes from.
    fn accept(&self) -> Result<(), RejoinError> {
        let (new, data) = (self.new_data(), self.room.data());
        let theirs = data_major(&new).map_err(at("could not read the version of", &new))?;
        let own = program_major(&mut Command::new(self.tools.bin_dir().join("pg_ctl")));
        if let Some(own) = own.filter(|own| *own != theirs) {
            return Err(RejoinError::Refused(format!(
                "the data is of PostgreSQL {theirs}, but this cluster runs {own}: use a cluster of version {theirs}"
            )));
        }
        self.allow_new_tablespaces(true)?;
        let slots = new.join("pg_replslot");
        let signals = ["standby.signal", "recovery.signal", "postmaster.pid", "pg_logical/pgfo.diverged"];
        signals
            .iter()
            .try_for_each(|name| copy::remove_file(&new.join(name)))
            .and_then(|()| copy::remove(&slots))
            .and_then(|()| copy::make_dir(&slots))
            .map_err(at("could not prepare", &new))?;
        // A configuration in the data directory may have been lost with the data.
        if self.start_options().is_err() {
            for name in Version::NEWEST.configuration_files.iter().filter(|name| **name != AUTO_CONF) {
                if !data.join(name).exists() {
                    if_there(copy::file(&new.join(name), &data.join(name)))
                        .map_err(at("could not write to", data))?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn start_options(&self) -> Result<StartOptions, RejoinError> {
        let (bin_dir, data) = (self.tools.bin_dir(), self.room.data());
        let deadline = tokio::time::Instant::now() + crate::rejoin::tools::ANSWER_MAX;
        let found = self.tools.wait(async { StartOptions::find(bin_dir, data, deadline).await });
        found.map_err(|why| RejoinError::Failed(why.to_string()))
    }

    /// Returns the `restore_command` that the backup tool has configured, for data in the directory `data`.
    pub fn restore_command_of_backup(&self, data: &Path) -> Result<Option<String>, RejoinError> {
        let new = self.new_data();
        let command = settings::get(&new, "restore_command")?.filter(|it| !is_pgfos(it) && !it.is_empty());
        Ok(command.map(|it| it.replace(&new.display().to_string(), &data.display().to_string())))
    }

    /// Returns the system identifier of the new data.
    pub fn system_id(&self) -> Result<u64, RejoinError> {
        Ok(ControlData::read(&self.tools, &self.place_of_new())?.system_id.0)
    }
}
