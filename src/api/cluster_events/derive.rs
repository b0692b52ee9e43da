//! Turns records into events. The derivation is pure. It may begin anywhere in a log, because the records of one heartbeat interval
//! name the primary, its lease and the connected members.

use crate::events::{ClusterEvent, EventKind, RunSeen};
use pgfo_core::BootNanos;
use pgfo_events::rejoin::{Method, News, Outcome};
use pgfo_events::{
    Announcement, CandidacyKind, Decision, Event, FenceReason, GuardReport, Lineage, MemberId, Message,
    Observation, PauseId, PromotionOutcome, Record, Settings, Switchover, SyncDecision, SyncProof, SyncRule,
    SyncState, Term, printable,
};
use pgfo_log::analysis::time;
use pgfo_replay::WallNanos;
use pgfo_story::StoryMemory;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The reason of an unplanned change of the primary.
pub const FAILOVER: &str = "failover";

/// Returns an event with the keys that all events have. `winner` is the newest known primary.
pub fn new_event(
    kind: EventKind,
    wall: WallNanos,
    settings: &Settings,
    winner: Option<&Announcement>,
    message: String,
) -> ClusterEvent {
    ClusterEvent {
        event: kind,
        time: time(wall),
        cluster: settings.cluster_name().to_owned(),
        member: settings.name(settings.me).to_owned(),
        term: winner.map_or(0, |winner| winner.term.0),
        primary: winner.map(|winner| settings.name(winner.primary).to_owned()),
        previous_primary: None,
        peer: None,
        reason: None,
        health: None,
        previous_health: None,
        message: printable(message),
        record: None,
        test: false,
        run: None,
    }
}

/// What the derivation remembers of earlier records, mostly so that a repeated record gives no second event.
#[derive(Clone, Debug)]
pub struct Deriver {
    settings: Settings,
    winner: Option<Announcement>,
    /// The primary before `winner`, and the reason for the change.
    change: Option<(MemberId, &'static str)>,
    /// The kind of the last election that this member won.
    won: Option<CandidacyKind>,
    /// The term in which this member is the announced primary.
    leads: Option<Term>,
    /// The term of the last fence. It is 0 for an instance that had no tenure.
    fenced: Option<Term>,
    fenced_by_guard: Option<Term>,
    /// Whether a resumption was ordered, and no fence since.
    may_resume: bool,
    followed: Option<Lineage>,
    /// The successor in a switchover, and when the switchover expires.
    successor: Option<(MemberId, BootNanos)>,
    paused: Option<PauseId>,
    resumed: Option<PauseId>,
    rejoin_failure: Option<String>,
    /// The newest synchronous state, and this member's last proof that it has every acknowledged commit.
    sync_state: Option<Arc<SyncState>>,
    proof: Option<Arc<SyncProof>>,
    /// Whether this member's last heartbeat showed quorum commit. The derivation may begin after the last state was recorded.
    uses_quorum_commit: bool,
    /// Whether each peer that this process has heard from is connected.
    connected: BTreeMap<MemberId, bool>,
}

impl Deriver {
    /// `settings` provide the members' names until a record has others.
    pub const fn new(settings: Settings) -> Self {
        Self {
            settings,
            winner: None,
            change: None,
            won: None,
            leads: None,
            fenced: None,
            fenced_by_guard: None,
            may_resume: false,
            followed: None,
            successor: None,
            paused: None,
            resumed: None,
            rejoin_failure: None,
            sync_state: None,
            proof: None,
            uses_quorum_commit: false,
            connected: BTreeMap::new(),
        }
    }

    /// Returns the events of the next record. Most records have none.
    pub fn derive(&mut self, record: &Record) -> Vec<ClusterEvent> {
        let event = match &record.event {
            Event::Observed(observation) => self.observed(record, observation),
            Event::Decided(decision) => self.decided(record, decision),
        };
        let Some(event) = event else { return Vec::new() };
        if event.event != EventKind::Promote || event.reason.as_deref() != Some("switchover") {
            return vec![event];
        }
        let previous = event.previous_primary.as_deref().unwrap_or_default();
        let message = format!("the switchover from {previous} to {} is complete", event.member);
        let switchover = ClusterEvent { event: EventKind::Switchover, message, ..event.clone() };
        vec![event, switchover]
    }

    fn event(&self, kind: EventKind, record: &Record, message: String) -> ClusterEvent {
        let event = new_event(kind, record.wall, &self.settings, self.winner.as_ref(), message);
        ClusterEvent { record: Some(record.seq.0), ..event }
    }

    /// Returns an event in the words of the text log.
    fn described(&self, kind: EventKind, record: &Record) -> ClusterEvent {
        self.event(kind, record, pgfo_story::describe(record, &self.settings, &StoryMemory::new()).text)
    }

