//! Changes the planned work, and takes a member into maintenance.

use super::call::call;
use super::exclusion::{Absence, Exclusion};
use super::pause::operator;
use super::status;
use super::switchover::{self, Switchover};
use anyhow::Context as _;
use pgfo_api::call::CallError;
use pgfo_api::operation::ClaimState;
use pgfo_api::plans::{ChangePlans, PlanChange, PlansChanged};
use pgfo_config::Config;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::ClientError;
use std::time::Duration;

/// The primary makes three rounds of calls, and may have to wait for another change.
const REPLY_MAX: Duration = Duration::from_secs(30);

/// Sends a change to the primary's daemon. Without a primary, this member's daemon can still end or cancel something.
pub fn change(config: &Config, change: PlanChange, dry_run: bool) -> Result<PlansChanged, Refusal> {
    let only_removes = matches!(change, PlanChange::EndMaintenance { .. } | PlanChange::Cancel { .. });
    let own = (only_removes && config.postgres.is_some()).then(|| config.node.name.clone());
    let member = status(config)?.primary.or(own).ok_or_else(no_primary)?;
    call(config, &member, &ChangePlans { change, by: operator(), dry_run }, REPLY_MAX)?.map_err(|why| {
        let exit = match why {
            CallError::Refused(refused) => return Refusal::from(&ClientError::Refused(refused)),
            CallError::TimedOut => Exit::Unknown,
            CallError::Unreachable => Exit::Unreachable,
            CallError::Unsupported => Exit::Refused,
        };
        Refusal { exit, why: format!("could not ask {member}: {why}") }
    })
}

pub fn no_primary() -> Refusal {
    Refusal::refused("the cluster has no primary: see `pgfo status`")
}

pub struct MaintenanceRequest {
    pub member: String,
    pub lasts_s: u32,
    pub reason: String,
    /// Whether a primary that has to leave the member returns afterwards.
    pub returns: bool,
    /// The options of that switchover.
    pub switchover: switchover::Request,
}

/// Moves the primary off a member, declares the maintenance, and waits until no commit depends on the member. Also returns the new primary.
pub fn begin_maintenance(
    config: &Config,
    request: MaintenanceRequest,
    dry_run: bool,
) -> Result<(PlansChanged, Option<String>), Refusal> {
    let MaintenanceRequest { member, lasts_s, reason, returns, switchover } = request;
    let seen = status(config)?;
    if let Some(operation) =
        seen.operation.filter(|it| matches!(it.state, ClaimState::Running | ClaimState::Unfinished))
    {
        return Err(Refusal::refused(operation.sentence()));
    }
    let is_primary = seen.primary.ok_or_else(no_primary)? == member;
    let declaration = PlanChange::BeginMaintenance {
        member: member.clone(),
        lasts_s,
        reason,
        returns: returns && is_primary,
    };
    let mut checked = change(config, declaration.clone(), true)?;
    let (mut successor, mut notes) = (None, Vec::new());
    if is_primary {
        let requested =
            Switchover::request(config, switchover::Request { dry_run, estimates: !dry_run, ..switchover })?;
        requested.refusal().map_or(Ok(()), |it| {
            Err(Refusal::refused(format!("the primary cannot leave {member}: {}", it.why)))
        })?;
        notes.extend(
            requested.answer.checks.iter().filter(|check| check.note).map(|check| check.says.clone()),
        );
        successor.clone_from(&requested.answer.to);
        if !dry_run {
            let seen = requested.outcome().context("the switchover did not begin")?.seen?;
            if let Some(why) = seen.blocked {
                return Err(Refusal { exit: Exit::Degraded, why });
            }
            successor = Some(seen.on.primary);
        }
    }
    if !dry_run {
        // A refusal promises that nothing has changed.
        let partial =
            |it: Refusal| if it.exit == Exit::Refused { Refusal { exit: Exit::Degraded, ..it } } else { it };
        checked =
            change(config, declaration, false).map_err(|it| if is_primary { partial(it) } else { it })?;
        // The declaration keeps the member excluded, and this confirms that the primary has applied it.
        Exclusion::begin(config, &member, Absence::Temporary).map_err(partial)?;
    }
    checked.warnings.extend(notes);
    Ok((checked, successor))
}
