//! Observes and controls PostgreSQL from outside: connection strings, probes, control operations and processes. This module
//! makes no decisions. It reports what it observed, and an outcome that it could not observe is *unknown*, never "failed".

mod archive;
pub mod commit_guard;
mod connection;
mod conninfo;
mod control;
mod failover;
pub mod format;
pub mod guard;
pub mod included;
pub mod inventory;
pub mod pooler;
mod probing;
mod processes;
mod readiness;
pub mod rejoin;
mod replication;
mod session;
mod sessionless;
mod settings;
mod start;
mod start_failure;
mod switchover;
mod synchronous;
mod wal;

use pgfo_system::program::{command, stall};

pub use archive::commands::{Archive, Found, archived_history};
pub use archive::gap::ArchiveGap;
pub use archive::reader::{ArchiveReader, ArchivedSegment, Patience};
pub use command::{CommandEnd, CommandReport, OUTPUT_TAIL_BYTES, run_command};
pub use connection::answer::{
    Answer, PostmasterStart, ProbeOutcome, ReceiverStatus, SqlState, StartupWait, Step, WalReceiver,
};
pub use connection::link::allows_binding;
pub use connection::link::{
    Connector, Link, LinkError, NO_TIMEOUT_OPTIONS, NO_TIMEOUTS, Relay, ReplicationLink, ServerIdentity,
    StandIn, WalBatch,
};
pub use connection::outcome::{OperationError, Outcome};
pub use conninfo::protection::Protection;
pub use conninfo::{ConnInfo, ConnInfoError, Environment, Host, SslMode, VERIFYING, with_password};
pub use control::checkpoint::{Checkpoint, CheckpointError, checkpoint};
pub use control::pg_ctl::{ControlError, PgCtl, PgCtlCommands, START_LOG, STARTED_BY_PGFO};
pub use control::restart::{Run, current_run, has_lost_shared_memory, wal_position};
pub use control::shutdown::{Shutdown, ShutdownLimits};
pub use failover::before_adoption::{BeforeAdoption, before_adoption};
pub use failover::conflict::{Blockade, CONFLICT_GRACE};
pub use failover::follow::{DivergenceHint, FollowTarget, Followed};
pub use failover::freeze::{FreezeProof, Frozen, NO_SLOT, RETRY_INTERVAL};
pub use failover::obstacle::{Obstacle, obstacle_of};
pub use failover::promotion::{Promoted, Promotion, WORKER_GRACE};
pub use failover::replay::{ReplayState, ReplayWatch};
pub use failover::settings::{Setting, UpstreamSettings};
pub use format::auto_conf::write_raw_bytes;
pub use format::block_references::ChangedBlock;
pub use format::expand::{ExpandError, expand, shell_quote};
pub use format::host_specific::{
    SSL_FILE, SettingScope, UNSHARED_SETTINGS, is_secret_hba_option, is_secret_setting,
};
pub use format::setting_change::SettingChange;
pub use inventory::collations::{changed_collations, database_names};
pub use inventory::has_rule;
pub use probing::client_commit::{ClientCommit, commit_as_client};
pub use probing::clients::{Client, ClientLimits, ClientSessions, DatabaseUse, RoleAccess};
pub use probing::instance::{Instance, Sender};
pub use probing::logins::{Backend, Logins, have_logins_piled_up, terminate_abandoned_logins};
pub use probing::probe::{Probe, Prober};
pub use probing::service::{Proven, recovery_work, sending_work};
pub use processes::cpu_priority::renice_if_overloaded;
pub use processes::death_watch::{DeathWatch, Receiver};
pub use processes::leftovers::{EMPTY_SCANS_MIN, Sweep, confirm_gone, kill_leftovers};
pub use processes::process::{
    LiveProcess, Postmaster, PostmasterError, ScanError, lock_file_time, postmaster_pid, processes_in, scan,
};
pub use processes::remains::{Remains, unit_of};
pub use readiness::rejected_line;
pub use readiness::{
    ConfigurationFiles, InstanceReadiness, LOWERED_COMMIT, Needs, Quorum, ReadinessChecker, Refused, Stream,
    Streamed, clients_certificate, fixed_settings, full_disk, missing_tablespace, no_room,
    obstacles_to_quorum_commit, quorum, refused, refused_replication, servers_certificate, too_low,
    unarchived,
};
pub use rejoin::checkpoint_list::{CHECKPOINT_LIST, SeenCheckpoint};
pub use replication::failover_slots::{FailoverSlots, ListedSlot, SlotListing};
pub use replication::member_slots::{
    ServerSlots, SlotChange, SlotState, primary_slot_name, release_xmin, streamed_up_to, valid_slot_name,
};
pub use replication::outside;
pub use replication::receivers::BEHIND_BYTES_MAX;
pub use replication::removed_wal::removed_wal;

pub use replication::replay_progress::{OBSERVED_MAX, REPLAY_QUICK, ReplayProgress, replay_progress};
pub use replication::slot_sync::{AWAITED_SLOTS, AWAITS_STANDBY, SLOT_SYNC_MARKER, SlotReceiver, SlotSync};
pub use replication::standby_name::{Naming, receiver_name};
pub use replication::subscriptions::AsynchronousSubscription;
pub use session::Session;
pub use session::blocked::Measures;
pub use sessionless::{Sessionless, recovering_segment, terminate_waiting_logins};
pub use settings::editor::{EditError, SettingEditor, SettingReport, SettingState};
pub use settings::role_password::{NO_STATEMENT_LOG, accepts_login, set_role_password};
pub use start::check::{START_CHECK_MAX, check_next_start, check_start, check_start_with, setting_at_start};
pub use start::data_directory::{
    missing_start_of_recovery, remove_relation_caches, unfinished_exclusive_backup, unwritable,
};
pub use start::limits::{SUPERVISOR_SETTINGS, hold_limits};
pub use synchronous::commit_queue::{Awaited, CommitQueue};
pub use wal::first_segment::FirstSegment;

pub use control::stop_progress::{Pace, Stopping};
pub use format::version::{
    MAJOR_MAX, MAJOR_MIN, Unsupported, WAL_ENCRYPTION, checkpoint_before_shutdown, data_major, program_major,
};
pub use format::version_table::{Feature, VERSIONS, Version};
pub use format::wal_files::{history_name, parse_history, segment_name, timeline_of_file};
pub use processes::storage::probe_storage;
pub use rejoin::tablespaces::remove_old_links;
pub use start::errors::{ServerLog, start_error};
pub use start::options::{
    ALONE, NoConfigFile, StartOptions, has_no_settings, keep_last_start, restore_last_start,
    starts_without_settings,
};
pub use start_failure::{LogPlaces, StartFailure, start_failure};
pub use switchover::primary::{Primary, before_switchover};
pub use switchover::standby::{Limits, Prospects, prospects};
pub use switchover::transactions::OpenTransaction;
pub use switchover::unlogged::{Unlogged, unlogged};
pub use synchronous::{BLOCKED, MANAGED_SETTINGS, SyncMarker, SyncSession, Synchronized};
pub use wal::end::{end_of_wal, first_checksum, last_whole_record};
pub use wal::store::{
    Continuation, Histories, ImportStart, Joint, LocalWal, RecordScanner, Removal, SetAside, StoreError,
    TimelineSpan, WalDamage, WalFiles, WalImport, WalLayout,
};
pub use wal::timelines::{local_history, newer_timeline_in_wal, remove_unused_histories};

/// The deadline of a request that ends by another limit, such as its progress.
const UNBOUNDED: std::time::Duration = std::time::Duration::from_secs(7 * 24 * 3_600);
