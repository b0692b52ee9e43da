//! Checkpoints, incident files, the index and retention for the event log.
//!
//! This module owns the state that a checkpoint holds, recovery from a checkpoint, the detection of incidents, their files, and
//! the thread that does this work alongside the daemon's loop. It makes no failover decisions, and must never change the state
//! that a fold of the whole log would recover.

mod cut;
mod expiry;
mod incident;
mod indexer;
mod keeper;
mod quiet;
mod recover;
mod state;
mod watcher;

pub use cut::{CutError, Span, cut, windows};
pub use expiry::{IncidentLimits, Limits, RetainError, STORE_SHARE, cut_point, retain};
pub use incident::{INCIDENTS_DIR, IncidentFile, IncidentName, bound, list, write};
pub use indexer::Indexer;
pub use keeper::{Keeper, KeeperConfig};
pub use quiet::{QUIET_DIR, QuietPeriod, open_after, quiet_periods};
pub use recover::{Recovered, Unrecoverable, fold_all, open_log, recover, states_at};
pub use state::{LAYOUT, LogPoint, open_state, seal_state};
pub use watcher::{IncidentWatcher, LEAD_NANOS, SETTLE_NANOS, Window};
