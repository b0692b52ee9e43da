//! Rejoins a member whose data has diverged from the new primary. The discarded changes are saved and reported, the data is
//! rewound or replaced, and the member's own configuration is preserved. The code is blocking and runs outside the daemon. The
//! caller stops PostgreSQL first, and starts it afterwards.
//!
//! `plan` examines the data without changing anything, and `run` carries out the plan. During the work, the data is in a work
//! area (`Room`) next to the data directory. The data directory then has no `PG_VERSION`, so PostgreSQL cannot be started in
//! it, and `standby.signal` stays in place.

mod alias;
mod archive;
mod backup;
mod backup_proof;
pub(crate) mod checkpoint_list;
mod comparison;
mod consistency;
mod control_edit;
mod controldata;
mod copy;
mod coverage;
mod database_copies;
mod discard;
mod divergence;
mod error;
mod held_wal;
mod histories;
mod kept;
mod logs;
mod loss;
mod mounts;
mod names;
mod own;
mod page_lsns;
mod places;
mod plan;
mod prerequisites;
mod primary;
mod progress;
mod redundant;
mod removed;
mod rewind;
mod room;
mod run;
mod saved;
mod settings;
mod settle;
mod source;
mod staging;
mod state;
mod stop_wal;
mod streaming;
pub(crate) mod tablespaces;
mod thin;
mod timeline_identity;
mod timeline_starts;
mod timelines;
mod tools;
mod unused;

pub use archive::{own_restore_command, own_setting};
pub use backup::{COPY_LABEL, COPY_RATES};
pub use copy::free_bytes;
pub use database_copies::{database_changes, replayed_copy};
pub use discard::count_loss;
pub use divergence::{Compared, DivergenceMark, compare_history};
pub use error::RejoinError;
pub use held_wal::{WalHeld, hold_wal};
pub use loss::ends_with_shutdown;
pub use places::{forget_wal_place, has_tablespaces, record_places};
pub use plan::{Inspection, inspect};
pub use primary::slot_name;
pub use room::is_data;
pub use run::{Done, run};
pub use settings::set as set_settings;
pub use settle::PrivateInstance;
pub use staging::{Phase, Private, Staging, lack_of_room};
pub use state::{Lock, RejoinState, StartLock, Takeover, noted_in, rejoin_state, wait_for_end};
pub use stop_wal::keeping_wal;
pub use streaming::{StreamingLimit, await_streaming};
pub use timelines::close_archive_for_start;
pub use unused::set_aside_unused;

use crate::Connector;
use pgfo_events::loss::Limit;
use pgfo_replay::Nanos;
use std::path::{Path, PathBuf};

/// The actions that are allowed on data that cannot simply follow the primary, and what is kept of that data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowed {
    /// Take a new base backup if a rewind is not possible, even without a verdict about the old data (R4).
    pub rebuild: bool,
    /// Keep a copy of all old data if there is enough space.
    pub keep_copy: bool,
    /// Take a new base backup regardless of the state of the data.
    pub always_rebuild: bool,
    /// The maximum amount that may be discarded (R4), or `None` if the operator requested the rejoin.
    pub limit: Option<Limit>,
    /// Copy data that must not be discarded, and then rewind it. If this is false, the rejoin is refused instead.
    pub copy_protected: bool,
    /// The primary's data differs, so its WAL shows no copy of old data to be redundant (R8).
    pub doubts_primary: bool,
}

impl Allowed {
    /// Returns whether a base backup may replace data that cannot be rewound. An automatic rejoin always may, because the old data is kept.
    const fn may_rebuild(self) -> bool {
        self.rebuild || self.limit.is_some()
    }
}

/// The inputs of a rejoin.
#[derive(Clone, Debug)]
pub struct Job {
    /// The member that rejoins.
    pub member: String,
    pub data_dir: PathBuf,
    /// The directory that contains `pg_rewind` and the other programs.
    pub bin_dir: PathBuf,
    /// The directory in which the progress is recorded. It is outside the data directory.
    pub state_dir: PathBuf,
    /// Connects to the rejoining PostgreSQL instance while it is running.
    pub local: Connector,
    /// The new primary's name.
    pub primary: String,
    pub primary_connector: Connector,
    /// The server that a base backup copies, or `None` for the primary.
    pub source: Option<Connector>,
    /// A command that creates the copy instead, for example by restoring a backup. `%d` is the directory to fill.
    pub copy_command: Option<String>,
    /// The limit on the bytes per second of `pg_basebackup`.
    pub copy_rate_max: Option<u64>,
    /// The control socket of the daemon that records the loss, or `None` in a dry run.
    pub daemon: Option<PathBuf>,
    pub allowed: Allowed,
    /// A start of PostgreSQL within this time before the last diverged commit may have been manual (R4).
    pub start_margin: Nanos,
    /// The major version that an upgrade has replaced, and whose files it has not removed yet.
    pub replaced_major: Option<u32>,
}

impl Job {
    /// Returns the same job for examining data that has been moved into the work area.
    fn with_data_in(&self, dir: &Path) -> Self {
        Self { data_dir: dir.to_path_buf(), ..self.clone() }
    }
}
