//! Maintenance, the schedule and the return to a primary. The primary's daemon checks each change and runs each job, as an ordinary
//! command. The election knows only which members are in maintenance.

mod changes;
mod due;
mod planner;
mod store;

pub(crate) use planner::Planner;
pub(crate) use store::PlanStore;
