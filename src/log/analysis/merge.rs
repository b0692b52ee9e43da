//! Merges several logs into one sequence. A message is received after it was sent, and the records of one log keep their order.
//! Clocks decide only the remaining order.

use super::audit::{Audit, Receipt};
use super::senders::{Missing, Senders, Sent, missing};
use pgfo_replay::{Seq, WallNanos};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A reference to a text line of one of the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimelineEntry {
    pub log: usize,
    /// The index into that log's `story`.
    pub line: usize,
}

/// All text lines, in an order that is consistent with causality.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    pub places: Vec<TimelineEntry>,
    /// The number of received messages that fit no order. They show that the logs do not belong together.
    pub contradictions: u64,
    /// The received messages whose sending record is in no log.
    pub missing: Missing,
}

/// Merges the text lines of audits that kept their receipts. Unless `keep_echoes` is set, a line about a received message is
/// omitted if the sender's log is among these logs.
pub fn merge(audits: &[&Audit], keep_echoes: bool) -> Timeline {
    let mut merging = Merging {
        audits,
        keep_echoes,
        cursors: vec![Cursor::default(); audits.len()],
        senders: Senders::of(audits),
        ready: BinaryHeap::new(),
        waiting: vec![Vec::new(); audits.len()],
        timeline: Timeline { missing: missing(audits), ..Timeline::default() },
    };
    for log in 0..audits.len() {
        merging.queue(log, true);
    }
    merging.run();
    merging.timeline
}

/// How much of a log has been merged.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    record: usize,
    receipt: usize,
    line: usize,
}

struct Merging<'a> {
    audits: &'a [&'a Audit],
    keep_echoes: bool,
    cursors: Vec<Cursor>,
    senders: Senders<'a>,
    /// The logs whose next record can be placed, ordered by that record's wall clock.
    ready: BinaryHeap<Reverse<(WallNanos, usize)>>,
    /// For each log, the logs that wait for one of its records.
    waiting: Vec<Vec<(Seq, usize)>>,
    timeline: Timeline,
}

impl Merging<'_> {
    fn run(&mut self) {
        loop {
            while let Some(Reverse((_, log))) = self.ready.pop() {
                self.place(log);
                self.queue(log, true);
            }
            // No record can be placed although a log is waiting, so the logs contradict each other.
            let stuck = self.waiting.iter().flatten().map(|(_, log)| *log).min_by_key(|log| self.wall(*log));
            let Some(log) = stuck else { return };
            for waiting in &mut self.waiting {
                waiting.retain(|(_, waits)| *waits != log);
            }
            self.timeline.contradictions += 1;
            self.queue(log, false);
        }
    }

    /// Marks a log's next record as ready, or makes it wait for its cause.
    fn queue(&mut self, log: usize, honour: bool) {
        let Some(wall) = self.wall(log) else { return };
        match self.missing_cause(log).filter(|_| honour) {
            Some((sender, sent_by)) => self.waiting[sender].push((sent_by, log)),
            None => self.ready.push(Reverse((wall, log))),
        }
    }

    fn wall(&self, log: usize) -> Option<WallNanos> {
        self.audits[log].walls.get(self.cursors[log].record).copied()
    }

    /// Returns the number of a log's next record.
    fn next_seq(&self, log: usize) -> Seq {
        let first = self.audits[log].first.map_or(Seq(1), |(first, _)| first);
        Seq(first.0 + self.cursors[log].record as u64)
    }

    fn receipt(&self, log: usize) -> Option<Receipt> {
        let receipt = self.audits[log].receipts.get(self.cursors[log].receipt).copied()?;
        (receipt.seq == self.next_seq(log)).then_some(receipt)
    }

    /// Returns the log and record that must precede a log's next record, if that record has not been placed yet.
    fn missing_cause(&self, log: usize) -> Option<(usize, Seq)> {
        let receipt = self.receipt(log)?;
        match self.senders.find(log, &receipt) {
            Sent::Here(sender) if receipt.sent_by >= self.next_seq(sender) => Some((sender, receipt.sent_by)),
            Sent::Here(_) | Sent::Lost(_) | Sent::UnknownSender(_) | Sent::Away => None,
        }
    }

    fn is_logged_by_sender(&self, log: usize, receipt: &Receipt) -> bool {
        matches!(self.senders.find(log, receipt), Sent::Here(_))
    }

    /// Places a log's next record, and unblocks the logs that waited for it.
    fn place(&mut self, log: usize) {
        let seq = self.next_seq(log);
        let story = &self.audits[log].story;
        let heard = self.receipt(log);
        let twice = heard.is_some_and(|receipt| !self.keep_echoes && self.is_logged_by_sender(log, &receipt));
        let cursor = &mut self.cursors[log];
        cursor.receipt += usize::from(heard.is_some());
        cursor.record += 1;
        if story.get(cursor.line).is_some_and(|line| line.seq == seq) {
            if !twice {
                self.timeline.places.push(TimelineEntry { log, line: cursor.line });
            }
            cursor.line += 1;
        }
        if self.waiting[log].iter().any(|(sent_by, _)| *sent_by <= seq) {
            let (free, wait) = self.waiting[log].drain(..).partition(|(sent_by, _)| *sent_by <= seq);
            self.waiting[log] = wait;
            let free: Vec<(Seq, usize)> = free;
            for (_, freed) in free {
                self.queue(freed, true);
            }
        }
    }
}
