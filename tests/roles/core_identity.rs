//! What a member makes of a PostgreSQL that is not the one which it would fence (I1, I2).

use crate::member_support;

use member_support::{A, B, Member, SECOND, answer};
use pgfo_events::{Decision, FenceReason, Observation, PostgresIdentity, ProbeFailure, ProbeReport};

fn is_seen_as(member: &mut Member, postmaster_started: i64, identity: PostgresIdentity) {
    member.see(Observation::PostgresIdentified { postmaster_started, identity });
}

/// I2: one that was just shown has time to ask for its lease, but not after another boot, whose clock begins anew.
#[test]
fn that_it_was_shown_before_the_host_booted_protects_no_primary() {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    is_seen_as(&mut a, 5, PostgresIdentity::OutOfSight { why: String::new() });
    is_seen_as(&mut a, 5, PostgresIdentity::Own);
    a.reboot();
    a.now = a.now.plus_nanos(2 * SECOND);
    let said = a.probe_own(answer(false, 60));
    assert!(
        said.iter().any(|d| matches!(d, Decision::FenceOrdered { why: FenceReason::NoLease, .. })),
        "{said:?}"
    );
}

/// E4: an orphan's answer shows no life; that of a PostgreSQL elsewhere does, though nothing runs here.
#[test]
fn a_postgresql_elsewhere_lives_whatever_ended_here() {
    let lives = |elsewhere: bool| {
        let mut a = Member::new(A, false);
        a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
        if elsewhere {
            is_seen_as(&mut a, 5, PostgresIdentity::Elsewhere { directory: "/else".to_owned() });
        }
        a.probe_own(answer(false, 5));
        a.see(Observation::PostmasterGone { sealed: false });
        a.probe_own(answer(false, 5));
        a.view.local.runs == Some(true)
    };
    assert!(lives(true) && !lives(false));
}

/// I1: a fence can kill PostgreSQL during its identification, whose failure is then reported after the postmaster's end.
#[test]
fn a_failed_identification_ends_when_no_instance_listens() {
    let remains = |identity: PostgresIdentity| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.see(Observation::PostmasterGone { sealed: true });
        is_seen_as(&mut b, 5, identity);
        assert!(b.view.is_unidentified());
        b.probe(B, ProbeReport::Failed(ProbeFailure::Refused));
        b.view.is_unidentified()
    };
    assert!(!remains(PostgresIdentity::Unknown { why: String::new() }));
    assert!(remains(PostgresIdentity::OutOfSight { why: String::new() }));
}
