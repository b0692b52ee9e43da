//! Planted bugs. Each one disables one rule of the protocol, to show which check detects that. Without the feature
//! `planted-bugs` there are none, and [`planted`] is a constant `false`. With that feature, this is the only state outside a
//! machine that the roles use.

use serde::{Deserialize, Serialize};

/// Defines an enum whose variants each belong to a rule of `docs/protocol.md` and have a one-sentence description.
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

            /// Returns the rule's number in `docs/protocol.md`.
            pub const fn rule(self) -> &'static str {
                match self {
                    $(Self::$name => $rule,)*
                }
            }

            /// Returns the one-sentence description.
            pub const fn says(self) -> &'static str {
                match self {
                    $(Self::$name => $says,)*
                }
            }
        }
    };
}

ruled! {
    /// A bug that can be planted. Each one breaks a rule.
    #[derive(Serialize, Deserialize)]
    Plant:
    RecoveryIsUp, "D1", "A PostgreSQL in recovery counts as a reachable primary.";
    WatchesAsTold, "D1", "A late announcement of an old winner redirects the probes to that winner.";
    ConfirmedWithoutScan, "D3", "A dead postmaster is confirmed down, and its lease released, without a scan for its backends.";
    StrangerLeads, "I1", "A PostgreSQL instance may be the primary without being verified as the instance that would be fenced.";
    EmptyScanTellsAll, "I2", "A fence that cannot see the answering PostgreSQL instance counts as complete, and its member's reports are trusted.";
    UnidentifiedPrimaryForgotten, "I2", "The members forget that their primary is unidentified when its heartbeats stop.";
    ConfirmationOutlastsTerm, "O6", "The operator's confirmation that a primary is gone also applies to its successor.";
    WritesWithoutLease, "L1", "A primary whose lease has expired is not fenced.";
    LeaseFromReceipt, "L1", "The primary counts a grant from its receipt instead of from the sending of the request.";
    PromiseShortened, "L1", "A shorter request shortens a promise that its holder still relies on.";
    GrantsAfterVote, "L3", "A voter grants a lease although it voted for another member in a later term.";
    LateRequestGranted, "L3", "A lease request from before its holder's next candidacy replaces the promise that came with the vote.";
    GrantsAgainstWinner, "L3", "A voter grants a lease although it knows another winner of that term or a later one.";
    GrantsAgainstPromise, "L3", "A voter grants a lease although its promise to another member is still valid.";
    RepeatedVoteTakesPromise, "L3", "A repeated vote request takes over the promise of a later holder.";
    OwnDurationPromised, "L4", "A voter promises its own lease duration instead of the requested one.";
    VotesAfterRestart, "L4", "A restarted voter votes immediately.";
    FirstGrantUnflushed, "L5", "The first grant of a term is not flushed.";
    RenewalOvertakesFirst, "L5", "A renewal overtakes the flush of its term's first grant.";
    GuardForgets, "L6", "The guard does not fence at its deadline; only the daemon does.";
    DeadlineDiesWithGuard, "L6", "A restarted guard has forgotten the deadline of the guard that was killed.";
    StartsUnsealed, "L9", "A former primary starts writable without a lease.";
    TenureOutlivesRelease, "L8", "A member that released its lease keeps requesting a lease for that term, and gets it.";
    LeaseOutlivesTenure, "L8", "A member that released its lease still counts that lease as its own.";
    ClosedUnderItsLease, "L8", "A lease holder whose candidacy failed gives up votes that its lease still depends on.";
    ReleaseClearsAny, "L8", "A release clears a promise of a later term or number.";
    SupersededUntold, "L8", "A candidacy that is ended by another member's win or freeze does not notify its voters.";
    ReleasedThoughWritable, "L8", "A tenure is released without a fence when PostgreSQL is not known to be a standby.";
    VotesWhileSeeing, "E1", "A voter that sees the primary votes for another member.";
    PreVotePositionCounts, "E1", "The position from before the freeze counts as the frozen position.";
    FreezeLeftOut, "E2", "A voter votes without freezing its WAL receiver.";
    FreezeNotObserved, "E2", "A freeze that was ordered counts as observed.";
    ThawsForOldPrimary, "E2", "A frozen standby streams from the old primary again.";
    TimelineIgnored, "E3", "Positions are compared without their timeline history.";
    TimelineNumberTrusted, "E3", "A timeline number identifies the winner's timeline history, wherever the WAL came from.";
    DivergedFollows, "E3", "A member whose promotion was never announced counts as one that was not promoted.";
    TornRecordCounts, "E3", "An incomplete WAL record, whose end no member has, counts as history.";
    UnsettledCounts, "E4", "The position of a restarted standby counts before it is settled.";
    ReceiveAlone, "E4", "A position includes only the WAL received since the start, and ignores the replayed WAL.";
    MissingPassedOver, "E12", "After an outage, the first members to reconnect elect a primary without a member that returns a moment later.";
    ReturnedPassedOver, "E12", "A voter that has just reconnected to a member with more WAL votes for another candidate.";
    StaleStandbyTakesOver, "E14", "A standby takes over although it lacks more than 16 MB of a reachable old primary's WAL.";
    FencedStaysDown, "E12", "A PostgreSQL instance that was fenced or crashed is not started again.";
    StartingLeftBehind, "E5", "The election does not wait for a standby that has just started, although it has the most WAL.";
    VotesTwice, "E6", "A voter votes for a second candidate of the same term.";
    VotesInOldTerm, "E6", "A voter accepts a term below its last vote.";
    VotesAgainstPromise, "E6", "A voter votes although its promise to another member is still valid.";
    PositionNotCompared, "E6", "A voter votes for a candidate that is behind it.";
    RepeatedVoteForgetsLoss, "E7", "A repeated vote no longer reports the loss that it accepted.";
    VoteUnflushed, "E6", "A vote is sent before it is flushed.";
    VoteForgotten, "E6", "A restarted voter has forgotten its vote.";
    CandidacyOutlivesProcess, "E6", "A candidacy continues in a process other than the one that opened it.";
    QuorumOfVisible, "E6", "The quorum is calculated from the reachable members only.";
    SeatLeftOut, "E6", "The primary is not counted when the quorum is calculated.";
    UnknownIsFailure, "E8", "A promotion with an unknown outcome is treated as one that did not happen.";
    PromotesWhoeverRuns, "E8", "The order to promote goes to whichever postmaster is running when it arrives.";
    SuccessorPassedOver, "G4", "The other members run for election immediately, regardless of the successor that the primary named.";
    UnreachablePrimaryStays, "G6", "A primary keeps its role although the interface of its virtual address is down.";
    FlapSwitchesOver, "G6", "A primary switches over as soon as the interface of its virtual address is down.";
    SwitchesToUnreachable, "G6", "A primary that clients cannot reach switches over to a standby that they cannot reach either.";
    NoIncumbent, "E9", "A lease holder that learns of a higher voted term does not run for election above that term.";
    UnseenIsGone, "E10", "A PostgreSQL instance that its daemon has not checked yet counts as not running.";
    PromotesFromLog, "E11", "A restarted winner promotes based on its log, without fresh grants.";
    CheckIgnoresClock, "L13", "The primary's health check passes after the last lease that it knows of has ended.";
    CheckOutlivesPostmaster, "L13", "The primary's health check passes after the postmaster has exited.";
    ForgetfulVotes, "M1", "A member whose log was lost votes and grants immediately.";
    VotersBeforeIgnored, "M6", "During a change of voters, only the new voters count for quorums and leases.";
    SettlesThoughVoted, "M6", "A member that voted for another member in a later term still agrees to a change of members.";
    SettlesWhatItMissed, "M6", "A member that missed a change of members agrees to the next change.";
    MembersLostWithLogs, "M6", "The first primary after the loss of all logs does not know who the members were.";
    MembersSettledEarly, "M6", "A change of voters is settled while the lease still depends on the previous voters.";
    VotesWhilePaused, "M3", "A paused voter votes.";
    PauseEndsBySilence, "M3", "A pause ends when its primary is unreachable.";
    OlderPauseAgreed, "M3", "A late agreement to an older pause replaces the agreement to a newer pause.";
    PauseUnconfirmed, "M3", "A pause that no quorum agreed to keeps the primary from being fenced.";
    OperatorFenced, "M5", "During an operator's pause, a PostgreSQL instance that stops is fenced.";
    OperatorsPauseEnds, "M5", "An operator's pause ends like any other pause, once its primary's daemon holds its lease.";
    RestartProlongsPause, "M8", "A pause outlives its deadline while a restarted primary does not come back.";
    RemovedIsElected, "M9", "A member is elected although its voters have accepted its removal.";
    OlderListAdopted, "M6", "A member with a new log drops its list of members for the older one of a rolled-back log.";
    NamedWhilePaused, "M3", "Naming a member ends a pause, even if processes of the paused primary may be left.";
    NotAskedIsDown, "I3", "A probe that could not be made, for example because the address could not be resolved, counts as failed.";
    AliveIsServing, "I4", "A primary that is alive counts as serving.";
    RefusingStaysUp, "I4", "An instance that accepts no new session is never restarted.";
    DeadlineActsEarly, "H4", "A deadline that fires early or twice triggers its action.";
    ArchiveUnasked, "E3", "A promotion does not check which timelines exist in the WAL archive.";
    SupersededPromotionRuns, "L8", "A winner that learns of a later one ends its tenure without a fence, although its promotion is running.";
    AnyTimelineIsElected, "R4", "A promotion on one member explains every unknown timeline on another.";
    UnreachablePrimaryGoesAlone, "Q11", "A primary that no other member can query makes itself the only copy.";
    NamingNeverLapses, "E10", "A member that the operator once named may take over at any later time of the outage.";
    AdviceIsUnchecked, "V8", "The status advises an adoption without the options that its checks require.";
    RefusesAdvisedAdoption, "V8", "An adoption is refused for a loss of commits although the operator accepts that loss.";
    ForecastIgnoresQuorum, "V9", "The forecast names a successor although too few voters would remain.";
    ForecastRanksByName, "V9", "The forecast ranks the standbys by their names only.";
    StoreDropsDoubtedWal, "Q9", "A WAL store drops the WAL that a winner lacks, although no proof says that it was never acknowledged.";
    ListedStoreDropsWal, "Q9", "A WAL store that confirmed commits drops WAL that a proven winner lacks.";
    StoreTrustsForgottenTerm, "Q9", "A WAL store takes a term from before the loss of all logs for the new term with that number.";
    PrimaryIgnoresCopies, "Q3", "A former primary reports its position although it hears of a copy that is ahead of it.";
    LateHeartbeatsDelayForever, "L14", "Each late heartbeat of a voter makes a standby wait for its lost primary again.";
    EndBeforeForkCounts, "Q3", "WAL that ends before the fork of its timeline counts as containing that fork.";
    AdoptionFetchesTwin, "E3", "An adoption fetches from another timeline with the ID of its own.";
    RegistersLate, "V10", "The primary waits five times too long before it registers a new log.";
    StalledSurvivorContinues, "O1", "A member takes its own stall for the silence of the others, and continues alone.";
    AdvisesForeignData, "E13", "The status advises the adoption of the highest timeline, although no winner announced it.";
    TimelineOfReceiverOnly, "E13", "A standby's timeline is read only from its WAL receiver, so a timeline from the archive is not detected.";
    RejoinsWhoLeads, "R1", "A late rejoin request is carried out although its member has won an election since.";
    CloneDisplaces, "I5", "The newest process that connects under a member's name replaces the previous one.";
    AnyBootHoldsLease, "I6", "Any boot of the primary's host can release its lease and confirm it down.";
    RolledBackKeepsPause, "M7", "A pause protects a primary whose log was rolled back.";
    StartsBeforePeersAreHeard, "M7", "A paused primary starts writable before any peer could report a rollback of its log.";
    RejoinForgotten, "R3", "Data that diverged from the history still counts as diverged after its rejoin.";
    LoggedLeaseCounts, "L12", "A restarted daemon fences for the lease in its log before its guard has reported a later one.";
    StandDownAwaitsDisk, "L12", "The guard's deadline runs out during a pause while the order to disarm waits for the disk.";
    DiscardsBeyondLimit, "R4", "An automatic rejoin discards diverged WAL of any size.";
    RejoinsOutOfTurn, "R2", "An automatic rejoin starts while another member's rejoin is in progress.";
    RejoinsWhilePaused, "R6", "An automatic rejoin starts during a pause.";
    RejoinsInManualMode, "R6", "An automatic rejoin starts on a member in manual mode.";
    RepointsFrozen, "E2", "A frozen standby is pointed at its configured upstream or at the old primary.";
    SurvivorBesideQuorum, "O1", "A member continues alone although it reaches a quorum.";
    TakeoverReusesTerms, "O4", "A location that takes over continues with the next term, which the lost voters may have used.";
    PassiveTakesOver, "M13", "A member in a passive location runs for election.";
    NeighborConfirms, "Q15", "A standby in the primary's location suffices to confirm a commit.";
    FormerDataCounts, "O2", "Data from before the history was replaced counts as the cluster's.";
    ChangedDataLeads, "O3", "A primary whose data changed during a pause remains the primary after the pause.";
    WitnessIgnoresSyncState, "Q2", "A witness accepts a synchronous state without remembering it.";
    PromotesBeforeRecord, "Q2", "A winner is promoted before a synchronous state of its term is in force.";
    SyncStateAcceptedAfterVote, "Q2", "A voter accepts a synchronous state although it voted for another member in a later term.";
    NewLogLacksSyncState, "Q2", "A new log is registered before it has the newest synchronous state.";
    OnePositionTooFew, "Q3", "A candidate needs the position of one standby less than the synchronous state requires.";
    UnfrozenPositionProves, "Q3", "A standby that has not frozen proves a candidate complete with the position of its last probe.";
    FloorIgnored, "Q3", "A candidate may lack WAL that the last winner had when it was promoted.";
    SettingBeforeRecord, "Q4", "The primary weakens synchronous_standby_names before the weaker state is in force.";
    EarlierCommitsNotAwaited, "Q4", "The primary records a stronger state before the standbys have the earlier commits.";
    GoneBackCounts, "Q5", "The position of data that may have gone back proves a candidate complete.";
    PauseKeepsSyncState, "Q6", "A pause begins while the synchronous state still relies on the standbys.";
    ReopensInPlace, "Q8", "A primary that has crashed accepts connections again without an election.";
    UnprovenStandbyListed, "Q10", "Commits wait for a member that is not proven to be on the primary's timeline history.";
    PrimaryNeverBehind, "Q3", "The former primary's position proves a candidate complete although another copy is ahead of it.";
    AdoptsWithoutFetching, "Q12", "An adoption that accepts a loss fetches no WAL from the reachable members.";
    StallEndsWaiting, "Q11", "The primary gives up the second copy at once when all of its synchronous standbys stall.";
    AwaitsFormerPrimary, "E14", "With quorum commit, a candidate that can be proven complete waits for the former primary.";
    BacklogIgnored, "E5", "A standby wins although it has much WAL to replay and another standby has none.";
    InterruptedPromotionDiverges, "E16", "A winner that crashed during its promotion counts as diverged.";
    FailedPromotionErasesEarlier, "E16", "A promotion that failed erases the memory of an earlier one that was interrupted.";
    HistoryFileIgnored, "E16", "After an interrupted promotion, any later timeline counts as the winner's own.";
    FlushedDamageIsEnd, "Q5", "After a power cut, damage in a primary's flushed WAL counts as the end of that WAL.";
    ReceivedCountsAsReplayed, "E18", "A winner is promoted and announced without having replayed the WAL with which it won.";
    DamageHidesCommits, "E18", "A standby with damaged WAL claims to have confirmed no commit after the damage.";
    FailedWinnerKeepsRank, "E5", "A winner that failed to serve clients is elected again because it has the most WAL.";
    RefusedFreezeHidesCopy, "Q3", "A copy that is ahead of the former primary is ignored if its member refused the freeze.";
    EarlyForkContainsFloor, "Q3", "A later timeline counts as containing the floor although it forked before the floor.";
    FrozenSystemUnchecked, "E2", "A frozen position counts although the data has another system identifier.";
    FirstFlushHidesRollback, "M7", "A rollback goes unnoticed if the log has passed the position that the peers remember.";
    PromotesRestartedWinner, "E11", "A winner promotes a standby that was restarted after the election.";
    SkippedTimelineBlocks, "Q13", "A timeline that a failed winner skipped blocks later elections.";
    BlipBlamesStandbys, "Q14", "A primary that is cut off for a moment gives up its synchronous standbys.";
    SlowIsDead, "D5", "A primary that commits is given up because it answers new connections slowly.";
    StalledStandbySucceeds, "D5", "A primary is given up for a standby whose storage hangs too.";
    VoterStopsUnannounced, "M12", "A voter stops although the primary's lease needs it.";
    FaultMovesPrimary, "E19", "Every crash moves the primary, although the crashes follow it from host to host.";
    ResumesUnproven, "L14", "A suspended primary is resumed on its own grant alone.";
    ExpiryKills, "L14", "A primary is killed at the end of its lease, although no member can be elected.";
    PromotesWithoutSalvage, "E20", "A winner ignores the WAL of stopped members and of the archive.";
    SwapOutrunsPrimary, "G7", "The new voters of a swap replace a primary whose WAL they lack.";
    AbandonedTakeoverWins, "O5", "An abandoned takeover keeps the higher term.";
    SessionlessIsDown, "E21", "A standby that grants no session has no position.";
    FirstSessionIsRestart, "E21", "The first session of an instance is taken for its restart.";
    DifferenceIgnored, "E22", "The election treats a member whose data differs like any other.";
    SwitchesToDifferingData, "G8", "A switchover promotes a member whose data differs without the consent of the operator.";
    RewindsFromDifferingData, "R8", "An automatic rejoin copies from a primary whose data differs.";
    RewoundDataKeepsTimeline, "E3", "Rewound data counts as being on its former timeline if the new one has the same ID.";
}

/// Whether this build includes the planted bugs.
pub const PLANTS_BUILT_IN: bool = cfg!(feature = "planted-bugs");

/// Returns whether a bug is planted in the current thread.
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

    /// Returns whether a bug is planted in the current thread.
    pub fn planted(plant: Plant) -> bool {
        PLANTED.get() == Some(plant)
    }

    /// A bug is planted in the current thread for as long as this value lives.
    #[derive(Debug)]
    #[must_use = "the bug is removed as soon as this value is dropped"]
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
