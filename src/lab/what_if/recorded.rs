//! The recorded part: replays one member's observations with another configuration, up to the first decision that differs. It
//! must never continue as if the later observations were still valid.

use super::changes::{Changes, Value};
use super::window::Window;
use pgfo_core::{Nanos, Revision, Role, States, roles};
use pgfo_events::{
    Actor, Deadline, Decision, Event, LeaseAsk, MemberId, Message, Observation, Record, Settings, Unelectable,
};
use pgfo_log::ReadError;
use pgfo_log::analysis::incidents::Gathered;
use pgfo_log::analysis::{AuditOptions, Seen, audit_path};
use pgfo_replay::{Difference, Instead, Seq, Terms, TimedDecision, WallNanos, WhatIf};
use pgfo_story::{StoryMemory, describe, describe_record};
use serde::Serialize;
use std::fmt::Debug;
use std::mem::discriminant;
use std::sync::Arc;

/// Times closer than this count as equal, because a timer can be this late on a busy host.
const TOLERANCE_NANOS: u64 = 5_000_000;
const TERMS: Terms<Event, Deadline> =
    Terms { is_of_substance, same, counterpart, passed, tolerance_nanos: TOLERANCE_NANOS };

/// A decision that differs.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Side {
    /// The time since the first symptom of the incident, in nanoseconds.
    pub(super) after_ns: i64,
    pub(super) text: String,
}

/// The decision that a time difference refers to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Measured {
    /// Both sides make the same decision at different times, or only one side makes a decision.
    #[default]
    Same,
    /// The sides make different decisions, and the difference refers to the recorded one.
    Recorded,
    /// The sides make different decisions, and the difference refers to the decision with the changed configuration. The record
    /// also contains that decision, but later.
    WhatIf,
}

/// The result for one member's log.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct Recorded {
    pub(super) member: String,
    /// Whether this release lacks the rules or the state with which the member decided. Nothing was compared then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) not_derived: bool,
    /// The first record that would differ, or that a different record would follow. `None` if nothing differs.
    pub(super) differs_at: Option<u64>,
    pub(super) recorded: Option<Side>,
    /// What the member would have decided.
    pub(super) what_if: Option<Side>,
    /// How much earlier the member would have made the same decision, or planned to run for election, in nanoseconds. A
    /// negative value means later. `None` if the record does not show it.
    pub(super) earlier_by_ns: Option<i64>,
    /// The decision that `earlier_by_ns` refers to.
    pub(super) measured: Measured,
    /// Whether `earlier_by_ns` assumes that all of the member's observations would have stayed the same.
    pub(super) assumed: bool,
}

/// Replays the part of one log that covers one incident.
pub(super) fn recorded(log: &Gathered, changes: &Changes, window: Window) -> Result<Recorded, ReadError> {
    let mut feed = Feed {
        changes,
        log,
        window,
        settings: None,
        past: None,
        memory: StoryMemory::new(),
        what_if: None,
        batch: Vec::new(),
        cut: false,
        is_over: false,
        not_derived: false,
        words: None,
    };
    let options = AuditOptions { all: false, story: false, receipts: false };
    audit_path(&log.log.path, options, |seen| feed.take(seen))?;
    feed.finish_batch();
    let member = log.audit().member().unwrap_or("?").to_owned();
    let difference = feed.what_if.take().and_then(WhatIf::finish);
    let Some(difference) = difference else {
        return Ok(Recorded { member, not_derived: feed.not_derived, ..Recorded::default() });
    };
    let (recorded, what_if) = match feed.words.take() {
        Some(words) => words,
        None => feed.sides(&difference),
    };
    let (earlier_by, measured, assumed) = margin(&difference);
    let differs_at = difference.recorded.as_ref().or(difference.altered.as_ref()).map(|t| t.seq.0);
    Ok(Recorded {
        member,
        not_derived: false,
        differs_at,
        recorded,
        what_if,
        earlier_by_ns: earlier_by.and_then(|nanos| i64::try_from(nanos).ok()),
        measured,
        assumed,
    })
}

