//! Stores payloads that are too large to be moved with every event in the queue. A payload is stored once, and the event
//! carries its index. This module performs no events.

use pgfo_events::{Event, Observation, ProbeFailure, ProbeReport};

/// The index of a stored payload. The code that handles or drops the event must take the payload exactly once.
#[derive(Debug)]
#[must_use = "a stored payload occupies memory until it is taken"]
pub struct Parcel(usize);

/// A payload that can be stored. It is moved in one piece, whereas a value whose variant is inspected on the way, such as an
/// `Option`, is moved in several pieces.
pub(super) trait Load {
    /// The placeholder in an empty slot.
    const NOTHING: Self;
}

impl Load for Event {
    const NOTHING: Self = Self::Observed(Observation::ReceiverEnded);
}

impl Load for ProbeReport {
    const NOTHING: Self = Self::Failed(ProbeFailure::Refused);
}

/// The stored payloads.
pub(super) struct Parcels<T> {
    slots: Vec<T>,
    free: Vec<usize>,
}

impl<T> Default for Parcels<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), free: Vec::new() }
    }
}

impl<T: Load> Parcels<T> {
    /// Stores a payload.
    #[inline(always)]
    pub(super) fn put(&mut self, thing: T) -> Parcel {
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None => {
                self.slots.push(T::NOTHING);
                self.slots.len() - 1
            }
        };
        // The slot contains the placeholder, which need not be dropped.
        std::mem::forget(std::mem::replace(&mut self.slots[slot], thing));
        Parcel(slot)
    }

    #[inline(always)]
    pub(super) fn take(&mut self, parcel: Parcel) -> T {
        self.free.push(parcel.0);
        std::mem::replace(&mut self.slots[parcel.0], T::NOTHING)
    }
}
