//! The guard's state machine. It decides what a request, the current time or a fact about processes means for the deadline (L6
//! to L8). It is pure, with no clock and no I/O. The loop in `run` performs the actions that it returns.

mod suspension;

use super::facts::{Action, Asker, ClientId, Input};
use super::protocol::{
    FenceOutcome, FenceReason, GuardState, Notice, Postmaster, Refusal, Reply, Request, Status,
};
use super::text::cut_text;
use pgfo_events::prelude::*;
use pgfo_events::{Incarnation, Term};
use pgfo_replay::{BootNanos, Nanos};

/// The furthest that a deadline may lie in the future. A lease lasts seconds. A deadline that is minutes ahead comes from an
/// arithmetic error or another boot's clock, and would leave PostgreSQL unguarded.
pub const ARM_AHEAD_MAX: Nanos = Nanos(600 * 1_000_000_000);
/// A host stall of this length makes an armed guard stop PostgreSQL immediately. Shorter differences are ordinary steps of clock
/// synchronisation, which must not fence a healthy primary.
pub const STALL_MAX: Nanos = Nanos::from_millis(1_000);
/// The delay between passes of an incomplete fence.
pub const FENCE_RETRY: Nanos = Nanos::from_millis(200);

/// The deadline that a guard is responsible for, in the form that the next guard needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Held {
    pub term: Term,
    pub incarnation: Incarnation,
    /// The end of the lease.
    pub deadline: BootNanos,
    /// Whether a fence was in progress. Nothing that the daemon saves cancels such a fence.
    pub fences: bool,
}

impl Held {
    /// Returns what the next guard is responsible for, given what the daemon saved while there was no guard. The daemon saves
    /// the end of its lease, or 0 once that tenure has ended.
    pub fn as_said(self, said: Option<Self>) -> Option<Self> {
        match said.filter(|s| !self.fences && s.incarnation == self.incarnation && s.term >= self.term) {
            Some(said) if said.deadline == BootNanos(0) => None,
            Some(said) => Some(Self { deadline: self.deadline.max(said.deadline), ..said }),
            None => Some(self),
        }
    }
}

/// The machine.
#[derive(Clone, Debug)]
pub struct Machine {
    reserve: Nanos,
    state: GuardState,
    /// The highest term ever armed. The guard is never armed for a lower one.
    highest: Term,
    /// Highest term whose tenure ended (L8).
    ended: Term,
    /// The event log to which these terms belong.
    terms_of: Option<Incarnation>,
    /// The connection and incarnation of the last hello.
    daemon: Option<(ClientId, Incarnation)>,
    /// The client that is waiting for the current fence.
    fence_asker: Option<Asker>,
    /// When the next pass of an incomplete fence is due.
    retry_at: BootNanos,
    postmaster: Option<Postmaster>,
    sealed: Option<bool>,
    /// See [`Held::fences`].
    goes_on: bool,
}

impl Machine {
    /// Changes how long before each deadline the machine fences.
    pub const fn set_reserve(&mut self, reserve: Nanos) {
        self.reserve = reserve;
    }

    /// Returns an idle machine that fences `reserve` before each deadline.
    pub const fn new(reserve: Nanos) -> Self {
        Self {
            reserve,
            state: GuardState::Idle,
            highest: Term(0),
            ended: Term(0),
            terms_of: None,
            daemon: None,
            fence_asker: None,
            retry_at: BootNanos(0),
            postmaster: None,
            sealed: None,
            goes_on: false,
        }
    }

    /// Continues from the state in which the previous guard was killed or replaced its executable.
    pub fn inherit(&mut self, left: Held) {
        let Held { term, incarnation, deadline, fences } = left;
        self.highest = term;
        self.terms_of = Some(incarnation);
        self.goes_on = fences;
        self.state = GuardState::Armed { term, deadline, incarnation };
    }

    /// Returns what this guard is responsible for, to be stored for the next guard.
    pub fn held(&self) -> Option<Held> {
        match self.state {
            GuardState::Armed { term, deadline, incarnation } => {
                Some(Held { term, incarnation, deadline, fences: self.goes_on })
            }
            // The deadline is the time at which the fence began, so the next guard fences immediately.
            GuardState::Fenced { term, at, .. } | GuardState::Suspended { term, since: at, .. }
                if self.fence_is_open() =>
            {
                Some(Held {
                    term,
                    incarnation: self.terms_of.unwrap_or_default(),
                    deadline: at,
                    fences: true,
                })
            }
            _ => None,
        }
    }

