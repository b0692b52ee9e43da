//! Owns when an incident begins, to which one a record belongs, and how it ends: each is about one primary, from the first
//! sign that it fails until another leads, or until nobody holds it down any more. It takes records one by one, of one log
//! or of several in one order, and must never need one that comes later.

use super::actions::{Deed, What};
use crate::events::{CandidacyKind, Decision, Event, MemberId, Message, Observation, Term};
use std::collections::{BTreeMap, BTreeSet};

/// Without a sign for this long, and with nobody holding the primary down, what follows is another
/// incident: longer than any pause between two attempts at an election.
const QUIET_NANOS: i64 = 15_000_000_000;

/// How an incident ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// Another member is the primary now.
    Failover,
    /// The same member was elected again.
    Reelected,
    /// Nobody was elected, and nobody holds the primary down any more.
    Refused,
    /// Nobody was elected, and the primary is still held down.
    Unresolved,
    /// The member is the primary now that the old one gave over to.
    Switchover,
}

impl Outcome {
    /// All outcomes.
    pub const ALL: [Self; 5] =
        [Self::Failover, Self::Reelected, Self::Refused, Self::Unresolved, Self::Switchover];

    /// Returns the word in a file's name.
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

/// What happened to one primary, as far as it was told.
#[derive(Clone, Debug)]
pub struct Case {
    /// The primary it is about, and its term.
    pub about: (MemberId, Term),
    /// When the latest record came that belongs to it.
    pub latest: i64,
    /// Who took over, and in which term.
    pub winner: Option<(MemberId, Term)>,
    /// Whether anybody announced that, or learned of it.
    is_told: bool,
    /// Members that hold the primary down, or did when another took over.
    pub down: BTreeSet<MemberId>,
    /// Members that suspected the primary, and did not come to a conclusion.
    pub suspected_by: BTreeSet<MemberId>,
    /// The highest term that somebody stood in.
    pub stood: Option<Term>,
    /// Members that stood for the primary's place.
    rivals: BTreeSet<MemberId>,
    /// Whether more than a suspicion was seen.
    pub grave: bool,
    /// Whether anybody did something about it.
    is_acted_on: bool,
    /// Whom the primary named to take over from it.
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

    /// Returns how it ended, as far as it was told.
    pub fn outcome(&self) -> Outcome {
        match self.winner {
            Some((winner, _)) if winner == self.about.0 => Outcome::Reelected,
            Some((winner, _)) if self.successor == Some(winner) => Outcome::Switchover,
            Some(_) => Outcome::Failover,
            None if self.down.is_empty() => Outcome::Refused,
            None => Outcome::Unresolved,
        }
    }

    /// Returns the term that was won, or stood for; else the primary's own.
    pub fn term(&self) -> Term {
        self.winner.map(|(_, term)| term).or(self.stood).unwrap_or(self.about.1)
    }

    /// Returns whether it came to more than a suspicion, or a question.
    pub const fn is_serious(&self) -> bool {
        self.grave || self.stood.is_some() || self.winner.is_some()
    }

    /// Whether a member that is not the primary this is about stood for its place.
    pub fn has_tried(&self, who: MemberId) -> bool {
        self.rivals.contains(&who)
    }

    /// Returns whether all that spoke against the primary was taken back.
    pub fn is_taken_back(&self) -> bool {
        !self.is_acted_on && !self.is_doubted()
    }

    fn is_doubted(&self) -> bool {
        self.winner.is_none() && !(self.down.is_empty() && self.suspected_by.is_empty())
    }

    /// Returns whether what comes at some time may still belong to it, though nobody took over.
    pub fn goes_on(&self, at: i64) -> bool {
        at - self.latest <= QUIET_NANOS || self.is_doubted()
    }

    fn take(&mut self, at: i64, event: &Event, deed: &Deed) {
        // A lease is refused for as long as somebody asks, whatever has happened since; a pooler or a member may be back at any time.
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

/// Who is a primary by what a record tells, and of which term.
fn primary_by(event: &Event, deed: &Deed) -> Option<(MemberId, Term)> {
    match event {
        Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a))
        | Event::Observed(Observation::MessageReceived { message: Message::PrimaryAnnounced(a), .. }) => {
            Some((a.primary, a.term))
        }
        _ => Some((deed.who, deed.term?)),
    }
}

/// Tells the incidents apart that records belong to.
#[derive(Clone, Debug, Default)]
pub struct Detector {
    /// By their numbers, in order of their beginning.
    pub cases: BTreeMap<usize, Case>,
    /// The last primary that gave over, and to whom: that is told before the first sign.
    given_over: Option<((MemberId, Term), MemberId)>,
}

impl Detector {
    /// Takes what a record shows about the primary `known`; returns the number of the incident that it belongs to.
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

    /// The newest that is like this.
    fn newest(&self, is: impl Fn(&Case) -> bool) -> Option<(usize, &Case)> {
        self.cases.iter().rev().map(|(number, case)| (*number, case)).find(|(_, case)| is(case))
    }

    /// The primary that a record is about. Who stood after one that was never announced may name the one before it.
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

    /// Returns the incident that a record about a primary belongs to, if it is known yet.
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
                // A member that follows: of interest only where it was the primary before, or is fenced after it stood in vain.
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
        // Whoever was replaced can't fail again in that term: what is still told of it is told by those who have
        // not learned yet.
        (case.winner.is_some() || case.goes_on(at)).then_some(number)
    }
}

/// Whether a record about a primary begins an incident.
fn opens(deed: &Deed, (primary, term): (MemberId, Term)) -> bool {
    match deed.what {
        What::Sign | What::HeldDown(_) | What::Expired | What::FollowRefused { .. } => true,
        What::Fence(_) => true,
        // One that was promoted and never heard of it asks about the one before.
        What::Asked => deed.who != primary,
        What::Stood(CandidacyKind::Failover) => true,
        What::Stood(kind) if kind.is_by_name() => true,
        // Whoever was away meanwhile saw nothing but that another leads.
        What::Learned => deed.term > Some(term),
        What::PostmasterSeen { sealed } => sealed && primary == deed.who,
        _ => false,
    }
}
