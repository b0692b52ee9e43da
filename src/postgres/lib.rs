//! Observes and controls PostgreSQL from outside: connection strings, probes, control operations and processes. This module
//! makes no decisions. It reports what it observed, and an outcome that it could not observe is *unknown*, never "failed".

mod answer;
mod archive;
mod archive_commands;
mod archive_gap;
mod archive_reader;
mod auto_conf;
mod before_adoption;
mod certificates;
mod checkpoint;
mod checkpoint_list;
mod client_commit;
mod collations;
mod commit_queue;
mod conflict;
mod conninfo;
mod cpu_priority;
mod data_directory;
mod death_watch;
mod expand;
mod failover_slots;
mod first_segment;
mod follow;
pub mod format;
mod freeze;
pub mod guard;
mod host_specific;
mod instance;
pub mod inventory;
mod leftovers;
mod limits;
mod link;
mod listening;
mod member_slots;
mod obstacle;
mod outcome;
mod passwords;
mod pause;
mod pg_ctl;
pub mod pooler;
mod probe;
mod process;
mod promotion;
mod readiness;
mod receivers;
pub mod rejected_line;
pub mod rejoin;
mod remains;
mod removed_wal;
mod replay;
mod replay_delay;
mod replay_progress;
mod restart;
mod restore_tool;
mod role_password;
mod service;
mod session;
mod sessionless;
mod setting_change;
mod setting_editor;
mod settings;
mod shutdown;
mod slot_sync;
mod slots;
mod sql;
mod standby_name;
mod start_check;
mod start_errors;
mod start_options;
mod statements;
mod stop_progress;
mod storage;
mod switchover;
mod switchover_standby;
mod synchronous;
mod tablespaces;
mod targets;
mod timelines;
mod tls;
mod transactions;
mod unlogged;
mod version;
mod wal_end;
mod wal_store;

use pgfo_system::program::{command, stall};

pub use answer::{
    Answer, PostmasterStart, ProbeOutcome, ReceiverStatus, SqlState, StartupWait, Step, WalReceiver,
};
pub use archive_commands::{Archive, Found, archived_history};
pub use archive_gap::ArchiveGap;
pub use archive_reader::{ArchiveReader, ArchivedSegment, Patience};
pub use auto_conf::write_raw_bytes;
pub use before_adoption::{BeforeAdoption, before_adoption};
pub use checkpoint::{Checkpoint, checkpoint};
pub use checkpoint_list::{CHECKPOINT_LIST, SeenCheckpoint};
pub use client_commit::{ClientCommit, commit_as_client};
pub use collations::{changed_collations, database_names};
pub use command::{CommandEnd, CommandReport, OUTPUT_TAIL_BYTES, run_command};
pub use commit_queue::{Awaited, CommitQueue};
pub use conflict::CONFLICT_GRACE;
pub use conninfo::{ConnInfo, ConnInfoError, Environment, Host, SslMode, with_password};
pub use cpu_priority::renice_if_overloaded;
pub use death_watch::{DeathWatch, Receiver};
pub use expand::{ExpandError, expand, shell_quote};
pub use failover_slots::{FailoverSlots, ListedSlot, SlotListing};
pub use first_segment::FirstSegment;
pub use follow::{DivergenceHint, FollowTarget, Followed};
pub use freeze::{FreezeProof, Frozen, NO_SLOT, RETRY_INTERVAL};
pub use host_specific::{SettingScope, UNSHARED_SETTINGS, is_secret_hba_option, is_secret_setting};
pub use instance::{Instance, Sender};
pub use leftovers::{EMPTY_SCANS_MIN, Sweep, confirm_gone, kill_leftovers};
pub use limits::SUPERVISOR_SETTINGS;
pub use link::{
    Connector, Link, LinkError, NO_TIMEOUT_OPTIONS, NO_TIMEOUTS, Relay, ReplicationLink, ServerIdentity,
    WalBatch,
};
pub use member_slots::{
    ServerSlots, SlotChange, SlotState, primary_slot_name, release_xmin, streamed_up_to, valid_slot_name,
};
pub use obstacle::{Obstacle, obstacle_of};
pub use outcome::{OperationError, Outcome};
pub use pg_ctl::{ControlError, PgCtl, PgCtlCommands, START_LOG, STARTED_BY_PGFO, StopMode};
pub use probe::{Probe, Prober};
pub use process::{
    LiveProcess, Postmaster, PostmasterError, ProcessState, ScanError, lock_file_time, postmaster_pid,
    processes_in, scan,
};
pub use promotion::{Promoted, Promotion, WORKER_GRACE};
pub use readiness::{
    ConfigurationFiles, InstanceReadiness, Needs, Quorum, ReadinessChecker, Refused, Stream, Streamed,
    clients_certificate, fixed_settings, no_room, quorum, refused, refused_replication, servers_certificate,
    too_low, unarchived,
};
pub use receivers::BEHIND_BYTES_MAX;
pub use remains::{Remains, unit_of};
pub use removed_wal::removed_wal;
pub use replay::{ReplayState, ReplayWatch};
pub use replay_delay::replay_delay;
pub use replay_progress::{OBSERVED_MAX, REPLAY_QUICK, ReplayProgress, replay_progress};
pub use restart::{Run, current_run, has_lost_shared_memory, wal_position};
pub use role_password::{NO_STATEMENT_LOG, accepts_login, set_role_password};
pub use service::{Proven, recovery_work, sending_work};
pub use session::Session;
pub use sessionless::{Sessionless, recovering_segment, terminate_waiting_logins};
pub use setting_change::SettingChange;
pub use setting_editor::{EditError, SettingEditor, SettingReport, SettingState};
pub use settings::{Setting, UpstreamSettings};
pub use shutdown::{Shutdown, ShutdownLimits};
pub use slot_sync::{AWAITED_SLOTS, AWAITS_STANDBY, SlotReceiver, SlotSync};
pub use standby_name::{Naming, receiver_name};
pub use start_check::{START_CHECK_MAX, check_next_start, check_start, check_start_with, setting_at_start};

pub use start_errors::{ServerLog, start_error};
pub use start_options::{
    ALONE, NoConfigFile, StartOptions, has_no_settings, keep_last_start, restore_last_start,
    starts_without_settings,
};
pub use stop_progress::{Pace, Stopping};
pub use storage::probe_storage;
pub use switchover::{Primary, before_switchover};
pub use switchover_standby::{Limits, Prospects, prospects};
pub use synchronous::{BLOCKED, MANAGED_SETTINGS, SyncMarker, SyncSession, Synchronized};
pub use tablespaces::remove_old_links;
pub use timelines::{
    history_name, local_history, newer_timeline_in_wal, parse_history, remove_unused_histories, segment_name,
};
pub use transactions::OpenTransaction;
pub use unlogged::{Unlogged, unlogged};
pub use version::{MAJOR_MIN, MAJOR_TESTED, checkpoint_before_shutdown, program_major};
pub use wal_end::{end_of_wal, first_checksum, last_whole_record};
pub use wal_store::{
    Continuation, Histories, ImportStart, Joint, LocalWal, RecordScanner, Removal, SetAside, StoreError,
    TimelineSpan, WalDamage, WalFiles, WalImport, WalLayout,
};

/// The deadline of a request that ends by another limit, such as its progress.
const UNBOUNDED: std::time::Duration = std::time::Duration::from_secs(7 * 24 * 3_600);
