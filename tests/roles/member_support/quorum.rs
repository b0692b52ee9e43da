//! Members with quorum commit: their synchronous states, and a PostgreSQL instance that performs their orders.

use super::{A, B, C, Member, SECOND, announcement, answer, leads, lineage, process};
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{
    Actor, Answer, Decision, Event, Heartbeat, Lsn, MemberId, Message, Observation, OperatorRequest,
    Position, ProbeKind, ProbeReport, Record, SyncDecision, SyncMessage, SyncObservation, SyncOrder,
    SyncPolicy, SyncReport, SyncRule, SyncSender, SyncState, SyncVersion, Term, WalStoreReport,
};
use pgfo_replay::{Seq, WallNanos};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

pub const ASYNCHRONOUS: SyncPolicy =
    SyncPolicy { standbys: 0, strict: false, other_location: false, edition: 0 };
pub const AVAILABLE: SyncPolicy = SyncPolicy { standbys: 1, ..ASYNCHRONOUS };
pub const STRICT: SyncPolicy = SyncPolicy { strict: true, ..AVAILABLE };
pub const ALONE: SyncRule = SyncRule::ALONE;

pub fn any(count: u8, standbys: &[MemberId]) -> SyncRule {
    SyncRule::Any { count, standbys: standbys.to_vec() }
}

pub fn version(term: u64, number: u64) -> SyncVersion {
    SyncVersion { term: Term(term), number }
}

/// Returns a position on the first timeline.
pub fn at(lsn: u64) -> Position {
    Position { lineage: lineage(1, 1), lsn: Lsn(lsn) }
}

pub fn state(term: u64, number: u64, primary: MemberId, rule: SyncRule) -> SyncState {
    SyncState {
        version: version(term, number),
        primary,
        policy: if rule == SyncRule::Unmanaged { ASYNCHRONOUS } else { AVAILABLE },
        reached: rule.count(),
        rule,
        floor: None,
        lossless_since: Term(1),
    }
}

/// Returns the state in which `A` waits for one of `B` and `C`.
pub fn healthy() -> SyncState {
    state(1, 2, A, any(1, &[B, C]))
}

pub fn senders(flushed: &[(MemberId, u64)]) -> Vec<SyncSender> {
    flushed
        .iter()
        .map(|(member, lsn)| SyncSender { member: *member, flushed: Lsn(*lsn), is_ambiguous: false })
        .collect()
}

/// Returns the report of a primary whose two standbys have all of its WAL.
pub fn report(setting: SyncRule) -> SyncReport {
    SyncReport {
        postmaster_started: 5,
        in_recovery: false,
        setting,
        verified: true,
        wal_end: Lsn(0x200),
        senders: senders(&[(B, 0x200), (C, 0x200)]),
        waiting: 0,
        fsync: true,
        delayed: false,
    }
}

/// Returns the report of a WAL store that ends at `end`.
pub fn store(end: Option<Position>, stopped_for: Option<u64>) -> Observation {
    let report = WalStoreReport {
        range: end.map(|end| (Lsn(0x80), end)),
        stopped_for: stopped_for.map(Term),
        failure: None,
    };
    Observation::QuorumCommit(SyncObservation::WalStoreChanged(Arc::new(report)))
}

pub fn sync_decisions(said: &[Decision]) -> Vec<SyncDecision> {
    let of_sync = |decision: &Decision| match decision {
        Decision::QuorumCommit(decision) => Some(decision.clone()),
        _ => None,
    };
    said.iter().filter_map(of_sync).collect()
}

/// A step of a change (Q4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Records(SyncRule),
    Sets(SyncRule),
    Checks,
}

pub fn steps(said: &[Decision]) -> Vec<Step> {
    let step = |decision| match decision {
        SyncDecision::Proposed { state, .. } => Some(Step::Records(state.rule.clone())),
        SyncDecision::Ordered(order) => Some(order.change.map_or(Step::Checks, Step::Sets)),
        _ => None,
    };
    sync_decisions(said).into_iter().filter_map(step).collect()
}

impl Member {
    pub fn hear_sync(&mut self, from: MemberId, message: SyncMessage) -> Vec<Decision> {
        self.hear(from, Message::QuorumCommit(message))
    }

    /// A peer passes on a state.
    pub fn learns(&mut self, state: SyncState) -> Vec<Decision> {
        self.hear_sync(self.peers()[0], SyncMessage::Shared(Arc::new(state)))
    }

