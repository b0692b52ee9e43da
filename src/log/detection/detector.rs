//! Decides when an incident begins, which incident a record belongs to, and how an incident ends. Each incident is about one
//! primary. It lasts from the first sign of failure until another member is the primary, or until no member reports the primary
//! as down any more. The detector takes records one by one, from one log or from several merged logs, and must never need a
//! later record.

use super::actions::{MemberAction, What};
use pgfo_events::{CandidacyKind, Decision, Event, MemberId, Message, Observation, Term};
use std::collections::{BTreeMap, BTreeSet};

/// A new incident begins if there was no sign of failure for this long and no member reports the primary as down. The value is
/// longer than any delay between two election attempts.
const QUIET_NANOS: i64 = 15_000_000_000;

/// How an incident ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum Outcome {
    /// Another member is the primary now.
    Failover,
    /// The same member was elected again.
    Reelected,
    /// No member was elected, and no member reports the primary as down any more.
    Refused,
    /// No member was elected, and the primary is still reported as down.
    Unresolved,
    /// The target of a switchover is the primary now.
    Switchover,
}

impl Outcome {
    /// All outcomes.
    pub const ALL: [Self; 5] =
        [Self::Failover, Self::Reelected, Self::Refused, Self::Unresolved, Self::Switchover];
}

/// What happened to one primary, according to the records seen so far.
#[derive(Clone, Debug)]
pub struct Case {
    /// The primary that the incident is about, and its term.
    pub about: (MemberId, Term),
    /// The time of the latest record of the incident.
    pub latest: i64,
    /// The member that took over, and its term.
    pub winner: Option<(MemberId, Term)>,
    /// Whether any member announced the winner or learned of it.
    is_announced: bool,
    /// The members that report the primary as down, or did so when another member took over.
    pub down: BTreeSet<MemberId>,
    /// The members that suspected the primary and have not reached a verdict.
    pub suspected_by: BTreeSet<MemberId>,
    /// The highest term in which a member ran for election.
    pub candidacy_term: Option<Term>,
    /// The members that ran for election to replace the primary.
    rivals: BTreeSet<MemberId>,
    /// Whether the incident went beyond a suspicion.
    pub grave: bool,
    /// Whether any member acted on the failure.
    is_acted_on: bool,
    /// The member that the primary named as the target of a switchover.
    successor: Option<MemberId>,
}

impl Case {
    const fn begin(about: (MemberId, Term), at: i64) -> Self {
        Self {
            about,
            latest: at,
            winner: None,
            is_announced: false,
            down: BTreeSet::new(),
            suspected_by: BTreeSet::new(),
            candidacy_term: None,
            rivals: BTreeSet::new(),
            grave: false,
            is_acted_on: false,
            successor: None,
        }
    }

    /// Returns the outcome, according to the records seen so far.
    pub fn outcome(&self) -> Outcome {
        match self.winner {
            Some((winner, _)) if winner == self.about.0 => Outcome::Reelected,
            Some((winner, _)) if self.successor == Some(winner) => Outcome::Switchover,
            Some(_) => Outcome::Failover,
            None if self.down.is_empty() => Outcome::Refused,
            None => Outcome::Unresolved,
        }
    }

    /// Returns the term that was won, else the highest term with a candidate, else the primary's own term.
    pub fn term(&self) -> Term {
        self.winner.map(|(_, term)| term).or(self.candidacy_term).unwrap_or(self.about.1)
    }

    /// Returns whether the incident went beyond a suspicion or a pre-vote.
    pub const fn is_serious(&self) -> bool {
        self.grave || self.candidacy_term.is_some() || self.winner.is_some()
    }

    /// Returns whether `who` ran for election to replace the primary of this incident. This is never true of that primary
    /// itself.
    pub fn has_tried(&self, who: MemberId) -> bool {
        self.rivals.contains(&who)
    }

