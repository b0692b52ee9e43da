//! `pgfo switchover`: switches the primary role to a standby and waits for the promotion.

mod all_clusters;

use super::{Target, load, pipe, shutdown, writable};
use pgfo_api::requests::Primary;
use pgfo_api::switchover::{Answer, Check, OUTAGE_CHECK};
use pgfo_api::warmth::CACHE_CHECK;
use pgfo_config::{Config, read_duration};
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_log::analysis::Moment;
use pgfo_operations::client::shutdown::ShutdownEnd;
use pgfo_operations::client::switchover::{Outcome, Request, Switchover};
use serde_json::json;
use std::io::Write as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Arguments of `pgfo switchover`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Before clients are disconnected, the primary runs checkpoints to shorten its shutdown. If you interrupt the \
         command before it prints the checks, nothing else happens. Later, the switchover continues without the command.\n\nExit codes: 0 the standby is the new primary, and a new session has committed there; 1 its commits wait \
         for a standby, or another member took over; 5 refused; 6 outcome unknown, check `pgfo status` before \
         retrying; 7 the daemon is unreachable."
)]
pub struct SwitchoverArgs {
    /// Standby to promote. The default is a standby that passes the checks, chosen by lag, location and priority.
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// Moves the primaries of all clusters off this host, one after the other. It moves none unless all pass their checks. Exits with 1 if only some have moved.
    #[arg(long, conflicts_with_all = ["to", "at", "config"])]
    all_clusters: bool,
    /// Waits until this time (UTC) before switching over: `23:30`, or `2026-05-17 23:30`. The checks run now and again at that
    /// time. The command has to keep running; `pgfo schedule switchover` stores the request instead.
    #[arg(long, value_name = "TIME", value_parser = read_moment)]
    at: Option<SystemTime>,
    /// How long to wait for open transactions to finish. 0 means no wait.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = read_drain)]
    drain: Nanos,
    /// How long to wait for the checkpoints and the promotion, in addition to --drain. By default, the checkpoints run while they
    /// make progress, and the promotion gets 60s more than three times the estimated outage.
    #[arg(long, value_name = "TIME", value_parser = read_duration)]
    timeout: Option<Nanos>,
    /// Proceeds even if unlogged tables have rows, which the new primary lacks.
    #[arg(long)]
    discard_unlogged: bool,
    /// Proceeds even if a comparison has found a difference in the data of the new primary. `pgfo verify NAME` shows the difference.
    #[arg(long, requires = "to")]
    accept_data_difference: bool,
    /// Runs the checks and the checkpoints, and estimates the outage, without switching over.
    #[arg(long)]
    dry_run: bool,
    /// Omits the estimate. A dry run then causes no checkpoint. A switchover is requested at once, without warming the successor, and runs the checkpoints itself.
    #[arg(long)]
    no_estimate: bool,
    /// Also prints the checks that have passed.
    #[arg(long, short)]
    verbose: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

impl SwitchoverArgs {
    fn request(&self, to: Option<String>, dry_run: bool, estimates: bool) -> Request {
        Request {
            to,
            drain: self.drain,
            timeout: self.timeout,
            dry_run,
            estimates,
            discards_unlogged: self.discard_unlogged,
            accepts_difference: self.accept_data_difference,
            show: shutdown::show_progress(),
        }
    }
}

pub(super) fn read_drain(text: &str) -> Result<Nanos, String> {
    match text.trim() {
        "0" | "0s" | "0ms" => Ok(Nanos(0)),
        other => read_duration(other).map_err(|e| e.to_string()),
    }
}

pub(super) fn read_moment(text: &str) -> Result<SystemTime, String> {
    let now = SystemTime::now();
    moment_after(text, now).ok_or_else(|| {
        format!("{text:?} is not a valid future time; use \"23:30\" or \"YYYY-MM-DD 23:30\", in UTC or with an offset such as +02:00")
    })
}

/// Parses a time with optional seconds and an optional offset from UTC. A time without a date means its next occurrence.
fn moment_after(text: &str, now: SystemTime) -> Option<SystemTime> {
    let sign_at = text.rfind(['+', '-']).filter(|at| text[..*at].contains(':'));
    let Some((local, offset)) = sign_at.map(|at| text.split_at(at)) else {
        return utc_moment_after(text, now);
    };
    let (hours, minutes) = offset[1..].split_once(':')?;
    let (hours, minutes) = (
        hours.parse::<u64>().ok().filter(|it| *it <= 14)?,
        minutes.parse::<u64>().ok().filter(|it| *it < 60)?,
    );
    let length = Duration::from_mins(hours * 60 + minutes);
    if offset.starts_with('+') {
        Some(utc_moment_after(local, now + length)? - length)
    } else {
        Some(utc_moment_after(local, now - length)? + length)
    }
}

fn utc_moment_after(text: &str, now: SystemTime) -> Option<SystemTime> {
    let text =
        if text.matches(':').count() == 1 { format!("{}:00", text.trim()) } else { text.trim().to_owned() };
    let read = |text: &str| {
        let first = text.parse::<Moment>().ok()?.first.0;
        Some(UNIX_EPOCH + Duration::from_nanos(u64::try_from(first).ok()?))
    };
    if let Some(at) = read(&text) {
        return Some(at).filter(|at| *at > now);
    }
    let today = humantime::format_rfc3339_seconds(now).to_string();
    let at = read(&format!("{} {text}", today.split_once('T')?.0))?;
    Some(if at > now { at } else { at + DAY })
}

/// Sends the request to the daemon and waits for the outcome.
pub fn run(args: &SwitchoverArgs) -> anyhow::Result<Exit> {
    if args.all_clusters {
        return all_clusters::run(args);
    }
    let config = load(&args.target.config)?;
    if let Some(at) = args.at {
        if let Err(exit) = asked(args, &config, true, args.dry_run && !args.no_estimate)? {
            return Ok(exit);
        }
        if args.dry_run {
            return Ok(Exit::Ok);
        }
        pgfo_system::eprint_line!("waiting until {} UTC", humantime::format_rfc3339_seconds(at));
        while let Ok(left) = at.duration_since(SystemTime::now()) {
            // The system clock may be adjusted during the wait.
            std::thread::sleep(left.min(Duration::from_secs(1)));
        }
    }
    let switchover = match asked(args, &config, args.dry_run, !args.no_estimate)? {
        Ok(asked) => asked,
        Err(exit) => return Ok(exit),
    };
    switchover.outcome().map_or(Ok(Exit::Ok), |it| Ok(print_outcome(&switchover.answer, &it, args.json)?))
}

pub(super) fn print_outcome(answer: &Answer, outcome: &Outcome, json: bool) -> std::io::Result<Exit> {
    let seen = match &outcome.seen {
        Ok(seen) => seen,
        Err(Refusal { exit: Exit::Refused, why }) => {
            if json {
                let line = json!({ "changed": false, "primary": answer.primary, "given_up": why });
                writeln!(pipe::stdout(), "{line}")?;
            }
            pgfo_system::eprint_line!("pgfo: {} remains the primary: {why}", answer.primary);
            return Ok(Exit::Refused);
        }
        Err(unknown) => return Ok(unknown.report()),
    };
    let took_ms = u64::try_from(outcome.took.as_millis()).unwrap_or(u64::MAX);
    let Primary { primary, term } = &seen.on;
    let mut document = json!({ "changed": true, "primary": primary, "term": term, "took_ms": took_ms });
    let mut success = format!("{primary} is the primary of term {term}, {took_ms} ms after the request");
    shutdown::report_end(&answer.primary, outcome.shutdown.as_ref(), &mut document);
    if *primary != answer.primary {
        let is_clean = matches!(outcome.shutdown, Some(ShutdownEnd::Clean));
        let when = if is_clean { "within seconds" } else { "after any crash recovery" };
        success += &format!("\n{} will come back as a standby {when}", answer.primary);
    }
    let exit = writable::report(seen, json.then_some(document), &success)?;
    let Some(to) = answer.to.as_ref().filter(|to| *to != primary) else { return Ok(exit) };
    pgfo_system::eprint_line!("pgfo: {primary} took over instead of {to}; `pgfo explain` shows why");
    Ok(Exit::Degraded)
}

/// Sends the request and prints its checks. The inner error is the exit code of a refusal.
fn asked<'a>(
    args: &SwitchoverArgs,
    config: &'a Config,
    dry_run: bool,
    estimates: bool,
) -> anyhow::Result<Result<Switchover<'a>, Exit>> {
    let request = args.request(args.to.clone(), dry_run, estimates);
    let switchover = match Switchover::request(config, request) {
        Ok(requested) => requested,
        Err(refusal) => return Ok(Err(refusal.report())),
    };
    print_checks(&switchover.answer, dry_run, Detail::of(args.json, args.verbose))?;
    Ok(if switchover.is_forbidden() { Err(Exit::Refused) } else { Ok(switchover) })
}

