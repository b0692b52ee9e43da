//! Keeps the data that a member takes from a source next to its former data, and exchanges the two. Each phase is recorded before its
//! work begins, and can be repeated after a crash. Nothing here deletes data that has ever been in the data directory.

mod fetch;
mod former;
mod private;
mod room;

pub use private::Private;
pub use room::lack_of_room;

use super::checkpoint_list::{CHECKPOINT_LIST, CheckpointList};
use super::controldata::{ControlData, FRESH};
use super::error::{RejoinError, at};
use super::room::{Room, data_in};
use super::run::{require_unused, unused_stamp};
use super::tools::Tools;
use super::{copy, kept};
use crate::ArchiveGap;
use crate::format::files::AUTO_CONF;
use crate::guard::seal;
use pgfo_system::limited;
use pgfo_system::os::if_there;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The directory in the work area, and its file with the [`Ledger`].
const DIRECTORY: &str = "restore";
const LEDGER: &str = "restore.json";
/// The files in the data directory that describe the data, or that are changed for other data.
const COMPANIONS: [&str; 3] = [AUTO_CONF, CHECKPOINT_LIST, ArchiveGap::FILE];

/// Where the former and the new data are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// The new data is incomplete.
    Fetching,
    Complete,
    MovingFormerOut,
    MovingNewIn,
    /// The new data is in the data directory.
    InPlace,
    MovingNewOut,
    MovingFormerBack,
    /// Everything that is left in the directory can be deleted.
    Clearing,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Ledger {
    id: u64,
    phase: Phase,
    /// The name of the directory in which the data is kept that the member no longer uses.
    stamp: String,
    /// The directories on other disks that belong to the new data.
    elsewhere: Vec<PathBuf>,
}

/// The new data of a member, and the work on it.
#[derive(Debug)]
pub struct Staging {
    tools: Tools,
    room: Room,
    state_dir: PathBuf,
    ledger: Ledger,
}

fn ledger_in(data_dir: &Path) -> Result<Option<(Room, Ledger)>, RejoinError> {
    if !data_dir.exists() {
        return Ok(None);
    }
    for room in Room::possible(data_dir)? {
        let file = room.path().join(DIRECTORY).join(LEDGER);
        if let Some(text) = if_there(limited::read(&file)).map_err(at("could not read", &file))? {
            return Ok(Some((room, serde_json::from_slice(&text).map_err(at("could not read", &file))?)));
        }
    }
    Ok(None)
}

impl Staging {
    /// Returns the number and the phase of a member's new data, if it has any.
    pub fn phase_in(data_dir: &Path) -> Result<Option<(u64, Phase)>, RejoinError> {
        Ok(ledger_in(data_dir)?.map(|(_, ledger)| (ledger.id, ledger.phase)))
    }

    pub fn open(data_dir: &Path, bin_dir: &Path, state_dir: &Path) -> Result<Option<Self>, RejoinError> {
        let Some((room, ledger)) = ledger_in(data_dir)? else { return Ok(None) };
        Ok(Some(Self { tools: Tools::new(bin_dir)?, room, state_dir: state_dir.to_owned(), ledger }))
    }

    /// Creates an empty place for the new data with this number.
    pub fn create(id: u64, data_dir: &Path, bin_dir: &Path, state_dir: &Path) -> Result<Self, RejoinError> {
        copy::make_dir(data_dir).map_err(at("could not create", data_dir))?;
        let room = Room::make(data_dir)?;
        let stamp = unused_stamp(&room);
        let ledger = Ledger { id, phase: Phase::Fetching, stamp, elsewhere: Vec::new() };
        let mut this = Self { tools: Tools::new(bin_dir)?, room, state_dir: state_dir.to_owned(), ledger };
        let dir = this.dir();
        let created =
            copy::make_dir(&dir).and_then(|()| dir.ancestors().skip(1).take(2).try_for_each(copy::flush_dir));
        created.map_err(at("could not create", &dir))?;
        this.enter(Phase::Fetching)?;
        Ok(this)
    }

    pub const fn id(&self) -> u64 {
        self.ledger.id
    }

    pub const fn phase(&self) -> Phase {
        self.ledger.phase
    }

    /// Returns the directory for everything that concerns the new data.
    pub fn dir(&self) -> PathBuf {
        self.room.path().join(DIRECTORY)
    }

    /// Returns the directory of the new data, until that is in place.
    pub fn new_data(&self) -> PathBuf {
        self.dir().join("new")
    }

    fn former_data(&self) -> PathBuf {
        self.dir().join("former")
    }

    fn kept(&self) -> PathBuf {
        self.room.kept(&self.ledger.stamp)
    }

    fn enter(&mut self, phase: Phase) -> Result<(), RejoinError> {
        self.ledger.phase = phase;
        let file = self.dir().join(LEDGER);
        let text = serde_json::to_vec_pretty(&self.ledger).map_err(at("could not write", &file))?;
        copy::write(&file, &text).map_err(at("could not write", &file))
    }

    /// Returns the value that the member had in `postgresql.auto.conf` before the new data was put in place.
    pub fn former_setting(&self, name: &str) -> Result<Option<String>, RejoinError> {
        super::settings::get(&self.dir(), name)
    }

    /// Returns the limits that the new data, which is in place, needs in order to start as a standby.
    pub fn limits(&self) -> Result<Vec<(&'static str, u64)>, RejoinError> {
        let sizes = ControlData::read(&self.tools, self.room.data())?.sizes;
        Ok(sizes.into_iter().filter_map(|(name, value)| Some((name, value.parse().ok()?))).collect())
    }

