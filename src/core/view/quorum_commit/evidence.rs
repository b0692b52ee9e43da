//! The positions that prove a candidate to have every acknowledged commit (Q3), and whether this member's own position may serve
//! as such evidence (Q5).

use crate::{BootNanos, Change, MemberView, Origin, Plant, TAKEOVER_GAP_MAX, Transition, Trust, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    Announcement, Answer, BootId, Decision, Event, FreezeOutcome, Heartbeat, Lsn, MemberId, Message,
    Observation, Position, ProbeReport, SyncDecision, SyncMessage, SyncObservation, SyncProof, Term,
    Unelectable,
};

/// A slow link transfers this much WAL in about a second.
const UNLISTED_GAP_MAX: u64 = 1024 * 1024;

/// The evidence that this member has collected as a candidate, and what it knows about the reliability of its own data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Evidence {
    /// The term of this member's last candidacy.
    pub term: Term,
    /// The responses to that candidacy.
    pub reported: Vec<(MemberId, Option<Position>)>,
    /// The members from which this member has tried to fetch WAL since it last gave up.
    pub fetched_from: Vec<MemberId>,
    /// The boot in which PostgreSQL last ran with `fsync = off`.
    pub unsynced_in: Option<BootId>,
    /// The end of the stopped former primary's WAL, as read since it last accepted writes.
    pub wal_end: Option<Lsn>,
    /// The source of the fetch in progress, and the end of the local WAL at its beginning.
    pub fetching: Option<(MemberId, Lsn)>,
    /// The same for the last fetch from each member that has ended since the last announcement (Q12).
    pub tried: Vec<(MemberId, Lsn)>,
    /// The members that were far behind this one in its last proof (Q7).
    pub lagging: Vec<MemberId>,
}

impl Evidence {
    fn end_fetch(&mut self) {
        if let Some((from, at)) = self.fetching.take() {
            self.tried.retain(|(by, _)| *by != from);
            self.tried.push((from, at));
        }
    }
}

impl MemberView {
    /// Q3, Q5: returns a position after which this member has no acknowledged commit, if it is frozen for this term.
    pub fn sync_position(&self, term: Term) -> Option<Position> {
        let position = match &self.quorum_commit.store {
            Some(store) => store.range.filter(|_| store.stopped_for >= Some(term)).map(|(_, end)| end),
            None if planted(Plant::UnfrozenPositionProves) => self.rough_position(),
            None => self
                .frozen_end(term)
                .or_else(|| self.stopped_primary_position())
                .or_else(|| self.frozen_fork(term)),
        };
        let end = position.filter(|end| self.is_bound(*end) || planted(Plant::GoneBackCounts))?;
        if self.hears_of_later_copy(end) {
            return None;
        }
        Some(self.intact_end_past_fork(term, end).unwrap_or(end))
    }

    /// Q3: returns whether a heartbeat shows that this former primary has lost WAL. The candidate may not reach that member.
    fn hears_of_later_copy(&self, end: Position) -> bool {
        if planted(Plant::PrimaryIgnoresCopies) || planted(Plant::RefusedFreezeHidesCopy) {
            return false;
        }
        if !self.applies(Change::FormerPrimaryHeedsCopies) {
            return false;
        }
        let Some(state) = self.binding_sync_state().filter(|state| state.primary == self.me()) else {
            return false;
        };
        // E3: a winner that this member does not know may have used the same timeline ID.
        let is_elsewhere = |heard: &Heartbeat| {
            heard.electable != Err(Unelectable::NotRegistered)
                && heard.extensions.known_end.is_some_and(|theirs| theirs.lineage != end.lineage)
        };
        let others =
            self.settings.others().filter(|member| !self.heartbeat(*member).is_some_and(is_elsewhere));
        let mut copies = others.filter_map(|member| self.heard_position(member, end.lineage));
        copies.any(|copy| self.history().disproves_primary(state, end, copy))
    }

    /// E16: returns where this member's own promotions left the history, if they precede the state's primary and the standby is frozen.
    /// It has received no WAL since, so it has confirmed no later commit, even if that primary has listed it.
    fn frozen_fork(&self, term: Term) -> Option<Position> {
        if !self.applies(Change::ForkBoundsConfirmedCommits) {
            return None;
        }
        let (state, (first, fork)) = self.binding_sync_state().zip(self.verified_fork())?;
        let is_frozen = self.voting.term_frozen >= term && self.frozen_at().is_some();
        let is_earlier = state.primary != self.me() && first < state.version.term;
        let has_followed =
            self.data.attached >= Some(first) || self.has_streamed(self.unannounced_timeline()?);
        (is_frozen && is_earlier && !has_followed && !self.is_unidentified()).then_some(fork)
    }

