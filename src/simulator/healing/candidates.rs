//! Determines which members could be elected without an operator, from the WAL that they really have.

use crate::fault::{Fault, TimedFault};
use crate::node::Node;
use crate::postgres::{BranchId, Fit, Postgres, Process};
use crate::world::World;
use pgfo_core::MemberView;
use pgfo_events::{Announcement, Lsn, MemberId, Position, SyncState};

/// The members that are present, and the newest records in their logs.
pub(crate) struct Electorate<'w> {
    world: &'w World,
    /// The log with the newest roster.
    pub(crate) log: &'w MemberView,
    pub(crate) winner: Option<&'w Announcement>,
    /// The synchronous state, if quorum commit is in force.
    pub(crate) state: Option<&'w SyncState>,
}

/// Returns whether the configuration lets a member be promoted automatically.
pub(crate) fn may_be_promoted(node: &Node) -> bool {
    let is_passive = node.kept.as_ref().is_some_and(|it| it.is_passive(&it.members[usize::from(node.id.0)]));
    node.postgres.is_some() && node.settings.automatic && node.settings.priority > 0 && !is_passive
}

impl<'w> Electorate<'w> {
    /// Returns `None` if no daemon runs.
    pub(crate) fn of(world: &'w World) -> Option<Self> {
        let logs = || world.nodes.iter().filter_map(Node::view);
        let newest = logs().max_by_key(|log| (log.quorum_commit.version(), log.announced_term()))?;
        Some(Self {
            world,
            log: logs().max_by_key(|log| log.membership.roster.number)?,
            winner: logs().filter_map(MemberView::announced).max_by_key(|winner| winner.term),
            state: newest.binding_sync_state().map(AsRef::as_ref),
        })
    }

    /// M1: returns whether a member has lost its log or was added again, and its log is not registered yet.
    pub(crate) fn is_unregistered(&self, node: &Node) -> bool {
        let adds = |timed: &TimedFault| matches!(timed.fault, Fault::Remove { member, back: true, .. } if member == node.id);
        let is_new =
            self.world.past.of(node.id).log_lost_at.is_some() || self.world.scenario.faults.iter().any(adds);
        is_new && !node.is_on_roster(self.log)
    }

    /// Returns whether the voters that satisfy `counts` are a majority. During a change, both lists need one (M6).
    pub(crate) fn is_majority(&self, counts: impl Fn(&Node) -> bool) -> bool {
        let settings = &self.log.settings;
        let voters: Vec<MemberId> = settings.ids().filter(|it| settings.votes(*it)).collect();
        [&voters, self.log.listed_before()].iter().all(|list| {
            list.is_empty() || list.iter().filter(|it| counts(self.world.node(**it))).count() > list.len() / 2
        })
    }

    /// Returns whether a member takes part in elections. After the faults, every host with power has to start its processes.
    pub(crate) fn is_present(&self, node: &Node) -> bool {
        let runs =
            || node.daemon.is_some() && node.postgres.as_ref().is_none_or(|p| p.process == Process::Up);
        node.powered && (self.world.healed || runs()) && !self.log.has_left(node.id)
    }

    /// Returns whether a member is present, and its position is evidence.
    pub(crate) fn is_reliable(&self, node: &Node) -> bool {
        self.is_present(node)
            && self.world.past.of(node.id).knows_its_data()
            && !self.is_unregistered(node)
            && !self.awaits_copy(node)
    }