    /// Returns an event that concerns the last change of the primary.
    fn after_change(&self, kind: EventKind, record: &Record, message: String) -> ClusterEvent {
        ClusterEvent {
            previous_primary: self.change.map(|(previous, _)| self.name(previous).to_owned()),
            reason: Some(self.change.map_or("adoption", |(_, reason)| reason).to_owned()),
            ..self.event(kind, record, message)
        }
    }

    fn name(&self, member: MemberId) -> &str {
        self.settings.name(member)
    }

    fn me(&self) -> &str {
        self.name(self.settings.me)
    }

    fn observed(&mut self, record: &Record, observation: &Observation) -> Option<ClusterEvent> {
        match observation {
            Observation::ProcessStarted(start) => {
                self.settings = start.settings.clone();
                self.connected.clear();
                let message = format!("the daemon of {} started, with pgfo {}", self.me(), start.version);
                return Some(self.event(EventKind::Start, record, message));
            }
            Observation::SettingsChanged { settings, .. } => self.settings = (**settings).clone(),
            Observation::MessageReceived { from, message, .. } => {
                self.connected.entry(*from).or_insert(true);
                match message {
                    Message::SwitchoverBegun(switchover) => self.begin_switchover(record, switchover),
                    Message::SwitchoverGivenUp { .. } => self.successor = None,
                    _ => {}
                }
            }
            Observation::PeerConnected { member, .. } => return self.connection(record, *member, true),
            Observation::PeerDisconnected { member, .. } => return self.connection(record, *member, false),
            Observation::GuardReported(GuardReport::Fenced { term }) => self.fenced_by_guard = Some(*term),
            Observation::GuardReported(GuardReport::Resumed { .. }) if self.may_resume => {
                self.fenced = None;
                let reason = Some("resumption".to_owned());
                return Some(ClusterEvent { reason, ..self.described(EventKind::Promote, record) });
            }
            // An instance without a tenure can be started, and fenced, any number of times.
            Observation::FenceCompleted(outcome) if outcome.nothing_left => {
                self.fenced = self.fenced.filter(|term| term.0 > 0);
            }
            Observation::PromotionCompleted { outcome, .. }
                if !matches!(outcome, PromotionOutcome::Promoted { .. }) =>
            {
                return Some(self.described(EventKind::PromoteFailed, record));
            }
            Observation::RejoinReported(report) => match &report.news {
                News::Step(_) => self.followed = None,
                News::Result(outcome) => return self.rejoined(record, outcome),
                _ => {}
            },
            Observation::HookCompleted(run) => {
                let run = Some(RunSeen::from(&**run));
                return Some(ClusterEvent { run, ..self.described(EventKind::Hook, record) });
            }
            _ => {}
        }
        None
    }

    fn decided(&mut self, record: &Record, decision: &Decision) -> Option<ClusterEvent> {
        match decision {
            Decision::HeartbeatSent(heartbeat) => {
                self.winner = self.winner.or(heartbeat.announced);
                let sync = &heartbeat.extensions.sync;
                self.uses_quorum_commit = sync.version.number > 0 && sync.policy.is_quorum();
            }
            Decision::QuorumCommit(SyncDecision::Proven(proof)) => self.proof = Some(Arc::clone(proof)),
            Decision::QuorumCommit(SyncDecision::Proposed { state, .. } | SyncDecision::Adopted(state)) => {
                return self.sync_changed(record, state);
            }
            Decision::RenewalRequested(ask) => self.leads = Some(ask.term),
            Decision::PauseConfirmed { pause, .. } | Decision::PauseBegun(pause) => {
                self.leads = self.leads.or(Some(pause.term));
            }
            Decision::ElectionWon { term, kind, .. } => {
                self.won = Some(*kind);
                self.leads = self.leads.map(|_| *term);
            }
            Decision::PrimaryAnnounced(winner) => return self.promoted(record, winner),
            Decision::AnnouncementAdopted(winner) => return self.adopted(record, winner),
            Decision::LineageConfirmed(lineage) => return self.follows(record, *lineage),
            // A hook that gives up an address must not wait for the end of a suspension, because a successor may need it.
            Decision::SuspensionKept { term, .. } => {
                let why = "it is suspended until it has a lease again, or is killed";
                return self.fence(record, *term, fence_word(FenceReason::LeaseExpired), why);
            }
            Decision::ResumptionOrdered { .. } => self.may_resume = true,
            Decision::FenceOrdered { term, why } => {
                self.may_resume = false;
                return self.fence(record, *term, fence_word(*why), &pgfo_story::fence_reason(why));
            }
            // PostgreSQL is already a standby, so no fence is ordered. That happens if it was restarted while the daemon was down.
            Decision::LeaseReleased { term, .. } if self.leads == Some(*term) => {
                self.leads = None;
                return self.fence(record, *term, "demoted", "it no longer runs as the primary");
            }
            Decision::VerdictChanged { from, to, .. }
                if to.is_down() && !from.is_down() && self.successor(record).is_none() =>
            {
                return Some(self.described(EventKind::PrimaryDown, record));
            }
            Decision::SwitchoverOrdered { switchover, .. } | Decision::SwitchoverConfirmed(switchover) => {
                self.begin_switchover(record, switchover);
            }
            Decision::SwitchoverGivenUp { .. } => {
                let peer = self.successor.take().map(|(to, _)| self.name(to).to_owned());
                return Some(ClusterEvent { peer, ..self.described(EventKind::SwitchoverFailed, record) });
            }
            Decision::PausePlanned(planned) if self.paused != Some(planned.pause) => {
                self.paused = Some(planned.pause);
                let message = format!("the cluster is paused {}", pgfo_story::planned(planned));
                return Some(self.event(EventKind::Pause, record, message));
            }
            Decision::PauseOver(pause) | Decision::PauseDeclaredOver(pause) => {
                return self.resume(record, *pause);
            }
            Decision::PauseEnded(pause) | Decision::PauseNotAgreed { pause, .. }
                if self.paused == Some(*pause) =>
            {
                return self.resume(record, *pause);
            }
            _ => {}
        }
        None
    }

