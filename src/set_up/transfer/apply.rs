//! Performs a plan: it keeps a backup, writes the files, lets PostgreSQL validate them, and reloads. If a step fails, the member
//! gets its previous configuration back.

use super::plan::Plan;
use super::server::Server;
use super::target::Target;
use crate::conf_file::read_if_there;
use crate::files::Owner;
use anyhow::{Context as _, anyhow, bail, ensure};
use pgfo_events::StartCheck;
use pgfo_postgres::format::values::{alter_system, literal};
use pgfo_postgres::{ConnInfo, Connector, Postmaster, check_start, write_raw_bytes};
use pgfo_system::links;
use pgfo_system::os::{if_there, write_whole_for};
use pgfo_system::program::{Limit, Run as _};
use pgfo_system::wait::Wait;
use rustix::process::Signal;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const RELOAD_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const LOAD_TIME: &str = "SELECT pg_conf_load_time()";
/// A postmaster starts with an invalid `pg_ident.conf`, so its trial start does not validate that file.
const MAY_READ_IDENT: &str = "SELECT has_table_privilege(to_regclass('pg_ident_file_mappings'), 'SELECT')";
const IDENT_ERRORS: &str = "SELECT format('line %s of pg_ident.conf; the view pg_ident_file_mappings shows why', line_number) FROM pg_ident_file_mappings WHERE error IS NOT NULL";

/// The running server whose configuration changes.
pub struct Running<'a> {
    /// A session that stays open, whatever the new rules allow.
    pub server: &'a Server,
    /// The login of the member's own daemon.
    pub local: &'a Connector,
    /// The login of the other members.
    pub remote: Option<&'a Connector>,
}

/// Returns an unused directory for a backup below the directory of the event log.
pub fn backup_directory(log_dir: &Path) -> PathBuf {
    let now = humantime::format_rfc3339_millis(SystemTime::now()).to_string().replace(['-', ':'], "");
    log_dir.join("config-backups").join(now)
}

/// Performs the plan. Returns `backup` if a file was replaced; the previous files are there under their full paths.
///
/// # Errors
/// The error says whether the previous configuration was restored.
pub fn apply(plan: &Plan, backup: &Path, running: Option<&Running<'_>>) -> anyhow::Result<Option<PathBuf>> {
    let target = &plan.target;
    let logins = running.map(|running| working_logins(plan, running)).transpose()?.unwrap_or_default();
    let mut before = Vec::new();
    for (file, text) in &plan.files {
        let old = read_if_there(file)?;
        before.extend((old.as_ref() != Some(text)).then_some((file.as_path(), old)));
    }
    let auto_conf = target.auto_conf_file();
    let altered = if plan.alterations.is_empty() { None } else { read_if_there(&auto_conf)? };
    let mut has_backup = false;
    for (file, old) in before.iter().chain([&(auto_conf.as_path(), altered)]) {
        let Some(old) = old else { continue };
        let real = file.canonicalize().with_context(|| format!("could not resolve {}", file.display()))?;
        write(target, &backup.join(real.strip_prefix("/")?), old).context("could not keep a backup")?;
        has_backup = true;
    }
    let mut done = Done::default();
    let Err(why) = perform(plan, &before, running, &logins, &mut done) else {
        return Ok(has_backup.then(|| backup.to_path_buf()));
    };
    match roll_back(plan, &before, running, &done) {
        Ok(()) if done.files + done.alterations == 0 => Err(why),
        Ok(()) => Err(anyhow!("{why:#}; the previous configuration was restored")),
        Err(failed) => Err(anyhow!(
            "{why:#}; the previous configuration could not be restored ({failed:#}): copy the files back from {}",
            backup.display()
        )),
    }
}

/// How far a plan got.
#[derive(Default)]
struct Done {
    files: usize,
    alterations: usize,
}

type Before<'a> = [(&'a Path, Option<Vec<u8>>)];

fn perform(
    plan: &Plan,
    before: &Before<'_>,
    running: Option<&Running<'_>>,
    logins: &[(&Connector, bool)],
    done: &mut Done,
) -> anyhow::Result<()> {
    let target = &plan.target;
    for (file, _) in before {
        write(target, file, &plan.files[*file])?;
        done.files += 1;
    }
    if let Some(Running { server, .. }) = running {
        for alteration in &plan.alterations {
            alter(target, server, &alteration.name, alteration.to.as_deref())?;
            done.alterations += 1;
        }
        if server.value(MAY_READ_IDENT)? == "t" {
            let errors = server.column(IDENT_ERRORS)?;
            ensure!(errors.is_empty(), "PostgreSQL rejects {}", errors.join("; "));
        }
    }
    // A trial start needs data and the options of a start. The plan has checked the settings.
    let has = |name: &str| target.data_dir.join(name).exists();
    if has("PG_VERSION") && (has("postmaster.opts") || has("postgresql.conf")) {
        match check_start(&target.bin_dir, &target.data_dir, true) {
            StartCheck::Passed => {}
            StartCheck::Failed(why) | StartCheck::BelowPrimary(why) => {
                bail!("PostgreSQL would not start with the new configuration: {why}")
            }
            StartCheck::Unknown(why) => bail!("could not validate the new configuration: {why}"),
        }
    }
    let Some(running) = running else { return Ok(()) };
    reload(target, running.server)?;
    for (connector, replication) in logins {
        let what = if *replication { "replication" } else { "pgfo" };
        log_in(target, connector, *replication)
            .with_context(|| format!("the new configuration would lock {what} out"))?;
    }
    Ok(())
}

