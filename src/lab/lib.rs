//! The laboratory: simulates and measures failovers. Code that runs on a member must not depend on this module.

#![allow(clippy::disallowed_methods, reason = "the laboratory runs programs only for its temporary clusters")]

pub mod commands;
mod ordered_parallel;
pub mod scenario_check;
pub mod testbed;
pub mod what_if;
