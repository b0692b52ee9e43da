//! Moves a cluster between its locations. Each operation derives its next step from the running cluster, so a repetition continues it.

mod abandon;
mod clients;
mod rejoin;
mod swap;
mod takeover;
mod votes;

pub use votes::Job;

use crate::claim;
use crate::client::{require_data_member, status};
use crate::dialog::Dialog;
use pgfo_api::operation::Operation;
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use votes::Mode;

/// What to do with the locations of a [`Job`].
#[derive(Clone, Copy, Debug)]
pub enum Action<'a> {
    Set { passive: bool },
    Swap { to: Option<&'a str>, drain: Nanos, discards_unlogged: bool },
    Takeover,
    Abandon,
    Rejoin,
}

pub fn run(job: &Job<'_>, action: Action<'_>, dialog: &mut dyn Dialog) -> Result<Exit, Refusal> {
    require_data_member(job.config)?;
    let operation = match action {
        Action::Set { passive } => Operation::SetLocations { passive },
        Action::Swap { .. } => Operation::Swap,
        Action::Takeover => Operation::Takeover,
        Action::Abandon => Operation::AbandonTakeover,
        Action::Rejoin => Operation::RejoinLocations,
    };
    let exit = claim::hold(job.config, operation, job.consent.dry_run, |held| match action {
        Action::Set { passive } => job.set(passive, held, dialog),
        Action::Swap { to, drain, discards_unlogged } => {
            swap::run(job, to, drain, discards_unlogged, held, dialog)
        }
        Action::Takeover => takeover::run(job, Mode::Takeover, held, dialog),
        Action::Abandon => abandon::run(job, held, dialog),
        Action::Rejoin => rejoin::run(job, held, dialog),
    })?;
    let status = status(job.config)?;
    dialog.record("primary", status.primary.into());
    dialog.record("locations", serde_json::json!(status.sites));
    Ok(exit)
}
