//! The four roles of a member, put together in the order of delivery.

use crate::core::{MemberView, States};
use crate::events::{Deadline, Event, Record, Settings};
use crate::prelude::*;
use pgfo_replay::{Ensemble, Machine};

/// Revision of the deciding code: bumped whenever `decide` changes its meaning for any input.
pub const CORE_REVISION: u32 = 6;

/// A role as the loop sees it.
pub type Role = dyn Machine<Event = Event, Deadline = Deadline> + Send;

/// A role with a view. Copies that were folded from the same records are equal, so whoever steps all roles of a
/// member together may fold one view and lend it to each in turn: put it into the slot, evolve what is the role's
/// own, decide, take it back.
pub trait ViewRole: Machine<Event = Event, Deadline = Deadline> {
    /// Returns where the role keeps its view.
    fn view_slot(&mut self) -> &mut Box<MemberView>;

    /// Folds a record that is in the view already into what is the role's own.
    fn evolve_own(&mut self, record: &Record);
}

/// Makes all roles of a member without history.
pub fn roles(settings: &Settings) -> Ensemble<Role> {
    States::new(settings).roles()
}
