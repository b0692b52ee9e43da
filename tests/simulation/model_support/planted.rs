//! The planted bugs that the model can express: for each a model in which it shows, kept small by what may happen in
//! it, and the invariant that notices.

use super::quorum::{degraded, essentials, stored, three, unconfirmed};
use super::{
    cut_off, gone, killed, leases, log_lost, pause, paused_at_the_witness, raced_at_the_witness, rejoin,
    suspension, voters,
};
use pgfo_core::Plant;
use pgfo_events::{Deadline, MemberId, Message};
use pgfo_model::{Action, Bounds};

/// How a bug is caught.
pub struct Case {
    pub plant: Plant,
    /// The invariant that notices by itself.
    pub by: &'static str,
    pub bounds: Bounds,
    /// What may happen, of what could.
    pub may: fn(&Action) -> bool,
}

/// Returns all of them.
pub fn cases() -> Vec<Case> {
    let case = |plant, by, bounds, may| Case { plant, by, bounds, may };
    let leases = || Bounds { crashes: 0, beats: 1, ..leases() };
    let renewed = || Bounds { ticks: 2, ..leases() };
    let lagging = || Bounds { late_wal: true, behind: vec![0, 1, 1], hasty: true, ..one_candidate() };
    let winner = || Bounds { crashes: 1, hasty: true, mortal: 0b0010, ..one_candidate() };
    let fence =
        || Bounds { name: "a fence", data: 2, candidates: 0, blind: 0, crashes: 0, ..Bounds::default() };
    let reelected = || Bounds { starts: 1, candidates: 0b011, hasty: true, ..fence() };
    let impatient =
        || Bounds { crashes: 0, ticks: 3, hasty: true, candidates: 0b0010, beating: 0b0011, ..cut_off() };
    let five = || Bounds { witnesses: 2, ticks: 0, terms: 2, ..impatient() };
    let dropped = || Bounds { exclusions: 1, ..degraded() };
    vec![
        case(Plant::SeatLeftOut, "S1", Bounds { crashes: 0, terms: 2, hasty: true, ..killed() }, votes_alone),
        case(Plant::VotersBeforeIgnored, "S2", Bounds { ticks: 2, ..voters() }, heard_by_one),
        case(Plant::VotesWhilePaused, "S2", pause(), paused_for_good),
        case(Plant::ResumesUnproven, "S2", suspension(), raced_at_the_witness),
        case(Plant::ResumesUnproven, "L14", suspension(), raced_at_the_witness),
        case(Plant::LeaseFromReceipt, "S2", renewed(), at_the_voter),
        case(Plant::VotesAfterRestart, "S2", Bounds { crashes: 1, ..renewed() }, at_the_voter),
        case(Plant::VotesAgainstPromise, "S2", leases(), at_the_voter),
        case(Plant::WritesWithoutLease, "S2", leases(), at_the_voter),
        case(Plant::GuardForgets, "S2", leases(), at_the_voter),
        case(
            Plant::UnknownIsFailure,
            "S2",
            Bounds { crashes: 0, promotion_faults: 1, hasty: true, ..killed() },
            one_after_the_other,
        ),
        case(
            Plant::StartsUnsealed,
            "S2",
            Bounds { crashes: 1, hosts: true, mortal: 0b0001, starts: 1, ..leases() },
            back_again,
        ),
        case(
            Plant::PromiseShortened,
            "S2",
            Bounds { reloads: 1, ticks: 1, mortal: 0b0001, ..leases() },
            asked_for_less,
        ),
        case(
            Plant::PromotesWhoeverRuns,
            "S2",
            Bounds { witnesses: 0, crashes: 0, ticks: 2, leaps: true, starts: 1, hasty: true, ..killed() },
            ordered_late,
        ),
        case(Plant::LateRequestGranted, "S2", reelected(), at_the_third),
        case(Plant::VotesInOldTerm, "S3", Bounds { crashes: 0, hasty: true, ..gone() }, any),
        case(Plant::VoteForgotten, "S3", gone(), any),
        case(Plant::VoteUnflushed, "S3", gone(), any),
        case(Plant::VotesTwice, "S4", Bounds { crashes: 0, ..gone() }, any),
        case(
            Plant::FirstGrantUnflushed,
            "S5",
            Bounds { crashes: 1, mortal: 0b0001, ..winner() },
            votes_and_leases,
        ),
        case(Plant::PositionNotCompared, "S6", Bounds { behind: vec![0, 1, 0, 0], ..one_candidate() }, any),
        case(
            Plant::PreVotePositionCounts,
            "S6",
            Bounds { sees_changes_at_once: false, ..lagging() },
            votes_alone,
        ),
        case(Plant::FreezeLeftOut, "S6", lagging(), votes_alone),
        case(Plant::FreezeNotObserved, "S6", Bounds { prompt: false, ..lagging() }, frozen_late),
        case(Plant::SeatLeftOut, "S7", one_candidate(), any),
        case(
            Plant::QuorumOfVisible,
            "S7",
            Bounds {
                hasty: true,
                mortal: 0b0010,
                blind: 0b0010,
                ticks: 2,
                leaps: true,
                candidates: 0b0010,
                beating: 0b0010,
                ..gone()
            },
            any,
        ),
        case(
            Plant::ForgetfulVotes,
            "S8",
            Bounds { mortal: 0b1000, blind: 0b1000, beating: 0, gossip: true, ..log_lost() },
            at_the_witness,
        ),
        case(
            Plant::OwnDurationPromised,
            "L1",
            Bounds { leases: vec![100, 50, 50], ..leases() },
            at_the_voter,
        ),
        case(Plant::GrantsAgainstPromise, "L1", five(), apart),
        case(Plant::RepeatedVoteTakesPromise, "L1", Bounds { crashes: 0, ..killed() }, repeated),
        case(Plant::ReleaseClearsAny, "L1", reelected(), at_the_third),
        case(Plant::GrantsAgainstWinner, "L3", five(), apart),
        case(Plant::GrantsAfterVote, "L3", impatient(), votes_and_leases),
        case(Plant::TenureOutlivesRelease, "L8", fence(), any),
        case(Plant::ConfirmedWithoutScan, "L8", fence(), any),
        case(
            Plant::ThawsForOldPrimary,
            "E2",
            Bounds { crashes: 0, sight: true, gossip: true, hasty: true, ..killed() },
            announced_late,
        ),
        case(Plant::VotesWhileSeeing, "E1", Bounds { blind: 0b010, ..leases() }, at_the_voter),
        case(Plant::PromotesFromLog, "E11", winner(), votes_alone),
        case(Plant::CandidacyOutlivesProcess, "E11", Bounds { prompt: false, ..winner() }, votes_alone),
        case(Plant::RejoinsWhoLeads, "R1", Bounds { terms: 2, deaths: 0, crashes: 0, ..rejoin() }, any),
        case(Plant::DeadlineActsEarly, "H1", Bounds { early: true, candidates: 0, ..leases() }, any),
        case(Plant::WitnessIgnoresSyncState, "Q3", dropped(), essentials),
        case(Plant::SettingBeforeRecord, "Q3", dropped(), essentials),
        case(Plant::EarlierCommitsNotAwaited, "Q3", degraded(), essentials),
        case(Plant::OnePositionTooFew, "Q3", stored(), essentials),
        case(
            Plant::UnfrozenPositionProves,
            "Q3",
            Bounds { sees_changes_at_once: false, exclusions: 0, ..three() },
            essentials,
        ),
        case(Plant::PromotesBeforeRecord, "Q8", unconfirmed(), essentials),
        case(Plant::FloorIgnored, "Q8", unconfirmed(), essentials),
    ]
}

