//! Defines marks, which are named rare states, and the set of marks that a run reached. A campaign that never reaches a mark
//! has tested less than it appears to. Marks are recognized from the members' records and from facts about the simulated world.
//! No role knows about marks, and no decision depends on them.

mod recognise;

pub(super) use recognise::{Noted, is_usual, of_fact};

use pgfo_events::ruled;

macro_rules! marks {
    ($($name:ident, $rule:literal, $one_in:literal, $says:literal;)*) => {
        ruled! {
            /// A named rare state. Reaching the state proves that the code of its rule was executed.
            #[repr(u8)]
            Mark: $($name, $rule, $says;)*
        }

        impl Mark {
            /// Returns the rarity of the mark: one in this many mixed seeds reaches it, as measured on seeds 0 to 10
            /// 000. `None` means that none of these seeds reaches the mark, and only a dedicated scenario does.
            pub const fn one_in(self) -> Option<u64> {
                match self {
                    $(Self::$name => rarity($one_in),)*
                }
            }
        }
    };
}

marks! {
    StandbyAnswered, "D1", 7, "The instance at the primary's address was in recovery, so the primary counted as down.";
    SignOfLifeCleared, "D2", 16, "A sign of life, such as a too-many-clients error, cleared a suspicion.";
    SignOfLifeRanOut, "D2", 0, "A sign of life that the primary's daemon did not confirm lasted too long.";
    MassageCleared, "D2", 2, "A retried probe succeeded and cleared the suspicion.";
    ConfirmationVoid, "D3", 19, "A member that already knew a later primary was notified that an earlier one is down.";
    FenceIncomplete, "D3", 130, "A fence left a process behind, so the primary was not confirmed down.";
    ProbeDiscounted, "D4", 8, "A member ignored a failed probe because the member itself had been suspended.";
    PromiseKeptLonger, "L1", 17, "A voter received a request for a shorter lease while a longer promise to the same holder was valid.";
    LeaseRanOut, "L1", 7, "A primary's lease expired according to its own clock.";
    RefusedVoter, "L3", 19, "A voter refused a lease because it had voted for another member in a later term.";
    RefusedWinner, "L3", 83, "A voter refused a lease because it knew another winner.";
    RefusedPromise, "L3", 8, "A voter refused a lease because its promise to another member was still valid.";
    RefusedByQuorum, "L3", 7, "A voter refused a lease because a quorum considered the primary down.";
    LateRefused, "L3", 455, "A voter refused a delayed request because it had already granted a later one from the same member.";
    SilentAfterRestart, "L4", 3, "A restarted voter refused a request because it might have a valid promise to another member.";
    WinnerUnknown, "L5", 35, "A voter refused a renewal because it did not know yet that the primary had won the term.";
    GuardFencedAlone, "L6", 10, "A guard fenced a primary whose daemon was dead or suspended.";
    GuardOutlived, "L6", 8, "A new daemon took over the deadline that its guard had kept.";
    GuardTookUp, "L6", 69, "A guard fenced at a deadline that it had inherited from a killed guard.";
    GuardRefused, "L6", 26, "A guard refused a deadline.";
    StopRefused, "L6", 130, "A primary's daemon refused to stop because no quorum agreed to pause.";
    ThawedTooLate, "L6", 16, "A suspended host resumed after the lease of its primary had expired, and the guard fenced the primary.";
    FencedByAgreement, "L7", 7, "A hung primary was fenced at once because a quorum also considered it down.";
    FencedForSuccessor, "L7", 43, "A primary was fenced because another member had won a later term.";
    StaleRelease, "L8", 13, "A lease release reached a member that already knew a later winner.";
    VoteReturned, "L8", 14, "A candidacy ended, which released a voter from the promise of its vote.";
    RefusedReleased, "L8", 11, "A voter refused a request for a term whose lease had already been released.";
    FencedWithoutLease, "L9", 18, "A PostgreSQL instance was fenced because it was out of recovery without a lease.";
    VetoedInPreVote, "E1", 3, "A pre-vote failed because a member could still reach the primary.";
    TooFewHeard, "E1", 3, "A pre-vote failed because too few members responded.";
    TooFewAble, "E1", 12, "Enough members considered the primary down, but too few of them could vote.";
    PromisesAwaited, "E1", 3, "A candidate waited until enough promises had expired.";
    PrimaryBack, "E1", 280, "The primary became reachable again during a candidacy.";
    SeerRefused, "E1", 45, "A voter that could reach the primary refused to stop replication or to vote.";
    LeaseEndedMeanwhile, "E1", 17, "A guard ended a lease while another member was running for election or was about to.";
    FreezeUnobserved, "E2", 16, "A member could not verify that its WAL receiver had stopped as ordered.";
    FrozenAgain, "E2", 2, "A standby with stopped replication resumed streaming, and its WAL receiver was stopped again.";
    OlderHistoryRefused, "E3", 14, "A voter refused a candidate that was on an older history.";
    DivergedRefused, "E3", 9, "A member that had diverged from the announced history refused to follow.";
    PastForkRefused, "E3", 7, "A member with WAL past the fork point refused to follow.";
    TimelinesCollided, "E3", 2500, "Two winners created timelines with the same ID.";
    UnsettledRefused, "E4", 12, "A WAL position did not count because the PostgreSQL instance had just been started.";
    Yielded, "E5", 5, "A candidate yielded to a better placed candidate.";
    StandbyAwaited, "E5", 10, "A candidate waited for a standby with more WAL that was just starting.";
    BehindRefused, "E6", 260, "A voter refused a candidate that had less WAL than the voter.";
    VoteSplit, "E6", 115, "A candidacy failed because voters had voted for another candidate in the same term.";
    VoteRepeated, "E6", 48, "A voter sent the same vote again.";
    VoteTooLate, "E6", 28, "A vote arrived after its candidacy had ended.";
    VoterPromised, "E6", 13, "A voter refused to vote or to stop replication because its promise to another member was still valid.";
    HigherTermFrozen, "E6", 120, "A voter refused a candidate because it had stopped replication for a higher term.";
    WitnessDecided, "E6", 3, "An election was won with a bare quorum that included a witness.";
    CaughtUp, "E7", 140, "A candidate streamed WAL that only an unelectable member had.";
    CatchUpFailed, "E7", 0, "A candidate failed to stream WAL that only an unelectable member had.";
    StreamingRefused, "E7", 10000, "A candidate was refused by a better placed member that was streaming its missing WAL.";
    VotedAtALoss, "E7", 179, "A voter voted for a candidate with less WAL and accepted the loss.";
    PromotionUnknown, "E8", 62, "The outcome of a promotion was unknown.";
    PromotionFailed, "E8", 63, "A promotion failed or was vetoed.";
    PromotionNotTold, "E8", 300, "The outcome of a promotion was not reported in time, and the instance was fenced.";
    LeaseLostPromoting, "E8", 720, "A winner's lease expired before its promotion was announced.";
    WinnerMissed, "E8", 3, "A member that had missed an election was notified of its winner.";
    IncumbentReelected, "E9", 220, "A lease holder was re-elected after it had learned of a higher term.";
    IncumbentExpired, "E9", 0, "A lease expired while its holder was running for re-election.";
    NamedByOperator, "E10", 340, "The operator named a primary, and that member was elected.";
    AdoptionRefused, "E10", 6, "An adoption was refused because a member remembered an earlier primary or was unreachable.";
    PromotionResumed, "E11", 770, "A winner's restarted daemon resumed the promotion with fresh grants.";
    StartedAgain, "E12", 8, "A daemon restarted its PostgreSQL instance, which had been fenced or had died.";
    MissingAwaited, "E12", 21, "After an outage, a candidate waited for a member that had not returned yet.";
    GaveOver, "G1", 16, "A primary was ordered to switch over.";
    WentOn, "G2", 102, "A switchover was abandoned, and the primary kept its role.";
    SuccessorWon, "G4", 18, "The switchover target that the previous primary had named won the election.";
    StopHung, "G5", 143, "The shutdown of a PostgreSQL instance for a switchover hung.";
    ForgetfulRefused, "M1", 3, "A member whose event log was lost or rolled back refused to vote or to grant a lease.";
    StrangerRefused, "M1", 61, "A member whose event log was not registered was refused.";
    UnheardRefused, "M1", 3, "A member was refused because no heartbeat had been received from it yet.";
    RegisteredAnew, "M1", 4, "A member that had lost its event log was registered again.";
    RosterRenumbered, "M1", 27, "The list of registered event logs was proposed again with a higher number.";
    OtherConfiguration, "M2", 2, "A request with a different configuration number was refused.";
    VotersChanged, "M6", 20, "The operator changed the voters, and the previous voters temporarily counted as well.";
    VotersSettled, "M6", 20, "A change of voters was settled, so that only the new voters count.";
    PausedByQuorum, "M3", 13, "A quorum agreed to pause.";
    PausedRefused, "M3", 2000, "A member refused to run for election or to vote during a pause.";
    PauseEndedOnReturn, "M3", 14, "A pause ended because the primary's daemon had returned.";
    PauseEndedByDeath, "M3", 84, "A pause ended because the primary was confirmed down.";
    PausedByOperator, "M5", 10, "The operator paused the cluster for maintenance.";
    ResumeRepeated, "M3", 17, "A member that had missed the end of a pause was notified of it.";
    LogStalled, "L5", 130, "A member whose event log could not be written refused a request or did not run for election.";
    RoleRebuilt, "L4", 24, "A role failed and was rebuilt from the event log.";
    RoleQuarantined, "E6", 68, "A role failed too often and was quarantined, so its member stopped voting and granting leases.";
    QuarantinedRefused, "E6", 208, "A member with a quarantined role refused a request or did not run for election.";
    NotShown, "I1", 23, "A member could not verify that the PostgreSQL instance it connects to is the one that it would fence.";
    ShownAgain, "I1", 30, "A member identified its PostgreSQL instance after an earlier failure to do so.";
}

