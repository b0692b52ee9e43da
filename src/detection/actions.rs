//! Owns the reading of one record: whose deed in a failover it shows, as its own or as heard from a
//! peer. It must never look at more than the record.

use crate::events::rejoin::{Method, News, Report};
use crate::events::{
    CandidacyKind, Decision, Event, FenceReason, FollowOutcome, GuardReport, MemberId, Message, Observation,
    PoolerDeed, PoolerReport, Position, PromotionOutcome, Record, Service, Term, Unelectable, Verdict,
};

/// What somebody did, as far as a failover is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// Something that may be the beginning of a failure was seen.
    Sign,
    /// The verdict is now that the primary is down.
    HeldDown(Verdict),
    /// The verdict is now that the primary is up.
    SeenAgain,
    /// A fence was ordered or began.
    Fence(Option<FenceReason>),
    FenceEnded {
        /// Sealed, and nothing is left.
        complete: bool,
    },
    /// No process of the primary is left.
    Confirmed,
    /// The primary was told to let another take over.
    GivesOver(MemberId),
    /// The primary was told to let another take over, and stays all the same.
    GoesOn,
    /// The tenure was given up.
    Released,
    Expired,
    LeaseRefused,
    Asked,
    Testified,
    Planned,
    /// A candidacy was not, or no longer, pursued.
    Abandoned,
    Withheld(Unelectable),
    Stood(CandidacyKind),
    /// A candidacy was given up for a better one.
    Yielded,
    /// Missing WAL is fetched first.
    CaughtUp,
    FreezePromised,
    FreezeRefused,
    Frozen(Option<Position>),
    AskedForVotes,
    Voted {
        candidate: MemberId,
        /// Bytes the voter has and the candidate lacks.
        loss_bytes: u64,
    },
    Refused {
        candidate: MemberId,
    },
    Won {
        /// Bytes that the old primary was heard to have written and the winner lacks; `None`: not known.
        loss_bytes: Option<u64>,
    },
    PromotionOrdered,
    Promoted {
        done: bool,
    },
    Announced,
    /// A primary was learned of.
    Learned,
    FollowOrdered,
    Followed {
        streams: bool,
    },
    /// Following is impossible without a rewind.
    FollowRefused {
        past_fork_bytes: Option<u64>,
    },
    Lost(MemberId),
    PostmasterSeen {
        sealed: bool,
    },
    /// How a PostgreSQL ended whose postmaster is gone.
    Ended {
        /// It was stopped; else it was killed, or crashed.
        in_order: bool,
    },
    /// PostgreSQL was seen to live, and not to serve, or to serve again.
    Serves(Service),
    Started,
    /// A connection pooler was led to the new primary, or could not be.
    LedPooler,
    /// A rejoin came to its end, a good one or not.
    Rejoined,
}

impl What {
    /// Returns whether it shows by itself that something is wrong with the primary.
    pub const fn is_sign(&self) -> bool {
        self.is_doubt()
            || matches!(
                self,
                Self::Expired | Self::Fence(_) | Self::Confirmed | Self::Released | Self::Stood(_)
            )
    }

    /// Returns whether it shows what a member thinks of the primary, and may take back.
    pub const fn is_doubt(&self) -> bool {
        matches!(self, Self::Sign | Self::HeldDown(_))
    }

    /// Returns whether it belongs to the fence of a PostgreSQL.
    pub const fn is_of_fence(&self) -> bool {
        matches!(self, Self::Fence(_) | Self::FenceEnded { .. } | Self::Released)
    }

    /// Returns whether it belongs to an election, or to what an election leads to.
    pub const fn is_of_election(&self) -> bool {
        matches!(
            self,
            Self::Asked
                | Self::Testified
                | Self::Planned
                | Self::Abandoned
                | Self::Withheld(_)
                | Self::Stood(_)
                | Self::Yielded
                | Self::CaughtUp
                | Self::FreezePromised
                | Self::FreezeRefused
                | Self::Frozen(_)
                | Self::AskedForVotes
                | Self::Voted { .. }
                | Self::Refused { .. }
                | Self::Won { .. }
                | Self::PromotionOrdered
                | Self::Promoted { .. }
                | Self::Announced
                | Self::Learned
        )
    }
}

