//! Says what a restart is waiting for, so that the command is never silent for long.

use crate::ask;
use pgfo_api::status::StatusReport;
use pgfo_config::Config;
use pgfo_system::control::Request;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

const FIRST_REPORT: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Runs `step`, and meanwhile reports on standard error that the command waits for `what`, with the state of `member`.
pub(super) fn reporting<T>(config: &Config, member: &str, what: &str, step: impl FnOnce() -> T) -> T {
    let (running, ended) = channel::<()>();
    let (config, member, what, begun) = (config.clone(), member.to_owned(), what.to_owned(), Instant::now());
    // The thread is not joined, because its status request may hang.
    std::thread::spawn(move || {
        let mut pause = FIRST_REPORT;
        while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            anstream::eprintln!("waiting for {what} ({} s so far)", begun.elapsed().as_secs());
            if let Some(state) = state(&config, &member) {
                anstream::eprintln!("  {state}");
            }
            pause = REPORT_INTERVAL;
        }
    });
    let result = step();
    drop(running);
    result
}

/// Returns the first fault that names the member, or else its state.
fn state(config: &Config, member: &str) -> Option<String> {
    let status: StatusReport = serde_json::from_value(ask(config, &Request::Status).ok()?).ok()?;
    let names_it = |what: &String| what.split([' ', ',', ':', ';']).any(|word| word == member);
    let state = status.members.iter().find(|it| it.name == member)?.state.label();
    Some(
        status
            .faults
            .into_iter()
            .map(|fault| fault.what)
            .find(names_it)
            .unwrap_or_else(|| format!("{member}: {state}")),
    )
}