/// Returns how much earlier a decision would have been made, which of the two decisions that refers to, and whether the result
/// assumes that all observations would have stayed the same.
fn margin(difference: &Difference<Event>) -> (Option<i128>, Measured, bool) {
    if let Some(apart) = planned_apart(difference) {
        return (Some(apart), Measured::Same, false);
    }
    let Difference { recorded, altered, recorded_counterpart, altered_counterpart } = difference;
    let apart = |was: &TimedDecision<Event>, would: &TimedDecision<Event>| {
        i128::from(was.at.0) - i128::from(would.at.0)
    };
    match (recorded, altered) {
        (Some(was), Some(would)) if !counterpart(&was.event, &would.event) => match recorded_counterpart {
            Some(then) if would.at < was.at => (Some(apart(then, would)), Measured::WhatIf, false),
            _ => (altered_counterpart.as_ref().map(|then| apart(was, then)), Measured::Recorded, true),
        },
        _ => (difference.earlier_by_nanos(), Measured::Same, recorded_counterpart.is_none()),
    }
}

/// An election plan contains its own start time, so two plans can be compared directly.
fn planned_apart(difference: &Difference<Event>) -> Option<i128> {
    let planned = |decision: &Option<TimedDecision<Event>>| match &decision.as_ref()?.event {
        Event::Decided(Decision::ElectionPlanned { at, .. }) => Some(i128::from(at.0)),
        _ => None,
    };
    Some(planned(&difference.recorded)? - planned(&difference.altered)?)
}

struct Feed<'a> {
    changes: &'a Changes,
    log: &'a Gathered,
    window: Window,
    settings: Option<Settings>,
    /// The roles' recorded states, up to the point where the changed configuration takes effect.
    past: Option<States>,
    memory: StoryMemory,
    what_if: Option<WhatIf<Role>>,
    batch: Vec<Record>,
    /// Whether the removed members have already been disconnected.
    cut: bool,
    /// Whether the rest of the log is irrelevant to this incident.
    is_over: bool,
    /// Whether the comparison has ended at a record whose decisions this release cannot derive.
    not_derived: bool,
    /// The description of the first difference. It is rendered while `memory` is still at that point of the log.
    words: Option<(Option<Side>, Option<Side>)>,
}

