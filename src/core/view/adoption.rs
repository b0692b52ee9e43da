//! Forced adoptions as the view records them (O1 to O3): when the operator may force one, whether a paused primary's data was
//! replaced, and which data belongs to a history that the operator gave up.

use super::MemberView;
use super::salvage::Salvage;
use crate::{BootNanos, Nanos, Plant, Transition, planted};
use pgfo_events::{
    Announcement, Answer, CandidacyKind, DataChange, Decision, Lsn, MemberId, Message, NoAdoption,
    Observation, OperatorRequest, ProbeReport, Refusal, Term, Unelectable, Verdict,
};
use serde::{Deserialize, Serialize};

/// After a request to replace the history, no member runs for an ordinary election for this many leases.
const HOLD_LEASES: u64 = 2;
/// `pgfo adopt` repeats its request every second, so it has ended if none arrives for this long.
const REQUEST_GAP_MAX: Nanos = Nanos::from_millis(5_000);
/// The operator's choice of a member applies for this long after the last request.
const NAMING_LASTS: Nanos = Nanos::from_millis(60_000);

/// The state of a forced adoption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Adoption {
    /// The operator declared the other members gone, and this member is not announced yet (O1).
    pub sole_survivor: bool,
    /// The term that this member won to begin a new history, until it is announced.
    pub won: Option<Term>,
    /// When a member last asked for votes to begin a new history (O2).
    pub requested_at: Option<BootNanos>,
    /// How the local data changed while this member was the paused primary (O3).
    pub changed: Option<DataChange>,
    /// The furthest position at which the changed data was seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed_lsn: Option<Lsn>,
    /// When the operator last named this member in this outage (E10).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub named_at: Option<BootNanos>,
    /// Whether this member has registered all logs for that adoption (E17).
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub has_registered: bool,
    #[serde(skip_serializing_if = "crate::layout::is_default")]
    pub salvage: Salvage,
}

impl Adoption {
    /// The survivors continue at the next multiple of this number, in terms and in rosters. The lost members may have elected
    /// primaries and changed their list without them, and must find the survivors' numbers higher when they return.
    pub(crate) const STEP: u32 = 1_000_000;

    fn forget_requests(&mut self) {
        (self.requested_at, self.named_at, self.has_registered) = (None, None, false);
    }
}

impl MemberView {
    // ---- folding: called before the rest of the view folds the same record ----------------

    pub(super) fn observe_adoption(&mut self, observation: &Observation) {
        if self.is_named_in(observation) {
            self.adoption.named_at = Some(self.now);
        }
        match observation {
            Observation::ProcessStarted(_) => self.adoption.forget_requests(),
            Observation::ProbeCompleted { target, report: ProbeReport::Answered(answer), .. }
                if *target == self.me() && self.instance.unidentified.is_none() =>
            {
                self.adoption.changed = self.compare_data(answer, self.membership.forgetful);
                self.adoption.changed_lsn =
                    self.adoption.changed.and(self.adoption.changed_lsn.max(answer.lsn()));
            }
            Observation::MessageReceived { message: Message::VoteRequested(ask), .. }
                if ask.kind == CandidacyKind::NewHistory && ask.ask.term > self.announced_term() =>
            {
                self.adoption.requested_at = Some(self.now);
            }
            Observation::RejoinReported(report)
                if report.has_rejoined() && self.needs_rejoin() && self.adoption.changed.is_some() =>
            {
                self.adoption.changed = None;
                // The rest of the view must still see that the data needed the rejoin.
                self.data.state.apply(Transition::Strayed);
            }
            _ => {}
        }
    }

