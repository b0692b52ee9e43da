//! The voter's shape, for the model checker.

use super::Voter;
use crate::{Shape, request};

impl Voter {
    /// Adds the voter's state, without the view, to the shape.
    pub fn project(&self, s: &mut Shape<'_>) {
        let pending = self.pending.as_ref().map(|(from, v)| {
            (*from, v.kind, request(&v.ask), v.position, v.system_id, &v.roster, v.accepts_loss)
        });
        s.put("pending", pending);
        s.put("refused_freeze", self.refused_freeze);
        // The candidate is notified once, when the freeze that this process ordered is observed.
        let asked = self.view.voting.freeze.as_ref().filter(|f| self.freezing && f.outcome.is_none());
        s.put("freezing", asked.map(|f| (f.candidate, f.nonce)));
        let source = self.caught_up_from.filter(|_| self.catching_up);
        s.put("freezing", (self.freezing, self.frozen_in, self.catching_up, source));
        s.put("stopping", (self.stopping, self.flush_unknown, self.renewal_owed, self.guard_armed));
    }
}
