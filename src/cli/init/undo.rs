//! `pgfo init --undo`: restores this host to its state before pgfo. Event logs are kept as evidence.

use super::{InitArgs, Plan, agreed};
use crate::cli::pipe::say;
use crate::cli::{host, member};
use crate::config::{Config, copy_members, keep_members, read_members};
use crate::daemon::unit;
use crate::exit::{Exit, Refusal};
use crate::guard::seal;
use crate::set_up::files::{self, AUTHORITY, CONFIG, PASSWORDS, TLS_DIR};
use crate::set_up::instance::{self, Instance};
use crate::set_up::{role, settings, systemd};
use anyhow::Context as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

pub(super) fn undo(args: &InitArgs) -> Result<Exit, Refusal> {
    let Some(config) = host::configured()? else {
        return Err(Refusal::refused(format!("{CONFIG} does not exist: this host is not a member")));
    };
    alone(&config)?;
    let data_dir = config.postgres.as_ref().map(|postgres| postgres.data_directory.clone());
    let running = instance::running()?;
    let found = running.iter().find(|instance| Some(&instance.data_dir) == data_dir.as_ref());
    let log = &config.log.directory;
    let aside = aside(log);
    let mut plan = Plan::default();
    plan.add("Stop pgfo. PostgreSQL keeps running, but is no longer guarded.", Vec::new());
    // Without the certificate authority, the remaining members could not invite new ones.
    let listed = read_members(log).context("could not read the member list")?;
    let others =
        listed.is_some_and(|list| list.members.iter().any(|m| !m.removed && m.name != config.node.name));
    let mut removed = vec![PASSWORDS, TLS_DIR];
    if Path::new(AUTHORITY).exists() {
        match others {
            true => plan.add(
                "Keep the certificate authority for the remaining members; copy it to one of them:",
                vec![AUTHORITY.to_owned()],
            ),
            false => removed.push(AUTHORITY),
        }
    }
    removed.push(CONFIG);
    plan.add("Remove:", removed.iter().map(|path| (*path).to_owned()).collect());
    plan.add("Keep the event log as:", vec![aside.display().to_string()]);
    match found {
        Some(_) => plan.add(
            "Remove pgfo's lines from PostgreSQL's configuration files, and on a primary also the database role.",
            Vec::new(),
        ),
        None if data_dir.is_some() => {
            return Err(Refusal::refused("PostgreSQL is not running: start it, so that pgfo can locate its configuration files"));
        }
        None => {}
    }
    plan.print(args.json).context("could not write to standard output")?;
    if args.dry_run {
        return Ok(Exit::Ok);
    }
    agreed(args.yes)?;
    stop()?;
    if let Some(instance) = found {
        clean(instance)?;
    }
    if log.exists() {
        std::fs::rename(log, &aside).with_context(|| format!("could not move {}", log.display()))?;
    }
    keep_members(log, None).context("could not remove the member list")?;
    if let Some(data) = &data_dir {
        copy_members(data, None).context("could not remove the member list")?;
    }
    for path in removed {
        files::remove(Path::new(path))?;
    }
    say(
        "pgfo's setup was removed from this host; settings that require a restart revert at the next restart of PostgreSQL",
    );
    Ok(Exit::Ok)
}

/// Refuses while this member belongs to a cluster with other members, which depend on it.
fn alone(config: &Config) -> Result<(), Refusal> {
    // An unreachable daemon may be the very reason for the undo.
    let Ok(members) = member::members(config) else { return Ok(()) };
    let me = &config.node.name;
    let left = members.find(me).is_none();
    // A member that was invited but never joined does not depend on this member.
    let others = members.members.iter().filter(|m| !m.member.removed && m.member.name != *me && m.registered);
    let others: Vec<&str> = others.map(|m| m.member.name.as_str()).collect();
    match others.is_empty() || left {
        true => Ok(()),
        false => Err(Refusal::refused(format!(
            "{me} is still in a cluster with {}: run `pgfo member remove {me}` on one of those members first",
            others.join(", ")
        ))),
    }
}

/// Stops pgfo in an order that keeps PostgreSQL running: the daemon pauses the cluster, disarms the guard and exits.
fn stop() -> Result<(), Refusal> {
    systemd::run(&["disable", "--now", "pgfo.service"])?;
    if systemd::run(&["show", "-P", "Result", "pgfo.service"])? == "timeout" {
        // The guard is still armed, and would stop PostgreSQL when the lease expires.
        systemd::run(&["enable", "--now", "pgfo.service"])?;
        let why = "the daemon could not shut down cleanly, and the guard would have stopped PostgreSQL, so pgfo was started \
             again: see `pgfo status`";
        return Err(Refusal { exit: Exit::Unknown, why: why.to_owned() });
    }
    unit::remove(Path::new(CONFIG))?;
    systemd::run(&["stop", "pgfo-guard.service"])?;
    Ok(())
}

fn clean(instance: &Instance) -> Result<(), Refusal> {
    let server = settings::inspect(instance)?;
    settings::take_back(&server)?;
    if !server.in_recovery {
        // These slots would retain WAL for standbys that have left.
        let idle = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active AND slot_name LIKE 'pgfo\\_%'";
        instance.ask(idle)?;
    } else {
        say(
            "PostgreSQL on this host is read-only: to use it as a standalone server, run SELECT pg_promote()",
        );
    }
    let made = format!(
        "SELECT 1 FROM pg_roles WHERE rolname = '{}' AND shobj_description(oid, 'pg_authid') = '{}'",
        role::ROLE,
        role::COMMENT
    );
    // A standby replicates its roles from the primary.
    if !server.in_recovery && !instance.ask(&made)?.is_empty() {
        instance.ask(&format!("BEGIN; DROP OWNED BY {0}; DROP ROLE {0}; COMMIT;", role::ROLE))?;
    }
    instance.ask("SELECT pg_reload_conf()")?;
    files::remove(&instance.data_dir.join(seal::MARK_FILE))?;
    Ok(())
}

fn aside(log: &Path) -> PathBuf {
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
    PathBuf::from(format!("{}.{now}", log.display()))
}
