//! Stops, starts and prepares the local PostgreSQL instance during an upgrade.

use super::this::{Member, await_that, output};
use crate::client::call::call;
use crate::client::runtime;
use crate::upgrade::host::{self, Order};
use anyhow::{Context as _, ensure};
use pgfo_api::upgrade::{Carried, Places, Record, Upgraded};
use pgfo_events::Lsn;
use pgfo_host::local_postgres::control;
use pgfo_host::start_guard;
use pgfo_postgres::format::values::literal;
use pgfo_postgres::{CommandEnd, Postmaster, START_LOG, ServerLog};
use pgfo_system::control_file::ControlFile;
use pgfo_system::wait::{Expired, Wait};
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// A standby whose replay stands still for this long before the primary's last checkpoint is rebuilt. It replays while `pg_upgrade` runs.
const REPLAYED_WITHIN: Duration = Duration::from_secs(10);
const STOPPED_WITHIN: Duration = Duration::from_secs(600);
const STARTED_WITHIN: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) fn checkpoint(member: &Member) -> anyhow::Result<()> {
    let major = pgfo_postgres::program_major(&mut std::process::Command::new(
        member.postgres.bin_directory.join("pg_ctl"),
    ));
    output(member.client("psql", "--dbname")?.args([
        "-X",
        "-c",
        pgfo_postgres::checkpoint_before_shutdown(major),
    ]))
    .map(drop)
}

/// `pg_upgrade` writes its checkpoints without `full_page_writes`, and a standby allows no base backup until it has a later one.
pub(super) fn renew_checkpoint(member: &Member, warnings: &mut Vec<String>) -> anyhow::Result<()> {
    let sql = "SELECT (full_page_writes OR NOT current_setting('full_page_writes')::bool)::text FROM pg_control_checkpoint()";
    let server = member.connect(None)?;
    let mut wait = Wait::within(REPLAYED_WITHIN, POLL_INTERVAL);
    checkpoint(member)?;
    while server.value(sql)? != "true" {
        if let Err(Expired) = wait.pause() {
            warnings.push("it allows no base backup until it has replayed a new checkpoint".to_owned());
            break;
        }
        checkpoint(member)?;
    }
    Ok(())
}

/// Notes the physical slots, which `pg_upgrade` does not carry over. The daemon creates the slot of an absent member when it is due.
pub(super) fn note_slots(member: &Member, carried: &mut Carried) -> anyhow::Result<()> {
    let (server, sql) = (
        member.connect(None)?,
        "SELECT slot_name::text FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary",
    );
    carried.slots = server.column(&format!("{sql} AND active"))?;
    carried.unused_slots = server.column(&format!("{sql} AND slot_name NOT LIKE 'pgfo\\_%'"))?;
    carried.unused_slots.retain(|name| !carried.slots.contains(name));
    Ok(())
}

/// Waits for a standby to replay the record at `lsn`, for as long as its replay advances. Only its control file proves that it has (U2).
/// The progress of a delayed standby does not count, because the outage would last as long as its delay.
pub(super) fn await_replay(member: &Member, lsn: u64) -> anyhow::Result<()> {
    let Ok(server) = member.connect(None) else { return Ok(()) };
    let sql = format!(
        "SELECT CASE current_setting('recovery_min_apply_delay') WHEN '0' THEN replayed - '0/0'::pg_lsn ELSE 0 END::text \
         FROM pg_last_wal_replay_lsn() replayed WHERE replayed <= '{}'",
        Lsn(lsn)
    );
    let mut wait = Wait::while_progressing(REPLAYED_WITHIN, POLL_INTERVAL);
    while let Some(replayed) = server.value(&sql).ok().and_then(|it| it.parse().ok()) {
        wait.note_work(Some(replayed));
        if let Err(Expired) = wait.pause() {
            break;
        }
    }
    Ok(())
}

/// Stops both versions with a fast shutdown. That includes a server that an interrupted `pg_upgrade` has left.
pub(super) fn stop(member: &Member, record: &Record) -> anyhow::Result<()> {
    host::give(&member.config_file, Order::Stop)?;
    stop_in(&record.old).and_then(|()| stop_in(&record.new))
}

/// Stops the server of one version, if it runs.
pub(super) fn stop_in(places: &Places) -> anyhow::Result<()> {
    let Ok(postmaster) = Postmaster::open(&places.data) else { return Ok(()) };
    postmaster.signal(Signal::INT).context("could not stop PostgreSQL")?;
    await_that("PostgreSQL to stop", STOPPED_WITHIN, || Ok(postmaster.has_died()?))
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
        let report = runtime()?.block_on(control.start((Instant::now() + STARTED_WITHIN).into()))?;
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
pub(super) fn create_slots(member: &Member, carried: &Carried) -> anyhow::Result<()> {
    let server = member.connect(None)?;
    for name in carried.slots.iter().chain(&carried.unused_slots) {
        let (reserves, name) = (carried.slots.contains(name), literal(name));
        let exists = || {
            server
                .column(&format!("SELECT 'yes' FROM pg_replication_slots WHERE slot_name = {name}"))
                .map(|it| !it.is_empty())
        };
        let create = || {
            server.column(&format!(
                "SELECT slot_name::text FROM pg_create_physical_replication_slot({name}, {reserves})"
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

/// U4: makes this member's data the cluster's, unless a primary has been elected since the record's term.
pub(super) fn adopt(member: &Member, record: &Record, is_primary_gone: bool) -> anyhow::Result<()> {
    let status = member.status()?;
    if status.term > record.term {
        let own = ControlFile::read(&member.postgres.data_directory)
            .context("could not read the control file")?
            .system_id();
        ensure!(
            status.system_identifier.is_none_or(|it| it == own.0.to_string()),
            "a primary of the other version has been elected meanwhile"
        );
        return Ok(());
    }
    let mut arguments =
        vec!["adopt", member.name(), "--replace-history", "--accept-data-loss", "--yes", "--no-commit-check"];
    arguments.extend(is_primary_gone.then_some("--paused-primary-is-gone"));
    member.pgfo(&arguments)
}
