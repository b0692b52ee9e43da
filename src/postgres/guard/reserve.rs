//! Changes the time that a running guard reserves for a fence (L7). The guard outlives a change of the timing preset, and the
//! reserve of one preset does not fit the lease of another.

use super::protocol::RequestNumber;
use super::state::Machine;
use pgfo_replay::{BootNanos, Nanos};
use serde::{Deserialize, Serialize};

/// The frame that sets the reserve. A guard of an earlier release closes the connection when it receives one.
#[derive(Serialize, Deserialize)]
pub(super) struct ReserveFrame {
    pub(super) number: RequestNumber,
    /// Takes the place of a request's variant, and is never a valid one.
    marker: u32,
    reserve: Nanos,
}

impl ReserveFrame {
    pub(super) const fn new(number: RequestNumber, reserve: Nanos) -> Self {
        Self { number, marker: u32::MAX, reserve }
    }

    /// Returns the reserve, unless the frame is of another kind.
    pub(super) fn reserve(&self) -> Option<Nanos> {
        (self.marker == u32::MAX && self.reserve.0 > 0).then_some(self.reserve)
    }
}

/// The reserve in use, and the one that the daemon has asked for.
pub(super) struct Reserve {
    current: Nanos,
    pub(super) wanted: Nanos,
}

impl Reserve {
    pub(super) const fn new(reserve: Nanos) -> Self {
        Self { current: reserve, wanted: reserve }
    }

    /// Gives `machine` the wanted reserve, and returns that reserve if it has changed. A longer reserve waits for a deadline that
    /// leaves room for it, because it would otherwise fence a healthy primary.
    pub(super) fn apply(&mut self, machine: &mut Machine, now: BootNanos) -> Option<Nanos> {
        if self.wanted == self.current {
            return None;
        }
        let room = self.wanted.0.saturating_add(self.wanted.0 / 2);
        let is_near =
            machine.status(now).deadline().is_some_and(|deadline| deadline.nanos_since(now) <= room);
        if self.wanted > self.current && is_near {
            return None;
        }
        machine.set_reserve(self.wanted);
        self.current = self.wanted;
        Some(self.current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guard::facts::{Asker, ClientId, Input};
    use crate::guard::frame;
    use crate::guard::protocol::{ClientFrame, Request};
    use pgfo_events::{Incarnation, Term};

    const fn at(millis: u64) -> BootNanos {
        BootNanos(millis * 1_000_000)
    }

    #[test]
    fn a_longer_reserve_waits_for_the_longer_lease() {
        let (short, long, incarnation) = (Nanos::from_millis(100), Nanos::from_millis(500), Incarnation(7));
        let (mut machine, mut reserve) = (Machine::new(short), Reserve::new(short));
        let daemon = Asker { client: ClientId(1), number: RequestNumber(1) };
        let ask = |machine: &mut Machine, request| {
            machine.step(at(0), Input::Asked(daemon, request), &mut Vec::new())
        };
        let arm = |millis| Request::Arm { term: Term(1), deadline: at(millis), incarnation };
        ask(&mut machine, Request::Hello { incarnation });
        ask(&mut machine, arm(686));
        reserve.wanted = long;
        assert_eq!((reserve.apply(&mut machine, at(0)), machine.wake_at()), (None, Some(at(586))));
        ask(&mut machine, arm(3_920));
        assert_eq!((reserve.apply(&mut machine, at(0)), machine.wake_at()), (Some(long), Some(at(3_420))));
        reserve.wanted = short;
        assert_eq!(reserve.apply(&mut machine, at(0)), Some(short));
        ask(&mut machine, arm(4_000));
        assert_eq!(machine.wake_at(), Some(at(3_900)), "the daemon is still registered");
    }

    #[test]
    fn a_fenced_guard_takes_the_reserve_and_keeps_its_ended_term() {
        let (short, long, incarnation) = (Nanos::from_millis(100), Nanos::from_millis(1_000), Incarnation(7));
        let (mut machine, mut reserve) = (Machine::new(long), Reserve::new(long));
        let daemon = Asker { client: ClientId(1), number: RequestNumber(1) };
        let arm = Request::Arm { term: Term(3), deadline: at(9_800), incarnation };
        for request in [Request::Hello { incarnation }, arm] {
            machine.step(at(0), Input::Asked(daemon, request), &mut Vec::new());
        }
        machine.step(at(9_000), Input::Instant, &mut Vec::new());
        reserve.wanted = short;
        assert_eq!(reserve.apply(&mut machine, at(9_000)), Some(short));
        assert_eq!(machine.status(at(9_000)).ended, Term(3));
    }

    #[test]
    fn the_frame_is_no_request_and_is_stable() {
        let mut bytes = Vec::new();
        frame::encode(&ReserveFrame::new(RequestNumber(1), Nanos(2)), &mut bytes).unwrap();
        assert_eq!(bytes, [20, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 255, 255, 255, 255, 2, 0, 0, 0, 0, 0, 0, 0]);
        assert!(frame::take::<ClientFrame>(&mut bytes).is_err());
        assert_eq!(frame::take::<ReserveFrame>(&mut bytes).unwrap().unwrap().reserve(), Some(Nanos(2)));
    }
}
