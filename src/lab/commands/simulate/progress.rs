//! Shows the progress of a campaign, on a terminal only.

use super::seeds::Seeds;
use crate::commands::bar;
use indicatif::ProgressBar;
use std::time::Instant;

/// A progress bar that counts seeds, or seconds for a time-limited campaign.
pub(super) struct Progress {
    bar: ProgressBar,
    since: Option<Instant>,
}

impl Progress {
    /// Creates the bar for these seeds.
    pub(super) fn of(seeds: Seeds) -> Self {
        let (length, since, template) = match seeds {
            Seeds::Range(from, to) => {
                (to - from, None, "{wide_bar} {human_pos} of {human_len} seeds, {eta} left")
            }
            Seeds::For(_, length) => {
                (length.as_secs(), Some(Instant::now()), "{wide_bar} {human_pos} of {human_len} s")
            }
        };
        Self { bar: bar(length, template), since }
    }

    /// Records that one more seed has run.
    pub(super) fn one_more(&self) {
        match self.since {
            None => self.bar.inc(1),
            Some(since) => self.bar.set_position(since.elapsed().as_secs()),
        }
    }

    /// Prints a line to standard error, above the bar if there is one.
    pub(super) fn say(&self, line: &str) {
        self.bar.suspend(|| anstream::eprintln!("{line}"));
    }

    /// Removes the bar at the end of the campaign.
    pub(super) fn clear(&self) {
        self.bar.finish_and_clear();
    }
}
