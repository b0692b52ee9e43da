//! The progress bar of a long audit. It appears only on a terminal, and only for a large log.

use indicatif::{ProgressBar, ProgressStyle};
use std::io::IsTerminal;
use std::path::Path;

/// A log with fewer records is read too quickly for a progress bar to be useful.
const RECORDS_MIN: u64 = 200_000;
/// The number of records between two updates of the bar, which keeps the cost of drawing negligible.
const STEP_RECORDS: u64 = 8_192;

/// An optional progress bar.
pub(super) struct Progress(Option<ProgressBar>);

impl Progress {
    /// Creates the bar for a log of about `records` records.
    pub(super) fn of(path: &Path, records: u64) -> Self {
        if records < RECORDS_MIN || !std::io::stderr().is_terminal() {
            return Self(None);
        }
        let bar = ProgressBar::new(records);
        if let Ok(style) =
            ProgressStyle::with_template("{msg} {wide_bar} {human_pos} of {human_len} records, {eta}")
        {
            bar.set_style(style);
        }
        bar.set_message(path.display().to_string());
        Self(Some(bar))
    }

    /// Passes the items through and advances the bar. The bar is cleared at the end.
    pub(super) fn watch<I: Iterator>(self, items: I) -> impl Iterator<Item = I::Item> {
        let mut seen = 0;
        items.inspect(move |_| {
            seen += 1;
            if let Some(bar) = self.0.as_ref().filter(|_| seen % STEP_RECORDS == 0) {
                bar.set_position(seen);
            }
        })
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.0 {
            bar.finish_and_clear();
        }
    }
}
