//! Lists, for each command, how the daemon prepares it, when it repeats it, and how it recognizes its outcome.

use super::goal::{Delivery, Goal, Prepared, Step};
use super::switchover::SwitchoverRequest;
use super::{
    acknowledge, adoption, exclusion, forced_adoption, locations, membership, pause, rejoin, restart,
    switchover,
};
use crate::calls::Calls;
use crate::calls::permission::not_from_witness;
use crate::certificate::Peers;
use crate::comparison::Comparer;
use crate::tasks::start_checks::StartChecks;
use actix::Addr;
use pgfo_actors::{GetView, Sequencer, is_allowed_on_witness};
use pgfo_api::requests::{Done, Receipt};
use pgfo_config::Config;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::rejoin::News;
use pgfo_events::{OperatorRequest, PauseRequest, RESTART_REASON};
use pgfo_system::control::{Adoption, Command, ControlError};
use std::time::Duration;
use tokio::sync::watch;

/// The parts of the daemon that the commands read.
pub(crate) struct Commands {
    pub(crate) comparer: Comparer,
    pub(crate) sequencer: Addr<Sequencer>,
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) peers: Peers,
    pub(crate) calls: Calls,
    pub(crate) claims: crate::claims::Claims,
    pub(crate) start_checks: StartChecks,
}

/// What is known about a request apart from the view.
pub(super) struct Known<'a> {
    pub(super) delivery: Delivery,
    pub(super) timeout: Nanos,
    /// The latest report of the rejoin that the request started.
    pub(super) report: Option<&'a News>,
}

impl Commands {
    pub(super) async fn view(&self) -> Result<MemberView, ControlError> {
        self.sequencer.send(GetView).await.map_err(|e| {
            ControlError::new("internal", format!("the sequencer has stopped: {e}"), "see the daemon's log")
        })
    }

    /// Checks a command, and returns its requests for the core. It changes nothing.
    pub(super) async fn prepare(&self, command: &Command) -> Result<Prepared, ControlError> {
        let prepared = self.requests_of(command).await?;
        if self.config.borrow().postgres.is_some() {
            return Ok(prepared);
        }
        // The other members would drop the request.
        let view = self.view().await?;
        match prepared.requests.iter().all(|request| is_allowed_on_witness(&view, view.me(), request)) {
            true => Ok(prepared),
            false => Err(not_from_witness()),
        }
    }

    async fn requests_of(&self, command: &Command) -> Result<Prepared, ControlError> {
        let config = &self.config.borrow().clone();
        let (view, known) = (&self.view().await?, async || self.view().await);
        if view.has_left(view.me()) && !is_for_removed(command, &config.node.name) {
            let why =
                format!("{} was removed from the cluster, and its commands are ignored", config.node.name);
            return Err(ControlError::new("removed", why, "run the command on a member"));
        }
        if matches!(
            command,
            Command::Adopt(Adoption { others_gone: true, .. }) | Command::SetPassive { takes_over: true, .. }
        ) && let Some(refusal) = self.peers.own_key_refusal()
        {
            let why = "the other members are not gone: one of them is running, and refuses this host";
            return Err(ControlError::new("key-refused", why, refusal.to_string()));
        }
        if config.has_own_role() && matches!(command, Command::Switchover { .. } | Command::Restart { .. }) {
            let why = "this witness's database role may not run the checks of a switchover or a restart";
            return Err(ControlError::new("witness", why, "run the command on a data member"));
        }
        // B4.
        if matches!(
            command,
            Command::Pause { .. } | Command::Resume { .. } | Command::Adopt(_) | Command::Restart { .. }
        ) && let Some(claim) = self.claims.holding(view)
        {
            let command = claim.operation.command();
            let remedy = format!("run `pgfo release` or `{command} --abort` instead");
            return Err(ControlError::new("held", format!("`{command}` holds the cluster"), remedy));
        }
        match command.clone() {
            Command::Switchover { to, drain_ms, dry_run, accepts_difference } => {
                let request = SwitchoverRequest {
                    to,
                    drain: Nanos::from_millis(drain_ms),
                    dry_run,
                    accepts_difference,
                };
                switchover::switch_over(request, known, config, &self.calls, &self.comparer).await
            }
            Command::Pause { lasts_ms, by, reason } => {
                let request = PauseRequest { lasts: Nanos::from_millis(lasts_ms), by, why: reason };
                pause::pause(OperatorRequest::Pause(request.into()), view)
            }
            Command::PauseForRestart { lasts_ms, by } => {
                let request =
                    PauseRequest { lasts: Nanos::from_millis(lasts_ms), by, why: RESTART_REASON.to_owned() };
                pause::pause(OperatorRequest::PauseForRestart(request.into()), view)
            }
            Command::Resume { confirmed } => pause::resume(confirmed, known, config).await,
            Command::Restart { name, dry_run } => {
                restart::restart(&name, dry_run, view, config, &self.start_checks, &self.calls).await
            }
            Command::AwaitRestart { name, started } => restart::await_restart(&name, started, config),
            Command::Adopt(asked) => adoption::adopt(&asked, view, config, &self.peers, &self.calls).await,
            Command::Rejoin { name, dry_run, rebuild, timeout_ms } => {
                rejoin::rejoin(&name, dry_run, rebuild, Nanos::from_millis(timeout_ms), view, config)
            }
            Command::AcknowledgeLosses { dry_run } => Ok(acknowledge::acknowledge(dry_run, view)),
            Command::ChangeMember { member, edition } => membership::change(*member, edition, view, config),
            Command::SetPassive { locations, edition, takes_over, abandons, dry_run } => {
                membership::require_edition(edition, view)?;
                locations::set_passive(locations, takes_over, abandons, dry_run, view, config).await
            }
            Command::WithdrawChange => membership::withdraw(view, config),
            Command::ExcludeFromSync { name, permanent, dry_run } => {
                exclusion::exclude(&name, permanent, dry_run, view, config)
            }
            Command::ExtendExclusion { name, lasts_ms } => {
                exclusion::extend(&name, Nanos(lasts_ms.saturating_mul(1_000_000)), config)
            }
            Command::AwaitConfirming { name } => exclusion::await_confirming(&name, config),
        }
    }