    /// Returns the state of the guard.
    #[must_use]
    pub const fn state(&self) -> &GuardState {
        &self.state
    }

    /// Returns the connection of the current daemon, which is the last to be dropped when there are too many.
    pub fn daemon_client(&self) -> Option<ClientId> {
        self.daemon.map(|(client, _)| client)
    }

    /// Returns the instant at which [`Input::Instant`] must arrive at the latest.
    pub fn wake_at(&self) -> Option<BootNanos> {
        match &self.state {
            GuardState::Armed { deadline, .. } => Some(self.planned(*deadline)),
            GuardState::Suspended { until, .. } => Some(*until),
            GuardState::Fenced { outcome: Some(outcome), .. } if !outcome.is_complete() => {
                Some(self.retry_at)
            }
            _ => None,
        }
    }

    /// Processes one input at `now` and appends the resulting actions. An expired deadline is handled before any input.
    pub fn step(&mut self, now: BootNanos, input: Input, out: &mut Vec<Action>) {
        self.expire(now, out);
        let Some(input) = self.step_suspended(now, input, out) else { return };
        match input {
            Input::Instant
            | Input::Stopped
            | Input::Unsealed(_)
            | Input::Continued(_)
            | Input::SuspensionFailed(_) => {}
            Input::Asked(asker, request) => self.asked(now, asker, request, out),
            Input::ClientGone(client) => self.client_gone(client),
            Input::DataDirChecked { sealed, postmaster } => {
                self.on_data_dir_checked(now, sealed, postmaster, out)
            }
            Input::PostmasterExiting => {
                out.extend(matches!(self.state, GuardState::Armed { .. }).then_some(Action::KillOrphans));
            }
            Input::PostmasterEnded(postmaster) => self.postmaster_ended(now, postmaster, out),
            Input::FenceEnded(outcome) => self.fence_ended(now, outcome, out),
            Input::ReleaseChecked { asker, term, sealed, left } => {
                out.push(Action::Reply(asker, self.release(term, sealed, left)));
            }
            Input::HostStalled(stalled) => self.host_stalled(now, stalled, out),
            Input::TerminationAsked => out.push(self.termination()),
        }
    }

    /// Returns when the fence begins unless the lease is extended.
    const fn planned(&self, deadline: BootNanos) -> BootNanos {
        BootNanos(deadline.0.saturating_sub(self.reserve.0))
    }

    fn expire(&mut self, now: BootNanos, out: &mut Vec<Action>) {
        match &self.state {
            GuardState::Armed { deadline, .. } if self.planned(*deadline) <= now => {
                let late = Nanos(now.nanos_since(self.planned(*deadline)));
                self.suspend_or_fence(now, FenceReason::Deadline { deadline: *deadline, late }, out);
            }
            GuardState::Fenced { outcome: Some(outcome), .. }
                if !outcome.is_complete() && self.retry_at <= now =>
            {
                self.fence_again(FenceReason::Incomplete, out);
            }
            _ => {}
        }
    }

    fn begin_fence(&mut self, now: BootNanos, why: FenceReason, out: &mut Vec<Action>) {
        let by = match self.state {
            GuardState::Armed { deadline, .. } => Some(deadline),
            // A stopped process could not use a grace period.
            GuardState::Suspended { .. } => None,
            // No member relies on a deadline, so PostgreSQL gets the full grace period.
            _ => Some(now.plus_nanos(self.reserve.0)),
        };
        // A fence ends every tenure known here, including one from which the guard was disarmed.
        self.ended = self.ended.max(self.highest);
        self.state = GuardState::Fenced { term: self.ended, why: why.clone(), at: now, outcome: None };
        out.push(Action::Notify(Notice::FenceStarted { why: why.clone() }));
        out.push(Action::Fence { why, by });
    }

    fn fence_again(&mut self, why: FenceReason, out: &mut Vec<Action>) {
        if let GuardState::Fenced { outcome, .. } = &mut self.state
            && why != FenceReason::Incomplete
        {
            *outcome = None;
        }
        // The next pass is not due before this one has finished, however long that takes.
        self.retry_at = BootNanos(u64::MAX);
        out.push(Action::Fence { why, by: None });
    }

