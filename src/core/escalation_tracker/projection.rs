//! The escalation tracker's shape, for the model checker.

use super::EscalationTracker;
use crate::Shape;

impl EscalationTracker {
    /// Adds the tracker's state, without the view, to the shape.
    pub fn project(&self, s: &mut Shape<'_>) {
        s.put("escalation", self.escalation.map(|e| (e.ordered, e.failed, e.discounted)));
        s.maybe("escalation", self.escalation.map(|e| e.next_at));
        s.maybe("escalation", self.sign_since.map(|since| self.sign_ends(since)));
        s.put("escalation", self.confirmed_started);
    }
}
