//! The Promoter holds the lease (L1, L8, L9), runs for election (E1, E5, E7 to E10), orders the promotion, and follows the
//! winner. It never votes and performs no effects.
//!
//! It has one state machine for each of these jobs, each in its own file. A machine changes on observations (`observe`) and
//! decisions (`apply`). The rules in its file make the decisions, and may read all machines. `AutomaticRejoin` and `Repoint` decide
//! from their own state and the view alone.

mod absence;
mod automatic_rejoin;
mod candidacy;
mod candidate;
mod election;
mod evidence;
mod fence;
mod follow;
mod forced_adoption;
mod lease;
mod pause;
mod prevote;
mod projection;
mod promotion;
mod quorum_commit;
mod rejoin;
mod rejoin_turns;
mod repoint;
mod requests;
mod restart;
mod reunion;
mod roster;
mod shutdown;
mod start;
mod stored;
mod suspension;
mod switchover;

use crate::{BootNanos, MemberView, Plant, ViewRole, planted};
use automatic_rejoin::AutomaticRejoin;
use candidate::{Candidate, Phase};
use fence::Orders;
use follow::Follower;
use lease::LeaseHolder;
use pgfo_events::prelude::*;
use pgfo_events::{
    CandidacyKind, Deadline, Decision, Event, GuardReport, LeaseAsk, MemberId, Message, Observation,
    OperatorRequest, Record, Settings, Term,
};
use pgfo_replay::{Machine, Seq};
use repoint::Repoint;
use reunion::Reunion;
use roster::Registrar;
use serde::{Deserialize, Serialize};
use shutdown::Departure;
use start::Starting;

/// More requests than a process can have made since the log was last flushed. A restart skips this many request numbers.
const NUMBERS_SKIPPED: u64 = 1 << 20;

/// The Promoter role.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "stored::Stored", into = "stored::Stored")]
pub struct Promoter {
    view: Box<MemberView>,
    /// The number of this process's last lease, vote or pre-vote request.
    number: u64,
    lease: LeaseHolder,
    orders: Orders,
    candidate: Candidate,
    follower: Follower,
    registrar: Registrar,
    departure: Departure,
    starting: Starting,
    reunion: Reunion,
    automatic_rejoin: AutomaticRejoin,
    repoint: Repoint,
}

impl Promoter {
    /// A witness never becomes the primary. A member that is removed while it is the primary stays active until its lease is
    /// released, because it still has to fence.
    fn is_inactive(&self) -> bool {
        !self.settings().has_postgres() && self.view.leadership.tenure.is_none()
    }

    /// Creates the promoter of a member with an empty log.
    pub fn new(settings: Settings) -> Self {
        let members = settings.members.len();
        Self {
            view: Box::new(MemberView::new(settings)),
            number: 0,
            lease: LeaseHolder { grants: vec![BootNanos(0); members], ..LeaseHolder::default() },
            orders: Orders::default(),
            candidate: Candidate::default(),
            follower: Follower::default(),
            registrar: Registrar::default(),
            departure: Departure::default(),
            starting: Starting::default(),
            reunion: Reunion::default(),
            automatic_rejoin: AutomaticRejoin::default(),
            repoint: Repoint::default(),
        }
    }

    /// Returns this role's view.
    pub fn view(&self) -> &MemberView {
        &self.view
    }

