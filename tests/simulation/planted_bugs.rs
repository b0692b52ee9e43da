//! The checks can fail: each planted bug leaves out one rule, and a scenario made for that rule breaks a named
//! invariant within the seeds that are tried. The same seeds hold without the bug.
//!
//! `pgfo simulate --plant all` does the same on the swarm's seeds.

use crate::simulate_support;

use pgfo_core::Plant;
use pgfo_events::{Fencing, MemberId};
use pgfo_simulator::{CrashPoint, Fault, PromotionFault, Scenario, ScenarioMember, Timings, Unserving, run};
use simulate_support::*;

/// A bug must be caught within so many seeds of its scenario.
const SEEDS: u64 = 1_000;

const E: MemberId = MemberId(4);

/// How a bug is caught.
struct Case {
    plant: Plant,
    /// The first seed of `scenario` that catches it.
    seed: u64,
    /// The invariants that may say so.
    by: &'static [&'static str],
    scenario: Scenario,
}

fn split(at: u64, for_ms: u64) -> (u64, Fault) {
    (at, Fault::Split { one: vec![A], other: vec![B, C], for_ms })
}

fn lag(member: MemberId, at: u64, for_ms: u64) -> (u64, Fault) {
    (at, Fault::LagStandby { member, for_ms })
}

/// An undisturbed cluster that loses its primary's host at the end.
fn forecast(members: Vec<ScenarioMember>) -> Scenario {
    Scenario { checks_forecast: true, ..scenario(members, Vec::new()) }
}

fn five() -> Vec<ScenarioMember> {
    vec![data(); 5]
}

fn leased(lease_ms: u64) -> ScenarioMember {
    ScenarioMember { lease_ms: Some(lease_ms), ..data() }
}

fn kill(at: u64) -> (u64, Fault) {
    (at, Fault::KillPostgres { member: A })
}

fn dark(at: u64) -> (u64, Fault) {
    (at, Fault::KillHost { member: A, for_ms: 40_000 })
}

/// systemd starts a PostgreSQL that died at once.
fn quick(s: Scenario) -> Scenario {
    Scenario { postgres_restart_ms: Some(400), ..s }
}

/// Whose flushes take so long that a count of votes lasts for a second.
fn slow(member: MemberId, flush_ms: u64) -> (u64, Fault) {
    (15_000, Fault::SlowDisk { member, flush_ms, for_ms: 30_000 })
}

/// A standby that restarts just before the election, and is ahead of the other.
fn restarted_standby() -> Scenario {
    let stop = (18_000, Fault::StopPostgres { member: B, for_ms: 100 });
    quick(scenario(three(), vec![lag(C, 12_000, 60_000), stop, dark(18_050)]))
}

/// Member B's WAL arrives between its vote and the end of the count.
fn late_wal(more: Vec<(u64, Fault)>) -> Scenario {
    let lags = |m| lag(m, 18_400, 60_000);
    let mut faults =
        vec![lag(B, 17_000, 7_900), lags(C), lags(D), lags(E), slow(D, 700), slow(E, 700), dark(20_000)];
    faults.extend(more);
    faults.sort_by_key(|f| f.0);
    let members = vec![data(), priority(50), priority(150), priority(60), priority(60)];
    scenario(members, faults)
}

/// An older history with more bytes, and a newer one with fewer.
fn longer_but_older() -> Scenario {
    let lags = |m| lag(m, 12_000, 15_000);
    let off = |m, at, for_ms| (at, Fault::KillHost { member: m, for_ms });
    let faults = vec![
        lags(C),
        lags(D),
        lags(E),
        off(A, 20_500, 60_000),
        off(B, 20_500, 7_000),
        off(C, 33_000, 50_000),
    ];
    scenario(five(), faults)
}

fn clog(from: Vec<MemberId>, to: Vec<MemberId>, at: u64, for_ms: u64) -> (u64, Fault) {
    (at, Fault::Clog { from, to, for_ms })
}

fn rebuilt(s: Scenario) -> Scenario {
    Scenario { rebuild_ms: Some(15_000), ..s }
}

/// Somebody stands above a primary that is well, in vain: its messages are held up, and the first disk is slow.
fn lost_election() -> Scenario {
    let slow = (20_700, Fault::SlowDisk { member: B, flush_ms: 500, for_ms: 26_000 });
    let held_up = clog(vec![B], vec![A, C, D, E], 21_250, 5_400);
    let restarts = (21_400, Fault::KillDaemon { member: A, for_ms: 1_300 });
    let mut members = five();
    members[usize::from(E.0)].votes = false;
    rebuilt(Scenario { primary: B, ..scenario(members, vec![slow, held_up, restarts]) })
}

