//! Owns the parts of one log that were cut out for two incidents, and overlap: what both hold counts once. It must never
//! make one log out of two copies of a whole one: to name both is a mistake.

use super::read::Log;
use pgfo_replay::Seq;
use std::borrow::Cow;

/// A log, or what was gathered of it.
pub trait Part {
    fn log(&self) -> &Log;
    /// Forgets what was recorded from `seq` on.
    fn end_before(&mut self, seq: Seq);
    /// Takes one that holds nothing more, for the verdict on it.
    fn take(&mut self, within: Self);
}

impl Log {
    /// Forgets what was recorded from `seq` on.
    pub(crate) fn end_before(&mut self, seq: Seq) {
        let audit = &mut self.audit;
        audit.story.retain(|line| line.seq < seq);
        audit.receipts.retain(|r| r.seq < seq);
        let Some((first, _)) = audit.first else { return };
        audit.walls.truncate(usize::try_from(seq.0.saturating_sub(first.0)).unwrap_or(usize::MAX));
        audit.last = audit.walls.last().map(|wall| (Seq(seq.0 - 1), *wall));
    }
}

/// A log that is borrowed until something of it is to be forgotten, with its place among those that were named.
impl Part for (usize, Cow<'_, Log>) {
    fn log(&self) -> &Log {
        &self.1
    }

    fn end_before(&mut self, seq: Seq) {
        self.1.to_mut().end_before(seq);
    }

    /// The verdict stays with the log itself.
    fn take(&mut self, _: Self) {}
}

/// Returns the logs without what they hold twice.
pub fn parted(logs: &[Log]) -> Vec<(usize, Cow<'_, Log>)> {
    let mut parts = logs.iter().map(Cow::Borrowed).enumerate().collect();
    part(&mut parts);
    parts
}

/// Takes what the next part of the same log holds, too, out of each; one that lies within another goes. They have to be in
/// the order of their [`key`](super::key): of those that begin together, the longest first.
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
    /// The other holds nothing more.
    Within,
    /// From this record on, the other holds all that this one does, and more.
    From(Seq),
}

fn overlap(one: &Log, other: &Log) -> Option<Overlap> {
    let (a, b) = (&one.audit, &other.audit);
    let is_of_one_log = a.member() == b.member() && a.incarnations.iter().any(|i| b.incarnations.contains(i));
    // A log at its own place is whole.
    let are_parts = one.path.is_file() && other.path.is_file();
    let ((a_first, _), (a_last, _)) = a.first.zip(a.last)?;
    let ((b_first, _), (b_last, _)) = b.first.zip(b.last)?;
    let are_copies = (a_first, a_last) == (b_first, b_last);
    if !is_of_one_log || !are_parts || are_copies || a_last < b_first {
        return None;
    }
    Some(if b_last <= a_last { Overlap::Within } else { Overlap::From(b_first) })
}