    /// Records that the new data is complete.
    pub fn complete(&mut self) -> Result<(), RejoinError> {
        self.enter(Phase::Complete)
    }

    /// Exchanges the former data for the complete new data, which can start only as a standby, and with these settings.
    pub fn put_in_place(&mut self, settings: &[(&str, Option<&str>)]) -> Result<(), RejoinError> {
        let (data, former, new) = (self.room.data().to_owned(), self.former_data(), self.new_data());
        if self.phase() == Phase::Complete {
            require_unused(&data)?;
            require_unused(&new)?;
            copy_companions(&data, &self.dir())?;
            self.enter(Phase::MovingFormerOut)?;
        }
        if self.phase() == Phase::MovingFormerOut {
            Room::relocate_if(&data, &former, || require_unused(&data))?;
            self.enter(Phase::MovingNewIn)?;
        }
        if self.phase() == Phase::MovingNewIn {
            let signal = data.join(seal::SEAL_FILE);
            copy::write(&signal, b"").map_err(at("could not write", &signal))?;
            super::settings::set(&data, settings)?;
            self.room.take_over_missing(&new)?;
            Room::relocate(&new, &data)?;
            let replayed = ControlData::read(&self.tools, &data)?.replayed;
            let label = if_there(limited::read_to_string(data.join(FRESH)));
            label
                .and_then(|label| {
                    CheckpointList::of_backup(&label.unwrap_or_default(), replayed).write(&data)
                })
                .and_then(|()| copy::remove_file(&data.join(ArchiveGap::FILE)))
                .map_err(at("could not reset pgfo's files in", &data))?;
            self.enter(Phase::InPlace)?;
        }
        Ok(())
    }

    /// Returns whether giving up the new data would move files in the data directory.
    pub const fn has_moved(&self) -> bool {
        !matches!(self.phase(), Phase::Fetching | Phase::Complete | Phase::Clearing)
    }

    /// Gives up the new data, and puts the former data back. Returns where the new data is kept, if it has been in use.
    pub fn give_up(mut self) -> Result<Option<PathBuf>, RejoinError> {
        let data = self.room.data().to_owned();
        if matches!(self.phase(), Phase::MovingFormerOut | Phase::MovingNewIn) {
            self.put_in_place(&[])?;
        }
        if self.phase() == Phase::InPlace {
            require_unused(&data)?;
            self.allow_new_tablespaces(true)?;
            self.enter(Phase::MovingNewOut)?;
        }
        if self.phase() == Phase::MovingNewOut {
            self.keep(&data)?;
            self.enter(Phase::MovingFormerBack)?;
        }
        if self.phase() == Phase::MovingFormerBack {
            // `standby.signal` stays, because an election has to confirm data that was away.
            copy_companions(&self.dir(), &data)?;
            Room::relocate(&self.former_data(), &data)?;
            self.ledger.elsewhere.clear();
        }
        self.clear()
    }

    /// Ends the work after the cluster has adopted the source's data. Returns where the former data is kept, if it was replaced.
    pub fn settle(mut self) -> Result<Option<PathBuf>, RejoinError> {
        if self.phase() != Phase::InPlace {
            return self.give_up();
        }
        self.keep(&self.former_data())?;
        self.ledger.elsewhere.clear();
        self.clear()
    }

    /// Moves data to the directory in which it is kept for the operator.
    fn keep(&self, from: &Path) -> Result<(), RejoinError> {
        let (kept, to) = (self.kept(), self.kept().join("data"));
        copy::make_dir(&kept)
            .and_then(|()| copy::flush_dir(self.room.path()))
            .map_err(at("could not create", &kept))?;
        Room::relocate_if(from, &to, || require_unused(from))?;
        copy::flush_dir(&kept).map_err(at("could not fsync", &kept))?;
        // Damaged data may have no control file.
        ControlData::read(&self.tools, &to).map_or(Ok(()), |control| kept::make_openable(&kept, &control))
    }

    fn clear(mut self) -> Result<Option<PathBuf>, RejoinError> {
        self.enter(Phase::Clearing)?;
        self.remove_new_data()?;
        copy::remove(&self.dir()).map_err(at("could not remove", &self.dir()))?;
        let data = self.kept().join("data");
        let has_data = !data_in(&data).map_err(at("could not read", &data))?.is_empty();
        Ok(has_data.then(|| self.kept()))
    }

    fn remove_new_data(&mut self) -> Result<(), RejoinError> {
        self.private().kill()?;
        self.allow_new_tablespaces(true)?;
        for dir in self.ledger.elsewhere.iter().chain(&[self.new_data()]) {
            copy::remove(dir).map_err(at("could not remove", dir))?;
        }
        self.ledger.elsewhere.clear();
        self.enter(self.phase())
    }
}

/// Copies the [`COMPANIONS`], and removes those that `from` lacks.
fn copy_companions(from: &Path, to: &Path) -> Result<(), RejoinError> {
    for name in COMPANIONS {
        let copied = if_there(limited::read(from.join(name))).and_then(|text| match text {
            Some(text) => copy::write(&to.join(name), &text),
            None => copy::remove_file(&to.join(name)),
        });
        copied.map_err(at("could not write", &to.join(name)))?;
    }
    Ok(())
}
