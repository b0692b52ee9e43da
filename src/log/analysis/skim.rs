//! Reads a log without its quiet periods, so that the time depends on what happened and not on the log's age. Every record that is
//! read is verified. Records must never be left out without a report of their range.

use super::audit::Item;
use super::live;
use super::moment::Bound;
use crate::retention::{QuietPeriod, open_state, quiet_periods};
use crate::{Checkpoint, Damage, DamageKind, Hash, LogReader, ReadError};
use pgfo_core::Revision;
use pgfo_events::Event;
use pgfo_replay::Seq;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};

/// How many records of a quiet period a daemon is asked for. They include the start of a batch, at which the period is left.
const OVERLAP_RECORDS: u64 = 64;

/// Adjacent quiet periods, with the sealed checkpoint at their end.
struct Skip {
    first: Seq,
    last: Seq,
    sealed: Vec<u8>,
}

/// Where the records come from.
#[derive(Clone, Copy)]
enum Source {
    Files,
    /// The running daemon, which was last asked for the records up to `to`.
    Daemon {
        to: Option<Seq>,
    },
}

/// The records of a log, and the ranges that were skipped between them.
pub(super) struct Skim {
    path: PathBuf,
    reader: LogReader<Event>,
    source: Source,
    skips: VecDeque<Skip>,
    /// The log's first record, which is always read.
    first: Seq,
    /// The number and hash of the last record that was read or skipped.
    position: Option<(Seq, Hash)>,
    /// The first checkpoint in the index whose core revision this release has the rules of.
    indexed: Option<Checkpoint>,
    /// The stored state after the last record that was read.
    stored: Option<Item>,
}

impl Skim {
    /// Opens the log at `path`, in order to skip the quiet periods that are `unwanted`.
    pub(super) fn open(path: &Path, unwanted: impl Fn(&QuietPeriod) -> bool) -> Result<Self, ReadError> {
        // Without its index, the whole log is read.
        let mut periods = quiet_periods(path).unwrap_or_default();
        let mut checkpoints = periods.iter().filter_map(|period| period.checkpoint(path));
        let indexed = checkpoints.find(|checkpoint| Revision::new(checkpoint.core_revision).has_rules());
        periods.retain(unwanted);
        let skip = |adjacent: &[QuietPeriod]| {
            let (last, sealed) = adjacent.iter().rev().find_map(|it| Some((it.last, it.sealed(path)?)))?;
            Some(Skip { first: adjacent[0].first, last, sealed })
        };
        let skips = periods.chunk_by(|one, next| next.first <= one.last.next()).filter_map(skip).collect();
        let to = request_end(&skips, Seq(1));
        let (reader, source) = match live::open(path, Seq(1), to) {
            Some(reader) => (reader, Source::Daemon { to }),
            None => (LogReader::open(path)?, Source::Files),
        };
        let (first, position) = (reader.first(), reader.position());
        Ok(Self { path: path.to_owned(), reader, source, skips, first, position, indexed, stored: None })
    }

    /// Returns the initial checkpoint of a log whose oldest records were removed. Call this before the first item is read.
    pub(super) const fn checkpoint(&self) -> Option<&Checkpoint> {
        self.reader.checkpoint()
    }

    /// Returns the estimated number of records to read, for a progress bar.
    pub(super) fn count_hint(&self) -> u64 {
        let skipped = self.skips.iter().map(|skip| skip.last.0.saturating_sub(skip.first.0));
        skipped.fold(self.reader.count_hint(), u64::saturating_sub)
    }

    /// Skips from the batch that begins at `first` to the end of its quiet period, if it lies in one that the log confirms.
    fn skip_from(&mut self, first: Seq) -> Option<Item> {
        self.skips.front().filter(|skip| skip.first <= first)?;
        let skip = self.skips.pop_front().filter(|skip| first <= skip.last)?;
        let checkpoint = Checkpoint::open(&skip.sealed).ok()?;
        let states = Box::new(open_state(&checkpoint).ok()?);
        let is_confirmed = match self.source {
            Source::Files => self.reader.skip_to(&checkpoint),
            Source::Daemon { .. } => self.request_after((checkpoint.seq, checkpoint.hash)),
        };
        self.position = self.reader.position();
        is_confirmed.then_some(Item::Skipped { records: first..=checkpoint.seq, states })
    }

