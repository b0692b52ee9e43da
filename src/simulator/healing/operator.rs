//! Simulates an operator who follows the advice of `pgfo status` after a cluster has not healed by itself (V8).

use super::stranded;
use crate::SimNanos;
use crate::fact::Fact;
use crate::fault::{Fault, TimedFault};
use crate::node::Node;
use crate::world::World;
use pgfo_core::Adoptable;
use pgfo_core::Nanos;
use pgfo_core::instances::{divergence_of, has_diverged};
use pgfo_events::{Decision, Event, MemberId, NoElection, OperatorRequest, Record};

/// `pgfo adopt` repeats its request for this long.
const ADOPT_TIMEOUT: Nanos = Nanos::from_millis(60_000);

/// The adoption that the operator's command is waiting for, and the end of that wait.
pub(crate) type Running = Option<(Adoptable, SimNanos)>;

impl World {
    /// Takes the step that the status advises now. Returns false if the cluster needs no further step.
    pub(crate) fn follow_advice(&mut self, running: &mut Running) -> bool {
        // The operator may look at any member.
        let views = || self.nodes.iter().filter_map(Node::view).filter(|view| !view.has_left(view.me()));
        let Some(view) = views().cycle().nth(usize::from(self.scenario.seed.to_le_bytes()[0])) else {
            return true;
        };
        let at = view.me();
        if view.holds_planned_pause() && view.primary().is_some_and(|it| view.reaches(it)) {
            self.asked(at, OperatorRequest::Resume { confirmed: false });
            return true;
        }
        if let Some(primary) = view.primary().filter(|it| self.writers() == [*it]) {
            return self.rejoin_standbys(primary);
        }
        if view.before_rosters() && self.nodes.iter().any(|it| it.powered && it.kept != self.node(at).kept) {
            self.copy_member_list();
            return true;
        }
        let needs_all = !view.hears_quorum() || view.announced().is_none();
        if let Some(lost) = self.scenario.stays_down.filter(|_| needs_all) {
            self.scenario.stays_down = None;
            self.boot_host(lost);
        } else if let Some((advice, _)) = running.filter(|(_, until)| self.now() < *until) {
            self.adopt(at, advice);
        } else if let Some(advice) =
            view.adoptable(view.sync_members_needed().is_some() || self.lacks_proof())
        {
            *running = Some((advice, self.now().plus(ADOPT_TIMEOUT)));
            self.adopt(at, advice);
        }
        true
    }

    /// M6: copies the newest member list to the other hosts and restarts their daemons, as the refusal of `pgfo adopt` says.
    fn copy_member_list(&mut self) {
        let lists = self.nodes.iter().filter_map(|node| node.kept.clone());
        let newest = lists.max_by_key(|list| (list.edition, list.voters_before.is_empty()));
        for id in self.scenario.ids() {
            if self.node(id).powered && self.node(id).kept != newest {
                self.crash_daemon(id);
                self.node_mut(id).kept.clone_from(&newest);
                self.daemon_returns(id, self.now().plus(Nanos::from_millis(100)));
            }
        }
    }

    /// Returns whether the last election of some member failed because it could not prove that member complete.
    fn lacks_proof(&self) -> bool {
        let outcome = |record: &Record| match &record.event {
            Event::Decided(Decision::ElectionAbandoned { why, .. }) => {
                Some(matches!(why, NoElection::MayLackCommits { .. }))
            }
            Event::Decided(Decision::PrimaryAnnounced(_) | Decision::AnnouncementAdopted(_)) => Some(false),
            _ => None,
        };
        self.nodes.iter().any(|node| node.log.records.iter().rev().find_map(outcome) == Some(true))
    }

    fn adopt(&mut self, at: MemberId, advice: Adoptable) {
        let member = advice.member;
        self.past.was_warned |= advice.is_unverified;
        let at = if advice.replaces_history { member } else { at };
        let (fault, request) = match (advice.may_lose_commits, advice.ends_pause) {
            (true, _) if advice.replaces_history => (
                Fault::ReplaceHistory { member },
                OperatorRequest::ForceWithLoss { list: None, replace_history: true },
            ),
            _ if advice.replaces_history => {
                (Fault::ReplaceHistory { member }, OperatorRequest::ReplaceHistory)
            }
            (true, confirmed) => {
                (Fault::AdoptWithLoss { at, member }, OperatorRequest::AdoptWithLoss { member, confirmed })
            }
            (false, true) => (Fault::AdoptVouched { at, member }, OperatorRequest::AdoptConfirmed { member }),
            (false, false) => (Fault::Adopt { at, member }, OperatorRequest::Adopt { member }),
        };
        self.log_line(|_| format!("-- the operator follows the advice to adopt m{}", member.0));
        self.fact(Fact::FaultBegan(TimedFault { at_ms: self.now().0 / 1_000_000, fault }));
        self.asked(at, request);
    }

    /// Runs `pgfo rejoin` for each member that the status reports as diverged. Returns whether any member does not stream.
    fn rejoin_standbys(&mut self, primary: MemberId) -> bool {
        let members: Vec<MemberId> = stranded(self, primary).map(|node| node.id).collect();
        (self.scenario.rejoins, self.scenario.rebuild_ms) = (true, Some(0));
        for id in &members {
            if self
                .node(*id)
                .view()
                .is_some_and(|view| divergence_of(view, *id).is_some() || has_diverged(view, *id))
            {
                self.plan_rebuild(*id);
            }
        }
        !members.is_empty()
    }
}
