//! Owns which logs may be read together: those of one cluster, of one PostgreSQL, and of each member one
//! log of a time. Others would make one story out of two.

use super::audit::Audit;
use super::read::Log;
use super::senders::{Senders, Sent};
use crate::events::Incarnation;
use pgfo_replay::Seq;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Why several logs make no timeline.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mixed {
    /// They are of clusters of different names.
    #[error("{} is of cluster {one}, {} of cluster {other}; name one cluster's logs together", one_path.display(), other_path.display())]
    OtherCluster {
        one_path: PathBuf,
        one: String,
        /// The one that does not fit.
        other_path: PathBuf,
        other: String,
    },
    /// Their clusters share a name, but not a PostgreSQL.
    #[error(
        "{} is of a cluster whose PostgreSQL has the system identifier {one}, {} of one with {other}: two clusters of \
         one name, or of different times; name the logs of one of them together",
        one_path.display(),
        other_path.display()
    )]
    OtherSystem {
        one_path: PathBuf,
        one: u64,
        /// The one that does not fit.
        other_path: PathBuf,
        other: u64,
    },
    /// One talked to other processes of the others than those whose logs are at hand.
    #[error(
        "{} is of another past than the others: all {messages} messages that it received came from processes that the \
         others' logs do not tell of; name the logs of one past together",
        path.display()
    )]
    OtherPast { path: PathBuf, messages: u64 },
    /// Two groups of logs know nothing of each other, though each tells of members of the other.
    #[error(
        "{} and {} are of two clusters of one name, or of different times: no message that one of them, or of the logs \
         that belong to it, received came from the other's; name the logs of one of them together",
        one_path.display(),
        other_path.display()
    )]
    NothingShared {
        /// A log of the first group.
        one_path: PathBuf,
        /// A log of the other.
        other_path: PathBuf,
    },
    /// Two are of one member and of the same time.
    #[error(
        "{} and {} are both the log of {member}, and hold records of the same time; name only one of them",
        one_path.display(),
        other_path.display()
    )]
    Twice { one_path: PathBuf, other_path: PathBuf, member: String },
}

/// Says which of these logs do not belong together.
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
        let (mut known, mut strangers) = (0_u64, 0_u64);
        for receipt in &log.audit.receipts {
            match senders.find(at, receipt) {
                Sent::Here(_) | Sent::Lost(_) => known += 1,
                Sent::Stranger(_) => strangers += 1,
                Sent::Away => {}
            }
        }
        if known == 0 && strangers > 0 {
            return Err(Mixed::OtherPast { path: log.path.clone(), messages: strangers });
        }
    }
    share_messages(logs, &heard)
}

/// A member's log, as the others heard of it.
type Heard<'a> = (&'a str, Incarnation);

/// Says which logs have nothing to do with each other, directly or by way of others.
fn share_messages(logs: &[&Log], heard: &[BTreeSet<Heard<'_>>]) -> Result<(), Mixed> {
    let own = |at: usize| own(logs[at]);
    let tells_of = |one: usize, other: usize| own(other).any(|log| heard[one].contains(&log));
    let is_same = |one: usize, other: usize| own(one).any(|log| own(other).any(|o| o == log));
    let belongs =
        |one: usize, other: usize| is_same(one, other) || tells_of(one, other) || tells_of(other, one);
    let mut group: Vec<usize> = (0..logs.len()).collect();
    for other in 0..logs.len() {
        for one in (0..other).filter(|one| belongs(*one, other)) {
            let (from, to) = (group[other], group[one]);
            group.iter_mut().filter(|of| **of == from).for_each(|of| *of = to);
        }
    }
    // One heard of another log of the other's member; and that one heard somebody, too: it was not just alone.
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

/// A log, as others hear of it: once for each of its incarnations.
fn own(log: &Log) -> impl Iterator<Item = Heard<'_>> {
    let audit = &log.audit;
    audit.incarnations.iter().filter_map(|incarnation| Some((audit.member()?, *incarnation)))
}

fn heard(audit: &Audit) -> BTreeSet<Heard<'_>> {
    let Some(settings) = &audit.settings else { return BTreeSet::new() };
    let senders = audit.receipts.iter().filter_map(|receipt| Some((receipt.from, receipt.process?)));
    senders.map(|(from, process)| (settings.name(from), process.incarnation)).collect()
}

/// `is_followed`: whether a third log tells of both, so that one took the other's place if they are of one member.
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
    // A log that was begun anew, and the one before it, may well be read together.
    let is_same_log = a.incarnations.iter().any(|i| b.incarnations.contains(i));
    let is_of_one_time = match is_same_log {
        true => a_first <= b_last && b_first <= a_last,
        // A clock may have been set: that of a boot never goes back.
        false => a_began <= b_ended && b_began <= a_ended && !is_followed && !are_apart(a, b),
    };
    if b.member() == Some(member) && is_of_one_time {
        return Err(Mixed::Twice { one_path, other_path, member: member.to_owned() });
    }
    Ok(())
}

/// Whether two logs were written one after the other in each boot that both tell of, and there is such a boot.
fn are_apart(one: &Audit, other: &Audit) -> bool {
    let both = one.boots.iter().flat_map(|a| other.boots.iter().filter(|b| b.0 == a.0).map(move |b| (a, b)));
    let mut both = both.peekable();
    both.peek().is_some() && both.all(|(a, b)| a.2 < b.1 || b.2 < a.1)
}

/// Brings logs into one order, whatever order they were named in.
pub fn in_order(logs: &mut [Log]) {
    logs.sort_by(|a, b| key(a).cmp(&key(b)));
}

/// What logs are ordered by: members by name, and one member's logs in order of their records; of two that begin at the same
/// one, the longer first.
pub fn key(log: &Log) -> (Option<&str>, Option<Seq>, Reverse<Option<Seq>>, &PathBuf) {
    let audit = &log.audit;
    let [first, last] = [audit.first, audit.last].map(|end| end.map(|(seq, _)| seq));
    (audit.member(), first, Reverse(last), &log.path)
}
