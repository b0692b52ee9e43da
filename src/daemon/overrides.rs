//! Serves the calls of `pgfo replication`, `pgfo timing` and `pgfo set`, and passes the overrides that they have set to the other members.

use crate::calls::Calls;
use crate::calls::permission::not_from_witness;
use crate::local_query::{QUERY_TIMEOUT, local_value};
use crate::reports::Reports;
use crate::settings;
use crate::tasks::guard::set_reserve;
use anyhow::Context as _;
use pgfo_actors::GuardSeen;
use pgfo_api::call::CallError;
use pgfo_api::overrides::{
    InForce, Inspect, Inspected, MemberReplication, MemberSettings, MemberTiming, Offer,
};
use pgfo_api::stalls::{Stall, StallMargin};
use pgfo_config::{Config, Overrides, Replication, Trouble, check_synchronous_name};
use pgfo_core::MemberView;
use pgfo_events::{MemberId, SyncObstacle, SyncRule};
use pgfo_host::credential_files::off_thread;
use pgfo_host::http_files::HttpFiles;
use pgfo_postgres::LOWERED_COMMIT;
use pgfo_postgres::SyncMarker;
use pgfo_set_up::neighbors::{Neighbors, Resource};
use pgfo_system::control::{ControlError, SubscriberProblem};
use pgfo_system::finding::{Check, Finding, Findings};
use rustix::fs::{Access, access};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

const OFFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Gives the role's name if it lacks the privilege that only quorum commit needs. Release 0.2 did not grant it.
const ROLE_WITHOUT_GRANT: &str = "SELECT CASE WHEN NOT has_parameter_privilege('restart_after_crash', 'ALTER SYSTEM') THEN format('%I', current_user) END";
/// Gives the value of `synchronous_standby_names` in the operator's configuration files.
const NAMES_IN_FILES: &str = "SELECT (SELECT setting FROM pg_file_settings WHERE lower(name) = 'synchronous_standby_names' \
    AND sourcefile !~ '/(postgresql.auto|pgfo.quorum_commit).conf$' ORDER BY seqno DESC LIMIT 1)";

/// Overrides for the daemon's main loop, the member that offers them, and the channel for the reason if it cannot apply them.
pub(crate) type Offered = (Overrides, String, oneshot::Sender<Result<(), String>>);

/// Registers the handlers of [`Inspect`] and [`Offer`].
pub(crate) fn serve(
    calls: &Calls,
    config: watch::Receiver<Config>,
    view: watch::Receiver<MemberView>,
    guard: watch::Receiver<GuardSeen>,
    offers: mpsc::Sender<Offered>,
    reports: Reports,
) {
    let (inspecting, offering) = (calls.clone(), calls.clone());
    calls.serve(move |from, Inspect { proposed }| {
        let is_witness = inspecting.is_other_witness(from);
        let (config, view, guard) = (config.borrow().clone(), view.borrow().clone(), guard.borrow().clone());
        let stalls = reports.stalls_of(view.me());
        async move {
            match proposed {
                Some(_) if is_witness => Err(not_from_witness()),
                Some(proposed) => Ok(preview(&config, &view, &guard, &proposed, &stalls).await),
                None if is_witness => Ok(inspect(
                    &Config { overrides: config.overrides.clone().for_witness(), ..config },
                    &view,
                    &stalls,
                )),
                None => Ok(inspect(&config, &view, &stalls)),
            }
        }
    });
    calls.serve(move |from, Offer { overrides }| {
        let (offers, caller) = (offers.clone(), offering.name_of(from));
        async move {
            let (sender, result) = oneshot::channel();
            // If the main loop has ended, the sender is dropped with the offer.
            drop(offers.send((overrides, caller, sender)).await);
            let result = result.await.unwrap_or_else(|_| Err("its daemon is stopping".to_owned()));
            result.map_err(|why| {
                ControlError::new("not-applied", why, "correct that; the members offer the change again")
            })
        }
    });
}

