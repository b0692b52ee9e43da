//! `pgfo timing`: shows the timing preset of all members, and changes it while the cluster runs.

use super::members::{KEYS, Replies, joined_data_members, offer, source};
use crate::report::Report;
use crate::{Target, load};
use pgfo_api::overrides::Inspected;
use pgfo_api::stalls::{StallMargin, seconds};
use pgfo_config::{Config, Override, Overrides, Preset};
use pgfo_host::exit::{Exit, Refusal};
use serde_json::json;

/// Arguments of `pgfo timing`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 done; 1 the members differ, or one has not applied the preset; 5 refused; 6 outcome unknown; 7 \
         the daemon is unreachable."
)]
pub struct TimingArgs {
    /// Preset for all members: `default` (a lease of 4 s), `fast` (700 ms, for bare metal on a LAN), `tolerant` (10 s, for noisy
    /// clouds and WANs), or the stall that the primary must survive, from `3s` to `60s`. `reset` returns to `timing.preset` in the
    /// members' files. Without a preset, the command shows the current timing and the longest recent stalls.
    #[arg(value_parser = read_choice)]
    preset: Option<Choice>,
    /// Shows what would change without changing anything.
    #[arg(long, requires = "preset")]
    dry_run: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// A preset, or `None` for that of the members' files.
#[derive(Clone, Copy, Debug)]
struct Choice(Option<Preset>);

fn read_choice(text: &str) -> Result<Choice, String> {
    (text != "reset").then(|| text.parse()).transpose().map(Choice)
}

/// Runs the command.
pub fn run(args: &TimingArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    let mut report = Report::new(args.json, args.dry_run, KEYS);
    let done = Replies::collect(&config, None).and_then(|before| {
        let Some(Choice(wanted)) = args.preset else { return Ok(show(&before, &mut report)) };
        change(&config, &before, wanted, args.dry_run, &mut report)
    });
    report.finish(done)
}

/// Changes the preset for another command, which shows nothing of it. `pgfo status` reports a member that has not applied it.
pub(crate) fn set(config: &Config, preset: Preset) -> Result<(), Refusal> {
    change(config, &Replies::collect(config, None)?, Some(preset), false, &mut Report::default()).map(drop)
}

fn change(
    config: &Config,
    before: &Replies<'_>,
    value: Option<Preset>,
    dry_run: bool,
    report: &mut Report,
) -> Result<Exit, Refusal> {
    crate::require_data_member(config)?;
    before.require_majority()?;
    before.require_data_members(config)?;
    let newest = before.overrides();
    let highest = before.edition(|it| it.timing.edition);
    let is_new = newest.timing.value != value || highest > newest.timing.edition;
    let edition = highest.saturating_add(u32::from(is_new));
    let overrides = Overrides { timing: Override { edition, value }, ..newest };
    let preview = Replies::collect(config, Some(&overrides))?;
    preview.require_no_obstacle()?;
    if is_new && !differing(&preview, |it| it.timing.preset).is_empty() {
        let files = differing(&preview, |it| it.timing.preset);
        return Err(Refusal::refused(format!(
            "the members' files have different presets ({files}): give them the same timing.preset, and reload them first"
        )));
    }
    let what =
        value.map_or_else(|| "the preset of their files".to_owned(), |it| format!("the preset \"{it}\""));
    report.set("would_change", is_new);
    if dry_run {
        report.lines.push(format!("The members would use {what}:"));
        return Ok(show(&preview, report));
    }
    report.changed = is_new;
    let is_complete = offer(config, &overrides, &joined_data_members(config)?, report)?;
    report.lines.push(format!("The members {} {what}:", if is_new { "now use" } else { "already use" }));
    let shown = show(&Replies::collect(config, None)?, report);
    let outdated = "The clients' timeouts follow the timing: run `pgfo status --connection-string` and `pgfo haproxy` again.";
    report.lines.extend(is_new.then(|| outdated.to_owned()));
    Ok(if is_complete { shown } else { Exit::Degraded })
}

/// Returns each member with its value if the values differ, and an empty text otherwise.
fn differing<T: PartialEq + std::fmt::Display>(
    replies: &Replies<'_>,
    of: impl Fn(&Inspected) -> T,
) -> String {
    let values: Vec<_> = replies.answered().map(|(member, it)| (&member.name, of(it))).collect();
    let differ = values.windows(2).any(|pair| pair[0].1 != pair[1].1);
    values
        .iter()
        .filter(|_| differ)
        .map(|(name, value)| format!("{name}: {value}"))
        .collect::<Vec<_>>()
        .join(", ")
}

fn show(replies: &Replies<'_>, report: &mut Report) -> Exit {
    let cells = |Inspected { timing, overrides, .. }: &Inspected| {
        [
            timing.preset.to_string(),
            seconds(timing.lease_ms),
            seconds(timing.heartbeat_ms),
            seconds(timing.tolerated_stall_ms),
            source(overrides.timing.value == Some(timing.preset), timing.file),
        ]
    };
    let header = ["PRESET", "LEASE", "HEARTBEAT", "TOLERATED STALL", "SET BY"];
    replies.list(report, header, cells, |it| json!(it.timing));
    report.set("override", replies.overrides().timing);
    let primary = replies.primary().map(|(member, inspected, _)| (member, inspected));
    if let Some((_, inspected)) = primary.or_else(|| replies.answered().next()) {
        let stalls = &inspected.timing.stalls;
        report.lines.extend(stalls.iter().filter_map(StallMargin::sentence));
        report.warnings.extend(stalls.iter().filter_map(StallMargin::warning));
    }
    for (member, Inspected { timing, .. }) in replies.answered() {
        let name = &member.name;
        if let Some(conflict) = &timing.conflict {
            report.warn(format!("{name}: {conflict}"));
        } else if !timing.hiding_keys.is_empty() {
            let keys = timing.hiding_keys.join(", ");
            report.warn(format!("{name}: these keys in its file hide the preset: {keys}"));
        }
    }
    let values = |Inspected { timing, .. }: &Inspected| {
        format!("{} {} {}", timing.preset, timing.lease_ms, timing.heartbeat_ms)
    };
    let differs = !differing(replies, values).is_empty();
    report
        .warnings
        .extend(differs.then(|| "the members have different timing; see `pgfo config diff`".to_owned()));
    let has_conflict = replies.answered().any(|(_, it)| it.timing.conflict.is_some());
    if differs || has_conflict { Exit::Degraded } else { Exit::Ok }
}
