//! Facts that observations, decisions and messages share.
//!
//! Every enum and struct here is part of the log's format, so new variants must be added at the end.

mod adoptions;
mod fences;
mod history;
mod members;
mod outcomes;
mod pauses;
mod poolers;
mod processes;
mod restarts;
mod sights;
mod standing;
mod switchovers;

pub use adoptions::{DataChange, NoAdoption};
pub use fences::{FenceDate, FenceOutcome, FenceReason};
pub use history::{Announcement, HistoryCheck, Lineage, Position};
pub use members::{ListedMember, ListedRoster, MemberList};
pub use outcomes::{
    CommandRun, FollowOutcome, FreezeOutcome, Frozen, PromotionOutcome, RejoinEnd, StartOutcome,
};
pub use pauses::{PauseId, PauseWish, PlannedPause};
pub use poolers::{PoolerDeed, PoolerReport};
pub use processes::{FlushedMark, LeaseAsk, ProcessIdentity, Roster};
pub use restarts::{RestartNotice, StartCheck};
pub use sights::{
    Answer, PostgresIdentity, ProbeFailure, ProbeKind, ProbeReport, Service, SignOfLife, Verdict,
};
pub use standing::{Ability, Refusal, Unelectable};
pub use switchovers::{NoSwitchover, Switchover, SwitchoverFailure, WentOn};
