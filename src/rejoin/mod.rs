//! Makes a member whole again whose data went past the fork of the new primary: what is undone is saved and told, the data is
//! rewound or replaced, and the member's own configuration stays. Blocking, and without the daemon: whoever calls it has stopped
//! PostgreSQL, and starts it afterwards.
//!
//! `plan` looks and changes nothing, `run` does it. While data is worked on it lies in a room beside the data directory, which then
//! has no `PG_VERSION`: nobody can start it, and `standby.signal` stays where it is.

mod archive;
mod backup;
mod controldata;
mod copy;
mod discard;
mod divergence;
mod error;
mod gone_past;
mod histories;
mod kept;
mod logs;
mod loss;
mod mounts;
mod names;
mod plan;
mod prerequisites;
mod primary;
mod progress;
mod removed;
mod rewind;
mod room;
mod run;
mod saved;
mod settings;
mod settle;
mod state;
mod streaming;
mod timelines;
mod tools;
mod twin;

pub use copy::free_bytes;
pub use discard::count_loss;
pub use divergence::{Compared, DivergenceMark, compare_history};
pub use error::RejoinError;
pub use plan::{Looked, look};
pub use primary::{WalHeld, hold_wal, slot_name};
pub use run::{Done, run};
pub use settings::set as set_settings;
pub use state::{Lock, Standing, noted_in, standing, wait_for_end};
pub use streaming::await_streaming;
pub use timelines::close_archive_for_start;

use crate::events::loss::Limit;
use crate::postgres::Connector;
use std::path::PathBuf;

/// What may become of data that can't simply follow, and what stays of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowed {
    /// A new base backup, where a rewind is not possible.
    pub rebuild: bool,
    /// A copy of all old data stays, where there is room.
    pub keep_copy: bool,
    /// A new base backup is taken whatever the state of the data.
    pub always_rebuild: bool,
    /// How much may be discarded (R4); `None` if the operator ordered the rejoin.
    pub limit: Option<Limit>,
    /// Data that must not be discarded is copied, and then rewound. Otherwise the rejoin is refused.
    pub copy_protected: bool,
}

/// All that a rejoin needs to know.
#[derive(Clone, Debug)]
pub struct Job {
    /// The member that is made whole.
    pub member: String,
    pub data_dir: PathBuf,
    /// Where `pg_rewind` and the others are.
    pub bin_dir: PathBuf,
    /// Where it is noted how far it got; outside the data directory.
    pub state_dir: PathBuf,
    /// The PostgreSQL that is made whole, while it runs.
    pub local: Connector,
    /// The new primary's name.
    pub primary: String,
    pub primary_connector: Connector,
    /// Whose data a base backup copies; `None`: the primary's.
    pub source: Option<Connector>,
    /// What brings the copy instead, such as a restore of a backup; `%d` is the directory that it fills.
    pub copy_command: Option<String>,
    /// The control socket of the daemon that records the loss; `None` in a dry run.
    pub daemon: Option<PathBuf>,
    pub allowed: Allowed,
}
