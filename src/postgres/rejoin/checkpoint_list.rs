//! R7: records how far an instance's WAL had got when each of its restartpoints was complete.
//!
//! PostgreSQL logs no hint bit that it sets in recovery, or on a buffer that is dirty already. A standby's buffers stay dirty until its own
//! restartpoint, which follows the primary's checkpoint. After a fork they can therefore reach the disk with hints about discarded
//! transactions, in pages that no WAL since the last common checkpoint mentions. A rewind has to begin at a checkpoint that was complete on
//! this data before the fork, and neither the control file nor the WAL shows which one that is.
//!
//! The list is in the data directory, so that a snapshot includes it. An entry that is missing only makes a rewind begin earlier.

use crate::connection::answer::Answer;
use pgfo_events::{Lsn, Timeline};
use pgfo_system::control_file::ControlFile;
use pgfo_system::limited;
use pgfo_system::os::{if_there, write_whole};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

pub const CHECKPOINT_LIST: &str = "pgfo.checkpoints";
/// A member replays few checkpoints after a fork before it rejoins.
const ENTRIES_MAX: usize = 64;

/// A checkpoint or restartpoint that is complete on this data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Completed {
    /// Where its record begins.
    pub(crate) checkpoint: Lsn,
    pub(crate) redo: Lsn,
    /// It was complete before the data had any change after this position.
    by: Lsn,
    /// A primary completes each checkpoint before it writes the record, so one entry covers the rest of its timeline. The member's name
    /// keeps a copy of the data from relying on that.
    written_by: Option<(String, Timeline)>,
}

/// What a probe has seen of the last checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct SeenCheckpoint {
    checkpoint: Lsn,
    by: Lsn,
    /// The timeline of a primary that has written this checkpoint.
    own_timeline: Option<Timeline>,
}

impl SeenCheckpoint {
    /// The replay position of an inspected standby is only a lower bound (E21).
    pub fn of(answer: &Answer, is_inspected: bool) -> Option<Self> {
        let checkpoint = answer.checkpoint_lsn?;
        let own_timeline =
            answer.timeline.filter(|it| !answer.in_recovery && *it == answer.checkpoint_timeline);
        let by = match own_timeline {
            Some(_) => checkpoint,
            None if is_inspected => answer.replay_lsn.max(answer.receive_lsn)?,
            None => answer.write_lsn.or(answer.replay_lsn)?,
        };
        Some(Self { checkpoint, by, own_timeline })
    }

    /// Returns whether the list needs no change after `earlier` was recorded.
    pub fn repeats(self, earlier: Self) -> bool {
        self.own_timeline == earlier.own_timeline
            && (self.checkpoint == earlier.checkpoint
                || self.own_timeline.is_some() && self.checkpoint > earlier.checkpoint)
    }

    /// Adds the checkpoint to the list. Returns false if the control file in `data_dir` has another one. The call blocks.
    pub fn record(self, data_dir: &Path, member: &str) -> io::Result<bool> {
        let control = ControlFile::read(data_dir)?;
        if control.checkpoint() != self.checkpoint {
            return Ok(false);
        }
        let stored = CheckpointList::read(data_dir)?;
        let mut list = stored.clone();
        let written_by = self.own_timeline.map(|timeline| (member.to_owned(), timeline));
        list.add(Completed { checkpoint: self.checkpoint, redo: control.redo(), by: self.by, written_by });
        if list != stored {
            list.write(data_dir)?;
        }
        Ok(true)
    }
}

/// The checkpoint at which a rewind has to begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RewindStart {
    /// The member has written the last checkpoint before the fork point itself.
    LastCheckpoint,
    At(Completed),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CheckpointList {
    /// The oldest entry comes first.
    completed: Vec<Completed>,
}

impl CheckpointList {
    /// A damaged file proves as little as a missing one, and the next entry replaces it.
    pub(crate) fn read(data_dir: &Path) -> io::Result<Self> {
        let text = if_there(limited::read(data_dir.join(CHECKPOINT_LIST)))?;
        Ok(text.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default())
    }

