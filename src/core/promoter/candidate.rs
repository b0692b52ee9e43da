//! The candidate: where its attempt at an election stands, and what takes it from one phase to the next. It decides nothing.
//!
//! | phase | waits for | the rules that end it | what they decide, and the next phase |
//! | --- | --- | --- | --- |
//! | `Idle` | a primary that is down | `open` | `TestimonyRequested`: `Asking` |
//! | `Asking` | answers to the pre-vote (E1) | `plan` | `ElectionPlanned`: `Planned` |
//! | `Planned` | promises that run out, and better ranks (E5) | `stand` | `CandidacyOpened`: `Freezing` |
//! | `Freezing` | the members' positions (E2) | `ask_for_votes` | `VoteRequested`: `Standing`; `CatchUpOrdered`: `CatchingUp` |
//! | `Standing` | votes (E6) | `win`, `lose` | `ElectionWon`: `Promoting`; `CatchUpOrdered`: `CatchingUp` |
//! | `Promoting` | its guard, then PostgreSQL (E8) | `go_on_promoting`, `announce` | `PrimaryAnnounced`: `Idle` |
//! | `CatchingUp` | WAL of a better placed member (E7) | | `Idle`, once it ends |
//!
//! `ElectionAbandoned`, `CandidacyYielded`, `CandidacyWithheld` and `LeaseReleased` lead back to `Idle` from anywhere.

use super::heard;
use super::lease::counts_until;
use super::promotion::naming_forbidden;
use crate::core::{BootNanos, MemberView, Nanos};
use crate::events::{
    CandidacyKind, Deadline, Decision, FollowOutcome, GuardReport, LeaseAsk, Lineage, MemberId, Message,
    NoElection, Observation, OperatorRequest, Position, ProbeReport, Refusal, Roster, Term, Testimony,
    Unelectable, Verdict,
};
use crate::prelude::*;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The time for answers to a pre-vote is doubled at most so often.
const PATIENCE_MAX: u8 = 8;

/// After so many yields in a row to members that did not win, this one stands, if no WAL is given up by it.
pub(super) const YIELDS_MAX: u8 = 2;

/// A withheld candidacy is looked at again after this many retries: nothing is lost by waiting.
const WITHHELD_RETRIES: u64 = 5;

/// What was answered in a pre-vote, and when.
pub(super) type Answers = BTreeMap<MemberId, (BootNanos, Testimony)>;

/// What a member answered to the request to freeze.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum FreezeAnswer {
    Frozen { position: Option<Position>, electable: Result<(), Unelectable>, priority: u32 },
    Refused(Refusal),
}

/// Where an attempt at an election stands.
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
    Standing {
        ask: LeaseAsk,
        kind: CandidacyKind,
        ends_at: BootNanos,
        granted: Vec<MemberId>,
        refused: BTreeMap<MemberId, Refusal>,
    },
    Promoting {
        term: Term,
        /// Asked for by nobody: a checkpoint has to be written again as it was read.
        kind: CandidacyKind,
        armed: bool,
        ordered: bool,
        ends_at: BootNanos,
    },
    CatchingUp {
        ends_at: BootNanos,
    },
}

/// What a candidate remembers of its earlier tries in this outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Tries {
    /// The operator named this member: it may stand though manual or of priority 0.
    pub(super) named: bool,
    /// A better placed member yielded nothing: the next candidacy accepts a loss (E7).
    pub(super) accepts_loss: bool,
    /// A voter whose line of history is not known has more bytes, which nobody can stream: the next candidacy accepts
    /// their loss (E7). The request has one word for both: who knows its line takes it for `accepts_loss`.
    pub(super) accepts_unknown: bool,
    /// How often in a row this member yielded without a winner (E5).
    pub(super) yields: u8,
    /// How often the time for answers to a pre-vote was doubled, since connected members did not answer in it (E1).
    pub(super) patience: u8,
    /// Since when a better placed standby is waited for that was just started (E5); kept until another leads, so that
    /// nobody is waited for twice.
    pub(super) waited_since: Option<BootNanos>,
    /// Another candidate yielded to this member: no waiting for its rank.
    pub(super) preferred: bool,
    /// The reason that was last told for not standing.
    pub(super) withheld: Option<Unelectable>,
}

