//! Tests with clusters of real PostgreSQL instances and real daemons.

mod cascade;
mod check;
mod clients;
mod commands;
mod comparison;
mod components;
mod config_sync;
mod copies;
#[cfg(feature = "fault-injection")]
mod daemon_killed;
mod daemon_restart;
mod demo_acts;
mod demo_cluster;
mod endurance;
mod explain_causes;
mod failover;
mod failover_choice;
mod failover_frozen;
mod forced_adoption;
mod histories;
mod hooks;
mod identity;
mod log_lost;
mod member_slots;
mod membership;
mod no_failover;
mod no_promotion;
mod not_serving;
mod old_primary;
mod operator_cli;
mod partition;
mod pause;
mod pgbouncer;
mod planned_work;
mod postgres_versions;
mod readiness;
mod receiver_end;
mod rejoin;
mod rejoin_layouts;
mod rejoin_loss;
mod rejoin_marks;
mod reload;
mod restart;
#[cfg(feature = "fault-injection")]
mod role_panics;
mod rolling_upgrade;
mod rotation;
mod secrets;
mod set_settings;
mod shadow;
mod stale_standby;
#[cfg(feature = "fault-injection")]
mod status_hangs;
mod support;
mod switchover;
mod vip;
