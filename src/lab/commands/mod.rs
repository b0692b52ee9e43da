//! The laboratory's commands, one file each.

pub mod bench;
pub mod demo;
pub mod simulate;
pub mod sweep;

use indicatif::{ProgressBar, ProgressStyle};
use pgfo_events::{Event, Record};
use pgfo_log::{AppendRefused, Durability, EventLog, Receipt};
use std::io::IsTerminal;

/// Appends a batch to a log, and retries while the log's queue is full.
fn append(log: &EventLog<Event>, mut batch: Vec<Record>, durability: Durability) -> anyhow::Result<Receipt> {
    loop {
        match log.append(batch, durability) {
            Ok(receipt) => return Ok(receipt),
            Err(AppendRefused::Full(back)) => batch = back,
            Err(closed) => anyhow::bail!("could not append to the event log: {closed}"),
        }
        std::thread::yield_now();
    }
}

/// Returns a progress bar, which is shown only on a terminal.
fn bar(length: u64, template: &str) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length).with_style(style)
}
