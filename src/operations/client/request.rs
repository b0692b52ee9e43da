//! Submits a command to the daemon, and awaits its outcome by the request's ID.

mod older;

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
    awaits: Awaits,
    pub until: Instant,
}

enum Awaits {
    Id(Option<RequestId>),
    /// The daemon runs an earlier release, which has no request IDs.
    Older {
        command: Command,
        receipt: Value,
    },
}

/// Submits a command, and returns its receipt. The outcome is unknown if there is none after `timeout`.
pub fn submit<R: DeserializeOwned>(
    config: &Config,
    command: Command,
    timeout: Duration,
) -> Result<(R, Submission<'_>), Refusal> {
    let send = |timeout: Duration| {
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        ask(config, &Request::Submit { command: command.clone(), timeout_ms })
    };
    // A daemon of an earlier release restarts for this adoption, possibly before it replies. A repetition joins the adoption
    // that is under way.
    let restarts = matches!(&command, Command::Adopt(asked) if asked.others_gone);
    let answer = if restarts { across_restart(timeout, send) } else { send(timeout) };
    let (receipt, awaits) = match answer {
        Ok(answer) => {
            let Submitted { id, receipt } = read::<Submitted<Value>>(answer)?;
            (receipt, Awaits::Id(id))
        }
        Err(ClientError::Refused(why)) if why.code == "bad-request" => {
            let receipt = older::submit(config, &command).map_err(|why| Refusal::from(&why))?;
            (receipt.clone(), Awaits::Older { command, receipt })
        }
        Err(why) => return Err(Refusal::from(&why)),
    };
    Ok((read(receipt)?, Submission { config, awaits, until: Instant::now() + timeout }))
}

/// Returns the daemon's answer to a dry run, and waits while its refusal is transient. `is_forced` says that hosts have failed.
pub fn ask_until_decided(
    config: &Config,
    dry_run: &Request,
    within: Duration,
    is_forced: bool,
    mut report: impl FnMut(&ControlError),
) -> Result<Value, Refusal> {
    let (begun, mut reported) = (Instant::now(), None);
    let may_be_stale =
        |code: &str| is_forced && MAY_BE_STALE.contains(&code) && begun.elapsed() < within.min(STALE_FOR);
    loop {
        match ask(config, dry_run) {
            Err(ClientError::Refused(why)) if TRANSIENT.contains(&&*why.code) && begun.elapsed() < within => {
                if reported.as_ref() != Some(&why) {
                    report(&why);
                    reported = Some(why);
                }
            }
            Err(ClientError::Refused(why)) if may_be_stale(&why.code) => {}
            answer => return answer.map_err(|why| Refusal::from(&why)),
        }
        std::thread::sleep(2 * RECONNECT_INTERVAL);
    }
}

/// Calls `send` with the remaining time, and repeats the call if its reply is lost. If no repetition succeeds, the outcome stays
/// unknown, because the first call may have taken effect.
fn across_restart(
    timeout: Duration,
    mut send: impl FnMut(Duration) -> Result<Value, ClientError>,
) -> Result<Value, ClientError> {
    let until = Instant::now() + timeout;
    let (path, mut cause) = match send(timeout) {
        Err(ClientError::Unknown { path, cause }) => (path, cause),
        answer => return answer,
    };
    while Wait::until(until, RECONNECT_INTERVAL).pause().is_ok() {
        match send(until.saturating_duration_since(Instant::now())) {
            Ok(answer) => return Ok(answer),
            Err(ClientError::Refused(why)) => {
                cause = std::io::Error::other(format!("it then refused a repetition ({why})"));
                break;
            }
            // The daemon is still restarting.
            Err(_) => {}
        }
    }
    Err(ClientError::Unknown { path, cause })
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
        let mut sink = |part: StreamPart<'_>| -> std::io::Result<()> {
            if let StreamPart::Item(item) = part
                && let Some(progress) = serde_json::from_value(item)?
            {
                report(progress);
            }
            Ok(())
        };
        let outcome = match &self.awaits {
            Awaits::Id(Some(id)) => self.by_id(*id, &mut sink)?,
            Awaits::Id(None) => Outcome::Refused("the daemon did not start the command".to_owned()),
            Awaits::Older { command, receipt } => {
                older::outcome(self.config, command, receipt, self.until, &mut sink)
                    .map_err(|why| Refusal::from(&why))?
            }
        };
        match outcome {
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::ErrorKind;

    fn lost() -> Result<Value, ClientError> {
        Err(ClientError::Unknown { path: "s".into(), cause: ErrorKind::UnexpectedEof.into() })
    }

    fn down() -> Result<Value, ClientError> {
        Err(ClientError::NotRunning { path: "s".into(), cause: ErrorKind::NotFound.into() })
    }

    fn exit(timeout: Duration, replies: Vec<Result<Value, ClientError>>) -> Exit {
        let mut replies = replies.into_iter();
        let answer = across_restart(timeout, |_| replies.next().unwrap_or_else(down));
        answer.map_or_else(|why| Exit::from(&why), |_| Exit::Ok)
    }

    #[test]
    fn a_command_is_repeated_only_after_a_lost_reply() {
        let long = Duration::from_secs(60);
        assert_eq!(exit(long, vec![lost(), down(), Ok(Value::Null)]), Exit::Ok);
        assert_eq!(exit(long, vec![down(), Ok(Value::Null)]), Exit::Unreachable);
        let refused =
            Err(ClientError::Refused(pgfo_system::control::ControlError::new("paused", "why", "remedy")));
        assert_eq!(exit(long, vec![lost(), refused, Ok(Value::Null)]), Exit::Unknown);
        assert_eq!(exit(RECONNECT_INTERVAL, vec![lost()]), Exit::Unknown);
    }
}