    fn fence_ended(&mut self, now: BootNanos, outcome: FenceOutcome, out: &mut Vec<Action>) {
        self.sealed = if outcome.sealed { Some(true) } else { self.sealed };
        self.retry_at = now.plus_nanos(FENCE_RETRY.0);
        if let Some(asker) = self.fence_asker.take() {
            out.push(Action::Reply(asker, Reply::Fenced(outcome.clone())));
        }
        if let GuardState::Fenced { outcome: last, .. } = &mut self.state {
            let changed = last.as_ref().is_none_or(|l| {
                (l.sealed, l.left, l.uninterruptible)
                    != (outcome.sealed, outcome.left, outcome.uninterruptible)
            });
            *last = Some(outcome.clone());
            if changed {
                out.push(Action::Notify(Notice::Fenced { outcome }));
            }
        }
        out.push(Action::CheckDataDir);
    }

    fn on_data_dir_checked(
        &mut self,
        now: BootNanos,
        sealed: Option<bool>,
        found: Option<Postmaster>,
        out: &mut Vec<Action>,
    ) {
        self.sealed = sealed;
        if let Some(old) = self.postmaster
            && found != Some(old)
        {
            out.push(Action::Notify(Notice::PostmasterGone { postmaster: old, at: now }));
        }
        if let Some(new) = found
            && self.postmaster != Some(new)
        {
            out.push(Action::Notify(Notice::PostmasterSeen { postmaster: new }));
        }
        self.postmaster = found;
        let settled = matches!(&self.state, GuardState::Fenced { outcome: Some(o), .. } if o.is_complete());
        if settled && sealed == Some(false) {
            out.push(Action::Notify(Notice::SealLost));
            self.fence_again(FenceReason::SealLost, out);
        }
    }

    fn postmaster_ended(&mut self, now: BootNanos, postmaster: Postmaster, out: &mut Vec<Action>) {
        if self.postmaster == Some(postmaster) {
            self.postmaster = None;
            out.push(Action::Notify(Notice::PostmasterGone { postmaster, at: now }));
            out.push(Action::CheckDataDir);
        }
    }

    fn asked(&mut self, now: BootNanos, asker: Asker, request: Request, out: &mut Vec<Action>) {
        let reply = match request {
            Request::Hello { incarnation } => {
                self.daemon = Some((asker.client, incarnation));
                self.subscribe(asker.client, out);
                Reply::Ok
            }
            Request::Watch => {
                self.subscribe(asker.client, out);
                out.push(Action::CheckDataDir);
                Reply::Status(self.status(now))
            }
            Request::Status => Reply::Status(self.status(now)),
            Request::Arm { term, deadline, incarnation } => {
                match self.arm(now, asker.client, term, deadline, incarnation, out) {
                    Ok(()) => Reply::Ok,
                    Err(refusal) => Reply::Refused(refusal),
                }
            }
            Request::StandDown { why } => self.stand_down(why, out),
            Request::Fence { why } => {
                self.fence_asker = Some(asker);
                return self.begin_fence(now, FenceReason::Asked(cut_text(why)), out);
            }
            Request::MakeRoom if self.fence_is_open() => Reply::Refused(Refusal::FenceIncomplete),
            Request::MakeRoom => return out.push(Action::MakeRoom(asker)),
            // The daemon repeats its order with each grant until it has learned of the resumption.
            Request::Resume { .. } if matches!(self.state, GuardState::Armed { .. }) => Reply::Ok,
            Request::KeepSuspended { .. } | Request::Resume { .. } => Reply::Refused(Refusal::NotSuspended),
            Request::Retired => Reply::Refused(Refusal::SealFailed { why: "only a fence seals".to_owned() }),
            Request::Release { term } => return out.push(Action::CheckRelease(asker, term)),
        };
        out.push(Action::Reply(asker, reply));
    }

    fn subscribe(&self, client: ClientId, out: &mut Vec<Action>) {
        out.push(Action::Subscribe(client));
        if let Some(postmaster) = self.postmaster {
            out.push(Action::NotifyOne(client, Notice::PostmasterSeen { postmaster }));
        }
    }