/// A primary whose messages are held up learns that another stood meanwhile, stands above it, and is then heard by one
/// member alone.
fn lost_election_in_higher_term() -> Scenario {
    let faults = vec![
        clog(vec![A], vec![C, D], 19_300, 6_700),
        clog(vec![A], vec![B], 19_600, 4_000),
        (25_500, Fault::Split { one: vec![A], other: vec![C, D], for_ms: 10_000 }),
    ];
    let s = scenario(vec![data(); 4], faults);
    Scenario { live: false, heal_at_ms: 60_000, end_at_ms: 100_000, ..rebuilt(s) }
}

/// After a power cut two groups that do not hear each other elect in the same term; what was held up arrives while
/// the later candidacy still counts.
fn two_of_one_term() -> Scenario {
    let cut = (20_000, Fault::PowerCut { for_ms: 1_400 });
    let apart = clog(vec![A, D, E], vec![B, C], 36_800, 5_400);
    let timings = Timings {
        heartbeat_ms: 2_000,
        escalation_attempts: 4,
        lease_ms: 16_000,
        probe_ms: 300,
        ..Timings::default()
    };
    let members = [149, 122, 120, 61, 72].map(priority).to_vec();
    rebuilt(Scenario { primary: D, timings, ..scenario(members, vec![cut, apart]) })
}

/// What the old primary asked of the witness arrives long after another has won, of whom the witness knows by
/// hearsay only.
fn asked_long_ago() -> Scenario {
    let members = vec![data(), data(), data(), data(), witness()];
    let apart = (20_000, Fault::Split { one: vec![A], other: vec![B, C, D], for_ms: 30_000 });
    rebuilt(scenario(members, vec![clog(vec![A, B], vec![E], 19_000, 10_000), apart]))
}

/// The first winner dies as soon as it is promoted; its timeline is archived, and nobody announced it.
fn archived_twice() -> Scenario {
    let members = vec![data(), priority(150), data(), data()];
    let fault = PromotionFault::DoneThenCrash;
    let faults = vec![(10_000, Fault::Promotion { member: B, fault, for_ms: 60_000 }), dark(20_000)];
    Scenario { archive: true, ..scenario(members, faults) }
}

/// The winner of term 2 was not heard of by the one that still heard the primary, whose host then dies.
fn promised_to_the_dead() -> Scenario {
    let apart = (20_000, Fault::Split { one: vec![A], other: vec![B, C, D], for_ms: 30_000 });
    scenario(five(), vec![apart, (22_300, Fault::KillHost { member: A, for_ms: 40_000 })])
}

/// A winner whose promotion is never told of, while it holds the promises of its voters.
fn won_and_silent() -> Scenario {
    let silent =
        |member| (21_800, Fault::Promotion { member, fault: PromotionFault::ReportLost, for_ms: 32_000 });
    let cut = (20_000, Fault::PowerCut { for_ms: 1_200 });
    rebuilt(scenario(three(), vec![cut, silent(A), silent(B)]))
}

/// A vote request that arrives twice, the second time after its candidate's process has died and another has won,
/// without the vote of the one that gets it: its disk was full.
fn asked_twice() -> Scenario {
    let faults = vec![
        kill(20_000),
        (20_060, Fault::Delay { up_to_ms: 30_000, for_ms: 200 }),
        (20_060, Fault::Duplicate { permille: 1_000, for_ms: 200 }),
        (21_000, Fault::KillDaemon { member: B, for_ms: 300 }),
        (21_000, Fault::DiskFull { member: E, for_ms: 7_000 }),
    ];
    scenario(five(), faults)
}

/// A release that arrives once more, after its holder has won a later term; then that one dies, and a member without
/// a vote stands.
fn released_long_ago() -> Scenario {
    let silent = ScenarioMember { votes: false, ..data() };
    let faults = vec![
        (15_000, Fault::KillHost { member: B, for_ms: 15_000 }),
        (20_000, Fault::Delay { up_to_ms: 30_000, for_ms: 200 }),
        (20_000, Fault::Duplicate { permille: 1_000, for_ms: 200 }),
        kill(20_000),
        dark(45_000),
    ];
    let s = scenario(vec![data(), silent, witness(), witness()], faults);
    rebuilt(Scenario { postgres_restart_ms: Some(1_000), ..s })
}

/// An adopted primary whose daemon dies when its victory is on the disk, before the guard hears of it, and is back
/// when the lease is over, before it has looked at its PostgreSQL.
fn adopted_and_dead() -> Scenario {
    let faults = vec![
        (100, Fault::SlowDisk { member: A, flush_ms: 300, for_ms: 9_900 }),
        // Nobody is adopted before all are heard (E10).
        (200, Fault::Split { one: vec![A, B], other: vec![C], for_ms: 4_600 }),
        (5_400, Fault::CrashAt { member: A, point: CrashPoint::Flushed, for_ms: 1_000 }),
        (5_650, Fault::StopDaemon { member: A, for_ms: 10_000 }),
    ];
    Scenario { live: false, ..scenario(three(), faults) }
}

