//! Decides when an incident begins, which incident a record belongs to, and how an incident ends. Each incident is about one
//! primary. It lasts from the first sign of failure until another member is the primary, or until no member reports the primary
//! as down any more. The detector takes records one by one, from one log or from several merged logs, and must never need a
//! later record.

use super::actions::{Deed, What};
use crate::events::{CandidacyKind, Decision, Event, MemberId, Message, Observation, Term};
use std::collections::{BTreeMap, BTreeSet};

/// A new incident begins if there was no sign of failure for this long and no member reports the primary as down. The value is
/// longer than any delay between two election attempts.
const QUIET_NANOS: i64 = 15_000_000_000;

/// How an incident ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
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

    /// Returns the word that is used in the incident's file name.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Failover => "failover",
            Self::Reelected => "reelected",
            Self::Refused => "refused",
            Self::Unresolved => "unresolved",
            Self::Switchover => "switchover",
        }
    }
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
    is_told: bool,
    /// The members that report the primary as down, or did so when another member took over.
    pub down: BTreeSet<MemberId>,
    /// The members that suspected the primary and have not reached a verdict.
    pub suspected_by: BTreeSet<MemberId>,
    /// The highest term in which a member ran for election.
    pub stood: Option<Term>,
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
            is_told: false,
            down: BTreeSet::new(),
            suspected_by: BTreeSet::new(),
            stood: None,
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
        self.winner.map(|(_, term)| term).or(self.stood).unwrap_or(self.about.1)
    }

    /// Returns whether the incident went beyond a suspicion or a pre-vote.
    pub const fn is_serious(&self) -> bool {
        self.grave || self.stood.is_some() || self.winner.is_some()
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

    fn take(&mut self, at: i64, event: &Event, deed: &Deed) {
        // These actions do not prolong the incident. A lease is refused for as long as it is requested, and a pooler or a
        // member may return at any time.
        if !matches!(deed.what, What::LeaseRefused | What::LedPooler | What::Rejoined) {
            self.latest = self.latest.max(at);
        }
        self.is_acted_on |= deed.what.is_sign() && !deed.what.is_doubt();
        match deed.what {
            What::HeldDown(_) => {
                self.suspected_by.remove(&deed.who);
                self.down.insert(deed.who);
                self.grave = true;
            }
            What::SeenAgain => {
                self.suspected_by.remove(&deed.who);
                if self.winner.is_none() {
                    self.down.remove(&deed.who);
                }
            }
            What::Started => {
                self.suspected_by.remove(&deed.who);
            }
            What::Sign if matches!(event, Event::Decided(Decision::SuspicionRaised { .. })) => {
                self.suspected_by.insert(deed.who);
            }
            What::Fence(_) | What::FollowRefused { .. } => self.grave = true,
            What::Stood(_) => {
                self.stood = self.stood.max(deed.term);
                if deed.who != self.about.0 && deed.term > Some(self.about.1) {
                    self.rivals.insert(deed.who);
                }
            }
            What::Announced | What::Learned | What::Promoted { done: true } => {
                let Some(winner) = primary_by(event, deed).filter(|w| w.1 > self.about.1) else { return };
                if self.winner.is_none_or(|w| w.1 < winner.1) {
                    (self.winner, self.is_told) = (Some(winner), false);
                }
                self.is_told |= self.winner == Some(winner) && !matches!(deed.what, What::Promoted { .. });
            }
            _ => {}
        }
    }
}

/// Returns the primary and the term that a record shows.
fn primary_by(event: &Event, deed: &Deed) -> Option<(MemberId, Term)> {
    match event {
        Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a))
        | Event::Observed(Observation::MessageReceived { message: Message::PrimaryAnnounced(a), .. }) => {
            Some((a.primary, a.term))
        }
        _ => Some((deed.who, deed.term?)),
    }
}

/// Assigns records to incidents.
#[derive(Clone, Debug, Default)]
pub struct Detector {
    /// The incidents by number, in order of their start.
    pub cases: BTreeMap<usize, Case>,
    /// The last primary that started a switchover, and the target. A switchover is recorded before the first sign of failure.
    given_over: Option<((MemberId, Term), MemberId)>,
}