    /// Returns the list of rewound or copied data, whose recovery begins with no dirty buffer. Its pages may have hint bits
    /// up to `replayed`, the minimum recovery point, because the source's own restartpoint may have ended later than the checkpoint.
    pub(crate) fn of_backup(label: &str, replayed: Lsn) -> Self {
        let lsn =
            |name| label.lines().find_map(|line| line.strip_prefix(name)?.split(' ').next()?.parse().ok());
        let first = lsn("CHECKPOINT LOCATION: ").zip(lsn("START WAL LOCATION: "));
        let first = first.map(|(checkpoint, redo)| Completed {
            checkpoint,
            redo,
            by: replayed.max(checkpoint),
            written_by: None,
        });
        Self { completed: first.into_iter().collect() }
    }

    pub(crate) fn write(&self, data_dir: &Path) -> io::Result<()> {
        write_whole(&data_dir.join(CHECKPOINT_LIST), &serde_json::to_vec(self)?, 0o600)
    }

    fn add(&mut self, new: Completed) {
        // A later checkpoint belongs to data that has been replaced.
        self.completed.retain(|it| it.checkpoint <= new.checkpoint);
        let is_known = self.completed.last().is_some_and(|last| match new.written_by {
            Some(_) => last.written_by == new.written_by,
            None => last.checkpoint == new.checkpoint && last.written_by.is_none(),
        });
        if !is_known {
            self.completed.push(new);
            self.completed.drain(..self.completed.len().saturating_sub(ENTRIES_MAX));
        }
    }

    /// Returns whether the data began as a copy that has changes after `fork`, although its recovery began before it.
    pub(crate) fn begins_across(&self, fork: Lsn) -> bool {
        self.completed.first().is_some_and(|first| first.checkpoint < fork && fork < first.by)
    }

    /// `timeline` is that of the last record before the fork point.
    pub(crate) fn start_for(&self, member: &str, fork: Lsn, timeline: Timeline) -> Option<RewindStart> {
        let last = self.completed.iter().rfind(|it| it.by <= fork && it.checkpoint < fork)?;
        let is_own = last.written_by.as_ref().is_some_and(|(name, own)| name == member && *own == timeline);
        Some(if is_own { RewindStart::LastCheckpoint } else { RewindStart::At(last.clone()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"completed":[{"checkpoint":100,"redo":90,"by":100,"written_by":["node1",1]},
        {"checkpoint":300,"redo":290,"by":350,"written_by":null},{"checkpoint":400,"redo":390,"by":480,"written_by":null}]}"#;

    fn start(list: &CheckpointList, member: &str, fork: u64, timeline: u32) -> Option<Option<u64>> {
        list.start_for(member, Lsn(fork), Timeline(timeline)).map(|start| match start {
            RewindStart::LastCheckpoint => None,
            RewindStart::At(completed) => Some(completed.checkpoint.0),
        })
    }

    #[test]
    fn the_list_of_a_standby_of_release_0_6_0_is_read() {
        let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/release-0.6.0");
        let list = CheckpointList::read(dir.as_ref()).unwrap();
        assert_eq!(start(&list, "node2", 50_616_168, 1), Some(Some(50_616_048)));
        assert_eq!(start(&list, "node2", 50_616_100, 1), Some(Some(33_554_528)));
    }

    #[test]
    fn a_rewind_begins_at_a_checkpoint_that_was_complete_before_the_fork() {
        let mut list: CheckpointList = serde_json::from_str(STORED).unwrap();
        assert_eq!(start(&list, "node1", 100, 1), None);
        assert_eq!(
            start(&list, "node1", 250, 1),
            Some(None),
            "the primary wrote all checkpoints of its timeline"
        );
        assert_eq!(start(&list, "node2", 250, 1), Some(Some(100)), "a copy has only replayed them");
        assert_eq!(start(&list, "node1", 340, 2), Some(Some(100)));
        assert_eq!(
            start(&list, "node1", 450, 2),
            Some(Some(300)),
            "the restartpoint at 400 ended after the fork"
        );
        assert_eq!(start(&list, "node1", 480, 2), Some(Some(400)));

        let rewound =
            CheckpointList::of_backup("START WAL LOCATION: 0/10 (file)\nCHECKPOINT LOCATION: 0/20", Lsn(90));
        assert_eq!([89, 90].map(|fork| start(&rewound, "node1", fork, 1)), [None, Some(Some(0x20))]);
        assert_eq!([0x20, 89, 90].map(|fork| rewound.begins_across(Lsn(fork))), [false, true, false]);

        list.add(Completed { checkpoint: Lsn(200), redo: Lsn(190), by: Lsn(210), written_by: None });
        assert_eq!(start(&list, "node1", 480, 2), Some(Some(200)), "older data was restored");
    }
}
