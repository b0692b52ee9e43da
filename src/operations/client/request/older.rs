//! Runs a command on a daemon of release 0.1 or 0.2, which is still running after the executable was upgraded. Such a daemon
//! has no request IDs, so the outcome is derived from its other answers. A later daemon that lacks a new form of a command
//! gets its earlier form in the same way.

use crate::client::{ask, connect};
use pgfo_api::adoption::TRANSIENT;
use pgfo_api::requests::Outcome;
use pgfo_config::Config;
use pgfo_system::control::{ClientError, Command, Request, StreamPart};
use pgfo_system::wait::Wait;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often an adoption or a membership change is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Sends the command's own request, and returns the receipt.
pub(super) fn submit(config: &Config, command: &Command) -> Result<Value, ClientError> {
    let request = match command.clone() {
        Command::Switchover { to, drain_ms, dry_run, .. } => Request::Switchover { to, drain_ms, dry_run },
        Command::Pause { lasts_ms, by, reason } => Request::Pause { lasts_ms, by, reason },
        Command::PauseForRestart { lasts_ms, by } => {
            Request::Pause { lasts_ms, by, reason: pgfo_events::RESTART_REASON.to_owned() }
        }
        Command::Resume { confirmed } => Request::Resume { confirmed },
        Command::Restart { name, dry_run } => Request::Restart { name, dry_run },
        Command::ChangeMember { member, edition } => Request::ChangeMember { member, edition },
        Command::Adopt(asked) if !asked.is_forced() && !asked.dry_run => {
            return match ask(config, &Request::Adopt { name: asked.name, confirmed: asked.confirmed }) {
                Err(ClientError::Refused(why)) if TRANSIENT.contains(&&*why.code) => {
                    Ok(json!({ "primary": false }))
                }
                answer => answer,
            };
        }
        Command::AwaitRestart { .. } | Command::Rejoin { .. } => return Ok(Value::Null),
        // The daemon does not know the command in any form, and reports that.
        command => Request::Submit { command, timeout_ms: 0 },
    };
    ask(config, &request)
}

/// Polls the daemon until the command has an outcome.
pub(super) fn outcome(
    config: &Config,
    command: &Command,
    receipt: &Value,
    until: Instant,
    sink: impl FnMut(StreamPart<'_>) -> std::io::Result<()>,
) -> Result<Outcome<Value>, ClientError> {
    if let Command::Rejoin { name, dry_run, rebuild, timeout_ms } = command.clone() {
        return connect(config)?
            .stream(&Request::Rejoin { name, dry_run, rebuild, timeout_ms }, sink)
            .map(Outcome::Done);
    }
    let (mut sent_at, mut obstacle) = (Instant::now(), String::new());
    while Wait::until(until, POLL_INTERVAL).pause().is_ok() {
        let mut polled = poll(config, command, receipt);
        let repeats = matches!(command, Command::Adopt(_) | Command::ChangeMember { .. });
        if repeats && matches!(polled, Ok(None)) && sent_at.elapsed() >= REPEAT_INTERVAL {
            sent_at = Instant::now();
            polled = submit(config, command).map(|_| None);
        }
        match polled {
            Ok(Some(outcome)) => return Ok(outcome),
            Ok(None) => {}
            // The daemon, or the PostgreSQL that it queries, may be restarting.
            Err(why) => obstacle = format!(" ({why})"),
        }
    }
    Ok(Outcome::Unknown(format!(
        "the command has not ended yet, but may still take effect{obstacle}; see `pgfo status`"
    )))
}

fn poll(config: &Config, command: &Command, receipt: &Value) -> Result<Option<Outcome<Value>>, ClientError> {
    let now = match command {
        Command::Restart { name, .. } | Command::AwaitRestart { name, .. } => {
            ask(config, &Request::Restart { name: name.clone(), dry_run: true })?
        }
        Command::ChangeMember { .. } => ask(config, &Request::Members)?,
        _ => ask(config, &Request::Status)?,
    };
    let is_back = |started: Option<i64>| {
        let serves = now["in_recovery"] == false || now["streams"] == true && !now["heard_ms_ago"].is_null();
        now["started"].as_i64() != started && serves
    };
    let is_done = match command {
        Command::Switchover { .. } => {
            let switchover = &now["switchover"];
            if let Some(why) = switchover["given_up"].as_str().filter(|_| switchover["id"] != receipt["last"])
            {
                return Ok(Some(Outcome::Refused(why.to_owned())));
            }
            !now["primary"].is_null() && now["term"].as_u64() > receipt["term"].as_u64()
        }
        Command::Pause { .. } | Command::PauseForRestart { .. } => {
            let pause = &now["pause"];
            return Ok((pause["begun"] == true && pause["id"] != receipt["last"])
                .then(|| Outcome::Done(pause.clone())));
        }
        Command::Resume { .. } => {
            now["paused"].is_null() && now["pause"].is_null() && !now["primary"].is_null()
        }
        Command::Restart { .. } => {
            is_back(receipt["started"].as_i64()) && now["in_recovery"] == receipt["in_recovery"]
        }
        Command::AwaitRestart { started, .. } => is_back(Some(*started)),
        Command::Adopt(asked) => now["primary"] == asked.name,
        Command::ChangeMember { member, .. } => {
            let wanted = json!(member);
            let is_wanted =
                |m: &Value| wanted.as_object().into_iter().flatten().all(|(key, value)| m[key] == *value);
            now["settled"] == true && now["members"].as_array().into_iter().flatten().any(is_wanted)
        }
        _ => false,
    };
    Ok(is_done.then_some(Outcome::Done(now)))
}
