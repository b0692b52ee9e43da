//! The shape of a machine is the part of its state that affects its future behavior. Two machines with equal shapes, whose
//! instants are equally far in the future, always respond to the same observations in the same way. Numbers that only serve as
//! identifiers, evidence, and state that is no longer read are not part of the shape.
//!
//! The model checker treats all states of one shape as one state. No decision depends on the shape.

use crate::BootNanos;
use core::hash::{Hash, Hasher};
use pgfo_events::LeaseAsk;
use pgfo_events::prelude::*;

/// A shape under construction.
pub struct Shape<'a> {
    hasher: &'a mut dyn Hasher,
    instants: &'a mut Vec<BootNanos>,
    left_out: Option<&'a str>,
}

impl<'a> Shape<'a> {
    /// Begins a shape. Values go to the hasher, and every instant goes to the list, in a fixed order. One part can be left out
    /// on purpose, to test whether any check notices.
    pub fn new(
        hasher: &'a mut dyn Hasher,
        instants: &'a mut Vec<BootNanos>,
        left_out: Option<&'a str>,
    ) -> Self {
        Self { hasher, instants, left_out }
    }

    pub(crate) fn put(&mut self, part: &str, value: impl Hash) {
        if self.left_out != Some(part) {
            value.hash(&mut self.hasher);
        }
    }

    /// Adds an instant. All past instants are equivalent, so the instant is compared with the clock later.
    pub(crate) fn instant(&mut self, part: &str, at: BootNanos) {
        self.instants.push(if self.left_out == Some(part) { BootNanos(0) } else { at });
    }

    /// Adds an optional instant.
    pub(crate) fn maybe(&mut self, part: &str, at: Option<BootNanos>) {
        self.put(part, at.is_some());
        self.instant(part, at.unwrap_or_default());
    }
}

/// Returns the fields that distinguish the requests of one process, which makes only one request per term at a given moment.
/// The request numbers are only identifiers.
pub fn request(ask: &LeaseAsk) -> impl Hash + use<> {
    (ask.term, ask.process, ask.duration, ask.roster_number)
}
