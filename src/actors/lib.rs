//! The shells around the core. Each of the five named actors has a file here, and `event_loop` connects them. There is no failover
//! policy in this crate. Any condition about which member is promoted belongs in `pgfo_core`.

mod controller;
mod escalation_tracker;
mod event_loop;
mod heartbeat_prober;
mod peers;
mod pooler_drivers;
mod promoter;
mod readiness;
mod role_shell;
mod support;
mod voter;
mod watches;
mod witness;

pub use controller::archive_access::AdjustArchiveAccess;
pub use controller::config::{ControllerConfig, Starter};
pub use controller::identity::IdentityWatch;
pub use controller::operations::Notes;
pub use controller::planned_shutdown::PlannedShutdown;
pub use controller::poolers::{POOLER_FILE_REMEDY, Poolers};
pub use controller::receiver_password::{ReplaceReceiver, UsePassfile};
pub use controller::replay::record_measures;
pub use controller::shadow::not_promoted;
pub use controller::slots::StreamThroughSlot;
pub use controller::unguarded::GuardSeen;
pub use controller::wal_source::{PART_BYTES_MAX, StoredWal, WalFetcher};
pub use controller::{ControllerShared, GuardReached, Perform, PostgresController, ProbeLocal, Reconfigure};
pub use escalation_tracker::EscalationTracker;
pub use event_loop::clock::{Clock, ClockHandle, beat};
pub use event_loop::dispatcher::{DaemonOrder, EffectDispatcher};
pub use event_loop::records::{Delivery, DurableRecords, RecordStream};
pub use event_loop::sequencer::{GetLog, GetView, RecordLogger, Sequencer, SequencerConfig};
pub use event_loop::watchdog::Watchdog;
pub use heartbeat_prober::{ChangeTargets, HeartbeatProber, Massage, ProbeTargets, Retime, WatchPrimary};
pub use peers::orders::is_allowed_on_witness;
pub use peers::{Envelope, listen_to_peers};
pub use pgfo_core::instances::postgres_of;
pub use pooler_drivers::{PoolerDrivers, PoolersSeen};
pub use promoter::Promoter;
pub use readiness::{InstanceOf, ReadinessConfig, run_readiness_checks};
pub use role_shell::RoleAddress;
pub use support::emergency::{end_at_once, spawn_vital};
#[cfg(feature = "fault-injection")]
pub use support::injected::halt_if_requested;
#[cfg(not(feature = "fault-injection"))]
pub use support::not_injected::halt_if_requested;
pub use support::observer::{Observe, Observer};
pub use support::periodic::sleep_about;
pub use voter::Voter;
pub use watches::commits::{CommitWatch, CommitsWaiting};
pub use watches::held::Held;
pub use watches::postmaster::watch_postmaster;
pub use watches::receiver::ReceiverWatch;
pub use watches::service::ServiceLimits;
pub use watches::shared_failure::SHARED_FAILURE_MAX;
pub use watches::wal_rate::WalRate;
pub use witness::Witness;
