//! When a member starts a rejoin on its own (R2, R6), and when it only counts its lost commits (R5).

use crate::core_data_verdicts::hear_verdict;
use crate::member_support::{A, B, C, Member, SECOND, announcement, answer, leads, lineage};
use pgfo_core::Nanos;
use pgfo_events::loss::Limit;
use pgfo_events::rejoin::{News, Outcome, Progress, RejoinReport, RunId, Step};
use pgfo_events::{
    Answer, DataVerdict, Decision, HistoryCheck, LogFound, Message, Observation, PauseId, ProbeReport,
    RejoinCheck, RejoinSettings, StandbySettings, Term, Unelectable,
};
use std::sync::Arc;

const REWIND: RejoinSettings =
    RejoinSettings { rebuild: false, keep_copy: false, limit: Limit { bytes: 1, span: Nanos(1) } };
const UNDELAYED: RejoinCheck = RejoinCheck { interrupted: false, replay_delay: Some(Nanos(0)) };
const COUNT: Decision = Decision::LossCountOrdered { term: Term(1) };

fn configure(member: &mut Member, rejoin: Option<RejoinSettings>) {
    member.see(Observation::StandbyConfigured(Arc::new(StandbySettings { rejoin, upstreams: vec![] })));
}

fn diverge(member: &mut Member) {
    member.led_by_a();
    member.probe_own(answer(true, 5));
    member.see(Observation::HistoryChecked(HistoryCheck::Foreign { why: "it differs".to_owned() }));
}

/// Returns `B`, whose data cannot follow `A`.
fn diverged(rejoin: Option<RejoinSettings>) -> Member {
    let mut b = Member::new(B, false);
    configure(&mut b, rejoin);
    diverge(&mut b);
    b
}

/// Lets a second pass, and returns the order to check or to count, if there is one.
fn tick(member: &mut Member) -> Option<Decision> {
    member.now = member.now.plus_nanos(SECOND);
    for peer in member.peers() {
        member.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1);
    }
    member.probe(A, ProbeReport::Answered(answer(false, 1)));
    let is_order =
        |d: &Decision| matches!(d, Decision::RejoinCheckOrdered | Decision::LossCountOrdered { .. });
    member.flushed().into_iter().find(is_order)
}

/// Returns after how many seconds the member orders a check, if it does so within `limit`. Counts succeed immediately.
fn checks_after(member: &mut Member, limit: u64) -> Option<u64> {
    (1..=limit).find(|_| {
        let order = tick(member);
        if order == Some(COUNT) {
            member.see(Observation::LossCountCompleted { term: Term(1), succeeded: true });
        }
        order == Some(Decision::RejoinCheckOrdered)
    })
}

fn starts(member: &mut Member, check: RejoinCheck) -> bool {
    let decided = member.see(Observation::RejoinChecked(check));
    decided.iter().any(|d| matches!(d, Decision::AutomaticRejoinOrdered { term: Term(1), .. }))
}

fn c_reports(member: &mut Member, run: u64, news: News) {
    member.hear(C, Message::RejoinReported(Arc::new(RejoinReport::new(RunId(run), news))));
}

fn pause(member: &mut Member) {
    member.decides_again(Decision::PauseAgreed(PauseId { term: Term(1), primary: A, number: 1 }));
}

#[test]
fn a_divergence_that_lasts_starts_one_rejoin() {
    let mut b = diverged(Some(REWIND));
    assert_eq!([tick(&mut b), tick(&mut b), tick(&mut b)], [None, None, Some(Decision::RejoinCheckOrdered)]);
    assert!(starts(&mut b, UNDELAYED));
    assert_eq!(checks_after(&mut b, 100), None, "the rejoin has not ended");
}

#[test]
fn a_process_without_the_settings_orders_nothing() {
    let mut b = diverged(Some(REWIND));
    b.start(LogFound::Intact);
    diverge(&mut b);
    assert_eq!((0..10).find_map(|_| tick(&mut b)), None);
    configure(&mut b, Some(REWIND));
    assert_eq!(checks_after(&mut b, 10), Some(3));
}

#[test]
fn no_rejoin_starts_in_manual_mode_or_in_a_pause() {
    let obstacles: [fn(&mut Member); 3] =
        [|b| configure(b, None), |b| drop(b.reload(|s| s.automatic = false)), pause];
    for obstacle in obstacles {
        let mut b = diverged(Some(REWIND));
        assert_eq!(checks_after(&mut b, 10), Some(3));
        obstacle(&mut b);
        assert!(!starts(&mut b, UNDELAYED), "the obstacle appeared during the check");
        assert_eq!(checks_after(&mut b, 20), None);
    }
}

#[test]
fn no_rejoin_starts_while_the_data_of_the_primary_differs() {
    for (verdict, is_allowed) in [(DataVerdict::Differs, false), (DataVerdict::Unchecked, true)] {
        let mut b = diverged(Some(REWIND));
        assert_eq!(checks_after(&mut b, 10), Some(3));
        hear_verdict(&mut b, A, verdict);
        assert_eq!(starts(&mut b, UNDELAYED), is_allowed);
    }
}

#[test]
fn no_rejoin_starts_on_the_primary() {
    let mut a = leads();
    configure(&mut a, Some(REWIND));
    a.see(Observation::PostmasterGone { sealed: false });
    assert_eq!(checks_after(&mut a, 10), None);
    assert!(!starts(&mut a, RejoinCheck { interrupted: true, ..UNDELAYED }));
}