    /// Returns whether all evidence against the primary was retracted.
    pub fn is_taken_back(&self) -> bool {
        !self.is_acted_on && !self.is_doubted()
    }

    fn is_doubted(&self) -> bool {
        self.winner.is_none() && !(self.down.is_empty() && self.suspected_by.is_empty())
    }

    /// Returns whether a record at the time `at` can still belong to this incident, although no member took over.
    pub fn goes_on(&self, at: i64) -> bool {
        at - self.latest <= QUIET_NANOS || self.is_doubted()
    }

    fn take(&mut self, at: i64, event: &Event, action: &MemberAction) {
        // These actions do not prolong the incident. A lease is refused for as long as it is requested, and a pooler or a
        // member may return at any time.
        if !matches!(action.what, What::LeaseRefused | What::LedPooler | What::Rejoined) {
            self.latest = self.latest.max(at);
        }
        self.is_acted_on |= action.what.is_sign() && !action.what.is_doubt();
        match action.what {
            What::HeldDown(_) => {
                self.suspected_by.remove(&action.who);
                self.down.insert(action.who);
                self.grave = true;
            }
            What::SeenAgain => {
                self.suspected_by.remove(&action.who);
                if self.winner.is_none() {
                    self.down.remove(&action.who);
                }
            }
            What::Started => {
                self.suspected_by.remove(&action.who);
            }
            What::Sign if matches!(event, Event::Decided(Decision::SuspicionRaised { .. })) => {
                self.suspected_by.insert(action.who);
            }
            What::Expired | What::Fence(_) | What::FollowRefused { .. } => self.grave = true,
            What::RanForElection(_) => {
                self.candidacy_term = self.candidacy_term.max(action.term);
                if action.who != self.about.0 && action.term > Some(self.about.1) {
                    self.rivals.insert(action.who);
                }
            }
            What::Announced | What::Learned | What::Promoted { done: true } => {
                let Some(winner) = primary_by(event, action).filter(|w| w.1 > self.about.1) else { return };
                if self.winner.is_none_or(|w| w.1 < winner.1) {
                    (self.winner, self.is_announced) = (Some(winner), false);
                }
                self.is_announced |=
                    self.winner == Some(winner) && !matches!(action.what, What::Promoted { .. });
            }
            _ => {}
        }
    }
}

/// Returns the primary and the term that a record shows.
fn primary_by(event: &Event, action: &MemberAction) -> Option<(MemberId, Term)> {
    match event {
        Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a))
        | Event::Observed(Observation::MessageReceived { message: Message::PrimaryAnnounced(a), .. }) => {
            Some((a.primary, a.term))
        }
        _ => Some((action.who, action.term?)),
    }
}

/// Assigns records to incidents.
#[derive(Clone, Debug, Default)]
pub struct Detector {
    /// The incidents by number, in order of their start.
    pub cases: BTreeMap<usize, Case>,
    /// The last primary that started a switchover, and the target. A switchover is recorded before the first sign of failure.
    last_switchover: Option<((MemberId, Term), MemberId)>,
}

impl Detector {
    /// Processes the action that a record shows about the primary `known`. Returns the number of the incident that the record
    /// belongs to.
    pub fn see(
        &mut self,
        at: i64,
        event: &Event,
        action: &MemberAction,
        known: (MemberId, Term),
    ) -> Option<usize> {
        let about = self.about(action, known);
        match (action.what, action.term) {
            (What::SwitchesOver(to), Some(term)) => self.last_switchover = Some(((action.who, term), to)),
            (What::GoesOn, _) => self.last_switchover = None,
            _ => {}
        }
        let number = self.home(at, action, about).or_else(|| {
            let next = self.cases.last_key_value().map_or(0, |(last, _)| last + 1);
            opens(action, about).then_some(next)
        })?;
        let case = self.cases.entry(number).or_insert_with(|| Case::begin(about, at));
        if case.winner.is_none() {
            case.successor = self.last_switchover.filter(|(by, _)| *by == case.about).map(|(_, to)| to);
        }
        case.take(at, event, action);
        Some(number)
    }

