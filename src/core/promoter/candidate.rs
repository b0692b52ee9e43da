//! The candidate's state: the phase of its election attempt, and the transitions between phases. This module decides nothing.
//!
//! | phase | waits for | the rules that end it | what they decide, and the next phase |
//! | --- | --- | --- | --- |
//! | `Idle` | a primary that is down | `open` | `PreVoteAsked`: `Asking` |
//! | `Asking` | pre-vote responses (E1) | `plan` | `ElectionPlanned`: `Planned` |
//! | `Planned` | promises to expire, and better ranked members (E5) | `stand` | `CandidacyOpened`: `Freezing` |
//! | `Freezing` | the members' positions (E2) | `ask_for_votes` | `VoteRequested`: `AwaitingVotes`; `CatchUpOrdered`: `CatchingUp` |
//! | `AwaitingVotes` | votes (E6) | `win`, `lose` | `ElectionWon`: `Promoting`; `CatchUpOrdered`: `CatchingUp` |
//! | `Promoting` | its guard, its replay (E18), then the promotion (E8) | `go_on_promoting`, `announce` | `PrimaryAnnounced`: `Idle` |
//! | `CatchingUp` | WAL of a better placed member (E7) | | `Idle`, once it ends |
//!
//! `ElectionAbandoned`, `CandidacyYielded`, `CandidacyWithheld` and `LeaseReleased` return to `Idle` from any phase.

use super::heard;
use super::lease::counts_until;
use super::promotion::naming_forbidden;
use crate::choice::YIELDS_MAX;
use crate::{BootNanos, MemberView, Nanos};
use alloc::collections::BTreeMap;
use pgfo_events::prelude::*;
use pgfo_events::{
    CandidacyKind, Deadline, Decision, FollowOutcome, GuardReport, LeaseAsk, Lineage, Lsn, MemberId, Message,
    NoElection, Observation, OperatorRequest, Position, PreVoteResponse, ProbeReport, Refusal, Roster, Term,
    Unelectable, Verdict,
};
use serde::{Deserialize, Serialize};

/// The timeout for pre-vote responses is doubled at most this many times.
const PATIENCE_MAX: u8 = 8;

/// A withheld candidacy is reconsidered after this many retry intervals. Waiting loses nothing.
const WITHHELD_RETRIES: u64 = 5;

/// Q3: a fetch that makes no progress for this long ends, so that it cannot hold up another source or a proven candidate.
const FETCH_STALL_MAX: Nanos = Nanos::from_millis(8_000);

/// The responses to a pre-vote, with the times at which they arrived.
pub(super) type Answers = BTreeMap<MemberId, (BootNanos, PreVoteResponse)>;

/// A member's response to the freeze request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum FreezeAnswer {
    Frozen { position: Option<Position>, electable: Result<(), Unelectable>, priority: u32 },
    Refused(Refusal),
}

/// The phase of an election attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Phase {
    #[default]
    Idle,
    Asking {
        number: u64,
        ends_at: BootNanos,
        answers: Answers,
    },
    Planned {
        at: BootNanos,
        above: Term,
    },
    Freezing {
        term: Term,
        ends_at: BootNanos,
        answers: BTreeMap<MemberId, FreezeAnswer>,
    },
    #[serde(rename = "Standing")]
    AwaitingVotes {
        ask: LeaseAsk,
        kind: CandidacyKind,
        ends_at: BootNanos,
        granted: Vec<MemberId>,
        refused: BTreeMap<MemberId, Refusal>,
    },
    Promoting {
        term: Term,
        /// No rule reads this field. It remains because a checkpoint must be written back exactly as it was read.
        kind: CandidacyKind,
        armed: bool,
        ordered: bool,
        ends_at: BootNanos,
    },
    CatchingUp {
        ends_at: BootNanos,
        /// The received and the replayed position in the last probe. Without them, no progress moves the deadline.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reached: Option<(Option<Lsn>, Option<Lsn>)>,
        /// Whether the WAL that is not fetched may be lost, so that a stall is tolerated for the full follow timeout.
        #[serde(default, skip_serializing_if = "core::ops::Not::not")]
        may_lose: bool,
    },
}

