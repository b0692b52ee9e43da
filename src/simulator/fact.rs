//! What the invariants are told of: things that happened in the world, as no member sees them.

use super::fault::TimedFault;
use crate::core::Forbidden;
use crate::events::{Deadline, Decision, Lsn, MemberId, Message, ProbeReport, Term, Verdict};

/// A thing that happened.
#[derive(Clone, Debug)]
pub enum Fact {
    /// A role concluded something that matters to others.
    Decided {
        member: MemberId,
        decision: Decision,
    },
    /// A role concluded what no decision may be.
    Forbidden {
        member: MemberId,
        why: Forbidden,
    },
    /// A vote, a grant or the request for a renewal left the member.
    Sent {
        from: MemberId,
        to: MemberId,
        message: Message,
    },
    /// PostgreSQL was told to promote.
    PromotionSent {
        member: MemberId,
        term: Term,
    },
    Promoted {
        member: MemberId,
        at: Lsn,
    },
    /// PostgreSQL began or ceased to accept writes, or a frozen one went on.
    WritabilityChanged,
    FenceBegan {
        member: MemberId,
        by_guard: bool,
        was_writable: bool,
    },
    /// A daemon ended; whether a fold of its log gave its live state.
    DaemonEnded {
        member: MemberId,
        differs: Option<String>,
    },
    DaemonStarted {
        member: MemberId,
        term_seen: Term,
    },
    /// A log lost more than its unflushed tail.
    LogLost {
        member: MemberId,
        noticed: bool,
    },
    /// Every process and every log is gone at once: what is left begins anew, bound by nothing that was promised.
    EveryLogLost,
    /// A standby streamed another history with the same timeline number.
    Spoilt {
        member: MemberId,
        source: MemberId,
    },
    /// An automatic rejoin discarded the end of this line of history.
    DiscardedAutomatically {
        member: MemberId,
        branch: super::postgres::BranchId,
        bytes: u64,
    },
    /// A durable effect was performed before its record was flushed.
    EffectTooEarly {
        member: MemberId,
        what: String,
    },
    /// A deadline fired before its time, and something was decided upon that.
    ActedEarly {
        member: MemberId,
        deadline: Deadline,
        decided: String,
    },
    /// Member `by` took a clone for `member`.
    CloneAccepted {
        member: MemberId,
        by: MemberId,
        same_address: bool,
    },
    /// The data and the log of a paused primary were restored from a snapshot.
    SnapshotRestored {
        member: MemberId,
    },
    FaultBegan(TimedFault),
    Healed,
    /// Everything was mended long enough ago, and still nothing else happened: told every second.
    Settled,
    /// The run is over.
    Ended,
}

/// Kinds of facts, as invariants choose what they hear. Grants and renewals are most of all facts by far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Hearing {
    /// A renewal was asked for.
    Renewal,
    Grant,
    Settled,
    Ended,
    Rest,
}

impl Hearing {
    /// Every kind.
    pub const ALL: &'static [Self] = &[Self::Renewal, Self::Grant, Self::Settled, Self::Ended, Self::Rest];
}

impl Fact {
    pub fn hearing(&self) -> Hearing {
        match self {
            Self::Sent { message: Message::RenewalRequested(_), .. } => Hearing::Renewal,
            Self::Sent { message: Message::LeaseGranted(_), .. } => Hearing::Grant,
            Self::Settled => Hearing::Settled,
            Self::Ended => Hearing::Ended,
            _ => Hearing::Rest,
        }
    }
}

/// Returns whether invariants want to hear of a decision.
pub(super) fn is_of_interest(decision: &Decision) -> bool {
    matches!(
        decision,
        Decision::ElectionWon { .. }
            | Decision::VoteGranted { .. }
            | Decision::LeaseGranted { first: true, .. }
            | Decision::PrimaryAnnounced(_)
            | Decision::AnnouncementAdopted(_)
            | Decision::FreezePromised { .. }
            | Decision::FollowOrdered { .. }
            | Decision::LeaseReleased { .. }
            | Decision::SwitchoverOrdered { .. }
            | Decision::SwitchoverGivenUp { .. }
            | Decision::RejoinOrdered(_)
            | Decision::OthersDeclaredGone { .. }
            | Decision::PauseConfirmed { .. }
            | Decision::PauseBegun(_)
            | Decision::PauseOver(_)
            | Decision::PauseVouchedOver(_)
            | Decision::FenceOrdered { .. }
            | Decision::PauseEnded(_)
            | Decision::DownConfirmed { .. }
            | Decision::CandidacyWithheld { .. }
            | Decision::ElectionPlanned { .. }
            | Decision::VerdictChanged {
                to: Verdict::Reachable,
                evidence: Some(ProbeReport::Answered(_)),
                ..
            }
            | Decision::ElectionAbandoned { .. }
            | Decision::FollowRefused { .. }
            | Decision::RosterCommitted(_)
            | Decision::RosterAdopted(_)
            | Decision::MembersCommitted(_)
            | Decision::MembersAdopted(_)
            | Decision::CatchUpOrdered { .. }
            | Decision::CandidacyYielded { .. }
            | Decision::CandidacyClosed { .. }
            | Decision::CandidacyOpened { .. }
            | Decision::StopRefused { .. }
            | Decision::RollbackDetected { .. }
    )
}