fn inspect(config: &Config, view: &MemberView, stalls: &[Stall]) -> Inspected {
    let has_wal = config.postgres.is_some() || view.settings.keeps_wal();
    Inspected {
        overrides: config.overrides.clone(),
        settings: MemberSettings {
            values: config
                .overrides
                .settings
                .keys()
                .map(|key| (key.clone(), config.shown_value(key)))
                .collect(),
            unapplied: config
                .unapplied
                .iter()
                .map(|fault| format!("{}; {}", fault.problem, fault.remedy))
                .collect(),
            files: BTreeMap::new(),
            keeps_wal: config.active_wal_store().is_some(),
        },
        replication: MemberReplication {
            effective: config.replication,
            file: config.replication_of_file(),
            may_confirm: has_wal && config.this_member().has_vote() && !config.is_nosync(),
            superseded: None,
            restored: None,
            lowered: None,
        },
        timing: MemberTiming {
            preset: config.timing.preset,
            file: config.file.preset,
            lease_ms: config.lease.duration.as_millis(),
            heartbeat_ms: config.heartbeat.interval.as_millis(),
            tolerated_stall_ms: config.tolerated_stall().as_millis(),
            stalls: StallMargin::all(config, stalls),
            hiding_keys: config.keys_hiding_preset(),
            conflict: config.preset_conflict().map(|fault| format!("{}; {}", fault.problem, fault.remedy)),
        },
        in_force: (view.primary() == Some(view.me()) && view.is_writable()).then(|| in_force(view)),
        obstacle: None,
    }
}

/// Describes this member as it would be with the proposed overrides, and checks that it could apply them.
async fn preview(
    config: &Config,
    view: &MemberView,
    guard: &GuardSeen,
    proposed: &Overrides,
    stalls: &[Stall],
) -> Inspected {
    let new = config.with_overrides(&config.overrides.merged(proposed));
    let mut inspected = inspect(&new, view, stalls);
    if new.overrides.settings != config.overrides.settings {
        let (old, new) = (config.clone(), new.clone());
        match off_thread(move || check_settings(&old, &new)).await {
            Ok(files) => inspected.settings.files = files,
            Err(why) => inspected.obstacle = Some(format!("{why:#}")),
        }
    }
    if new.overrides.timing != config.overrides.timing {
        inspected.obstacle.clone_from(&inspected.timing.conflict);
    }
    if new.fencing.reserve != config.fencing.reserve
        && let Err(why) = set_reserve(config, guard, config.fencing.reserve).await
    {
        inspected.obstacle = Some(format!("{why:#}"));
    }
    if new.replication.is_quorum() && view.sync_state().is_none() {
        let mut members = config.membership.members().iter().filter(|member| !member.removed);
        if let Some(fault) = members.find_map(|member| check_synchronous_name(&member.name).err()) {
            inspected.obstacle = Some(format!("{}; {}", fault.problem, fault.remedy));
        }
        match local_value(config, "SHOW synchronous_standby_names").await {
            Ok(names) => {
                inspected.replication.superseded = names;
                let unknown = |why| Some(format!("could not check synchronous_commit: {why:#}"));
                inspected.replication.lowered =
                    local_value(config, LOWERED_COMMIT).await.unwrap_or_else(unknown);
                // The query fails before PostgreSQL 15, where the role must be a superuser anyway.
                if let Ok(Some(role)) = local_value(config, ROLE_WITHOUT_GRANT).await {
                    inspected.obstacle = Some(format!(
                        "role {role} may not set restart_after_crash; run `GRANT ALTER SYSTEM ON PARAMETER restart_after_crash TO \
                         {role}` on the primary"
                    ));
                }
            }
            // The setting of a standby that is down has no effect on commits.
            Err(_) if inspected.in_force.is_none() => {}
            Err(why) => {
                inspected.obstacle = Some(format!("could not read synchronous_standby_names: {why:#}"))
            }
        }
    }
    if !new.replication.is_quorum() && view.sync_state().is_some() {
        let unknown = |why: anyhow::Error| Some(format!("(unknown: {why:#})"));
        // The setting of a standby that is down has no effect on commits.
        inspected.replication.restored =
            operators_names(config).await.unwrap_or_else(|why| inspected.in_force.as_ref().and(unknown(why)));
    }
    inspected
}