/// The candidate's memory of its earlier attempts in this outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Tries {
    /// The operator named this member, so it may run for election even in manual mode or with priority 0.
    pub(super) named: bool,
    /// The operator named this member, and accepts the loss of acknowledged commits (Q3).
    pub(super) accepts_data_loss: bool,
    /// No WAL could be fetched from a better placed member, so the next candidacy accepts a loss (E7).
    pub(super) accepts_loss: bool,
    /// A voter with an unknown timeline history has more bytes of WAL, which no member can stream, so the next candidacy
    /// accepts their loss (E7). The vote request has one flag for both cases: a voter that knows its timeline history reads the
    /// flag as `accepts_loss`.
    pub(super) accepts_unknown: bool,
    /// The number of consecutive yields that produced no winner (E5).
    pub(super) yields: u8,
    /// How many times the timeout for pre-vote responses was doubled because connected members did not respond in time (E1).
    pub(super) patience: u8,
    /// When this member began to wait for a better placed standby that had just started (E5), or for a sound member (E22). It is
    /// kept until another member is the primary, so that the wait does not happen twice.
    pub(super) waited_since: Option<BootNanos>,
    /// Another candidate yielded to this member, so this member skips the delay for its rank.
    pub(super) preferred: bool,
    /// The last reported reason for not running for election.
    pub(super) withheld: Option<Unelectable>,
}

/// The candidate's state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Candidate {
    pub(super) phase: Phase,
    /// The earliest time for the next attempt.
    pub(super) retry_at: BootNanos,
    pub(super) tries: Tries,
    /// The highest term that this member opened. A member runs only once per term, so the end of a candidacy identifies exactly
    /// one candidacy (L8).
    pub(super) opened: Option<Term>,
    /// The term in which this process last requested votes, until it wins that term or notifies the voters that it has
    /// withdrawn (L8).
    pub(super) asked_in: Option<Term>,
    /// The roster in the last adoption's vote request. The roster that is registered must be the one that was voted on (M1).
    pub(super) asked_roster: Option<Box<Roster>>,
    /// The start time of the postmaster at the last vote request. With quorum commit, the votes apply to no other (E11).
    pub(super) voted_postmaster: Option<i64>,
}

impl Candidate {
    // ---- observations --------------------------------------------

    pub(super) fn observe(&mut self, view: &MemberView, observation: &Observation) {
        if let Some((from, message)) = heard(observation) {
            self.hear_answer(view, from, message);
        }
        if view.has_naming_lapsed() {
            (self.tries.named, self.tries.accepts_data_loss) = (false, false);
        }
        match view.request_in(observation).map(|request| request.command) {
            Some(OperatorRequest::Adopt { member }) if member == view.me() => {
                self.name_it(view, false, false)
            }
            Some(OperatorRequest::AdoptWithLoss { member, confirmed }) if member == view.me() => {
                self.name_it(view, confirmed, true)
            }
            Some(OperatorRequest::AdoptConfirmed { member }) if member == view.me() => {
                self.name_it(view, true, false)
            }
            _ => {}
        }
        match observation {
            Observation::SessionsBegan { named, postmaster_started }
                if self.voted_postmaster == Some(*named) =>
            {
                self.voted_postmaster = Some(*postmaster_started);
            }
            Observation::FreezeCompleted { term: frozen_term, .. } => {
                let patience = view.after(self.patience(view));
                if let Phase::Freezing { term, ends_at, .. } = &mut self.phase
                    && term == frozen_term
                {
                    *ends_at = (*ends_at).min(patience);
                }
            }
            Observation::GuardReported(GuardReport::Armed { term: armed_term, until })
                if *until > view.now =>
            {
                if let Phase::Promoting { term, armed, .. } = &mut self.phase
                    && term == armed_term
                {
                    *armed = true;
                }
            }
            Observation::ProbeCompleted { target, .. } if *target == view.me() => self.see_progress(view),
            Observation::SalvageReported { .. } => {
                if let Phase::Promoting { ends_at, .. } = &mut self.phase {
                    *ends_at = view.after(view.settings.promote_timeout);
                }
            }
            Observation::DeadlinePassed(Deadline::ElectionDue) => {
                if matches!(self.phase, Phase::CatchingUp { ends_at, .. } if view.now >= ends_at) {
                    self.tries.accepts_loss = true;
                    self.idle_until(view.now);
                }
            }
            Observation::CatchUpCompleted { outcome, .. } => {
                self.tries.accepts_loss = !matches!(outcome, FollowOutcome::Streaming { .. });
                if matches!(self.phase, Phase::CatchingUp { .. }) {
                    self.idle_until(view.now);
                }
            }
            _ => {}
        }
    }

