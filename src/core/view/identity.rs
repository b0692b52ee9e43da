//! The identity of the locally answering PostgreSQL instance (I1), and the facts that are withheld about an instance that was
//! not verified to be the one that would be fenced (I2). The actor checks each instance before it reports that instance's first
//! answer, so the absence of a report means that the check found no problem.

use super::MemberView;
use crate::{Change, Plant, planted};
use pgfo_events::{
    FenceOutcome, MemberId, Observation, PostgresIdentity, ProbeFailure, ProbeReport, Unelectable, Verdict,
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
        let primary = self.primary()?;
        let unidentified = match primary == self.me() {
            true => self.is_unidentified(),
            false => self.heartbeat(primary)?.electable == Err(Unelectable::PostgresNotShown),
        };
        (unidentified && !planted(Plant::EmptyScanTellsAll)).then_some(primary)
    }

    /// Returns whether the unidentified instance was one that a fence can find, and its port now refuses connections. A fence
    /// can then scan for its remaining processes.
    pub fn unidentified_is_gone(&self) -> bool {
        let refused = self.local.report == Some(ProbeReport::Failed(ProbeFailure::Refused));
        self.is_unidentified() && self.sees_its_postgres() && refused
    }

    pub(super) fn identify(&mut self, observation: &Observation) {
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
            } if self.applies(Change::RefusedProbeClearsUnknownIdentity)
                && *target == self.me()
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