#[test]
fn a_standby_that_may_be_delayed_only_counts_its_loss() {
    for replay_delay in [Some(Nanos(SECOND)), None] {
        let mut b = diverged(Some(REWIND));
        assert_eq!(checks_after(&mut b, 10), Some(3));
        assert!(!starts(&mut b, RejoinCheck { replay_delay, ..UNDELAYED }));
        assert_eq!(tick(&mut b), Some(COUNT));
    }
}

#[test]
fn a_rejoin_that_has_left_postgresql_stopped_is_repeated() {
    for (has_stopped_it, loses_daemon) in [(true, false), (true, true), (false, false)] {
        let mut b = diverged(Some(REWIND));
        assert!(checks_after(&mut b, 10).is_some() && starts(&mut b, UNDELAYED));
        b.probe_own(answer(true, 5));
        if loses_daemon {
            b.start(LogFound::Intact);
            configure(&mut b, Some(REWIND));
        } else {
            b.see(Observation::AutomaticRejoinCompleted { term: Term(1), succeeded: false });
        }
        if !has_stopped_it {
            b.probe_own(answer(true, 5));
        }
        b.see(Observation::PostmasterGone { sealed: true });
        assert!(checks_after(&mut b, 10).is_some());
        assert_eq!(starts(&mut b, RejoinCheck { interrupted: false, replay_delay: None }), has_stopped_it);
    }
}

#[test]
fn a_stopped_instance_rejoins_only_if_a_rejoin_was_interrupted() {
    let mut b = diverged(Some(REWIND));
    b.see(Observation::PostmasterGone { sealed: true });
    for (wait, interrupted) in [(3, false), (4, true)] {
        assert_eq!(checks_after(&mut b, 10), Some(wait));
        assert_eq!(starts(&mut b, RejoinCheck { interrupted, replay_delay: None }), interrupted);
    }
}

#[test]
fn the_backoff_doubles_until_the_settings_change() {
    let mut b = diverged(Some(REWIND));
    for wait in [3, 5, 10, 20] {
        assert_eq!(checks_after(&mut b, 200), Some(wait));
        assert!(starts(&mut b, UNDELAYED));
        b.see(Observation::AutomaticRejoinCompleted { term: Term(1), succeeded: false });
    }
    configure(&mut b, Some(RejoinSettings { keep_copy: true, ..REWIND }));
    assert_eq!(checks_after(&mut b, 10), Some(3));
}

#[test]
fn a_rejoin_that_failed_with_earlier_settings_causes_no_backoff() {
    let mut b = diverged(Some(REWIND));
    assert_eq!(checks_after(&mut b, 10), Some(3));
    assert!(starts(&mut b, UNDELAYED));
    configure(&mut b, Some(RejoinSettings { rebuild: true, ..REWIND }));
    b.see(Observation::AutomaticRejoinCompleted { term: Term(1), succeeded: false });
    assert_eq!(checks_after(&mut b, 10), Some(3));
}

#[test]
fn a_diverged_member_with_a_lower_number_goes_first() {
    let mut c = Member::new(C, false);
    configure(&mut c, Some(REWIND));
    c.electable = Err(Unelectable::Diverged);
    diverge(&mut c);
    assert_eq!(checks_after(&mut c, 10), Some(7));
}

#[test]
fn another_rejoin_is_awaited_until_it_starts_postgres_ends_or_falls_silent() {
    let (rewind, ended) = (News::Step(Step::Rewind), News::Result(Outcome::default()));
    for (reports, wait) in [
        (vec![(1, News::Busy(None))], 17),
        (vec![(1, rewind.clone())], 17),
        (vec![(1, rewind.clone()), (1, News::Step(Step::Start))], 3),
        (vec![(1, rewind.clone()), (1, ended.clone())], 3),
        // The end of a dry run does not hide the rewind.
        (vec![(1, rewind), (2, News::Busy(None)), (2, ended)], 17),
    ] {
        let mut b = diverged(Some(REWIND));
        reports.iter().for_each(|(run, news)| c_reports(&mut b, *run, news.clone()));
        assert_eq!(checks_after(&mut b, 30), Some(wait), "{reports:?}");
    }
}

#[test]
fn a_rejoin_that_makes_no_progress_is_not_awaited_forever() {
    for copies in [true, false] {
        let mut b = diverged(Some(REWIND));
        let checked = (0..70).find(|round| {
            let done_bytes = if copies { *round } else { 0 };
            let progress =
                Progress { step: Step::Rewind, done_bytes, total_bytes: 99, bytes_per_s: 0, left_s: None };
            c_reports(&mut b, 1, News::Progress(progress));
            checks_after(&mut b, 10).is_some()
        });
        assert_eq!(checked.map(|round| round >= 59), (!copies).then_some(true));
    }
}

#[test]
fn a_loss_is_counted_until_a_count_succeeds() {
    let mut b = diverged(None);
    for (wait, succeeded) in [(1, false), (60, true)] {
        assert_eq!((1..=100).find(|_| tick(&mut b) == Some(COUNT)), Some(wait));
        b.see(Observation::LossCountCompleted { term: Term(1), succeeded });
    }
    assert_eq!((0..100).find_map(|_| tick(&mut b)), None);
}

#[test]
fn a_streaming_standby_orders_nothing() {
    let mut b = Member::new(B, false);
    configure(&mut b, Some(REWIND));
    b.led_by_a();
    b.probe_own(Answer { streaming: true, receiver: true, ..answer(true, 5) });
    assert_eq!((0..10).find_map(|_| tick(&mut b)), None);
}
