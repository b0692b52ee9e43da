//! Classifies one record: which member's action in a failover it shows, either this member's own or one that a peer's message
//! reports. The classification must use only the record itself.

use pgfo_events::rejoin::{Method, News, RejoinReport};
use pgfo_events::{
    CandidacyKind, Decision, Event, FenceReason, FollowOutcome, FreezeOutcome, GuardReport, MemberId,
    Message, Observation, PoolerAction, PoolerReport, Position, PromotionOutcome, Record, ReplayOutcome,
    Service, Term, Unelectable, Verdict,
};

/// An action of a member that is relevant to a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// The member observed a possible first sign of failure.
    Sign,
    /// The verdict changed to "the primary is down".
    HeldDown(Verdict),
    /// The verdict changed to "the primary is reachable".
    SeenAgain,
    /// A fence was ordered or began.
    Fence(Option<FenceReason>),
    FenceEnded {
        /// Whether the instance is sealed and no process is left.
        complete: bool,
    },
    /// No process of the primary is left.
    Confirmed,
    /// The primary was ordered to switch over to this member.
    SwitchesOver(MemberId),
    /// The switchover was cancelled, and the primary keeps its role.
    GoesOn,
    /// The lease was released.
    Released,
    Expired,
    LeaseRefused,
    Asked,
    PreVoteAnswered,
    Planned,
    /// A candidacy was not started, or was abandoned.
    Abandoned,
    Withheld(Unelectable),
    RanForElection(CandidacyKind),
    /// The candidate withdrew in favor of a better one.
    Yielded,
    /// The candidate fetches missing WAL first.
    CaughtUp,
    FreezePromised,
    FreezeRefused,
    Frozen(Option<Position>),
    /// The standby cannot replay all WAL that it has received.
    WalDamaged,
    AskedForVotes,
    Voted {
        candidate: MemberId,
        /// The bytes of WAL that the voter has and the candidate lacks.
        loss_bytes: u64,
    },
    Refused {
        candidate: MemberId,
    },
    Won {
        /// The bytes that the winner lacks of the former primary's last known position; `None` if unknown.
        loss_bytes: Option<u64>,
    },
    /// The winner replays its WAL, which is the first step of its promotion.
    ReplayOrdered,
    PromotionOrdered,
    Promoted {
        done: bool,
    },
    Announced,
    /// The member learned of a new primary.
    Learned,
    FollowOrdered,
    Followed {
        streams: bool,
    },
    /// The member cannot follow the primary without a rewind.
    FollowRefused {
        past_fork_bytes: Option<u64>,
    },
    Lost(MemberId),
    PostmasterSeen {
        sealed: bool,
    },
    /// How a PostgreSQL instance ended, recorded after its postmaster is gone.
    Ended {
        /// True after a clean shutdown, false after a kill or a crash.
        clean_shutdown: bool,
    },
    /// A running PostgreSQL instance stopped serving clients, or started to serve them again.
    Serves(Service),
    Started,
    /// A connection pooler was redirected to the new primary, or could not be redirected.
    LedPooler,
    /// A rejoin ended, successfully or not.
    Rejoined,
}

impl What {
    /// Returns whether this action alone shows that something is wrong with the primary.
    pub const fn is_sign(&self) -> bool {
        self.is_doubt()
            || matches!(
                self,
                Self::Expired | Self::Fence(_) | Self::Confirmed | Self::Released | Self::RanForElection(_)
            )
    }

    /// Returns whether this action is a member's opinion of the primary, which the member may retract.
    pub const fn is_doubt(&self) -> bool {
        matches!(self, Self::Sign | Self::HeldDown(_))
    }

    /// Returns whether this action belongs to the fence of a PostgreSQL instance.
    pub const fn is_of_fence(&self) -> bool {
        matches!(self, Self::Fence(_) | Self::FenceEnded { .. } | Self::Released)
    }

    /// Returns whether this action belongs to an election or to its consequences.
    pub const fn is_of_election(&self) -> bool {
        matches!(
            self,
            Self::Asked
                | Self::PreVoteAnswered
                | Self::Planned
                | Self::Abandoned
                | Self::Withheld(_)
                | Self::RanForElection(_)
                | Self::Yielded
                | Self::CaughtUp
                | Self::FreezePromised
                | Self::FreezeRefused
                | Self::Frozen(_)
                | Self::WalDamaged
                | Self::AskedForVotes
                | Self::Voted { .. }
                | Self::Refused { .. }
                | Self::Won { .. }
                | Self::ReplayOrdered
                | Self::PromotionOrdered
                | Self::Promoted { .. }
                | Self::Announced
                | Self::Learned
        )
    }
}

/// An action, and the member that performed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberAction {
    pub who: MemberId,
    pub what: What,
    /// Whether the action is known only from a message.
    pub heard: bool,
    /// The term of the election or primary that the action refers to, if it names one.
    pub term: Option<Term>,
}

