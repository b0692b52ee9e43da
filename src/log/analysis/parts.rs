//! Handles overlapping parts of one log that were extracted for two incidents: records that are in both parts count once. Two
//! copies of a whole log must never be merged, because naming both is a mistake.

use super::read::Log;
use pgfo_replay::Seq;
use std::borrow::Cow;

/// A log, or the summary that was gathered from it.
pub trait Part {
    fn log(&self) -> &Log;
    /// Discards the records from `seq` on.
    fn end_before(&mut self, seq: Seq);
    /// Absorbs a part that has no additional records, so that its verdict is still reported.
    fn take(&mut self, within: Self);
}

impl Log {
    /// Discards the records from `seq` on.
    pub(crate) fn end_before(&mut self, seq: Seq) {
        let audit = &mut self.audit;
        audit.story.retain(|line| line.seq < seq);
        audit.receipts.retain(|r| r.seq < seq);
        let Some((first, _)) = audit.first else { return };
        audit.walls.truncate(usize::try_from(seq.0.saturating_sub(first.0)).unwrap_or(usize::MAX));
        audit.last = audit.walls.last().map(|wall| (Seq(seq.0 - 1), *wall));
    }
}

/// A log with its index among the named logs. The log is borrowed until records have to be discarded.
impl Part for (usize, Cow<'_, Log>) {
    fn log(&self) -> &Log {
        &self.1
    }

    fn end_before(&mut self, seq: Seq) {
        self.1.to_mut().end_before(seq);
    }

    /// Does nothing, because the verdict stays with the original log.
    fn take(&mut self, _: Self) {}
}

/// Returns the logs without their duplicate records.
pub fn parted(logs: &[Log]) -> Vec<(usize, Cow<'_, Log>)> {
    let mut parts = logs.iter().map(Cow::Borrowed).enumerate().collect();
    part(&mut parts);
    parts
}

/// Removes from each part the records that the next part of the same log also contains, and drops a part that lies entirely
/// within another. The parts must be sorted by [`key`](super::key), so that the longest of the parts with the same start comes
/// first.
pub fn part(logs: &mut Vec<impl Part>) {
    let mut at = 1;
    while at < logs.len() {
        match overlap(logs[at - 1].log(), logs[at].log()) {
            Some(Overlap::Within) => {
                let within = logs.remove(at);
                logs[at - 1].take(within);
            }
            Some(Overlap::From(seq)) => {
                logs[at - 1].end_before(seq);
                at += 1;
            }
            None => at += 1,
        }
    }
}

enum Overlap {
    /// The other part has no additional records.
    Within,
    /// From this record on, the other part has all records of this part, and more.
    From(Seq),
}

fn overlap(one: &Log, other: &Log) -> Option<Overlap> {
    let (a, b) = (&one.audit, &other.audit);
    let is_of_one_log = a.member() == b.member() && a.incarnations.iter().any(|i| b.incarnations.contains(i));
    // A log directory always contains a whole log.
    let are_parts = !one.path.is_dir() && !other.path.is_dir();
    let ((a_first, _), (a_last, _)) = a.first.zip(a.last)?;
    let ((b_first, _), (b_last, _)) = b.first.zip(b.last)?;
    let are_copies = (a_first, a_last) == (b_first, b_last);
    if !is_of_one_log || !are_parts || are_copies || a_last < b_first {
        return None;
    }
    Some(if b_last <= a_last { Overlap::Within } else { Overlap::From(b_first) })
}
