//! `pgfo schedule`: lists, adds and cancels the jobs that the primary's daemon runs later.

use super::each_cluster::{Described, EachCluster, by_jobs};
use super::switchover::read_moment;
use pgfo_api::plans::{PlanChange, PlansChanged};
use pgfo_config::{Config, JobAction};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::client::switchover::{Request, Switchover};
use pgfo_operations::client::{plans, status};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Arguments of `pgfo schedule`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 done; 1 only some clusters were changed; 5 refused, and nothing was changed; 6 outcome unknown, check `pgfo \
                        schedule`; 7 the daemon is unreachable."
)]
pub struct ScheduleArgs {
    #[command(subcommand)]
    command: Option<ScheduleCommand>,
    #[command(flatten)]
    each: EachCluster,
}

#[derive(clap::Args, Debug)]
struct When {
    /// When the job is due: `23:30` or `2026-05-17 23:30`, in UTC unless an offset such as `+02:00` follows.
    #[arg(long, value_name = "TIME", value_parser = read_moment)]
    at: SystemTime,
}

#[derive(clap::Subcommand, Debug)]
enum ScheduleCommand {
    /// Schedules a switchover. Without --to, it moves the primary away from the present one, or with --all-clusters from this host.
    Switchover {
        #[command(flatten)]
        when: When,
        /// Standby to promote.
        #[arg(long, value_name = "NAME")]
        to: Option<String>,
        /// Proceeds even if unlogged tables have rows, which the new primary lacks.
        #[arg(long)]
        discard_unlogged: bool,
    },
    /// Schedules a restart of PostgreSQL, as by `pgfo restart`.
    Restart {
        #[command(flatten)]
        when: When,
        /// Member whose PostgreSQL to restart. The default is this member.
        #[arg(conflicts_with = "all")]
        name: Option<String>,
        /// Restarts all members, which ends with a switchover.
        #[arg(long)]
        all: bool,
    },
    /// Cancels a job that has not begun, or dismisses the report of one that was skipped.
    Cancel {
        /// The job's number.
        #[arg(required_unless_present = "all", conflicts_with = "all")]
        id: Option<u32>,
        /// Cancels and dismisses all jobs.
        #[arg(long)]
        all: bool,
    },
}

pub fn run(args: &ScheduleArgs) -> anyhow::Result<Exit> {
    let is_for_host = args.each.clusters.all_clusters;
    // `run` reports a configuration that cannot be loaded.
    let has_data = is_for_host
        && args.each.clusters.load().is_ok_and(|all| all.iter().any(|own| own.postgres.is_some()));
    args.each.run(|config, dry_run| match &args.command {
        None => Ok(by_jobs(
            PlansChanged { jobs: status(config)?.schedule, ..PlansChanged::default() },
            "nothing is scheduled",
        )),
        Some(ScheduleCommand::Cancel { id: Some(_), .. }) if is_for_host => {
            Err("each cluster numbers its own jobs: pass --all, or --cluster NAME".to_owned().into())
        }
        Some(ScheduleCommand::Cancel { id, .. }) => Ok(by_jobs(
            plans::change(config, PlanChange::Cancel { id: *id }, dry_run)?,
            "there is nothing to cancel",
        )),
        // The other clusters of a host with data do not wait for its witnesses.
        Some(_) if is_for_host && has_data && config.postgres.is_none() => {
            Ok(by_jobs(PlansChanged::default(), "nothing was scheduled, because this host is only a witness"))
        }
        Some(ScheduleCommand::Restart { when, name, all }) => {
            let member = (!all).then(|| name.as_ref().unwrap_or(&config.node.name).clone());
            schedule(config, JobAction::Restart { member }, when.at, dry_run, || Ok(()))
        }
        Some(ScheduleCommand::Switchover { when, to, discard_unlogged }) => {
            let (primary, discards_unlogged) =
                (status(config)?.primary.ok_or_else(plans::no_primary)?, *discard_unlogged);
            let from = if is_for_host { config.node.name.clone() } else { primary.clone() };
            let would_move = to.as_ref().map_or(from == primary, |to| *to != primary);
            let request = Request {
                to: to.clone(),
                dry_run: true,
                estimates: false,
                discards_unlogged,
                ..Request::default()
            };
            let check = || {
                if would_move {
                    Switchover::request(config, request)?.refusal().map_or(Ok(()), Err)
                } else {
                    Ok(())
                }
            };
            schedule(
                config,
                JobAction::Switchover { from, to: to.clone(), discards_unlogged },
                when.at,
                dry_run,
                check,
            )
        }
    })
}

/// Stores a job. An obstacle that `check` finds now is only a warning, because it may be gone when the job is due.
pub(super) fn schedule(
    config: &Config,
    action: JobAction,
    at: SystemTime,
    dry_run: bool,
    check: impl FnOnce() -> Result<(), Refusal>,
) -> Result<Described, Refusal> {
    let seconds = at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();
    let mut result = plans::change(config, PlanChange::Schedule { action, at: seconds }, dry_run)?;
    result
        .warnings
        .extend(check().err().map(|it| format!("the job would be skipped if it were due now: {}", it.why)));
    let left = Duration::from_secs(at.duration_since(SystemTime::now()).unwrap_or_default().as_secs());
    let lines =
        result.jobs.iter().map(|job| format!("{job}, in {}", humantime::format_duration(left))).collect();
    Ok((result, lines))
}