/// A primary that is cut off asks for a pause, gets nobody's consent but its own, and its daemon dies. What guards it
/// has died with it, so that its next daemon has to fence.
fn paused_by_itself() -> Scenario {
    let faults = vec![
        split(20_000, 30_000),
        (20_100, Fault::StopDaemon { member: A, for_ms: 700 }),
        (20_300, Fault::KillDaemon { member: A, for_ms: 500 }),
    ];
    Scenario { fencing: Fencing::Daemon, ..scenario(three(), faults) }
}

/// Nobody hears anybody for longer than a lease, and nothing but the daemon starts what is fenced.
fn all_apart() -> Scenario {
    let apart = |one, other| (20_000, Fault::Split { one: vec![one], other: vec![other], for_ms: 30_000 });
    let s = scenario(three(), vec![apart(A, B), apart(A, C), apart(B, C)]);
    Scenario { postgres_restart_ms: None, started_by_pgfo: true, ..s }
}

#[allow(clippy::too_many_lines, reason = "a table")]
fn cases() -> Vec<Case> {
    let case = |plant, seed, by, scenario: Scenario| Case { plant, seed, by, scenario };
    let daemon = |member, at, for_ms| (at, Fault::KillDaemon { member, for_ms });
    let promotion = |fault| (10_000, Fault::Promotion { member: B, fault, for_ms: 60_000 });
    let pause = (20_000, Fault::StopDaemon { member: A, for_ms: 40_000 });
    vec![
        case(
            Plant::RecoveryIsUp,
            0,
            &["V1"],
            scenario(with_witness(), vec![daemon(B, 19_000, 20_000), kill(20_000)]),
        ),
        case(Plant::ConfirmedWithoutScan, 2, &["L8", "S2"], scenario(three(), vec![kill(20_000)])),
        case(Plant::StrangerLeads, 0, &["I1", "S2"], {
            let unseen = (12_000, Fault::OutOfSight { member: B, alone: true, for_ms: 60_000 });
            scenario(vec![data(), priority(150), priority(50)], vec![unseen, dark(20_000)])
        }),
        case(Plant::EmptyScanTellsAll, 0, &["S2"], {
            let unseen = (15_000, Fault::OutOfSight { member: A, alone: true, for_ms: 55_000 });
            scenario(three(), vec![unseen, (30_000, Fault::FreezePostgres { member: A, for_ms: 20_000 })])
        }),
        case(Plant::WritesWithoutLease, 0, &["S2"], scenario(three(), vec![split(20_000, 20_000)])),
        case(Plant::LeaseFromReceipt, 6, &["S2", "L1"], {
            let cut = (20_150, Fault::Cut { from: vec![A], to: vec![B, C], for_ms: 30_000 });
            let clog = (19_100, Fault::Clog { from: vec![B, C], to: vec![A], for_ms: 3_900 });
            scenario(three(), vec![clog, cut])
        }),
        case(Plant::PromiseShortened, 0, &["L1", "S2"], {
            let reload = (20_000, Fault::Reload { member: A, lease_ms: 3_000 });
            scenario(vec![leased(12_000), data(), data()], vec![reload, split(22_200, 30_000)])
        }),
        case(Plant::GrantsAfterVote, 0, &["L3"], lost_election()),
        case(Plant::LateRequestGranted, 117, &["L1"], kept("155_renewal_from_before_it_stood")),
        case(Plant::GrantsAgainstWinner, 0, &["L3"], asked_long_ago()),
        case(Plant::GrantsAgainstPromise, 0, &["L1"], promised_to_the_dead()),
        case(Plant::RepeatedVoteTakesPromise, 135, &["L1"], asked_twice()),
        case(Plant::ReleaseClearsAny, 14, &["L1"], released_long_ago()),
        case(Plant::ClosedUnderItsLease, 0, &["L8"], lost_election_in_higher_term()),
        case(Plant::ReleasedThoughWritable, 0, &["L8"], adopted_and_dead()),
        case(Plant::ThawsForOldPrimary, 0, &["E2"], lost_election()),
        case(Plant::VotesTwice, 30, &["S4"], two_of_one_term()),
        case(Plant::VotesInOldTerm, 30, &["S3", "S4"], two_of_one_term()),
        case(Plant::VotesAgainstPromise, 0, &["L1", "S2"], won_and_silent()),
        case(Plant::NoIncumbent, 0, &["V3"], lost_election()),
        case(Plant::PauseUnconfirmed, 0, &["S2"], paused_by_itself()),
        case(Plant::OwnDurationPromised, 0, &["L1", "S2"], {
            let members = vec![leased(12_000), leased(3_000), leased(3_000)];
            scenario(members, vec![split(20_000, 30_000)])
        }),
        case(Plant::VotesAfterRestart, 3, &["L1", "S2"], {
            let restarts = vec![split(20_000, 30_000), daemon(B, 21_000, 100), daemon(C, 21_100, 100)];
            scenario(three(), restarts)
        }),
        case(Plant::FirstGrantUnflushed, 15, &["S5"], scenario(three(), vec![kill(20_000)])),
        case(Plant::RenewalOvertakesFirst, 0, &["S5"], {
            let slow = (100, Fault::SlowDisk { member: C, flush_ms: 3_500, for_ms: 20_000 });
            scenario(three(), vec![slow])
        }),
        case(Plant::GuardForgets, 0, &["S2"], {
            let frozen = (19_900, Fault::FreezeDaemon { member: A, for_ms: 30_000 });
            scenario(three(), vec![frozen, split(20_000, 30_000)])
        }),
        case(Plant::DeadlineDiesWithGuard, 0, &["S2"], {
            let both = vec![
                split(20_000, 30_000),
                daemon(A, 21_000, 20_000),
                (21_000, Fault::KillGuard { member: A }),
            ];
            scenario(three(), both)
        }),
        case(Plant::StartsUnsealed, 4, &["S2"], {
            let off = (20_000, Fault::KillHost { member: A, for_ms: 9_000 });
            scenario(three(), vec![off])
        }),
        case(Plant::TenureOutlivesRelease, 0, &["L8"], scenario(three(), vec![kill(20_000)])),
        case(Plant::LeaseOutlivesTenure, 0, &["S13"], scenario(three(), vec![kill(20_000)])),
        case(Plant::VotesWhileSeeing, 0, &["E1"], {
            let cut = (15_000, Fault::Split { one: vec![A], other: vec![B], for_ms: 40_000 });
            let timings = Timings { escalation_ms: 3_000, ..Timings::default() };
            Scenario { timings, ..scenario(with_witness(), vec![cut, daemon(A, 20_000, 20_000)]) }
        }),
        case(Plant::PreVotePositionCounts, 18, &["S6"], {
            let s = scenario(
                vec![data(), priority(50), priority(150)],
                vec![lag(C, 20_300, 60_000), kill(21_000)],
            );
            Scenario { write_every_ms: 40, ..s }
        }),
        case(Plant::FreezeLeftOut, 0, &["S6"], late_wal(vec![])),
        case(Plant::FreezeNotObserved, 0, &["S6"], {
            late_wal(vec![(15_000, Fault::FreezeUnobserved { member: B, for_ms: 9_950 })])
        }),
        case(Plant::TimelineIgnored, 1, &["S6"], longer_but_older()),
        case(Plant::TimelineNumberTrusted, 1, &["E3"], kept("614_standby_streams_an_unannounced_timeline")),
        case(Plant::DivergedFollows, 0, &["E3"], {
            let timings = Timings { promote_ms: 5_000, ..Timings::default() };
            let s = scenario(three(), vec![promotion(PromotionFault::ReportLost), dark(20_000)]);
            Scenario { timings, write_every_ms: 3_600_000, ..s }
        }),
        case(Plant::SupersededPromotionRuns, 8, &["S2"], kept("930_superseded_promotion_is_fenced")),
        case(Plant::NamingNeverLapses, 0, &["M13"], kept("932_naming_lapses")),
        case(Plant::AnyTimelineIsElected, 1, &["R4"], kept("935_manual_beside_an_interrupted_promotion")),
        case(Plant::UnreachablePrimaryGoesAlone, 0, &["Q11"], kept("949_unreachable_primary_keeps_its_copy")),
        case(Plant::RefusesAdvisedAdoption, 0, &["V8"], kept("925_advice_ends_a_missed_pause")),
        case(Plant::AdviceIsUnchecked, 0, &["V8"], kept("925_advice_ends_a_missed_pause")),
        case(Plant::StoreDropsDoubtedWal, 0, &["Q9"], kept("965_twin_timelines_and_all_logs_lost")),
        case(Plant::UnidentifiedPrimaryForgotten, 0, &["S2"], kept("1020_isolated_unidentified_primary")),
        case(Plant::ConfirmationOutlastsTerm, 1, &["S2"], kept("1038_delayed_confirmation")),
        case(
            Plant::PrimaryIgnoresCopies,
            2_711_719,
            &["Q3"],
            kept("1022_unnoticed_restore_beside_an_unreachable_store"),
        ),
        case(
            Plant::ListedStoreDropsWal,
            2_711_719,
            &["Q9"],
            kept("1023_unnoticed_restore_beside_a_lost_store"),
        ),
        case(Plant::ForecastIgnoresQuorum, 0, &["V9"], forecast(vec![data(), data()])),
        case(
            Plant::ForecastRanksByName,
            0,
            &["V9"],
            forecast(vec![data(), data(), ScenarioMember { priority: 200, ..data() }]),
        ),
        case(
            Plant::LateHeartbeatsDelayForever,
            0,
            &["V9"],
            kept("983_witness_with_a_longer_heartbeat_interval"),
        ),
        case(
            Plant::RegistersLate,
            0,
            &["V10"],
            scenario(three(), vec![(20_000, Fault::LoseLog { member: B })]),
        ),
        case(Plant::AdoptionFetchesTwin, 8_462_574, &["E3"], kept("1000_adoption_beside_a_twin_timeline")),
        case(Plant::StoreTrustsForgottenTerm, 5_503_568, &["Q9"], kept("1047_store_outlives_every_log")),
        case(Plant::EndBeforeForkCounts, 0, &["Q3", "Q8"], kept("1001_damage_before_the_own_fork")),
        case(Plant::StalledSurvivorContinues, 1, &["O1"], kept("984_survivor_has_just_resumed")),
        case(Plant::AdvisesForeignData, 0, &["V8"], kept("920_advice_passes_over_a_stray_timeline")),
        case(Plant::TimelineOfReceiverOnly, 0, &["E13"], kept("280_stray_timeline_in_the_archive")),
        case(Plant::ArchiveUnasked, 0, &["E3"], archived_twice()),
        case(Plant::UnsettledCounts, 2, &["S6"], {
            let stop = (19_000, Fault::StopPostgres { member: B, for_ms: 100 });
            quick(scenario(three(), vec![lag(C, 14_000, 60_000), stop, kill(20_500)]))
        }),
        case(Plant::ReceiveAlone, 0, &["S6"], restarted_standby()),
        case(Plant::StartingLeftBehind, 0, &["E5"], {
            let stop = (19_000, Fault::StopPostgres { member: B, for_ms: 100 });
            quick(scenario(three(), vec![lag(C, 14_000, 60_000), stop, kill(20_000)]))
        }),
        case(Plant::TornRecordCounts, 0, &["E18"], {
            scenario(three(), vec![(20_000, Fault::TornRecord { bytes: 1_000_000 })])
        }),
        case(Plant::FencedStaysDown, 0, &["E12"], all_apart()),
        case(Plant::ReturnedPassedOver, 10, &["E12"], kept("967_old_primary_returns_after_a_second_outage")),
        case(Plant::StaleStandbyTakesOver, 0, &["E14"], kept("322_stale_standby_beside_a_crashed_primary")),
        case(Plant::MissingPassedOver, 0, &["E12"], all_apart()),
        case(Plant::PositionNotCompared, 0, &["S6"], {
            let members = vec![data(), priority(0), priority(150)];
            scenario(members, vec![slow(B, 2_500), lag(C, 17_000, 60_000), dark(20_000)])
        }),
        case(Plant::VoteUnflushed, 0, &["S5"], scenario(three(), vec![kill(20_000)])),
        case(Plant::RepeatedVoteForgetsLoss, 2, &["S6"], kept("081_repeated_vote_without_its_loss")),
        case(
            Plant::VoteForgotten,
            0,
            &["S3"],
            scenario(five(), vec![slow(D, 700), slow(E, 700), dark(20_000), daemon(C, 24_900, 100)]),
        ),
        case(Plant::CandidacyOutlivesProcess, 0, &["E11", "S4"], {
            scenario(five(), vec![slow(D, 700), slow(E, 700), dark(20_000), daemon(B, 24_950, 100)])
        }),
        case(Plant::QuorumOfVisible, 0, &["S7", "S2"], {
            let apart = (20_000, Fault::Split { one: vec![B], other: vec![C], for_ms: 30_000 });
            scenario(three(), vec![split(20_000, 30_000), apart])
        }),
        case(Plant::SeatLeftOut, 0, &["S7", "S2"], {
            Scenario { live: false, ..scenario(vec![data(), data()], vec![dark(20_000)]) }
        }),
        case(Plant::UnknownIsFailure, 1, &["S2", "E3", "L8"], {
            scenario(three(), vec![promotion(PromotionFault::UnknownDoneLater), dark(20_000)])
        }),
        case(Plant::PromotesWhoeverRuns, 0, &["S2"], kept("071_promoted_in_the_place_of_the_one_before")),
        case(Plant::UnseenIsGone, 0, &["S2"], kept("072_named_before_anybody_looked")),
        case(Plant::SupersededUntold, 12, &["L1"], kept("126_candidacy_closed_above_an_older_vote")),
        case(Plant::PromotesFromLog, 0, &["E11"], {
            let slow = (15_000, Fault::SlowDisk { member: B, flush_ms: 300, for_ms: 5_720 });
            let s = scenario(three(), vec![slow, kill(20_000), daemon(B, 20_720, 100)]);
            Scenario { delay_us_max: 40_000, ..s }
        }),
        case(
            Plant::ForgetfulVotes,
            0,
            &["S8"],
            scenario(three(), vec![(20_000, Fault::LoseLog { member: B })]),
        ),
        case(Plant::VotersBeforeIgnored, 0, &["S2"], kept("220_cut_off_while_alone_to_vote")),
        case(Plant::MembersSettledEarly, 2, &["S2"], kept("221_new_voters_do_not_hear_the_primary")),
        case(Plant::SettlesThoughVoted, 0, &["S2"], kept("223_voted_for_another_before_a_change_is_settled")),
        case(Plant::SettlesWhatItMissed, 99, &["S2"], kept("224_voters_changed_back_and_forth")),
        case(Plant::MembersLostWithLogs, 0, &["M6"], kept("226_every_log_lost_after_a_change")),
        case(Plant::OlderPauseAgreed, 6, &["S9"], kept("142_an_older_pause_comes_late")),
        case(Plant::VotesWhilePaused, 0, &["S9"], {
            scenario(
                with_witness(),
                vec![pause.clone(), (27_000, Fault::KillHost { member: A, for_ms: 20_000 })],
            )
        }),
        case(Plant::PauseEndsBySilence, 0, &["S9", "S2"], {
            scenario(with_witness(), vec![pause, split(27_000, 30_000)])
        }),
        case(Plant::OperatorFenced, 192, &["S9"], kept("192_restarted_within_an_operators_pause")),
        case(Plant::OperatorsPauseEnds, 192, &["S9"], kept("192_restarted_within_an_operators_pause")),
        case(Plant::NamedWhilePaused, 227, &["S2"], kept("017_named_while_a_backend_lingers")),
        case(Plant::WatchesAsTold, 1, &["V2"], away_for_two_failovers()),
        case(Plant::NotAskedIsDown, 0, &["H1"], {
            let names = |member| (20_000, Fault::NamesFail { member, for_ms: 40_000 });
            scenario(three(), vec![names(A), names(B), names(C)])
        }),
        case(Plant::RefusingStaysUp, 0, &["I4"], {
            let fault = Fault::NotServing { member: B, how: Unserving::MemoryRemoved, for_ms: 40_000 };
            Scenario { started_by_pgfo: true, ..scenario(three(), vec![(20_000, fault)]) }
        }),
        case(Plant::AliveIsServing, 0, &["I4"], {
            let fault = Fault::NotServing { member: A, how: Unserving::NoCommits, for_ms: 40_000 };
            scenario(three(), vec![(20_000, fault)])
        }),
        case(Plant::SuccessorPassedOver, 2, &["G4"], kept("184_successor_ranked_below_another")),
        case(Plant::UnreachablePrimaryStays, 0, &["G6"], kept("900_clients_reach_only_one_standby")),
        case(Plant::FlapSwitchesOver, 0, &["G6"], kept("901_client_link_flaps")),
        case(Plant::SwitchesToUnreachable, 0, &["G6"], kept("902_client_switch_restarts")),
        case(Plant::RestartProlongsPause, 0, &["M8"], kept("311_restarted_primary_does_not_start")),
        case(Plant::RemovedIsElected, 0, &["M9"], kept("312_primary_lost_during_a_removal")),
        case(Plant::OlderListAdopted, 0, &["M6"], kept("313_log_rolled_back_between_two_member_lists")),
        case(Plant::SurvivorBesideQuorum, 0, &["O1"], kept("301_survivor_beside_a_quorum")),
        case(Plant::PassiveTakesOver, 0, &["M13"], kept("910_passive_member_has_the_highest_priority")),
        case(Plant::PromotesWithoutSalvage, 0, &["E20"], kept("955_only_the_archive_has_the_last_commits")),
        case(Plant::SwapOutrunsPrimary, 0, &["G7"], kept("956_link_fails_within_a_swap")),
        case(Plant::AbandonedTakeoverWins, 0, &["O5"], kept("957_abandoned_takeover_returns")),
        case(Plant::NeighborConfirms, 0, &["Q15"], kept("911_zone_of_the_primary_is_lost")),
        case(Plant::TakeoverReusesTerms, 0, &["O4"], kept("912_takeover_after_an_unknown_failover")),
        case(Plant::FormerDataCounts, 0, &["O2"], kept("302_history_replaced_by_a_standby")),
        case(Plant::ChangedDataLeads, 678, &["O3"], kept("303_changed_data_when_the_pause_expires")),
        case(Plant::RejoinsWhoLeads, 0, &["R1"], kept("244_a_wish_for_a_rejoin_comes_late")),
        case(Plant::RejoinForgotten, 0, &["V3"], kept("258_rejoin_after_a_promotion_of_the_same_number")),
        case(Plant::RejoinsWhilePaused, 0, &["S9"], kept("340_no_automatic_rejoin_in_a_pause")),
        case(Plant::RejoinsInManualMode, 0, &["S9"], kept("341_no_automatic_rejoin_in_manual_mode")),
        case(Plant::RejoinsOutOfTurn, 4, &["R2"], kept("342_two_members_rejoin_one_at_a_time")),
        case(Plant::RepointsFrozen, 0, &["E2"], kept("343_a_frozen_standby_is_not_repointed")),
        case(Plant::CloneDisplaces, 0, &["I5"], kept("270_clone_of_the_primary")),
        case(Plant::AnyBootHoldsLease, 0, &["S2", "L1"], kept("272_clone_takes_the_primarys_address")),
        case(Plant::RolledBackKeepsPause, 0, &["M7"], kept("273_snapshot_restored_in_a_pause")),
        case(Plant::StartsBeforePeersAreHeard, 0, &["M7"], kept("274_snapshot_restored_without_peers")),
        case(Plant::StandDownAwaitsDisk, 1, &["S9"], kept("261_daemon_killed_before_its_guard_stands_down")),
        // The former primary's postmaster runs for an instant when its host resumes.
        case(Plant::CheckIgnoresClock, 0, &["L13"], {
            scenario(three(), vec![(20_000, Fault::FreezeHost { member: A, for_ms: 20_000 })])
        }),
        // The successor is promoted long before the released lease would have ended.
        case(Plant::CheckOutlivesPostmaster, 0, &["L13"], scenario(three(), vec![kill(20_000)])),
        case(Plant::LoggedLeaseCounts, 0, &["L12"], kept("264_restarted_daemon_hears_its_guard_late")),
        case(
            Plant::DiscardsBeyondLimit,
            290,
            &["R4"],
            kept("290_an_automatic_rejoin_leaves_a_large_loss_to_the_operator"),
        ),
        case(
            Plant::WitnessIgnoresSyncState,
            0,
            &["Q3"],
            kept("350_only_the_witness_knows_that_the_standby_is_stale"),
        ),
        case(Plant::PromotesBeforeRecord, 0, &["Q8"], kept("351_unannounced_winner_has_shown_its_commits")),
        case(Plant::FloorIgnored, 0, &["Q8"], kept("351_unannounced_winner_has_shown_its_commits")),
        case(Plant::SyncStateAcceptedAfterVote, 0, &["Q3"], kept("352_weaker_state_arrives_after_a_vote")),
        case(Plant::NewLogLacksSyncState, 0, &["Q2"], kept("353_new_log_on_a_slow_disk")),
        case(Plant::OnePositionTooFew, 0, &["Q3"], kept("354_primary_and_confirming_standby_lost_together")),
        case(
            Plant::UnfrozenPositionProves,
            12,
            &["S6", "Q3"],
            kept("355_standby_confirms_after_its_last_probe"),
        ),
        case(Plant::SettingBeforeRecord, 0, &["Q3"], kept("356_isolated_primary_cannot_go_on_alone")),
        case(Plant::EarlierCommitsNotAwaited, 0, &["Q3"], kept("357_standby_stalls_as_it_returns")),
        case(Plant::GoneBackCounts, 0, &["Q3"], kept("358_old_backup_on_the_only_standby")),
        case(Plant::PauseKeepsSyncState, 0, &["Q3"], kept("359_setting_emptied_while_the_daemon_is_stopped")),
        case(Plant::ReopensInPlace, 0, &["Q8"], kept("360_backend_crashes_while_commits_wait")),
        case(
            Plant::UnprovenStandbyListed,
            0,
            &["Q10"],
            kept("364_diverged_former_primary_connects_to_its_successor"),
        ),
        case(Plant::PrimaryNeverBehind, 0, &["Q3"], kept("365_backup_restored_on_the_primary")),
        case(
            Plant::RewoundDataKeepsTimeline,
            8,
            &["E3"],
            kept("975_adopted_after_a_rewind_onto_the_same_id"),
        ),
        case(Plant::AwaitsFormerPrimary, 0, &["V7"], kept("366_stale_standby_beside_a_complete_wal_store")),
        case(Plant::BacklogIgnored, 0, &["V7"], kept("367_best_standby_has_much_to_replay")),
        case(
            Plant::InterruptedPromotionDiverges,
            0,
            &["V7"],
            kept("368_winner_loses_power_before_it_leaves_recovery"),
        ),
        case(
            Plant::FailedPromotionErasesEarlier,
            0,
            &["V1", "V7"],
            kept("600_promotion_fails_after_an_interrupted_one"),
        ),
        case(Plant::HistoryFileIgnored, 0, &["Q3", "Q8"], kept("604_interrupted_winner_is_restored")),
        case(Plant::FlushedDamageIsEnd, 0, &["Q3"], kept("606_disk_loses_flushed_wal_of_the_only_copy")),
        case(Plant::ReceivedCountsAsReplayed, 0, &["Q3"], kept("413_damaged_wal_beside_an_intact_store")),
        case(Plant::DamageHidesCommits, 0, &["Q3"], kept("414_only_reachable_copy_is_damaged")),
        case(Plant::FailedWinnerKeepsRank, 1, &["H5"], kept("952_blocked_port_without_quorum_commit")),
        case(Plant::BlipBlamesStandbys, 0, &["Q14"], kept("420_blip_before_a_lost_host")),
        case(Plant::ExpiryKills, 0, &["H6"], kept("425_all_links_fail")),
        case(Plant::ResumesUnproven, 0, &["L14"], kept("426_suspended_primary_is_replaced")),
        case(Plant::SlowIsDead, 0, &["H6"], kept("421_slow_primary_commits")),
        case(Plant::StalledStandbySucceeds, 0, &["H6"], kept("422_all_storage_hangs")),
        case(Plant::VoterStopsUnannounced, 0, &["H6"], kept("423_both_voters_stop")),
        case(Plant::SessionlessIsDown, 0, &["V1", "V7"], kept("969_no_session_after_a_power_cut")),
        case(Plant::FirstSessionIsRestart, 0, &["E21"], kept("969_no_session_after_a_power_cut")),
        case(Plant::FaultMovesPrimary, 0, &["E19"], kept("424_crashes_follow_the_primary")),
        case(Plant::DifferenceIgnored, 0, &["E22"], kept("1010_differing_standby_has_the_most_wal")),
        case(Plant::SwitchesToDifferingData, 0, &["G8"], kept("1011_switchover_to_differing_data")),
        case(Plant::RewindsFromDifferingData, 0, &["R8"], kept("1012_primary_with_differing_data")),
        case(Plant::StallEndsWaiting, 0, &["Q11"], kept("370_replication_stalls_before_the_primary_dies")),
        case(Plant::AdoptsWithoutFetching, 0, &["Q12"], kept("371_loss_is_accepted_beside_a_full_wal_store")),
        case(Plant::FrozenSystemUnchecked, 1, &["V7"], kept("373_data_replaced_just_before_the_election")),
        case(Plant::RefusedFreezeHidesCopy, 2, &["Q3"], kept("376_only_a_member_with_a_new_log_is_ahead")),
        case(
            Plant::EarlyForkContainsFloor,
            160,
            &["Q3", "Q8"],
            kept("380_superseded_winner_forked_before_the_floor"),
        ),
        case(Plant::FirstFlushHidesRollback, 37, &["M7"], kept("384_start_passes_the_remembered_position")),
        case(
            Plant::PromotesRestartedWinner,
            0,
            &["Q3", "Q8"],
            kept("385_winner_is_restored_before_its_promotion"),
        ),
        case(Plant::SkippedTimelineBlocks, 1, &["V1"], kept("386_skipped_timeline_returns")),
        // That a standby is dead meanwhile is no excuse.
        case(Plant::DeadlineActsEarly, 0, &["H4", "H1"], {
            let stray = (20_000, Fault::StrayDeadlines { member: A, for_ms: 40_000 });
            scenario(three(), vec![(18_000, Fault::KillHost { member: C, for_ms: 60_000 }), stray])
        }),
    ]
}

