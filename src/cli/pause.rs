//! `pgfo pause` and `pgfo resume`: suspend fencing and automatic failover during planned maintenance.

use super::commit_check::Writable;
use super::{Target, load, pipe, writable};
use pgfo_api::requests::Primary;
use pgfo_config::read_duration;
use pgfo_core::Nanos;
use pgfo_host::exit::Exit;
use pgfo_operations::client::pause::{self, Paused};
use serde_json::json;
use std::io::Write as _;
use std::time::Duration;

pub(super) use pause::operator;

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

pub(super) fn read_reason(text: &str) -> Result<String, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    match text.chars().count() {
        long if long > REASON_CHARS_MAX => {
            Err(format!("the reason has {long} characters, but at most {REASON_CHARS_MAX} are allowed"))
        }
        _ => Ok(text),
    }
}

/// Requests a pause and waits until it is active.
pub fn pause(args: &PauseArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    match pause::begin(&config, args.lasts, &args.reason, Duration::from_nanos(args.timeout.0)) {
        Ok(paused) => Ok(print_paused(&paused, args.json).map(|()| Exit::Ok)?),
        Err(refusal) => Ok(refusal.report()),
    }
}

pub(super) fn print_paused(Paused { seen, warning }: &Paused, json: bool) -> std::io::Result<()> {
    warning.iter().for_each(|warning| pipe::warn(warning));
    if json {
        return writeln!(pipe::stdout(), "{}", json!({ "changed": true, "pause": seen }));
    }
    writeln!(
        pipe::stdout(),
        "paused until {}: automatic failover is off, and PostgreSQL may be restarted",
        seen.until
    )
}

/// Ends a pause and waits until there is a primary. If the paused primary is down, a standby takes over.
pub fn resume(args: &ResumeArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    match pause::end(&config, args.paused_primary_is_gone, Duration::from_nanos(args.timeout.0)) {
        Ok(seen) => Ok(print_resumed(seen.as_ref(), args.json)?),
        Err(refusal) => Ok(refusal.report()),
    }
}

pub(super) fn print_resumed(seen: Option<&Writable>, json: bool) -> std::io::Result<Exit> {
    let Some(seen) = seen else {
        pgfo_system::eprint_line!("the cluster is not paused");
        if json {
            writeln!(pipe::stdout(), "{}", json!({ "changed": false }))?;
        }
        return Ok(Exit::Ok);
    };
    let Primary { primary, term } = &seen.on;
    let document = json.then(|| json!({ "changed": true, "primary": primary, "term": term }));
    writable::report(seen, document, &format!("the pause is over: {primary} is the primary of term {term}"))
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
