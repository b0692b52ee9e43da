//! Decides when the cluster owes its clients commits, and measures the outages in that time. This module is pure.
//!
//! The bound applies while a majority and a complete copy of the acknowledged commits are reachable, and under `strict` enough
//! members to confirm. That is inferred from the injected faults and from what the clients saw, never from pgfo's own reports. If
//! the condition may be false, it counts as false.

use super::history::Commit;
use super::kinds::{Fault, Kind, Roles, has};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The bound is this time or [`LEASES`] leases, whichever is longer.
const BOUND_MIN: Duration = Duration::from_secs(30);
const LEASES: u32 = 5;
/// The time to fetch and replay the benchmark's own WAL, which is at most 150 MB in a round.
const REPLAY_ALLOWANCE: Duration = Duration::from_secs(15);

/// Returns the longest outage that is allowed.
pub(super) fn bound(lease: Duration) -> Duration {
    BOUND_MIN.max(lease * LEASES) + REPLAY_ALLOWANCE
}

/// The cluster's settings for quorum commit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quorum {
    /// The number of members that hold WAL. They come first in the cluster.
    pub(super) holders: usize,
    pub(super) standbys: usize,
    pub(super) is_strict: bool,
}

/// What is known about the copies of the commits in a round, which began with a healthy cluster.
#[derive(Debug)]
pub(super) struct Copies {
    /// The roles at the beginning of the round.
    roles: Roles,
    quorum: Quorum,
    active: Vec<Fault>,
    may_have_election: bool,
    may_be_paused: bool,
    may_change_policy: bool,
    /// The members that may have the only copy of a commit, or the only data on the newest timeline.
    needed: BTreeSet<usize>,
    /// The members whose data was restored or is rebuilt.
    replaced: BTreeSet<usize>,
}

impl Copies {
    pub(super) const fn new(roles: Roles, quorum: Quorum) -> Self {
        Self {
            roles,
            quorum,
            active: Vec::new(),
            may_have_election: false,
            may_be_paused: false,
            may_change_policy: false,
            needed: BTreeSet::new(),
            replaced: BTreeSet::new(),
        }
    }

    /// Records the faults that are active from now on.
    pub(super) fn update(&mut self, active: &[Fault]) {
        let primary = self.roles.primary;
        self.active = active.to_vec();
        for fault in active {
            match fault.kind {
                Kind::Switchover | Kind::Adopt => self.may_have_election = true,
                // During a pause, only the primary counts as complete. A restart pauses the cluster.
                Kind::Pause | Kind::Restart => self.may_be_paused = true,
                // The standby goes on confirming commits that it cannot replay.
                Kind::WalDamaged => _ = self.needed.insert(primary),
                Kind::LargePacketsLost => {
                    self.may_have_election |= [fault.member, fault.peer].contains(&primary)
                }
                Kind::PolicyChanged => self.may_change_policy = true,
                Kind::Rebuild => _ = self.replaced.insert(fault.member),
                Kind::PostmasterKilled | Kind::ProcessCrashed | Kind::ReplicationFrozen => {
                    self.may_have_election |= fault.member == primary;
                }
                _ => {}
            }
        }
        self.may_have_election |= !self.has_copy(primary);
        let is_untouched = |member: &usize| !has(active, *member, |_| true);
        let is_confirmed = self.confirming(primary).any(|member| is_untouched(&member));
        let may_be_alone = self.may_have_one_copy() && self.has_majority(primary) && !is_confirmed;
        if may_be_alone || self.may_be_paused || self.may_have_election && self.has_copy(primary) {
            self.needed.insert(primary);
        }
        if self.may_have_election {
            let standbys =
                (0..self.roles.data).filter(|member| *member != primary && self.has_majority(*member));
            self.needed.extend(standbys.collect::<Vec<_>>());
        }
    }

    /// Records an acknowledgement. It may show an election or a stall that no injected fault explains.
    fn observe(&mut self, commit: Commit) {
        self.may_have_election |= commit.member != self.roles.primary;
        if commit.member != self.roles.primary || commit.has_one_copy && self.may_have_one_copy() {
            self.needed.insert(commit.member);
        }
    }

    /// Returns whether every acknowledged commit survives the restore of a backup on `member`.
    pub(super) fn can_spare(&self, member: usize) -> bool {
        let is_other_restore = |fault: &Fault| fault.kind == Kind::DataRestored && fault.member != member;
        !self.needed.contains(&member)
            && self.replaced.is_empty()
            && !self.active.iter().any(is_other_restore)
    }

    /// Records the restore of a backup on `member`.
    pub(super) fn restore(&mut self, member: usize) {
        self.replaced.insert(member);
    }

    /// Returns the members whose data was restored or is rebuilt.
    pub(super) fn replaced(&self) -> Vec<usize> {
        self.replaced.iter().copied().collect()
    }

