//! M11: points the local standby at its configured upstream while that upstream follows the primary, and otherwise at the
//! primary. The machine reads only its own state and the view. It also repoints a standby that has missed a failover.

use crate::instances::{has_diverged, postgres_of};
use crate::{BootNanos, MemberView, Nanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, MemberId, Observation, RepointOutcome, Verdict};
use serde::{Deserialize, Serialize};

/// A choice must last this long, so that transient states are ignored. This is also the delay before a retry.
const SETTLES: Nanos = Nanos::from_millis(2_000);
/// The delay before the next order if the standby already had the right settings. Its upstream is then unavailable, or has an
/// address that the probe does not recognize.
const UNCHANGED_RETRY: Nanos = Nanos::from_millis(60_000);

/// The member that the standby should stream from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Choice {
    upstream: MemberId,
    /// The earliest time for the next order.
    due_at: BootNanos,
}

/// The state of cascading replication in this process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Repoint {
    /// The configured upstream of each member, in membership order.
    upstreams: Vec<Option<MemberId>>,
    choice: Option<Choice>,
    /// Until when to wait for the outcome of an order to follow or to repoint. An operation that is aborted reports none.
    pending_until: Option<BootNanos>,
}

impl Repoint {
    pub(super) fn observe(&mut self, view: &MemberView, observation: &Observation) {
        match observation {
            Observation::StandbyConfigured(standby) => self.upstreams.clone_from(&standby.upstreams),
            Observation::HeartbeatDue { .. } => {
                let before = self.choice;
                self.choice = self.choose(view).map(|upstream| {
                    let continued = before.filter(|choice| choice.upstream == upstream);
                    continued.unwrap_or(Choice { upstream, due_at: view.after(SETTLES) })
                });
            }
            Observation::RepointCompleted { upstream, outcome } => {
                self.pending_until = None;
                if let Some(choice) = self.choice.as_mut().filter(|choice| choice.upstream == *upstream) {
                    let unchanged = *outcome == RepointOutcome::Unchanged;
                    choice.due_at = view.after(if unchanged { UNCHANGED_RETRY } else { SETTLES });
                }
            }
            Observation::FollowCompleted { .. } | Observation::PostmasterGone { .. } => {
                (self.pending_until, self.choice) = (None, None);
            }
            _ => {}
        }
    }

    pub(super) fn apply(&mut self, view: &MemberView, decision: &Decision) {
        if matches!(decision, Decision::FollowOrdered { .. } | Decision::RepointOrdered { .. })
            && (self.upstream_of(view.me()).is_some() || self.choice.is_some())
        {
            self.pending_until = Some(view.after(Nanos(2 * view.settings.follow_timeout.0)));
        }
    }

    pub(super) fn decide(&self, view: &MemberView, observation: &Observation, out: &mut Vec<Event>) {
        if matches!(observation, Observation::HeartbeatDue { .. })
            && let Some(Choice { upstream, due_at }) = self.choice
            && view.sender() != Some(upstream)
            && view.now >= due_at.max(self.pending_until.unwrap_or_default())
        {
            out.push(Event::Decided(Decision::RepointOrdered { term: view.announced_term(), upstream }));
        }
    }

    /// Returns the member that the standby should stream from, or `None` if the standby must be left alone.
    fn choose(&self, view: &MemberView) -> Option<MemberId> {
        // A standby that missed a failover may stream from the former primary. Q1: behind any standby, its confirmations do not count.
        let may_confirm =
            view.sync_state().is_some() && view.votes(view.me()) && !view.settings.extensions.nosync;
        let was_primary = |sender: MemberId| {
            let is_configured = !self.upstreams.is_empty();
            is_configured && view.winners.history.iter().any(|winner| winner.primary == sender)
        };
        let strays =
            view.sender().is_some_and(|it| Some(it) != view.primary() && (may_confirm || was_primary(it)));
        let configured = self.upstream_of(view.me()).or_else(|| view.primary().filter(|_| strays))?;
        let winner = view.announced().filter(|winner| winner.primary != view.me())?;
        let calm = view.primary_status.verdict == Verdict::Reachable
            && view.pauses.paused.is_none()
            && view.pauses.planned_pause.is_none();
        // E2: only an order to follow a winner ends a freeze.
        let unfrozen = view.voting.freeze.is_none() || planted(Plant::RepointsFrozen);
        // E3: the local data must be on the elected primary's timeline history.
        let fits = view.answer().is_some_and(|answer| answer.in_recovery)
            && !view.diverged()
            && view.lineage() == Some(winner.lineage);
        let follows = postgres_of(view, configured).is_some_and(|p| {
            p.alive
                && p.in_recovery == Some(true)
                && p.streaming
                && p.timeline == Some(winner.lineage.timeline)
        });
        let usable = follows && !has_diverged(view, configured) && !self.is_in_cycle(view.me());
        // Q7: a standby that commits wait for stays with the primary.
        let usable = usable && !view.is_synchronous(view.me()) && !view.is_needed_for_commits();
        (calm && unfrozen && fits).then_some(if usable { configured } else { winner.primary })
    }

    fn upstream_of(&self, member: MemberId) -> Option<MemberId> {
        self.upstreams.get(usize::from(member.0)).copied().flatten()
    }

    /// Returns whether the upstream settings lead back to the member, so that no standby on the way would receive WAL.
    fn is_in_cycle(&self, member: MemberId) -> bool {
        let chain = core::iter::successors(self.upstream_of(member), |above| self.upstream_of(*above));
        chain.take(self.upstreams.len()).any(|above| above == member)
    }
}
