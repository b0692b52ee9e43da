//! Extracts an incident from a log that is read as evidence. This module must never write to the log, or begin a file with a
//! state that was not folded from that log.

use super::state::{LogPoint, open_state, seal_state};
use super::watcher::{IncidentWatcher, Window};
use crate::{Damage, ExportError, Exported, LogReader, ReadError};
use pgfo_core::States;
use pgfo_events::{Event, Observation, Record};
use pgfo_replay::Seq;
use std::io::Write;
use std::path::Path;

/// A range of records in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The first record wanted. The output starts with the batch that contains it.
    pub first: Seq,
    pub last: Seq,
}

/// The reason why nothing was extracted.
#[derive(Debug, thiserror::Error)]
pub enum CutError {
    /// The log cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The log is damaged before the end of the requested range.
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// The initial state cannot be determined.
    #[error("could not extract records from the event log: {0}")]
    Beginning(String),
    /// The file cannot be written.
    #[error(transparent)]
    Export(#[from] ExportError),
    #[error("could not write the file: {0}")]
    Io(#[from] std::io::Error),
}

/// Folds a log from its beginning, batch by batch.
struct Folding {
    states: Option<States>,
}

impl Folding {
    fn begin(reader: &LogReader<Event>) -> Result<Self, CutError> {
        let states = reader.checkpoint().map(open_state).transpose();
        Ok(Self { states: states.map_err(CutError::Beginning)? })
    }

    fn fold(&mut self, batch: &[Record]) -> Result<(), CutError> {
        let Some(first) = batch.first() else { return Ok(()) };
        if self.states.is_none() {
            let Event::Observed(Observation::ProcessStarted(start)) = &first.event else {
                let why = format!(
                    "record {} is not a daemon start, and there is no checkpoint before it",
                    first.seq
                );
                return Err(CutError::Beginning(why));
            };
            self.states = Some(States::new(&start.settings));
        }
        if let Some(states) = &mut self.states {
            states.fold(batch);
        }
        Ok(())
    }
}

/// Returns the incidents in a log, oldest first, including one that is still open at the end of the log. Also returns the
/// damage, if any.
pub fn windows(path: &Path) -> Result<(Vec<Window>, Option<Damage>), CutError> {
    let reader = LogReader::<Event>::open(path)?;
    let begun = reader.checkpoint().map(open_state).transpose().map_err(CutError::Beginning)?;
    let mut watcher = IncidentWatcher::new(begun.as_ref());
    let mut found = Vec::new();
    let mut batch: Vec<Record> = Vec::new();
    let mut damage = None;
    for record in reader {
        let record = match record {
            Ok(record) => record,
            Err(found) => {
                damage = Some(found);
                break;
            }
        };
        if record.cause.is_none() {
            found.extend(watcher.see(&batch));
            batch.clear();
        }
        batch.push(record);
    }
    // Damage may have truncated the last batch, and a file with an incomplete batch would replay as a divergence.
    if damage.is_none() {
        found.extend(watcher.see(&batch));
    }
    found.extend(watcher.finish());
    Ok((found, damage))
}

/// Writes a range of a log as a file that can be audited on its own.
///
/// # Errors
/// Returns [`CutError`] on failure. The partial output then lacks its end.
pub fn cut(path: &Path, span: Span, out: &mut impl Write) -> Result<Exported, CutError> {
    // First pass: find the start of the batch that contains the first record, and the state before that batch.
    let mut reader = LogReader::<Event>::open(path)?;
    let mut folding = Folding::begin(&reader)?;
    let origin = reader.origin();
    let mut batch: Vec<Record> = Vec::new();
    let mut before: Option<LogPoint> = None;
    let mut place: Option<LogPoint> = None;
    while let Some(record) = reader.next() {
        let record = record?;
        if record.cause.is_none() {
            folding.fold(&batch)?;
            batch.clear();
            before = place;
            if record.seq >= span.first {
                break;
            }
        }
        let Some((seq, hash)) = reader.position() else { break };
        place = Some(LogPoint { seq, hash, boot: record.boot, wall: record.wall });
        // The batch that contains the first record is exported from its beginning, so the state must stay before that batch.
        batch.push(record);
        if seq >= span.first {
            break;
        }
        // A stored state is the one that the daemon had, even if this release lacks the rules of the earlier records.
        if let Some(Ok(stored)) = reader.checkpoint_here().map(open_state) {
            folding.states = Some(stored);
            batch.clear();
        }
    }
    drop(reader);
    let mut reader = LogReader::<Event>::open(path)?;
    let Some(before) = before.filter(|before| before.seq.next() > reader.first()) else {
        // The range starts at the beginning of the log.
        return Ok(reader.export_to(Some(span.last), None, out)?);
    };
    let states = folding.states.ok_or_else(|| {
        CutError::Beginning("no state could be recovered before the first record".to_owned())
    })?;
    let checkpoint = seal_state(&states, before, origin).map_err(CutError::Beginning)?;
    while reader.position().is_some_and(|(seq, _)| seq < before.seq) {
        match reader.next() {
            Some(record) => drop(record?),
            None => break,
        }
    }
    Ok(reader.export_to(Some(span.last), Some(&checkpoint), out)?)
}
