//! Tells the routine records of a log from those that the report of an incident may need, however far they are from it. A record
//! that the analysis keeps beyond its time must never count as routine.

use super::reading::Reading;
use pgfo_core::States;
use pgfo_events::{
    Decision, Event, Heartbeat, MemberId, Message, Observation, ProbeReport, Record, SyncDecision, Term,
};
use pgfo_replay::{BootNanos, WallNanos};
use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};

/// The wall clock may have been set if it deviates from the boot-time clock by more than this between two records.
pub const CLOCK_STEP_NANOS: i64 = 250_000_000;
/// A member that recorded nothing for this long was stalled.
const STALL_NANOS: i64 = 30_000_000_000;

/// The parts of a heartbeat that change only when something happens to its sender.
#[derive(Debug, PartialEq, Eq)]
struct Reported {
    in_recovery: Option<bool>,
    streams: bool,
    term: Option<Term>,
    gives_way: bool,
}

/// Watches one log, record by record.
#[derive(Debug)]
pub struct Routine {
    reading: Reading,
    stamp: Option<(BootNanos, WallNanos)>,
    /// The kind of each member's last probe result, and whether the member accepted writes.
    probed: BTreeMap<MemberId, (Discriminant<ProbeReport>, bool)>,
    reported: BTreeMap<MemberId, Reported>,
}

impl Routine {
    /// Starts after the record up to which `states` are folded.
    pub fn behind(states: &States) -> Self {
        let reading = Reading::behind(&states.view.settings, states.view.announced());
        Self { reading, stamp: None, probed: BTreeMap::new(), reported: BTreeMap::new() }
    }

    /// Returns whether the next record is routine.
    pub fn see(&mut self, record: &Record) -> bool {
        let shows_nothing = self.reading.see(record).is_none();
        let (is_on_time, repeats) = (self.is_on_time(record), self.repeats(&record.event));
        shows_nothing && is_on_time && repeats
    }

    fn is_on_time(&mut self, record: &Record) -> bool {
        self.stamp.replace((record.boot, record.wall)).is_some_and(|(boot, wall)| {
            let passed = i64::try_from(record.boot.nanos_since(boot)).unwrap_or(i64::MAX);
            let step = record.wall.0.saturating_sub(wall.0).saturating_sub(passed);
            passed < STALL_NANOS && step.saturating_abs() <= CLOCK_STEP_NANOS
        })
    }

    /// Returns whether an event adds nothing to what the analysis knows from earlier records, or finds in a checkpoint.
    fn repeats(&mut self, event: &Event) -> bool {
        match event {
            Event::Observed(Observation::ProbeCompleted { target, report, .. }) => {
                let writes = matches!(report, ProbeReport::Answered(answer) if !answer.in_recovery);
                let is_second_primary = writes && self.reading.known().is_some_and(|(it, _)| it != *target);
                let result = (discriminant(report), writes);
                self.probed.insert(*target, result) == Some(result) && !is_second_primary
            }
            Event::Observed(Observation::MessageReceived { from, message, .. }) => match message {
                Message::Heartbeat(heartbeat) => self.repeats_heartbeat(*from, heartbeat),
                Message::RejoinReported(_) | Message::Losses(_) => false,
                _ => true,
            },
            Event::Decided(Decision::HeartbeatSent(heartbeat)) => {
                let me = self.reading.settings().map(|settings| settings.me);
                me.is_some_and(|me| self.repeats_heartbeat(me, heartbeat))
            }
            Event::Observed(
                Observation::SettingsChanged { .. }
                | Observation::PeerConnected { .. }
                | Observation::ReceiverSeen { .. }
                | Observation::DivergenceMeasured { .. }
                | Observation::RejoinReported(_),
            )
            | Event::Decided(
                Decision::PausePlanned(_)
                | Decision::PauseEnded(_)
                | Decision::PauseOver(_)
                | Decision::PauseNotAgreed { .. }
                | Decision::RestartOrdered { .. }
                | Decision::QuorumCommit(
                    SyncDecision::Proposed { .. } | SyncDecision::Adopted(_) | SyncDecision::Proven(_),
                ),
            ) => false,
            Event::Observed(_) | Event::Decided(_) => true,
        }
    }

    fn repeats_heartbeat(&mut self, from: MemberId, heartbeat: &Heartbeat) -> bool {
        let reported = Reported {
            in_recovery: heartbeat.postgres.and_then(|it| it.in_recovery),
            streams: heartbeat.postgres.is_some_and(|it| it.streaming),
            term: heartbeat.announced.map(|it| it.term),
            gives_way: heartbeat.extensions.reach.gives_way,
        };
        let repeats = self.reported.get(&from) == Some(&reported);
        self.reported.insert(from, reported);
        repeats
    }
}
