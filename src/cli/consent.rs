//! Asks the operator of a new member whether `pgfo config` may change its PostgreSQL configuration.

use anyhow::Context as _;
use pgfo_config::{Config, Unit};
use pgfo_host::exit::Refusal;

/// The option that `pgfo init` and `pgfo join` share.
#[derive(clap::Args, Debug)]
pub(super) struct Consent {
    /// Whether `pgfo config`, `pgfo set` and `pgfo upgrade`, run on a data member, may change this member's PostgreSQL and hooks,
    /// which is as powerful as a superuser. Without this option, `pgfo init` asks, or with --yes assumes no; `pgfo join` takes the primary's answer.
    #[arg(long, value_name = "yes|no", num_args = 0..=1, require_equals = true, default_missing_value = "yes",
        hide_possible_values = true, value_parser = clap::builder::BoolishValueParser::new())]
    pub(super) accept_changes: Option<bool>,
}

impl Consent {
    /// Refuses an answer that contradicts the member's existing file, which a repeated command does not write again.
    pub(super) fn require_same(&self, existing: Option<&Config>) -> Result<(), Refusal> {
        let Some(config) = existing.filter(|config| config.postgres.is_some()) else { return Ok(()) };
        match self.accept_changes.filter(|wanted| *wanted != config.sharing.accept_changes) {
            None => Ok(()),
            Some(wanted) => Err(Refusal::refused(format!(
                "{} already exists: set `accept_changes = {wanted}` in its section [config], and run {}",
                config.placement.config().display(),
                config.placement.systemctl("reload", Unit::Daemon)
            ))),
        }
    }
}

/// Returns the line of a plan that states the answer. `None` means that the question is still to come.
pub(super) fn planned(accepts: Option<bool>) -> &'static str {
    match accepts {
        Some(true) => {
            "Let `pgfo config` on any member change PostgreSQL's configuration here (config.accept_changes)."
        }
        Some(false) => {
            "Refuse changes of PostgreSQL's configuration by `pgfo config` on this host; --accept-changes allows them."
        }
        None => "Ask whether `pgfo config` may change PostgreSQL's configuration here.",
    }
}

/// Asks on the terminal. No answer means no.
pub(super) fn ask() -> anyhow::Result<bool> {
    anstream::eprint!(
        "`pgfo config set` and `pgfo config sync` change PostgreSQL's configuration on all members from any one of them,\n\
         which is as powerful as a superuser. Allow that here, and on the members that join? [y/N] "
    );
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("could not read the answer")?;
    Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
}