/// Checks the changed keys of `pgfo set` against this host. Returns the paths in the changed hooks, each with whether it is a readable file.
fn check_settings(old: &Config, new: &Config) -> anyhow::Result<BTreeMap<String, bool>> {
    if let Some(fault) = new.unapplied.iter().find(|fault| !old.unapplied.contains(fault)) {
        anyhow::bail!("{}; {}", fault.problem, fault.remedy);
    }
    settings::poolers(new)?;
    Neighbors::require_unclaimed(&Resource::of(old), &Resource::of(new), &new.placement)?;
    if let Some(http) = new.http.as_ref().filter(|_| new.http != old.http) {
        if let Some(error) = HttpFiles::read(http, None).errors.first().map(SubscriberProblem::from) {
            anyhow::bail!("{}; {}", error.what, error.remedy);
        }
        if old.http.as_ref().is_none_or(|old| old.listen.port() != http.listen.port()) {
            TcpListener::bind(http.listen.covering())
                .with_context(|| format!("the HTTP server cannot listen on {}", http.listen))?;
        }
    }
    let mut files = BTreeMap::new();
    for (hook, command) in
        new.hooks.commands.iter().filter(|(hook, it)| old.hooks.commands.get(hook) != Some(it))
    {
        let program = command.program().filter(|program| program.starts_with('/'));
        if let Some(program) = program.filter(|program| access(*program, Access::EXEC_OK).is_err()) {
            anyhow::bail!(
                "the program {program}, which {} runs, is missing or not executable; install it",
                hook.path()
            );
        }
        let is_readable = |path: &str| Path::new(path).is_file() && access(path, Access::READ_OK).is_ok();
        files.extend(command.paths().into_iter().map(|path| (path.clone(), is_readable(&path))));
    }
    Ok(files)
}

/// Reports the keys of `pgfo set` that this member does not apply, for as long as the daemon runs.
pub(crate) async fn report(mut config: watch::Receiver<Config>, findings: Findings) {
    loop {
        let unapplied = config.borrow_and_update().unapplied.clone().into_iter();
        let finding = |fault: Trouble| {
            Finding::new(
                Check::Reload,
                format!("a key of `pgfo set` is not in effect: {}", fault.problem),
                fault.remedy,
            )
        };
        findings.set("pgfo set", unapplied.map(finding).collect());
        if config.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the `synchronous_standby_names` that pgfo's value supersedes, unless it is empty.
async fn operators_names(config: &Config) -> anyhow::Result<Option<String>> {
    let Some(postgres) = &config.postgres else { return Ok(None) };
    let data_dir = postgres.data_directory.clone();
    let marker =
        timeout(QUERY_TIMEOUT, tokio::task::spawn_blocking(move || SyncMarker::load(&data_dir))).await???;
    match marker.and_then(|mut marker| marker.original.remove("synchronous_standby_names")) {
        Some(altered) => Ok(Some(altered).filter(|names| !names.trim().is_empty())),
        None => local_value(config, NAMES_IN_FILES).await,
    }
}

fn in_force(view: &MemberView) -> InForce {
    let (own, policy) = (&view.quorum_commit, view.quorum_commit.policy());
    let names = |members: &mut dyn Iterator<Item = MemberId>| -> Vec<String> {
        members.map(|member| view.settings.name(member).to_owned()).collect()
    };
    let voters = || view.settings.others().filter(|member| view.votes(*member));
    let is_settled = match view.sync_state() {
        None => own.state.is_none() || own.applied() == Some(&SyncRule::Unmanaged),
        Some(state) => {
            let wanted = view.wanted_sync_rule(state);
            let able = voters().filter(|member| is_able_to_confirm(view, *member)).count();
            view.sync_state_is_in_force()
                && own.applied() == Some(&wanted)
                && (state.rule == wanted || view.is_pausing())
                && usize::from(wanted.count()) >= able.min(usize::from(policy.standbys))
        }
    };
    let confirming = view.sync_standing().confirming;
    let named = own.applied().map_or(&[][..], SyncRule::standbys);
    InForce {
        replication: Replication::from(policy),
        edition: policy.edition,
        confirmations: own.applied().map_or(0, SyncRule::count),
        confirming: names(&mut confirming.into_iter().filter(|member| named.contains(member))),
        is_settled,
        is_paused: view.is_pausing(),
        unsupported: names(&mut voters().filter(|it| !view.reaches(*it))),
    }
}

/// Returns whether a member is expected to become a synchronous standby without the operator's help.
fn is_able_to_confirm(view: &MemberView, member: MemberId) -> bool {
    !view.settings.is_in_maintenance(member)
        && view.heartbeat(member).is_some_and(|heartbeat| {
            let receives =
                view.settings.is_witness(member) || heartbeat.postgres.is_some_and(|it| it.streaming);
            receives
                && matches!(heartbeat.extensions.sync.obstacle, None | Some(SyncObstacle::MayHaveGoneBack))
        })
}

/// Offers this member's overrides to another member.
pub(crate) async fn offer(
    calls: &Calls,
    config: &watch::Receiver<Config>,
    member: MemberId,
) -> Result<(), CallError> {
    let overrides = config.borrow().overrides.clone();
    let overrides = if calls.is_other_witness(member) { overrides.for_witness() } else { overrides };
    if overrides.is_empty() { Ok(()) } else { calls.ask(member, &Offer { overrides }, OFFER_TIMEOUT).await }
}
