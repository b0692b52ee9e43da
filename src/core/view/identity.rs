//! The identity of the locally answering PostgreSQL instance (I1), and the facts that are withheld about an instance that was
//! not verified to be the one that would be fenced (I2). The actor checks each instance before it reports that instance's first
//! answer, so the absence of a report means that the check found no problem.

use super::MemberView;
use crate::{Change, Plant, planted};
use pgfo_events::{
    FenceOutcome, MemberId, Message, Observation, OperatorRequest, PostgresIdentity, ProbeFailure,
    ProbeReport, RequestEnvelope, Term, Unelectable, Verdict,
};

impl MemberView {
    /// Returns the identity of the locally answering PostgreSQL instance, if it was not verified to be the instance that would
    /// be fenced.
    pub fn unidentified(&self) -> Option<&PostgresIdentity> {
        self.instance.unidentified.as_ref().filter(|_| !planted(Plant::StrangerLeads))
    }

    /// I2: returns whether the local instance is unidentified. The member then does not act as the primary, run for election,
    /// or report a position.
    pub fn is_unidentified(&self) -> bool {
        self.unidentified().is_some()
    }

    /// L7: returns whether a fence left nothing that could write.
    pub fn is_complete(&self, outcome: &FenceOutcome) -> bool {
        outcome.nothing_left && (outcome.sealed || !self.leases()) && self.sees_its_postgres()
    }

    /// I2: an empty scan proves nothing about a PostgreSQL instance that no scan can find.
    pub fn sees_its_postgres(&self) -> bool {
        let hidden = matches!(self.instance.unidentified, Some(PostgresIdentity::OutOfSight { .. }));
        !hidden || planted(Plant::EmptyScanTellsAll)
    }

    /// Returns the announced primary, if its daemon reports that it could not fence the instance that answers there. The lease
    /// may have expired while that instance merely hangs, so no other member is elected as long as the daemon reports this.
    pub fn unidentified_primary(&self) -> Option<MemberId> {
        if planted(Plant::EmptyScanTellsAll) {
            return None;
        }
        let primary = self.primary()?;
        if primary == self.me() {
            return self.is_unidentified().then_some(primary);
        }
        let Some(heartbeat) = self.heartbeat(primary) else { return self.lost_unidentified_primary() };
        // A member that does not hear the primary may pass on a confirmation that a live instance has disproved.
        let is_alive = heartbeat.postgres.is_some_and(|postgres| postgres.alive);
        let may_write = is_alive || !self.is_confirmed_gone();
        (heartbeat.electable == Err(Unelectable::PostgresNotShown) && may_write).then_some(primary)
    }

    /// Returns whether the operator has confirmed to this or a reachable member that the primary's instance is gone.
    fn is_confirmed_gone(&self) -> bool {
        let term = self.announced_term();
        let mut heard = self.settings.others().filter_map(|member| self.heartbeat(member));
        let is_passed_on = heard.any(|heartbeat| heartbeat.extensions.confirmed_gone == term);
        self.confirmed_gone() == term || is_passed_on && self.applies(Change::UnidentifiedPrimaryIsRemembered)
    }

    /// Returns the announced primary, if it was unidentified when its heartbeats stopped. No guard ends its writes, and an isolated
    /// host looks like a lost one. Only the operator can tell them apart, by a confirmation, a removal or a takeover.
    fn lost_unidentified_primary(&self) -> Option<MemberId> {
        if planted(Plant::UnidentifiedPrimaryForgotten) {
            return None;
        }
        let winner =
            self.announced().filter(|winner| self.primary_status.unidentified_in == Some(winner.term))?;
        let is_over =
            self.voting.released >= winner.term || self.has_left(winner.primary) || self.is_taking_over();
        (self.heartbeat(winner.primary).is_none() && self.leases() && !is_over).then_some(winner.primary)
    }

    /// Returns whether the unidentified instance was one that a fence can find, and its port now refuses connections. A fence
    /// can then scan for its remaining processes.
    pub fn unidentified_is_gone(&self) -> bool {
        let refused = self.local.report == Some(ProbeReport::Failed(ProbeFailure::Refused));
        self.is_unidentified() && self.sees_its_postgres() && refused
    }

    /// Returns the term for this member's heartbeats, which pass the operator's confirmation on to the other voters.
    pub(crate) fn confirmed_gone(&self) -> Term {
        self.primary_status.confirmed_gone.filter(|term| *term == self.announced_term()).unwrap_or_default()
    }

    fn remember_primary(&mut self, observation: &Observation) {
        let term = self.announced_term();
        if let Observation::MessageReceived { from, message: Message::Heartbeat(heartbeat), .. } = observation
        {
            if self.primary() == Some(*from) {
                let is_unidentified = heartbeat.electable == Err(Unelectable::PostgresNotShown);
                self.primary_status.unidentified_in = is_unidentified.then_some(term);
                if !is_unidentified || heartbeat.postgres.is_some_and(|postgres| postgres.alive) {
                    self.primary_status.confirmed_gone = None;
                }
            } else if heartbeat.extensions.confirmed_gone == term {
                self.primary_status.unidentified_in = None;
            }
        } else if self.request_in(observation).is_some_and(|request| self.confirms_gone(&request)) {
            self.primary_status.unidentified_in = None;
            self.primary_status.confirmed_gone = Some(term);
        }
    }

    fn confirms_gone(&self, request: &RequestEnvelope) -> bool {
        let is_confirmed = match request.command {
            OperatorRequest::AdoptConfirmed { .. } => true,
            OperatorRequest::AdoptWithLoss { confirmed, .. } | OperatorRequest::Resume { confirmed } => {
                confirmed
            }
            // The command has required the confirmation.
            OperatorRequest::ReplaceHistory | OperatorRequest::ForceWithLoss { list: None, .. } => {
                self.lost_unidentified_primary().is_some()
            }
            _ => false,
        };
        is_confirmed && self.primary().is_some_and(|primary| primary != self.me())
    }

    pub(super) fn identify(&mut self, observation: &Observation) {
        if self.applies(Change::UnidentifiedPrimaryIsRemembered) {
            self.remember_primary(observation);
        }
        match observation {
            Observation::PostgresIdentified { identity, .. } => {
                let before = self.instance.unidentified.take();
                self.instance.unidentified = Some(identity.clone()).filter(|i| *i != PostgresIdentity::Own);
                if before.is_some() && self.instance.unidentified.is_none() {
                    self.instance.shown_at = self.now;
                }
            }
            // The postmaster that could not be inspected has exited. That says nothing about the next postmaster.
            Observation::PostmasterGone { .. }
                if matches!(self.instance.unidentified, Some(PostgresIdentity::Unknown { .. })) =>
            {
                self.instance.unidentified = None;
            }
            // The failed identification can be reported after the postmaster's end. The announced primary keeps it until it is fenced.
            Observation::ProbeCompleted {
                target,
                report: ProbeReport::Failed(ProbeFailure::Refused),
                ..
            } if *target == self.me()
                && matches!(self.instance.unidentified, Some(PostgresIdentity::Unknown { .. }))
                && (self.primary() != Some(self.me())
                    || self.primary_status.verdict == Verdict::ConfirmedDown) =>
            {
                self.instance.unidentified = None;
            }
            // The actor stops a visible unidentified instance in the directory where it runs, and checks whether any instance
            // still answers.
            Observation::FenceCompleted(outcome) if self.is_complete(outcome) => {
                self.instance.unidentified = None;
            }
            _ => {}
        }
    }
}
