//! Describes the guard's states, replies and notices for the logs of the guard and of the daemon.

use super::protocol::{FenceOutcome, GuardState, Notice, Refusal, Reply};
use pgfo_system::journal::Priority;
use pgfo_system::text::counted;
use std::fmt::Display;

/// Returns the line that the guard logs for a notice, and its priority.
pub(super) fn notice(notice: &Notice) -> (Priority, String) {
    match notice {
        Notice::PostmasterGone { postmaster, .. } => {
            (Priority::Info, format!("postmaster {} has exited", postmaster.pid))
        }
        Notice::PostmasterSeen { postmaster } => {
            (Priority::Info, format!("watching postmaster {}", postmaster.pid))
        }
        Notice::FenceStarted { why } => (Priority::Critical, format!("fencing: {why}")),
        Notice::Fenced { outcome } if outcome.is_complete() => {
            let killed = counted(outcome.killed, "process", "processes");
            let scans = counted(outcome.scans, "scan", "scans");
            let took = outcome.took;
            (
                Priority::Warning,
                format!("fenced in {took}: sealed, {killed} killed, nothing left after {scans}"),
            )
        }
        Notice::Fenced { outcome } => {
            (Priority::Critical, format!("fence NOT complete, trying again: {}", remains(outcome)))
        }
        Notice::Suspended { .. } => (Priority::Critical, notice.to_string()),
        Notice::Resumed { .. } => (Priority::Warning, notice.to_string()),
        Notice::SealLost => (
            Priority::Critical,
            "standby.signal was removed after the fence: sealing and killing again".to_owned(),
        ),
    }
}

/// Describes what a fence has left: the processes, and the state of the seal.
pub(super) fn remains(outcome: &FenceOutcome) -> String {
    let seal = outcome.seal_error.as_deref().unwrap_or("sealed");
    format!("{} ({} in uninterruptible sleep), {seal}", outcome.describe_left(), outcome.uninterruptible)
}

/// Describes a refusal. `u32::MAX` is not a number of processes: it means that they could not be counted.
pub(super) fn refusal(refusal: &Refusal) -> String {
    match refusal {
        Refusal::ProcessesLeft { count: u32::MAX } => {
            "processes may still be running in the data directory: fence first".to_owned()
        }
        Refusal::ProcessesLeft { count: 1 } => {
            "1 process is still running in the data directory: fence first".to_owned()
        }
        other => other.to_string(),
    }
}

/// Describes the guard's state in a sentence.
pub fn state(state: &GuardState) -> String {
    match state {
        GuardState::Idle => "the guard is idle".to_owned(),
        GuardState::Armed { term, .. } => format!("the guard is armed for term {}", term.0),
        GuardState::StoodDown { why } => format!("the guard is disarmed: {why}"),
        GuardState::Suspended { why, .. } => format!("the guard has suspended PostgreSQL: {why}"),
        GuardState::Fenced { why, .. } => format!("the guard has fenced PostgreSQL: {why}"),
    }
}

/// Describes the result of a request to the guard in a sentence.
pub fn answer(answer: &Result<Reply, impl Display>) -> String {
    match answer {
        Ok(Reply::Ok) => "the guard accepted the request".to_owned(),
        Ok(Reply::Refused(why)) => format!("the guard refused the request: {}", refusal(why)),
        Ok(Reply::Status(status)) => state(&status.state),
        Ok(Reply::Fenced(outcome)) => format!("the guard ran a fence: {}", remains(outcome)),
        Err(error) => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_that_could_not_be_counted_have_no_number() {
        let text = |count| refusal(&Refusal::ProcessesLeft { count });
        assert!(text(u32::MAX).starts_with("processes may still be running"));
        assert!(text(2).starts_with("2 processes are still running"));
    }
}
