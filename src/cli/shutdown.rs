//! The output about a planned shutdown, which `pgfo switchover` and `pgfo restart` share.

use super::pipe;
use indicatif::{ProgressBar, ProgressStyle};
use pgfo_api::shutdown::ShutdownProgress;
use pgfo_operations::client::shutdown::{ShowProgress, ShutdownEnd};
use std::io::{self, IsTerminal as _};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The interval between two lines of progress without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Display {
    bar: Option<ProgressBar>,
    printed_at: Option<Instant>,
}

/// Shows the progress on standard error: as a bar on a terminal, and as lines otherwise.
pub(super) fn show_progress() -> ShowProgress {
    let display = Mutex::new(Display::default());
    Arc::new(move |progress| display.lock().unwrap_or_else(PoisonError::into_inner).show(progress))
}

impl Display {
    fn show(&mut self, progress: Option<&ShutdownProgress>) {
        let Some(progress) = progress else {
            return std::mem::take(self).bar.iter().for_each(ProgressBar::finish_and_clear);
        };
        if io::stderr().is_terminal() {
            let bar = self.bar.get_or_insert_with(|| {
                let style = ProgressStyle::with_template("{msg}\n{wide_bar}");
                ProgressBar::no_length().with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
            });
            bar.set_length(progress.elapsed_s + progress.left_s.unwrap_or(0));
            bar.set_position(progress.elapsed_s);
            bar.set_message(progress.to_string());
        } else if self.printed_at.is_none_or(|at| at.elapsed() >= LINE_INTERVAL) {
            self.printed_at = Some(Instant::now());
            pgfo_system::eprint_line!("{progress}");
        }
    }
}

/// Warns unless a shutdown is known to have been clean, and adds the reason for a forced one to the command's JSON line.
pub(super) fn report_end(member: &str, end: Option<&ShutdownEnd>, line: &mut serde_json::Value) {
    match end {
        None | Some(ShutdownEnd::Clean) => {}
        Some(ShutdownEnd::Forced(why)) => {
            line["forced"] = why.as_str().into();
            pipe::warn(&format!("the shutdown of {member} was forced, because {why}"));
        }
        Some(ShutdownEnd::Unknown(why)) => pipe::warn(&format!(
            "could not ask {member} whether its shutdown was forced: {why}; see the log of its daemon"
        )),
    }
}