/// A deed, and who did it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deed {
    pub who: MemberId,
    pub what: What,
    /// Whether it was only heard of.
    pub heard: bool,
    /// The term of the election, or the primary, that it is about, if it names one.
    pub term: Option<Term>,
}

/// Returns what a record of `me` shows; `None` if it is nothing to a failover.
pub(super) fn deed(record: &Record, me: MemberId) -> Option<Deed> {
    match &record.event {
        Event::Decided(decision) => {
            let (what, term) = decided(decision)?;
            Some(Deed { who: me, what, heard: false, term })
        }
        Event::Observed(Observation::MessageReceived { from, message, .. }) => {
            let (what, term) = heard(message, me)?;
            Some(Deed { who: *from, what, heard: true, term })
        }
        Event::Observed(observation) => {
            let (what, term) = observed(observation)?;
            Some(Deed { who: me, what, heard: false, term })
        }
    }
}

fn decided(decision: &Decision) -> Option<(What, Option<Term>)> {
    Some(match decision {
        Decision::SuspicionRaised { .. } => (What::Sign, None),
        Decision::VerdictChanged { to, from, .. } => match to {
            Verdict::Unreachable | Verdict::ConfirmedDown => (What::HeldDown(*to), None),
            Verdict::Reachable if *from != Verdict::Unknown => (What::SeenAgain, None),
            Verdict::Reachable | Verdict::Suspect | Verdict::Unknown => return None,
        },
        Decision::DownConfirmed { .. } => (What::Confirmed, None),
        Decision::LeaseExpired { .. } => (What::Expired, None),
        Decision::LeaseRefused { ask, .. } => (What::LeaseRefused, Some(ask.term)),
        Decision::FenceOrdered { why, .. } => (What::Fence(Some(*why)), None),
        Decision::SwitchoverOrdered { switchover, .. } => {
            (What::GivesOver(switchover.to), Some(switchover.term))
        }
        Decision::SwitchoverGivenUp { term, .. } => (What::GoesOn, Some(*term)),
        Decision::LeaseReleased { .. } => (What::Released, None),
        Decision::TestimonyRequested { .. } => (What::Asked, None),
        Decision::Testified { .. } => (What::Testified, None),
        Decision::ElectionPlanned { .. } => (What::Planned, None),
        Decision::ElectionAbandoned { term, .. } => (What::Abandoned, *term),
        Decision::CandidacyWithheld { why, .. } => (What::Withheld(*why), None),
        Decision::CandidacyOpened { kind: CandidacyKind::FirstAdoption, .. } => return None,
        Decision::CandidacyOpened { term, kind, .. } => (What::Stood(*kind), Some(*term)),
        Decision::CandidacyYielded { term, .. } => (What::Yielded, Some(*term)),
        Decision::CatchUpOrdered { term, .. } => (What::CaughtUp, Some(*term)),
        Decision::FreezePromised { term, .. } => (What::FreezePromised, Some(*term)),
        Decision::FreezeRefused { term, .. } => (What::FreezeRefused, Some(*term)),
        Decision::FreezeReported { term, position, .. } => (What::Frozen(*position), Some(*term)),
        Decision::VoteRequested(ask) => (What::AskedForVotes, Some(ask.ask.term)),
        Decision::VoteGranted { candidate, ask, loss_bytes, .. } => {
            (What::Voted { candidate: *candidate, loss_bytes: *loss_bytes }, Some(ask.term))
        }
        Decision::VoteRefused { candidate, ask, .. } => {
            (What::Refused { candidate: *candidate }, Some(ask.term))
        }
        Decision::ElectionWon { term, loss_bytes_max, .. } => {
            (What::Won { loss_bytes: *loss_bytes_max }, Some(*term))
        }
        Decision::PromotionOrdered { term } | Decision::PromotionOrderedOf { term, .. } => {
            (What::PromotionOrdered, Some(*term))
        }
        Decision::PrimaryAnnounced(a) => (What::Announced, Some(a.term)),
        Decision::AnnouncementAdopted(a) => (What::Learned, Some(a.term)),
        Decision::FollowOrdered { term, .. } => (What::FollowOrdered, Some(*term)),
        Decision::FollowRefused { term, past_fork_bytes } => {
            (What::FollowRefused { past_fork_bytes: *past_fork_bytes }, Some(*term))
        }
        _ => return None,
    })
}