    /// Records that the cluster is not paused.
    pub(super) const fn resume(&mut self) {
        self.may_be_paused = false;
    }

    /// Returns whether the bound applies.
    fn must_commit(&self) -> bool {
        let Quorum { holders, standbys, is_strict } = self.quorum;
        let primary = self.roles.primary;
        let candidates: Vec<usize> = (0..self.roles.data).filter(|member| self.has_copy(*member)).collect();
        // Without the primary, any other member may have the only copy of its last commit.
        let reaches_all = |candidate: usize| {
            let mut others = (0..holders).filter(|member| *member != primary);
            others.all(|member| self.has_copy(member) && self.are_linked(candidate, member))
        };
        let can_commit = |candidate: &usize| {
            let may_wait = is_strict || self.may_change_policy;
            (self.has_copy(primary) || reaches_all(*candidate))
                && (!may_wait || self.confirming(*candidate).count() >= standbys.min(holders - 1))
        };
        let may_wait_for_operator = self.may_be_paused && self.may_have_election;
        // Whether a link that loses large packets still carries votes and WAL is unknown, and a second fault may depend on it.
        let is_in_doubt =
            self.active.len() > 1 && self.active.iter().any(|fault| fault.kind == Kind::LargePacketsLost);
        !may_wait_for_operator
            && !is_in_doubt
            && self.needed.iter().all(|member| self.has_copy(*member))
            && !candidates.is_empty()
            && candidates.iter().all(can_commit)
    }

    const fn may_have_one_copy(&self) -> bool {
        !self.quorum.is_strict || self.may_change_policy
    }

    fn are_linked(&self, one: usize, other: usize) -> bool {
        let votes = |member| !has(&self.active, member, Kind::ends_lease);
        votes(one)
            && votes(other)
            && (one == other || !self.active.iter().any(|fault| fault.cuts(one, other)))
    }

    fn has_majority(&self, member: usize) -> bool {
        (0..self.roles.members).filter(|other| self.are_linked(member, *other)).count() * 2
            > self.roles.members
    }

    /// Returns whether the WAL of a member that holds WAL can be used.
    fn has_copy(&self, member: usize) -> bool {
        let hangs = |kind| match kind {
            Kind::PostmasterFrozen | Kind::CheckpointerFrozen | Kind::PortBlocked => true,
            Kind::ReplicationFrozen => member != self.roles.primary,
            _ => false,
        };
        self.has_majority(member) && !self.replaced.contains(&member) && !has(&self.active, member, hangs)
    }

    /// Returns the members that can confirm the commits of `primary`.
    fn confirming(&self, primary: usize) -> impl Iterator<Item = usize> {
        let streams = move |member| !self.active.iter().any(|fault| fault.stalls(primary, member));
        let is_full =
            self.active.iter().any(|fault| matches!(fault.kind, Kind::StoreFull | Kind::StoreDiskFull));
        (0..self.quorum.holders).filter(move |member| {
            let has_room = *member < self.roles.data || !is_full;
            let is_connected = self.are_linked(primary, *member) && streams(*member);
            *member != primary && self.has_copy(*member) && is_connected && has_room
        })
    }
}

/// Measures the outages of a round.
#[derive(Debug)]
pub(super) struct Outages {
    /// The latest commit, fault, or beginning of the time in which the bound applies. `None` while the bound does not apply.
    since: Option<Instant>,
    /// The number of commits that were examined.
    seen: usize,
    pub(super) longest: Duration,
}

impl Outages {
    /// Begins after the first `seen` commits of the run.
    pub(super) const fn new(seen: usize) -> Self {
        Self { since: None, seen, longest: Duration::ZERO }
    }

    pub(super) const fn is_bounded(&self) -> bool {
        self.since.is_some()
    }

    /// Ends the current outage without measuring it further. Each fault has the whole bound for itself.
    pub(super) const fn interrupt(&mut self) {
        self.since = None;
    }

    /// Examines the time up to `now`. `commits` are all commits of the run.
    pub(super) fn advance(&mut self, copies: &mut Copies, commits: &[Commit], now: Instant) {
        for commit in &commits[self.seen..] {
            copies.observe(*commit);
            if let Some(since) = &mut self.since {
                self.longest = self.longest.max(commit.at.saturating_duration_since(*since));
                *since = commit.at.max(*since);
            }
        }
        self.seen = commits.len();
        self.since = copies.must_commit().then(|| self.since.unwrap_or(now));
        self.longest = self.longest.max(now.saturating_duration_since(self.since.unwrap_or(now)));
    }
}

#[cfg(test)]
mod tests {
    use super::Kind::*;
    use super::*;

    const PRIMARY: usize = 0;
    const STANDBY: usize = 1;
    const WITNESS: usize = 2;
    /// The number of members that hold WAL, with a plain witness and with one that keeps WAL.
    const PLAIN: usize = 2;
    const STORE: usize = 3;