    pub(super) fn conclude_adoption(&mut self, decision: &Decision) {
        match decision {
            Decision::OthersDeclaredGone { above, .. } => {
                self.adoption.sole_survivor = true;
                self.voting.term_frozen = self.voting.term_frozen.max(*above);
                // L4: every promise to another member has expired, and no such member is left.
                (self.voting.promise_longest, self.membership.silence_owed) = (Nanos(0), Nanos(0));
                // The survivor's own pause protects its PostgreSQL until it has won.
                if !self.pause_protects() {
                    self.pauses.resumed = self.pauses.resumed.max(self.pauses.paused.take());
                    self.pauses.planned_pause = None;
                }
                self.membership.forgetful = false;
            }
            Decision::VoteRequested(ask) if ask.kind == CandidacyKind::NewHistory => {
                self.adoption.requested_at = Some(self.now);
            }
            Decision::ElectionWon { term, kind: CandidacyKind::NewHistory, .. } => {
                self.adoption.won = Some(*term);
                // The promotion needs a lease that is renewed, which an operator's pause would prevent.
                self.pauses.planned_pause = None;
            }
            Decision::PrimaryAnnounced(_) => self.adoption = Adoption::default(),
            Decision::AnnouncementAdopted(winner) if winner.term > self.announced_term() => {
                self.adoption.forget_requests();
                if winner.replaces_history() {
                    self.pauses.planned_pause = None;
                }
            }
            Decision::LineageConfirmed(_) => self.adoption.changed = None,
            Decision::RosterCommitted(_) | Decision::MembersCommitted(_)
                if self.leadership.tenure.is_none() =>
            {
                self.adoption.has_registered = self.adoption.named_at.is_some();
            }
            _ => {}
        }
    }

    fn is_named_in(&self, observation: &Observation) -> bool {
        use OperatorRequest::{Adopt, AdoptConfirmed, AdoptWithLoss};
        self.request_in(observation).is_some_and(|request| {
            request.target == self.me()
                && matches!(request.command, Adopt { .. } | AdoptConfirmed { .. } | AdoptWithLoss { .. })
        })
    }

    /// E10: returns whether the operator's choice of this member is too old to act on. The operator may have chosen another one since.
    pub(crate) fn has_naming_lapsed(&self) -> bool {
        self.adoption.named_at.is_some_and(|at| self.now.nanos_since(at) >= NAMING_LASTS.0)
            && !planted(Plant::NamingNeverLapses)
    }

    /// E17: returns whether this member has made elections possible again for its own adoption, which the operator still requests.
    pub(crate) fn holds_elections(&self) -> bool {
        self.adoption.has_registered
            && self.adoption.named_at.is_some_and(|at| self.now.nanos_since(at) < REQUEST_GAP_MAX.0)
    }

    /// O3: returns how the data that gave this answer differs from the data that was elected.
    pub(crate) fn compare_data(&self, answer: &Answer, has_lost_records: bool) -> Option<DataChange> {
        let elected = self.announced()?;
        let same_system = answer.system_id == elected.system_id;
        let known = self.adoption.changed.filter(|change| *change != DataChange::SystemId || !same_system);
        // A pause for a stopped daemon may end before the first answer of a PostgreSQL instance that was started in the
        // meantime.
        let could_change = self.pause_protects() || !self.is_writable();
        if planted(Plant::ChangedDataLeads) {
            return known;
        }
        if self.leadership.tenure != Some(elected.term) || !could_change {
            return known;
        }
        if !same_system {
            return Some(DataChange::SystemId);
        }
        // Restored data on the same timeline grows past the old position sooner or later.
        if answer.in_recovery || known == Some(DataChange::Position) && !self.is_put_back(answer) {
            return known;
        }
        if answer.timeline.is_some_and(|timeline| timeline != elected.lineage.timeline) {
            // The log may have lost the election of that timeline, which is then unknown to it (E3). M7 fences the instance.
            return if has_lost_records { known } else { Some(DataChange::Timeline) };
        }
        let restarted = answer.postmaster_started > self.local.last_started;
        (restarted && self.ends_before_tenure(answer)).then_some(DataChange::Position)
    }

    /// Returns whether a restart has brought the elected data back: it reaches a position that the older copy never did.
    fn is_put_back(&self, answer: &Answer) -> bool {
        let reached = self.primary_status.primary_lsn.map(|(_, lsn)| lsn);
        let restarted = answer.postmaster_started > self.local.last_started;
        restarted && self.adoption.changed_lsn < reached && answer.lsn() >= reached
    }

    /// Returns whether the WAL of this answer ends before the position that this member reached as the primary.
    fn ends_before_tenure(&self, answer: &Answer) -> bool {
        // A crash of the host may lose WAL that was written and not flushed, so the pause must have begun in this boot.
        let same_boot = self.hands_off() && self.pauses.planned_at != BootNanos(0);
        let reached = self
            .primary_status
            .primary_lsn
            .filter(|(term, _)| same_boot && self.leadership.tenure == Some(*term));
        reached.zip(answer.lsn()).is_some_and(|((_, reached), lsn)| lsn < reached)
    }

    // ---- which data is the cluster's ------------------------------------------------------

