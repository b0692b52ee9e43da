//! The result of a command that changes a host or all members. With `--json`, it is the only document on standard output.

use super::pipe::{self, say};
use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::dialog::{Consent, Dialog};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::any::Any;
use std::io::Write as _;
use std::time::Duration;

pub(super) use pgfo_operations::dialog::Change;

/// A JSON key that several commands share. Every document also has `dry_run`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Key {
    Changed,
    Changes,
    Warnings,
    Error,
}

impl Key {
    pub(super) const ALL: &[Self] = &[Self::Changed, Self::Changes, Self::Warnings, Self::Error];
}

#[derive(Debug, Default)]
pub(super) struct Report {
    /// Whether the command has begun to change this host or the cluster.
    pub(super) changed: bool,
    pub(super) changes: Vec<Change>,
    /// The text that is printed at the end, unless JSON replaces it.
    pub(super) lines: Vec<String>,
    pub(super) warnings: Vec<String>,
    shared_keys: &'static [Key],
    own_keys: Map<String, Value>,
    json: bool,
    is_interactive: bool,
}

impl Report {
    /// Starts the report of a command that prints nothing before it ends.
    pub(super) fn new(json: bool, dry_run: bool, shared_keys: &'static [Key]) -> Self {
        let mut report = Self { json, shared_keys, ..Self::default() };
        report.set("dry_run", dry_run);
        report
    }

    /// Starts the report of a command that prints its plan and its warnings as it works. With `json`, all text goes to standard
    /// error from now on.
    pub(super) fn interactive(json: bool, dry_run: bool, shared_keys: &'static [Key]) -> Self {
        if json {
            pipe::reserve_stdout();
        }
        Self { is_interactive: true, ..Self::new(json, dry_run, shared_keys) }
    }

    /// Sets a JSON key that only this command has.
    pub(super) fn set(&mut self, key: &str, value: impl Serialize) {
        self.own_keys.insert(key.to_owned(), json!(value));
    }

    pub(super) fn add(&mut self, what: impl Into<String>) {
        self.changes.push(Change { what: what.into(), lines: Vec::new() });
    }

    pub(super) fn warn(&mut self, warning: String) {
        if self.is_interactive {
            pgfo_system::eprint_line!("warning: {warning}");
        }
        self.warnings.push(warning);
    }

    pub(super) fn print_changes(&self) {
        self.changes.iter().flat_map(Change::text).for_each(|line| say(&line));
    }

    pub(super) fn document(&self, refusal: Option<&Refusal>) -> Value {
        let shared = self.shared_keys.iter().map(|key| match key {
            Key::Changed => ("changed", json!(self.changed)),
            Key::Changes => ("changes", json!(self.changes)),
            Key::Warnings => ("warnings", json!(self.warnings)),
            Key::Error => ("error", json!(refusal.map(|it| &it.why))),
        });
        shared.map(|(key, value)| (key.to_owned(), value)).chain(self.own_keys.clone()).collect()
    }

    /// Prints the text or the document, and the refusal if there is one. Returns the exit code.
    pub(super) fn finish(self, done: Result<Exit, Refusal>) -> anyhow::Result<Exit> {
        let printed = if self.json {
            pipe::print_document(&self.document(done.as_ref().err()).to_string())
        } else {
            self.lines.iter().try_for_each(|line| writeln!(pipe::stdout(), "{line}"))
        };
        if !self.json && !self.is_interactive {
            self.warnings.iter().for_each(|warning| pgfo_system::eprint_line!("warning: {warning}"));
        }
        let exit = done.unwrap_or_else(|refusal| refusal.report());
        printed.map(|()| exit).context("could not write to standard output")
    }
}

impl Dialog for Report {
    fn tell(&mut self, line: &str) {
        say(line);
    }

    fn warn(&mut self, warning: String) {
        Self::warn(self, warning);
    }

    fn conclude(&mut self, line: String) {
        self.lines.push(line);
    }

    fn record(&mut self, key: &str, value: Value) {
        self.set(key, value);
    }

    fn review(&mut self, changes: Vec<Change>, consent: Consent) -> Result<bool, Refusal> {
        self.changes = changes;
        self.print_changes();
        if !consent.dry_run {
            super::plan::agreed(consent.yes)?;
            self.changed = true;
        }
        Ok(self.changed)
    }

    fn show_work(&mut self, title: &str) -> Box<dyn Any> {
        let spinner = if self.json { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
        let style = ProgressStyle::with_template("{spinner} {msg} {elapsed}");
        spinner.set_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
        spinner.enable_steady_tick(Duration::from_millis(200));
        Box::new(spinner.with_message(title.to_owned()).with_finish(ProgressFinish::AndClear))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_has_only_the_keys_of_its_command() {
        let mut report = Report::new(true, false, &[Key::Changed, Key::Error]);
        report.warn("late".to_owned());
        report.set("primary", "a");
        let expected = json!({ "changed": false, "dry_run": false, "error": "no", "primary": "a" });
        assert_eq!(report.document(Some(&Refusal::refused("no"))), expected);
        let all = json!({ "changed": false, "changes": [], "dry_run": true, "error": null, "warnings": [] });
        assert_eq!(Report::new(true, true, Key::ALL).document(None), all);
    }
}
