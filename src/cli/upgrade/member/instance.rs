//! Stops, starts and prepares the local PostgreSQL instance during an upgrade.

use super::this::{Member, await_that, output};
use crate::call::call;
use crate::upgrade::host::{self, Order};
use crate::{ask, keys};
use anyhow::{Context as _, ensure};
use pgfo_api::status::StatusReport;
use pgfo_api::upgrade::{Record, Upgraded};
use pgfo_events::Lsn;
use pgfo_host::local_postgres::control;
use pgfo_host::start_guard;
use pgfo_postgres::format::values::literal;
use pgfo_postgres::{CommandEnd, Postmaster, START_LOG, ServerLog};
use pgfo_system::control::Request;
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// A standby that needs longer to replay the primary's last checkpoint is rebuilt. It does that while `pg_upgrade` runs.
const REPLAYED_WITHIN: Duration = Duration::from_secs(10);
const STOPPED_WITHIN: Duration = Duration::from_secs(600);
const STARTED_WITHIN: Duration = Duration::from_secs(600);

pub(super) fn checkpoint(member: &Member) -> anyhow::Result<()> {
    output(member.client("psql", "--dbname")?.args(["-X", "-c", "CHECKPOINT"])).map(drop)
}

/// `pg_upgrade` writes its checkpoints without `full_page_writes`, and a standby allows no base backup until it has a later one.
pub(super) fn renew_checkpoint(member: &Member) -> anyhow::Result<()> {
    let sql = "SELECT (full_page_writes OR NOT current_setting('full_page_writes')::bool)::text FROM pg_control_checkpoint()";
    let (server, begun) = (member.connect(None)?, Instant::now());
    // A delayed standby gets there later.
    await_that("a checkpoint", STOPPED_WITHIN, || {
        checkpoint(member)?;
        Ok(server.value(sql)? == "true" || begun.elapsed() > REPLAYED_WITHIN)
    })
}

pub(super) fn used_slots(member: &Member) -> anyhow::Result<Vec<String>> {
    let sql = "SELECT slot_name::text FROM pg_replication_slots WHERE slot_type = 'physical' AND active AND NOT temporary";
    member.connect(None)?.column(sql)
}

/// Waits a limited time for a standby to replay the record at `lsn`. Only its control file proves that it has (U2).
pub(super) fn await_replay(member: &Member, lsn: u64) -> anyhow::Result<()> {
    let Ok(server) = member.connect(None) else { return Ok(()) };
    let sql = format!("SELECT (pg_last_wal_replay_lsn() > '{}')::text", Lsn(lsn));
    let _proven_later = await_that("the replay", REPLAYED_WITHIN, || Ok(server.value(&sql)? == "true"));
    Ok(())
}

/// Stops both versions with a fast shutdown. That includes a server that an interrupted `pg_upgrade` has left.
pub(super) fn stop(member: &Member, record: &Record) -> anyhow::Result<()> {
    host::give(&member.config_file, Order::Stop)?;
    for postmaster in
        [&record.old, &record.new].iter().filter_map(|places| Postmaster::open(&places.data).ok())
    {
        postmaster.signal(Signal::INT).context("could not stop PostgreSQL")?;
        await_that("PostgreSQL to stop", STOPPED_WITHIN, || Ok(postmaster.has_died()?))?;
    }
    Ok(())
}

/// Starts the configured version unless it runs, and waits until it accepts connections.
pub(super) fn start(member: &Member) -> anyhow::Result<()> {
    let data_dir = &member.postgres.data_directory;
    if host::has_units() && Postmaster::open(data_dir).is_err() {
        let is_ready = || Postmaster::open(data_dir).is_ok() && member.connect(None).is_ok();
        host::give_until(&member.config_file, Order::Start, is_ready)?;
    } else if Postmaster::open(data_dir).is_err() {
        start_guard::decided(&member.config, false)?;
        let (control, log) = (control(&member.postgres)?, ServerLog::from_now(data_dir.join(START_LOG)));
        let report = keys::runtime()?.block_on(control.start((Instant::now() + STARTED_WITHIN).into()))?;
        let why = log.start_error().unwrap_or_else(|| "see its log".to_owned());
        ensure!(
            report.end == CommandEnd::Exited(0) || Postmaster::open(data_dir).is_ok(),
            "PostgreSQL did not start: {why}"
        );
    }
    // A unit can return before the postmaster has written its PID file.
    let begun = Instant::now();
    await_that("PostgreSQL to accept connections", STARTED_WITHIN, || {
        let is_late = begun.elapsed() > REPLAYED_WITHIN;
        ensure!(!is_late || Postmaster::open(data_dir).is_ok(), "PostgreSQL did not start: see its log");
        Ok(member.connect(None).is_ok())
    })
}

/// Creates the slots that `pg_upgrade` does not carry over.
pub(super) fn create_slots(member: &Member, slots: &[String]) -> anyhow::Result<()> {
    let server = member.connect(None)?;
    for name in slots.iter().map(|name| literal(name)) {
        let exists = || {
            server
                .column(&format!("SELECT 'yes' FROM pg_replication_slots WHERE slot_name = {name}"))
                .map(|it| !it.is_empty())
        };
        let create = || {
            server.column(&format!(
                "SELECT slot_name::text FROM pg_create_physical_replication_slot({name}, true)"
            ))
        };
        // The daemon creates the members' slots too.
        if !exists()?
            && let Err(why) = create()
            && !exists()?
        {
            return Err(why);
        }
    }
    Ok(())
}

/// Ends the wait of a standby for its next attempt to connect.
pub(super) fn attach(member: &Member) -> anyhow::Result<()> {
    Postmaster::open(&member.postgres.data_directory)?
        .signal(Signal::HUP)
        .context("could not reload PostgreSQL")
}

/// Lets the WAL stores drop the old version's WAL. A witness that misses this sets that WAL aside, and reports it.
pub(super) fn tell_witnesses(member: &Member, record: &Record) {
    let Some((old, new)) = record.old_checkpoint.zip(record.new_checkpoint) else { return };
    for witness in member.config.membership.members().iter().filter(|it| !it.removed && it.conninfo.is_none())
    {
        let _reported = call(
            &member.config,
            &witness.name,
            &Upgraded { old, new: new.system_id },
            Duration::from_secs(1),
        );
    }
}

/// U4: makes this member's data the cluster's, unless a primary has been elected since `term`.
pub(super) fn adopt(member: &Member, term: u64) -> anyhow::Result<()> {
    let status: StatusReport = serde_json::from_value(ask(&member.config, &Request::Status)?)?;
    if status.term > term {
        return Ok(());
    }
    member.pgfo(&[
        "adopt",
        &member.config.node.name,
        "--replace-history",
        "--accept-data-loss",
        "--yes",
        "--no-commit-check",
    ])
}