impl Detector {
    /// Processes the action that a record shows about the primary `known`. Returns the number of the incident that the record
    /// belongs to.
    pub fn see(&mut self, at: i64, event: &Event, deed: &Deed, known: (MemberId, Term)) -> Option<usize> {
        let about = self.about(deed, known);
        match (deed.what, deed.term) {
            (What::GivesOver(to), Some(term)) => self.given_over = Some(((deed.who, term), to)),
            (What::GoesOn, _) => self.given_over = None,
            _ => {}
        }
        let number = self.home(at, deed, about).or_else(|| {
            let next = self.cases.last_key_value().map_or(0, |(last, _)| last + 1);
            opens(deed, about).then_some(next)
        })?;
        let case = self.cases.entry(number).or_insert_with(|| Case::begin(about, at));
        if case.winner.is_none() {
            case.successor = self.given_over.filter(|(by, _)| *by == case.about).map(|(_, to)| to);
        }
        case.take(at, event, deed);
        Some(number)
    }

    /// Returns the latest incident that matches `is`.
    fn newest(&self, is: impl Fn(&Case) -> bool) -> Option<(usize, &Case)> {
        self.cases.iter().rev().map(|(number, case)| (*number, case)).find(|(_, case)| is(case))
    }

    /// Returns the primary that a record is about. If a primary was never announced, a later candidate may name that primary's
    /// predecessor instead.
    fn about(&self, deed: &Deed, known: (MemberId, Term)) -> (MemberId, Term) {
        let mut about = known;
        let won_silently = |about: (MemberId, Term)| {
            let (_, case) = self.newest(|case| case.about == about)?;
            case.winner.filter(|_| !case.is_told)
        };
        while deed.what.is_of_election()
            && let Some(winner) = won_silently(about)
        {
            let is_later = match deed.term {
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
    fn home(&self, at: i64, deed: &Deed, (primary, term): (MemberId, Term)) -> Option<usize> {
        let won = |term: Term| self.newest(|case| case.winner.is_some_and(|(_, t)| t == term));
        let number = |found: Option<(usize, &Case)>| found.map(|(number, _)| number);
        let of_former = matches!(
            deed.what,
            What::Fence(_)
                | What::FenceEnded { .. }
                | What::Released
                | What::PostmasterSeen { .. }
                | What::Ended { .. }
                | What::Serves(_)
                | What::Started
        );
        match deed.what {
            What::FollowOrdered | What::Followed { .. } | What::FollowRefused { .. } => {
                return number(deed.term.and_then(won));
            }
            What::Rejoined => return number(won(term)),
            What::LedPooler => return number(won(term).filter(|(_, case)| case.goes_on(at))),
            What::LeaseRefused if deed.term != Some(term) => return None,
            What::Learned
            | What::Announced
            | What::Won { .. }
            | What::Promoted { .. }
            | What::PromotionOrdered => {
                if let Some(found) = number(deed.term.and_then(won)) {
                    return Some(found);
                }
            }
            _ if of_former && deed.who != primary => {
                // A standby's record is relevant only if that member is the former primary, or is fenced after a failed
                // candidacy.
                let has_tried = |case: &Case| {
                    deed.what.is_of_fence()
                        && [Some(case.about), case.winner].contains(&Some((primary, term)))
                        && case.has_tried(deed.who)
                };
                let replaced = won(term).filter(|(_, case)| case.about.0 == deed.who);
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
fn opens(deed: &Deed, (primary, term): (MemberId, Term)) -> bool {
    match deed.what {
        What::Sign | What::HeldDown(_) | What::Expired | What::FollowRefused { .. } => true,
        What::Fence(_) => true,
        // A member that was promoted but never learned of its promotion asks about the previous primary.
        What::Asked => deed.who != primary,
        What::Stood(CandidacyKind::Failover) => true,
        What::Stood(kind) if kind.is_by_name() => true,
        // A member that was offline during the failover only learns that another member is the primary.
        What::Learned => deed.term > Some(term),
        What::PostmasterSeen { sealed } => sealed && primary == deed.who,
        _ => false,
    }
}