    /// Prepares the repetition of a command.
    pub(super) async fn prepare_again(
        &self,
        command: &Command,
        goal: &Goal,
    ) -> Result<Prepared, ControlError> {
        let Goal::Restart(goal) = goal else { return self.prepare(command).await };
        let requests = goal.unchanged.then(|| restart::request(goal)).into_iter().collect();
        Ok(Prepared { requests, ..Prepared::only(Receipt::Empty) })
    }

    /// Compares a goal with the view.
    pub(super) async fn step(&self, goal: &mut Goal, known: Known<'_>, view: &MemberView) -> Step {
        let config = &self.config.borrow().clone();
        match goal {
            Goal::Switchover { term, to, last } => switchover::step(*term, *to, *last, known.delivery, view),
            Goal::Pause { last, planned } => pause::pause_step(*last, planned, known.delivery, view),
            Goal::Resume => pause::resume_step(view),
            Goal::Restart(goal) => {
                restart::step(goal, known.timeout, view, config, &self.start_checks, &self.calls).await
            }
            Goal::Adoption(asked) => {
                let adopted = match asked.is_forced() {
                    true => forced_adoption::adopted(asked, view, config),
                    false => Ok(adoption::adopted(asked, view)),
                };
                match adopted {
                    Ok(Some(primary)) => Step::done(Done::Primary(primary)),
                    Ok(None) => {
                        Step::Waiting(format!("{} has not been elected and promoted yet", asked.name))
                    }
                    Err(why) => Step::refused(why.to_string()),
                }
            }
            Goal::MemberChange { wanted, edition } => membership::change_step(wanted, *edition, view, config),
            Goal::Withdrawal { change, members, passive } => {
                membership::withdrawal_step(change, members, passive, view, config)
            }
            Goal::Rejoin { name, .. } => rejoin::step(name, known.report),
            Goal::Acknowledgement => acknowledge::step(known.delivery),
            Goal::Exclusion { member, accepted_at } => {
                exclusion::exclusion_step(*member, accepted_at, known.delivery, view)
            }
            Goal::Passive(wanted, takeover) => locations::step(wanted, *takeover, view, config),
            Goal::Confirming(member) => exclusion::confirming_step(*member, view, config),
        }
    }
}

/// K4: returns whether a removed member performs a command itself. The other members ignore its requests.
fn is_for_removed(command: &Command, me: &str) -> bool {
    match command {
        Command::Adopt(asked) => asked.name == me,
        Command::Restart { name, .. }
        | Command::AwaitRestart { name, .. }
        | Command::Rejoin { name, .. }
        | Command::ExcludeFromSync { name, .. } => name == me,
        Command::AcknowledgeLosses { .. } => true,
        _ => false,
    }
}

/// Returns how often a command is repeated until it has an outcome, or `None` if it is sent only once. A request can be lost,
/// and its target may be busy or may be replaced.
pub(super) const fn repeat_interval(command: &Command) -> Option<Duration> {
    match command {
        Command::Adopt(_)
        | Command::ChangeMember { .. }
        | Command::SetPassive { .. }
        | Command::WithdrawChange => Some(Duration::from_secs(1)),
        Command::ExcludeFromSync { .. } => Some(Duration::from_secs(3)),
        // A request that arrives takes effect sooner than this.
        Command::Restart { .. } => Some(Duration::from_secs(10)),
        Command::Switchover { .. }
        | Command::Pause { .. }
        | Command::PauseForRestart { .. }
        | Command::Resume { .. }
        | Command::AwaitRestart { .. }
        | Command::Rejoin { .. }
        | Command::ExtendExclusion { .. }
        | Command::AwaitConfirming { .. }
        | Command::AcknowledgeLosses { .. } => None,
    }
}