    /// Moves the deadline of a phase whose work is advancing.
    fn see_progress(&mut self, view: &MemberView) {
        let positions = view.answer().map(|answer| (answer.received, answer.replayed));
        match &mut self.phase {
            // E5: after a fence, the replay of the backlog would only begin again.
            Phase::Promoting { ordered, ends_at, .. }
                if (*ordered || view.has_ordered_replay()) && view.has_just_replayed() =>
            {
                *ends_at = view.after(view.settings.promote_timeout);
            }
            Phase::CatchingUp { ends_at, reached, may_lose } if positions > *reached => {
                let stall_max = if *may_lose { view.settings.follow_timeout } else { FETCH_STALL_MAX };
                (*ends_at, *reached) = (view.after(stall_max), positions);
            }
            _ => {}
        }
    }

    fn hear_answer(&mut self, view: &MemberView, from: MemberId, message: &Message) {
        let now = view.now;
        let nonce = view.process.nonce;
        let released = view.voting.released >= view.announced_term();
        let primary = view.primary();
        let confirmed = view.primary_status.verdict == Verdict::ConfirmedDown;
        // The voter refuses for a reason that this member knows to be outdated. The voter will freeze as soon as it learns
        // that too.
        let passes = |why: &Refusal| match why {
            Refusal::PromiseValid { holder, .. } => released && Some(*holder) == primary,
            Refusal::SeesPrimary(_) => confirmed,
            _ => false,
        };
        match (message, &mut self.phase) {
            (Message::FreezeRefused { why, .. }, Phase::Freezing { .. }) if passes(why) => {}
            (Message::PreVoteAnswered(t), Phase::Asking { number, answers, .. })
                if t.nonce == nonce && t.number == *number =>
            {
                answers.insert(from, (now, (**t).clone()));
            }
            (
                Message::FreezeReported { term: t, nonce: n, position, electable, priority },
                Phase::Freezing { term, answers, .. },
            ) if t == term && *n == nonce => {
                let answer =
                    FreezeAnswer::Frozen { position: *position, electable: *electable, priority: *priority };
                answers.insert(from, answer);
            }
            (Message::FreezeRefused { term: t, nonce: n, why }, Phase::Freezing { term, answers, .. })
                if t == term && *n == nonce =>
            {
                answers.insert(from, FreezeAnswer::Refused(*why));
            }
            // E7: this refusal arrived after the wait for freezes had ended, but it can still be taken into account.
            (
                Message::FreezeRefused { term, nonce: n, why: why @ Refusal::CatchingUp },
                Phase::AwaitingVotes { ask, granted, refused, .. },
            ) if *term == ask.term && *n == nonce && !granted.contains(&from) => {
                refused.insert(from, *why);
            }
            (Message::VoteGranted(echo), Phase::AwaitingVotes { ask, granted, .. })
                if echo == ask && !granted.contains(&from) =>
            {
                granted.push(from);
            }
            (Message::VoteRefused(echo, why), Phase::AwaitingVotes { ask, refused, .. })
                if **echo == *ask =>
            {
                refused.insert(from, *why);
            }
            (Message::CandidacyYielded { term, .. }, _) if *term > view.announced_term() => {
                self.tries.preferred = true;
                self.retry_at = now;
            }
            _ => {}
        }
    }

    /// Records that the operator named this member. That applies only to the current election, not to one weeks later.
    fn name_it(&mut self, view: &MemberView, confirmed: bool, accepts_data_loss: bool) {
        if naming_forbidden(view, confirmed).is_some() {
            return;
        }
        self.tries.accepts_data_loss = accepts_data_loss;
        self.tries.named = view.primary_status.verdict.is_down() || view.announced().is_none();
    }

