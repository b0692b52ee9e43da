//! Shows the planned changes of a command, and asks for confirmation.

use super::report::{Change, Report};
use anyhow::Context as _;
use pgfo_host::exit::Refusal;
use std::io::{self, IsTerminal as _};

/// The planned changes, for text and JSON output.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    /// Whether PostgreSQL is restarted.
    pub(super) restart: bool,
}

impl Plan {
    pub(super) fn add(&mut self, what: impl Into<String>, lines: Vec<String>) {
        self.changes.push(Change { what: what.into(), lines });
    }

    /// Shows the plan, and returns whether to carry it out.
    pub(super) fn confirm(self, (dry_run, yes): (bool, bool), report: &mut Report) -> Result<bool, Refusal> {
        report.changes = self.changes;
        report.set("restart", self.restart);
        report.print_changes();
        if !dry_run {
            agreed(yes)?;
            report.changed = true;
        }
        Ok(report.changed)
    }
}

/// Asks for confirmation, unless `yes` is set.
pub(super) fn agreed(yes: bool) -> Result<(), Refusal> {
    if yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err("cannot ask for confirmation without a terminal: run the command with --yes"
            .to_owned()
            .into());
    }
    anstream::eprint!("Continue? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("could not read the answer")?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Refusal::refused("nothing was changed")),
    }
}
