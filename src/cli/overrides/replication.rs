//! `pgfo replication`: shows the replication mode, and switches the running cluster to quorum commit and back.

use super::members::{KEYS, Replies, inspect_one, offer, source};
use crate::difference::printable;
use crate::report::Report;
use crate::wait::{Progress, poll};
use crate::{Target, load};
use pgfo_api::overrides::{InForce, Inspected};
use pgfo_config::{
    Config, Confirm, Override, Overrides, Replication, ReplicationMode, ReplicationPolicy, STANDBYS_MAX,
    read_duration,
};
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// Arguments of `pgfo replication`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 done; 1 too few standbys confirm, or a member has not applied the mode; 5 refused; 6 the mode is \
         not in force yet; 7 the daemon is unreachable."
)]
pub struct ReplicationArgs {
    /// Mode for the cluster. Without it, the command shows the current mode.
    #[arg(ignore_case = true)]
    mode: Option<Choice>,
    /// With quorum: number of standbys that must confirm a commit. The default is the current number, or 1.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(STANDBYS_MAX)))]
    standbys: Option<u8>,
    /// With quorum: if too few standbys are left, `available` requires fewer confirmations, and `strict` lets commits wait. The
    /// default is the current policy, or `available`.
    #[arg(long, value_name = "available|strict")]
    policy: Option<ReplicationPolicy>,
    /// With quorum: `other-location` makes every commit wait for a copy outside the primary's location. The default is the current
    /// value, or `any`.
    #[arg(long, value_name = "any|other-location")]
    confirm: Option<Confirm>,
    /// How long to wait until the mode is in force.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = read_duration)]
    timeout: Nanos,
    /// Shows what would change without changing anything.
    #[arg(long, requires = "mode")]
    dry_run: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    /// Commits wait for standbys, and no failover loses an acknowledged commit.
    Quorum,
    /// pgfo does not make commits wait, and a failover may lose the latest ones.
    Asynchronous,
    /// Returns to the mode in the members' files.
    Reset,
}

/// Runs the command.
pub fn run(args: &ReplicationArgs) -> anyhow::Result<Exit> {
    anyhow::ensure!(
        args.mode == Some(Choice::Quorum)
            || args.standbys.is_none() && args.policy.is_none() && args.confirm.is_none(),
        "--confirm, --standbys and --policy apply only to `pgfo replication quorum`"
    );
    let config = load(&args.target.config)?;
    let mut report = Report::new(args.json, args.dry_run, KEYS);
    let done = Replies::collect(&config, None).and_then(|before| match args.mode {
        Some(_) if pgfo_set_up::migration::is_open(&config) => Err(Refusal::refused(
            "commits wait as under the former failover manager until the migration has ended: run `pgfo join` on the remaining hosts first",
        )),
        Some(choice) => {
            let chooses_default = choice == Choice::Reset && !config.file.sets("replication.mode");
            change(&config, &before, (choice, chooses_default), args, &mut report)
        }
        None => {
            let exit = show(&before, &mut report);
            let note = "No mode is chosen, so the cluster changes to quorum commit once it is ready: see `pgfo status`.";
            report.lines.extend(config.awaits_default_mode().then(|| note.to_owned()));
            Ok(exit)
        }
    });
    report.finish(done)
}

/// Puts the mode of the members' files in force. Unlike `pgfo replication reset`, it leaves the change to the default to the daemons.
pub(crate) fn reset(config: &Config, timeout: Nanos) -> Result<(), Refusal> {
    let target = Target { config: crate::default_config() };
    let args = ReplicationArgs {
        mode: None,
        standbys: None,
        policy: None,
        confirm: None,
        timeout,
        dry_run: false,
        json: false,
        target,
    };
    change(config, &Replies::collect(config, None)?, (Choice::Reset, false), &args, &mut Report::default())
        .map(drop)
}