impl Feed<'_> {
    fn take(&mut self, seen: Seen<'_>) {
        match seen {
            Seen::Beginning(states) => {
                let settings = &states.view.settings;
                self.memory.resume(settings, states.view.announced().map(|a| (a.primary, a.term)));
                self.settings = Some(settings.clone());
                self.past = Some(states.clone());
            }
            Seen::Record(record) => self.see(record),
            Seen::Stored(states) => {
                self.finish_batch();
                if let Some(past) = &mut self.past {
                    past.clone_from(states);
                }
            }
            Seen::Skipped { .. } => unreachable!("the whole log is read"),
        }
    }

    /// Starts from the state that the record had reached. The altered side behaves as if it had received its new settings at
    /// that point.
    fn begin(&mut self, states: &States) {
        let mut changed = states.view.settings.clone();
        self.changes.apply(&mut changed);
        let decision =
            Observation::SettingsChanged { settings: Box::new(changed), configuration_digest: String::new() };
        let mut altered = states.clone();
        altered.fold(&[Record {
            seq: Seq(0),
            boot: states.view.now,
            wall: WallNanos(0),
            actor: Actor::Daemon.number(),
            cause: None,
            event: Event::Observed(decision),
        }]);
        self.what_if = Some(WhatIf::new(states.roles(), altered.roles(), TERMS));
    }

    fn can_derive(&self, first: &Record) -> bool {
        if self.past.as_ref().is_some_and(|past| past.is_inherited) {
            return false;
        }
        match &first.event {
            Event::Observed(Observation::ProcessStarted(start)) => {
                Revision::new(start.core_revision).has_rules()
            }
            _ => self.past.as_ref().is_none_or(|past| past.view.revision.has_rules()),
        }
    }

    /// Applies a batch from before the incident, when nothing is changed yet.
    fn fold(&mut self, batch: &[Record]) {
        if self.past.is_none()
            && let Some(Event::Observed(Observation::ProcessStarted(start))) = batch.first().map(|r| &r.event)
        {
            self.past = Some(States::new(&start.settings));
        }
        if let Some(past) = &mut self.past {
            past.fold(batch);
        }
    }

    fn see(&mut self, record: &Record) {
        if record.cause.is_none() {
            self.finish_batch();
        }
        self.batch.push(record.clone());
    }

    fn finish_batch(&mut self) {
        let batch = std::mem::take(&mut self.batch);
        let Some(first) = batch.first() else { return };
        let at = self.log.common(first.seq, first.wall);
        self.is_over |= at >= self.window.until || self.reports_excluded_takeover(first);
        if self.is_over || self.not_derived {
            return;
        }
        // A clock that is set back must not restart the comparison.
        let is_past = self.what_if.is_none() && at < self.window.from;
        if is_past {
            self.fold(&batch);
        } else if !self.can_derive(first) {
            self.not_derived = true;
            return;
        } else if let Some(past) = self.past.take() {
            self.begin(&past);
        }
        if let Event::Observed(Observation::ProcessStarted(start)) = &first.event {
            if self.what_if.is_none() && !is_past {
                let mut altered = start.settings.clone();
                self.changes.apply(&mut altered);
                self.what_if = Some(WhatIf::new(roles(&start.settings), roles(&altered), TERMS));
            }
            self.settings = Some(start.settings.clone());
        }
        let before = self.what_if.as_ref().is_some_and(|w| w.difference().is_some());
        if self.what_if.as_ref().is_some_and(|w| !w.is_complete()) {
            let instead = self.instead(first);
            if let Some(what_if) = &mut self.what_if {
                what_if.feed(&batch, instead);
            }
        }
        let found = self.what_if.as_ref().and_then(WhatIf::difference).filter(|_| !before).cloned();
        if let Some(found) = found {
            self.words = Some(self.sides(&found));
        }
        if let Some(settings) = &self.settings {
            for record in &batch {
                // The text is discarded; the call only updates `memory`.
                let _ = describe_record(record, settings, &mut self.memory);
            }
        }
        if let Event::Observed(Observation::SettingsChanged { settings, .. }) = &first.event {
            self.settings = Some((**settings).clone());
        }
    }

    fn sides(&self, found: &Difference<Event>) -> (Option<Side>, Option<Side>) {
        let mut changed = self.settings.clone();
        if let Some(settings) = &mut changed {
            self.changes.apply(settings);
        }
        let side = |decision: &Option<TimedDecision<Event>>, settings: &Option<Settings>| {
            let decision = decision.as_ref()?;
            let TimedDecision { at: boot, wall, seq, actor, ref event } = *decision;
            let record = Record { seq, boot, wall, actor, cause: Some(seq), event: event.clone() };
            let text = describe(&record, settings.as_ref()?, &self.memory).text;
            Some(Side { after_ns: self.log.common(seq, wall) - self.window.began, text })
        };
        (side(&found.recorded, &self.settings), side(&found.altered, &changed))
    }

    /// Returns whether a message reports a takeover by a member that is to be removed, or whose messages are to be dropped.
    /// From that point on, the other members observed events that would not have happened.
    fn reports_excluded_takeover(&self, record: &Record) -> bool {
        let Event::Observed(Observation::MessageReceived { from, message, .. }) = &record.event else {
            return false;
        };
        let primary = match message {
            Message::PrimaryAnnounced(a) => Some((a.primary, a.term)),
            Message::Heartbeat(h) => h.announced.as_ref().map(|a| (a.primary, a.term)),
            Message::LeaseRequested(ask) | Message::RenewalRequested(ask) => Some((*from, ask.term)),
            _ => None,
        };
        let Some(((primary, term), settings)) = primary.zip(self.settings.as_ref()) else { return false };
        let (name, changes) = (settings.name(primary), self.changes);
        term > self.window.term && changes.removed.iter().chain(&changes.dropped).any(|n| n == name)
    }

    /// Returns what the altered state machines observe in place of a recorded observation.
    fn instead(&mut self, record: &Record) -> Vec<Instead<Event>> {
        let Event::Observed(observation) = &record.event else { return Vec::new() };
        let struck = self.log.common(record.seq, record.wall) >= self.window.began;
        let actor = record.actor;
        let now = |observation| Instead { later_nanos: 0, actor, event: Event::Observed(observation) };
        let mut out = Vec::new();
        let settings = self.settings.clone();
        let ids = |names: &[String]| settings.as_ref().map_or_else(Vec::new, |s| Changes::ids(names, s));
        let (removed, dropped) = (ids(&self.changes.removed), ids(&self.changes.dropped));
        let me = settings.as_ref().map(|s| s.me);
        if struck && !self.cut {
            self.cut = true;
            for member in &removed {
                let actor = Actor::PeerLink.number();
                let gone = Observation::PeerDisconnected { member: *member, refused: false };
                out.push(Instead { later_nanos: 0, actor, event: Event::Observed(gone) });
            }
        }
        match observation {
            Observation::ProcessStarted(start) => {
                let mut start = start.clone();
                self.changes.apply(&mut start.settings);
                out.push(now(Observation::ProcessStarted(start)));
            }
            Observation::SettingsChanged { settings, configuration_digest } => {
                let (mut settings, configuration_digest) = (settings.clone(), configuration_digest.clone());
                self.changes.apply(&mut settings);
                out.push(now(Observation::SettingsChanged { settings, configuration_digest }));
            }
            Observation::MessageReceived { from, .. } | Observation::PeerConnected { member: from, .. }
                if struck && removed.contains(from) => {}
            Observation::MessageReceived { from, .. } if struck && dropped.contains(from) => {}
            // The request was dropped, so no member would have responded.
            Observation::MessageReceived { message, .. }
                if struck && is_answer(message) && me.is_some_and(|me| dropped.contains(&me)) => {}
            Observation::MessageReceived { from, sent_by, message } => {
                let mut message = message.clone();
                self.rewrite(*from, &mut message);
                let (from, sent_by) = (*from, *sent_by);
                let slow = |member: MemberId| {
                    let name = settings.as_ref().map(|s| s.name(member));
                    let by = self.changes.delayed.iter().filter(|(n, _)| Some(n.as_str()) == name);
                    by.map(|(_, by)| by.0).sum::<u64>()
                };
                // A response to a delayed member's request also arrives later, because the request arrived later.
                let asked = me.filter(|_| is_answer(&message));
                let later_nanos = if struck { slow(from) + asked.map_or(0, slow) } else { 0 };
                let event = Event::Observed(Observation::MessageReceived { from, sent_by, message });
                out.push(Instead { later_nanos, actor, event });
            }
            other => out.push(now(other.clone())),
        }
        out
    }

    /// The other members also run with the changed configuration, so their messages must reflect it.
    fn rewrite(&self, from: MemberId, message: &mut Message) {
        let Some(settings) = &self.settings else { return };
        let name = settings.name(from);
        let value = |key| self.changes.value(name, key);
        if let Some(Value::Length(duration)) = value("lease.duration") {
            let old = settings.lease_duration;
            let longer = |ask: &mut LeaseAsk| ask.duration = duration;
            match message {
                Message::LeaseRequested(ask)
                | Message::RenewalRequested(ask)
                | Message::LeaseGranted(ask)
                | Message::VoteGranted(ask) => longer(ask),
                Message::LeaseRefused(ask, _) | Message::VoteRefused(ask, _) => longer(ask),
                Message::VoteRequested(ask) => longer(&mut ask.ask),
                Message::PreVoteAnswered(t) => {
                    t.promise = t
                        .promise
                        .map(|(holder, left)| (holder, Nanos((left.0 + duration.0).saturating_sub(old.0))));
                }
                _ => {}
            }
        }
        let priority = match value("failover.priority") {
            Some(Value::Number(priority)) => Some(priority),
            _ => None,
        };
        let manual = value("failover.mode") == Some(Value::Flag(false));
        let adjust = |own: &mut u32, electable: &mut Result<(), Unelectable>| {
            if let Some(priority) = priority {
                *own = priority;
                let zero = *electable == Err(Unelectable::PriorityZero);
                match (priority, electable.is_ok()) {
                    (0, true) => *electable = Err(Unelectable::PriorityZero),
                    (1.., _) if zero => *electable = Ok(()),
                    _ => {}
                }
            }
            if manual && electable.is_ok() {
                *electable = Err(Unelectable::Manual);
            }
        };
        match message {
            Message::Heartbeat(h) => {
                let h = Arc::make_mut(h);
                adjust(&mut h.priority, &mut h.electable);
            }
            Message::PreVoteAnswered(t) => adjust(&mut t.priority, &mut t.electable),
            Message::FreezeReported { electable, priority, .. } => adjust(priority, electable),
            _ => {}
        }
    }
}