fn one_candidate() -> Bounds {
    Bounds { crashes: 0, candidates: 0b0010, beating: 0b0010, ..killed() }
}

// ---- what may happen ---------------------------------------------------------------------------

const fn any(_: &Action) -> bool {
    true
}

/// Nothing is heard but what an election can't do without.
fn votes_alone(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => matches!(e.message, Message::VoteRequested(_) | Message::VoteGranted(_)),
        Action::Hears(..) => false,
        _ => true,
    }
}

/// The operator does not end the pause, and no lease is renewed.
fn paused_for_good(action: &Action) -> bool {
    let renews = matches!(action, Action::Arrives(e) if matches!(e.message, Message::RenewalRequested(_)));
    paused_at_the_witness(action) && !renews && !matches!(action, Action::Resumes(_) | Action::Beats(_))
}

/// Only the witness hears whom the primary and the standby ask.
fn heard_by_one(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => match &e.message {
            Message::MembersProposed(_) | Message::VoteRequested(_) => e.to == MemberId(2),
            Message::MembersAgreed { .. } | Message::VoteGranted(_) => true,
            _ => false,
        },
        Action::Does(member, _) => *member == MemberId(1),
        Action::Beats(member) => *member == MemberId(0),
        Action::Streams(_) | Action::ProbesOwn(_) | Action::Hears(..) => false,
        _ => true,
    }
}