    /// Returns what is known after each of these sets of faults was active in turn.
    fn after(holders: usize, is_strict: bool, steps: &[&[(Kind, usize)]]) -> Copies {
        let roles = Roles { members: 3, data: 2, primary: PRIMARY };
        let mut copies = Copies::new(roles, Quorum { holders, standbys: 1, is_strict });
        for step in steps {
            let fault =
                |(kind, member): &(Kind, usize)| Fault { kind: *kind, member: *member, peer: STANDBY };
            copies.update(&step.iter().map(fault).collect::<Vec<_>>());
        }
        copies
    }

    #[test]
    fn the_bound_is_30_seconds_or_five_leases_and_the_allowance() {
        assert_eq!([4, 10].map(|lease| bound(Duration::from_secs(lease)).as_secs()), [45, 65]);
    }

    #[test]
    fn a_wal_witness_covers_the_loss_of_any_one_member() {
        for (is_strict, member) in [false, true].into_iter().flat_map(|s| (0..3).map(move |m| (s, m))) {
            for kind in
                [Isolated, PowerCut, DaemonFrozen, DataRestored, PostmasterFrozen, ConnectionsExhausted]
            {
                assert!(after(STORE, is_strict, &[&[(kind, member)]]).must_commit(), "{kind:?} on {member}");
            }
            let two = [(PowerCut, member), (Isolated, (member + 1) % 3)];
            assert!(!after(STORE, is_strict, &[&two]).must_commit());
            assert!(after(STORE, is_strict, &[&two[..1], &two, &[]]).must_commit());
        }
    }

    #[test]
    fn strict_needs_a_member_that_confirms() {
        let full: &[_] = &[(StoreDiskFull, WITNESS), (LinkCut, PRIMARY)];
        for (holders, step) in
            [(PLAIN, &[(PowerCut, STANDBY)][..]), (STORE, &[(StoreFull, STANDBY)]), (STORE, full)]
        {
            assert!(after(holders, false, &[step]).must_commit(), "{step:?}");
            assert!(!after(holders, true, &[step]).must_commit(), "{step:?}");
        }
    }

    #[test]
    fn a_standby_that_returns_needs_a_second_copy_of_what_it_missed() {
        let returns = |holders, is_strict, away| {
            let both = [(away, STANDBY), (PowerCut, PRIMARY)];
            after(holders, is_strict, &[&both[..1], &both, &both[1..]]).must_commit()
        };
        assert!(returns(STORE, false, PowerCut) && returns(STORE, true, StoreFull));
        assert!(!returns(PLAIN, false, PowerCut) && !returns(STORE, false, StoreFull));
    }

    #[test]
    fn a_possible_successor_and_a_paused_primary_are_needed() {
        let both = [(Isolated, PRIMARY), (PowerCut, STANDBY)];
        let copies = after(STORE, true, &[&both[..1], &both, &both[1..]]);
        assert!(!copies.must_commit() && !copies.can_spare(STANDBY));
        let mut paused = after(STORE, true, &[&[(Pause, WITNESS)], &[(PostmasterKilled, PRIMARY)], &[]]);
        assert!(!paused.must_commit() && !paused.can_spare(PRIMARY));
        paused.resume();
        assert!(paused.must_commit());
        assert!(after(STORE, true, &[&[(PowerCut, STANDBY), (Restart, PRIMARY)]]).must_commit());
    }

    #[test]
    fn only_a_second_copy_is_restored() {
        let mut copies = after(STORE, false, &[&[(PowerCut, STANDBY)]]);
        assert!(copies.can_spare(PRIMARY));
        copies.observe(Commit { member: PRIMARY, at: Instant::now(), has_one_copy: true });
        assert!(!copies.can_spare(PRIMARY) && copies.can_spare(STANDBY));
        assert!(!after(STORE, true, &[&[(DataRestored, STANDBY)]]).can_spare(PRIMARY));
    }

    #[test]
    fn an_outage_counts_only_while_the_bound_applies() {
        let (start, mut outages) = (Instant::now(), Outages::new(0));
        let at = |second| start + Duration::from_secs(second);
        let commits = [102, 109].map(|s| Commit { member: PRIMARY, at: at(s), has_one_copy: false });
        let mut copies = after(PLAIN, true, &[&[(PowerCut, STANDBY)]]);
        outages.advance(&mut copies, &[], at(0));
        outages.advance(&mut copies, &[], at(99));
        copies.update(&[]);
        outages.advance(&mut copies, &[], at(100));
        outages.advance(&mut copies, &commits, at(110));
        assert_eq!(outages.longest.as_secs(), 7, "between two commits");
        outages.advance(&mut copies, &commits, at(160));
        assert_eq!(outages.longest.as_secs(), 51, "since the last commit");
    }
}
