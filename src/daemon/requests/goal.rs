//! The state that a command is to reach. Each command's module prepares a goal, and compares it with the view.

use crate::health::instances::is_primary;
use pgfo_api::requests::{Done, Outcome, Primary, Receipt};
use pgfo_core::{BootNanos, MemberView};
use pgfo_events::rejoin::RunId;
use pgfo_events::{ListedMember, MemberId, OperatorRequest, Term};
use pgfo_system::control::Adoption;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// A command that passed the daemon's checks.
pub(super) struct Prepared {
    pub(super) receipt: Receipt,
    /// The requests for the core, in order.
    pub(super) requests: Vec<OperatorRequest>,
    /// `None` if there is no outcome to await.
    pub(super) goal: Option<Goal>,
}

impl Prepared {
    pub(super) fn new(receipt: Receipt, request: OperatorRequest, goal: Goal) -> Self {
        Self { receipt, requests: vec![request], goal: Some(goal) }
    }

    /// Returns a command that changes nothing.
    pub(super) const fn only(receipt: Receipt) -> Self {
        Self { receipt, requests: Vec::new(), goal: None }
    }
}

/// A goal is stored, so that the next process of the daemon can await it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Goal {
    Switchover {
        /// The term that ends.
        term: Term,
        to: MemberId,
        /// The `id` of the previous switchover.
        last: Option<u64>,
    },
    Pause {
        /// The `id` of the previous pause.
        last: Option<i64>,
        /// Whether this process has seen the primary's plan for the pause.
        #[serde(skip)]
        planned: bool,
    },
    Resume,
    Restart(Restart),
    Adoption(Adoption),
    MemberChange {
        wanted: ListedMember,
        /// The edition that the change is based on.
        edition: u32,
    },
    Withdrawal {
        change: String,
        /// The members that must remain in force.
        members: Vec<ListedMember>,
        passive: Vec<String>,
    },
    Rejoin {
        name: String,
        run: RunId,
    },
    /// The target has accepted the request.
    Acknowledgement,
    Exclusion {
        member: MemberId,
        /// When this process learned that the primary had accepted the request.
        #[serde(skip)]
        accepted_at: Option<BootNanos>,
    },
    Confirming(MemberId),
    Passive(Vec<String>, pgfo_events::Term),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Restart {
    pub(super) member: MemberId,
    /// The start time of the postmaster that is to be replaced.
    pub(super) started: i64,
    /// Whether the instance must come back as the primary.
    pub(super) as_primary: bool,
    /// Whether the postmaster that is to be replaced answered the last query.
    #[serde(skip)]
    pub(super) unchanged: bool,
    /// Since when the new postmaster has been streaming or accepting writes.
    #[serde(skip)]
    pub(super) back_at: Option<Instant>,
}

/// What is known about the arrival of a request at its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Delivery {
    Unconfirmed,
    /// Earlier releases stored the second name if the target sent no answers.
    #[serde(alias = "Unanswered")]
    Accepted,
}

/// The result of comparing a goal with the view.
pub(super) enum Step {
    Ended(Outcome),
    /// The goal is not reached. The text is the unknown outcome if the timeout passes now.
    Waiting(String),
}

impl Step {
    pub(super) const fn done(done: Done) -> Self {
        Self::Ended(Outcome::Done(done))
    }

    pub(super) const fn refused(why: String) -> Self {
        Self::Ended(Outcome::Refused(why))
    }
}

/// Returns the primary that `pgfo status` reports.
pub(super) fn primary(view: &MemberView) -> Option<Primary> {
    let primary = view.primary().filter(|p| is_primary(view, *p))?;
    Some(Primary { primary: view.settings.name(primary).to_owned(), term: view.announced_term().0 })
}
