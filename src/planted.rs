//! Planted bugs: each leaves out one rule of the protocol, so that it can be shown which check notices.
//! Without the feature `planted-bugs` none exists: [`planted`] is a constant `false`. The one thing that the roles
//! use and that keeps state outside a machine, and only with that feature.

use serde::{Deserialize, Serialize};

/// Defines names of which each belongs to a rule of `docs/protocol.md`, with what they say in one sentence.
#[macro_export]
macro_rules! ruled {
    ($(#[$about:meta])* $all:ident: $($name:ident, $rule:literal, $says:literal;)*) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $all {
            $(#[doc = $says] $name,)*
        }

        impl $all {
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// Returns the rule, as `docs/protocol.md` counts.
            pub const fn rule(self) -> &'static str {
                match self {
                    $(Self::$name => $rule,)*
                }
            }

            /// Returns what happens, in one sentence.
            pub const fn says(self) -> &'static str {
                match self {
                    $(Self::$name => $says,)*
                }
            }
        }
    };
}

ruled! {
    /// A bug that can be planted: a rule that is not kept.
    #[derive(Serialize, Deserialize)]
    Plant:
    RecoveryIsUp, "D1", "A PostgreSQL in recovery counts as a reachable primary.";
    WatchesAsTold, "D1", "The announcement of an old winner that comes late turns the probes to it.";
    ConfirmedWithoutScan, "D3", "A dead postmaster is confirmed down, and its lease released, before anybody looked for its backends.";
    StrangerLeads, "I1", "A PostgreSQL that was not shown to be the one that would be fenced may lead.";
    EmptyScanTellsAll, "I2", "A fence that can't see the PostgreSQL which answers counts as complete, and its member's word as that of any other.";
    WritesWithoutLease, "L1", "Nobody fences a primary whose lease ran out.";
    LeaseFromReceipt, "L1", "The primary counts a grant from its receipt instead of from its own sending.";
    PromiseShortened, "L1", "A shorter request shortens a promise that its holder still counts on.";
    GrantsAfterVote, "L3", "A voter grants a lease though it voted for another in a later term.";
    LateRequestGranted, "L3", "A lease request from before its holder stood anew takes the place of the promise that came with the vote.";
    GrantsAgainstWinner, "L3", "A voter grants a lease though it knows another winner of that term or a later one.";
    GrantsAgainstPromise, "L3", "A voter grants a lease though its promise to another stands.";
    RepeatedVoteTakesPromise, "L3", "A vote request that is repeated takes the promise of a later holder.";
    OwnDurationPromised, "L4", "A voter promises its own duration instead of the one that was asked.";
    VotesAfterRestart, "L4", "A restarted voter votes at once.";
    FirstGrantUnflushed, "L5", "The first grant of a term is not flushed.";
    RenewalOvertakesFirst, "L5", "A renewal overtakes the flush of its term's first grant.";
    GuardForgets, "L6", "The guard does not fence at its deadline; the daemon alone does.";
    DeadlineDiesWithGuard, "L6", "A guard that is started again has forgotten the deadline of the one that was killed.";
    StartsUnsealed, "L9", "A former primary starts writable without a lease.";
    TenureOutlivesRelease, "L8", "A member that released its lease goes on asking for that term, and is granted it.";
    ClosedUnderItsLease, "L8", "A lease holder that stood in vain gives up votes that its lease still counts.";
    ReleaseClearsAny, "L8", "A release clears a promise of a later term or number.";
    SupersededUntold, "L8", "A candidacy that another's win, or freeze, ended is over without a word to its voters.";
    ReleasedThoughWritable, "L8", "A tenure is released without a fence when PostgreSQL is not known to be a standby.";
    VotesWhileSeeing, "E1", "A voter that sees the primary votes for another.";
    PreVotePositionCounts, "E1", "The position from before the freeze counts.";
    FreezeLeftOut, "E2", "A voter votes without freezing its WAL receiver.";
    FreezeNotObserved, "E2", "A freeze that was ordered counts as observed.";
    ThawsForOldPrimary, "E2", "A frozen standby streams from the old primary again.";
    TimelineIgnored, "E3", "Positions are compared without their line of history.";
    TimelineNumberTrusted, "E3", "A timeline's number names the winner's line, wherever the WAL came from.";
    DivergedFollows, "E3", "A member whose promotion was never announced counts as one that was not promoted.";
    TornRecordCounts, "E3", "The beginning of a record of which nobody has the end counts as history.";
    UnsettledCounts, "E4", "The position of a restarted standby counts before it is settled.";
    ReceiveAlone, "E4", "A position is what was received since the start, whatever was replayed.";
    MissingPassedOver, "E12", "After an outage, the first that hear each other elect without who is back a moment later.";
    ReturnedPassedOver, "E12", "A voter that has just heard of a member with more WAL votes for another candidate.";
    StaleStandbyTakesOver, "E14", "A standby takes over although it lacks more than 16 MB of a reachable old primary's WAL.";
    FencedStaysDown, "E12", "Nobody starts a PostgreSQL again that was fenced or died.";
    StartingLeftBehind, "E5", "A standby that was just started is not waited for, though it has the most WAL.";
    VotesTwice, "E6", "A voter votes for a second candidate of the same term.";
    VotesInOldTerm, "E6", "A voter accepts a term below its last vote.";
    VotesAgainstPromise, "E6", "A voter votes though its promise to another stands.";
    PositionNotCompared, "E6", "A voter votes for a candidate that is behind it.";
    RepeatedVoteForgetsLoss, "E7", "A vote that is repeated no longer tells the loss that it was cast on.";
    VoteUnflushed, "E6", "A vote leaves before it is flushed.";
    VoteForgotten, "E6", "A restarted voter has forgotten its vote.";
    CandidacyOutlivesProcess, "E6", "A candidacy goes on in another process than the one that opened it.";
    QuorumOfVisible, "E6", "The quorum is counted of the visible members.";
    SeatLeftOut, "E6", "The primary's seat is left out of the quorum.";
    UnknownIsFailure, "E8", "A promotion with an unknown outcome is taken for one that did not happen.";
    PromotesWhoeverRuns, "E8", "The order to promote goes to whichever postmaster runs when it arrives.";
    SuccessorPassedOver, "G4", "The others stand at once, whomever the primary named to take over from it.";
    NoIncumbent, "E9", "A lease holder that learns of a higher voted term does not stand above it.";
    UnseenIsGone, "E10", "A PostgreSQL that its daemon has not looked at yet counts as one that does not run.";
    PromotesFromLog, "E11", "A restarted winner promotes by its log, without fresh grants.";
    ForgetfulVotes, "M1", "A member whose log was lost votes and grants at once.";
    VotersBeforeIgnored, "M6", "While voters are changed, the new ones alone make quorums and leases.";
    SettlesThoughVoted, "M6", "Who voted for another in a later term agrees to a change of members all the same.";
    SettlesWhatItMissed, "M6", "Who missed a change of members agrees to the one after it.";
    MembersLostWithLogs, "M6", "The first primary after the loss of all logs does not know who the members were.";
    MembersSettledEarly, "M6", "A change of voters is settled while the lease still rests on those before it.";
    VotesWhilePaused, "M3", "A paused voter votes.";
    PauseEndsBySilence, "M3", "A pause ends when its primary is out of sight.";
    OlderPauseAgreed, "M3", "An agreement to a pause that comes late takes the place of a newer one's.";
    PauseUnconfirmed, "M3", "A pause that no quorum agreed to keeps the primary from being fenced.";
    OperatorFenced, "M5", "Within an operator's pause, a PostgreSQL that ends is fenced.";
    OperatorsPauseEnds, "M5", "An operator's pause ends as any other, once its primary's daemon holds its lease.";
    RestartProlongsPause, "M8", "A pause outlives its deadline while a restarted primary does not come back.";
    RemovedIsElected, "M9", "A member is elected though its voters have accepted its removal.";
    OlderListAdopted, "M10", "A member with a new log drops its list of members for the older one of a rolled-back log.";
    NamedWhilePaused, "M3", "The operator's word ends a pause, whoever may be left of the paused primary.";
    NotAskedIsDown, "I3", "A probe that could not be made, as for want of the other's address, counts as a failed one.";
    AliveIsServing, "I4", "A primary that lives counts as one that serves.";
    DeadlineActsEarly, "H4", "A deadline that fires early, or twice, acts.";
    ArchiveUnasked, "E3", "A promotion does not ask the WAL archive which timelines exist.";
    TimelineOfReceiverOnly, "E13", "A standby's timeline is read from its WAL receiver alone, so that one from the archive is not seen.";
    RejoinsWhoLeads, "R1", "A wish for a rejoin that comes late is heeded, though its member has won since.";
    CloneDisplaces, "I5", "The newest process that connects under a member's name replaces the previous one.";
    AnyBootHoldsLease, "I6", "Any boot of the primary's host can release its lease and confirm it down.";
    RolledBackKeepsPause, "M7", "A pause protects a primary whose log was rolled back.";
    StartsBeforePeersAreHeard, "M7", "A paused primary starts writable before any peer could report a rollback of its log.";
    RejoinForgotten, "R3", "Data that left the history counts as such after its rejoin, too.";
    LoggedLeaseCounts, "L12", "A restarted daemon fences for the lease in its log before its guard has reported a later one.";
    StandDownAwaitsDisk, "L12", "The guard's deadline runs out during a pause while the order to stand down waits for the disk.";
    DiscardsBeyondLimit, "R4", "An automatic rejoin discards diverged WAL of any size.";
    SurvivorBesideQuorum, "O1", "A member continues alone although it reaches a quorum.";
    FormerDataCounts, "O2", "Data from before the history was replaced counts as the cluster's.";
    ChangedDataLeads, "O3", "A primary whose data changed during a pause keeps leading after the pause.";
}

