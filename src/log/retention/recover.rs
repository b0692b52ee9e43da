//! Recovers the state of a member at a given record of its log, from the newest usable checkpoint of any core revision, or else from
//! the beginning of the log. Recovery only folds with `evolve`, and never guesses an initial state.

use super::state::{LogPoint, open_state};
use crate::{
    Checkpoint, Condition, Damage, EventLog, Hash, LogOptions, OpenError, Opened, Records, StoreError,
    put_aside,
};
use pgfo_core::{Forbidden, States, assert_consistent};
use pgfo_events::{Event, Incarnation, Record, Settings};
use pgfo_replay::{BootNanos, Seq, WallNanos};
use std::path::Path;

/// A recovered state and its origin.
#[derive(Debug)]
pub struct Recovered {
    pub states: States,
    /// The record up to which the state is folded, or `None` if there is no record.
    pub place: Option<LogPoint>,
    /// The record of the checkpoint, if recovery started from one.
    pub from: Option<Seq>,
    /// The number of records folded after that checkpoint.
    pub folded: u64,
    /// Checkpoints that could not be used, with the reason.
    pub unused: Vec<(Seq, String)>,
}

/// The reason why no state can be recovered.
#[derive(Debug, thiserror::Error)]
pub enum Unrecoverable {
    /// A record cannot be read.
    #[error("the event log is damaged: {0}")]
    Damaged(#[from] Damage),
    /// The store cannot be read.
    #[error("could not read the event log: {0}")]
    Store(#[from] StoreError),
    /// The rules of this release cannot be applied to what an earlier release has recorded.
    #[error("the records of an earlier release give an inconsistent state, which is a bug in pgfo: {0}")]
    Inconsistent(#[from] Forbidden),
    /// The oldest records are gone, and no checkpoint covers them.
    #[error(
        "the event log begins at record {first}, and there is no usable checkpoint before that record{}",
        reasons(unused)
    )]
    Beginning {
        first: Seq,
        /// The checkpoints, each with the reason why it is unusable.
        unused: Vec<(Seq, String)>,
    },
}

fn reasons(unused: &[(Seq, String)]) -> String {
    unused.iter().map(|(seq, why)| format!("; checkpoint of record {seq}: {why}")).collect()
}

/// Folds `records`, which must start at a batch boundary, up to `until`. Returns the position of the last record and the number
/// of records.
pub fn fold_all(
    states: &mut States,
    records: &mut Records<Event>,
    until: Seq,
    mut each: impl FnMut(&[Record], LogPoint, &States),
) -> Result<(Option<LogPoint>, u64), Damage> {
    let mut batch: Vec<Record> = Vec::new();
    let mut place = None;
    let mut folded = 0;
    let mut finish = |batch: &mut Vec<Record>, states: &mut States, hash: Hash| {
        let Some(last) = batch.last() else { return };
        let at = LogPoint { seq: last.seq, hash, boot: last.boot, wall: last.wall };
        states.fold(batch);
        folded += batch.len() as u64;
        each(batch, at, states);
        batch.clear();
        place = Some(at);
    };
    let mut hash = None;
    while let Some(record) = records.next() {
        let record = record?;
        if record.cause.is_none()
            && let Some(hash) = hash
        {
            finish(&mut batch, states, hash);
        }
        if record.seq > until {
            batch.clear();
            break;
        }
        batch.push(record);
        hash = records.hash();
    }
    if let Some(hash) = hash {
        finish(&mut batch, states, hash);
    }
    Ok((place, folded))
}

/// Recovers the state at the end of the log.
pub fn recover(log: &EventLog<Event>, settings: &Settings) -> Result<Recovered, Unrecoverable> {
    let recovered = states_at(log, settings, Seq(u64::MAX - 1))?;
    if recovered.states.is_inherited {
        assert_consistent(&recovered.states.view)?;
    }
    Ok(recovered)
}

/// Recovers the state after record `at`, which is the last record of a batch. `Seq(0)` means the state before the first record.
pub fn states_at(log: &EventLog<Event>, settings: &Settings, at: Seq) -> Result<Recovered, Unrecoverable> {
    let first = log.stats().first;
    let mut unused = Vec::new();
    let checkpoints = log.checkpoints()?;
    for checkpoint in checkpoints.into_iter().filter(|c| c.seq <= at) {
        match open_state(&checkpoint).and_then(|states| Ok((states, log.records_after(&checkpoint)?))) {
            Ok((mut states, mut records)) => {
                let (place, folded) = fold_all(&mut states, &mut records, at, |_, _, _| {})?;
                let place = place.or(Some(place_of(&checkpoint)));
                return Ok(Recovered { states, place, from: Some(checkpoint.seq), folded, unused });
            }
            Err(why) => unused.push((checkpoint.seq, why)),
        }
    }
    if first > Seq(1) {
        return Err(Unrecoverable::Beginning { first, unused });
    }
    let mut states = States::new(settings);
    let (place, folded) = fold_all(&mut states, &mut log.records(Seq(1)), at, |_, _, _| {})?;
    Ok(Recovered { states, place, from: None, folded, unused })
}

fn place_of(checkpoint: &Checkpoint) -> LogPoint {
    let Checkpoint { seq, hash, boot, wall, .. } = *checkpoint;
    LogPoint { seq, hash, boot, wall }
}

/// Opens a member's log and recovers the state from it. A log that has lost both its oldest records and the checkpoint that
/// covered them is moved aside like a damaged log, because the member may have forgotten votes or promises.
pub fn open_log(
    dir: &Path,
    options: LogOptions,
    settings: &Settings,
) -> Result<(Opened<Event>, Recovered), OpenLogError> {
    let opened = EventLog::<Event>::open(dir, options)?;
    let why = match recover(&opened.log, settings) {
        Ok(recovered) => return Ok((opened, recovered)),
        Err(beginning @ Unrecoverable::Beginning { .. }) => beginning.to_string(),
        Err(other) => return Err(OpenLogError::Unrecoverable(other)),
    };
    opened.log.close().map_err(|error| OpenLogError::Close(error.to_string()))?;
    let path = put_aside(dir)?;
    let mut opened = EventLog::<Event>::open(dir, options)?;
    opened.condition = Condition::PutAside { path, why };
    let recovered = recover(&opened.log, settings).map_err(OpenLogError::Unrecoverable)?;
    Ok((opened, recovered))
}

/// The reason why a member's log cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenLogError {
    #[error(transparent)]
    Open(#[from] OpenError),
    /// No state can be recovered from the log.
    #[error("{0}")]
    Unrecoverable(Unrecoverable),
    /// The log could not be closed before moving it aside.
    #[error("{0}")]
    Close(String),
}

impl Recovered {
    /// Returns the position of the state, or the position before the first record if the log is empty.
    pub fn place_or_begin(&self, origin: Incarnation) -> LogPoint {
        self.place.unwrap_or(LogPoint {
            seq: Seq(0),
            hash: Hash::genesis(origin),
            boot: BootNanos(0),
            wall: WallNanos(0),
        })
    }
}
