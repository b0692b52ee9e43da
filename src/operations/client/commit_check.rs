//! Waits until a new session can commit on the primary. An election alone does not show that, so a command reports a primary
//! only after this check.

use super::call::call;
use super::wait::{Progress, poll};
use pgfo_api::call::CallError;
use pgfo_api::requests::{CheckCommit, CommitChecked, Primary};
use pgfo_config::Config;
use pgfo_host::exit::Refusal;
use pgfo_postgres::ClientCommit;
use std::time::{Duration, Instant};

/// The limits for one commit. The minimum also applies when the command's time is up.
const COMMIT_MIN: Duration = Duration::from_secs(2);
const COMMIT_MAX: Duration = Duration::from_secs(15);
/// The time for cancelling a commit that is overdue, and for the reply.
const REPLY_TIME: Duration = Duration::from_secs(3);
/// A standby that can follow the primary by itself has connected within this time.
const STANDBYS_EXPECTED: Duration = Duration::from_secs(20);
/// The additional delay after a failure, because PostgreSQL logs each one.
const FAILURE_DELAY: Duration = Duration::from_millis(400);

/// A primary that accepts sessions and is out of recovery.
pub struct Writable {
    /// The newest primary, which may have replaced the one that the command waited for.
    pub on: Primary,
    /// Why its commits wait, if they do.
    pub blocked: Option<String>,
}

/// Checks the `elected` primary until a commit succeeds, its standbys are overdue, or `until` has passed.
pub fn await_commit(config: &Config, mut elected: Primary, until: Instant) -> Result<Writable, Refusal> {
    let left = || until.saturating_duration_since(Instant::now());
    let mut lacks_since = None;
    let blocked = poll(left(), || {
        let commit = match check(config, &elected.primary, left().clamp(COMMIT_MIN, COMMIT_MAX)) {
            Ok(Ok(CommitChecked { on, commit })) if on.term >= elected.term => {
                elected = on;
                commit
            }
            Ok(Ok(_)) => ClientCommit::Failed("its daemon has not announced the promotion".to_owned()),
            Ok(Err(why)) => ClientCommit::Failed(why.to_string()),
            // The command has taken effect, so the loss of the local daemon leaves its outcome unknown.
            Err(refusal) => ClientCommit::Failed(refusal.why),
        };
        let Primary { primary, term } = &elected;
        Ok(match commit {
            ClientCommit::Acknowledged => Progress::Done(None),
            ClientCommit::LacksStandbys(setting) => {
                let why = format!(
                    "{primary} was elected in term {term}, but its commits wait: too few standbys stream for \
                     synchronous_standby_names = '{setting}'. Start or rejoin a standby; `pgfo status` shows how to commit \
                     without one"
                );
                let is_overdue = lacks_since.get_or_insert_with(Instant::now).elapsed() >= STANDBYS_EXPECTED;
                if is_overdue || left().is_zero() {
                    Progress::Done(Some(why))
                } else {
                    Progress::Pending(why)
                }
            }
            ClientCommit::Failed(why) => {
                std::thread::sleep(FAILURE_DELAY.min(left()));
                Progress::Pending(format!(
                    "{primary} was elected in term {term}, but no commit was seen there: {why}; see `pgfo status`"
                ))
            }
        })
    })?;
    Ok(Writable { on: elected, blocked })
}

/// The local daemon stands in for one that is unreachable.
fn check(
    config: &Config,
    primary: &str,
    timeout: Duration,
) -> Result<Result<CommitChecked, CallError>, Refusal> {
    let request = CheckCommit { timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX) };
    let ask = |daemon| call(config, daemon, &request, timeout + REPLY_TIME);
    match ask(primary)? {
        Err(CallError::Unreachable) => ask(&config.node.name),
        reply => Ok(reply),
    }
}
