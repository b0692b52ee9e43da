//! `pgfo pause` and `pgfo resume`: suspend fencing and automatic failover during planned maintenance.

use super::commit_check::await_commit;
use super::request::submit;
use super::{Target, load, pipe};
use pgfo_api::requests::{PauseReceipt, Primary, ResumeReceipt};
use pgfo_api::status::PauseSeen;
use pgfo_config::read_duration;
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::Command;
use serde_json::json;
use std::io::Write as _;
use std::time::Duration;

/// The reason has to fit into one line of `pgfo status`.
const REASON_CHARS_MAX: usize = 200;

/// Arguments of `pgfo pause`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the cluster is paused; 5 refused; 6 outcome unknown, check `pgfo status`; 7 the daemon is unreachable."
)]
pub struct PauseArgs {
    /// Duration of the pause, at most one day. The pause then ends automatically. If the cluster is already paused, this
    /// replaces the remaining time.
    #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = read_duration)]
    lasts: Nanos,
    /// Reason for the pause, shown by `pgfo status`.
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = read_reason)]
    reason: String,
    /// How long to wait until the cluster is paused.
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = read_duration)]
    timeout: Nanos,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Arguments of `pgfo resume`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the primary is guarded again, and a new session has committed there; 1 the pause is over, but \
         commits wait for a standby; 5 refused; 6 timed out, check `pgfo status`; 7 the \
         daemon is unreachable."
)]
pub struct ResumeArgs {
    /// How long to wait until there is a primary.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = read_duration)]
    timeout: Nanos,
    /// Confirms that no PostgreSQL process remains on the paused primary, including backends, and that none will start.
    /// Required only while the primary's daemon is unreachable.
    #[arg(long)]
    paused_primary_is_gone: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

impl PauseArgs {
    /// Returns the arguments for a pause that another command requests.
    pub(super) fn of(target: Target, lasts: Nanos, reason: &str, json: bool) -> Self {
        let timeout = Nanos::from_millis(15_000);
        Self { lasts, reason: reason.to_owned(), timeout, json, target }
    }
}

impl ResumeArgs {
    /// Returns the arguments for ending a pause that another command requested.
    pub(super) fn of(target: Target, json: bool) -> Self {
        Self { timeout: Nanos::from_millis(60_000), paused_primary_is_gone: false, json, target }
    }
}

fn read_reason(text: &str) -> Result<String, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    match text.chars().count() {
        long if long > REASON_CHARS_MAX => {
            Err(format!("the reason has {long} characters, but at most {REASON_CHARS_MAX} are allowed"))
        }
        _ => Ok(text),
    }
}

/// Returns the operator's user name, from `sudo` or the login session.
pub(super) fn operator() -> String {
    let named = ["SUDO_USER", "LOGNAME", "USER"].into_iter().filter_map(|key| std::env::var(key).ok());
    named.into_iter().find(|name| !name.is_empty()).unwrap_or_else(|| "an operator".to_owned())
}

/// Requests a pause and waits until it is active.
pub fn pause(args: &PauseArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    let command =
        Command::Pause { lasts_ms: args.lasts.as_millis(), by: operator(), reason: args.reason.clone() };
    let (receipt, submission) =
        match submit::<PauseReceipt>(&config, command, Duration::from_nanos(args.timeout.0)) {
            Ok(submitted) => submitted,
            Err(refusal) => return Ok(refusal.report()),
        };
    let seen: PauseSeen = match submission.outcome() {
        Ok(seen) => seen,
        Err(Refusal { exit: Exit::Refused, why }) => {
            return Ok(Refusal::refused(format!("not paused: {why}; see `pgfo status`")).report());
        }
        Err(unknown) => return Ok(unknown.report()),
    };
    if let Some(warning) = &receipt.warning {
        anstream::eprintln!("warning: {warning}");
    }
    if args.json {
        writeln!(pipe::stdout(), "{}", json!({ "changed": true, "pause": seen }))?;
    } else {
        let until = &seen.until;
        writeln!(
            pipe::stdout(),
            "paused until {until}: automatic failover is off, and PostgreSQL may be restarted"
        )?;
    }
    Ok(Exit::Ok)
}

/// Ends a pause and waits until there is a primary. If the paused primary is down, a standby takes over.
pub fn resume(args: &ResumeArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    let command = Command::Resume { confirmed: args.paused_primary_is_gone };
    let outcome = match submit(&config, command, Duration::from_nanos(args.timeout.0)) {
        Ok((ResumeReceipt { paused: false }, _)) => {
            anstream::eprintln!("the cluster is not paused");
            if args.json {
                writeln!(pipe::stdout(), "{}", json!({ "changed": false }))?;
            }
            return Ok(Exit::Ok);
        }
        Ok((_, submission)) => submission.outcome().and_then(|elected| {
            let seen = await_commit(&config, elected, submission.until);
            seen.map_err(|it| Refusal { why: format!("the pause is over: {}", it.why), ..it })
        }),
        Err(refusal) => Err(refusal),
    };
    let seen = match outcome {
        Ok(seen) => seen,
        Err(refusal) => return Ok(refusal.report()),
    };
    let Primary { primary, term } = &seen.on;
    let document = args.json.then(|| json!({ "changed": true, "primary": primary, "term": term }));
    Ok(seen.report(document, &format!("the pause is over: {primary} is the primary of term {term}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_one_line() {
        assert_eq!(read_reason(" new\tkernel\r\n for \u{a0}node1 ").unwrap(), "new kernel for node1");
        assert!(read_reason(&"x".repeat(201)).unwrap_err().contains("201"));
    }
}