/// Returns the action that a record of the member `me` shows, or `None` if the record is irrelevant to a failover.
pub(super) fn action_of(record: &Record, me: MemberId) -> Option<MemberAction> {
    match &record.event {
        Event::Decided(decision) => {
            let (what, term) = decided(decision)?;
            Some(MemberAction { who: me, what, heard: false, term })
        }
        Event::Observed(Observation::MessageReceived { from, message, .. }) => {
            let (what, term) = heard(message, me)?;
            Some(MemberAction { who: *from, what, heard: true, term })
        }
        Event::Observed(observation) => {
            let (what, term) = observed(observation)?;
            Some(MemberAction { who: me, what, heard: false, term })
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
        Decision::LeaseExpired { .. } | Decision::SuspensionAbandoned { .. } => (What::Expired, None),
        Decision::LeaseRefused { ask, .. } => (What::LeaseRefused, Some(ask.term)),
        Decision::FenceOrdered { why, .. } => (What::Fence(Some(*why)), None),
        Decision::AutomaticRestartOrdered { .. } => {
            (What::Serves(Service::Refused(pgfo_events::SignOfLife::ShuttingDown)), None)
        }
        Decision::SwitchoverOrdered { switchover, .. } => {
            (What::SwitchesOver(switchover.to), Some(switchover.term))
        }
        Decision::SwitchoverGivenUp { term, .. } => (What::GoesOn, Some(*term)),
        Decision::LeaseReleased { .. } => (What::Released, None),
        Decision::PreVoteAsked { .. } => (What::Asked, None),
        Decision::PreVoteAnswered { .. } => (What::PreVoteAnswered, None),
        Decision::ElectionPlanned { .. } => (What::Planned, None),
        Decision::ElectionAbandoned { term, .. } => (What::Abandoned, *term),
        Decision::CandidacyWithheld { why, .. } => (What::Withheld(*why), None),
        Decision::CandidacyOpened { kind: CandidacyKind::FirstAdoption, .. } => return None,
        Decision::CandidacyOpened { term, kind, .. } => (What::RanForElection(*kind), Some(*term)),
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
        Decision::ReplayOrdered { term, .. } => (What::ReplayOrdered, Some(*term)),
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
        Observation::PostgresLeft { clean_shutdown, .. } => {
            (What::Ended { clean_shutdown: *clean_shutdown }, None)
        }
        Observation::PoolerReported(PoolerReport {
            action: PoolerAction::Led { .. } | PoolerAction::Lost { .. },
            ..
        }) => (What::LedPooler, None),
        Observation::RejoinReported(report) => (rejoined(report)?, None),
        Observation::FenceDated(f) => (What::FenceEnded { complete: f.complete }, None),
        Observation::GuardReported(GuardReport::FenceBegun { .. }) => (What::Fence(None), None),
        Observation::GuardReported(GuardReport::Suspended { .. }) => (What::Expired, None),
        Observation::GuardReported(GuardReport::Resumed { .. }) => (What::SeenAgain, None),
        Observation::FreezeCompleted { term, outcome: FreezeOutcome::Damaged { .. }, .. } => {
            (What::WalDamaged, Some(*term))
        }
        Observation::ReplayCompleted { term, outcome } if *outcome != ReplayOutcome::Reached => {
            (What::Promoted { done: false }, Some(*term))
        }
        Observation::PromotionCompleted { term, outcome, .. } => {
            (What::Promoted { done: matches!(outcome, PromotionOutcome::Promoted { .. }) }, Some(*term))
        }
        Observation::FollowCompleted { term, outcome, .. } => {
            (What::Followed { streams: matches!(outcome, FollowOutcome::Streaming { .. }) }, Some(*term))
        }
        _ => return None,
    })
}

/// Returns the action that a peer's message to `me` reports. `me` does not receive messages that are addressed to other
/// members.
fn heard(message: &Message, me: MemberId) -> Option<(What, Option<Term>)> {
    Some(match message {
        Message::ConfirmedDown { .. } => (What::Confirmed, None),
        Message::SwitchoverBegun(switchover) => (What::SwitchesOver(switchover.to), Some(switchover.term)),
        Message::SwitchoverGivenUp { term, .. } => (What::GoesOn, Some(*term)),
        Message::RejoinReported(report) => (rejoined(report)?, None),
        Message::LeaseReleased { .. } => (What::Released, None),
        Message::LeaseRefused(ask, _) => (What::LeaseRefused, Some(ask.term)),
        Message::PreVoteAsked { .. } => (What::Asked, None),
        Message::PreVoteAnswered(_) => (What::PreVoteAnswered, None),
        Message::FreezeRequested { term, .. } => (What::RanForElection(CandidacyKind::Failover), Some(*term)),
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

/// Classifies a rejoin report. A dry run, and a rejoin that found nothing to do, are irrelevant to a failover.
fn rejoined(report: &RejoinReport) -> Option<What> {
    let News::Result(end) = &report.news else { return None };
    (end.why.is_some() || end.streams && end.method != Some(Method::Nothing)).then_some(What::Rejoined)
}
