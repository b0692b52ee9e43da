//! Finds the quiet periods of a live log and writes their index. The indexer continues where the index ends, so it also covers a
//! log that has none yet. A period must never come close to a record that is not routine.

use super::quiet::{QuietPeriod, quiet_periods};
use super::recover::{fold_all, states_at};
use super::state::{LogPoint, open_state, seal_state};
use crate::EventLog;
use crate::detection::Routine;
use pgfo_core::States;
use pgfo_events::{Event, Record, Settings};
use pgfo_replay::{BootNanos, Seq, WallNanos};
use std::io;

/// The least time between a quiet period and a record that is not routine.
const MARGIN_NANOS: u64 = 120_000_000_000;
/// A shorter period is not worth a file.
const PERIOD_RECORDS_MIN: u64 = 1_000;
/// A longer period is continued in another file. This limits what a reader reads to reach a given record.
const PERIOD_RECORDS_MAX: u64 = 20_000;
/// The indexer waits until this many records are new, which is several minutes.
const STEP_RECORDS_MIN: u64 = 2_000;
/// The most records in one step, which then takes a fraction of a second.
const STEP_RECORDS_MAX: u64 = 100_000;

/// Maintains the index of one log.
#[derive(Default)]
pub struct Indexer {
    /// `None` before the first step.
    search: Option<(States, Search)>,
}

impl Indexer {
    /// Indexes some of the flushed records, and returns whether there was enough to do. This function blocks.
    ///
    /// # Errors
    /// Returns a message if the log cannot be read or the index cannot be written. The next step continues after these records.
    pub fn step(&mut self, log: &EventLog<Event>, settings: &Settings) -> Result<bool, String> {
        let (first, flushed) = (log.stats().first, log.flushed());
        // Retention may have overtaken the indexer.
        let (mut states, mut search) = match self.search.take().filter(|(_, it)| it.next >= first) {
            Some(search) => search,
            None => resume(log, settings)?,
        };
        if flushed.0 < search.next.0 + STEP_RECORDS_MIN {
            self.search = Some((states, search));
            return Ok(false);
        }
        // The state after a boundary is the stored one, which a fold of the earlier records need not reach.
        let boundaries = log.boundaries().map_err(|error| error.to_string())?;
        let boundary = boundaries.iter().map(|stored| stored.seq).rfind(|seq| *seq >= search.next);
        let until = flushed.min(Seq(search.next.0 + STEP_RECORDS_MAX)).min(boundary.unwrap_or(flushed));
        let mut records = log.records(search.next);
        let folded =
            fold_all(&mut states, &mut records, until, |batch, at, states| search.see(batch, at, states));
        if let Err(damage) = folded {
            self.search = Some(begin_after(log, settings, flushed)?);
            return Err(format!("could not index the event log: {damage}"));
        }
        let written = search.write(log).and_then(|()| remove_expired(log));
        self.search =
            Some(if boundary == Some(until) { begin_after(log, settings, until)? } else { (states, search) });
        written.map(|()| true).map_err(index_error)
    }
}

fn index_error(why: io::Error) -> String {
    format!("could not update the index of the event log: {why}")
}

/// Continues after the newest period that the log confirms. Later periods belong to another log, or to records that were lost.
fn resume(log: &EventLog<Event>, settings: &Settings) -> Result<(States, Search), String> {
    for period in quiet_periods(log.dir()).map_err(index_error)?.iter().rev() {
        let confirmed = period.checkpoint(log.dir()).filter(|it| log.records_after(it).is_ok());
        if let Some(states) = confirmed.and_then(|checkpoint| open_state(&checkpoint).ok()) {
            let search = Search::new(&states, period.last.next());
            return Ok((states, search));
        }
        period.remove(log.dir()).map_err(index_error)?;
    }
    begin_after(log, settings, Seq(log.stats().first.0 - 1))
}

fn begin_after(log: &EventLog<Event>, settings: &Settings, seq: Seq) -> Result<(States, Search), String> {
    let begun = states_at(log, settings, seq).map_err(|why| why.to_string())?;
    let search = Search::new(&begun.states, begun.place_or_begin(log.origin()).seq.next());
    Ok((begun.states, search))
}

/// Removes the periods whose records retention has removed.
fn remove_expired(log: &EventLog<Event>) -> io::Result<()> {
    let (dir, first) = (log.dir(), log.stats().first);
    quiet_periods(dir)?.iter().filter(|period| period.last < first).try_for_each(|period| period.remove(dir))
}

/// A record at which a quiet period can end, with the state after it.
struct End {
    place: LogPoint,
    states: States,
}

/// A pure fold that finds the quiet periods.
struct Search {
    routine: Routine,
    next: Seq,
    /// The time of the last record that was not routine.
    eventful: BootNanos,
    /// The first record of the current period.
    first: Option<(Seq, WallNanos)>,
    /// The end of the current period, if the records stay routine for the length of the margin.
    candidate: Option<End>,
    /// The periods that are not written yet. Only the last one can still grow.
    found: Vec<(QuietPeriod, End)>,
    /// The period that was written last. A longer version replaces it.
    written: Option<QuietPeriod>,
}

impl Search {
    fn new(states: &States, next: Seq) -> Self {
        Self {
            routine: Routine::behind(states),
            next,
            eventful: BootNanos(0),
            first: None,
            candidate: None,
            found: Vec::new(),
            written: None,
        }
    }

    /// Processes a batch, which ends at `place` with `states`.
    fn see(&mut self, batch: &[Record], place: LogPoint, states: &States) {
        let start = std::mem::replace(&mut self.next, place.seq.next());
        if batch.iter().filter(|record| !self.routine.see(record)).count() > 0 {
            (self.eventful, self.first, self.candidate) = (place.boot, None, None);
            return;
        }
        if place.boot.nanos_since(self.eventful) < MARGIN_NANOS {
            return;
        }
        let (first, began) = *self.first.get_or_insert((start, place.wall));
        if let Some(end) =
            self.candidate.take_if(|end| place.boot.nanos_since(end.place.boot) >= MARGIN_NANOS)
        {
            let period = QuietPeriod { first, last: end.place.seq, began, ended: end.place.wall };
            let records = period.last.0 - first.0;
            if records >= PERIOD_RECORDS_MAX {
                self.first = Some((period.last.next(), period.ended));
            }
            if records >= PERIOD_RECORDS_MIN {
                self.found.pop_if(|(shorter, _)| shorter.first == first);
                self.found.push((period, end));
            }
        }
        self.candidate.get_or_insert_with(|| End { place, states: states.clone() });
    }

    fn write(&mut self, log: &EventLog<Event>) -> io::Result<()> {
        for (period, End { place, states }) in std::mem::take(&mut self.found) {
            period.write(log.dir(), &seal_state(&states, place, log.origin()).map_err(io::Error::other)?)?;
            if let Some(shorter) = self.written.replace(period).filter(|it| it.first == period.first) {
                shorter.remove(log.dir())?;
            }
        }
        Ok(())
    }
}
