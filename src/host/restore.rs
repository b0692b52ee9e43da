//! The files in which a member keeps its part in a restore, and the rule for starting PostgreSQL meanwhile (B1).

use crate::upgrade::{read, write};
use anyhow::Context as _;
use pgfo_api::restore::{Goal, Order, Purpose, Work};
use pgfo_config::Config;
use pgfo_postgres::ConnInfo;
use pgfo_postgres::outside::{Upstream, slot_name};
use pgfo_postgres::rejoin::{Phase, Staging};
use pgfo_set_up::network::server_of;
use pgfo_system::os::{if_there, write_whole};
use std::path::PathBuf;

fn order_file(config: &Config) -> PathBuf {
    config.log.directory.join("restore.json")
}

/// The run directory is emptied by a reboot, after which the work is repeated.
fn work_file(config: &Config) -> PathBuf {
    config.node.run_directory.join("restore.work")
}

/// Returns the file that the process locks which pursues the order.
pub fn lock_file(config: &Config) -> PathBuf {
    config.node.run_directory.join("restore.lock")
}

pub fn order(config: &Config) -> anyhow::Result<Option<Order>> {
    let order: Option<Order> = read(&order_file(config))?;
    let is_known = order.as_ref().is_none_or(|it| it.pgfo_restore == Order::VERSION);
    anyhow::ensure!(is_known, "a newer release of pgfo has begun a restore: install that release again");
    Ok(order)
}

pub fn store(config: &Config, order: Option<&Order>) -> anyhow::Result<()> {
    let file = order_file(config);
    if let Some(order) = order {
        if let Some(password) =
            order.source.conninfo.as_deref().and_then(|text| ConnInfo::password_apart(text).1)
        {
            let line = format!("*:*:*:*:{}\n", password.replace('\\', r"\\").replace(':', r"\:"));
            write_whole(&password_file(config), line.as_bytes(), 0o600)
                .context("could not store the source's password")?;
        }
        return write(&file, order, 0o600);
    }
    for other in [password_file(config), archive_file(config)] {
        if_there(std::fs::remove_file(&other))
            .with_context(|| format!("could not remove {}", other.display()))?;
    }
    let removed = if_there(std::fs::remove_file(&file));
    removed
        .and_then(|_| std::fs::File::open(&config.log.directory)?.sync_all())
        .with_context(|| format!("could not remove {}", file.display()))
}

/// Returns how far the member is with this order, unless it has not begun.
pub fn work(config: &Config, order: &Order) -> anyhow::Result<Option<Work>> {
    let noted: Option<(u64, Work)> = read(&work_file(config))?;
    Ok(noted.and_then(|(attempt, work)| (attempt == order.attempt).then_some(work)))
}

pub fn note_work(config: &Config, order: &Order, work: &Work) -> anyhow::Result<()> {
    write(&work_file(config), &(order.attempt, work), 0o600)
}

/// B1: returns why PostgreSQL must not start. The former data may start only once the operator has returned to it or given it up.
pub fn obstacle_to_start(config: &Config) -> anyhow::Result<Option<String>> {
    let (Some(order), Some(postgres)) = (order(config)?, &config.postgres) else { return Ok(None) };
    let staged = Staging::phase_in(&postgres.data_directory)?;
    // A release uses the followed data that the member has, even if the operator has asked for a new copy.
    let is_any = order.purpose == Purpose::Follow && order.goal != Goal::Take;
    let is_in_place = staged.is_some_and(|(id, phase)| phase == Phase::InPlace && (id == order.id || is_any));
    let may_start = match order.goal {
        Goal::Hold => false,
        Goal::Take => is_in_place && order.purpose == Purpose::Follow,
        Goal::Offer => is_in_place,
        Goal::Settle | Goal::Return => staged.is_none() || order.goal == Goal::Settle && is_in_place,
    };
    Ok((!may_start).then(|| {
        let command = order.purpose.command();
        format!("PostgreSQL stays stopped, because `{command}` holds this member; see `pgfo status`")
    }))
}

/// Returns the name of the slot with which a member follows.
pub fn slot_of(config: &Config, member: &str) -> String {
    let address = config
        .membership
        .members()
        .iter()
        .find(|listed| listed.name == member)
        .map(|listed| listed.address.to_string());
    slot_name(member, &format!("{} {member} {}", config.cluster.name, address.unwrap_or_default()))
}

/// Returns a member as an upstream, with the login of the source's connection string.
pub fn upstream_of(config: &Config, member: &str, source: &str) -> anyhow::Result<Upstream> {
    let conninfo = config
        .membership
        .members()
        .iter()
        .find(|listed| listed.name == member)
        .and_then(|listed| listed.conninfo.as_ref());
    let (host, port) = conninfo
        .and_then(|text| server_of(text.expose()))
        .with_context(|| format!("{member} has no address"))?;
    Ok(Upstream::member(member, (&host, port), source, config.membership.protected.bound.contains(member))?)
}

fn password_file(config: &Config) -> PathBuf {
    config.log.directory.join("restore.pgpass")
}

/// Returns the `primary_conninfo` for an upstream. PostgreSQL logs each new value, so the password stays in a file.
pub fn primary_conninfo(config: &Config, upstream: &Upstream) -> String {
    let (text, password) =
        ConnInfo::password_apart(&upstream.conninfo().to_libpq_string(&slot_of(config, &config.node.name)));
    let file =
        password.map(|_| ConnInfo::of_parameters([("passfile", password_file(config).to_string_lossy())]));
    [Some(text), file].into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// Returns the file with the `restore_command` that the backup tool has configured for the followed data.
pub fn archive_file(config: &Config) -> PathBuf {
    config.log.directory.join("restore-command.json")
}

/// Returns the `restore_command` of a member that follows. It is empty without an archive.
pub fn followed_archive(config: &Config, order: &Order) -> anyhow::Result<String> {
    match (&order.source.restore_command, &order.source.backup) {
        (Some(given), _) => Ok(given.clone()),
        (None, Some(_)) => Ok(read::<Option<String>>(&archive_file(config))?.flatten().unwrap_or_default()),
        (None, None) => Ok(String::new()),
    }
}