    fn begin_switchover(&mut self, record: &Record, switchover: &Switchover) {
        self.successor = Some((switchover.to, record.boot.plus_nanos(switchover.length_max.0)));
    }

    fn successor(&self, record: &Record) -> Option<MemberId> {
        self.successor.filter(|(_, until)| record.boot < *until).map(|(to, _)| to)
    }

    /// Makes `winner` the newest primary. Returns false if the same primary continues under a later term (E9).
    fn learn(&mut self, record: &Record, winner: &Announcement) -> bool {
        let before = self.winner.replace(*winner);
        if before.is_some_and(|before| before.primary == winner.primary && before.lineage == winner.lineage) {
            return false;
        }
        let reason = match winner.forked {
            _ if self.successor(record) == Some(winner.primary) => "switchover",
            Some(_) => FAILOVER,
            None => "adoption",
        };
        self.successor = None;
        self.change = before.map(|before| (before.primary, reason));
        true
    }

    fn promoted(&mut self, record: &Record, winner: &Announcement) -> Option<ClusterEvent> {
        let is_reelected =
            self.leads.replace(winner.term).is_some() || self.won == Some(CandidacyKind::Incumbent);
        if !self.learn(record, winner) && is_reelected {
            return None;
        }
        Some(self.after_change(EventKind::Promote, record, self.new_primary(winner)))
    }

    fn adopted(&mut self, record: &Record, winner: &Announcement) -> Option<ClusterEvent> {
        let is_newest = self.winner.is_none_or(|known| known.term < winner.term);
        let is_news = is_newest && self.learn(record, winner) && winner.primary != self.settings.me;
        is_news.then(|| self.after_change(EventKind::NewPrimary, record, self.new_primary(winner)))
    }

    fn new_primary(&self, winner: &Announcement) -> String {
        let became = format!("{} became the primary in term {}", self.name(winner.primary), winner.term);
        match self.change {
            Some((previous, reason)) if previous != winner.primary => {
                format!("{became}, replacing {} ({reason}){}", self.name(previous), self.commits_kept(winner))
            }
            _ => became,
        }
    }

    /// Returns a clause about the commits, if the winner has recorded a synchronous state. Only the report of the incident knows
    /// whether the former primary may have acknowledged commits that no standby had confirmed.
    fn commits_kept(&self, winner: &Announcement) -> String {
        let is_own = |state: &&Arc<SyncState>| state.policy.is_quorum() && state.version.term == winner.term;
        let proof =
            self.proof.as_ref().filter(|it| (self.settings.me, it.term) == (winner.primary, winner.term));
        match (self.sync_state.as_ref().filter(is_own), proof) {
            (Some(state), _) if state.floor_missed_by(winner).is_some() => {
                "; acknowledged commits may be lost, because it was promoted before the position with which it was elected".to_owned()
            }
            (_, Some(proof)) => {
                format!(
                    "; no confirmed commit was lost: {}",
                    pgfo_story::sync_proof(&self.settings, winner.primary, proof)
                )
            }
            (Some(state), None) if state.lossless_since < winner.term => {
                "; no confirmed commit was lost".to_owned()
            }
            (Some(_), None) => {
                "; acknowledged commits may be lost, because the election had no proof".to_owned()
            }
            (None, None) => String::new(),
        }
    }