    /// Returns the member that has every acknowledged commit, unless its disks were impaired.
    pub(crate) fn holder(&self) -> Option<&'w Node> {
        let primary = self.state.map(|it| it.primary).or(self.winner.map(|it| it.primary))?;
        Some(self.world.node(primary))
    }

    /// Q5: returns whether the holder's WAL has a hole, and a voter that may have the missing WAL is away or cannot report it (M1).
    pub(crate) fn awaits_copy(&self, node: &Node) -> bool {
        let is_away = |member: &MemberId| {
            let copy = self.world.node(*member);
            !self.is_present(copy) || copy.id != node.id && self.is_unregistered(copy)
        };
        node.postgres.as_ref().is_some_and(|p| p.damage.is_some())
            && self.state.is_some_and(|state| {
                state.primary == node.id
                    && (state.rule.standbys().iter().any(is_away)
                        || state.rule == pgfo_events::SyncRule::ALONE
                            && self
                                .world
                                .scenario
                                .ids()
                                .any(|it| self.log.settings.votes(it) && is_away(&it)))
            })
    }

    /// Returns where a member would be promoted, if its data allows its election. The configuration may still forbid it.
    pub(crate) fn complete_at(&self, node: &Node) -> Option<(BranchId, Lsn)> {
        let p = node.postgres.as_ref().filter(|_| self.is_reliable(node))?;
        if self.holder()?.id == node.id {
            return Some((p.branch, p.lsn));
        }
        match self.state {
            Some(state) => Some((p.branch, self.proven_end(state, node)?)),
            None => (self.world.past.branch_of(self.winner?) == Some(p.branch)).then_some((p.branch, p.lsn)),
        }
    }

    /// Returns whether a member is further behind the last primary than `failover.lag_max` allows.
    pub(crate) fn lags(&self, node: &Node) -> bool {
        let ends = self.holder().and_then(|it| it.postgres.as_ref()).zip(node.postgres.as_ref());
        // A restore does not take back the commits that the primary has acknowledged.
        let reached = |p: &Postgres| p.lsn.max(self.world.past.written_on(p.branch).unwrap_or_default());
        let behind = ends.map_or(0, |(theirs, own)| reached(theirs).bytes_since(own.lsn));
        self.state.is_none() && node.settings.lag_bytes_max.is_some_and(|max| behind > max)
    }

    /// Q3: returns the position that a candidate reaches by fetching, if the members that it cannot compare are too few to have
    /// confirmed a commit by themselves.
    fn proven_end(&self, state: &SyncState, candidate: &Node) -> Option<Lsn> {
        let own = self.position(candidate)?;
        let is_obtainable = |source: &Node, theirs: Position| {
            theirs.lineage == own.lineage
                && (source.store.is_none() || self.world.fetchable(candidate.id, source.id).is_some())
        };
        let covered = |member: MemberId| {
            let source = self.world.node(member);
            self.position(source).filter(|theirs| *theirs <= own || is_obtainable(source, *theirs))
        };
        let end = self.world.scenario.ids().filter_map(covered).fold(own, Position::max);
        let unknown = state.rule.standbys().iter().filter(|it| covered(**it).is_none()).count();
        let is_proven = state.rule == pgfo_events::SyncRule::Blocked
            || covered(state.primary).is_some()
            || unknown < usize::from(state.rule.count());
        (is_proven && self.has_floor(state, candidate.postgres.as_ref()?, end)).then_some(end.lsn)
    }

    /// Returns whether the WAL up to `end` contains the position at which the last winner was to be promoted.
    fn has_floor(&self, state: &SyncState, p: &Postgres, end: Position) -> bool {
        let Some(floor) = state.floor else { return true };
        let left_early = self.world.histories.get(p.branch).parent.is_some_and(|(parent, fork)| {
            self.world.past.lineage_of(parent) == Some(floor.lineage) && fork < floor.lsn
        });
        end >= floor && !left_early
    }

    /// Returns the end of a member's WAL, if that is on an announced timeline.
    fn position(&self, node: &Node) -> Option<Position> {
        match (&node.store, &node.postgres) {
            _ if !self.is_reliable(node) => None,
            (Some(store), _) => store.wal.map(|wal| wal.end),
            (_, Some(p)) => Some(Position { lineage: self.world.past.lineage_of(p.branch)?, lsn: p.lsn }),
            _ => None,
        }
    }

    /// Returns whether a member could stream from a primary at `place`, and would count as a copy.
    pub(crate) fn can_confirm(&self, node: &Node, (branch, lsn): (BranchId, Lsn)) -> bool {
        let stores = node.store.as_ref().is_some_and(|store| store.keeps_up(self.world.now()));
        let follows = |p: &Postgres| self.world.histories.fit(p.branch, p.lsn, branch, lsn) == Fit::Streams;
        self.is_reliable(node)
            && self.log.settings.votes(node.id)
            && !node.settings.extensions.nosync
            && (stores || node.postgres.as_ref().is_some_and(follows))
    }
}
