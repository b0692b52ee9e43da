//! Decides which logs can be read together. They must come from one cluster with one system identifier, and each member may
//! have only one log for any given time. Other combinations would mix two unrelated histories.

use super::audit::Audit;
use super::read::Log;
use super::senders::{Senders, Sent};
use pgfo_events::Incarnation;
use pgfo_replay::Seq;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Why several logs cannot be merged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mixed {
    /// The logs come from clusters with different names.
    #[error("{} belongs to cluster {one}, but {} belongs to cluster {other}; specify the logs of one cluster only", one_path.display(), other_path.display())]
    OtherCluster {
        one_path: PathBuf,
        one: String,
        /// The log that does not match.
        other_path: PathBuf,
        other: String,
    },
    /// The clusters have the same name but different system identifiers.
    #[error(
        "{} belongs to a cluster with the system identifier {one}, but {} belongs to a cluster with {other}: these \
         are two clusters with the same name, or the cluster was recreated; specify the logs of one of them only",
        one_path.display(),
        other_path.display()
    )]
    OtherSystem {
        one_path: PathBuf,
        one: u64,
        /// The log that does not match.
        other_path: PathBuf,
        other: u64,
    },
    /// One log received messages only from processes that do not appear in the other logs.
    #[error(
        "{} does not belong with the other logs: every message in it ({messages} in total) came from a daemon process that does \
         not appear in the other logs; specify only logs from the same cluster and period",
        path.display()
    )]
    OtherPast { path: PathBuf, messages: u64 },
    /// Two groups of logs exchanged no message, although each group mentions members of the other.
    #[error(
        "{} and {} belong to two clusters with the same name, or to different periods: they exchanged no message, \
         directly or through the other logs; specify only logs from the same cluster and period",
        one_path.display(),
        other_path.display()
    )]
    NothingShared {
        /// A log of the first group.
        one_path: PathBuf,
        /// A log of the other.
        other_path: PathBuf,
    },
    /// Two logs come from the same member and cover the same period.
    #[error(
        "{} and {} are both event logs of {member} and cover the same period; specify only one of them",
        one_path.display(),
        other_path.display()
    )]
    Twice { one_path: PathBuf, other_path: PathBuf, member: String },
}

/// Returns an error that names the logs that do not belong together.
pub fn same_past(logs: &[&Log]) -> Result<(), Mixed> {
    let heard: Vec<BTreeSet<Heard<'_>>> = logs.iter().map(|log| heard(&log.audit)).collect();
    for (at, other) in logs.iter().enumerate() {
        for one in &logs[..at] {
            let is_known = |heard: &BTreeSet<Heard<'_>>, log| own(log).any(|own| heard.contains(&own));
            let is_followed = heard.iter().any(|by| is_known(by, one) && is_known(by, other));
            differ(one, other, is_followed)?;
        }
    }
    let audits: Vec<&Audit> = logs.iter().map(|log| &log.audit).collect();
    let senders = Senders::of(&audits);
    for (at, log) in logs.iter().enumerate() {
        let (mut known, mut unknown_senders) = (0_u64, 0_u64);
        for receipt in &log.audit.receipts {
            match senders.find(at, receipt) {
                Sent::Here(_) | Sent::Lost(_) => known += 1,
                Sent::UnknownSender(_) => unknown_senders += 1,
                Sent::Away => {}
            }
        }
        if known == 0 && unknown_senders > 0 {
            return Err(Mixed::OtherPast { path: log.path.clone(), messages: unknown_senders });
        }
    }
    share_messages(logs, &heard)
}

/// A member's log, as the other members identify it.
type Heard<'a> = (&'a str, Incarnation);

