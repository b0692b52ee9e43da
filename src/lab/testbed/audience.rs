//! The receivers of the demo's output, including the terminal.

use super::styles::BAD;
use indicatif::{ProgressBar, ProgressStyle};
use std::io::IsTerminal;
use std::sync::{Arc, Once};
use std::time::Duration;

/// The tick interval, short enough for a smooth spinner.
const TURN: Duration = Duration::from_millis(100);

/// Receives the demo's output, from several threads.
pub trait Audience: Send + Sync {
    /// Receives a permanent line of output.
    fn print(&self, line: &str);
    /// Receives a transient progress message. Only the latest one needs to be shown.
    fn glimpse(&self, text: &str);
    /// Receives the reason why an act failed, with the last lines of its logs.
    fn complain(&self, text: &str);
}

/// The audience, if there is one, and the verbosity.
#[derive(Clone)]
pub(super) struct AudienceOutput {
    pub(super) audience: Option<Arc<dyn Audience>>,
    pub(super) verbose: bool,
}

impl AudienceOutput {
    /// Returns the audience if the output is not verbose.
    pub(super) fn short(&self) -> Option<&dyn Audience> {
        self.audience.as_deref().filter(|_| !self.verbose)
    }

    pub(super) fn line(&self, line: &str) {
        if let Some(audience) = &self.audience {
            audience.print(line);
        }
    }

    /// Reports why an act failed. The short output has room only for the first line, which the act's verdict quotes.
    pub(super) fn failure(&self, error: &str) {
        match &self.audience {
            Some(audience) if self.verbose => audience.print(&format!("  {BAD}failed:{BAD:#} {error}")),
            Some(audience) => audience.complain(error),
            None => {}
        }
    }

    /// Reports a line that is permanent only in verbose output.
    pub(super) fn detail(&self, line: &str) {
        match &self.audience {
            Some(audience) if self.verbose => audience.print(line),
            Some(audience) => audience.glimpse(line),
            None => {}
        }
    }
}

/// Prints to standard output. If standard error is a terminal, a spinner there shows the current step.
pub struct Screen {
    spinner: ProgressBar,
    spins: Once,
}

impl Default for Screen {
    fn default() -> Self {
        let hidden = !std::io::stderr().is_terminal();
        let spinner = if hidden { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
        if let Ok(style) = ProgressStyle::with_template("  {spinner} {wide_msg}") {
            spinner.set_style(style);
        }
        Self { spinner, spins: Once::new() }
    }
}

impl Audience for Screen {
    fn print(&self, line: &str) {
        self.spinner.suspend(|| anstream::println!("{line}"));
    }

    fn glimpse(&self, text: &str) {
        self.spins.call_once(|| self.spinner.enable_steady_tick(TURN));
        self.spinner.set_message(anstream::adapter::strip_str(text.trim()).to_string());
    }

    fn complain(&self, text: &str) {
        self.spinner.suspend(|| anstream::eprintln!("{text}"));
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.spinner.finish_and_clear();
    }
}
