//! Reads one published view at later and later times, as a client does while the sequencer hangs.

mod assessment_tests;

use super::*;
use pgfo_api::status::{Health, Role};
use pgfo_core::{BootNanos, Lease, Nanos};
use pgfo_events::{
    Announcement, Answer, Fencing, FlushedMark, Heartbeat, Incarnation, Lineage, MemberId, PauseId,
    ProbeReport, SystemId, Term, Verdict,
};
use std::path::Path;

const N1: MemberId = MemberId(0);
const TERM: Term = Term(1);
/// The time of the view's last record.
const PUBLISHED: BootNanos = BootNanos(100_000_000_000);

fn after_ms(ms: u64) -> BootNanos {
    PUBLISHED.plus_nanos(Nanos::from_millis(ms).0)
}

/// The configuration and the view of one of three members, with a heartbeat every second.
struct Published {
    config: Config,
    view: MemberView,
}

impl Published {
    /// Returns what `me` knows while `n1` is the primary, and its lease lasts for `lease_ms` more.
    fn by(me: &str, lease_ms: u64) -> Self {
        let mut text =
            format!("[cluster]\nname = \"c\"\n[node]\nname = \"{me}\"\n[heartbeat]\ninterval = \"1s\"\n");
        text += "[postgres]\nconninfo = \"host=h\"\ndata_directory = \"/d\"\nbin_directory = \"/b\"\n";
        for n in 1..=3 {
            text +=
                &format!("[[member]]\nname = \"n{n}\"\naddress = \"127.0.0.1:{n}\"\nconninfo = \"host=h\"\n");
        }
        let config = Config::parse(Path::new("pgfo.toml"), &text).unwrap().0;
        let mut view = MemberView::new(config.settings());
        let (lineage, system_id) = (Lineage::UNKNOWN, SystemId(1));
        let winner = Announcement { term: TERM, primary: N1, lineage, forked: None, system_id };
        view.now = PUBLISHED;
        view.winners.history.push(winner);
        view.primary_status.verdict = Verdict::Reachable;
        let answer = Answer {
            system_id,
            in_recovery: view.me() != N1,
            timeline: None,
            received: None,
            replayed: None,
            streaming: view.me() != N1,
            receiver: false,
            waits_for_wal: false,
            postmaster_started: 0,
        };
        view.local.runs = Some(true);
        (view.local.answer, view.local.report) = (Some(answer), Some(ProbeReport::Answered(answer)));
        if view.me() == N1 {
            view.leadership.tenure = Some(TERM);
            view.leadership.lease = Some(Lease { term: TERM, until: after_ms(lease_ms) });
        }
        for member in view.settings.others().collect::<Vec<_>>() {
            let peer = &mut view.peers[usize::from(member.0)];
            (peer.connected, peer.heard_at) = (true, PUBLISHED);
            peer.heartbeat = Some(Arc::new(Heartbeat {
                announced: Some(winner),
                verdict: Verdict::Reachable,
                term_seen: TERM,
                roster_number: 0,
                incarnation: Incarnation::default(),
                flushed: FlushedMark::default(),
                heard_flushed: Vec::new(),
                postgres: None,
                electable: Ok(()),
                priority: 1,
                able: Ok(()),
                paused: None,
                resumed: None,
                lease_left: (member == N1).then(|| Nanos::from_millis(lease_ms)),
                extensions: Default::default(),
            }));
        }
        Self { config, view }
    }

    fn read_after_ms(&self, ms: u64) -> StatusReport {
        report::status(
            &Snapshot::new(self.view.clone(), after_ms(ms)),
            &self.config,
            &StatusInputs::default(),
        )
    }
}

#[test]
fn a_primary_is_reported_only_until_its_lease_ends() {
    for me in ["n1", "n2"] {
        let published = Published::by(me, 2_000);
        let before = published.read_after_ms(1_999);
        assert_eq!(
            (before.primary.as_deref(), before.members[0].lease_left_ms),
            (Some("n1"), Some(1)),
            "{me}"
        );
        let after = published.read_after_ms(2_000);
        assert_eq!((after.primary, after.health), (None, Health::NoPrimary), "{me}");
    }
}

#[test]
fn a_primary_whose_lease_has_ended_does_not_report_that_role() {
    let published = Published::by("n1", 2_000);
    assert_eq!(published.read_after_ms(1_999).members[0].role, Role::Primary);
    let after = published.read_after_ms(2_000);
    assert_eq!(after.members[0].role, Role::Unknown);
    assert!(after.faults[0].what.contains("n1, has lost its lease"), "{:?}", after.faults);
}

#[test]
fn a_lease_also_ends_if_the_heartbeat_that_reported_it_is_too_old_by_then() {
    let mut published = Published::by("n2", 3_500);
    published.view.now = after_ms(2_000);
    assert_eq!(published.read_after_ms(3_499).primary.as_deref(), Some("n1"));
    assert_eq!(published.read_after_ms(3_500).primary, None);
}

