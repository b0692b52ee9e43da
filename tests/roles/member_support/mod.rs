//! One member, stepped record by record: what the tests of its rules share. Its peers are written by hand.
#![allow(dead_code, unreachable_pub)]

pub mod quorum;
mod settings;

pub use settings::{settings, settings_among};

use pgfo_core::{BootNanos, CORE_REVISION, MemberView, Nanos, Role, roles};
use pgfo_events::{
    Actor, Announcement, Answer, BootId, CandidacyKind, Deadline, Decision, Event, FenceOutcome, FlushedMark,
    FreezeOutcome, Heartbeat, Incarnation, LeaseAsk, Lineage, LogFound, Lsn, MemberId, Message, Observation,
    OperatorRequest, PauseId, Position, PostgresState, PreVoteResponse, ProbeFailure, ProbeKind, ProbeReport,
    ProcessIdentity, ProcessStart, Refusal, RequestEnvelope, RequestId, Roster, Settings, SystemId, Term,
    Timeline, Unelectable, Verdict, VoteAsk,
};
use pgfo_replay::{Batch, Ensemble, Seq, WallNanos};
use std::sync::Arc;

pub const A: MemberId = MemberId(0);
pub const B: MemberId = MemberId(1);
pub const C: MemberId = MemberId(2);
pub const SYSTEM: SystemId = SystemId(7);
pub const SECOND: u64 = 1_000_000_000;

pub fn process(member: MemberId) -> ProcessIdentity {
    let own = u64::from(member.0) + 1;
    ProcessIdentity { incarnation: Incarnation(own), boot_id: BootId(u128::from(own)), nonce: 100 + own }
}

pub fn lineage(opened: u64, timeline: u32) -> Lineage {
    Lineage { opened: Term(opened), timeline: Timeline(timeline) }
}

pub fn announcement(term: u64, primary: MemberId, line: Lineage) -> Announcement {
    let forked = (line.timeline.0 > 1).then(|| (lineage(1, line.timeline.0 - 1), Lsn(0x100)));
    Announcement { term: Term(term), primary, lineage: line, forked, system_id: SYSTEM }
}

pub fn roster(number: u32) -> Roster {
    let incarnations = [A, B, C].map(|m| Some(process(m).incarnation)).to_vec();
    Roster { number, incarnations, vote_floor: vec![Term(0); 3] }
}

pub fn answer(in_recovery: bool, started: i64) -> Answer {
    Answer {
        system_id: SYSTEM,
        in_recovery,
        timeline: Some(Timeline(1)),
        received: Some(Lsn(0x200)),
        replayed: Some(Lsn(0x200)),
        streaming: false,
        receiver: false,
        waits_for_wal: true,
        postmaster_started: started,
    }
}

/// One member, and every record of its log.
pub struct Member {
    pub me: MemberId,
    pub settings: Settings,
    roles: Ensemble<Role>,
    next: Seq,
    /// What its roles know.
    pub view: MemberView,
    pub now: BootNanos,
    /// How far its peers' heartbeats say to have heard its log flushed; nobody heard anything: the first number.
    pub heard: Seq,
    /// The highest term that its peers' heartbeats say to have seen.
    pub term_seen: Term,
    /// Whether its peers' heartbeats say that their PostgreSQL is alive.
    pub alive: bool,
    /// Whether they say that they can be promoted.
    pub electable: Result<(), Unelectable>,
    /// The process that they answer; `None`: the one that asked.
    pub nonce: Option<u64>,
    /// Whether they say that they can vote.
    pub able: Result<(), Refusal>,
    /// The priority that they tell.
    pub priority: u32,
    /// What their heartbeats say of the primary, and the pause that they hold.
    pub verdict: Verdict,
    pub paused: Option<PauseId>,
}

impl Member {
    /// Of three; `C` is a witness if asked for.
    pub fn new(me: MemberId, witness: bool) -> Self {
        let mut settings = settings(me);
        if witness {
            (settings.members[2].name, settings.members[2].witness) = ("witness3".to_owned(), true);
        }
        Self::with(settings)
    }

    /// Of four.
    pub fn of_four(me: MemberId) -> Self {
        Self::with(settings_among(4, me))
    }