    /// Returns the latest incident that matches `is`.
    fn newest(&self, is: impl Fn(&Case) -> bool) -> Option<(usize, &Case)> {
        self.cases.iter().rev().map(|(number, case)| (*number, case)).find(|(_, case)| is(case))
    }

    /// Returns the primary that a record is about. If a primary was never announced, a later candidate may name that primary's
    /// predecessor instead.
    fn about(&self, action: &MemberAction, known: (MemberId, Term)) -> (MemberId, Term) {
        let mut about = known;
        let won_silently = |about: (MemberId, Term)| {
            let (_, case) = self.newest(|case| case.about == about)?;
            case.winner.filter(|_| !case.is_announced)
        };
        while action.what.is_of_election()
            && let Some(winner) = won_silently(about)
        {
            let is_later = match action.term {
                Some(term) => winner.1 < term,
                None => self.newest(|case| case.about == winner).is_some(),
            };
            if !is_later {
                break;
            }
            about = winner;
        }
        about
    }

    /// Returns the incident that a record about a primary belongs to, if that incident already exists.
    fn home(&self, at: i64, action: &MemberAction, (primary, term): (MemberId, Term)) -> Option<usize> {
        let won = |term: Term| self.newest(|case| case.winner.is_some_and(|(_, t)| t == term));
        let number = |found: Option<(usize, &Case)>| found.map(|(number, _)| number);
        let of_former = matches!(
            action.what,
            What::Fence(_)
                | What::FenceEnded { .. }
                | What::Released
                | What::PostmasterSeen { .. }
                | What::Ended { .. }
                | What::Serves(_)
                | What::Started
        );
        match action.what {
            What::FollowOrdered | What::Followed { .. } | What::FollowRefused { .. } => {
                return number(action.term.and_then(won));
            }
            What::Rejoined => return number(won(term)),
            What::LedPooler => return number(won(term).filter(|(_, case)| case.goes_on(at))),
            What::LeaseRefused if action.term != Some(term) => return None,
            What::Learned
            | What::Announced
            | What::Won { .. }
            | What::Promoted { .. }
            | What::ReplayOrdered
            | What::PromotionOrdered => {
                if let Some(found) = number(action.term.and_then(won)) {
                    return Some(found);
                }
            }
            _ if of_former && action.who != primary => {
                // A standby's record is relevant only if that member is the former primary, or is fenced after a failed
                // candidacy.
                let has_tried = |case: &Case| {
                    action.what.is_of_fence()
                        && [Some(case.about), case.winner].contains(&Some((primary, term)))
                        && case.has_tried(action.who)
                };
                let replaced = won(term).filter(|(_, case)| case.about.0 == action.who);
                return number(replaced.or_else(|| self.newest(has_tried)));
            }
            _ => {}
        }
        let (number, case) = self.newest(|case| case.about == (primary, term))?;
        // A primary that was replaced cannot fail again in the same term. Later records about it come from members that have
        // not yet learned of its successor.
        (case.winner.is_some() || case.goes_on(at)).then_some(number)
    }
}

/// Returns whether a record about a primary starts an incident.
fn opens(action: &MemberAction, (primary, term): (MemberId, Term)) -> bool {
    match action.what {
        What::Sign | What::HeldDown(_) | What::Expired | What::FollowRefused { .. } => true,
        What::Fence(_) => true,
        // A member that was promoted but never learned of its promotion asks about the previous primary.
        What::Asked => action.who != primary,
        What::RanForElection(CandidacyKind::Failover) => true,
        What::RanForElection(kind) if kind.is_by_name() => true,
        // A member that was offline during the failover only learns that another member is the primary.
        What::Learned => action.term > Some(term),
        What::PostmasterSeen { sealed } => sealed && primary == action.who,
        _ => false,
    }
}