    /// E18: returns the intact position, if the damage begins at or after the point where the state's primary left this timeline.
    /// That primary's election has decided about the WAL after its fork, and no candidate could fetch the damaged part.
    fn intact_end_past_fork(&self, term: Term, end: Position) -> Option<Position> {
        let (state, winner) = self.binding_sync_state().zip(self.announced())?;
        let intact = self.frozen_position(term).filter(|it| it.lineage == end.lineage && *it < end)?;
        let is_decided = (state.primary, state.version.term) == (winner.primary, winner.term)
            && winner
                .fork()
                .is_some_and(|(parent, fork)| parent == end.lineage && Lsn(0) < fork && fork <= intact.lsn);
        is_decided.then_some(intact)
    }

    /// E18: returns the end of the frozen WAL, including a part that cannot be replayed.
    fn frozen_end(&self, term: Term) -> Option<Position> {
        let intact = self.frozen_position(term)?;
        if planted(Plant::DamageHidesCommits) || planted(Plant::PreVotePositionCounts) {
            return Some(intact);
        }
        Some(Position { lsn: self.frozen_at()?.lsn?, ..intact }).max(self.damaged_until())
    }

    /// Q10: returns whether a member froze for this primary's election at a position that the new timeline includes.
    pub(super) fn was_before_fork(&self, member: MemberId) -> bool {
        let term = self.announced_term();
        self.proven_in(term).is_some_and(|fork| {
            self.reported_sync_position(member, term)
                .is_some_and(|at| at.lineage == fork.lineage && at <= fork)
        })
    }

    /// Returns the position that a member reported for this member's candidacy in `term`.
    pub fn reported_sync_position(&self, member: MemberId, term: Term) -> Option<Position> {
        if member == self.me() {
            return self.sync_position(term);
        }
        let evidence = &self.quorum_commit.evidence;
        evidence.reported.iter().find(|(by, _)| *by == member && evidence.term == term)?.1
    }

    /// Returns the members that a failover has to wait for, or `None` if the reachable members may suffice. An election can still
    /// fail for lack of evidence, because only the freeze shows the positions.
    pub fn sync_members_needed(&self) -> Option<Vec<MemberId>> {
        let state = self.binding_sync_state()?;
        let reports = |member| self.reaches(member) && !self.has_left(member);
        (!state.is_satisfied(state.floor, reports)).then(|| state.needed(reports))
    }

    fn stopped_primary_position(&self) -> Option<Position> {
        let lineage = self.announced().filter(|winner| winner.primary == self.me())?.lineage;
        let intact = self.origin() == Origin::Announced(lineage) && !self.is_unidentified();
        // Q3: a sealed instance acknowledges nothing more, so the end of its WAL stays valid during its crash recovery.
        let recovers = self.local.runs == Some(true) && self.local.sealed && self.answer().is_none();
        let stopped = (self.local.runs == Some(false) || recovers) && self.leadership.tenure.is_none();
        let lsn = self.quorum_commit.evidence.wal_end?;
        (intact && stopped).then_some(Position { lineage, lsn })
    }

    /// E2: a former primary cannot be frozen during its crash recovery. It has no upstream (Q10) and a known position, so it
    /// counts as stopped until it answers.
    pub(in crate::view) fn freeze_outcome(&self, observed: &FreezeOutcome) -> FreezeOutcome {
        let recovers = self.binding_sync_state().is_some() && self.stopped_primary_position().is_some();
        match observed {
            FreezeOutcome::NotObserved { .. } if recovers => FreezeOutcome::NothingRuns,
            other => other.clone(),
        }
    }

    pub(super) fn fold_evidence(&mut self, event: &Event) {
        match event {
            Event::Observed(observation) => self.observe_evidence(observation),
            Event::Decided(decision) => self.conclude_evidence(decision),
        }
        // A new or restored log does not know how far the data went. A rejoin forgets the timeline history (R3).
        if !self.registered() || self.settings.has_postgres() && self.lineage().is_none() {
            self.go_back();
        }
    }

