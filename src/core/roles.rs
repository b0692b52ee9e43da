//! The four roles of a member, assembled in delivery order.

use crate::{MemberView, States};
use pgfo_events::prelude::*;
use pgfo_events::{Deadline, Event, Record, Settings};
use pgfo_replay::{Ensemble, Machine};

/// A role as the loop sees it.
pub type Role = dyn Machine<Event = Event, Deadline = Deadline> + Send;

/// A role with a view. Views that were folded from the same records are equal. So a caller that steps all roles of a member
/// together may fold one view and lend it to each role in turn: put the view into the slot, evolve the role's own state,
/// decide, and take the view back.
pub trait ViewRole: Machine<Event = Event, Deadline = Deadline> {
    /// Returns where the role keeps its view.
    fn view_slot(&mut self) -> &mut Box<MemberView>;

    /// Folds a record into the role's own state. The view must already contain the record.
    fn evolve_own(&mut self, record: &Record);
}

/// Creates all roles of a member with an empty log.
pub fn roles(settings: &Settings) -> Ensemble<Role> {
    States::new(settings).roles()
}