fn observed(observation: &Observation) -> Option<(What, Option<Term>)> {
    Some(match observation {
        Observation::ProcessStarted(_) => (What::Started, None),
        Observation::PostmasterGone { .. } | Observation::ReceiverEnded => (What::Sign, None),
        Observation::PostmasterSeen { sealed, .. } => (What::PostmasterSeen { sealed: *sealed }, None),
        Observation::PeerDisconnected { member, .. } => (What::Lost(*member), None),
        Observation::FenceCompleted(o) => (What::FenceEnded { complete: o.sealed && o.nothing_left }, None),
        Observation::ServiceSeen { service, .. } => (What::Serves(*service), None),
        Observation::PostgresLeft { in_order, .. } => (What::Ended { in_order: *in_order }, None),
        Observation::PoolerReported(PoolerReport {
            deed: PoolerDeed::Led { .. } | PoolerDeed::Lost { .. },
            ..
        }) => (What::LedPooler, None),
        Observation::RejoinReported(report) => (rejoined(report)?, None),
        Observation::FenceDated(f) => (What::FenceEnded { complete: f.complete }, None),
        Observation::GuardReported(GuardReport::FenceBegun { .. }) => (What::Fence(None), None),
        Observation::PromotionCompleted { term, outcome, .. } => {
            (What::Promoted { done: matches!(outcome, PromotionOutcome::Promoted { .. }) }, Some(*term))
        }
        Observation::FollowCompleted { term, outcome, .. } => {
            (What::Followed { streams: matches!(outcome, FollowOutcome::Streaming { .. }) }, Some(*term))
        }
        _ => return None,
    })
}

/// What a peer did, as its message to `me` tells. What is addressed to another is not heard.
fn heard(message: &Message, me: MemberId) -> Option<(What, Option<Term>)> {
    Some(match message {
        Message::ConfirmedDown { .. } => (What::Confirmed, None),
        Message::SwitchoverBegun(switchover) => (What::GivesOver(switchover.to), Some(switchover.term)),
        Message::SwitchoverGivenUp { term, .. } => (What::GoesOn, Some(*term)),
        Message::RejoinReported(report) => (rejoined(report)?, None),
        Message::LeaseReleased { .. } => (What::Released, None),
        Message::LeaseRefused(ask, _) => (What::LeaseRefused, Some(ask.term)),
        Message::TestimonyRequested { .. } => (What::Asked, None),
        Message::Testified(_) => (What::Testified, None),
        Message::FreezeRequested { term, .. } => (What::Stood(CandidacyKind::Failover), Some(*term)),
        Message::FreezeReported { term, position, .. } => (What::Frozen(*position), Some(*term)),
        Message::FreezeRefused { term, .. } => (What::FreezeRefused, Some(*term)),
        Message::VoteRequested(ask) if ask.kind == CandidacyKind::FirstAdoption => return None,
        Message::VoteRequested(ask) => (What::AskedForVotes, Some(ask.ask.term)),
        Message::VoteGranted(ask) => (What::Voted { candidate: me, loss_bytes: 0 }, Some(ask.term)),
        Message::VoteRefused(ask, _) => (What::Refused { candidate: me }, Some(ask.term)),
        Message::CandidacyYielded { term } => (What::Yielded, Some(*term)),
        Message::PrimaryAnnounced(a) => (What::Announced, Some(a.term)),
        _ => return None,
    })
}

/// A dry run, and one that found nothing to do, are nothing to a failover.
fn rejoined(report: &Report) -> Option<What> {
    let News::Result(end) = &report.news else { return None };
    (end.why.is_some() || end.streams && end.method != Some(Method::Nothing)).then_some(What::Rejoined)
}