    /// Returns a readable name for the current step of an election or promotion, or an empty string if none is in progress.
    pub fn activity(&self) -> &'static str {
        match self.candidate.phase {
            Phase::Idle => "",
            Phase::Asking { .. } => "asking the others",
            Phase::Planned { .. } => "waiting to stand",
            Phase::Freezing { .. } => "freezing",
            Phase::AwaitingVotes { .. } => "standing",
            Phase::Promoting { .. } => "promoting",
            Phase::CatchingUp { .. } => "catching up",
        }
    }

    fn now(&self) -> BootNanos {
        self.view.now
    }

    fn settings(&self) -> &Settings {
        &self.view.settings
    }

    /// Returns the part of the next request that its response echoes.
    fn ask(&self, term: Term) -> LeaseAsk {
        if let Phase::AwaitingVotes { ask, .. } = &self.candidate.phase
            && ask.term == term
            && planted(Plant::CandidacyOutlivesProcess)
        {
            return *ask;
        }
        LeaseAsk {
            term,
            number: self.number + 1,
            duration: self.settings().lease_duration,
            sent_at: self.now(),
            process: self.view.process,
            roster_number: self.view.membership.roster.number,
        }
    }

    /// L1: echoes of another boot, incarnation or process, or from the future, are dropped.
    fn is_own_echo(&self, echo: &LeaseAsk) -> bool {
        if planted(Plant::CandidacyOutlivesProcess) {
            return true;
        }
        echo.process == self.view.process && echo.number <= self.number && echo.sent_at <= self.now()
    }

    /// Resets the state after a restart. Only the facts in the log, and the terms and numbers that the previous process used,
    /// are kept.
    fn on_restart(&mut self, seq: Seq) {
        let fresh = Self::new(self.settings().clone());
        let before = core::mem::replace(self, fresh);
        self.view = before.view;
        self.candidate.opened = before.candidate.opened;
        self.starting = before.starting.of_next_process();
        self.automatic_rejoin.is_unfinished = before.automatic_rejoin.is_unfinished;
        self.candidate.asked_roster = before.candidate.asked_roster;
        self.candidate.voted_postmaster = before.candidate.voted_postmaster;
        // Requests of the previous process may be missing from the log, so their numbers are skipped.
        self.number = before.number.saturating_add(NUMBERS_SKIPPED);
        if planted(Plant::CandidacyOutlivesProcess)
            && matches!(before.candidate.phase, Phase::AwaitingVotes { .. })
        {
            self.candidate.phase = before.candidate.phase;
        }
        let view = &self.view;
        self.follower.learned_in = seq;
        self.candidate.retry_at = view.now;
        self.reunion.apart_since = Some(view.now);
        self.lease.repeated = view.leadership.tenure.is_some_and(|term| view.may_have_promoted_in(term));
        // E11: an election that was won but not announced continues only with fresh grants for its own term.
        let unannounced = view.leadership.tenure.filter(|t| *t > view.announced_term());
        if let Some(term) = unannounced {
            let kind = CandidacyKind::Failover;
            let ends_at = view.after(view.settings.promote_timeout);
            self.candidate.phase = Phase::Promoting { term, kind, armed: false, ordered: false, ends_at };
        }
    }

    fn observe(&mut self, observation: &Observation) {
        if let Some((from, Message::LeaseGranted(echo) | Message::VoteGranted(echo))) = heard(observation) {
            self.count_grant(from, echo);
        }
        let view = &self.view;
        self.lease.observe(observation);
        self.orders.observe(view, observation);
        self.candidate.observe(view, observation);
        self.follower.observe(view, observation);
        self.registrar.observe(view, observation);
        self.departure.observe(view, observation);
        self.starting.observe(view, observation);
        self.reunion.observe(view, observation);
        self.automatic_rejoin.observe(view, observation);
        self.repoint.observe(view, observation);
    }

    fn apply(&mut self, seq: Seq, decision: &Decision) {
        let me = self.view.me();
        match decision {
            Decision::LeaseRequested(ask) | Decision::RenewalRequested(ask) => self.number = ask.number,
            Decision::VoteRequested(ask) => self.number = ask.ask.number,
            Decision::PreVoteAsked { number, .. } => self.number = *number,
            Decision::PauseRequested(pause) => self.number = self.number.max(pause.number),
            Decision::LeaseGranted { to, ask, .. } if *to == me => self.count_grant(me, ask),
            Decision::VoteGranted { candidate, ask, .. } if *candidate == me => self.count_grant(me, ask),
            _ => {}
        }
        let view = &self.view;
        self.lease.apply(view, decision);
        self.orders.apply(view, decision);
        self.candidate.apply(view, decision);
        self.follower.apply(view, seq, decision);
        self.registrar.apply(view, decision);
        self.departure.apply(view, seq, decision);
        self.starting.apply(view, decision);
        self.reunion.apply(decision);
        self.automatic_rejoin.apply(view, decision);
        self.repoint.apply(view, decision);
    }
}

impl ViewRole for Promoter {
    fn view_slot(&mut self) -> &mut Box<MemberView> {
        &mut self.view
    }

    fn evolve_own(&mut self, record: &Record) {
        match &record.event {
            Event::Observed(Observation::ProcessStarted(_)) => self.on_restart(record.seq),
            Event::Observed(o) => self.observe(o),
            Event::Decided(d) => self.apply(record.seq, d),
        }
    }
}

impl Machine for Promoter {
    type Event = Event;
    type Deadline = Deadline;

    fn evolve(&mut self, record: &Record) {
        self.view.evolve(record);
        self.evolve_own(record);
    }

    fn decide(&self, record: &Record, out: &mut Vec<Event>) {
        // This comes first, so that its decision is folded before any decision that would lead to its next step.
        self.decide_quorum_commit(&record.event, out);
        if self.is_inactive() {
            if matches!(record.event, Event::Observed(Observation::OperatorRequested(OperatorRequest::Stop)))
            {
                out.extend(self.stop_as_voter().map(decided));
            }
            self.decide_absence(record, out);
            self.decide_request(record, out);
            return self.decide_forced_adoption(&record.event, out);
        }
        match &record.event {
            Event::Observed(o) => {
                self.decide_tenure(o, out);
                self.decide_suspension(o, out);
                self.decide_roster(o, out);
                self.decide_election(o, out);
                self.decide_follow(o, out);
                self.decide_start(o, out);
                self.decide_switchover(o, out);
                self.decide_planned_pause(o, record.wall, out);
                self.decide_rejoin(o, out);
                self.automatic_rejoin.decide(&self.view, o, out);
                self.repoint.decide(&self.view, o, out);
            }
            Event::Decided(d) => {
                self.answer_tenure(d, out);
                self.answer_election(d, out);
                self.answer_follow(d, out);
                self.answer_start(d, out);
                self.answer_planned_pause(d, record.wall, out);
            }
        }
        self.decide_absence(record, out);
        self.decide_request(record, out);
        self.decide_forced_adoption(&record.event, out);
    }

    fn deadlines(&self, out: &mut Vec<(Deadline, BootNanos)>) {
        if self.is_inactive() {
            return;
        }
        self.tenure_deadlines(out);
        self.election_deadlines(out);
        self.follow_deadlines(out);
    }
}

fn decided(decision: Decision) -> Event {
    Event::Decided(decision)
}

/// Returns the message inside an observation, with its sender.
fn heard(observation: &Observation) -> Option<(MemberId, &Message)> {
    match observation {
        Observation::MessageReceived { from, message, .. } => Some((*from, message)),
        _ => None,
    }
}

/// Returns the guard's report, if the observation is one.
fn guard_said(observation: &Observation) -> Option<GuardReport> {
    match observation {
        Observation::GuardReported(report) => Some(*report),
        _ => None,
    }
}
