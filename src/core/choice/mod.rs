//! The choice of the next primary, as pure functions of the collected evidence. The pre-vote, the candidacy, the voters and the
//! status share them. `proof` has the safety rule, `order` has the preferences, and `step` combines the two.

mod evidence;
mod history;
mod merit;
mod order;
mod proof;
mod step;
mod vote;

pub use evidence::{Attempt, Evidence, Step, WalCopy, YIELDS_MAX};
pub use history::{History, Relation};
pub use merit::{Merit, ReplayState};
pub use order::Criterion;
pub use step::{after_refusal, choose};
pub use vote::{Bid, Stake};
