//! What a member makes of a PostgreSQL that is not the one which it would fence (I1, I2).

use crate::member_support;

use member_support::{A, Member, SECOND, answer};
use pgfo_core::events::{Decision, FenceReason, Observation, PostgresIdentity};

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