    pub fn with(settings: Settings) -> Self {
        let me = settings.me;
        let now = BootNanos(1_000 * SECOND);
        let mut member = Self {
            me,
            roles: roles(&settings),
            view: MemberView::new(settings.clone()),
            settings,
            next: Seq(1),
            now,
            heard: Seq(0),
            term_seen: Term(0),
            alive: true,
            electable: Err(Unelectable::Primary),
            nonce: None,
            able: Ok(()),
            priority: 100,
            verdict: Verdict::Unknown,
            paused: None,
        };
        member.start(LogFound::Fresh);
        member
    }

    /// A primary that nobody ever announced, heard by all, as it asks for the votes of the first term.
    pub fn first_candidate() -> (Self, LeaseAsk) {
        let mut first = Self::new(A, false);
        first.see(Observation::PostmasterSeen { pid: 1, sealed: false });
        first.probe_own(answer(false, 5));
        for peer in [B, C] {
            first.hear_heartbeat(peer, None, 0);
        }
        let asked = vote_asked(&first.flushed());
        (first, asked.expect("the first adoption"))
    }

    /// The first primary, guarded, whose own vote is all that it needs.
    pub fn that_alone_has_a_vote() -> Self {
        let mut first = Self::new(A, false);
        first.reload(|s| [B, C].into_iter().for_each(|m| s.members[usize::from(m.0)].votes = false));
        first.see(Observation::PostmasterSeen { pid: 1, sealed: false });
        first.probe_own(answer(false, 5));
        for peer in [B, C] {
            first.hear_heartbeat(peer, None, 0);
        }
        first.flushed();
        let until = first.now.plus_nanos(4 * SECOND);
        first.see(Observation::GuardReported(pgfo_events::GuardReport::Armed { term: Term(1), until }));
        first
    }

    pub fn peers(&self) -> Vec<MemberId> {
        self.settings.others().collect()
    }

    pub fn start(&mut self, log: LogFound) {
        self.start_alone(log);
        for peer in self.peers() {
            self.see(Observation::PeerConnected { member: peer, process: process(peer) });
        }
    }

    /// Its host boots: the boot-time clock begins anew.
    pub fn reboot(&mut self) {
        self.now = BootNanos(5 * SECOND);
        let own = process(self.me);
        self.start_as(LogFound::Intact, ProcessIdentity { boot_id: BootId(own.boot_id.0 + 100), ..own });
    }

    /// Nobody is connected yet.
    pub fn start_alone(&mut self, log: LogFound) {
        self.start_as(log, process(self.me));
    }

    fn start_as(&mut self, log: LogFound, process: ProcessIdentity) {
        self.see(Observation::ProcessStarted(Box::new(self.process_start(log, process))));
    }

    pub fn process_start(&self, log: LogFound, process: ProcessIdentity) -> ProcessStart {
        ProcessStart {
            version: "0".to_owned(),
            core_revision: CORE_REVISION,
            settings: self.settings.clone(),
            configuration_digest: String::new(),
            process,
            log,
        }
    }

    pub fn see(&mut self, observation: Observation) -> Vec<Decision> {
        self.now = self.now.plus_nanos(SECOND / 1_000);
        let actor = Actor::Daemon.number();
        let wall = WallNanos(i64::try_from(self.now.0).unwrap());
        let batch = Batch::begin(self.next, self.now, wall, actor, Event::Observed(observation));
        let records = self.roles.step(batch);
        self.next = records.last().unwrap().seq.next();
        records.iter().for_each(|r| self.view.evolve(r));
        let decided = |r: &pgfo_events::Record| match &r.event {
            Event::Decided(d) => Some(d.clone()),
            Event::Observed(_) => None,
        };
        records.iter().filter_map(decided).collect()
    }

    pub fn hear(&mut self, from: MemberId, message: Message) -> Vec<Decision> {
        self.see(Observation::MessageReceived { from, sent_by: Seq(1), message })
    }

    pub fn hear_heartbeat(
        &mut self,
        from: MemberId,
        announced: Option<Announcement>,
        roster: u32,
    ) -> Vec<Decision> {
        let witness = self.settings.is_witness(from);
        let state = PostgresState {
            alive: self.alive,
            in_recovery: Some(announced.is_none_or(|a| a.primary != from)),
            sealed: false,
            streaming: true,
            system_id: Some(SYSTEM),
            timeline: Some(
                announced.filter(|a| a.primary == from).map_or(Timeline(1), |a| a.lineage.timeline),
            ),
            received: Some(Lsn(0x200)),
            replayed: Some(Lsn(0x200)),
        };
        let incarnation = process(from).incarnation;
        let mut heard_flushed = vec![FlushedMark::default(); 3];
        if self.heard > Seq(0) {
            let incarnation = process(self.me).incarnation;
            heard_flushed[usize::from(self.me.0)] = FlushedMark { incarnation, seq: self.heard };
        }
        self.hear(
            from,
            Message::Heartbeat(Arc::new(Heartbeat {
                announced,
                verdict: self.verdict,
                term_seen: self.term_seen,
                roster_number: roster,
                incarnation,
                flushed: FlushedMark { incarnation, seq: Seq(1) },
                heard_flushed,
                postgres: (!witness).then_some(state),
                electable: self.electable,
                priority: self.priority,
                able: self.able,
                paused: self.paused,
                resumed: None,
                lease_left: None,
                extensions: Default::default(),
            })),
        )
    }