fn change(
    config: &Config,
    before: &Replies<'_>,
    (choice, chooses_default): (Choice, bool),
    args: &ReplicationArgs,
    report: &mut Report,
) -> Result<Exit, Refusal> {
    crate::require_data_member(config)?;
    let Some((primary, on_primary, in_force)) = before.primary() else {
        return Err(Refusal::refused(
            "only the primary can put a mode in force, and no primary answered: see `pgfo status`",
        ));
    };
    let (old, newest) = (in_force.replication, before.overrides());
    let current = if old.is_quorum() { old } else { on_primary.replication.file };
    let value = match choice {
        Choice::Quorum => Some(Replication {
            mode: ReplicationMode::Quorum,
            standbys: args.standbys.unwrap_or(current.standbys),
            policy: args.policy.unwrap_or(current.policy),
            confirm: args.confirm.unwrap_or(current.confirm),
        }),
        Choice::Asynchronous => Some(Replication::ASYNCHRONOUS),
        Choice::Reset => None,
    };
    // The event logs remember the edition in force even if every member has lost its override.
    let highest = before.edition(|it| it.replication.edition).max(in_force.edition);
    let default_mode_applies = newest.default_mode_applies || chooses_default;
    let is_new = (newest.replication.value, newest.default_mode_applies) != (value, default_mode_applies)
        || highest > newest.replication.edition;
    let edition = highest.saturating_add(u32::from(is_new));
    let overrides = Overrides { replication: Override { edition, value }, default_mode_applies, ..newest };
    let preview = Replies::collect(config, Some(&overrides))?;
    let wanted = value.map_or_else(|| mode_of_files(&preview), Ok)?;
    check_members(before, in_force, wanted)?;
    preview.require_no_obstacle()?;
    if old.confirm.is_any() && !wanted.confirm.is_any() {
        check_locations(&preview)?;
    }
    warn(&preview, old, wanted, report);
    report.set("wanted", wanted);
    report.set("would_change", is_new);
    if args.dry_run {
        report.lines.push(match old == wanted {
            true => format!("The replication mode would remain {wanted}."),
            false => format!("The replication mode would change from {old} to {wanted}."),
        });
        list(&preview, report);
        return Ok(Exit::Ok);
    }
    report.changed = is_new;
    // No member is needed, because the voters record the mode in force, and a successor with an older override keeps that mode.
    let is_complete = offer(config, &overrides, &[], report)?;
    let waited = await_in_force(config, &primary.name, wanted, Duration::from_nanos(args.timeout.0));
    let shown = show(&Replies::collect(config, None)?, report);
    waited?;
    // A new policy is often the answer to a missing standby, so that standby does not fail the command.
    Ok(match (is_complete, old.is_quorum()) {
        (false, _) => Exit::Degraded,
        (true, true) => Exit::Ok,
        (true, false) => shown,
    })
}

/// Returns the settings without those that their mode ignores.
fn normalized(replication: Replication) -> Replication {
    replication.sync_policy(0).into()
}

/// Returns the mode on which the files of the data members agree.
fn mode_of_files(replies: &Replies<'_>) -> Result<Replication, Refusal> {
    let data = replies.answered().filter(|(member, _)| member.conninfo.is_some());
    let files: Vec<_> = data.map(|(member, it)| (&member.name, normalized(it.replication.file))).collect();
    match files.first() {
        Some((_, first)) if files.iter().all(|(_, file)| file == first) => Ok(*first),
        _ => {
            let files: Vec<_> = files.iter().map(|(name, file)| format!("{name}: {file}")).collect();
            Err(Refusal::refused(format!(
                "the members' files have different modes ({}): give them the same [replication], and reload them first",
                files.join("; ")
            )))
        }
    }
}

/// Checks that the members can provide the wanted mode.
fn check_members(replies: &Replies<'_>, in_force: &InForce, wanted: Replication) -> Result<(), Refusal> {
    let old = in_force.replication;
    if !wanted.is_quorum() {
        return Ok(());
    }
    // A voter that does not know the synchronous state could elect a member that lacks commits.
    let unfit = replies.0.iter().filter(|(member, _)| member.has_vote() && !old.is_quorum()).filter_map(
        |(member, reply)| {
            let why = match reply {
                Err(why) => why.to_string(),
                Ok(_) if in_force.unsupported.contains(&member.name) => {
                    "the primary does not reach it".to_owned()
                }
                Ok(_) => return None,
            };
            Some(format!("\n  {}: {why}", member.name))
        },
    );
    let unfit: String = unfit.collect();
    if !unfit.is_empty() {
        return Err(Refusal::refused(format!(
            "quorum commit needs every voter to be reachable; start these members, and run the command again:{unfit}"
        )));
    }
    let standbys = replies.0.iter().filter(|(member, reply)| match reply {
        Ok(it) => it.in_force.is_none() && it.replication.may_confirm,
        Err(_) => member.has_vote(),
    });
    let (possible, is_raised) = (standbys.count(), wanted.standbys > old.standbys);
    if is_raised && usize::from(wanted.standbys) > possible {
        return Err(Refusal::refused(format!(
            "{} standbys cannot confirm a commit, because the cluster has only {possible} with a vote, with data or WAL, and \
             without the tag nosync: lower --standbys, or add members",
            wanted.standbys
        )));
    }
    Ok(())
}

/// Q15: checks that the members can provide a copy in another location, whichever of them is the primary.
fn check_locations(preview: &Replies<'_>) -> Result<(), Refusal> {
    let able = preview.answered().filter(|(_, it)| it.replication.may_confirm);
    if able.map(|(member, _)| &member.location).collect::<BTreeSet<_>>().len() < 2 {
        return Err(Refusal::refused(
            "--confirm other-location needs running voters with data or WAL in two active locations: see `pgfo location list`, \
             and set the locations with `pgfo member set NAME location=`",
        ));
    }
    Ok(())
}

