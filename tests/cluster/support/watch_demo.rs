//! Captures the permanent lines of the demo's output.

use pgfo_lab::testbed::Audience;
use std::sync::{Mutex, PoisonError};

/// The maximum number of lines of an act, including its empty line.
const LINES_MAX: usize = 10;
/// The default terminal width.
const WIDTH: usize = 80;

#[derive(Default)]
pub(crate) struct Watcher(Mutex<String>);

impl Audience for Watcher {
    fn print(&self, line: &str) {
        let line = anstream::adapter::strip_str(line).to_string() + "\n";
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push_str(&line);
    }

    fn glimpse(&self, _: &str) {}

    fn complain(&self, text: &str) {
        eprintln!("{text}");
    }
}

impl Watcher {
    /// Returns the output of each act, and asserts that it fits a terminal.
    pub(crate) fn short_acts(&self) -> Vec<String> {
        let reported = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (acts, verdict) = reported.trim_end().rsplit_once('\n').unwrap();
        assert!(verdict.ends_with("acts succeeded"), "{reported}");
        let acts: Vec<String> = acts.split("Act ").skip(1).map(str::to_owned).collect();
        for act in &acts {
            assert!(act.lines().count() <= LINES_MAX, "{act}");
            assert!(act.lines().all(|line| line.chars().count() <= WIDTH), "{act}");
        }
        acts
    }
}
