//! Reads logs, matches their messages, aligns their clocks and finds the incidents in them. The commands print the results.
//! This module itself prints only the progress of reading.

mod audit;
pub mod escapes;
pub mod incidents;
pub mod live;
mod merge;
mod moment;
mod parts;
mod past;
mod progress;
mod read;
mod senders;
pub mod sets;
mod skim;

pub use audit::{
    Audit, AuditOptions, DIVERGENCES_KEPT_MAX, Deviation, Receipt, Skipped, StoryLine, Underived, Verdict,
    audit_reader, audit_with,
};
pub use merge::{Timeline, TimelineEntry, merge};
pub use moment::time;
pub use moment::{Bound, Moment, span};
pub use parts::{Part, part, parted};
pub use past::Mixed;
pub use past::{in_order, key, same_past};
pub use read::Log;
pub use read::{Seen, audit_path};
pub use senders::{Missing, Senders, Sent, missing};
pub use skim::excerpt;
