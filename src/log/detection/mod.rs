//! Determines what a record shows about a failover, when an incident begins, which incident a record belongs to, and how an
//! incident ends. Both the daemon, which saves incidents, and the commands that analyze logs use this module.

mod actions;
mod detector;
mod inferred;
mod reading;
mod routine;

pub use actions::{MemberAction, What};
pub use detector::{Case, Detector, Outcome};
pub use reading::{Reading, Shown, is_drawn_on};
pub use routine::{CLOCK_STEP_NANOS, Routine};