    /// Q12: records the beginning of a fetch. A primary that has to fetch WAL of its own timeline has lost that WAL (Q5).
    fn begin_fetch(&mut self, from: MemberId, until: Lsn) {
        self.quorum_commit.evidence.fetching = self.standby_lsn().map(|own| (from, own));
        if planted(Plant::PrimaryNeverBehind) {
            return;
        }
        let wrote =
            self.announced().is_some_and(|w| w.primary == self.me() && self.lineage() == Some(w.lineage));
        if wrote && !self.is_repair(until) {
            self.go_back();
        }
    }

    /// Q7: returns whether a member would hold up the winner's first commits. A member that was listed has shown that it keeps up.
    fn lags(&self, member: MemberId, proof: &SyncProof) -> bool {
        let gap_max = if self.is_synchronous(member) { TAKEOVER_GAP_MAX } else { UNLISTED_GAP_MAX };
        let heard = || self.heartbeat(member)?.postgres.and_then(|it| it.received.max(it.replayed));
        let end = self.reported_sync_position(member, proof.term).map(|at| at.lsn).or_else(heard);
        end.is_some_and(|end| proof.own.lsn.bytes_since(end) > gap_max)
    }

    fn conclude_evidence(&mut self, decision: &Decision) {
        match decision {
            Decision::CatchUpOrdered { from, until, .. } => self.begin_fetch(*from, *until),
            Decision::QuorumCommit(SyncDecision::Proven(proof)) => {
                self.quorum_commit.evidence.lagging =
                    self.settings.others().filter(|it| self.lags(*it, proof)).collect();
            }
            // This member has stopped waiting for the fetch. Another candidate's interruption says nothing about the source.
            Decision::FreezePromised { candidate, .. } if *candidate == self.me() => {
                self.quorum_commit.evidence.end_fetch();
            }
            // E20: other candidates could interrupt this fetch forever, and the winner asks the source again.
            Decision::FreezePromised { .. } if self.settings.extensions.salvage_timeout.0 > 0 => {
                self.quorum_commit.evidence.end_fetch()
            }
            Decision::FreezePromised { .. } => self.quorum_commit.evidence.fetching = None,
            Decision::PrimaryAnnounced(_) | Decision::AnnouncementAdopted(_) => {
                self.quorum_commit.evidence.tried.clear();
            }
            _ => {}
        }
        let evidence = &mut self.quorum_commit.evidence;
        match decision {
            Decision::CandidacyOpened { term, .. } => {
                (evidence.term, evidence.reported) = (*term, Vec::new())
            }
            Decision::PromotionOrderedOf { .. }
            | Decision::LeaseExtended { .. }
            | Decision::FenceOrdered { .. } => evidence.wal_end = None,
            Decision::CatchUpOrdered { from, .. } if !evidence.fetched_from.contains(from) => {
                evidence.fetched_from.push(*from);
            }
            Decision::ElectionAbandoned { .. }
            | Decision::CandidacyYielded { .. }
            | Decision::ElectionWon { .. }
            | Decision::AnnouncementAdopted(_) => {
                evidence.fetched_from.clear();
            }
            Decision::QuorumCommit(SyncDecision::Proven(proof)) => {
                self.data.state.apply(Transition::Proven { term: proof.term, at: proof.own });
            }
            Decision::QuorumCommit(SyncDecision::DiscardOrdered) => self.go_back(),
            _ => {}
        }
    }