    /// The state that a winner records before its promotion gives no event, because the event of the promotion covers it.
    fn sync_changed(&mut self, record: &Record, state: &Arc<SyncState>) -> Option<ClusterEvent> {
        let before = self.sync_state.replace(Arc::clone(state));
        let is_same = before.is_some_and(|it| (it.primary, &it.rule) == (state.primary, &state.rule));
        (!is_same && state.rule != SyncRule::Blocked).then(|| ClusterEvent {
            reason: Some(if state.policy.is_quorum() { "quorum" } else { "asynchronous" }.to_owned()),
            ..self.event(EventKind::SyncState, record, pgfo_story::sync_state(&self.settings, state))
        })
    }

    fn follows(&mut self, record: &Record, lineage: Lineage) -> Option<ClusterEvent> {
        let winner =
            self.winner.filter(|winner| winner.lineage == lineage && winner.primary != self.settings.me)?;
        if self.followed.replace(lineage) == Some(lineage) {
            return None;
        }
        let (me, primary) = (self.me(), self.name(winner.primary));
        let message = format!("{me} follows {primary} on timeline {}", lineage.timeline);
        Some(self.after_change(EventKind::Follow, record, message))
    }

    fn fence(&mut self, record: &Record, term: Term, reason: &str, why: &str) -> Option<ClusterEvent> {
        self.followed = None;
        if self.fenced.replace(term) == Some(term) {
            return None;
        }
        let (reason, why) = match self.fenced_by_guard == Some(term) {
            true => (fence_word(FenceReason::LeaseExpired), "the guard stopped it while the daemon was down"),
            false => (reason, why),
        };
        let message = format!("PostgreSQL on {} is fenced: {why}", self.me());
        let peer = self.successor(record).map(|to| self.name(to).to_owned());
        Some(ClusterEvent {
            reason: Some(reason.to_owned()),
            peer,
            ..self.event(EventKind::Fence, record, message)
        })
    }

    fn rejoined(&mut self, record: &Record, outcome: &Outcome) -> Option<ClusterEvent> {
        let earlier_failure = std::mem::replace(&mut self.rejoin_failure, outcome.why.clone());
        if !outcome.streams {
            // The daemon repeats an automatic rejoin that failed.
            let why = outcome.why.as_ref().filter(|_| outcome.exit != 0 && outcome.why != earlier_failure)?;
            return Some(self.event(
                EventKind::RejoinFailed,
                record,
                format!("{} did not rejoin: {why}", self.me()),
            ));
        }
        let reason = match outcome.method {
            Some(Method::Nothing) => return None,
            Some(Method::Follow) | None => "follow",
            Some(Method::Rewind) => "rewind",
            Some(Method::BaseBackup) => "base-backup",
        };
        let lost = outcome.loss.as_ref().filter(|loss| loss.transactions > 0);
        // With quorum commit, the event of the election says whether any of them had been acknowledged.
        let kind = if self.uses_quorum_commit { "discarded" } else { "lost" };
        let lost =
            lost.map_or_else(String::new, |loss| format!("; {kind} transactions: {}", loss.transactions));
        let primary = outcome.primary.as_deref().unwrap_or("the primary");
        let message = format!("{} rejoined as a standby of {primary} ({reason}){lost}", self.me());
        Some(ClusterEvent {
            reason: Some(reason.to_owned()),
            ..self.event(EventKind::Rejoin, record, message)
        })
    }

    fn resume(&mut self, record: &Record, pause: PauseId) -> Option<ClusterEvent> {
        let is_news = self.resumed.replace(pause) != Some(pause);
        is_news.then(|| self.event(EventKind::Resume, record, "the pause has ended".to_owned()))
    }

    fn connection(&mut self, record: &Record, peer: MemberId, is_up: bool) -> Option<ClusterEvent> {
        if !is_up && !self.connected.contains_key(&peer) || self.connected.insert(peer, is_up)? == is_up {
            return None;
        }
        let (me, peer) = (self.me(), self.name(peer));
        let (kind, message) = match is_up {
            true => (EventKind::Reconnect, format!("{me} reaches the daemon of {peer} again")),
            false => (EventKind::Disconnect, format!("{me} lost its connection to the daemon of {peer}")),
        };
        Some(ClusterEvent { peer: Some(peer.to_owned()), ..self.event(kind, record, message) })
    }
}

const fn fence_word(why: FenceReason) -> &'static str {
    match why {
        FenceReason::LeaseExpired | FenceReason::GuardDecided => "lease-expired",
        FenceReason::PostmasterGone | FenceReason::FoundDown => "postgres-down",
        FenceReason::HungAndQuorumAgrees | FenceReason::NotServing | FenceReason::ReplicationStalled => {
            "not-serving"
        }
        FenceReason::NoLease | FenceReason::DataNotElected => "not-elected",
        FenceReason::PromotionFailed | FenceReason::PromotionUnknown => "promote-failed",
        FenceReason::Superseded { .. } => "superseded",
        FenceReason::SwitchedOver => "switchover",
    }
}