/// Adds what the operator may not expect of this change.
fn warn(preview: &Replies<'_>, old: Replication, wanted: Replication, report: &mut Report) {
    for (member, inspected) in preview.answered() {
        report.warnings.extend(inspected.replication.superseded.as_ref().map(|names| {
            let (name, names) = (&member.name, printable(names));
            format!("{name}: pgfo supersedes synchronous_standby_names = '{names}' for as long as quorum mode is on")
        }));
        let lowered = inspected.replication.lowered.as_deref();
        report.warnings.extend(lowered.map(|what| format!("{}: {}", member.name, printable(what))));
        report.warnings.extend(inspected.replication.restored.as_ref().map(|names| {
            let (name, names) = (&member.name, printable(names));
            format!(
                "{name}: your synchronous_standby_names = '{names}' applies again, so commits on it wait for as long as those \
                 standbys do not stream"
            )
        }));
    }
    if old.is_quorum() && !wanted.is_quorum() {
        report.warn("in asynchronous mode, a failover may lose the latest commits".to_owned());
    }
}

/// Waits until the primary has put the mode in force, and the standbys that are able to confirm do so.
fn await_in_force(
    config: &Config,
    primary: &str,
    wanted: Replication,
    within: Duration,
) -> Result<(), Refusal> {
    let mut primary = primary.to_owned();
    let unknown = |why: &str| Refusal {
        exit: Exit::Unknown,
        why: format!("the change is stored, but {why}; pgfo keeps trying: see `pgfo status`"),
    };
    let lost = |refusal: Refusal| unknown(&format!("its result is unknown ({})", refusal.why));
    poll(within, || {
        let missing = match inspect_one(config, &primary).map_err(lost)?.ok().and_then(|it| it.in_force) {
            Some(in_force) if in_force.replication != wanted => "it is not in force yet",
            Some(in_force) if in_force.is_settled => return Ok(Progress::Done(())),
            Some(_) if wanted.is_quorum() => "the standbys do not confirm commits yet",
            Some(_) => "PostgreSQL does not use it yet",
            None => {
                if let Some((member, ..)) = Replies::collect(config, None).map_err(lost)?.primary() {
                    primary.clone_from(&member.name);
                }
                "no primary answers"
            }
        };
        Ok(Progress::Pending(unknown(missing).why))
    })
}

fn list(replies: &Replies<'_>, report: &mut Report) {
    let cells = |Inspected { replication, overrides, .. }: &Inspected| {
        [replication.effective.to_string(), source(overrides.replication.value.is_some(), replication.file)]
    };
    replies.list(report, ["MODE", "SET BY"], cells, |it| json!(it.replication));
    report.set("override", replies.overrides().replication);
    report.set("in_force", replies.primary().map(|(.., in_force)| in_force));
}

fn show(replies: &Replies<'_>, report: &mut Report) -> Exit {
    let earlier_warnings = report.warnings.len();
    match replies.primary() {
        None => report.warn("no primary answers, so the mode in force is unknown".to_owned()),
        Some((primary, _, in_force)) => {
            let mode = in_force.replication;
            report.lines.push(format!("The mode in force on {} is {mode}.", primary.name));
            if in_force.confirmations > 0 && !in_force.confirming.is_empty() {
                let (count, names) = (in_force.confirmations, in_force.confirming.join(", "));
                report.lines.push(format!("Each commit waits for {count} of these standbys: {names}."));
            }
            let data = replies.answered().filter(|(member, _)| member.conninfo.is_some());
            for (member, _) in data.filter(|(_, it)| normalized(it.replication.effective) != mode) {
                report.warn(format!("{} is configured for another mode than the one in force", member.name));
            }
            report.warnings.extend(shortfall(in_force));
        }
    }
    list(replies, report);
    if report.warnings.len() == earlier_warnings { Exit::Ok } else { Exit::Degraded }
}

/// Returns how the cluster falls short of its quorum mode.
fn shortfall(in_force: &InForce) -> Option<String> {
    let InForce { replication, confirmations, confirming, .. } = in_force;
    let why = if !replication.is_quorum() {
        return None;
    } else if confirming.len() < usize::from(*confirmations) {
        format!(
            "commits wait, because only {} of the {confirmations} required standbys confirm",
            confirming.len()
        )
    } else if *confirmations < replication.standbys {
        format!("commits wait for {confirmations} standbys instead of {}", replication.standbys)
    } else if in_force.is_paused {
        "the guarantee of quorum commit is suspended while the cluster is paused".to_owned()
    } else {
        return None;
    };
    Some(format!("{why}; see `pgfo status`"))
}