/// Returns whether a message is a response to a request of its receiver.
const fn is_answer(message: &Message) -> bool {
    matches!(
        message,
        Message::LeaseGranted(_)
            | Message::LeaseRefused(..)
            | Message::PreVoteAnswered(_)
            | Message::FreezeReported { .. }
            | Message::FreezeRefused { .. }
            | Message::VoteGranted(_)
            | Message::VoteRefused(..)
            | Message::RosterAccepted { .. }
            | Message::RosterAgreed { .. }
            | Message::RosterNumberTaken(_)
            | Message::QuorumCommit(_)
            | Message::MembersAgreed { .. }
            | Message::PauseAgreed(_)
    )
}

fn passed(deadline: Deadline) -> (u8, Event) {
    (Actor::Clock.number(), Event::Observed(Observation::DeadlinePassed(deadline)))
}

/// Returns whether a decision matters for the comparison. Renewals, heartbeats, requests and responses create no commitment
/// that other members would notice.
fn is_of_substance(event: &Event) -> bool {
    let Event::Decided(decision) = event else { return false };
    !matches!(
        decision,
        Decision::HeartbeatSent(_)
            | Decision::LeaseRequested(_)
            | Decision::RenewalRequested(_)
            | Decision::LeaseGranted { .. }
            | Decision::LeaseExtended { .. }
            | Decision::MassageOrdered { .. }
            | Decision::PreVoteAsked { .. }
            | Decision::PreVoteAnswered { .. }
            | Decision::RosterShared { .. }
            | Decision::RosterNumberTaken { .. }
            | Decision::QuorumCommit(_)
            | Decision::MembersShared { .. }
            | Decision::HistoryShared { .. }
            | Decision::ResumeRepeated { .. }
            | Decision::RejoinCheckOrdered
            | Decision::RoleFailed { .. }
    )
}