/// The first seed on which a bug is caught by a named invariant, and what caught it.
fn first(case: &Case, seeds: std::ops::Range<u64>) -> Option<(u64, &'static str)> {
    seeds.into_iter().find_map(|seed| {
        let s = Scenario { seed, planted: Some(case.plant), ..case.scenario.clone() };
        run(&s).broken.filter(|b| case.by.contains(&b.id)).map(|b| (seed, b.id))
    })
}

#[test]
fn each_planted_bug_is_caught_by_the_invariant_of_its_rule() {
    let mut missed = Vec::new();
    for case in cases() {
        assert!(case.seed < SEEDS || case.seed == case.scenario.seed);
        if first(&case, case.seed..case.seed + 1).is_none() {
            let s = Scenario { seed: case.seed, planted: Some(case.plant), ..case.scenario.clone() };
            let instead = run(&s).broken.map(|b| format!("{}: {}", b.id, b.how));
            let later = first(&case, 0..SEEDS);
            missed.push(format!(
                "{} at seed {}: {instead:?}; first caught {later:?}",
                case.plant.name(),
                case.seed
            ));
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

#[test]
fn without_the_bug_the_same_seeds_hold() {
    for case in cases() {
        let broken = run(&Scenario { seed: case.seed, ..case.scenario }).broken;
        assert!(broken.is_none(), "{}: {broken:?}", case.plant.name());
    }
}

#[test]
fn every_bug_that_can_be_planted_has_a_case() {
    let cases = cases();
    let plants: std::collections::BTreeSet<Plant> = cases.iter().map(|c| c.plant).collect();
    assert_eq!(plants, Plant::ALL.iter().copied().collect());
    assert_eq!(plants.len(), cases.len());
    assert!(cases.iter().all(|c| !c.by.is_empty()));
}

#[test]
fn a_standby_that_skips_the_comparison_after_the_loss_of_all_logs_is_caught() {
    let scenario = Scenario {
        planted: Some(Plant::TimelineNumberTrusted),
        ..kept("965_twin_timelines_and_all_logs_lost")
    };
    assert_eq!(run(&scenario).broken.map(|it| it.id), Some("E3"));
}