    /// Folds a state without a response, so that the next step is left to a later record.
    pub fn has_learned(&mut self, state: SyncState) {
        self.decides_again(Decision::QuorumCommit(SyncDecision::Adopted(Arc::new(state))));
    }

    pub fn state(&self) -> SyncState {
        (**self.view.quorum_commit.state.as_ref().expect("a state is known")).clone()
    }

    pub fn accepted_by(&mut self, voter: MemberId) -> Vec<Decision> {
        self.hear_sync(voter, SyncMessage::Accepted(self.view.quorum_commit.version()))
    }

    /// Receives the last heartbeat of a peer again, with a change.
    pub fn hear_again(&mut self, from: MemberId, change: impl FnOnce(&mut Heartbeat)) -> Vec<Decision> {
        let last = self.view.peer(from).and_then(|peer| peer.heartbeat.as_deref());
        let mut heartbeat = last.expect("the peer was heard").clone();
        change(&mut heartbeat);
        self.hear(from, Message::Heartbeat(Arc::new(heartbeat)))
    }

    pub fn pending(&self) -> Option<SyncOrder> {
        self.view.quorum_commit.setting.pending.as_ref().map(|(order, _)| order.clone())
    }

    pub fn ends_order(&mut self, outcome: Result<SyncReport, &str>) -> Vec<Decision> {
        let number = self.pending().expect("an order is pending").number;
        let outcome = outcome.map(Arc::new).map_err(str::to_owned);
        self.see(Observation::QuorumCommit(SyncObservation::Checked { number, outcome }))
    }

    pub fn excludes(&mut self, member: MemberId, seconds: u64) -> Vec<Decision> {
        let lasts = Nanos(seconds * SECOND);
        self.see(Observation::OperatorRequested(OperatorRequest::ExcludeFromSync { member, lasts }))
    }

    /// The peers send heartbeats in which they know that `A` is the primary, have a state, and are configured for `policy`.
    pub fn hears_peers(&mut self, policy: SyncPolicy) {
        for peer in self.peers() {
            self.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1);
            self.hear_again(peer, |h| {
                (h.extensions.sync.version, h.extensions.sync.policy) = (version(1, 1), policy)
            });
        }
    }

    /// The peer reports its frozen position for this member's candidacy.
    pub fn proves(&mut self, from: MemberId, term: Term, position: Option<Position>) -> Vec<Decision> {
        self.hear_sync(from, SyncMessage::PositionReported { term, nonce: process(self.me).nonce, position })
    }
}

/// A member with its PostgreSQL instance.
pub struct Host {
    member: Member,
    /// What the next order will find.
    pub postgres: SyncReport,
}

impl Deref for Host {
    type Target = Member;

    fn deref(&self) -> &Member {
        &self.member
    }
}

impl DerefMut for Host {
    fn deref_mut(&mut self) -> &mut Member {
        &mut self.member
    }
}

impl Host {
    pub fn of(member: Member) -> Self {
        Self { member, postgres: report(SyncRule::Unmanaged) }
    }

    /// `A`, the primary, after all members were configured for `policy` and before its next heartbeat.
    pub fn configured(policy: SyncPolicy) -> Self {
        let mut a = Self::of(leads());
        a.reload(|s| s.extensions.sync_policy = policy);
        a.hears_peers(policy);
        a
    }

    /// `A`, the primary, with `policy` in force and both standbys synchronous.
    pub fn primary(policy: SyncPolicy) -> Self {
        let mut a = Self::configured(policy);
        a.beats();
        assert_eq!(a.state().rule, any(policy.standbys, &[B, C]));
        a
    }

    /// `B`, a standby of `A` at 0x200 that knows no state.
    pub fn asynchronous_standby(has_witness: bool) -> Self {
        let mut b = Self::of(Member::new(B, has_witness));
        b.led_by_a();
        b.probe_own(streaming(0x200));
        b
    }

    /// `B`, a standby of `A` at 0x200 that knows `state` and has the blocking setting.
    pub fn standby(has_witness: bool, state: SyncState) -> Self {
        let mut b = Self::asynchronous_standby(has_witness);
        let said = b.learns(state);
        b.completes(&said);
        b.probe_own(streaming(0x200));
        b
    }

    /// PostgreSQL performs the pending order.
    pub fn performs(&mut self) -> Vec<Decision> {
        if let Some(rule) = self.pending().expect("an order is pending").change {
            self.postgres.setting = rule;
        }
        let report = SyncReport { in_recovery: !self.view.is_writable(), ..self.postgres.clone() };
        self.ends_order(Ok(report))
    }

