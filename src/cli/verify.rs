//! `pgfo verify`: has the standbys' daemons compare their data with the primary's, and prints the differences.

use crate::call::{call, concurrently};
use crate::{Target, load, pipe};
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use pgfo_api::status::{Role, bytes};
use pgfo_api::verify::{Outcome, Verification, Verify, remedy};
use pgfo_config::{ByteCount, Config, read_verify_rate};
use pgfo_events::printable;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::client::status;
use pgfo_system::text::counted;
use pgfo_verify::DIFFERENCES_MAX;
use serde_json::json;
use std::io::{self, Write};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(8);

/// The arguments of `pgfo verify`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the data is equal; 1 it differs; 2 the command line or the configuration is invalid; 5 there \
    is nothing to compare; 6 a standby could not be compared completely; 7 the local daemon did not respond."
)]
pub struct VerifyArgs {
    /// The standby to compare. Without a name, or with the primary's, all standbys are compared.
    name: Option<String>,
    /// Limits the bytes per second that each standby compares, such as `50MB`. The default is no limit.
    #[arg(long, value_name = "SIZE", value_parser = read_verify_rate)]
    max_rate: Option<ByteCount>,
    /// Prints the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Runs `pgfo verify`.
pub fn run(args: &VerifyArgs) -> anyhow::Result<Exit> {
    let (config, primary, standbys) = match choose(args) {
        Ok(chosen) => chosen,
        Err(refusal) => return Ok(refusal.report()),
    };
    let bars = MultiProgress::with_draw_target(if args.json {
        ProgressDrawTarget::hidden()
    } else {
        ProgressDrawTarget::stderr()
    });
    let style = ProgressStyle::with_template(
        "{prefix} {wide_bar} {bytes} of {total_bytes}, {binary_bytes_per_sec}, {eta} left",
    )?;
    let request = Verify { id: rand::random(), rate_max: args.max_rate.map(|rate| rate.0) };
    let results = concurrently(&standbys.iter().collect::<Vec<_>>(), |name| {
        let bar = bars.add(ProgressBar::no_length().with_style(style.clone()).with_prefix(name.clone()));
        let result = follow(&config, name, &request, &bar);
        bar.finish_and_clear();
        Verification { member: name.clone(), ..result }
    });
    let has = |outcome| results.iter().any(|it| it.result == Some(outcome));
    let (outcome, exit) = match (has(Outcome::Differs), has(Outcome::Unknown)) {
        (true, _) => (Outcome::Differs, Exit::Degraded),
        (false, true) => (Outcome::Unknown, Exit::Unknown),
        (false, false) => (Outcome::Equal, Exit::Ok),
    };
    let mut out = pipe::stdout();
    if args.json {
        writeln!(out, "{:#}", json!({ "result": outcome, "primary": primary, "members": results }))?;
    } else {
        results.iter().try_for_each(|result| print(result, &primary, &mut out))?;
    }
    Ok(exit)
}

/// Returns the configuration, the primary, and the standbys to compare.
fn choose(args: &VerifyArgs) -> Result<(Config, String, Vec<String>), Refusal> {
    let config = load(&args.target.config).map_err(|why| format!("{why:#}"))?;
    if config.postgres.is_none() {
        return Err(Refusal::refused(format!(
            "{} is a witness: run the command on a data member",
            config.node.name
        )));
    }
    let status = status(&config)?;
    let primary = status.primary.ok_or_else(|| {
        Refusal::refused("there is no primary to compare with: see `pgfo status`".to_owned())
    })?;
    let standbys = status.members.into_iter().filter(|it| it.role != Role::Witness && it.name != primary);
    let standbys: Vec<String> = standbys.map(|it| it.name).collect();
    match args.name.as_ref().filter(|name| **name != primary) {
        _ if standbys.is_empty() => {
            Err(Refusal::refused(format!("there is no standby to compare with {primary}")))
        }
        None => Ok((config, primary, standbys)),
        Some(name) if standbys.contains(name) => Ok((config, primary, vec![name.clone()])),
        Some(name) => Err(format!(
            "{name:?} is no data member of this cluster; the standbys are {}",
            standbys.join(", ")
        )
        .into()),
    }
}

/// Asks a standby for its progress until its comparison has ended.
fn follow(config: &Config, name: &str, request: &Verify, bar: &ProgressBar) -> Verification {
    let mut last = Verification::default();
    while last.result.is_none() {
        match call(config, name, request, TIMEOUT)
            .map_err(|it| it.why)
            .and_then(|reply| reply.map_err(|why| why.to_string()))
        {
            Ok(progress) => last = progress,
            Err(why) => (last.result, last.incomplete_because) = (Some(Outcome::Unknown), Some(why)),
        }
        bar.set_length(last.total_bytes);
        bar.set_position(last.compared_bytes);
    }
    last
}

fn print(result: &Verification, primary: &str, out: &mut impl Write) -> io::Result<()> {
    let Verification { member, differences, .. } = result;
    let mut line = |text: String| writeln!(out, "{}", printable(text));
    if let Some(why) = &result.incomplete_because {
        line(format!("{member} could not be compared completely, so its state is unknown: {why}."))?;
    }
    if result.result == Some(Outcome::Equal) {
        line(format!(
            "{member} has the same data as {primary} ({} compared).",
            bytes(result.compared_bytes)
        ))?;
    }
    if !differences.is_empty() {
        let at_least = if differences.len() == DIFFERENCES_MAX { "at least " } else { "" };
        line(format!(
            "{member} differs from {primary} in {at_least}{}:",
            counted(differences.len(), "place", "places")
        ))?;
        differences.iter().try_for_each(|difference| line(format!("  {difference}")))?;
        result.origins.iter().try_for_each(|origin| line(format!("{origin}.")))?;
        line(format!("Remedy: {}.", remedy(member, differences)))?;
    }
    if result.changing_pages > 0 {
        let pages = counted(result.changing_pages, "page was", "pages were");
        line(format!(
            "{pages} left out for {member}, because the WAL since the last checkpoint rewrites them."
        ))?;
    }
    Ok(())
}