/// Returns an error that names two logs which exchanged no message, directly or through other logs.
fn share_messages(logs: &[&Log], heard: &[BTreeSet<Heard<'_>>]) -> Result<(), Mixed> {
    let own = |at: usize| own(logs[at]);
    let mentions = |one: usize, other: usize| own(other).any(|log| heard[one].contains(&log));
    let is_same = |one: usize, other: usize| own(one).any(|log| own(other).any(|o| o == log));
    let belongs =
        |one: usize, other: usize| is_same(one, other) || mentions(one, other) || mentions(other, one);
    let mut group: Vec<usize> = (0..logs.len()).collect();
    for other in 0..logs.len() {
        for one in (0..other).filter(|one| belongs(*one, other)) {
            let (from, to) = (group[other], group[one]);
            group.iter_mut().filter(|of| **of == from).for_each(|of| *of = to);
        }
    }
    // `one` received messages from a different log of `other`'s member, and `other` also received messages, so it was not
    // merely isolated.
    let contradicts = |one: usize, other: usize| {
        let member = logs[other].audit.member();
        !heard[other].is_empty() && heard[one].iter().any(|(of, _)| Some(*of) == member)
    };
    for other in 0..logs.len() {
        let apart = |one: &usize| group[*one] != group[other];
        let found = |one: &usize| contradicts(*one, other) || contradicts(other, *one);
        if let Some(one) = (0..other).filter(apart).find(found) {
            let (one_path, other_path) = (logs[one].path.clone(), logs[other].path.clone());
            return Err(Mixed::NothingShared { one_path, other_path });
        }
    }
    Ok(())
}

/// Returns the identities under which other members know a log: one for each of its incarnations.
fn own(log: &Log) -> impl Iterator<Item = Heard<'_>> {
    let audit = &log.audit;
    audit.incarnations.iter().filter_map(|incarnation| Some((audit.member()?, *incarnation)))
}

fn heard(audit: &Audit) -> BTreeSet<Heard<'_>> {
    let Some(settings) = &audit.settings else { return BTreeSet::new() };
    let senders = audit.receipts.iter().filter_map(|receipt| Some((receipt.from, receipt.process?)));
    senders.map(|(from, process)| (settings.name(from), process.incarnation)).collect()
}

/// Returns an error if two logs cannot be read together. `is_followed` is true if a third log received messages from both. If
/// both logs belong to one member, one of them then replaced the other.
fn differ(one: &Log, other: &Log, is_followed: bool) -> Result<(), Mixed> {
    let (one_path, other_path) = (one.path.clone(), other.path.clone());
    let (a, b) = (&one.audit, &other.audit);
    if let (Some(one), Some(other)) = (a.cluster(), b.cluster())
        && one != other
    {
        let (one, other) = (one.to_owned(), other.to_owned());
        return Err(Mixed::OtherCluster { one_path, one, other_path, other });
    }
    let is_common = a.system_ids.iter().any(|id| b.system_ids.contains(id));
    if let (Some(one), Some(other), false) = (a.system_ids.last(), b.system_ids.last(), is_common) {
        return Err(Mixed::OtherSystem { one_path, one: one.0, other_path, other: other.0 });
    }
    let (Some(member), Some((a_first, a_began)), Some((a_last, a_ended))) = (a.member(), a.first, a.last)
    else {
        return Ok(());
    };
    let (Some((b_first, b_began)), Some((b_last, b_ended))) = (b.first, b.last) else { return Ok(()) };
    // A new log and the log that it replaced can be read together.
    let is_same_log = a.incarnations.iter().any(|i| b.incarnations.contains(i));
    let is_of_one_time = match is_same_log {
        true => a_first <= b_last && b_first <= a_last,
        // The wall clock may have been set, but the boot-time clock never goes back.
        false => a_began <= b_ended && b_began <= a_ended && !is_followed && !are_apart(a, b),
    };
    if b.member() == Some(member) && is_of_one_time {
        return Err(Mixed::Twice { one_path, other_path, member: member.to_owned() });
    }
    Ok(())
}

/// Returns whether two logs share at least one boot, and were written one after the other in every shared boot.
fn are_apart(one: &Audit, other: &Audit) -> bool {
    let both = one.boots.iter().flat_map(|a| other.boots.iter().filter(|b| b.0 == a.0).map(move |b| (a, b)));
    let mut both = both.peekable();
    both.peek().is_some() && both.all(|(a, b)| a.2 < b.1 || b.2 < a.1)
}

/// Sorts logs into a fixed order that does not depend on the order on the command line.
pub fn in_order(logs: &mut [Log]) {
    logs.sort_by(|a, b| key(a).cmp(&key(b)));
}

/// Returns the sort key of a log: the member's name, then the first record number. Of two logs that begin with the same record,
/// the longer one comes first.
pub fn key(log: &Log) -> (Option<&str>, Option<Seq>, Reverse<Option<Seq>>, &PathBuf) {
    let audit = &log.audit;
    let [first, last] = [audit.first, audit.last].map(|end| end.map(|(seq, _)| seq));
    (audit.member(), first, Reverse(last), &log.path)
}