    fn arm(
        &mut self,
        now: BootNanos,
        client: ClientId,
        term: Term,
        deadline: BootNanos,
        incarnation: Incarnation,
        out: &mut Vec<Action>,
    ) -> Result<(), Refusal> {
        let (daemon, registered) = self.daemon.ok_or(Refusal::NotCurrentDaemon)?;
        if daemon != client {
            return Err(Refusal::NotCurrentDaemon);
        }
        if registered != incarnation {
            return Err(Refusal::OtherIncarnation);
        }
        // Terms are counted per event log. Once every log is lost, a new log starts again from term 1.
        if self.terms_of != Some(incarnation) && !matches!(self.state, GuardState::Armed { .. }) {
            self.terms_of = Some(incarnation);
            (self.highest, self.ended) = (Term(0), Term(0));
        }
        if term <= self.ended {
            return Err(Refusal::TermEnded { ended: self.ended });
        }
        if self.fence_is_open() {
            return Err(Refusal::FenceIncomplete);
        }
        if term < self.highest {
            return Err(Refusal::TermLower { highest: self.highest });
        }
        let held = match self.state {
            GuardState::Armed { term: t, deadline, .. } if t == term => Some(deadline),
            _ => None,
        };
        if deadline == BootNanos(0) && held.is_some() {
            self.begin_fence(now, FenceReason::DeadlineLost, out);
            return Err(Refusal::DeadlineLost);
        }
        if deadline.0 > now.0.saturating_add(ARM_AHEAD_MAX.0) {
            return Err(Refusal::DeadlineTooFar);
        }
        if let Some(held) = held
            && deadline <= held
        {
            // A lease that was proven to last until `held` still does. Deadlines never move backwards.
            return Ok(());
        }
        if self.planned(deadline) <= now {
            return Err(Refusal::DeadlinePassed { now });
        }
        if held.is_none() {
            out.push(Action::Log(format!("armed for term {term}")));
            out.push(Action::Mark);
            out.push(Action::CheckDataDir);
        }
        self.highest = term;
        self.goes_on = false;
        self.state = GuardState::Armed { term, deadline, incarnation };
        Ok(())
    }

    fn stand_down(&mut self, why: String, out: &mut Vec<Action>) -> Reply {
        if self.fence_is_open() {
            return Reply::Refused(Refusal::FenceIncomplete);
        }
        let why = cut_text(why);
        out.push(Action::Log(format!("disarmed: {why}")));
        self.state = GuardState::StoodDown { why };
        Reply::Ok
    }

    /// A suspension counts as a fence that has not killed anything yet.
    fn fence_is_open(&self) -> bool {
        match &self.state {
            GuardState::Fenced { outcome, .. } => !outcome.as_ref().is_some_and(FenceOutcome::is_complete),
            state => matches!(state, GuardState::Suspended { .. }),
        }
    }

    fn release(&mut self, term: Term, sealed: bool, left: u32) -> Reply {
        if self.fence_is_open() {
            return Reply::Refused(Refusal::FenceIncomplete);
        }
        if term < self.highest {
            // The later tenure continues. The released tenure already ended when the later one was armed.
            self.ended = self.ended.max(term);
            return Reply::Ok;
        }
        // A completed fence for this term has proven both conditions. A read-only PostgreSQL instance may have been started
        // since.
        let fenced = matches!(self.state, GuardState::Fenced { .. });
        if !sealed {
            return Reply::Refused(Refusal::NotSealed);
        }
        if left > 0 && !fenced {
            return Reply::Refused(Refusal::ProcessesLeft { count: left });
        }
        self.ended = self.ended.max(term);
        self.highest = term;
        if !matches!(self.state, GuardState::StoodDown { .. }) {
            self.state = GuardState::Idle;
        }
        Reply::Ok
    }

    fn host_stalled(&mut self, now: BootNanos, stalled: Nanos, out: &mut Vec<Action>) {
        if !matches!(self.state, GuardState::Armed { .. }) {
            return;
        }
        if stalled >= STALL_MAX {
            self.suspend_or_fence(now, FenceReason::HostStalled { stalled }, out);
        } else {
            out.push(Action::Warn(format!(
                "the host's clocks diverged by {stalled}; continuing without a fence"
            )));
        }
    }

    fn client_gone(&mut self, client: ClientId) {
        if self.daemon_client() == Some(client) {
            self.daemon = None;
        }
    }

    fn termination(&self) -> Action {
        match &self.state {
            GuardState::Idle | GuardState::StoodDown { .. } => Action::Exit,
            _ => Action::Warn("the guard ignores SIGTERM until its daemon has disarmed it".into()),
        }
    }

    pub fn status(&self, now: BootNanos) -> Status {
        Status {
            state: self.state.clone(),
            postmaster: self.postmaster,
            sealed: self.sealed,
            ended: self.ended,
            now,
        }
    }
}

#[cfg(test)]
mod tests;
