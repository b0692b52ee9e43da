//! Prepares and follows the shutdown of a member's PostgreSQL for a switchover or a restart. A command that is interrupted during the
//! preparation has requested nothing but checkpoints.

use super::call::call;
use pgfo_api::call::CallError;
use pgfo_api::shutdown::{
    DescribeShutdown, OutageEstimate, PREPARATION_REPLY_MAX, Preparation, PrepareShutdown, ShutdownProgress,
    ShutdownSeen,
};
use pgfo_config::Config;
use pgfo_host::exit::Refusal;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

const REPLY_MAX: Duration = Duration::from_secs(5);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Receives the progress of a long step from another thread, and `None` when the step has ended.
pub type ShowProgress = Arc<dyn Fn(Option<&ShutdownProgress>) + Send + Sync>;

/// How a planned shutdown has ended. The text is the reason.
pub enum ShutdownEnd {
    Clean,
    Forced(String),
    Unknown(String),
}

/// Why a shutdown is not prepared.
pub enum Unprepared {
    /// No checkpoint was run, for this reason.
    Skipped(String),
    Stalled(String),
    /// PostgreSQL has failed during the checkpoint.
    Interrupted(String),
}

/// Runs checkpoints on a member while they make progress, and at most for `limit`.
pub fn prepare(
    config: &Config,
    member: &str,
    limit: Option<Duration>,
    show: &ShowProgress,
) -> Result<Result<OutageEstimate, Unprepared>, Refusal> {
    let begun = Instant::now();
    follow(config, member, show, || {
        loop {
            let waiting_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
            let request = PrepareShutdown { waiting_ms };
            return Ok(match call(config, member, &request, PREPARATION_REPLY_MAX + REPLY_MAX)? {
                Ok(Preparation::Done(estimate)) => Ok(estimate),
                Ok(Preparation::Stalled(why)) => Err(Unprepared::Stalled(why)),
                Ok(Preparation::Interrupted(why)) => Err(Unprepared::Interrupted(why)),
                Ok(Preparation::Refused(why)) => Err(Unprepared::Skipped(why)),
                Ok(Preparation::Running) if limit.is_none_or(|limit| begun.elapsed() < limit) => continue,
                Ok(Preparation::Running) => {
                    return Err(Refusal::refused(format!(
                        "the checkpoint on {member} did not end within --timeout, so nothing was stopped; run the \
                         command again with a longer --timeout, or without one"
                    )));
                }
                Err(CallError::Refused(why)) => Err(Unprepared::Skipped(why.message)),
                Err(why) => Err(Unprepared::Skipped(format!("could not ask {member}: {why}"))),
            });
        }
    })
}

/// Runs `step`, and meanwhile shows the progress of a member's shutdown.
pub fn follow<T>(config: &Config, member: &str, show: &ShowProgress, step: impl FnOnce() -> T) -> T {
    let (running, ended) = channel::<()>();
    let (config, member, shown) = (config.clone(), member.to_owned(), Arc::clone(show));
    // The thread is not joined, because its call may hang.
    std::thread::spawn(move || {
        let is_running = |pause| ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout);
        while is_running(PROGRESS_INTERVAL) {
            // A member that does not answer has nothing to show. Its state is the subject of the command's result.
            let progress = describe(&config, &member).ok().and_then(|seen| seen.progress);
            if let Some(progress) = progress.filter(|_| is_running(Duration::ZERO)) {
                shown(Some(&progress));
            }
        }
    });
    let result = step();
    drop(running);
    show(None);
    result
}

/// Asks a member how its last planned shutdown has ended.
pub fn end(config: &Config, member: &str) -> ShutdownEnd {
    match describe(config, member) {
        Ok(seen) => seen.forced.map_or(ShutdownEnd::Clean, ShutdownEnd::Forced),
        Err(why) => ShutdownEnd::Unknown(why),
    }
}

fn describe(config: &Config, member: &str) -> Result<ShutdownSeen, String> {
    let reply = call(config, member, &DescribeShutdown {}, REPLY_MAX).map_err(|it| it.why)?;
    reply.map_err(|why| why.to_string())
}

pub fn describe_outage(estimate: &OutageEstimate, outage_ms: u64) -> String {
    let seconds = |ms| Duration::from_millis(ms).as_secs_f64();
    format!(
        "writes will stop for about {:.1} s: the last checkpoint took {:.1} s, and {} sessions have to end",
        seconds(outage_ms),
        seconds(estimate.checkpoint_ms),
        estimate.sessions
    )
}