/// The machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Candidate {
    pub(super) phase: Phase,
    /// No attempt before this.
    pub(super) retry_at: BootNanos,
    pub(super) tries: Tries,
    /// The highest term that this member opened: it stands but once in a term, so that the end of a candidacy
    /// is the end of that one (L8).
    pub(super) opened: Option<Term>,
    /// The term that this process last asked for votes in, until it won it or told that it no longer stands (L8).
    pub(super) asked_in: Option<Term>,
    /// The roster that the last adoption asked for: what was voted on is what is registered (M1).
    pub(super) asked_roster: Option<Box<Roster>>,
}

impl Candidate {
    // ---- what is observed ----------------------------------------

    pub(super) fn observe(&mut self, l: &MemberView, observation: &Observation) {
        if let Some((from, message)) = heard(observation) {
            self.hear_answer(l, from, message);
        }
        match observation {
            Observation::FreezeCompleted { term: frozen_term, .. } => {
                let patience = l.after(self.patience(l));
                if let Phase::Freezing { term, ends_at, .. } = &mut self.phase
                    && term == frozen_term
                {
                    *ends_at = (*ends_at).min(patience);
                }
            }
            Observation::GuardReported(GuardReport::Armed { term: armed_term, until }) if *until > l.now => {
                if let Phase::Promoting { term, armed, .. } = &mut self.phase
                    && term == armed_term
                {
                    *armed = true;
                }
            }
            Observation::OperatorRequested(OperatorRequest::Adopt { member }) if *member == l.me() => {
                self.name_it(l, false);
            }
            Observation::OperatorRequested(OperatorRequest::AdoptVouched { member }) if *member == l.me() => {
                self.name_it(l, true);
            }
            Observation::DeadlinePassed(Deadline::ElectionDue) => {
                if matches!(self.phase, Phase::CatchingUp { ends_at } if l.now >= ends_at) {
                    self.tries.accepts_loss = true;
                    self.idle_until(l.now);
                }
            }
            Observation::CatchUpCompleted { outcome, .. } => {
                self.tries.accepts_loss = !matches!(outcome, FollowOutcome::Streaming { .. });
                if matches!(self.phase, Phase::CatchingUp { .. }) {
                    self.idle_until(l.now);
                }
            }
            _ => {}
        }
    }

    fn hear_answer(&mut self, l: &MemberView, from: MemberId, message: &Message) {
        let now = l.now;
        let nonce = l.process.nonce;
        let released = l.released >= l.announced_term();
        let primary = l.primary();
        let confirmed = l.verdict == Verdict::ConfirmedDown;
        // It refuses for what this member knows to be over, and will freeze as soon as it knows, too.
        let passes = |why: &Refusal| match why {
            Refusal::PromiseStands { holder, .. } => released && Some(*holder) == primary,
            Refusal::SeesPrimary(_) => confirmed,
            _ => false,
        };
        match (message, &mut self.phase) {
            (Message::FreezeRefused { why, .. }, Phase::Freezing { .. }) if passes(why) => {}
            (Message::Testified(t), Phase::Asking { number, answers, .. })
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
            // E7: it comes too late to be waited for, but not to be heeded.
            (
                Message::FreezeRefused { term, nonce: n, why: why @ Refusal::CatchingUp },
                Phase::Standing { ask, granted, refused, .. },
            ) if *term == ask.term && *n == nonce && !granted.contains(&from) => {
                refused.insert(from, *why);
            }
            (Message::VoteGranted(echo), Phase::Standing { ask, granted, .. })
                if echo == ask && !granted.contains(&from) =>
            {
                granted.push(from);
            }
            (Message::VoteRefused(echo, why), Phase::Standing { ask, refused, .. }) if **echo == *ask => {
                refused.insert(from, *why);
            }
            (Message::CandidacyYielded { .. }, _) => {
                self.tries.preferred = true;
                self.retry_at = now;
            }
            (Message::AdoptionRequested, _) => self.name_it(l, false),
            (Message::AdoptionVouched, _) => self.name_it(l, true),
            _ => {}
        }
    }

    /// The operator's word counts for the election at hand, not for one in weeks.
    fn name_it(&mut self, l: &MemberView, vouched: bool) {
        if naming_forbidden(l, vouched).is_some() {
            return;
        }
        self.tries.named = l.verdict.is_down() || l.announced().is_none();
    }

    fn idle_until(&mut self, at: BootNanos) {
        self.phase = Phase::Idle;
        self.retry_at = at;
    }

    /// A pause before the next attempt, different for each member, so that they do not collide.
    fn next_retry(l: &MemberView) -> BootNanos {
        let spread = u64::from(l.me().0) * l.settings.rank_delay.0;
        l.after(Nanos(l.settings.retry_interval.0 + spread))
    }