fn roll_back(
    plan: &Plan,
    before: &Before<'_>,
    running: Option<&Running<'_>>,
    done: &Done,
) -> anyhow::Result<()> {
    // Every step is tried, even if an earlier one failed.
    let mut result = Ok(());
    for (file, old) in &before[..done.files] {
        result = result.and(match old {
            Some(old) => write(&plan.target, file, old),
            None => crate::files::remove(file),
        });
    }
    let Some(Running { server, .. }) = running else { return result };
    for alteration in &plan.alterations[..done.alterations] {
        result = result.and(alter(&plan.target, server, &alteration.name, alteration.from.as_deref()));
    }
    // Another process may have reloaded the new files, even if this one did not.
    if done.files + done.alterations > 0 {
        result = result.and(reload(&plan.target, server));
    }
    result
}

fn alter(target: &Target, server: &Server, name: &str, value: Option<&str>) -> anyhow::Result<()> {
    if name.contains('.') {
        // Before PostgreSQL 17, ALTER SYSTEM accepts a custom setting only if the session knows it.
        let name = literal(name);
        server.value(&format!(
            "SELECT set_config({name}, '', false) WHERE current_setting({name}, true) IS NULL"
        ))?;
    }
    server.value(&alter_system(name, value)).with_context(|| format!("ALTER SYSTEM failed for {name}"))?;
    if value.is_some_and(pgfo_system::raw_text::has_raw_bytes) {
        write_raw_bytes(&target.data_dir).with_context(|| format!("could not write the value of {name}"))?;
    }
    Ok(())
}

/// Reloads, and waits until the postmaster has done so. It signals its sessions and reads its rules before it accepts a client.
fn reload(target: &Target, server: &Server) -> anyhow::Result<()> {
    let (before, mut wait) = (server.value(LOAD_TIME), Wait::within(RELOAD_MAX, POLL_INTERVAL));
    Postmaster::open(&target.data_dir)?.signal(Signal::HUP).context("could not reload PostgreSQL")?;
    let before = before?;
    while server.value(LOAD_TIME)? == before {
        wait.pause().with_context(|| format!("PostgreSQL did not reload within {RELOAD_MAX:?}"))?;
    }
    Ok(())
}

/// Returns the logins that work now and must work afterwards, each with whether it is for replication.
fn working_logins<'a>(plan: &Plan, running: &Running<'a>) -> anyhow::Result<Vec<(&'a Connector, bool)>> {
    let remote = running.remote.into_iter().flat_map(|connector| [(connector, false), (connector, true)]);
    let mut logins: Vec<_> =
        remote.filter(|(to, replication)| log_in(&plan.target, to, *replication).is_ok()).collect();
    if let Some(rule) = plan.new_methods.first().filter(|_| logins.len() < 2) {
        bail!(
            "the authentication method of another member would change (`{rule}`), and this member cannot test that, \
             because it cannot log in with its own conninfo: admit this host in its pg_hba.conf, or change that rule by hand"
        );
    }
    logins.push((running.local, false));
    Ok(logins)
}

fn log_in(target: &Target, connector: &Connector, replication: bool) -> anyhow::Result<()> {
    if !replication {
        return Server::open(connector).map(drop);
    }
    let (conninfo, password) = ConnInfo::password_apart(
        &connector.conninfo().for_program("pgfo config", std::time::Duration::from_secs(20)),
    );
    let mut psql = target.command(&target.bin_dir.join("psql"));
    psql.args(["-X", "-w", "-c", "IDENTIFY_SYSTEM", "-d"]).arg(format!("{conninfo} replication=true"));
    psql.env("PGCONNECT_TIMEOUT", "10").envs(password.map(|password| ("PGPASSWORD", password)));
    let output = psql.run(Limit::BRIEF).context("could not run psql")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// Replaces a file atomically. A symbolic link to it and its mode are preserved, and so is its owner if this process is root's.
fn write(target: &Target, file: &Path, text: &[u8]) -> anyhow::Result<()> {
    let written = || -> std::io::Result<()> {
        let file = if_there(links::real_path(file))?.unwrap_or_else(|| file.to_path_buf());
        let old = if_there(pgfo_system::limited::open(&file))?.map(|(_, metadata)| metadata);
        let owner = target.new_owner();
        make_dirs(file.parent().unwrap_or(&file), owner)?;
        let owner = owner.map(|new| old.as_ref().map_or((new.uid, new.gid), |old| (old.uid(), old.gid())));
        write_whole_for(owner, &file, text, old.map_or(0o600, |old| old.mode() & 0o777))
    };
    written().with_context(|| format!("could not write {}", file.display()))
}

fn make_dirs(dir: &Path, owner: Option<Owner>) -> std::io::Result<()> {
    let missing: Vec<&Path> = dir.ancestors().take_while(|dir| !dir.exists()).collect();
    for dir in missing.into_iter().rev() {
        let dir = links::resolve(dir, links::Purpose::Entry)?;
        std::fs::DirBuilder::new().mode(0o700).create(&dir.held)?;
        owner.map_or(Ok(()), |it| std::os::unix::fs::lchown(&dir.held, Some(it.uid), Some(it.gid)))?;
    }
    Ok(())
}
