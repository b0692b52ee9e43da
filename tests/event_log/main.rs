//! The event log: written, damaged, audited, and told.

mod checkpoints;
mod explain;
mod explain_bounds;
mod explain_clocks;
mod explain_old_primary;
mod explain_outage;
mod explain_planned;
mod explain_signs;
mod explain_tries;
mod explain_why_not;
mod golden_logs;
mod incident_export;
mod incidents;
mod log_append;
mod log_damage;
mod log_kill;
mod log_support;
mod replay_cli;
mod replay_sets;
mod replay_story;
mod replay_support;
mod replay_timeline;
mod retention;
mod stored_forms;
mod sweep;
mod what_if;