    /// O2: returns whether the local data was last confirmed on a history that the operator has replaced since.
    pub fn has_former_data(&self) -> bool {
        let replaced = |opened| self.winners.history.iter().any(|a| a.replaces_history() && a.term > opened);
        self.lineage().is_some_and(|line| replaced(line.opened)) && !planted(Plant::FormerDataCounts)
    }

    /// O2, O3: returns whether the local data is known not to be on the cluster's history.
    pub(crate) fn has_other_data(&self) -> bool {
        self.has_former_data() || self.adoption.changed.is_some()
    }

    /// Returns whether only the operator may have the local data rewound or rebuilt. A new log cannot tell on which side of a
    /// replacement its data lies.
    pub fn keeps_its_data(&self) -> bool {
        let unknown =
            self.lineage().is_none() && self.winners.history.iter().any(Announcement::replaces_history);
        self.has_left(self.me()) || self.has_other_data() || unknown
    }

    /// O2: returns whether the former data could not stream from this winner, so that streaming proves a new base backup. A
    /// former timeline with the same number would stream without an error (E3).
    pub fn former_data_cannot_stream(&self, winner: &Announcement) -> bool {
        let Some(line) = self.lineage().filter(|_| self.has_former_data()) else { return false };
        let other_system =
            self.winners.history.iter().any(|a| a.lineage == line && a.system_id != winner.system_id);
        other_system || self.highest_own_timeline(line) < winner.lineage.timeline
    }

    /// Returns why this member cannot be elected, if a forced adoption or replaced data is the reason.
    pub(super) fn adoption_obstacle(&self) -> Option<Unelectable> {
        // A restore that is still in recovery has not chosen its timeline yet.
        let restores = |a: &Answer| a.in_recovery && self.ends_before_tenure(a);
        if self.answer().is_some_and(|a| self.adoption.changed.is_some() || restores(a)) {
            return Some(Unelectable::DataChanged);
        }
        let hold = HOLD_LEASES * self.settings.lease_duration.0;
        // E17: the lost logs may have known a newer state, so not even the named member may claim a proof.
        let is_held = |member| self.heartbeat(member).is_some_and(|it| it.extensions.holds_elections);
        let requested = self.adoption.requested_at.is_some_and(|at| self.now.nanos_since(at) < hold)
            || self.primary_status.verdict.is_down()
                && (self.holds_elections() || self.settings.others().any(is_held));
        match self.leadership.tenure {
            Some(_) => None,
            None if self.has_former_data() => Some(Unelectable::FormerData),
            None => (requested || self.adoption.sole_survivor || self.is_abandoning())
                .then_some(Unelectable::AdoptionUnderWay),
        }
    }

    // ---- when the operator may force an adoption ------------------------------------------

    /// O1: returns whether this member may become a cluster of its own.
    pub fn may_continue_alone(&self, replace_history: bool) -> Result<(), NoAdoption> {
        // A member whose removal was in progress may be the only one left.
        self.may_force(self.settings.has_postgres() || self.has_left(self.me()))?;
        let mut hears_quorum = self.hears_registered_quorum();
        if planted(Plant::SurvivorBesideQuorum) {
            hears_quorum = false;
        }
        if hears_quorum {
            return Err(NoAdoption::QuorumReachable);
        }
        let lease = self.settings.lease_duration.0;
        // A stalled daemon could not have heard any member.
        let mut listens_since = self.health.awake_since;
        if planted(Plant::StalledSurvivorContinues) {
            listens_since = self.started_at;
        }
        let just_lost = |m| {
            let last = self.peer(m).map_or(listens_since, |peer| peer.heard_at.max(listens_since));
            !self.reaches(m) && self.now.nanos_since(last) < lease
        };
        let promised = self.valid_promise().is_some_and(|p| p.holder != self.me());
        if promised || self.silence_left() > Nanos(0) || self.settings.others().any(just_lost) {
            return Err(NoAdoption::TooEarly);
        }
        let answer = self.ready_to_lead()?;
        let other_system = self.system_id().is_some_and(|id| id != answer.system_id);
        if (other_system || self.has_other_data() || self.origin().is_foreign()) && !replace_history {
            return Err(NoAdoption::DataChanged);
        }
        Ok(())
    }

