//! `pgfo init --undo`: leaves this host as it was before pgfo. Event logs stay: they are evidence.

use super::{InitArgs, Plan, agreed};
use crate::cli::exit::{Exit, Refusal};
use crate::cli::pipe::say;
use crate::cli::{host, member, unit};
use crate::config::{Config, copy_members, keep_members, read_members};
use crate::guard::seal;
use crate::set_up::files::{self, AUTHORITY, CONFIG, PASSWORDS, TLS_DIR};
use crate::set_up::instance::{self, Instance};
use crate::set_up::{role, settings, systemd};
use anyhow::Context as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

pub(super) fn undo(args: &InitArgs) -> Result<Exit, Refusal> {
    let Some(config) = host::configured()? else {
        return Err(Refusal::refused(format!("there is no {CONFIG}: this host is no member")));
    };
    alone(&config)?;
    let data_dir = config.postgres.as_ref().map(|postgres| postgres.data_directory.clone());
    let running = instance::running()?;
    let found = running.iter().find(|instance| Some(&instance.data_dir) == data_dir.as_ref());
    let log = &config.log.directory;
    let aside = aside(log);
    let mut plan = Plan::default();
    plan.add("pgfo is stopped; PostgreSQL runs on, and is no more guarded.", Vec::new());
    // Without it, those who are left could invite nobody.
    let listed = read_members(log).context("reading the members")?;
    let others =
        listed.is_some_and(|list| list.members.iter().any(|m| !m.removed && m.name != config.node.name));
    let mut removed = vec![PASSWORDS, TLS_DIR];
    if Path::new(AUTHORITY).exists() {
        match others {
            true => plan.add(
                "Kept, for the members that are left: copy it to one of them.",
                vec![AUTHORITY.to_owned()],
            ),
            false => removed.push(AUTHORITY),
        }
    }
    removed.push(CONFIG);
    plan.add("Removed:", removed.iter().map(|path| (*path).to_owned()).collect());
    plan.add("The event log is kept:", vec![aside.display().to_string()]);
    match found {
        Some(_) => plan.add(
            "Taken out of PostgreSQL: pgfo's lines in its files; of a primary also the database role.",
            Vec::new(),
        ),
        None if data_dir.is_some() => {
            return Err(Refusal::refused("PostgreSQL does not run: start it, so that its files are found"));
        }
        None => {}
    }
    plan.tell(args.json).context("standard output")?;
    if args.dry_run {
        return Ok(Exit::Ok);
    }
    agreed(args.yes)?;
    stop()?;
    if let Some(instance) = found {
        clean(instance)?;
    }
    if log.exists() {
        std::fs::rename(log, &aside).with_context(|| format!("moving {}", log.display()))?;
    }
    keep_members(log, None).context("removing the list of members")?;
    if let Some(data) = &data_dir {
        copy_members(data, None).context("removing the list of members")?;
    }
    for path in removed {
        files::remove(Path::new(path))?;
    }
    say(
        "pgfo has left this host; settings that need a restart of PostgreSQL are as before after its next one",
    );
    Ok(Exit::Ok)
}

/// Others would miss this member.
fn alone(config: &Config) -> Result<(), Refusal> {
    // A daemon that can't be asked may be what has to be taken back.
    let Ok(members) = member::members(config) else { return Ok(()) };
    let me = &config.node.name;
    let left = members.find(me).is_none();
    // Who was invited and never came misses nobody.
    let others = members.members.iter().filter(|m| !m.member.removed && m.member.name != *me && m.registered);
    let others: Vec<&str> = others.map(|m| m.member.name.as_str()).collect();
    match others.is_empty() || left {
        true => Ok(()),
        false => Err(Refusal::refused(format!(
            "{me} is a member beside {}: run `pgfo member remove {me}` on one of them first",
            others.join(", ")
        ))),
    }
}

/// Stops pgfo in the order in which PostgreSQL runs on: the daemon ends within a pause, and has the guard stand down.
fn stop() -> Result<(), Refusal> {
    systemd::run(&["disable", "--now", "pgfo.service"])?;
    if systemd::run(&["show", "-P", "Result", "pgfo.service"])? == "timeout" {
        // Its guard goes on, and would stop PostgreSQL at the lease's end.
        systemd::run(&["enable", "--now", "pgfo.service"])?;
        let why = "the daemon could not end in order, and PostgreSQL would be stopped: see `pgfo status`";
        return Err(Refusal { exit: Exit::Unknown, why: why.to_owned() });
    }
    unit::remove(Path::new(CONFIG))?;
    systemd::run(&["stop", "pgfo-guard.service"])?;
    Ok(())
}

fn clean(instance: &Instance) -> Result<(), Refusal> {
    let server = settings::look(instance)?;
    settings::take_back(&server)?;
    if !server.in_recovery {
        // They would hold back WAL for standbys that have left.
        let idle = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active AND slot_name LIKE 'pgfo\\_%'";
        instance.ask(idle)?;
    } else {
        say("PostgreSQL here is read-only: if it is to stand alone, run SELECT pg_promote()");
    }
    let made = format!(
        "SELECT 1 FROM pg_roles WHERE rolname = '{}' AND shobj_description(oid, 'pg_authid') = '{}'",
        role::ROLE,
        role::COMMENT
    );
    // A standby has what its primary has.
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