/// The same with requests for leases, and candidates that gave up.
fn votes_and_leases(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => matches!(
            e.message,
            Message::VoteRequested(_)
                | Message::VoteGranted(_)
                | Message::CandidacyEnded { .. }
                | Message::LeaseRequested(_)
                | Message::RenewalRequested(_)
        ),
        Action::Streams(_) | Action::ProbesOwn(_) => false,
        _ => true,
    }
}

/// The same, and a standby is asked to freeze before.
fn frozen_late(action: &Action) -> bool {
    match action {
        Action::Arrives(e) if matches!(e.message, Message::FreezeRequested { .. }) => e.to == MemberId(2),
        Action::Does(member, _) => *member == MemberId(1),
        _ => votes_alone(action),
    }
}

/// Only the witness hears anything, and nobody gives up: it is asked by both candidates.
fn at_the_witness(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => {
            let matters = matches!(e.message, Message::VoteRequested(_) | Message::RosterCommitted(_));
            e.to == MemberId(3) && matters
        }
        Action::Deadline(_, d) => !matches!(d, Deadline::PreVoteEnds | Deadline::CandidacyEnds),
        Action::Hears(one, other) => [*one, *other].iter().all(|m| [1, 3].contains(&m.0)),
        Action::ProbesOwn(_) | Action::Streams(_) | Action::Beats(_) => false,
        _ => true,
    }
}

/// The witness alone is asked: by the primary for its lease, by the candidate for its vote.
fn at_the_voter(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => match &e.message {
            Message::VoteRequested(_) | Message::RenewalRequested(_) => e.to == MemberId(2),
            Message::VoteGranted(_) | Message::LeaseGranted(_) => true,
            _ => false,
        },
        Action::Does(member, _) => *member == MemberId(1),
        Action::Beats(member) => *member == MemberId(0),
        Action::Crashes { keeps_all, .. } => *keeps_all,
        Action::Streams(_) | Action::ProbesOwn(_) | Action::Hears(..) => false,
        _ => true,
    }
}

/// Of term 2, only the first candidate and who has no PostgreSQL to lose hear anything; of term 3, the second
/// and they.
fn one_after_the_other(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => match &e.message {
            Message::VoteRequested(_) => [0, 3].contains(&e.to.0),
            Message::LeaseReleased { .. } | Message::VoteGranted(_) => true,
            _ => false,
        },
        Action::ProbesOwn(_) | Action::Streams(_) | Action::Beats(_) => false,
        _ => true,
    }
}

