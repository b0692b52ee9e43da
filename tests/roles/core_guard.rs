//! What the guard's machine hands on: to the next guard, to whoever fences, and to whoever watches (L6, L7).

use pgfo_core::Nanos;
use pgfo_events::{Incarnation, Term};
use pgfo_guard::facts::{Action, Asker, ClientId, Input};
use pgfo_guard::protocol::{Request, RequestNumber};
use pgfo_guard::state::{Held, Machine};
use pgfo_replay::BootNanos;

const RESERVE: Nanos = Nanos::from_millis(500);
const ASKER: Asker = Asker { client: ClientId(7), number: RequestNumber(1) };

fn step(guard: &mut Machine, now: BootNanos, input: Input) -> Vec<Action> {
    let mut out = Vec::new();
    guard.step(now, input, &mut out);
    out
}

/// A guard may be killed before it has done anything about what the last one left.
#[test]
fn a_fence_that_was_left_is_left_to_the_next_guard_again() {
    for fences in [true, false] {
        let left =
            Held { term: Term(3), incarnation: Incarnation(1), deadline: BootNanos(9_000_000_000), fences };
        let mut guard = Machine::new(RESERVE);
        guard.inherit(left);
        assert_eq!(guard.held(), Some(left));
    }
}

/// Nobody counts on its end: PostgreSQL may take as long as a lease leaves it.
#[test]
fn a_fence_without_a_lease_gives_postgresql_its_grace() {
    let now = BootNanos(1_000_000_000);
    let asked = Input::Asked(ASKER, Request::Fence { why: "the operator".to_owned() });
    let said = step(&mut Machine::new(RESERVE), now, asked);
    let by = said.iter().find_map(|a| if let Action::Fence { by, .. } = a { Some(*by) } else { None });
    assert_eq!(by, Some(Some(now.plus_nanos(RESERVE.0))), "{said:?}");
}

#[test]
fn a_watcher_is_sent_what_is_seen() {
    let mut guard = Machine::new(RESERVE);
    let now = BootNanos(1);
    let hello = Request::Hello { incarnation: Incarnation(1) };
    assert!(step(&mut guard, now, Input::Asked(ASKER, hello)).contains(&Action::Subscribe(ASKER.client)));
    assert!(
        step(&mut guard, now, Input::Asked(ASKER, Request::Watch)).contains(&Action::Subscribe(ASKER.client))
    );
    assert_eq!(guard.status(now).sealed, None);
    step(&mut guard, now, Input::DataDirChecked { sealed: Some(true), postmaster: None });
    assert_eq!(guard.status(now).sealed, Some(true));
}
