//! Replication slots, the names of standbys, and how far each receiver has come.

pub(crate) mod failover_slots;
pub(crate) mod member_slots;
pub mod outside;
pub(crate) mod receivers;
pub(crate) mod removed_wal;
pub(crate) mod replay_delay;
pub(crate) mod replay_progress;
pub(crate) mod slot_sync;
pub(crate) mod slots;
pub(crate) mod standby_name;
pub(crate) mod subscriptions;
