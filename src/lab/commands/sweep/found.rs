//! Finds transient faults in event logs: stalled hosts, connections that were lost and restored, and slow responses from
//! PostgreSQL. This module must never count a permanent failure as transient, or count one fault twice.

use pgfo_events::{Event, MemberId, Observation};
use pgfo_log::analysis::incidents::{Gathered, Still, stills};
use pgfo_log::detection::What;
use pgfo_replay::Seq;
use pgfo_simulator::{Passing, Struck};
use serde::Serialize;
use std::collections::BTreeMap;

/// A response that takes longer than this is slow.
const SLOW_NANOS: i64 = 100_000_000;
/// Connections that are lost within this time have the same cause.
const TOGETHER_NANOS: i64 = 2_000_000_000;
/// A stalled member may notice only this long after the stall that its connections are gone.
const AFTER_NANOS: i64 = 2_000_000_000;

/// All transient faults that were found.
#[derive(Clone, Debug, Default)]
pub(super) struct TransientFaults {
    /// The period that the logs cover, in milliseconds.
    pub(super) length_ms: u64,
    pub(super) passing: Vec<Passing>,
}

/// How often one kind of transient fault occurred, and for how long.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Kind {
    what: &'static str,
    #[serde(skip)]
    label: &'static str,
    times: usize,
    /// The median duration, in milliseconds.
    median_ms: u64,
    longest_ms: u64,
}

impl TransientFaults {
    /// Searches all logs of a cluster.
    pub(super) fn of(logs: &[Gathered]) -> Self {
        let times = logs.iter().flat_map(|log| [log.begin(), log.end()].into_iter().flatten());
        let (begin, end) = times.fold((i64::MAX, i64::MIN), |(a, b), at| (a.min(at), b.max(at)));
        let still: Vec<Vec<Still>> = logs.iter().map(stills).collect();
        let mut passing = Vec::new();
        for (log, still) in logs.iter().zip(&still) {
            passing.extend(still.iter().filter(|s| !s.is_restart).map(|s| classify_stall(logs, log, s)));
            passing.extend(no_answers(log, still));
        }
        passing.extend(together(lost(logs, &still)));
        Self { length_ms: millis(begin, end), passing }
    }

    /// Returns the mean time between two transient faults in milliseconds, or 0 if there were none.
    pub(super) fn every_ms(&self) -> u64 {
        self.length_ms.checked_div(self.passing.len() as u64).map_or(0, |ms| ms.max(1_000))
    }

    /// Summarizes the faults by kind.
    pub(super) fn kinds(&self) -> Vec<Kind> {
        let mut lengths: BTreeMap<(&'static str, &'static str), Vec<u64>> = BTreeMap::new();
        for passing in &self.passing {
            lengths.entry(words(passing.struck)).or_default().push(passing.for_ms);
        }
        let kinds = lengths.into_iter().map(|((what, label), mut lengths)| {
            lengths.sort_unstable();
            let times = lengths.len();
            let [median_ms, longest_ms] = [lengths[(times - 1) / 2], lengths[times - 1]];
            Kind { what, label, times, median_ms, longest_ms }
        });
        kinds.collect()
    }
}

/// Returns the value in the JSON output, which does not change, and the label for the text output.
const fn words(struck: Struck) -> (&'static str, &'static str) {
    match struck {
        Struck::Host => ("a host stood still", "a host stalled"),
        Struck::Daemon => ("a daemon got no time", "a daemon stalled"),
        Struck::Postgres => ("a PostgreSQL was slow to answer", "PostgreSQL responded slowly"),
        Struck::Connections(_) => {
            ("a member lost connections, which came back", "a member briefly lost its connections")
        }
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { label, times, .. } = self;
        let [median, longest] = [self.median_ms, self.longest_ms].map(|ms| ms as f64 / 1e3);
        let times = if *times == 1 { "once".to_owned() } else { format!("{times} times") };
        write!(f, "{label}: {times}, median {median:.1} s, longest {longest:.1} s")
    }
}

fn millis(from: i64, to: i64) -> u64 {
    u64::try_from(to.saturating_sub(from) / 1_000_000).unwrap_or(0)
}

/// Classifies a stall. If other members got responses from this member's PostgreSQL meanwhile, only the daemon stalled.
/// Otherwise the whole host stalled.
fn classify_stall(logs: &[Gathered], log: &Gathered, still: &Still) -> Passing {
    let for_ms = millis(still.from, still.to);
    let within = still.from + SLOW_NANOS..still.to;
    let is_answer = |other: &Gathered| {
        let mut glances = other.glances.iter();
        other.me() != log.me()
            && glances.any(|g| Some(g.target) == log.me() && g.answered && within.contains(&other.at(g.seq)))
    };
    let struck = if logs.iter().any(is_answer) { Struck::Daemon } else { Struck::Host };
    Passing { struck, for_ms }
}

