//! L14: the guard stops a primary whose lease has ended, and kills it unless the daemon that was told of that obtains a new lease.

use super::{ARM_AHEAD_MAX, Machine, STALL_MAX};
use crate::facts::{Action, Input};
use crate::protocol::{FenceReason, GuardState, Notice, Refusal, Reply, Request};
use pgfo_events::prelude::*;
use pgfo_replay::BootNanos;

impl Machine {
    /// Half of the remaining reserve is for stopping the processes. The other half is for the fence, if that fails.
    pub(super) fn suspend_or_fence(&mut self, now: BootNanos, why: FenceReason, out: &mut Vec<Action>) {
        // Data that is sealed already belongs to a standby or to a switchover, and must never be unsealed.
        let is_primary = self.postmaster.is_some() && self.sealed == Some(false) && !self.goes_on;
        match self.state {
            GuardState::Armed { term, deadline, incarnation }
                if is_primary && now < deadline && self.daemon.is_some_and(|(_, of)| of == incarnation) =>
            {
                let left = deadline.nanos_since(now).min(self.reserve.0);
                self.state = GuardState::Suspended { term, why, since: now, until: now.plus_nanos(left) };
                out.push(Action::Stop(now.plus_nanos(left / 2)));
            }
            _ => self.begin_fence(now, why, out),
        }
    }

    /// Processes an input during a suspension. Returns the input if the other rules apply to it too.
    pub(super) fn step_suspended(
        &mut self,
        now: BootNanos,
        input: Input,
        out: &mut Vec<Action>,
    ) -> Option<Input> {
        let GuardState::Suspended { term, why, since, until } = &self.state else { return Some(input) };
        let (term, why, since) = (*term, why.clone(), *since);
        let is_over = now >= *until && input != Input::Stopped;
        if let Some(doubt) = self.doubt(&input).or(is_over.then_some("its time limit has passed")) {
            out.push(Action::Warn(format!("the suspension ends in a fence: {doubt}")));
            self.begin_fence(now, why, out);
            return Some(input);
        }
        match input {
            Input::Stopped => {
                out.push(Action::Notify(Notice::Suspended { term, since, why: why.clone() }));
                // A daemon that does not answer could not learn of a successor either.
                self.state =
                    GuardState::Suspended { term, why, since, until: now.plus_nanos(self.reserve.0) };
            }
            Input::Unsealed(deadline) => out.push(Action::Continue { by: self.planned(deadline), deadline }),
            Input::Continued(deadline) => {
                self.sealed = Some(false);
                self.state =
                    GuardState::Armed { term, deadline, incarnation: self.terms_of.unwrap_or_default() };
                out.push(Action::Notify(Notice::Resumed { term, since }));
            }
            Input::Asked(_, Request::Status | Request::Watch | Request::Fence { .. }) => return Some(input),
            Input::Asked(asker, request) => {
                let latest = now.plus_nanos(ARM_AHEAD_MAX.0);
                let refusal = match request {
                    _ if self.daemon_client() != Some(asker.client) => Some(Refusal::Suspended),
                    Request::KeepSuspended { until } => {
                        self.state = GuardState::Suspended { term, why, since, until: until.min(latest) };
                        None
                    }
                    Request::Resume { since: named, .. } if named != since => Some(Refusal::NotSuspended),
                    Request::Resume { deadline, .. } if deadline > latest => Some(Refusal::DeadlineTooFar),
                    Request::Resume { deadline, .. } if self.planned(deadline) <= now => {
                        Some(Refusal::DeadlinePassed { now })
                    }
                    Request::Resume { deadline, .. } => {
                        out.push(Action::Unseal { by: self.planned(deadline), deadline });
                        None
                    }
                    _ => Some(Refusal::Suspended),
                };
                out.push(Action::Reply(asker, refusal.map_or(Reply::Ok, Reply::Refused)));
            }
            _ => return Some(input),
        }
        None
    }

    /// Returns why an input rules out a resumption.
    fn doubt<'a>(&self, input: &'a Input) -> Option<&'a str> {
        Some(match input {
            Input::SuspensionFailed(why) => why,
            Input::PostmasterEnded(_) => "the postmaster has exited",
            Input::DataDirChecked { postmaster, .. } if *postmaster != self.postmaster => {
                "another postmaster has started"
            }
            Input::ClientGone(client) if self.daemon_client() == Some(*client) => {
                "the daemon has disconnected"
            }
            Input::Asked(_, Request::Hello { .. }) => "another daemon has connected",
            Input::HostStalled(stalled) if *stalled >= STALL_MAX => "the host was stalled",
            Input::TerminationAsked => "the guard was asked to exit",
            _ => return None,
        })
    }
}
