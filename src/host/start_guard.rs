//! Decides whether the local PostgreSQL instance may start unsealed (L9). In quorum mode, a lease does not allow that (Q8).

use anyhow::Context as _;
use pgfo_config::Unit;
use pgfo_config::{Config, FencingMode};
use pgfo_core::Nanos;
use pgfo_postgres::guard;
use pgfo_postgres::guard::protocol::{GuardState, Reply, Status};
use pgfo_postgres::guard::seal;
use pgfo_postgres::rejoin::{self, RejoinState};
use pgfo_set_up::{migration, sources};
use pgfo_system::control::Request;
use pgfo_system::control::{CONTROL_SOCKET, Client};
use pgfo_system::control_file::ControlFile;
use pgfo_system::journal::{self, Priority};
use pgfo_system::os::boot_now;
use std::path::Path;
use std::time::Duration;

/// L9: seals the data directory, unless this member holds a valid lease or the cluster has no history. Returns a description of
/// the action and its reason.
///
/// # Errors
/// Returns an error if the seal cannot be checked or written. PostgreSQL must not start in that case.
pub fn decided(config: &Config, dry_run: bool) -> anyhow::Result<String> {
    let decision = seal_unless_allowed(config, dry_run)?;
    let Some(postgres) = &config.postgres else { return Ok(decision) };
    if dry_run {
        return Ok(decision);
    }
    // M14. PostgreSQL starts with most configurations anyway, so a failure does not keep it from trying.
    Ok(match pgfo_postgres::hold_limits(&postgres.bin_directory, &postgres.data_directory) {
        Ok(held) if held.is_empty() => decision,
        Ok(held) => format!(
            "{decision}. It keeps the higher value of {} that its data needs; `pgfo restart --all` applies the lower one",
            held.join(" and ")
        ),
        Err(why) => format!(
            "{decision}. pgfo could not check whether a limit such as max_connections was lowered: {why}"
        ),
    })
}

fn seal_unless_allowed(config: &Config, dry_run: bool) -> anyhow::Result<String> {
    let Some(postgres) = &config.postgres else { return Ok("there is no PostgreSQL".to_owned()) };
    let data = &postgres.data_directory;
    let state_dir = &config.log.directory;
    // U1.
    if let Some(record) = crate::upgrade::record(state_dir)?.filter(|record| !record.phase.allows_start()) {
        let (what, remedy) = record.describe(&config.node.name);
        anyhow::bail!("PostgreSQL stays stopped, because {what}; {remedy}");
    }
    if let Some(why) = crate::restore::obstacle_to_start(config)? {
        anyhow::bail!(why);
    }
    let state = rejoin::rejoin_state(state_dir);
    match state.with_context(|| format!("could not read the rejoin state in {}", state_dir.display()))? {
        RejoinState::Free => {}
        RejoinState::UnderWay => {
            anyhow::bail!(
                "a rejoin is in progress: PostgreSQL stays stopped until it ends; wait for it, and check `pgfo status`"
            )
        }
        RejoinState::Interrupted { doing } => anyhow::bail!(
            "a rejoin was interrupted while {doing}, so PostgreSQL cannot start: run `pgfo rejoin` to continue"
        ),
    }
    if let Err(why) = require_no_other_primary(config, data) {
        // The instance must stay read-only when pgfo leaves this host.
        if !dry_run {
            seal::seal(data).with_context(|| why.to_string())?;
        }
        return Err(why);
    }
    if !dry_run
        && let Err(why) = crate::lock_files::disown(data)
            .and_then(|()| crate::lock_files::remove_blank(&postgres.bin_directory, data))
    {
        journal::report(
            Priority::Warning,
            format_args!("pgfo: could not check PostgreSQL's lock files: {why}"),
        );
    }
    // E13. A standby is read-only either way, so a failure does not keep it from starting.
    if !dry_run
        && data.join(seal::SEAL_FILE).exists()
        && let Err(why) = rejoin::close_archive_for_start(&postgres.bin_directory, data)
    {
        journal::report(
            Priority::Warning,
            format_args!("pgfo: the standby may follow any timeline in the WAL archive: {why}"),
        );
    }
    if config.fencing.mode == FencingMode::Off {
        return Ok("fencing is off: PostgreSQL starts without a check".to_owned());
    }
    if seal::is_sealed(data)
        .with_context(|| format!("could not check for standby.signal in {}", data.display()))?
    {
        return Ok("standby.signal exists: PostgreSQL starts in recovery".to_owned());
    }
    let marked = seal::is_marked(data)
        .with_context(|| format!("could not check for {} in {}", seal::MARK_FILE, data.display()))?;
    let (unsealed, why) = ask(config, marked);
    if unsealed {
        return Ok(format!("PostgreSQL may start as a primary: {why}"));
    }
    let remedy = format!(
        "It can become the primary by winning an election; if no member has newer data, request one with `pgfo adopt {}`",
        config.node.name
    );
    if dry_run {
        return Ok(format!(
            "PostgreSQL would be sealed with standby.signal and start read-only: {why}. {remedy}"
        ));
    }
    seal::seal(data).with_context(|| {
        format!(
            "could not seal {}, so PostgreSQL must not start (make the directory writable for this user, or free disk \
             space, then start PostgreSQL again)",
            data.display()
        )
    })?;
    Ok(format!("sealed with standby.signal, so PostgreSQL starts read-only: {why}. {remedy}"))
}