/// The first candidate wins and is fenced before its order to promote is carried out; then the second wins.
fn ordered_late(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => match &e.message {
            Message::VoteRequested(ask) => {
                [0, 3].contains(&e.to.0) && (ask.ask.term.0 == 2) == (e.from == MemberId(1))
            }
            Message::VoteGranted(_) => true,
            _ => false,
        },
        Action::PostgresStarts(m) => *m == MemberId(1),
        Action::Beats(m) | Action::Deadline(m, Deadline::CandidacyEnds) => *m == MemberId(2),
        Action::Does(..) | Action::Deadline(_, Deadline::FreezeEnds) | Action::TimePasses => true,
        _ => false,
    }
}

/// The first candidate wins; the second stands in the next term in vain, and hears of the winner then.
fn announced_late(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => match &e.message {
            Message::VoteRequested(_) => e.from == MemberId(1) && [0, 3].contains(&e.to.0),
            Message::VoteGranted(_) => true,
            Message::PrimaryAnnounced(_) => e.to == MemberId(2),
            _ => false,
        },
        Action::Beats(m) | Action::Sees(m) => *m == MemberId(2),
        Action::Does(m, _) => *m == MemberId(1),
        Action::Deadline(_, d) => matches!(d, Deadline::FreezeEnds | Deadline::CandidacyEnds),
        Action::Hears(to, from) => (*to, *from) == (MemberId(2), MemberId(1)),
        _ => false,
    }
}

/// The primary's requests reach everybody, but no grant reaches it: it counts on the lease that it has.
fn asked_for_less(action: &Action) -> bool {
    match action {
        Action::Arrives(e) if matches!(e.message, Message::RenewalRequested(_)) => true,
        Action::Arrives(e) if matches!(e.message, Message::LeaseGranted(_)) => false,
        _ => at_the_voter(action),
    }
}

/// The primary's host goes down and comes back, and its daemon is slow.
fn back_again(action: &Action) -> bool {
    match action {
        Action::Crashes { host, .. } => *host && at_the_voter(action),
        Action::Beats(_) => false,
        _ => at_the_voter(action),
    }
}

/// The former primary and the other standby are asked by the witness alone: it votes for whom the release frees it.
fn at_the_third(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => match &e.message {
            Message::ConfirmedDown { .. } | Message::LeaseReleased { .. } => e.from == MemberId(0),
            Message::RenewalRequested(_) | Message::VoteRequested(_) => e.to == MemberId(2),
            Message::VoteGranted(_) => true,
            _ => false,
        },
        Action::Beats(m) => *m == MemberId(0),
        Action::Deadline(_, d) => matches!(d, Deadline::FreezeEnds | Deadline::CandidacyDue),
        Action::Does(..) | Action::PostmasterDies(_) | Action::PostgresStarts(_) => true,
        _ => false,
    }
}

/// Of five members, two elect the candidate, and the last one hears of leases and winners only.
fn apart(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => match &e.message {
            Message::VoteRequested(_) => [2, 3].contains(&e.to.0),
            Message::VoteGranted(_) => true,
            Message::LeaseRequested(_) | Message::RenewalRequested(_) | Message::PrimaryAnnounced(_) => {
                e.to == MemberId(4)
            }
            _ => false,
        },
        Action::Streams(_) | Action::ProbesOwn(_) => false,
        _ => true,
    }
}

/// The first candidate asks the witness for its vote, in term 2. The second asks the others, in term 3, and then the
/// witness for its lease.
fn repeated(action: &Action) -> bool {
    match action {
        Action::Arrives(e) => match &e.message {
            Message::VoteRequested(ask) => (ask.ask.term.0 == 2) == (e.to == MemberId(3)),
            Message::VoteGranted(ask) => ask.term.0 == 3,
            Message::LeaseRequested(_) | Message::CandidacyEnded { .. } => e.to == MemberId(3),
            _ => false,
        },
        Action::Streams(_) | Action::ProbesOwn(_) | Action::Does(..) => false,
        _ => true,
    }
}
