//! `pgfo rotate password`. The primary's daemon creates the password, and the other daemons fetch it, so this command never sees it.

use super::cluster::{Changed, Cluster, Rotation, cannot_take_part, unfinished};
use pgfo_api::call::CallError;
use pgfo_api::credentials::ChangePassword;
use pgfo_api::overrides::Inspect;
use pgfo_api::requests::CheckCommit;
use pgfo_host::exit::Refusal;
use pgfo_postgres::{ClientCommit, ConnInfo};

const COMMIT_TIMEOUT_MS: u64 = 10_000;

pub(super) fn rotate(cluster: &Cluster<'_>) -> Result<Rotation, Refusal> {
    let primary =
        cluster.primary.as_deref().filter(|primary| cluster.reachable().any(|(name, _)| name == *primary));
    let verb = if cluster.is_dry_run { "would be" } else { "was" };
    let role = role(cluster.config)
        .map_or_else(|| "the members' role".to_owned(), |role| format!("the role {role}"));
    let mut rotation = Rotation::new(format!("the password of {role} {verb} changed"));
    for (name, state) in &cluster.members {
        let files = match state {
            Ok(state) => {
                state.password_files.clone().map_err(|why| Refusal::refused(format!("{name}: {why}")))?
            }
            // The connection to a host that has just lost its power looks open for a while.
            Err(CallError::Unreachable | CallError::TimedOut) => {
                rotation.notes.push(format!(
                    "{name} fetches the password from the other members when its daemon connects"
                ));
                Vec::new()
            }
            Err(why) => return Err(cannot_take_part(name, why, "try again")),
        };
        rotation.members.push(Changed { name: name.clone(), files, key: None });
    }
    let primary = primary.ok_or_else(|| {
        Refusal::refused("only the primary can change the password, and none is reachable: see `pgfo status`")
    })?;
    let absent = cluster.absent_data_member();
    if let Some((name, why)) = absent.filter(|_| !is_passed_on(cluster, primary)) {
        let remedy = format!(
            "it could take over with the previous password, so start its daemon, or run `pgfo member remove {name}`"
        );
        return Err(cannot_take_part(name, why, &remedy));
    }
    if !cluster.config.poolers.is_empty() {
        rotation
            .notes
            .push("PgBouncer's admin console keeps its own password, and pgfo keeps using it".to_owned());
    }
    rotation.notes.extend(cluster.void_invitations());
    if cluster.is_dry_run {
        return Ok(rotation);
    }
    let above = cluster.reachable().map(|(_, state)| state.password_generation).max().unwrap_or(0);
    let generation = cluster.step_once(primary, &ChangePassword { above })?;
    cluster.await_all(|state| match &state.password_unfinished {
        Some(why) => Err(why.clone()),
        None if state.password_generation < generation => {
            Err("it has not fetched the password yet".to_owned())
        }
        None => Ok(()),
    })?;
    if absent.is_some() {
        // The change itself waits for no standby.
        match cluster.step_once(primary, &CheckCommit { timeout_ms: COMMIT_TIMEOUT_MS })?.commit {
            ClientCommit::Acknowledged => {}
            ClientCommit::LacksStandbys(_) => return Err(unfinished("too few standbys confirm the change")),
            ClientCommit::Failed(why) => return Err(unfinished(&format!("{primary}: {why}"))),
        }
    }
    Ok(rotation)
}

/// Returns the role with which the members log in. In a cluster that was set up by hand, other programs may use it too.
fn role(config: &pgfo_config::Config) -> Option<String> {
    ConnInfo::parameters_of(config.this_member().conninfo.as_ref()?.expose()).ok()?.remove("user")
}

/// K6: returns whether every successor would learn of a change from the WAL. A primary that does not answer promises nothing.
fn is_passed_on(cluster: &Cluster<'_>, primary: &str) -> bool {
    let is_recorded = cluster.reachable().any(|(name, state)| name == primary && state.records_generation);
    let in_force = cluster.step_once(primary, &Inspect { proposed: None }).ok().and_then(|it| it.in_force);
    is_recorded
        && in_force.is_some_and(|it| {
            it.replication.is_quorum()
                && !it.is_paused
                && it.confirming.len() >= usize::from(it.confirmations)
        })
}
