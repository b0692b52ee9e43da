//! Breaks the duration of a takeover down into phases, using the members' event logs. All members run on one host here, so
//! their boot-time timestamps are comparable.

use super::spread::Spread;
use crate::testbed::Node;
use anyhow::Context as _;
use pgfo_events::Event::{Decided, Observed};
use pgfo_events::{Decision, Event, GuardReport, Message, Observation, Record, Verdict};
use pgfo_log::LogReader;
use pgfo_replay::BootNanos;
use serde::Serialize;
use std::time::Duration;

/// The member whose log records a milestone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Old,
    New,
}

/// A step of a takeover.
struct Milestone {
    name: &'static str,
    side: Side,
    is: fn(&Event) -> bool,
}

macro_rules! milestones {
    ($($side:ident $name:literal $event:pat,)*) => {
        &[$(Milestone { name: $name, side: Side::$side, is: |event| matches!(event, $event) }),*]
    };
}

/// The milestones in chronological order.
const MILESTONES: &[Milestone] = milestones! {
    Old "postmaster gone seen" Observed(Observation::PostmasterGone { .. }),
    Old "fence done" Observed(Observation::FenceCompleted(_)),
    Old "confirmed down, lease released" Decided(Decision::DownConfirmed { .. }),
    New "first suspicion at the new primary" Decided(Decision::SuspicionRaised { .. }),
    New "told to the new primary" Observed(Observation::MessageReceived { message: Message::ConfirmedDown { .. }, .. }),
    New "verdict down" Decided(Decision::VerdictChanged { to: Verdict::Unreachable | Verdict::ConfirmedDown, .. }),
    New "others asked" Decided(Decision::PreVoteAsked { .. }),
    New "candidacy opened" Decided(Decision::CandidacyOpened { .. }),
    New "frozen" Observed(Observation::FreezeCompleted { .. }),
    New "votes asked" Decided(Decision::VoteRequested(_)),
    New "elected" Decided(Decision::ElectionWon { .. }),
    New "guard armed" Observed(Observation::GuardReported(GuardReport::Armed { .. })),
    New "promotion ordered" Decided(Decision::PromotionOrdered { .. } | Decision::PromotionOrderedOf { .. }),
    New "promoted" Observed(Observation::PromotionCompleted { .. }),
    New "announced" Decided(Decision::PrimaryAnnounced(_)),
};

/// The last milestone, as seen by the client.
const FIRST_COMMIT: &str = "first commit acknowledged";

/// The times at which one takeover reached its milestones, relative to the kill.
#[derive(Clone, Debug, Default)]
pub(super) struct Timeline {
    reached: Vec<(&'static str, Duration)>,
}

impl Timeline {
    /// Reads the timeline from the logs of two members. Their daemons must have exited.
    pub(super) fn read(
        old: &Node,
        new: &Node,
        killed: BootNanos,
        first_ack: Duration,
    ) -> anyhow::Result<Self> {
        let (old, new) = (records(old)?, records(new)?);
        let mut timeline = Self::default();
        for milestone in MILESTONES {
            let log = if milestone.side == Side::Old { &old } else { &new };
            let found = log.iter().find(|r| r.boot >= killed && (milestone.is)(&r.event));
            if let Some(record) = found {
                let after = Duration::from_nanos(record.boot.nanos_since(killed));
                timeline.reached.push((milestone.name, after));
            }
        }
        timeline.reached.push((FIRST_COMMIT, first_ack));
        Ok(timeline)
    }
}

/// One line of the breakdown.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Phase {
    pub(super) milestone: &'static str,
    pub(super) after_kill: Spread,
    /// The median time since the previous line, in milliseconds. It may be negative for steps that run in parallel.
    pub(super) step_ms: f64,
    /// The number of runs that reached this milestone.
    pub(super) runs: usize,
}

impl Phase {
    /// Returns the name for the text output. `milestone` is the value in the JSON output, which does not change.
    pub(super) fn label(&self) -> &'static str {
        match self.milestone {
            "postmaster gone seen" => "postmaster exit detected",
            "told to the new primary" => "new primary notified",
            "verdict down" => "primary considered down",
            "others asked" => "pre-vote requested",
            "candidacy opened" => "election started",
            "frozen" => "WAL receiver stopped",
            "votes asked" => "votes requested",
            name => name,
        }
    }
}

/// Combines the timelines of several runs.
pub(super) fn breakdown<'a>(timelines: impl Iterator<Item = &'a Timeline> + Clone) -> Vec<Phase> {
    let names = MILESTONES.iter().map(|m| m.name).chain([FIRST_COMMIT]);
    let mut before = 0.0;
    let mut phases = Vec::new();
    for name in names {
        let times: Vec<Duration> = timelines
            .clone()
            .filter_map(|t| t.reached.iter().find(|(reached, _)| *reached == name).map(|(_, after)| *after))
            .collect();
        if times.is_empty() {
            continue;
        }
        let runs = times.len();
        let after_kill = Spread::of(times);
        phases.push(Phase { milestone: name, after_kill, step_ms: after_kill.median_ms - before, runs });
        before = after_kill.median_ms;
    }
    phases
}

/// Reads a member's whole log.
pub(super) fn records(node: &Node) -> anyhow::Result<Vec<Record>> {
    let reader = LogReader::<Event>::open(node.event_log())
        .with_context(|| format!("could not read the event log of {}", node.name()))?;
    let mut records = Vec::new();
    for record in reader {
        match record {
            Ok(record) => records.push(record),
            // The end of a killed daemon's log cannot be verified.
            Err(_damage) => break,
        }
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_between_medians() {
        let ms = Duration::from_millis;
        let one = |gone, first| Timeline {
            reached: vec![("postmaster gone seen", ms(gone)), (FIRST_COMMIT, ms(first))],
        };
        let phases = breakdown([one(1, 100), one(2, 110), one(3, 90)].iter());
        assert_eq!(phases.len(), 2);
        assert_eq!((phases[0].after_kill.median_ms, phases[1].after_kill.median_ms), (2.0, 100.0));
        assert!((phases[1].step_ms - 98.0).abs() < 1e-9);
    }
}
