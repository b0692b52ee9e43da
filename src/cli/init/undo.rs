//! `pgfo init --undo`: restores this host to its state before pgfo. Event logs are kept as evidence.

use super::{InitArgs, Plan};
use crate::pipe::say;
use crate::report::Report;
use crate::{host, member};
use anyhow::Context as _;
use pgfo_api::check::CHECK_DIRECTORY;
use pgfo_config::{Config, Overrides, Postgres, copy_members, keep_members, read_members};
use pgfo_host::credential_files::{KEYS, PASSWORD, places};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_host::http_lock::HttpLock;
use pgfo_host::unit;
use pgfo_postgres::guard::seal;
use pgfo_postgres::{AWAITED_SLOTS, MANAGED_SETTINGS, SyncMarker};
use pgfo_set_up::conf_file::{self, AUTO_CONF};
use pgfo_set_up::files::{self, AUTHORITY, CONFIG, PASSWORDS, TLS_DIR};
use pgfo_set_up::instance::{self, Instance};
use pgfo_set_up::layout::Programs;
use pgfo_set_up::settings::{self, Server};
use pgfo_set_up::{role, systemd};
use pgfo_system::os::write_whole_for;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// These slots would retain WAL for standbys that have left.
const DROP_SLOTS: &str = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active AND slot_name LIKE 'pgfo\\_%'";

pub(super) fn undo(args: &InitArgs, report: &mut Report) -> Result<(), Refusal> {
    let Some(config) = host::configured()? else {
        say(&format!("{CONFIG} does not exist, so this host is not a member: nothing to do"));
        return Ok(());
    };
    alone(&config, args.force)?;
    let data_dir = config.postgres.as_ref().map(|postgres| postgres.data_directory.clone());
    let found = match &data_dir {
        Some(dir) => instance::chosen(&instance::running()?, Some(dir))?,
        None => None,
    };
    // The login must work before anything is stopped.
    let server = match (&found, &config.postgres) {
        (Some(instance), _) => Some(settings::inspect(instance)?),
        (None, Some(postgres)) => stopped_server(postgres)?,
        (None, None) => None,
    };
    let log = &config.log.directory;
    let aside = aside(log);
    let mut plan = Plan::default();
    plan.add("Stop pgfo. PostgreSQL is not stopped, but is no longer guarded.", Vec::new());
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
    if let Some(server) = &server {
        let files = [&server.config_file, &server.hba_file].map(|file| file.display().to_string());
        plan.add("Remove pgfo's lines from:", files.into());
        match (server.in_recovery, &found) {
            (true, _) => {}
            (false, Some(_)) => plan.add("Drop pgfo's database role and its idle replication slots.", Vec::new()),
            (false, None) => plan.add(
                "PostgreSQL is not running, so pgfo's database role and slots remain. To remove them later, run:",
                vec![format!("{DROP_SLOTS};"), format!("DROP OWNED BY {0}; DROP ROLE {0};", role::ROLE)],
            ),
        }
    }
    if data_dir.as_deref().is_some_and(SyncMarker::exists) {
        plan.add(
            "End quorum commit, and restore your values of:",
            MANAGED_SETTINGS.map(str::to_owned).into(),
        );
    }
    if config.failover.synchronize_slots && data_dir.is_some() {
        plan.add(
            "Reset this setting, so that logical decoding waits for no standby:",
            vec![AWAITED_SLOTS.to_owned()],
        );
    }
    if !plan.confirm(args, report)? {
        return Ok(());
    }
    stop()?;
    // A server that the daemon started exits when its lock file is gone. It would otherwise call this host the primary for good.
    files::remove(&HttpLock::path(&config.node.run_directory))?;
    files::remove(&Path::new(CHECK_DIRECTORY).join(format!("{}.sock", config.cluster.name)))?;
    if let Some(data) = &data_dir {
        end_quorum_commit(data)?;
        if config.failover.synchronize_slots {
            replace_settings(data, &[AWAITED_SLOTS], "")
                .with_context(|| format!("could not reset {AWAITED_SLOTS}"))?;
        }
    }
    if let Some(server) = &server {
        settings::take_back(server)?;
        if let Some(instance) = &found {
            clean(instance, server)?;
        }
    }
    if log.exists() {
        std::fs::rename(log, &aside).with_context(|| format!("could not move {}", log.display()))?;
    }
    keep_members(log, None).context("could not remove the member list")?;
    Overrides::default().store(log).context("could not remove the overrides")?;
    [KEYS, PASSWORD].iter().flat_map(|name| places(log, name)).try_for_each(|path| files::remove(&path))?;
    if let Some(data) = &data_dir {
        files::remove(&data.join(seal::MARK_FILE))?;
        copy_members(data, None).context("could not remove the member list")?;
    }
    for path in removed {
        files::remove(Path::new(path))?;
    }
    say(
        "pgfo's setup was removed from this host; settings that require a restart revert at the next restart of PostgreSQL",
    );
    Ok(())
}