    /// Everything appended so far is on the disk.
    pub fn flushed(&mut self) -> Vec<Decision> {
        let flushed = Seq(self.next.0 - 1);
        self.see(Observation::HeartbeatDue { flushed })
    }

    /// `A` leads in term 1, on timeline 1, all are registered, and its PostgreSQL answers.
    pub fn led_by_a(&mut self) {
        self.learn_that_a_is_primary();
        if self.me != A {
            self.probe(A, ProbeReport::Answered(answer(false, 1)));
        }
    }

    /// The others say that `A` leads.
    pub fn learn_that_a_is_primary(&mut self) {
        self.hear(A, Message::RosterCommitted(roster(1)));
        let announced = Some(announcement(1, A, lineage(1, 1)));
        for peer in self.peers() {
            self.hear_heartbeat(peer, announced, 1);
        }
        self.flushed();
    }

    /// `A` is down, and says so itself.
    pub fn a_confirms_down(&mut self) -> Vec<Decision> {
        let boot_id = process(A).boot_id;
        self.hear(A, Message::ConfirmedDown { term: Term(1), boot_id, postmaster_started: 1 })
    }

    /// `A`, which led, is gone, and this member opens a candidacy: the term.
    pub fn run_for_election(&mut self) -> Term {
        self.plan();
        let opened = self.pass(Deadline::CandidacyDue);
        let term = opened.iter().find_map(|d| match d {
            Decision::CandidacyOpened { term, .. } => Some(*term),
            _ => None,
        });
        term.expect("it stands")
    }

    /// `A`, which led, is gone, and `C` answers what it holds of it: what this member makes of that.
    pub fn plan(&mut self) -> Vec<Decision> {
        self.probe_own(Answer { streaming: true, ..answer(true, 5) });
        let asked = self.a_confirms_down();
        self.see(Observation::PeerDisconnected { member: A, refused: false });
        self.answers_pre_vote(C, &asked, Verdict::ConfirmedDown)
    }

    /// `A`, which led, is silent: massage after massage, until this member asks the others.
    pub fn a_is_silent(&mut self) -> Vec<Decision> {
        let report = ProbeReport::Failed(ProbeFailure::TimedOut);
        let probes = std::iter::once(ProbeKind::Heartbeat).chain((1..=10).map(ProbeKind::Massage));
        for kind in probes {
            let said = self.probe_as(A, kind, report);
            if said.iter().any(|d| matches!(d, Decision::PreVoteAsked { .. })) {
                return said;
            }
        }
        panic!("it asks nobody");
    }

    /// `C` answers what was asked in those decisions, and this member stands: its request for votes.
    pub fn asks_for_votes(&mut self, asked: &[Decision]) -> LeaseAsk {
        self.answers_pre_vote(C, asked, Verdict::ConfirmedDown);
        let opened = self.pass(Deadline::CandidacyDue);
        let term = opened.iter().find_map(|d| match d {
            Decision::CandidacyOpened { term, .. } => Some(*term),
            _ => None,
        });
        let term = term.expect("it stands");
        let said = [self.frozen(term, 0x200), self.c_reports(term, 0x200)].concat();
        let asked = vote_asked(&said);
        asked.expect("it asks for votes")
    }

    /// What somebody answers who was asked in those decisions; it can't be promoted.
    pub fn answers_pre_vote(
        &mut self,
        from: MemberId,
        asked: &[Decision],
        verdict: Verdict,
    ) -> Vec<Decision> {
        let number = asked.iter().find_map(|d| match d {
            Decision::PreVoteAsked { number, .. } => Some(*number),
            _ => None,
        });
        let response = PreVoteResponse {
            nonce: self.nonce.unwrap_or(process(self.me).nonce),
            number: number.expect("it asks the others"),
            about: Term(1),
            verdict,
            promise: None,
            able: Ok(()),
            term_seen: Term(1),
            position: None,
            electable: Err(Unelectable::PriorityZero),
            priority: 0,
            roster_number: 1,
        };
        self.hear(from, Message::PreVoteAnswered(Box::new(response)))
    }