#[test]
fn missing_heartbeats_do_not_show_that_a_lease_has_ended() {
    let mut published = Published::by("n2", 2_920);
    published.view.now = after_ms(2_500);
    assert_eq!(published.read_after_ms(3_200).primary.as_deref(), Some("n1"));
}

#[test]
fn a_primary_needs_no_lease_during_a_pause_or_without_fencing() {
    for me in ["n1", "n2"] {
        let (mut paused, mut unfenced) = (Published::by(me, 0), Published::by(me, 0));
        let pause = Some(PauseId { term: TERM, number: 1, primary: N1 });
        (paused.view.pauses.paused, paused.view.pauses.pause_confirmed) = (pause, pause);
        unfenced.view.settings.fencing = Fencing::Off;
        for published in [paused, unfenced] {
            assert_eq!(published.read_after_ms(1_000).primary.as_deref(), Some("n1"), "{me}");
        }
    }
}

#[test]
fn a_stale_snapshot_is_a_fault_and_names_no_primary() {
    for me in ["n1", "n2"] {
        let published = Published::by(me, 60_000);
        let fresh = published.read_after_ms(3_000);
        assert_eq!((fresh.primary.as_deref(), fresh.out_of_touch), (Some("n1"), false), "{me}");
        let stale = published.read_after_ms(3_001);
        assert_eq!(
            (stale.primary, stale.health, stale.out_of_touch),
            (None, Health::NoPrimary, true),
            "{me}"
        );
        let kinds: Vec<&str> = stale.faults.iter().map(|fault| fault.kind.as_str()).collect();
        assert_eq!(kinds, ["daemon-trouble"], "{me}");
        assert!(stale.members.iter().all(|member| member.role != Role::Primary), "{me}");
    }
}

#[test]
fn the_results_of_a_refresh_expire() {
    let (at, checked) =
        (Instant::now(), Checked { stale_lock: Some("why".to_owned()), ..Checked::default() });
    let last = LastRefresh(RefCell::new(Some((at, checked))));
    assert!(last.results(at + CHECKED_VALID_FOR / 2, CHECKED_VALID_FOR).stale_lock.is_some());
    assert!(last.results(at + CHECKED_VALID_FOR, CHECKED_VALID_FOR).stale_lock.is_none());
}

#[test]
fn a_winner_that_replays_its_wal_needs_no_operator() {
    let mut published = Published::by("n2", 0);
    published.view.primary_status.verdict = Verdict::Unreachable;
    published.view.peers[0].connected = false;
    Arc::make_mut(published.view.peers[2].heartbeat.as_mut().unwrap()).verdict = Verdict::Unreachable;
    published.view.leadership.tenure = Some(Term(2));
    let faults: Vec<String> = published.read_after_ms(1).faults.into_iter().map(|fault| fault.what).collect();
    assert!(faults[0].contains("n2 has won the election"), "{faults:?}");
    assert!(!faults.concat().contains("pgfo adopt"), "{faults:?}");
}

#[test]
fn a_paused_primary_that_restarted_as_a_standby_has_won_no_election() {
    let mut published = Published::by("n1", 0);
    let view = &mut published.view;
    view.pauses.paused = Some(PauseId { term: TERM, number: 1, primary: N1 });
    let answer = Answer { in_recovery: true, ..view.local.answer.unwrap() };
    (view.local.answer, view.local.report) = (Some(answer), Some(ProbeReport::Answered(answer)));
    let faults: Vec<String> = published.read_after_ms(1).faults.into_iter().map(|fault| fault.what).collect();
    assert_eq!(faults[0], "the primary of term 1, n1, is down");
}

#[test]
fn elections_that_repeat_are_a_fault() {
    use pgfo_events::{Decision, Event, Record};
    let mut published = Published::by("n2", 0);

    published.view.membership.roster.incarnations = vec![Some(published.view.process.incarnation); 3];
    published.view.primary_status.verdict = Verdict::Unreachable;
    for (term, is_repeated) in [(2, false), (3, false), (4, true)] {
        let promised = Decision::FreezePromised { term: Term(term), candidate: N1, nonce: 0 };
        let (boot, event) = (after_ms(term * 20_000), Event::Decided(promised));
        published.view.evolve(&Record {
            seq: pgfo_replay::Seq(term),
            boot,
            wall: pgfo_replay::WallNanos(0),
            actor: 0,
            cause: None,
            event,
        });
        published.view.peers.iter_mut().for_each(|peer| peer.heard_at = boot);
        let faults = published.read_after_ms(term * 20_000).faults;
        assert_eq!(faults.iter().any(|fault| fault.kind == "elections-repeat"), is_repeated, "{faults:?}");
    }
}