    fn stored_state(&self) -> Option<Item> {
        let indexed =
            self.indexed.as_ref().filter(|indexed| Some((indexed.seq, indexed.hash)) == self.position);
        // The audit counts the decisions that it cannot derive without this state.
        let states = open_state(self.reader.checkpoint_here().or(indexed)?).ok()?;
        Some(Item::Stored(Box::new(states)))
    }

    /// Asks the daemon for the records after a position, and returns whether it has sent them.
    fn request_after(&mut self, position: (Seq, Hash)) -> bool {
        let from = position.0.next();
        let to = request_end(&self.skips, from);
        let sent = live::open(&self.path, from, to).filter(|reader| reader.position() == Some(position));
        sent.map(|reader| (self.reader, self.source) = (reader, Source::Daemon { to })).is_some()
    }
}

/// Returns the last record to request from a daemon, or `None` for the end of the log.
fn request_end(skips: &VecDeque<Skip>, from: Seq) -> Option<Seq> {
    skips.front().map(|skip| Seq(skip.first.max(from).0.saturating_add(OVERLAP_RECORDS)))
}

impl Iterator for Skim {
    type Item = Item;

    fn next(&mut self) -> Option<Item> {
        if self.stored.is_some() {
            return self.stored.take();
        }
        loop {
            match self.reader.next() {
                Some(Ok(record)) => {
                    self.position = self.reader.position();
                    let begins_batch = record.cause.is_none() && record.seq > self.first;
                    let skipped = if begins_batch { self.skip_from(record.seq) } else { None };
                    self.stored = self.stored_state();
                    return Some(skipped.unwrap_or(Item::Read(Ok(record))));
                }
                Some(Err(damage)) => {
                    self.position = None;
                    return Some(Item::Read(Err(damage)));
                }
                None => {}
            }
            let Source::Daemon { to: Some(to) } = self.source else { return None };
            let position = self.position.filter(|(last, _)| to <= *last)?;
            if !self.request_after(position) {
                self.position = None;
                let what = DamageKind::Store("the daemon did not send the rest; try again".to_owned());
                return Some(Item::Read(Err(Damage { seq: position.0.next(), what })));
            }
        }
    }
}

/// Returns a copy of a log that includes the records from `from` to `to`, and few others. Returns `None` if the log's index does
/// not narrow the range, or if that part cannot be read. The caller then reads the whole log, and reports any damage.
pub fn excerpt(path: &Path, from: Option<Bound>, to: Option<Bound>) -> Option<live::Copy> {
    let periods = quiet_periods(path).ok()?;
    let is_before = |it: &&QuietPeriod| from.is_some_and(|from| !from.is_reached_by(it.last, it.ended));
    let is_after = |it: &&QuietPeriod| to.is_some_and(|to| to.is_passed_by(it.first, it.began));
    let checkpoint = periods.iter().take_while(is_before).last().and_then(|period| period.checkpoint(path));
    let last = periods.iter().rev().take_while(is_after).last().map(|period| Seq(period.first.0 - 1));
    if checkpoint.is_none() && last.is_none() {
        return None;
    }
    let first = checkpoint.as_ref().map_or(Seq(1), |checkpoint| checkpoint.seq.next());
    let reader = live::open(path, first, last).or_else(|| {
        let mut reader = LogReader::open(path).ok()?;
        checkpoint.as_ref().is_none_or(|checkpoint| reader.skip_to(checkpoint)).then_some(reader)
    })?;
    live::Copy::write(|out| reader.export_to(last, checkpoint.as_ref(), out).is_ok())
}
