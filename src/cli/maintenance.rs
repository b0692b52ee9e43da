//! `pgfo maintenance`: declares a member away, so that its absence neither delays commits nor pages an operator.

use super::each_cluster::{Described, EachCluster};
use super::pause::read_reason;
use super::schedule::schedule;
use super::shutdown;
use super::switchover::read_moment;
use pgfo_api::plans::PlanChange;
use pgfo_config::{Config, JobAction, read_duration};
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::client::plans::{self, MaintenanceRequest};
use pgfo_operations::client::switchover;
use std::time::SystemTime;

/// Arguments of `pgfo maintenance`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 done; 1 only a part was done; 5 refused, and nothing was changed; 6 outcome unknown, check `pgfo status`; 7 \
                        the daemon is unreachable."
)]
pub struct MaintenanceArgs {
    #[command(subcommand)]
    command: MaintenanceCommand,
    #[command(flatten)]
    each: EachCluster,
}

#[derive(clap::Subcommand, Debug)]
enum MaintenanceCommand {
    /// Checks that the cluster can spare a member, moves the primary off it, and keeps commits from waiting for it.
    ///
    /// The maintenance ends when the member is back from a reboot, or when the time is over. Repeat the command to extend it.
    Begin(Begin),
    /// Ends the maintenance of a member early.
    End {
        /// The member. The default is this host's.
        name: Option<String>,
    },
}

#[derive(clap::Args, Debug)]
struct Begin {
    /// The member. The default is this host's.
    name: Option<String>,
    /// How long the member may be away, at most one day.
    #[arg(long = "for", value_name = "TIME", value_parser = read_duration)]
    lasts: Nanos,
    /// Schedules the maintenance for this time, as `pgfo schedule` does.
    #[arg(long, value_name = "TIME", value_parser = read_moment)]
    at: Option<SystemTime>,
    /// Moves the primary back afterwards, once the member has been sound for `failover.return_after`.
    #[arg(long = "return")]
    returns: bool,
    /// Reason for the maintenance, shown by `pgfo status`.
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = read_reason)]
    reason: String,
    /// Switches over even if unlogged tables have rows, which the new primary lacks.
    #[arg(long)]
    discard_unlogged: bool,
}

pub fn run(args: &MaintenanceArgs) -> anyhow::Result<Exit> {
    args.each.run(|config, dry_run| match &args.command {
        MaintenanceCommand::Begin(begin) => begin.run(config, dry_run),
        MaintenanceCommand::End { name } => end(config, name.as_ref().unwrap_or(&config.node.name), dry_run),
    })
}

impl Begin {
    fn run(&self, config: &Config, dry_run: bool) -> Result<Described, Refusal> {
        let name = self.name.as_ref().unwrap_or(&config.node.name);
        let (member, reason, returns, discards_unlogged) =
            (name.clone(), self.reason.clone(), self.returns, self.discard_unlogged);
        let lasts_s = u32::try_from(self.lasts.as_millis().div_ceil(1000)).unwrap_or(u32::MAX);
        let switchover = switchover::Request {
            discards_unlogged,
            show: shutdown::show_progress(),
            ..switchover::Request::default()
        };
        let request = MaintenanceRequest {
            member: member.clone(),
            lasts_s,
            reason: reason.clone(),
            returns,
            switchover,
        };
        if let Some(at) = self.at {
            let action = JobAction::Maintenance { member, lasts_s, reason, returns, discards_unlogged };
            return schedule(config, action, at, dry_run, || {
                plans::begin_maintenance(config, request, true).map(drop)
            });
        }
        let (result, successor) = plans::begin_maintenance(config, request, dry_run)?;
        let moved = successor
            .map(|to| format!("the primary {} to {to}", if dry_run { "can move" } else { "has moved" }));
        let declared = result.maintenance.iter().map(|it| it.sentence(name));
        let lines =
            moved.into_iter().chain(declared).chain(result.jobs.iter().map(ToString::to_string)).collect();
        Ok((result, lines))
    }
}

fn end(config: &Config, name: &str, dry_run: bool) -> Result<Described, Refusal> {
    let mut result = plans::change(config, PlanChange::EndMaintenance { member: name.to_owned() }, dry_run)?;
    let first = match result.maintenance.take() {
        Some(_) => format!("the maintenance of {name} is over"),
        None => format!("{name} is not in maintenance"),
    };
    let lines = [first].into_iter().chain(result.jobs.iter().map(ToString::to_string)).collect();
    Ok((result, lines))
}
