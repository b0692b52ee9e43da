//! A member that does not see its PostgreSQL, or looks for it in the wrong place, neither leads nor speaks for it (I1, I2).

use crate::simulate_support;

use pgfo_simulator::{Fault, HostEvent, Scenario};
use simulate_support::*;

/// A standby that would come first, of which its daemon sees no process.
#[test]
fn who_can_not_see_its_postgres_is_not_elected() {
    let faults = vec![
        (12_000, Fault::OutOfSight { member: B, alone: true, for_ms: 60_000 }),
        (20_000, Fault::KillHost { member: A, for_ms: 30_000 }),
    ];
    let members = vec![data(), priority(150), priority(50)];
    play(&scenario(members, faults), |o, _| {
        once_within(o, &when!(o, C, HostEvent::Promoted), 20_000.0, 12_000.0);
        never!(o, B, HostEvent::Promoted);
    });
}

/// Its lease ends, since it could not fence; but it only hangs, and two would write if another were elected.
#[test]
fn no_member_is_elected_beside_a_primary_that_its_daemon_can_not_see() {
    let faults = vec![
        (15_000, Fault::OutOfSight { member: A, alone: true, for_ms: 55_000 }),
        (30_000, Fault::FreezePostgres { member: A, for_ms: 20_000 }),
    ];
    play(&scenario(three(), faults), |o, world| {
        never!(o, HostEvent::Promoted);
        assert_eq!(writers(world), [A], "it is shown at last, and leads again\n{}", tail(o));
    });
}

/// The data directory of before an upgrade: the daemon fences its PostgreSQL where that works.
#[test]
fn a_primary_in_another_directory_is_fenced_there() {
    let faults = vec![(15_000, Fault::WrongDirectory { member: A, alone: true, for_ms: 60_000 })];
    play(&scenario(three(), faults), |o, world| {
        assert_eq!(when!(o, HostEvent::Promoted).len(), 1, "{}", tail(o));
        assert_ne!(writers(world), [A]);
    });
}

/// As the units have it: PostgreSQL ends with its guard, and comes back as a standby.
#[test]
fn with_its_guard_it_comes_back_and_another_has_taken_over() {
    for wrong in [false, true] {
        let (member, alone, for_ms) = (A, false, 40_000);
        let fault = match wrong {
            true => Fault::WrongDirectory { member, alone, for_ms },
            false => Fault::OutOfSight { member, alone, for_ms },
        };
        let s = scenario(three(), vec![(20_000, fault)]);
        play(&Scenario { rebuild_ms: Some(15_000), ..s }, |_, world| assert_eq!(writers(world).len(), 1));
    }
}
