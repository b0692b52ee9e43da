//! The shells around the core: the sequencer, the roles as supervised actors, and the I/O actors. There is no failover policy
//! here. Any condition about which member is promoted belongs in `pgfo_core`.

mod abandoned_instance;
mod answer;
mod appender;
mod checkpoint_watch;
mod clock;
mod commit_watch;
mod complaint;
mod complete_records;
mod controller;
mod deleted_directory;
mod dispatcher;
mod emergency;
mod held;
#[cfg(feature = "fault-injection")]
mod injected;
#[cfg(not(feature = "fault-injection"))]
mod not_injected;
mod observer;
mod orders;
mod peers;
mod periodic;
mod planned_shutdown;
mod pooler_drivers;
mod poolers;
mod postmaster;
mod prober;
mod readiness;
mod receiver;
mod records;
mod removed;
mod role_shell;
mod sequencer;
mod service;
mod sessionless;
mod sessions;
mod storage;
mod unidentified;
mod wal_rate;
mod watchdog;

pub use clock::{Clock, ClockHandle, beat};
pub use commit_watch::{CommitWatch, CommitsWaiting};
pub use controller::archive_access::AdjustArchiveAccess;
pub use controller::config::{ControllerConfig, Starter};
pub use controller::identity::IdentityWatch;
pub use controller::operations::Notes;
pub use controller::receiver_password::UsePassfile;
pub use controller::shadow::not_promoted;
pub use controller::slots::StreamThroughSlot;
pub use controller::unguarded::GuardSeen;
pub use controller::wal_source::{PART_BYTES_MAX, StoredWal, WalFetcher};
pub use controller::{ControllerShared, GuardReached, Perform, PostgresController, Reconfigure};
pub use dispatcher::{DaemonOrder, EffectDispatcher};
pub use emergency::{end_at_once, spawn_vital};
pub use held::Held;
#[cfg(feature = "fault-injection")]
pub use injected::halt_if_requested;
#[cfg(not(feature = "fault-injection"))]
pub use not_injected::halt_if_requested;
pub use observer::{Observe, Observer};
pub use orders::is_allowed_on_witness;
pub use peers::{Envelope, listen_to_peers};
pub use periodic::sleep_about;
pub use pgfo_core::instances::postgres_of;
pub use planned_shutdown::PlannedShutdown;
pub use pooler_drivers::{PoolerDrivers, PoolersSeen};
pub use poolers::{POOLER_FILE_REMEDY, Poolers};
pub use postmaster::watch_postmaster;
pub use prober::{ChangeTargets, HeartbeatProber, Massage, ProbeTargets, Retime, WatchPrimary};
pub use readiness::{InstanceOf, ReadinessConfig, run_readiness_checks};
pub use receiver::ReceiverWatch;
pub use records::{Delivery, DurableRecords, RecordStream};
pub use role_shell::{Answer, Deliver, Ping, Rebuild, RoleShell};
pub use sequencer::{GetLog, GetView, RecordLogger, Sequencer, SequencerConfig};
pub use service::ServiceLimits;
pub use wal_rate::WalRate;
pub use watchdog::Watchdog;