    /// That deadline is over by a second.
    pub fn pass(&mut self, deadline: Deadline) -> Vec<Decision> {
        self.now = self.now.plus_nanos(3 * SECOND);
        self.see(Observation::DeadlinePassed(deadline))
    }

    /// The freeze for a term is observed.
    pub fn frozen(&mut self, term: Term, lsn: u64) -> Vec<Decision> {
        self.see(Observation::FreezeCompleted { term, outcome: frozen_on(lsn, 1) })
    }

    /// The report of `C`, whose PostgreSQL may not be promoted.
    pub fn c_reports(&mut self, term: Term, lsn: u64) -> Vec<Decision> {
        self.reports(C, term, lsn, Err(Unelectable::PriorityZero), 0)
    }

    pub fn reports(
        &mut self,
        from: MemberId,
        term: Term,
        lsn: u64,
        electable: Result<(), Unelectable>,
        priority: u32,
    ) -> Vec<Decision> {
        let report = Message::FreezeReported {
            term,
            nonce: self.nonce.unwrap_or(process(self.me).nonce),
            position: Some(Position { lineage: lineage(1, 1), lsn: Lsn(lsn) }),
            electable,
            priority,
        };
        self.hear(from, report)
    }

    /// New settings are in force.
    pub fn reload(&mut self, change: impl FnOnce(&mut Settings)) -> Vec<Decision> {
        change(&mut self.settings);
        let settings = Box::new(self.settings.clone());
        self.see(Observation::SettingsChanged { settings, configuration_digest: String::new() })
    }

    /// `A`, alone out of recovery, becomes the first primary, is guarded and asks to go on.
    pub fn adopt_first(&mut self) {
        self.see(Observation::PostmasterSeen { pid: 1, sealed: false });
        self.probe_own(answer(false, 5));
        for peer in self.peers() {
            self.hear_heartbeat(peer, None, 0);
        }
        let said = self.flushed();
        let asked = vote_asked(&said);
        self.hear(B, Message::VoteGranted(asked.expect("the first adoption")));
        let until = self.now.plus_nanos(4 * SECOND);
        let report = pgfo_events::GuardReport::Armed { term: Term(1), until };
        self.see(Observation::GuardReported(report));
        self.flushed();
    }

    /// It asks for the next grants, and `B` grants: what that comes to.
    pub fn renew(&mut self) -> Vec<Decision> {
        let said = self.flushed();
        let asked = said.iter().find_map(|d| match d {
            Decision::RenewalRequested(ask) => Some(*ask),
            _ => None,
        });
        let Some(asked) = asked else { return said };
        self.hear(B, Message::LeaseGranted(asked))
    }

    pub fn probe(&mut self, target: MemberId, report: ProbeReport) -> Vec<Decision> {
        self.probe_as(target, ProbeKind::Heartbeat, report)
    }

    pub fn probe_as(&mut self, target: MemberId, kind: ProbeKind, report: ProbeReport) -> Vec<Decision> {
        let none = Nanos(0);
        self.see(Observation::ProbeCompleted { target, kind, report, took: none, stalled: none })
    }

    pub fn probe_own(&mut self, answer: Answer) -> Vec<Decision> {
        self.probe(self.me, ProbeReport::Answered(answer))
    }
}

/// A fence ended, with the seal set.
pub fn fence_is_over(nothing_left: bool) -> Observation {
    let (sealed, killed, took, trouble) = (true, 1, Nanos(1), None);
    Observation::FenceCompleted(FenceOutcome { sealed, nothing_left, killed, took, trouble })
}

/// A freeze that was observed, at this position of a timeline.
pub fn frozen_on(lsn: u64, timeline: u32) -> FreezeOutcome {
    FreezeOutcome::FrozenOn {
        lsn: Some(Lsn(lsn)),
        settled: true,
        system_id: SYSTEM,
        timeline: Timeline(timeline),
    }
}

pub fn ask(from: MemberId, term: u64, number: u64, roster_number: u32) -> LeaseAsk {
    LeaseAsk {
        term: Term(term),
        number,
        duration: Nanos(5 * SECOND),
        sent_at: BootNanos(1),
        process: process(from),
        roster_number,
    }
}

