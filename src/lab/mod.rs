//! The laboratory: rehearses and measures failovers. Nothing that a member runs may need it.

pub mod commands;
mod in_order;
pub mod scenario_check;
pub mod testbed;
pub mod what_if;