/// Whether this build knows planted bugs.
pub const PLANTS_BUILT_IN: bool = cfg!(feature = "planted-bugs");

/// Returns whether a bug is planted in what this thread runs.
#[cfg(not(feature = "planted-bugs"))]
pub const fn planted(_: Plant) -> bool {
    false
}

#[cfg(feature = "planted-bugs")]
mod switch {
    extern crate std;

    use super::Plant;
    use core::cell::Cell;

    std::thread_local! {
        static PLANTED: Cell<Option<Plant>> = const { Cell::new(None) };
    }

    /// Returns whether a bug is planted in what this thread runs.
    pub fn planted(plant: Plant) -> bool {
        PLANTED.get() == Some(plant)
    }

    /// While it lives, a bug is planted in what this thread runs.
    #[derive(Debug)]
    #[must_use = "the bug is gone as soon as this is dropped"]
    pub struct Planting {
        before: Option<Plant>,
    }

    impl Planting {
        /// Plants a bug, or none.
        pub fn of(plant: Option<Plant>) -> Self {
            Self { before: PLANTED.replace(plant) }
        }
    }

    impl Drop for Planting {
        fn drop(&mut self) {
            PLANTED.set(self.before);
        }
    }
}

#[cfg(feature = "planted-bugs")]
pub use switch::{Planting, planted};

#[cfg(all(test, feature = "planted-bugs"))]
mod tests {
    use super::*;

    #[test]
    fn one_bug_at_a_time_and_none_afterwards() {
        assert!(!planted(Plant::VotesTwice));
        {
            let _planting = Planting::of(Some(Plant::VotesTwice));
            assert!(planted(Plant::VotesTwice));
            assert!(!planted(Plant::VoteForgotten));
            let elsewhere = std::thread::spawn(|| planted(Plant::VotesTwice)).join();
            assert!(matches!(elsewhere, Ok(false)));
        }
        assert!(!planted(Plant::VotesTwice));
    }
}