/// Refuses while this member belongs to a cluster with other members, which depend on it.
fn alone(config: &Config, force: bool) -> Result<(), Refusal> {
    let me = &config.node.name;
    let Ok(members) = member::members(config) else {
        // An unreachable daemon may be the very reason for the undo. The configuration has the list that it stored last.
        let others = config.membership.members().iter().filter(|m| !m.removed && m.name != *me);
        let others: Vec<&str> = others.map(|m| m.name.as_str()).collect();
        if others.is_empty() || config.this_member().removed || force {
            return Ok(());
        }
        return Err(Refusal::refused(format!(
            "the daemon is unreachable, and {me} was last in a cluster with {}: run `pgfo member remove {me}` on one of those \
             members first; if you have done that, or if they no longer exist, repeat this command with --force",
            others.join(", ")
        )));
    };
    let left = members.find(me).is_none();
    // A member that was invited but never joined does not depend on this member.
    let others = members.members.iter().filter(|m| !m.member.removed && m.member.name != *me && m.registered);
    let others: Vec<&str> = others.map(|m| m.member.name.as_str()).collect();
    let hears_none = !members.members.iter().any(|m| m.heard && m.member.name != *me);
    match others.is_empty() || left || force && hears_none {
        true => Ok(()),
        false => Err(Refusal::refused(format!(
            "{me} is still in a cluster with {}: run `pgfo member remove {me}` on one of those members first{}",
            others.join(", "),
            if hears_none {
                "; if you have done that, or if they no longer exist, repeat this command with --force"
            } else {
                ""
            }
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
    if systemd::run(&["is-active", "pgfo-vip.service"]).is_ok() {
        systemd::run(&["stop", "pgfo-vip.service"])?;
    }
    unit::remove(Path::new(CONFIG))?;
    systemd::run(&["stop", "pgfo-guard.service"])?;
    // A manual installation may lack this unit.
    if systemd::run(&["is-active", "pgfo-http.service"]).is_ok() {
        systemd::run(&["stop", "pgfo-http.service"])?;
    }
    Ok(())
}

/// Restores the operator's values in `postgresql.auto.conf`. With pgfo's values, commits would wait for standbys that have left.
fn end_quorum_commit(data_dir: &Path) -> anyhow::Result<()> {
    let failed = || format!("could not restore synchronous_standby_names in {}", data_dir.display());
    let Some(marker) = SyncMarker::load(data_dir).with_context(failed)? else { return Ok(()) };
    let line = |(name, value): (&str, Option<&str>)| Some(conf_file::line(name, value?) + "\n");
    let restored: String = marker.originals().into_iter().filter_map(line).collect();
    replace_settings(data_dir, &MANAGED_SETTINGS, &restored).with_context(failed)?;
    SyncMarker::remove(data_dir).with_context(failed)
}

/// Replaces the entries with these names in `postgresql.auto.conf` with `lines`.
fn replace_settings(data_dir: &Path, names: &[&str], lines: &str) -> anyhow::Result<()> {
    let file = data_dir.join(AUTO_CONF);
    let before = conf_file::read_if_there(&file)?.unwrap_or_default();
    let is_named = |line: &[u8]| conf_file::parse(line).is_some_and(|(name, _)| names.contains(&&*name));
    let others: Vec<&[u8]> = conf_file::lines(&before).filter(|line| !is_named(line)).collect();
    let text = conf_file::with_block(&others.concat(), lines.as_bytes());
    let dir = std::fs::metadata(data_dir)?;
    Ok(write_whole_for(Some((dir.uid(), dir.gid())), &file, &text, dir.mode() & 0o640)?)
}

/// Locates the configuration files of a stopped instance. Returns `None` if they were removed.
fn stopped_server(postgres: &Postgres) -> anyhow::Result<Option<Server>> {
    let (programs, data_dir) = (Programs::at(&postgres.bin_directory)?, &postgres.data_directory);
    let Some(dir) = programs.config_dir(data_dir) else {
        say(&format!(
            "no valid postgresql.conf was found for {}: if one exists, remove pgfo's marked lines from it and from pg_hba.conf",
            data_dir.display()
        ));
        return Ok(None);
    };
    Ok(Some(Server {
        in_recovery: data_dir.join(seal::SEAL_FILE).exists(),
        config_file: programs.setting(&dir, "config_file")?.into(),
        hba_file: programs.setting(&dir, "hba_file")?.into(),
        ..Server::default()
    }))
}

fn clean(instance: &Instance, server: &Server) -> Result<(), Refusal> {
    if !server.in_recovery {
        instance.ask(DROP_SLOTS)?;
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
    let drop_role = match !server.in_recovery && !instance.ask(&made)?.is_empty() {
        // The session may have logged in as that role, and a role cannot drop itself. OID 10 is the first superuser.
        true => format!(
            "SELECT set_config('session_authorization', rolname, false) FROM pg_roles WHERE oid = 10; \
             BEGIN; SET LOCAL synchronous_commit = local; DROP OWNED BY {0}; DROP ROLE {0}; COMMIT;",
            role::ROLE
        ),
        false => String::new(),
    };
    instance.ask(&format!("{drop_role} SELECT pg_reload_conf();"))?;
    Ok(())
}

fn aside(log: &Path) -> PathBuf {
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
    PathBuf::from(format!("{}.{now}", log.display()))
}