    fn idle_until(&mut self, at: BootNanos) {
        self.phase = Phase::Idle;
        self.retry_at = at;
    }

    /// Returns the time of the next attempt. The delay differs between members, so that their attempts do not collide.
    fn next_retry(view: &MemberView) -> BootNanos {
        let spread = u64::from(view.me().0) * view.settings.rank_delay.0;
        view.after(Nanos(view.settings.retry_interval.0 + spread))
    }

    /// Returns whether `holders` and the voters that suspect the primary in their pre-vote responses form a quorum.
    fn awaits_retries(&self, view: &MemberView, holders: &[MemberId]) -> bool {
        let Phase::Asking { answers, .. } = &self.phase else { return false };
        let suspects = |member| {
            answers
                .get(&member)
                .is_some_and(|(_, it)| (it.about, it.verdict) == (view.announced_term(), Verdict::Suspect))
        };
        view.successor().is_none() && view.is_quorum(|m| holders.contains(&m) || suspects(m))
    }

    // ---- decisions -----------------------------------------------

    pub(super) fn apply(&mut self, view: &MemberView, decision: &Decision) {
        let me = view.me();
        match decision {
            Decision::CandidacyOpened { term, .. } => self.opened = self.opened.max(Some(*term)),
            Decision::VoteRequested(ask) => {
                self.asked_in = Some(ask.ask.term);
                self.asked_roster = ask.roster.clone().map(Box::new);
                self.voted_postmaster =
                    view.binding_sync_state().is_some().then_some(view.local.last_started);
            }
            Decision::CandidacyClosed { .. } | Decision::ElectionWon { .. } => self.asked_in = None,
            _ => {}
        }
        match decision {
            Decision::PreVoteAsked { number, .. } => {
                let ends_at = view.after(self.patience(view));
                self.phase = Phase::Asking { number: *number, ends_at, answers: BTreeMap::new() };
            }
            Decision::ElectionPlanned { at, .. } => {
                let above = self.term_asked();
                self.phase = Phase::Planned { at: *at, above };
            }
            Decision::CandidacyWithheld { why, .. } => {
                self.tries.withheld = Some(*why);
                // A PostgreSQL instance that is starting may be the one that the other members wait for (E5).
                let starts = matches!(why, Unelectable::PostgresDown | Unelectable::Unsettled)
                    || *why == Unelectable::Diverged && view.unannounced_count() > 0;
                // Under heavy load, the next probe may show that the lag was only the age of the last one.
                let lags = matches!(why, Unelectable::Lagging { .. });
                let retries = if starts || lags { 0 } else { WITHHELD_RETRIES };
                self.idle_until(view.after(Nanos(retries * view.settings.retry_interval.0)));
            }
            Decision::ElectionAbandoned {
                why: why @ (NoElection::BetterStarts { .. } | NoElection::NotAllBack { .. }),
                ..
            } => {
                if matches!(why, NoElection::BetterStarts { .. }) {
                    self.tries.waited_since = self.tries.waited_since.or(Some(view.now));
                }
                // This wait prolongs the outage, so check again soon.
                self.idle_until(view.after(Nanos(view.settings.retry_interval.0 / 4)));
            }
            Decision::ElectionAbandoned { why: NoElection::SoundMemberAwaited { .. }, .. } => {
                self.tries.waited_since = self.tries.waited_since.or(Some(view.now));
                self.idle_until(Self::next_retry(view));
            }
            // E1: the retries of those voters end in a moment. After a full pause, a member that ranks lower would run first.
            Decision::ElectionAbandoned { why: NoElection::TooFewHoldItDown { holders, .. }, .. }
                if self.awaits_retries(view, holders) =>
            {
                self.idle_until(view.after(Nanos(view.settings.retry_interval.0 / 4)));
            }
            Decision::ElectionAbandoned { why, term } => {
                // G4: the other members let a successor run first, but only for a while. The successor may have sent its
                // pre-vote before they knew that it can run.
                let soon = term.is_none() && view.successor() == Some(me);
                let delay = view.settings.rank_delay.min(Nanos(view.settings.retry_interval.0 / 2));
                let at = if soon { view.after(delay) } else { Self::next_retry(view) };
                self.idle_until(at);
                self.tries.preferred = false;
                self.tries.accepts_unknown |= meets_unknown_line(why);
                // WAL that could not be streamed earlier may be available now (E7).
                self.tries.accepts_loss &= !meets_wal_to_stream(view, why);
                self.tries.patience += u8::from(self.answers_came_late(view, why));
            }
            Decision::CandidacyOpened { term, kind: CandidacyKind::Failover, .. } => {
                let ends_at = view.after(view.settings.freeze_timeout);
                self.phase = Phase::Freezing { term: *term, ends_at, answers: BTreeMap::new() };
            }
            Decision::FreezeRefused { to, why, .. } if *to == me => {
                if let Phase::Freezing { answers, .. } = &mut self.phase {
                    answers.insert(me, FreezeAnswer::Refused(*why));
                }
            }
            Decision::VoteRequested(ask) => {
                let mut ends_at = view.after(view.settings.freeze_timeout);
                // The votes are the lease under which the winner promotes, so a vote that arrives after that lease has ended
                // is useless. An incumbent has its own lease, but during a pause nothing fences it when that lease ends (M3).
                if !view.lease_is_valid() || view.pause_protects() {
                    ends_at = ends_at.min(counts_until(&ask.ask));
                }
                self.phase = Phase::AwaitingVotes {
                    ask: ask.ask,
                    kind: ask.kind,
                    ends_at,
                    granted: Vec::new(),
                    refused: BTreeMap::new(),
                };
            }
            // The request identifies the process that made it.
            Decision::VoteGranted { ask: asked, .. } => {
                if let Phase::AwaitingVotes { ask, granted, .. } = &mut self.phase
                    && *ask == **asked
                    && !granted.contains(&me)
                {
                    granted.push(me);
                }
            }
            Decision::VoteRefused { ask: asked, why, .. } => {
                if let Phase::AwaitingVotes { ask, refused, .. } = &mut self.phase
                    && *ask == **asked
                {
                    refused.insert(me, *why);
                }
            }
            Decision::CandidacyYielded { .. } => {
                let at = Self::next_retry(view);
                self.idle_until(at);
                self.tries.preferred = false;
                self.tries.yields = self.tries.yields.saturating_add(1).min(YIELDS_MAX);
                self.tries.accepts_loss = false;
            }
            Decision::CatchUpOrdered { from, .. } => {
                // Without a proof or an electable source, the WAL that is not fetched may be lost, which justifies the full timeout.
                let is_kept = |answers: &BTreeMap<MemberId, FreezeAnswer>| {
                    let can_win =
                        matches!(answers.get(from), Some(FreezeAnswer::Frozen { electable: Ok(()), .. }));
                    view.binding_sync_state().is_some() || can_win
                };
                let is_safe = matches!(&self.phase, Phase::Freezing { answers, .. } if is_kept(answers))
                    && !self.tries.accepts_data_loss;
                let positions = view.answer().map(|answer| (answer.received, answer.replayed));
                let may_lose = !is_safe || positions.is_none();
                let timeout = view.settings.follow_timeout;
                let ends_at = view.after(if may_lose { timeout } else { timeout.min(FETCH_STALL_MAX) });
                self.phase =
                    Phase::CatchingUp { ends_at, reached: Some(positions.unwrap_or_default()), may_lose };
            }
            Decision::ElectionWon { term, kind, .. } => {
                let ends_at = view.after(view.settings.promote_timeout);
                self.phase =
                    Phase::Promoting { term: *term, kind: *kind, armed: false, ordered: false, ends_at };
                self.tries.preferred = false;
            }
            Decision::PromotionOrdered { .. } | Decision::PromotionOrderedOf { .. } => {
                if let Phase::Promoting { ordered, .. } = &mut self.phase {
                    *ordered = true;
                }
            }
            // An announcement that arrives late, of a winner older than the newest, only adds to the history.
            Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)
                if a.term == view.announced_term() =>
            {
                if view.leadership.tenure.is_none_or(|t| t <= view.announced_term()) {
                    self.idle_until(view.now);
                }
                self.tries = Tries::default();
            }
            Decision::LeaseReleased { .. } => {
                let at = Self::next_retry(view);
                self.idle_until(at);
            }
            // E2, E6: this member froze for another candidate's term, which ends its own candidacy in a lower term.
            Decision::FreezePromised { term, candidate, .. } if *candidate != me => {
                let ends = match self.open_candidacy_term() {
                    Some(own) => own < *term,
                    None => !matches!(self.phase, Phase::Promoting { .. }),
                };
                if ends {
                    // Q3: no other candidate can compare its WAL with an unannounced winner's, or yield to it. Their attempts
                    // would postpone the winner's for ever.
                    let is_needed = view.unannounced_promotion().is_some();
                    self.idle_until(if is_needed { self.retry_at } else { Self::next_retry(view) });
                }
            }
            Decision::VerdictChanged { to, evidence, .. } if !to.is_down() => {
                let Tries { preferred, waited_since, .. } = self.tries;
                // A sign of life does not mean that the primary is back. Otherwise each sign of life would restart the wait
                // for the other members (E5).
                let back = matches!(evidence, Some(ProbeReport::Answered(_)));
                let waited_since = waited_since.filter(|_| !back);
                self.tries = Tries { preferred, waited_since, ..Tries::default() };
            }
            _ => {}
        }
    }

    /// Returns the timeout for pre-vote responses, which also applies to the other members' freezes once this member has frozen
    /// (E1, E2). It grows if responses were late before, up to the freeze timeout.
    fn patience(&self, view: &MemberView) -> Nanos {
        let least = view.settings.testimony_timeout;
        let most = view.settings.freeze_timeout.max(least);
        Nanos(least.0.saturating_mul(1 << self.tries.patience)).min(most)
    }

    /// Returns whether too few pre-vote responses arrived in time although other members are connected, and the timeout can
    /// still grow (E1).
    fn answers_came_late(&self, view: &MemberView, why: &NoElection) -> bool {
        let NoElection::TooFewHoldItDown { silent, .. } = why else { return false };
        let connected = |m: &MemberId| view.peer(*m).is_some_and(|p| p.connected);
        silent.iter().any(connected)
            && self.tries.patience < PATIENCE_MAX
            && self.patience(view) < view.settings.freeze_timeout
    }

    // ---- queries -------------------------------------------------

    /// Returns the term of a candidacy that the other members were notified of and that is not won yet.
    pub(super) fn open_candidacy_term(&self) -> Option<Term> {
        match &self.phase {
            Phase::Freezing { term, .. } => Some(*term),
            Phase::AwaitingVotes { ask, .. } => Some(ask.term),
            _ => None,
        }
    }

    /// Returns the highest term reported in pre-vote responses.
    pub(super) fn term_asked(&self) -> Term {
        match &self.phase {
            Phase::Asking { answers, .. } => {
                answers.values().map(|(_, t)| t.term_seen).max().unwrap_or_default()
            }
            Phase::Planned { above, .. } => *above,
            _ => Term(0),
        }
    }

    pub(super) fn is_candidate_in(&self, term: Term) -> bool {
        matches!(&self.phase, Phase::AwaitingVotes { ask, .. } if ask.term == term)
    }
}

/// Returns whether a voter refused because it has more WAL of an unknown timeline history (E3).
fn meets_unknown_line(why: &NoElection) -> bool {
    let NoElection::TooFewVotes { refused, .. } = why else { return false };
    refused.iter().any(|(_, why)| match why {
        Refusal::PositionBehind { own, .. } => own.lineage == Lineage::UNKNOWN,
        _ => false,
    })
}

/// Returns whether a voter that is not electable refused because it has more WAL of this member's timeline history. This member
/// may stream that WAL.
fn meets_wal_to_stream(view: &MemberView, why: &NoElection) -> bool {
    let NoElection::TooFewVotes { refused, .. } = why else { return false };
    let own = view.lineage();
    refused.iter().any(|(_, why)| match why {
        Refusal::PositionBehind { own: theirs, electable } => Some(theirs.lineage) == own && !electable,
        _ => false,
    })
}
