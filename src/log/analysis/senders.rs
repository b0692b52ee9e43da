//! Identifies the record that sent a received message by the member's log, the process that wrote the record, and the record
//! number. A crash loses the unflushed end of a log, and the next process reuses those numbers. A number alone must therefore
//! never identify a record.

use super::audit::{Audit, Receipt};
use pgfo_events::MemberId;
use pgfo_replay::Seq;

/// The location of the record that sent a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    Here(usize),
    /// This log lost the record, because its process crashed before the record was flushed.
    Lost(usize),
    /// The sending process does not appear in this log of the sender.
    UnknownSender(usize),
    /// The record is in no available log, or lies before or after the records of an available log.
    Away,
}

/// Finds the senders of the messages that the logs received from each other.
#[derive(Debug)]
pub struct Senders<'a> {
    audits: Vec<&'a Audit>,
    /// For each log and each member number in that log, the indexes of that member's logs.
    logs_of: Vec<Vec<Vec<usize>>>,
}

impl<'a> Senders<'a> {
    /// Indexes the available logs by member.
    pub fn of(audits: &[&'a Audit]) -> Self {
        let logs_of = |log: usize| {
            let members = audits[log].settings.iter().flat_map(|s| &s.members);
            let is_of = |other: &usize, name: &str| *other != log && audits[*other].member() == Some(name);
            members.map(|m| (0..audits.len()).filter(|other| is_of(other, &m.name)).collect()).collect()
        };
        Self { audits: audits.to_vec(), logs_of: (0..audits.len()).map(logs_of).collect() }
    }

    /// Returns the location of the record that sent a message which `log` received.
    pub fn find(&self, log: usize, receipt: &Receipt) -> Sent {
        let candidates = self.logs_of_member(log, receipt.from);
        let mut here = candidates.iter().filter(|other| self.holds(**other, receipt));
        match (here.next(), here.next()) {
            (Some(one), None) => return Sent::Here(*one),
            (Some(_), Some(_)) => return Sent::Away,
            (None, _) => {}
        }
        let Some(process) = receipt.process else { return Sent::Away };
        let knows = |other: &&usize| self.audits[**other].processes.iter().any(|(_, p)| *p == process);
        if let Some(log) = candidates.iter().find(|other| self.has_lost(**other, receipt)) {
            return Sent::Lost(*log);
        }
        // A log that lacks its oldest records may also lack the start of that process.
        let has_rejoined =
            |other: &usize| self.audits[*other].first.is_some_and(|(first, _)| first == Seq(1));
        match candidates.first() {
            Some(log)
                if !candidates.iter().any(|other| knows(&other)) && candidates.iter().all(has_rejoined) =>
            {
                Sent::UnknownSender(*log)
            }
            _ => Sent::Away,
        }
    }

    /// Returns the location of the record that sent the message which record `seq` of `log` received.
    pub fn find_at(&self, log: usize, seq: Seq) -> Sent {
        let receipts = &self.audits[log].receipts;
        let found = receipts.binary_search_by_key(&seq, |receipt| receipt.seq);
        found.map_or(Sent::Away, |at| self.find(log, &receipts[at]))
    }

    fn logs_of_member(&self, log: usize, member: MemberId) -> &[usize] {
        self.logs_of[log].get(usize::from(member.0)).map_or(&[], Vec::as_slice)
    }

    /// Returns whether a log contains the record that sent the message.
    fn holds(&self, log: usize, receipt: &Receipt) -> bool {
        let mut of_process = self.spans(log, receipt).peekable();
        // A receipt that names no process is unambiguous only if the log has a single process.
        let is_clear = receipt.process.is_some() || self.audits[log].processes.len() == 1;
        of_process.peek().is_some()
            && is_clear
            && of_process.any(|(first, last)| first <= receipt.sent_by && receipt.sent_by <= last)
    }

    /// Returns whether the sending process was followed by another process that reused the record number.
    fn has_lost(&self, log: usize, receipt: &Receipt) -> bool {
        let Some((end, _)) = self.audits[log].last else { return false };
        let last = self.spans(log, receipt).last();
        last.is_some_and(|(_, last)| last < receipt.sent_by && last < end)
    }

    /// Returns the first and the last record of each process that may have sent the message.
    fn spans(&self, log: usize, receipt: &Receipt) -> impl Iterator<Item = (Seq, Seq)> {
        let audit = self.audits[log];
        let process = receipt.process;
        let last = audit.last.map_or(Seq(0), |(last, _)| last);
        audit.processes.iter().enumerate().filter(move |(_, (_, p))| process.is_none_or(|own| own == *p)).map(
            move |(at, (first, _))| {
                let next = audit.processes.get(at + 1);
                (*first, next.map_or(last, |(next, _)| Seq(next.0.saturating_sub(1))))
            },
        )
    }
}

/// Counts the messages whose sending record was lost in a crash, and the messages from processes that do not appear in their
/// member's log.
pub fn missing(audits: &[&Audit]) -> Missing {
    let senders = Senders::of(audits);
    let mut missing = Missing::default();
    for (log, audit) in audits.iter().enumerate() {
        for receipt in &audit.receipts {
            match senders.find(log, receipt) {
                Sent::Lost(_) => missing.lost += 1,
                Sent::UnknownSender(_) => missing.of_unknown_senders += 1,
                Sent::Here(_) | Sent::Away => {}
            }
        }
    }
    missing
}

/// The messages whose sending record is in no log, although a log of the sender is available.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// The sending record was lost in a crash.
    pub lost: u64,
    /// The sending process appears in none of its member's logs.
    pub of_unknown_senders: u64,
}
