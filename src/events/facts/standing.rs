//! Why a member can't be promoted, and why it refuses others.

use super::history::{Lineage, Position};
use super::sights::Verdict;
use crate::events::{Lsn, MemberId, Term};
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// Why a member can't be promoted now (E5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Unelectable {
    Witness,
    /// Its priority is 0.
    PriorityZero,
    Manual,
    Paused,
    /// Its PostgreSQL does not answer.
    PostgresDown,
    /// Its PostgreSQL belongs to another cluster.
    OtherSystem,
    /// Its line of history is not known.
    LineageUnknown,
    /// Its data has left the announced history, for example by a promotion that was not announced (E3, R3).
    Diverged,
    /// Its position is not settled since its restart (E4).
    Unsettled,
    /// It is further behind than `lag_max` allows.
    Lagging {
        /// Bytes behind the last heard primary position.
        behind_bytes: u64,
    },
    /// Its log is not registered, or it may have forgotten (M1).
    NotRegistered,
    /// Its log can't be written.
    LogStalled,
    /// One of its roles is quarantined.
    Quarantined,
    Primary,
    /// Its last attempt to promote failed.
    PromotionFailed,
    /// The PostgreSQL that answers was not shown to be the one that would be fenced (I1).
    PostgresNotShown,
    /// No guard answers, which has to be armed before a promotion (L6).
    Unguarded,
    /// It is the old primary, and its PostgreSQL is expected back (E14). Only heartbeats say this.
    Restarting {
        wal_end: Lsn,
    },
    /// A pending membership change removes it (M9).
    BeingRemoved,
    /// It is the primary itself, and its PostgreSQL does not serve (I4). Only heartbeats carry this reason.
    PrimaryNotServing,
    /// Its data was restored or upgraded while it was the paused primary (O3).
    DataChanged,
    /// Its data is from before the operator replaced the cluster's history (O2).
    FormerData,
    /// A member that the operator forced is about to become the primary (O1, O2).
    AdoptionUnderWay,
}

/// Why a vote, a freeze or a grant was refused (E6, L3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// This member does not vote in this cluster.
    NoVoter,
    /// The primary is not down for this member: visibility is a veto.
    SeesPrimary(Verdict),
    /// It voted in that term or above.
    VotedInTerm {
        /// The highest term it voted in.
        term: Term,
        candidate: MemberId,
    },
    /// A promise to another holder stands.
    PromiseStands {
        holder: MemberId,
        left: Nanos,
    },
    /// It restarted less than the longest promise ago (L4).
    SilentAfterRestart {
        left: Nanos,
    },
    /// It froze for a higher term.
    FrozenForTerm(Term),
    /// It knows another winner of a term at least as high.
    OtherWinner {
        primary: MemberId,
        term: Term,
    },
    /// That term was released by its holder (L8).
    Released(Term),
    /// The candidate's history is older than what this member knows.
    LineageOlder {
        known: Lineage,
    },
    /// The candidate's position is behind this member's.
    PositionBehind {
        /// This member's frozen position.
        own: Position,
        /// Whether this member could be promoted itself.
        electable: bool,
    },
    /// This member's position is not settled (E4).
    Unsettled,
    /// The freeze was ordered but could not be observed (E2).
    FreezeNotObserved,
    /// The configuration numbers differ (M2).
    OtherConfiguration {
        /// This member's number.
        own: u32,
    },
    /// This member's log or the asker's is not registered (M1).
    NotRegistered,
    /// The cluster is paused (M3).
    Paused,
    /// This member's log can't be written.
    LogStalled,
    Quarantined,
    /// A quorum holds the primary down: no more renewals (L3).
    QuorumHoldsDown {
        holders: u8,
    },
    /// The candidate belongs to another PostgreSQL cluster.
    OtherSystem,
    /// The cluster has a history already: a first adoption is refused.
    HistoryExists,
    /// The asker's heartbeat was not heard since this process started: it may tell that this log was
    /// rolled back (M1).
    NotHeardYet,
    /// The asker is an announced primary, and this member does not know that announcement yet (L5).
    WinnerUnknown,
    /// Nobody who is heard remembers a primary, but a member that is not heard may (E10).
    MemberUnheard {
        member: MemberId,
    },
    /// Nobody was ever announced, and the daemon beside a PostgreSQL does not know yet whether it accepts
    /// writes (E10).
    PostgresUnknown {
        member: MemberId,
    },
    /// This member streams WAL that it lacks (E7), and comes before the candidate.
    CatchingUp,
    /// The request comes late: this member is bound to the asker by a later one, in a later term (L3).
    Overtaken {
        term: Term,
    },
    /// The PostgreSQL that answers a member was not shown to be the one that it would fence (I1).
    PostgresNotShown {
        member: MemberId,
    },
    /// The voter hears a member that has more WAL than the candidate and is about to run for election (E12, E14).
    MoreWalElsewhere {
        member: MemberId,
        lsn: Lsn,
    },
    /// This member has accepted a membership change that removes the candidate (M9).
    CandidateBeingRemoved,
}

/// What a member may say of its own ability to vote.
pub type Ability = Result<(), Refusal>;
