//! Waits for a change that a command can observe only by asking again.

use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::wait::{Expired, Wait};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub enum Progress<T> {
    Done(T),
    /// Holds the message for the case that the time is up.
    Pending(String),
}

/// Repeats `attempt` until it is done or fails. It runs at least once. After `within`, the outcome is unknown.
pub fn poll<T>(
    within: Duration,
    mut attempt: impl FnMut() -> Result<Progress<T>, Refusal>,
) -> Result<T, Refusal> {
    let mut wait = Wait::within(within, POLL_INTERVAL);
    loop {
        match attempt()? {
            Progress::Done(done) => return Ok(done),
            Progress::Pending(why) => wait.pause().map_err(|Expired| Refusal { exit: Exit::Unknown, why })?,
        }
    }
}
