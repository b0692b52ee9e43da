//! Submits a command to the daemon, and awaits its outcome by the request's ID.

use super::{ask, connect};
use pgfo_api::adoption::TRANSIENT;
use pgfo_api::requests::{Outcome, Submitted};
use pgfo_config::Config;
use pgfo_events::RequestId;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::{ClientError, Command, ControlError, Request, StreamPart};
use pgfo_system::wait::Wait;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use std::time::{Duration, Instant};

/// How often to connect again to a daemon that is restarting.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// Refusals that may be based on the last heartbeats of hosts that have just failed. `STALE_FOR` is how long those heartbeats
/// remain valid at default settings.
const MAY_BE_STALE: [&str; 2] = ["primary-lives", "quorum-reachable"];
const STALE_FOR: Duration = Duration::from_secs(4);

/// A command that the daemon has checked.
pub struct Submission<'a> {
    config: &'a Config,
    /// `None` if there is no outcome to await.
    id: Option<RequestId>,
    pub until: Instant,
}

/// Submits a command, and returns its receipt. The outcome is unknown if there is none after `timeout`.
pub fn submit<R: DeserializeOwned>(
    config: &Config,
    command: Command,
    timeout: Duration,
) -> Result<(R, Submission<'_>), Refusal> {
    let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    let answer = ask(config, &Request::Submit { command, timeout_ms }).map_err(|why| Refusal::from(&why))?;
    let Submitted { id, receipt } = read(answer)?;
    Ok((receipt, Submission { config, id, until: Instant::now() + timeout }))
}

/// Returns the receipt of a dry run, and waits while its refusal is transient. `is_forced` says that hosts have failed.
pub fn ask_until_decided<R: DeserializeOwned>(
    config: &Config,
    dry_run: Command,
    within: Duration,
    is_forced: bool,
    mut report: impl FnMut(&ControlError),
) -> Result<R, Refusal> {
    let request = Request::Submit { command: dry_run, timeout_ms: 0 };
    let (begun, mut reported) = (Instant::now(), None);
    let may_be_stale =
        |code: &str| is_forced && MAY_BE_STALE.contains(&code) && begun.elapsed() < within.min(STALE_FOR);
    loop {
        match ask(config, &request) {
            Err(ClientError::Refused(why)) if TRANSIENT.contains(&&*why.code) && begun.elapsed() < within => {
                if reported.as_ref() != Some(&why) {
                    report(&why);
                    reported = Some(why);
                }
            }
            Err(ClientError::Refused(why)) if may_be_stale(&why.code) => {}
            Err(why) => return Err(Refusal::from(&why)),
            Ok(answer) => return Ok(read::<Submitted<R>>(answer)?.receipt),
        }
        std::thread::sleep(2 * RECONNECT_INTERVAL);
    }
}

impl Submission<'_> {
    /// Waits until the command is done. The error of a refused command has [`Exit::Refused`], and that of an unknown outcome
    /// has [`Exit::Unknown`].
    pub fn outcome<D: DeserializeOwned>(&self) -> Result<D, Refusal> {
        self.outcome_with(|_: IgnoredAny| {})
    }

    /// Like [`Self::outcome`], and passes each progress report to `report`.
    pub fn outcome_with<D: DeserializeOwned, P: DeserializeOwned>(
        &self,
        mut report: impl FnMut(P),
    ) -> Result<D, Refusal> {
        let Some(id) = self.id else { return Err(Refusal::refused("the daemon did not start the command")) };
        let sink = |part: StreamPart<'_>| -> std::io::Result<()> {
            if let StreamPart::Item(item) = part
                && let Some(progress) = serde_json::from_value(item)?
            {
                report(progress);
            }
            Ok(())
        };
        match self.by_id(id, sink)? {
            Outcome::Done(done) => read(done),
            Outcome::Refused(why) => Err(Refusal::refused(why)),
            Outcome::Unknown(why) => Err(Refusal { exit: Exit::Unknown, why }),
        }
    }

    /// If the daemon restarts during the command, its next process knows the request too.
    fn by_id(
        &self,
        id: RequestId,
        mut sink: impl FnMut(StreamPart<'_>) -> std::io::Result<()>,
    ) -> Result<Outcome<Value>, Refusal> {
        loop {
            match connect(self.config)
                .and_then(|mut client| client.stream(&Request::Outcome { id }, &mut sink))
            {
                Ok(outcome) => return read(outcome),
                Err(_) if Wait::until(self.until, RECONNECT_INTERVAL).pause().is_ok() => {}
                Err(why) => {
                    let why = format!(
                        "the command may still take effect; run `pgfo status` on another member: {why}"
                    );
                    return Ok(Outcome::Unknown(why));
                }
            }
        }
    }
}

fn read<T: DeserializeOwned>(answer: Value) -> Result<T, Refusal> {
    serde_json::from_value(answer).map_err(|why| Refusal::from(&ClientError::Reply(why.to_string())))
}