/// Returns the periods in which PostgreSQL did not respond to its local daemon, and the same postmaster responded afterwards.
fn no_answers(log: &Gathered, still: &[Still]) -> Vec<Passing> {
    let is_other = |what: What, event: &Event| {
        matches!(what, What::PostmasterSeen { .. } | What::Fence(_) | What::FenceEnded { .. })
            || matches!(event, Event::Observed(Observation::PostmasterGone { .. }))
    };
    let others: Vec<Seq> = log
        .kept
        .iter()
        .filter(|k| !k.action.heard && is_other(k.action.what, &k.record.event))
        .map(|k| k.record.seq)
        .collect();
    let mut found = Vec::new();
    let mut since: Option<(Seq, i64)> = None;
    for glance in log.glances.iter().filter(|g| Some(g.target) == log.me()) {
        let ended = log.at(glance.seq);
        let began = ended - i64::try_from(glance.took.0).unwrap_or(0);
        let is_slow = ended - began >= SLOW_NANOS;
        let (first, from) = since.unwrap_or((glance.seq, began));
        since = None;
        // A PostgreSQL that refuses the connection immediately is down, not slow.
        if !glance.answered {
            since = is_slow.then_some((first, from));
        } else if (is_slow || from < began)
            && !others.iter().any(|seq| (first..=glance.seq).contains(seq))
            && !still.iter().any(|still| still.touches(from, ended))
        {
            found.push(Passing { struck: Struck::Postgres, for_ms: millis(from, ended) });
        }
    }
    found
}

/// A connection that was lost and restored while both members kept running.
struct Lost {
    ends: [MemberId; 2],
    from: i64,
    to: i64,
}

fn lost(logs: &[Gathered], still: &[Vec<Still>]) -> Vec<Lost> {
    let mut found = Vec::new();
    for log in logs {
        let Some(me) = log.me() else { continue };
        let audit = log.audit();
        for kept in &log.kept {
            let What::Lost(peer) = kept.action.what else { continue };
            let gone = kept.record.seq;
            let Some(back) = log.met.iter().find(|met| met.peer == peer && met.seq > gone) else { continue };
            let of_peer = || audit.receipts.iter().filter(|receipt| receipt.from == peer);
            let (Some(last), Some(next)) =
                (of_peer().take_while(|r| r.seq < gone).last(), of_peer().find(|r| r.seq > back.seq))
            else {
                continue;
            };
            let is_restart = last.process != next.process
                || audit.processes.iter().any(|(seq, _)| (gone..=back.seq).contains(seq));
            let (from, to) = (log.at(last.seq), log.at(next.seq));
            let stalled = |other: &Gathered, stills: &Vec<Still>| {
                [Some(me), Some(peer)].contains(&other.me())
                    && stills.iter().any(|still| still.touches(from - AFTER_NANOS, to))
            };
            if !is_restart && !logs.iter().zip(still).any(|(other, stills)| stalled(other, stills)) {
                found.push(Lost { ends: [me.min(peer), me.max(peer)], from, to });
            }
        }
    }
    found
}

/// Merges connection losses into faults. A member that loses several connections at once was isolated, and both ends log each
/// loss.
fn together(mut lost: Vec<Lost>) -> Vec<Passing> {
    lost.sort_by_key(|lost| lost.from);
    let mut found = Vec::new();
    while let Some(first) = lost.first() {
        let until = first.from + TOGETHER_NANOS;
        let ends = lost.iter().take_while(|lost| lost.from <= until).map(|lost| lost.ends);
        let mut ends: Vec<[MemberId; 2]> = ends.collect();
        ends.sort_unstable();
        ends.dedup();
        let links = |member: MemberId| ends.iter().filter(|ends| ends.contains(&member)).count();
        let Some(one) = ends.iter().flatten().copied().max_by_key(|member| links(*member)) else { break };
        let is_its = |lost: &Lost| lost.from <= until && lost.ends.contains(&one);
        let for_ms = lost.iter().filter(|l| is_its(l)).map(|l| millis(l.from, l.to)).max().unwrap_or(0);
        found.push(Passing { struck: Struck::Connections(links(one)), for_ms });
        lost.retain(|lost| !is_its(lost));
    }
    found
}