/// How much of the checks to print.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    /// The checks that need attention, and the estimates of a dry run.
    Brief,
    Verbose,
    Json,
}

impl Detail {
    pub(super) const fn of(json: bool, verbose: bool) -> Self {
        match (json, verbose) {
            (true, _) => Self::Json,
            (false, true) => Self::Verbose,
            (false, false) => Self::Brief,
        }
    }
}

pub(super) fn print_checks(answer: &Answer, dry_run: bool, detail: Detail) -> std::io::Result<()> {
    if detail == Detail::Json {
        // The last line of a switchover that begins says what it has changed.
        let mut line = json!(answer);
        if dry_run || !answer.begins {
            line["changed"] = false.into();
        }
        return writeln!(pipe::stdout(), "{line}");
    }
    let mut out = pipe::stdout();
    let to = answer.to.as_deref().unwrap_or("(undecided)");
    writeln!(out, "switchover from {} (term {}) to {to}", answer.primary, answer.term)?;
    let is_estimate = |it: &Check| dry_run && [CACHE_CHECK, OUTAGE_CHECK].contains(&it.check.as_str());
    let is_shown = |it: &&Check| detail == Detail::Verbose || it.forbids || it.note || is_estimate(it);
    for Check { check, says, forbids, note } in answer.checks.iter().filter(is_shown) {
        let (style, mark) = match (forbids, note) {
            (true, _) => (anstyle::AnsiColor::Red, "no"),
            (_, true) => (anstyle::AnsiColor::Yellow, "!"),
            _ => (anstyle::AnsiColor::Green, "ok"),
        };
        let style = style.on_default();
        // Scripts rely on the stored identifier, so only the label differs.
        let label = if check == "foreseen" { "readiness" } else { check };
        writeln!(out, "  {style}{mark:<3}{style:#} {label:<13} {says}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_applies_to_the_date_too() {
        let utc = |text| humantime::parse_rfc3339(text).unwrap();
        let now = utc("2027-01-09T23:00:00Z");
        assert_eq!(moment_after("02:30+02:00", now), Some(utc("2027-01-10T00:30:00Z")));
        assert_eq!(moment_after("2027-01-09 20:00 -05:00", now), Some(utc("2027-01-10T01:00:00Z")));
        assert_eq!(moment_after("2027-01-10 00:30+02:00", now), None);
    }

    #[test]
    fn a_time_is_the_next_one() {
        let now = humantime::parse_rfc3339("2026-05-17T12:00:00Z").unwrap();
        let read = |text| moment_after(text, now).map(|at| humantime::format_rfc3339_seconds(at).to_string());
        assert_eq!(read("23:30").unwrap(), "2026-05-17T23:30:00Z");
        assert_eq!(read(" 03:00 ").unwrap(), "2026-05-18T03:00:00Z");
        assert_eq!(read("2026-05-18 01:02").unwrap(), "2026-05-18T01:02:00Z");
        assert_eq!(read("2026-05-18T01:02:03Z").unwrap(), "2026-05-18T01:02:03Z");
        assert_eq!(read("20260518T010203Z").unwrap(), "2026-05-18T01:02:03Z");
        for wrong in ["", "25:00", "tomorrow", "2026-05-16 23:30"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
        assert_eq!((read_drain("0"), read_drain("10s")), (Ok(Nanos(0)), Ok(Nanos(10_000_000_000))));
    }
}
