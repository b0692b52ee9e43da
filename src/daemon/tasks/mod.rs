//! The background loops of the daemon.

mod archive_dismissal;
pub(super) mod archive_gap;
mod archive_proof;
pub(super) mod collations;
pub(super) mod cpu_priority;
pub(super) mod disk;
pub(super) mod failover_slots;
pub(super) mod guard;
pub(super) mod health_checks;
pub(super) mod history;
pub(super) mod http;
pub(super) mod leave;
pub(super) mod member_slots;
pub(super) mod own_settings;
pub(super) mod places;
pub(super) mod rejoin;
pub(super) mod shadow;
pub(super) mod slot_sync;
pub(super) mod stall_history;
pub(super) mod standby_settings;
pub(super) mod start_checks;
pub(crate) mod upgrade;
pub(super) mod vip;
pub(super) mod vip_clients;
