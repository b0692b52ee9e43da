//! Compares the new data with the former data, which is still in the data directory.

use super::Staging;
use crate::format::wal_files::history_name;
use crate::rejoin::controldata::ControlData;
use crate::rejoin::copy;
use crate::rejoin::error::{RejoinError, at};
use crate::rejoin::histories::{self, History, file_name, timeline_of_segment};
use crate::rejoin::loss::Reading;
use crate::wal::timelines::read_history;
use pgfo_events::rejoin::Loss;
use pgfo_events::{Lsn, Timeline};
use pgfo_system::os::if_there;
use std::collections::BTreeMap;
use std::path::Path;

fn history_in(data: &Path, control: &ControlData) -> History {
    let timeline = control.timeline.max(control.replayed_timeline);
    histories::read(&read_history(data, timeline).unwrap_or_default(), timeline)
}

impl Staging {
    /// Returns the control file of the former data, unless that is damaged or has nothing in common with the new data.
    fn related_control(&self) -> Result<Option<ControlData>, RejoinError> {
        let system_id = self.system_id()?;
        Ok(ControlData::read(&self.tools, self.room.data()).ok().filter(|it| it.system_id.0 == system_id))
    }

    /// Gives the new data the former data's history files, so that a recovery chooses an unused timeline even if the archive lacks one.
    /// Returns the former data's timeline.
    pub fn inherit_timelines(&self) -> Result<Option<Timeline>, RejoinError> {
        let Some(control) = self.related_control()? else { return Ok(None) };
        let (newest, to) = (control.timeline.max(control.replayed_timeline), self.new_data().join("pg_wal"));
        for name in (2..=newest.0).map(|number| history_name(Timeline(number))) {
            let copied = copy::file(&self.room.data().join("pg_wal").join(&name), &to.join(&name));
            if_there(copied).map_err(at("could not write to", &to))?;
        }
        Ok(Some(newest))
    }

    /// Returns the WAL of the former data after the point where the recovered data has left its history. Only the commits that are still in
    /// `pg_wal` are counted.
    pub fn given_up(&self) -> Result<Option<Loss>, RejoinError> {
        let Some(control) = self.related_control()? else { return Ok(None) };
        let (data, new) = (self.room.data(), self.new_data());
        let (former, restored) =
            (history_in(data, &control), history_in(&new, &ControlData::read(&self.tools, &new)?));
        let Some(fork) = histories::fork(&former, &restored).and_then(|it| it.at) else { return Ok(None) };
        let end =
            crate::end_of_wal(data, control.checkpoint).map_err(at("could not read the WAL in", data))?;
        let end = end.unwrap_or(control.checkpoint).max(control.replayed).max(fork);
        let (wal, bytes) = (data.join("pg_wal"), control.segment_bytes);
        let name =
            |number: u64| file_name(timeline_of_segment(&former, number, bytes), Lsn(number * bytes), bytes);
        let removed =
            (fork.0 / bytes..end.0.div_ceil(bytes)).rfind(|number| !wal.join(name(*number)).exists());
        let from = removed.map_or(fork, |number| Lsn((number + 1) * bytes));
        let reading = Reading::of(&self.tools, &wal, &histories::past(&former, from, end), bytes)?;
        let loss = reading.named(fork, end, &BTreeMap::new());
        Ok(Some(Loss { tables: Vec::new(), missing: removed.map(name).or(loss.missing.clone()), ..loss }))
    }
}
