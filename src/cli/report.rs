//! The result of `pgfo init`, `pgfo invite` and `pgfo join`. With `--json`, it is the only document on standard output.

use super::pipe::{self, say};
use crate::exit::{Exit, Refusal};
use anyhow::Context as _;
use serde::Serialize;
use serde_json::{Map, Value};

/// One change that a command makes, or would make.
#[derive(Debug, Serialize)]
pub(super) struct Change {
    pub(super) what: String,
    pub(super) lines: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// Whether the command has begun to change this host or the cluster.
    pub(super) changed: bool,
    dry_run: bool,
    pub(super) changes: Vec<Change>,
    warnings: Vec<String>,
    error: Option<String>,
    /// The keys that only one command has.
    #[serde(flatten)]
    pub(super) more: Map<String, Value>,
    #[serde(skip)]
    json: bool,
}

impl Report {
    /// With `json`, all text goes to standard error from now on.
    pub(super) fn new(json: bool, dry_run: bool) -> Self {
        if json {
            pipe::reserve_stdout();
        }
        Self { dry_run, json, ..Self::default() }
    }

    pub(super) fn add(&mut self, what: impl Into<String>) {
        self.changes.push(Change { what: what.into(), lines: Vec::new() });
    }

    pub(super) fn warn(&mut self, warning: String) {
        anstream::eprintln!("warning: {warning}");
        self.warnings.push(warning);
    }

    pub(super) fn print_changes(&self) {
        for Change { what, lines } in &self.changes {
            say(what);
            lines.iter().for_each(|line| say(&format!("    {line}")));
        }
    }

    /// Prints the document or the refusal, and returns the exit code.
    pub(super) fn finish(mut self, result: Result<(), Refusal>) -> anyhow::Result<Exit> {
        let exit = result.as_ref().map_or_else(Refusal::report, |()| Exit::Ok);
        self.error = result.err().map(|refusal| refusal.why);
        if self.json {
            pipe::print_document(&serde_json::to_string(&self)?)
                .context("could not write to standard output")?;
        }
        Ok(exit)
    }
}