    /// O2: returns whether this member may ask the others to accept its data as the cluster's.
    pub fn may_replace_history(&self) -> Result<(), NoAdoption> {
        self.may_force(self.settings.has_postgres())?;
        if !self.hears_quorum() {
            return Err(NoAdoption::NoQuorum);
        }
        let unreachable = self.settings.others().find(|m| !self.has_left(*m) && self.heartbeat(*m).is_none());
        if let Some(unreachable) =
            unreachable.filter(|_| self.before_rosters() || self.logs_need_registering())
        {
            return Err(NoAdoption::LogsUnregistered { unreachable });
        }
        self.ready_to_lead().map(drop)
    }

    /// Returns whether this member cannot be elected because its log, or the logs of too many voters, are not registered (M1).
    pub fn logs_need_registering(&self) -> bool {
        !self.registered() || !self.hears_registered_quorum() || self.has_forgotten_rosters()
    }

    /// E10: returns whether this member knows no roster, and some log has lost records. No ordinary adoption succeeds then.
    pub fn has_forgotten_rosters(&self) -> bool {
        self.before_rosters() && self.no_member_remembers() == Err(Refusal::NotRegistered)
    }

    /// E17: returns whether all members are reachable, and too few of their logs are registered for any election.
    pub fn lacks_registered_logs(&self) -> bool {
        !self.hears_registered_quorum() && self.must_register_logs()
    }

    /// E17: returns whether all members are reachable, and this member can be adopted only after new logs have been registered.
    pub fn must_register_logs(&self) -> bool {
        let is_idle =
            |m: MemberId| self.has_left(m) || self.heartbeat(m).is_some_and(|h| h.lease_left.is_none());
        !self.before_rosters()
            && (!self.registered() || !self.hears_registered_quorum())
            && self.settings.others().all(is_idle)
    }

    /// E17: returns whether this member may register all logs because the operator has named it. A member that knows a newer
    /// roster or synchronous state shares it within a heartbeat.
    pub(crate) fn may_register_all_logs(&self) -> bool {
        let agrees = |m: MemberId| {
            self.heartbeat(m).filter(|_| !self.has_left(m)).is_none_or(|h| {
                // M6: members that keep a newer list do not accept each other's older rosters.
                let is_outdated =
                    self.membership.kept.as_ref().is_some_and(|kept| h.roster_number < kept.edition);
                (h.roster_number == self.membership.roster.number || is_outdated)
                    && h.extensions.sync.version == self.quorum_commit.version()
            })
        };
        self.must_register_logs() && self.may_replace_history().is_ok() && self.settings.others().all(agrees)
    }

    /// Returns whether the survivor can win its own vote now (O1).
    pub(crate) fn survivor_may_run(&self) -> bool {
        let waits = self.silence_left() > Nanos(0) || self.promotion_failed_lately() || self.is_unguarded();
        self.adoption.sole_survivor && !waits && self.may_replace_history().is_ok()
    }

    /// M1: returns whether the reachable members with a registered log are a quorum.
    pub fn hears_registered_quorum(&self) -> bool {
        let registered = |m: MemberId| match m == self.me() {
            true => self.registered(),
            false => self.before_rosters() || self.has_joined(m),
        };
        self.is_quorum(|m| self.reaches(m) && registered(m))
    }

    fn may_force(&self, has_postgres: bool) -> Result<(), NoAdoption> {
        if !has_postgres {
            return Err(NoAdoption::NoPostgres);
        }
        if self.health.duplicate {
            return Err(NoAdoption::Duplicate);
        }
        if self.health.log_stalled || self.health.quarantined {
            return Err(NoAdoption::DaemonImpaired);
        }
        if self.is_unidentified() {
            return Err(NoAdoption::Unidentified);
        }
        let writes = |m: &MemberId| {
            self.heartbeat(*m).and_then(|h| h.postgres).is_some_and(|p| p.in_recovery == Some(false))
        };
        let seen =
            self.primary().filter(|p| *p != self.me() && self.primary_status.verdict == Verdict::Reachable);
        match self.settings.others().find(writes).or(seen) {
            Some(member) => Err(NoAdoption::PrimaryLives { member }),
            None => Ok(()),
        }
    }

    /// Returns the answer of a PostgreSQL instance that could be announced, once the previous primary is known to be down.
    fn ready_to_lead(&self) -> Result<&Answer, NoAdoption> {
        if self.primary().is_some_and(|p| p != self.me()) && !self.primary_status.verdict.is_down() {
            return Err(NoAdoption::TooEarly);
        }
        self.answer().filter(|a| !a.in_recovery || self.settled()).ok_or(NoAdoption::PostgresNotReady)
    }
}
