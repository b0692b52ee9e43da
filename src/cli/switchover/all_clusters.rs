//! `pgfo switchover --all-clusters`: moves every primary off this host.

use super::{Detail, SwitchoverArgs, print_checks, print_outcome};
use crate::pipe::say;
use crate::report::{Key, Report};
use anyhow::Context as _;
use pgfo_api::switchover::{Answer, Check};
use pgfo_config::Config;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::client::status;
use pgfo_operations::client::switchover::Switchover;
use pgfo_set_up::neighbors::{self, HostMember};
use pgfo_system::advice;
use serde::Serialize;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    /// This host has a standby or a witness.
    NotPrimary,
    /// The checks allow the switchover.
    Ready,
    Moved,
    /// The primary is still on this host, or it is unknown where it is.
    Failed,
}

/// What is known about one cluster.
#[derive(Serialize)]
struct Entry {
    cluster: String,
    result: State,
    /// The member that is to take over, or has done so.
    to: Option<String>,
    checks: Vec<Check>,
    outage_ms: Option<u64>,
    error: Option<String>,
    #[serde(skip)]
    exit: Exit,
}

impl Entry {
    fn fail(&mut self, Refusal { exit, why }: Refusal) {
        (self.result, self.error, self.exit) =
            (State::Failed, Some(advice::for_cluster(&why, &self.cluster)), exit);
    }

    /// Sends a request, prints its checks, and refuses if one of them forbids the switchover.
    fn request<'a>(
        &mut self,
        args: &SwitchoverArgs,
        config: &'a Config,
        dry_run: bool,
    ) -> Result<Switchover<'a>, Refusal> {
        advice::name_cluster(&self.cluster);
        // The real request names the standby, so that it cannot move a primary back here that has left in the meantime.
        let request = args.request(self.to.clone(), dry_run, !args.no_estimate && dry_run == args.dry_run);
        let switchover = Switchover::request(config, request)?;
        // A switchover repeats its checks, so those of the first round matter only if they fail.
        if dry_run == args.dry_run || switchover.is_forbidden() {
            say(&format!("{}:", self.cluster));
            print_checks(&switchover.answer, dry_run, Detail::of(false, args.verbose))
                .context("could not print the checks")?;
        }
        let Answer { to, checks, outage_ms, .. } = switchover.answer.clone();
        (self.to, self.checks, self.outage_ms) = (to, checks, outage_ms);
        switchover.refusal().map_or(Ok(switchover), Err)
    }

    fn check(&mut self, args: &SwitchoverArgs, member: &HostMember) -> Result<(), Refusal> {
        let config = member.config.as_ref().map_err(|why| Refusal::refused(why.clone()))?;
        if is_primary(config)? {
            self.request(args, config, true)?;
            self.result = State::Ready;
        }
        Ok(())
    }

    fn switch(&mut self, args: &SwitchoverArgs, config: &Config) -> Result<(), Refusal> {
        if !is_primary(config)? {
            (self.result, self.to) = (State::NotPrimary, None);
            return Ok(());
        }
        let switchover = self.request(args, config, false)?;
        let outcome = switchover.outcome().context("the switchover did not begin")?;
        self.exit =
            print_outcome(&switchover.answer, &outcome, false).context("could not print the outcome")?;
        let seen = outcome.seen?;
        if seen.on.primary == config.node.name {
            return Err(Refusal {
                exit: Exit::Degraded,
                why: "this host is the primary again: see `pgfo explain`".to_owned(),
            });
        }
        (self.result, self.to, self.error) = (State::Moved, Some(seen.on.primary), seen.blocked);
        Ok(())
    }

    fn summary(&self) -> String {
        let (to, error) = (self.to.as_deref().unwrap_or_default(), self.error.as_deref());
        let result = match self.result {
            State::NotPrimary => "the primary is not on this host".to_owned(),
            State::Ready => format!("the primary can move to {to}"),
            State::Moved => format!("the primary has moved to {to}"),
            State::Failed => "the primary may still be on this host".to_owned(),
        };
        format!("{}: {result}{}", self.cluster, error.map(|why| format!(": {why}")).unwrap_or_default())
    }
}

/// Refuses unless it is known where the primary is. This host could win an election that is under way.
fn is_primary(config: &Config) -> Result<bool, Refusal> {
    if config.postgres.is_none() {
        return Ok(false);
    }
    let primary = status(config)?.primary.ok_or_else(|| {
        Refusal::refused(format!(
            "the cluster has no primary: see `pgfo status --cluster {}`",
            config.cluster.name
        ))
    })?;
    Ok(primary == config.node.name)
}

/// Checks all clusters, and then switches them over one after the other. One that fails at that point does not hold back the others.
pub(super) fn run(args: &SwitchoverArgs) -> anyhow::Result<Exit> {
    let mut report = Report::interactive(args.json, args.dry_run, &[Key::Changed, Key::Error]);
    let members = neighbors::all()?;
    let checked = |member: &HostMember| {
        let (cluster, result, checks) = (member.label(), State::NotPrimary, Vec::new());
        let mut entry =
            Entry { cluster, result, to: None, checks, outage_ms: None, error: None, exit: Exit::Ok };
        entry.check(args, member).unwrap_or_else(|refusal| entry.fail(refusal));
        entry
    };
    let mut entries: Vec<Entry> = members.iter().map(checked).collect();
    let is_refused = entries.iter().any(|it| it.result == State::Failed);
    for (entry, member) in entries.iter_mut().zip(&members).filter(|_| !is_refused && !args.dry_run) {
        if let (State::Ready, Ok(config)) = (entry.result, &member.config) {
            entry.switch(args, config).unwrap_or_else(|refusal| entry.fail(refusal));
            report.changed |= entry.result != State::NotPrimary && entry.exit != Exit::Refused;
        }
    }
    report.lines = entries.iter().map(Entry::summary).collect();
    report.set("clusters", &entries);
    let failed =
        Vec::from_iter(entries.iter().filter(|it| it.result == State::Failed).map(|it| it.cluster.as_str()))
            .join(", ");
    let is_unknown = entries.iter().any(|it| it.exit == Exit::Unknown);
    let done = if members.is_empty() {
        Err(Refusal { exit: Exit::Unreachable, why: "this host is not a member of any cluster".to_owned() })
    } else if is_refused {
        Err(Refusal::refused(format!(
            "no primary was moved, because the checks of {failed} failed: repair that, or switch the others over with --cluster NAME"
        )))
    } else if failed.is_empty() {
        Ok(if entries.iter().all(|it| it.exit == Exit::Ok) { Exit::Ok } else { Exit::Degraded })
    } else {
        let exit = if is_unknown {
            Exit::Unknown
        } else if report.changed {
            Exit::Degraded
        } else {
            Exit::Refused
        };
        Err(Refusal {
            exit,
            why: format!(
                "this host may still have the primary of {failed}: see `pgfo status --all-clusters`, and run this command again"
            ),
        })
    };
    report.finish(done)
}