pub fn vote_ask(from: MemberId, term: u64) -> Message {
    Message::VoteRequested(Box::new(VoteAsk {
        kind: CandidacyKind::Failover,
        ask: ask(from, term, 1, 1),
        position: Some(Position { lineage: lineage(1, 1), lsn: Lsn(0x200) }),
        system_id: SYSTEM,
        roster: None,
        accepts_loss: false,
        extensions: pgfo_events::VoteExtensions::default(),
    }))
}

/// The request for votes among those decisions.
pub fn vote_asked(decisions: &[Decision]) -> Option<LeaseAsk> {
    decisions.iter().find_map(|d| match d {
        Decision::VoteRequested(asked) => Some(asked.ask),
        _ => None,
    })
}

pub fn voted(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| matches!(d, Decision::VoteGranted { .. }))
}

pub fn freezes(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| matches!(d, Decision::FreezePromised { .. }))
}

impl Member {
    /// When this member wants to be woken for that.
    pub fn due(&self, deadline: Deadline) -> Option<BootNanos> {
        self.roles.deadlines().into_iter().find(|(d, _)| *d == deadline).map(|(_, at)| at)
    }

    /// A role that failed on a record is rebuilt without it, and may decide the same once more.
    pub fn decides_again(&mut self, decision: Decision) {
        let event = Event::Decided(decision);
        let (seq, boot, wall, actor) = (self.next, self.now, WallNanos(0), Actor::Voter.number());
        let record = pgfo_events::Record { seq, boot, wall, actor, cause: None, event };
        self.roles.evolve(&record, None);
        self.view.evolve(&record);
        self.next = seq.next();
    }

    /// The next heartbeat of a peer that was heard before: only what it says of its PostgreSQL has changed.
    pub fn hear_of_postgres(
        &mut self,
        from: MemberId,
        change: impl FnOnce(&mut PostgresState),
    ) -> Vec<Decision> {
        let last = self.view.peer(from).and_then(|p| p.heartbeat.as_deref());
        let mut heartbeat = last.expect("it was heard").clone();
        change(heartbeat.postgres.as_mut().expect("it has a PostgreSQL"));
        self.hear(from, Message::Heartbeat(Arc::new(heartbeat)))
    }

    /// Whether it waits for that deadline.
    pub fn waits_for(&self, deadline: Deadline) -> bool {
        self.roles.deadlines().iter().any(|(waited, _)| *waited == deadline)
    }
}

/// `A` leads in term 1, with a lease that it asked for.
pub fn leads() -> Member {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    a
}

/// What an operator asks for who pauses the cluster.
pub fn pause_request(seconds: u64) -> Arc<pgfo_events::PauseRequest> {
    Arc::new(pgfo_events::PauseRequest {
        lasts: Nanos(seconds * SECOND),
        by: "dba".to_owned(),
        why: "kernel".to_owned(),
    })
}

/// Returns the request that a member forwards.
pub fn forwarded(decisions: &[Decision]) -> Option<&RequestEnvelope> {
    decisions.iter().find_map(|decision| match decision {
        Decision::RequestForwarded(request) => Some(&**request),
        _ => None,
    })
}

impl Member {
    /// Returns a request for this member that `origin` has forwarded, as if it knew the same primary and no pause.
    pub fn request_of(&self, origin: MemberId, command: OperatorRequest) -> RequestEnvelope {
        let (id, term) = (RequestId::NONE, self.view.announced_term());
        RequestEnvelope { id, origin, target: self.me, term, pause: None, resumed: None, command }
    }

    pub fn receives(&mut self, request: RequestEnvelope) -> Vec<Decision> {
        self.hear(request.origin, Message::Request(Arc::new(request)))
    }

    pub fn is_asked(&mut self, origin: MemberId, command: OperatorRequest) -> Vec<Decision> {
        self.receives(self.request_of(origin, command))
    }

    pub fn is_asked_to_resume(&mut self, origin: MemberId, pause: PauseId) -> Vec<Decision> {
        let request = self.request_of(origin, OperatorRequest::Resume { confirmed: false });
        self.receives(RequestEnvelope { pause: Some(pause), ..request })
    }

    pub fn is_asked_to_pause(
        &mut self,
        origin: MemberId,
        seconds: u64,
        resumed: Option<PauseId>,
    ) -> Vec<Decision> {
        let request = self.request_of(origin, OperatorRequest::Pause(pause_request(seconds)));
        self.receives(RequestEnvelope { resumed, ..request })
    }
}