    // ---- what is decided -----------------------------------------

    pub(super) fn apply(&mut self, l: &MemberView, decision: &Decision) {
        let me = l.me();
        match decision {
            Decision::CandidacyOpened { term, .. } => self.opened = self.opened.max(Some(*term)),
            Decision::VoteRequested(ask) => {
                self.asked_in = Some(ask.ask.term);
                self.asked_roster = ask.roster.clone().map(Box::new);
            }
            Decision::CandidacyClosed { .. } | Decision::ElectionWon { .. } => self.asked_in = None,
            _ => {}
        }
        match decision {
            Decision::TestimonyRequested { number, .. } => {
                let ends_at = l.after(self.patience(l));
                self.phase = Phase::Asking { number: *number, ends_at, answers: BTreeMap::new() };
            }
            Decision::ElectionPlanned { at, .. } => {
                let above = self.term_asked();
                self.phase = Phase::Planned { at: *at, above };
            }
            Decision::CandidacyWithheld { why, .. } => {
                self.tries.withheld = Some(*why);
                // A PostgreSQL that starts may be the one that the others wait for (E5).
                let starts = matches!(why, Unelectable::PostgresDown | Unelectable::Unsettled);
                // Under heavy load, the next probe may show that the lag was only the age of the last one.
                let lags = matches!(why, Unelectable::Lagging { .. });
                let retries = if starts || lags { 0 } else { WITHHELD_RETRIES };
                self.idle_until(l.after(Nanos(retries * l.settings.retry_interval.0)));
            }
            Decision::ElectionAbandoned {
                why: why @ (NoElection::BetterStarts { .. } | NoElection::NotAllBack { .. }),
                ..
            } => {
                if matches!(why, NoElection::BetterStarts { .. }) {
                    self.tries.waited_since = self.tries.waited_since.or(Some(l.now));
                }
                // What it waits for costs an outage: it looks again soon.
                self.idle_until(l.after(Nanos(l.settings.retry_interval.0 / 4)));
            }
            Decision::ElectionAbandoned { why, term } => {
                // G4: the others let a successor stand first, for a while. It may have asked before they knew that it can.
                let soon = term.is_none() && l.successor() == Some(me);
                let at = if soon { l.after(l.settings.rank_delay) } else { Self::next_retry(l) };
                self.idle_until(at);
                self.tries.preferred = false;
                self.tries.accepts_unknown |= meets_unknown_line(why);
                // It may be streamed now, what could not be then (E7).
                self.tries.accepts_loss &= !meets_wal_to_stream(l, why);
                self.tries.patience += u8::from(self.answers_came_late(l, why));
            }
            Decision::CandidacyOpened { term, kind: CandidacyKind::Failover, .. } => {
                let ends_at = l.after(l.settings.freeze_timeout);
                self.phase = Phase::Freezing { term: *term, ends_at, answers: BTreeMap::new() };
            }
            Decision::FreezeRefused { to, why, .. } if *to == me => {
                if let Phase::Freezing { answers, .. } = &mut self.phase {
                    answers.insert(me, FreezeAnswer::Refused(*why));
                }
            }
            Decision::VoteRequested(ask) => {
                let mut ends_at = l.after(l.settings.freeze_timeout);
                // The votes are the lease that it promotes under: one that comes later wins nothing. An incumbent has its own;
                // within a pause nobody fences at the end of that one (M3).
                if !l.lease_stands() || l.pause_protects() {
                    ends_at = ends_at.min(counts_until(&ask.ask));
                }
                self.phase = Phase::Standing {
                    ask: ask.ask,
                    kind: ask.kind,
                    ends_at,
                    granted: Vec::new(),
                    refused: BTreeMap::new(),
                };
            }
            // The request names the process that made it.
            Decision::VoteGranted { ask: asked, .. } => {
                if let Phase::Standing { ask, granted, .. } = &mut self.phase
                    && *ask == **asked
                    && !granted.contains(&me)
                {
                    granted.push(me);
                }
            }
            Decision::VoteRefused { ask: asked, why, .. } => {
                if let Phase::Standing { ask, refused, .. } = &mut self.phase
                    && *ask == **asked
                {
                    refused.insert(me, *why);
                }
            }
            Decision::CandidacyYielded { .. } => {
                let at = Self::next_retry(l);
                self.idle_until(at);
                self.tries.preferred = false;
                self.tries.yields = self.tries.yields.saturating_add(1).min(YIELDS_MAX);
                self.tries.accepts_loss = false;
            }
            Decision::CatchUpOrdered { .. } => {
                self.phase = Phase::CatchingUp { ends_at: l.after(l.settings.follow_timeout) };
            }
            Decision::ElectionWon { term, kind, .. } => {
                let ends_at = l.after(l.settings.promote_timeout);
                self.phase =
                    Phase::Promoting { term: *term, kind: *kind, armed: false, ordered: false, ends_at };
                self.tries.preferred = false;
            }
            Decision::PromotionOrdered { .. } | Decision::PromotionOrderedOf { .. } => {
                if let Phase::Promoting { ordered, .. } = &mut self.phase {
                    *ordered = true;
                }
            }
            // One that is learned late, of a winner before the newest, is history.
            Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)
                if a.term == l.announced_term() =>
            {
                if l.tenure.is_none_or(|t| t <= l.announced_term()) {
                    self.idle_until(l.now);
                }
                self.tries = Tries::default();
            }
            Decision::LeaseReleased { .. } => {
                let at = Self::next_retry(l);
                self.idle_until(at);
            }
            // E2, E6: this member froze for another's term: its own lower one is over.
            Decision::FreezePromised { term, candidate, .. } if *candidate != me => {
                let ends = match self.term_stood_in() {
                    Some(own) => own < *term,
                    None => !matches!(self.phase, Phase::Promoting { .. }),
                };
                if ends {
                    let at = Self::next_retry(l);
                    self.idle_until(at);
                }
            }
            Decision::VerdictChanged { to, evidence, .. } if !to.is_down() => {
                let Tries { preferred, waited_since, .. } = self.tries;
                // A sign of life is no primary that is back: with each one, the others would be waited for anew (E5).
                let back = matches!(evidence, Some(ProbeReport::Answered(_)));
                let waited_since = waited_since.filter(|_| !back);
                self.tries = Tries { preferred, waited_since, ..Tries::default() };
            }
            _ => {}
        }
    }

    /// How long answers to a pre-vote, and other members' freezes once the own one is made, are waited for (E1, E2): longer
    /// where they came late before, up to what a freeze may take.
    fn patience(&self, l: &MemberView) -> Nanos {
        let least = l.settings.testimony_timeout;
        let most = l.settings.freeze_timeout.max(least);
        Nanos(least.0.saturating_mul(1 << self.tries.patience)).min(most)
    }

    /// Whether too few testified in time, though others are connected, and there is more time to give them (E1).
    fn answers_came_late(&self, l: &MemberView, why: &NoElection) -> bool {
        let NoElection::TooFewHoldItDown { silent, .. } = why else { return false };
        let connected = |m: &MemberId| l.peer(*m).is_some_and(|p| p.connected);
        silent.iter().any(connected)
            && self.tries.patience < PATIENCE_MAX
            && self.patience(l) < l.settings.freeze_timeout
    }

    // ---- what others ask -----------------------------------------

    /// The term of a candidacy that others were told of, and that is not won.
    pub(super) fn term_stood_in(&self) -> Option<Term> {
        match &self.phase {
            Phase::Freezing { term, .. } => Some(*term),
            Phase::Standing { ask, .. } => Some(ask.term),
            _ => None,
        }
    }

    /// The highest term that testimonies told of.
    pub(super) fn term_asked(&self) -> Term {
        match &self.phase {
            Phase::Asking { answers, .. } => {
                answers.values().map(|(_, t)| t.term_seen).max().unwrap_or_default()
            }
            Phase::Planned { above, .. } => *above,
            _ => Term(0),
        }
    }

    pub(super) fn stands_in(&self, term: Term) -> bool {
        matches!(&self.phase, Phase::Standing { ask, .. } if ask.term == term)
    }
}

/// Whether a voter refused for bytes of which nobody knows how they got there (E3).
fn meets_unknown_line(why: &NoElection) -> bool {
    let NoElection::TooFewVotes { refused, .. } = why else { return false };
    refused.iter().any(|(_, why)| match why {
        Refusal::PositionBehind { own, .. } => own.lineage == Lineage::UNKNOWN,
        _ => false,
    })
}

/// Whether a voter that can't be promoted itself refused for bytes of this member's own line, which it may stream.
fn meets_wal_to_stream(l: &MemberView, why: &NoElection) -> bool {
    let NoElection::TooFewVotes { refused, .. } = why else { return false };
    let own = l.lineage;
    refused.iter().any(|(_, why)| match why {
        Refusal::PositionBehind { own: theirs, electable } => Some(theirs.lineage) == own && !electable,
        _ => false,
    })
}