/// Returns whether two decisions correspond. Election plans and candidacies correspond regardless of their time and term.
fn counterpart(one: &Event, other: &Event) -> bool {
    match (one, other) {
        (
            Event::Decided(Decision::ElectionPlanned { .. }),
            Event::Decided(Decision::ElectionPlanned { .. }),
        ) => true,
        (
            Event::Decided(Decision::CandidacyOpened { kind, .. }),
            Event::Decided(Decision::CandidacyOpened { kind: kind2, .. }),
        ) => kind == kind2,
        _ => same(one, other),
    }
}

/// Returns whether two decisions are the same, apart from times and from fields that only repeat the configuration.
fn same(one: &Event, other: &Event) -> bool {
    let (Event::Decided(one), Event::Decided(other)) = (one, other) else { return false };
    match (one, other) {
        (
            Decision::ElectionPlanned { at, rank, .. },
            Decision::ElectionPlanned { at: at2, rank: rank2, .. },
        ) => rank == rank2 && at.0.abs_diff(at2.0) <= TOLERANCE_NANOS,
        _ if discriminant(one) != discriminant(other) => false,
        _ => gist(one).zip(gist(other)).map_or_else(|| one == other, |(one, other)| one == other),
    }
}

/// Returns the part of a decision that is compared, or `None` if the whole decision is compared.
fn gist(decision: &Decision) -> Option<String> {
    let of = |what: &dyn Debug| Some(format!("{what:?}"));
    match decision {
        Decision::VerdictChanged { term, to, .. } => of(&(term, to)),
        Decision::VoteGranted { candidate, ask, .. } => of(&(candidate, ask.term)),
        Decision::VoteRefused { candidate: to, ask, why } | Decision::LeaseRefused { to, ask, why } => {
            of(&(to, ask.term, discriminant(why)))
        }
        Decision::FreezePromised { term, candidate, .. } => of(&(term, candidate)),
        Decision::FreezeReported { to, term, position, .. } => of(&(to, term, position)),
        Decision::FreezeRefused { to, term, why, .. } => of(&(to, term, discriminant(why))),
        Decision::ElectionAbandoned { term, why } => of(&(term, discriminant(why))),
        Decision::CandidacyWithheld { why, .. } => of(why),
        Decision::CandidacyOpened { term, kind, .. } => of(&(term, kind)),
        Decision::VoteRequested(ask) => of(&(ask.ask.term, ask.position)),
        Decision::ElectionWon { term, .. }
        | Decision::LeaseExpired { term, .. }
        | Decision::LeaseReleased { term, .. }
        | Decision::SuspicionRaised { term, .. } => of(term),
        Decision::PauseConfirmed { pause, .. } => of(pause),
        _ => None,
    }
}