/// Converts a rarity from the registry, where 0 means that no known seed reaches the mark.
const fn rarity(one_in: u64) -> Option<u64> {
    if one_in == 0 { None } else { Some(one_in) }
}

/// A set of marks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Marks(u128);

const _: () = assert!(Mark::ALL.len() <= 128);

impl Marks {
    pub const fn add(&mut self, mark: Mark) {
        self.0 |= 1 << mark as u8;
    }

    /// Adds all marks of another set.
    pub const fn add_all(&mut self, other: Self) {
        self.0 |= other.0;
    }

    pub const fn has(self, mark: Mark) -> bool {
        self.0 & (1 << mark as u8) != 0
    }

    /// Returns the marks in the set, in the order of the registry.
    pub fn iter(self) -> impl Iterator<Item = Mark> {
        Mark::ALL.iter().copied().filter(move |m| self.has(*m))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_registry_is_well_kept() {
        let names: std::collections::BTreeSet<_> = Mark::ALL.iter().map(|m| m.name()).collect();
        assert_eq!(names.len(), Mark::ALL.len());
        for mark in Mark::ALL {
            assert!(mark.says().ends_with('.') && mark.says().len() > 20, "{}", mark.name());
            assert!("DILEGM".contains(&mark.rule()[..1]), "{}", mark.name());
            assert!(mark.one_in() != Some(0), "{}", mark.name());
        }
    }

    #[test]
    fn a_set_holds_what_was_added() {
        let mut marks = Marks::default();
        assert_eq!(marks.iter().count(), 0);
        marks.add(Mark::ALL[0]);
        let mut more = Marks::default();
        more.add(Mark::VoteSplit);
        more.add(Mark::VoteSplit);
        marks.add_all(more);
        assert_eq!(marks.iter().collect::<Vec<_>>(), [Mark::ALL[0], Mark::VoteSplit]);
        assert!(!marks.has(Mark::Yielded));
    }
}