    fn observe_evidence(&mut self, observation: &Observation) {
        let (me, boot) = (self.me(), self.process.boot_id);
        let evidence = &mut self.quorum_commit.evidence;
        match observation {
            Observation::ProcessStarted(_) => {
                evidence.wal_end = None;
                // The clock may be that of another boot, and a power cut loses what was not flushed.
                if evidence.unsynced_in.take_if(|then| *then != boot).is_some()
                    || self.trust() == Trust::MayHaveGoneBack
                {
                    self.go_back();
                }
            }
            Observation::WalEndRead { end } => evidence.wal_end = *end,
            Observation::CatchUpCompleted { .. } => evidence.end_fetch(),
            Observation::PostmasterSeen { sealed: false, .. } => evidence.wal_end = None,
            Observation::QuorumCommit(SyncObservation::Checked { outcome: Ok(report), .. }) => {
                evidence.unsynced_in = (!report.fsync).then_some(boot);
            }
            Observation::QuorumCommit(SyncObservation::WalStoreChanged(store)) => {
                let end = store.range.map(|(_, end)| end);
                self.see_own_wal(end, end);
            }
            Observation::ProbeCompleted { target, report: ProbeReport::Answered(answer), took, .. } => {
                if *target != me {
                    return self.see_primary_wal(
                        *target,
                        answer,
                        BootNanos(self.now.0.saturating_sub(took.0)),
                    );
                }
                if self.local.runs == Some(true) {
                    evidence.wal_end = None;
                }
                self.see_standby_wal(answer);
            }
            Observation::MessageReceived { from, message, .. } => match message {
                Message::Heartbeat(heartbeat) => self.see_replayed(*from, heartbeat),
                Message::QuorumCommit(SyncMessage::PositionReported { term, nonce, position })
                    if *term == evidence.term && *nonce == self.process.nonce =>
                {
                    evidence.reported.retain(|(by, _)| by != from);
                    evidence.reported.push((*from, *position));
                    evidence.reported.sort_unstable();
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn go_back(&mut self) {
        self.data.state.apply(Transition::Doubted { now: self.now });
    }

    fn see_standby_wal(&mut self, answer: &Answer) {
        if !answer.in_recovery {
            return;
        }
        let Some(own) = self.rough_position() else { return };
        let replayed = answer.replayed.map(|lsn| Position { lsn, ..own });
        if self.settled() {
            return self.see_own_wal(Some(own), replayed);
        }
        // The rule below would hide this bug.
        if planted(Plant::RefusedFreezeHidesCopy) {
            return;
        }
        // Q5: the WAL may go on, but what has been replayed was on disk.
        if let Some(replayed) = replayed {
            self.data.state.apply(Transition::Durable(replayed));
        }
    }

    /// `end` is the end of the local WAL, and `durable` is a position that it still has after any restart.
    fn see_own_wal(&mut self, end: Option<Position>, durable: Option<Position>) {
        self.data.state.apply(Transition::EndSeen { end, durable, now: self.now });
    }

    /// Every commit that the data confirmed before it went back lies before the position that a later probe of the primary finds.
    fn see_primary_wal(&mut self, target: MemberId, answer: &Answer, asked_at: BootNanos) {
        let Some(winner) = self.announced().filter(|winner| winner.primary == target).copied() else {
            return;
        };
        let writes = !answer.in_recovery
            && (answer.system_id, answer.timeline) == (winner.system_id, Some(winner.lineage.timeline));
        let stored = self.quorum_commit.store.as_ref().and_then(|store| store.range).map(|(_, end)| end);
        if writes && self.awaits_target(asked_at) {
            if let Some(lsn) = answer.lsn() {
                self.data.state.apply(Transition::TargetFound(Position { lineage: winner.lineage, lsn }));
            }
            // The store of an idle cluster reports no change.
            if stored.is_some() {
                self.see_own_wal(stored, stored);
            }
        }
    }

    /// The primary's own position may be unflushed or lie within a record. What a standby has replayed, or a WAL store
    /// has confirmed, is complete on both disks.
    fn see_replayed(&mut self, from: MemberId, heartbeat: &Heartbeat) {
        if !self.is_writable() || !self.lease_is_valid() {
            return;
        }
        let Some(own) = self.rough_position() else { return };
        let follows =
            heartbeat.electable.is_ok() && heartbeat.announced.is_some_and(|a| a.lineage == own.lineage);
        let standby =
            heartbeat.postgres.filter(|p| follows && p.streaming && p.timeline == Some(own.lineage.timeline));
        let confirmed = self.quorum_commit.standbys.progress.get(&from).and_then(|progress| progress.flushed);
        let is_on_timeline = confirmed > self.announced().and_then(Announcement::fork).map(|(_, at)| at);
        let mut stored = None;
        if self.is_synchronous(from) && is_on_timeline {
            stored = heartbeat.extensions.sync.stored.map(|(_, end)| end);
        }
        if planted(Plant::PrimaryNeverBehind) {
            stored = None;
        }
        let replayed = standby.and_then(|p| p.replayed).or(stored).filter(|lsn| *lsn <= own.lsn);
        if let Some(lsn) = replayed {
            self.data.state.apply(Transition::Durable(Position { lsn, ..own }));
        }
    }
}