    /// Performs each order and accepts each state until the member takes no further step. Returns the steps, beginning with `said`.
    pub fn completes(&mut self, said: &[Decision]) -> Vec<Step> {
        let mut taken = steps(said);
        for _ in 0..20 {
            let is_own = self.view.quorum_commit.state.as_ref().is_some_and(|state| state.primary == self.me);
            let said = if self.pending().is_some() {
                self.performs()
            } else if is_own && self.view.leadership.tenure.is_some() && !self.view.sync_state_is_in_force() {
                let voter = if self.me == A { B } else { C };
                self.accepted_by(voter)
            } else {
                return taken;
            };
            taken.extend(steps(&said));
        }
        panic!("the steps do not end: {taken:?}");
    }

    /// A heartbeat is due. Returns all steps that follow from it.
    pub fn beats(&mut self) -> Vec<Step> {
        let said = self.flushed();
        self.completes(&said)
    }
}

/// Returns the answer of a standby that streams.
pub fn streaming(lsn: u64) -> Answer {
    Answer { streaming: true, received: Some(Lsn(lsn)), replayed: Some(Lsn(lsn)), ..answer(true, 5) }
}

/// `C`, a witness with a WAL store, while `A` is the primary. It knows no state.
pub fn keeper() -> Member {
    let mut c = Member::new(C, true);
    c.reload(|s| s.extensions.wal_store = true);
    c.led_by_a();
    c
}

/// Folds records into a view without any role, so that a test decides every record and every instant.
pub trait Folds {
    fn fold(&mut self, event: Event);
    fn waits(&mut self, millis: u64);
    fn heartbeat_mut(&mut self, member: MemberId) -> &mut Heartbeat;

    fn observes(&mut self, observation: Observation) {
        self.fold(Event::Observed(observation));
    }

    fn decides(&mut self, decision: Decision) {
        self.fold(Event::Decided(decision));
    }

    fn decides_sync(&mut self, decision: SyncDecision) {
        self.decides(Decision::QuorumCommit(decision));
    }

    fn adopts(&mut self, state: SyncState) {
        self.decides_sync(SyncDecision::Adopted(Arc::new(state)));
    }

    fn receives(&mut self, from: MemberId, message: Message) {
        self.observes(Observation::MessageReceived { from, sent_by: Seq(1), message });
    }

    fn probes(&mut self, target: MemberId, answer: Answer) {
        let (kind, report) = (ProbeKind::Heartbeat, ProbeReport::Answered(answer));
        self.observes(Observation::ProbeCompleted {
            target,
            kind,
            report,
            took: Nanos(0),
            stalled: Nanos(0),
        });
    }

    /// Folds an order and its report.
    fn finds(&mut self, change: Option<SyncRule>, report: SyncReport) {
        self.decides_sync(SyncDecision::Ordered(SyncOrder { number: 77, change, writes_wal: false }));
        self.observes(Observation::QuorumCommit(SyncObservation::Checked {
            number: 77,
            outcome: Ok(Arc::new(report)),
        }));
    }
}

/// The number of every record that [`Folds`] folds.
pub const FOLDED: Seq = Seq(5_000);

impl Folds for MemberView {
    fn fold(&mut self, event: Event) {
        let (boot, wall, actor) = (self.now, WallNanos(0), Actor::Daemon.number());
        self.evolve(&Record { seq: FOLDED, boot, wall, actor, cause: None, event });
    }

    /// Time passes without a stall, and the heartbeats stay fresh.
    fn waits(&mut self, millis: u64) {
        let now = self.after(Nanos::from_millis(millis));
        self.now = now;
        self.peers.iter_mut().for_each(|peer| peer.heard_at = now);
    }

    fn heartbeat_mut(&mut self, member: MemberId) -> &mut Heartbeat {
        Arc::make_mut(self.peers[usize::from(member.0)].heartbeat.as_mut().expect("the peer was heard"))
    }
}

/// Returns the start of another process of this member, in the same boot or in another.
pub fn restart(view: &MemberView, reboots: bool) -> Observation {
    let mut process = view.process;
    process.boot_id.0 += u128::from(reboots);
    Observation::ProcessStarted(Box::new(pgfo_events::ProcessStart {
        version: "0".to_owned(),
        core_revision: view.revision.to_stored(),
        settings: view.settings.clone(),
        configuration_digest: String::new(),
        process,
        log: pgfo_events::LogFound::Intact,
    }))
}