/// Until a second member has joined a migration, the primary elects itself. Its former manager may have been resumed on the other hosts
/// while this one was down.
fn require_no_other_primary(config: &Config, data: &Path) -> anyhow::Result<()> {
    if !migration::is_open(config) {
        return Ok(());
    }
    let awaited = config.membership.members().iter().filter(|it| !it.removed && !it.has_vote());
    let awaited: Vec<_> =
        awaited.filter_map(|it| Some((it.name.clone(), it.conninfo.as_ref()?.expose().to_owned()))).collect();
    let sources = sources::inspect(&awaited, &config.node.name)?;
    let way_back = "run `pgfo leave --this-host --hand-back` here";
    if let Some(other) = sources.heard.iter().find(|it| !it.in_recovery) {
        anyhow::bail!(
            "PostgreSQL stays stopped, because {} has become a primary outside pgfo: {way_back}",
            other.name
        );
    }
    if !migration::is_only_voter(config) {
        return Ok(());
    }
    // A promoted member may be in recovery again, as after a power cut. This member's own promotion leaves a history file at once, but
    // changes pg_control only at the next checkpoint.
    let own = ControlFile::read(data).context("could not read pg_control")?.timeline();
    let is_own = |timeline: u32| data.join(format!("pg_wal/{timeline:08X}.history")).exists();
    if let Some(other) = sources.heard.iter().find(|it| it.timeline > own && !is_own(it.timeline.0)) {
        anyhow::bail!(
            "PostgreSQL stays stopped, because {} is on a later timeline, so a member was promoted outside pgfo: {way_back}",
            other.name
        );
    }
    let is_confirmed = crate::http_lock::is_locked(&migration::only_primary_file(&config.placement))?;
    match sources.silent.first().filter(|_| !is_confirmed) {
        Some((name, why)) => anyhow::bail!(
            "PostgreSQL stays stopped, because {name} may have become a primary outside pgfo ({why}): repeat `pgfo init --from` \
             here, which asks the former manager, or {way_back}"
        ),
        None => Ok(()),
    }
}

/// Timeout for the guard's answer. PostgreSQL does not start meanwhile.
const GUARD_ANSWER_MAX: Duration = Duration::from_secs(2);

/// Asks the daemon whether PostgreSQL may start unsealed. Without a positive answer, the lease counts as invalid.
fn ask(config: &Config, marked: bool) -> (bool, String) {
    let answer = Client::connect(&config.node.run_directory.join(CONTROL_SOCKET)).map_err(|e| e.to_string());
    let answer = answer.and_then(|mut client| client.call(&Request::MayStart).map_err(|e| e.to_string()));
    let answer = match answer {
        Ok(value) => value,
        Err(why) => {
            return (
                false,
                format!(
                    "the daemon is unreachable ({why}); if it does not run, start it ({})",
                    config.placement.systemctl("start", Unit::Daemon)
                ),
            );
        }
    };
    let why = answer["why"].as_str().unwrap_or("the daemon gave no reason").to_owned();
    let by = answer["by"].as_str();
    match answer["unsealed"].as_bool().unwrap_or(false).then_some(by) {
        None => (false, why),
        // All event logs may have been lost, so there may have been a primary that no member remembers.
        Some(Some("nobody")) if marked => (
            false,
            format!(
                "{why}, but this data directory was guarded before (it contains {}), so it may belong to a former primary",
                seal::MARK_FILE
            ),
        ),
        Some(Some("nobody" | "pause")) => (true, why),
        Some(_) if config.fencing.mode == FencingMode::Guard => require_armed_guard(config, why),
        Some(_) => (true, why),
    }
}

/// A lease allows a start only if a guard is armed to fence when the lease expires. A restarted guard knows of no lease.
fn require_armed_guard(config: &Config, why: String) -> (bool, String) {
    match guard_time_left(&config.node.run_directory) {
        Ok(Some(left)) if left > config.fencing.reserve => (true, why),
        Ok(_) => (false, format!("{why}, but no guard is armed to fence PostgreSQL when the lease expires")),
        Err(e) => (
            false,
            format!(
                "{why}, but its guard is unreachable ({e}); if the guard does not run, start it ({})",
                config.placement.systemctl("start", Unit::Guard)
            ),
        ),
    }
}

/// Returns the time until the deadline for which the guard is armed.
fn guard_time_left(run_dir: &Path) -> anyhow::Result<Option<Nanos>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let status = runtime.block_on(async {
        let (client, _events) = guard::GuardClient::connect(run_dir).await?;
        client.request(guard::protocol::Request::Status, GUARD_ANSWER_MAX).await
    })?;
    Ok(match status {
        Reply::Status(Status { state: GuardState::Armed { deadline, .. }, .. }) => {
            Some(Nanos(deadline.nanos_since(boot_now())))
        }
        _ => None,
    })
}
