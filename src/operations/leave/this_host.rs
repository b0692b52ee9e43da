//! Removes pgfo's setup from this host, for `pgfo init --undo` and `pgfo leave`. Event logs are kept as evidence.

use super::hand_back;
use crate::client::members;
use crate::client::wait::{Progress, poll};
use crate::dialog::{Consent, Dialog, Plan};
use anyhow::Context as _;

use pgfo_config::{
    Config, Moves, Overrides, Placement, Postgres, Unit, copy_members, keep_members, last_valid_places,
    read_members,
};
use pgfo_host::credential_files::{KEYS, PASSWORD, acceptance_file};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_host::http_lock::HttpLock;
use pgfo_host::unit;
use pgfo_postgres::commit_guard::CommitGuard;
use pgfo_postgres::guard::seal;
use pgfo_postgres::{AWAITED_SLOTS, MANAGED_SETTINGS, SyncMarker, included};
use pgfo_set_up::conf_file::{self, AUTO_CONF};
use pgfo_set_up::files::{self, Owner};
use pgfo_set_up::instance::{self, Instance};
use pgfo_set_up::layout::Programs;
use pgfo_set_up::marked::{self, BlockPosition};
use pgfo_set_up::migration::{self, Migration};
use pgfo_set_up::settings::{self, Server};

use pgfo_set_up::{role, systemd};
use pgfo_system::os::write_whole_for;
use pgfo_system::program::{Limit, Run as _};
use pgfo_system::{links, restore_command};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// These slots would retain WAL for standbys that have left.
const OWN_SLOTS: &str =
    "FROM pg_replication_slots WHERE slot_type = 'physical' AND slot_name LIKE 'pgfo\\_%' AND NOT temporary";
const OF_SLOT_SYNC: [&str; 2] = [AWAITED_SLOTS, "sync_replication_slots"];
/// PostgreSQL refuses to drop these slots on a standby. The column exists from version 17.
const SLOT_COPIES: &str = "SELECT slot_name FROM pg_replication_slots s WHERE pg_is_in_recovery() AND to_jsonb(s) @> '{\"synced\": true}'";
/// How long a server waits for its standbys to stop using their slots, when all members leave.
const RELEASED_WITHIN: Duration = Duration::from_secs(30);

/// Why pgfo leaves this host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    /// The host is no longer part of a cluster.
    Alone,
    /// All members leave, and replication goes on.
    Together,
}

/// Removes the setup of a host that belongs to no cluster with other members.
pub fn undo(config: &Config, force: bool, consent: Consent, dialog: &mut dyn Dialog) -> Result<(), Refusal> {
    if migration::is_open(config) && !force {
        return Err(Refusal::refused(
            "the former failover manager is paused: run `pgfo leave --hand-back` to return to it, or repeat this command with --force",
        ));
    }
    alone(config, force)?;
    remove(config, Departure::Alone, None, consent, dialog).map(drop)
}

/// Stops a shadow, or a member that was set up by hand, so that a new setup can take its place. A primary's daemon leaves the other
/// members paused, and its health checks keep passing.
pub fn retire(config: Config, is_shadow: bool) -> Result<(), Refusal> {
    let placement = config.placement.clone();
    if is_shadow {
        systemd::run(&["stop", &placement.unit(Unit::Shadow)])?;
        forget(&config.into_shadow())?;
    } else {
        stop(&placement, Departure::Together, true)?;
        forget(&config)?;
    }
    let kept = aside(&placement.directory().join("before"));
    files::make_dir(&kept, 0o700, Owner::ROOT)?;
    let own =
        [placement.config(), placement.passwords(), placement.tls()].into_iter().filter(|path| path.exists());
    std::process::Command::new("cp")
        .arg("-a")
        .args(own)
        .arg(&kept)
        .run_for_text(Limit::BRIEF)
        .with_context(|| format!("could not copy the former files to {}", kept.display()))?;
    files::remove(&placement.config())?;
    systemd::run(&["disable", &placement.unit(Unit::Shadow)])?;
    Ok(())
}

/// Removes a witness that shares its host with other members. Its user stays, because it owns the event log.
fn remove_witness(config: &Config, consent: Consent, dialog: &mut dyn Dialog) -> Result<bool, Refusal> {
    let (mut plan, placement) = (Plan::default(), &config.placement);
    let unit = placement.unit(Unit::Daemon);
    plan.add(format!("Stop {unit}, and remove {}.", placement.directory().display()), Vec::new());
    plan.add(format!("Keep the event log in {}.", placement.state().display()), Vec::new());
    if !plan.confirm((consent.dry_run, consent.yes), dialog)? {
        return Ok(false);
    }
    systemd::run(&["disable", "--now", &unit])?;
    forget(config)?;
    [placement.check_directory(), placement.directory()].iter().try_for_each(|path| files::remove(path))?;
    dialog.tell(&format!("the witness of {} was removed from this host", config.cluster.name));
    Ok(true)
}

/// Returns whether it has removed the setup. With `hand_back`, the routing stays until the former manager starts.
pub(super) fn remove(
    config: &Config,
    departure: Departure,
    hand_back: Option<&Migration>,
    consent: Consent,
    dialog: &mut dyn Dialog,
) -> Result<bool, Refusal> {
    let placement = &config.placement;
    if let Placement::Witness(_) = placement {
        return remove_witness(config, consent, dialog);
    }
    let data_dir = config.postgres.as_ref().map(|postgres| postgres.data_directory.clone());
    let found = data_dir.as_deref().map_or(Ok(None), instance::running_in)?;
    // The login must work before anything is stopped.
    let server = match (&found, &config.postgres) {
        (Some(instance), _) => Some(settings::inspect(instance)?),
        (None, Some(postgres)) => stopped_server(postgres, dialog)?,
        (None, None) => None,
    };
    let (log, is_alone) = (&config.log.directory, departure == Departure::Alone);
    let mut plan = Plan::default();
    plan.add("Stop pgfo. PostgreSQL is not stopped, but is no longer guarded.", Vec::new());
    let listed = read_members(log).context("could not read the member list")?;
    let others = || listed.iter().flat_map(|list| &list.members).filter(|m| m.name != config.node.name);
    // A standby logs in to its primary with the password.
    let mut removed = Vec::from_iter((is_alone || data_dir.is_none()).then(|| placement.passwords()));
    removed.push(placement.tls());
    let authority = placement.authority();
    if authority.exists() {
        // Without the certificate authority, the remaining members could not invite new ones.
        match others().any(|m| !m.removed) {
            // The daemon can start this command, and must not be able to destroy the authority.
            _ if !is_alone => plan.add(
                "Keep the certificate authority, which you can delete:",
                vec![authority.display().to_string()],
            ),
            true => plan.add(
                "Keep the certificate authority, which remaining members need; copy it to one of them:",
                vec![authority.display().to_string()],
            ),
            false => removed.push(authority),
        }
    }
    removed.push(placement.config());
    plan.add("Remove:", removed.iter().map(|path| path.display().to_string()).collect());
    plan.add("Keep the event log as:", vec![format!("{}.DATE", log.display())]);
    // Clients have come to depend on these settings, and the lines that they replaced are those of an unused instance on a host that joined.
    let keeps_settings =
        !is_alone || config.file.has_other_members() || others().any(|m| m.conninfo.is_some());
    if let Some(server) = &server {
        plan_for_server(&mut plan, server, found.is_some(), departure, keeps_settings)?;
    }
    if data_dir.as_deref().is_some_and(SyncMarker::exists) {
        plan.add(
            "End quorum commit, switch the commit guard off, and restore your values of:",
            MANAGED_SETTINGS.map(str::to_owned).into(),
        );
    }
    let synchronizes_slots = super::synchronizes_slots(config);
    if synchronizes_slots && data_dir.is_some() {
        plan.add(
            "Reset these settings, so that logical decoding waits for no standby:",
            OF_SLOT_SYNC.map(str::to_owned).into(),
        );
        let copies = found
            .iter()
            .map(|instance| instance.ask(SLOT_COPIES))
            .collect::<Result<Vec<_>, _>>()?
            .concat()
            .concat();
        if !copies.is_empty() {
            let what = "These copies of failover slots would keep WAL for ever. Afterwards, stop PostgreSQL and delete them in pg_replslot:";
            plan.add(what, copies);
        }
    }
    if let Some(migration) = hand_back {
        plan.add(format!("Restore PostgreSQL's unit, and start {}.", migration.former.manager), Vec::new());
    }
    if !plan.confirm((consent.dry_run, consent.yes), dialog)? {
        return Ok(false);
    }
    stop(placement, departure, hand_back.is_some())?;
    hand_back
        .zip(server.as_ref())
        .map_or(Ok(()), |(it, server)| hand_back::keep_synchronous_standbys(it, server))?;
    // A server that the daemon started exits when its lock file is gone. It would otherwise call this host the primary for good.
    files::remove(&HttpLock::path(&config.node.run_directory))?;
    files::remove(&placement.check_directory().join(format!("{}.sock", config.cluster.name)))?;
    let guards: Vec<_> = data_dir.iter().flat_map(|data| CommitGuard::places(data, log)).collect();
    if let Some(server) = &server {
        files::change(&server.config_file, |text| included::with_directives(text, &[], false))?;
    }
    if let Some(data) = &data_dir {
        end_quorum_commit(data)?;
        guards.iter().try_for_each(|it| files::remove(&it.settings()))?;
        release_standby(data).context("could not reset primary_slot_name and restore_command")?;
        if synchronizes_slots {
            replace_settings(data, &OF_SLOT_SYNC, "")
                .context("could not end the synchronization of slots")?;
        }
    }
    if let Some(server) = &server {
        // This reload ends quorum commit at once, before the standbys reconnect.
        found.iter().try_for_each(|instance| instance.ask("SELECT pg_reload_conf()").map(drop))?;
        found.iter().try_for_each(|instance| drop_slots(instance, departure, dialog))?;
        match (is_alone, keeps_settings) {
            (true, false) => {
                settings::take_back(server)?;
                pgfo_set_up::ssl::take_back(&server.config_file, log)?;
            }
            (true, true) => files::edit(&server.hba_file, &[], BlockPosition::Top)?,
            (false, _) => {}
        }
        found.iter().try_for_each(|instance| drop_roles(instance, server, departure, dialog))?;
    }
    // The parallel workers of open sessions still load the library.
    if found.is_none() {
        guards.iter().try_for_each(|it| files::remove(it.directory()))?;
    }
    forget(config)?;
    if hand_back.is_none() {
        Migration::load(placement)?.iter().try_for_each(hand_back::forget)?;
    }
    for path in removed {
        files::remove(&path)?;
    }
    dialog.tell(match keeps_settings {
        true => "pgfo's setup was removed from this host",
        false => {
            "pgfo's setup was removed from this host; settings that require a restart revert at the next restart of PostgreSQL"
        }
    });
    Ok(true)
}

/// Moves the event log aside, and removes the state that a new member would take for its own.
fn forget(config: &Config) -> anyhow::Result<()> {
    let (log, file) = (&config.log.directory, &config.placement.config());
    if log.exists() {
        let moved = links::resolve(log, links::Purpose::Entry).and_then(|old| {
            std::fs::rename(&old.held, &links::resolve(&aside(log), links::Purpose::Entry)?.held)
        });
        moved.with_context(|| format!("could not move {}", log.display()))?;
    }
    keep_members(log, None).context("could not remove the member list")?;
    Moves::default().store(log).context("could not remove the new addresses")?;
    pgfo_config::Protected::default()
        .store(log)
        .context("could not remove the names of the protected members")?;
    Overrides::default().store(log).context("could not remove the overrides")?;
    let state = [KEYS, PASSWORD].into_iter().flat_map(|name| pgfo_config::places_near_log(log, name));
    let of_config = last_valid_places(file).into_iter().chain([acceptance_file(file)]);
    state.chain(of_config).try_for_each(|path| files::remove(&path))?;
    if let Some(data) = config.postgres.as_ref().map(|it| &it.data_directory) {
        files::remove(&data.join(seal::MARK_FILE))?;
        files::remove(&data.join(pgfo_postgres::CHECKPOINT_LIST))?;
        copy_members(data, None).context("could not remove the member list")?;
    }
    Ok(())
}

fn plan_for_server(
    plan: &mut Plan,
    server: &Server,
    runs: bool,
    departure: Departure,
    keeps_settings: bool,
) -> anyhow::Result<()> {
    let own = marked::lines(&conf_file::read_if_there(&server.config_file)?.unwrap_or_default());
    let file = server.config_file.display();
    match keeps_settings {
        _ if own.is_empty() => {}
        true => plan
            .add(format!("Keep these settings in {file}, because clients and standbys may need them:"), own),
        false => plan.add(
            format!("Remove these settings from {file}; clients on other hosts may need listen_addresses:"),
            own,
        ),
    }
    if departure == Departure::Alone {
        plan.add("Remove pgfo's lines from:", vec![server.hba_file.display().to_string()]);
    }
    let drop_slots = format!("SELECT pg_drop_replication_slot(slot_name) {OWN_SLOTS};");
    match (runs, departure) {
        (true, Departure::Alone) if !server.in_recovery => {
            plan.add("Drop pgfo's database roles and replication slots. A standby that still uses them stops streaming.", Vec::new());
        }
        (true, _) => plan.add("Drop pgfo's replication slots, and stream without one.", Vec::new()),
        (false, _) if server.in_recovery => plan.add(
            "PostgreSQL is not running, so pgfo's slots remain. To remove them later, run:",
            vec![drop_slots],
        ),
        (false, _) => plan.add(
            "PostgreSQL is not running, so pgfo's database role and slots remain. To remove them later, run:",
            vec![drop_slots, format!("DROP OWNED BY {0}; DROP ROLE {0};", role::ROLE)],
        ),
    }
    Ok(())
}

/// Refuses while this member belongs to a cluster with other members, which depend on it.
fn alone(config: &Config, force: bool) -> Result<(), Refusal> {
    let me = &config.node.name;
    let Ok(members) = members(config) else {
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
            "{me} is still in a cluster with {}: run `pgfo member remove {me}` on one of those members first, or `pgfo leave` to take pgfo off all members{}",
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
fn stop(placement: &Placement, departure: Departure, keeps_routing: bool) -> Result<(), Refusal> {
    let [daemon, guard, http, vip] =
        [Unit::Daemon, Unit::Guard, Unit::Http, Unit::Vip].map(|it| placement.unit(it));
    // Other members could take over from a primary whose daemon exits without its pause.
    let needs_pause = departure == Departure::Together && systemd::run(&["is-active", &daemon]).is_ok();
    systemd::run(&["disable", "--now", &daemon])?;
    let result = systemd::run(&["show", "--value", "-p", "Result", &daemon])?;
    if result == "timeout" || needs_pause && result != "success" {
        // The guard is still armed, and would stop PostgreSQL when the lease expires.
        systemd::run(&["enable", "--now", &daemon])?;
        let why = "the daemon could not shut down cleanly, and the guard would have stopped PostgreSQL, so pgfo was started \
             again: see `pgfo status`";
        return Err(Refusal { exit: Exit::Unknown, why: why.to_owned() });
    }
    if !keeps_routing && systemd::is_active(&vip)? {
        systemd::run(&["stop", &vip])?;
    }
    unit::remove(&placement.config())?;
    systemd::run(&["stop", &guard])?;
    // A manual installation may lack this unit.
    if !keeps_routing && systemd::is_active(&http)? {
        systemd::run(&["stop", &http])?;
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
fn stopped_server(postgres: &Postgres, dialog: &mut dyn Dialog) -> anyhow::Result<Option<Server>> {
    let (programs, data_dir) = (Programs::at(&postgres.bin_directory)?, &postgres.data_directory);
    let Some(dir) = programs.config_dir(data_dir) else {
        dialog.tell(&format!(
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

/// Removes pgfo's slot from the settings of a standby, and gives it the operator's `restore_command` back.
fn release_standby(data_dir: &Path) -> anyhow::Result<()> {
    let text = conf_file::read_if_there(&data_dir.join(AUTO_CONF))?.unwrap_or_default();
    let value = |wanted: &str| {
        conf_file::lines(&text).filter_map(conf_file::parse).filter(|(name, _)| name == wanted).last()
    };
    // The primary's TLS settings end when pgfo's files are removed there.
    let relaxed = value("primary_conninfo")
        .and_then(|(_, it)| pgfo_postgres::ConnInfo::receiver_with_binding(&it, false));
    if let Some(conninfo) = relaxed {
        replace_settings(
            data_dir,
            &["primary_conninfo"],
            &(conf_file::line("primary_conninfo", &conninfo) + "\n"),
        )?;
    }
    if value("primary_slot_name").is_some_and(|(_, slot)| slot.starts_with("pgfo_")) {
        replace_settings(data_dir, &["primary_slot_name"], "")?;
    }
    if let Some((name, command)) =
        value("restore_command").filter(|(_, command)| restore_command::is_pgfos(command))
    {
        let own =
            restore_command::original(&command).filter(|_| !restore_command::is_of_other_file(&command));
        replace_settings(
            data_dir,
            &[&name],
            &own.map(|own| conf_file::line(&name, &own) + "\n").unwrap_or_default(),
        )?;
    }
    Ok(())
}

fn drop_slots(instance: &Instance, departure: Departure, dialog: &mut dyn Dialog) -> Result<(), Refusal> {
    if departure == Departure::Together {
        let released = poll(RELEASED_WITHIN, || {
            let used = instance.ask(&format!("SELECT slot_name {OWN_SLOTS} AND active"))?.concat().join(", ");
            Ok(if used.is_empty() { Progress::Done(()) } else { Progress::Pending(used) })
        });
        if let Err(Refusal { why, .. }) = released {
            dialog.tell(&format!(
                "a standby streams again only once pgfo has left it too, because its slot is dropped: {why}"
            ));
        }
    }
    instance.ask(&format!(
        "SELECT pg_terminate_backend(active_pid, 5000) {OWN_SLOTS} AND active; SELECT pg_drop_replication_slot(slot_name) {OWN_SLOTS}"
    ))?;
    Ok(())
}

/// Drops the roles that pgfo has created, except for those that the standbys still need, and reloads.
fn drop_roles(
    instance: &Instance,
    server: &Server,
    departure: Departure,
    dialog: &mut dyn Dialog,
) -> Result<(), Refusal> {
    if server.in_recovery && departure == Departure::Alone {
        dialog.tell(
            "PostgreSQL on this host is read-only: to use it as a standalone server, run SELECT pg_promote()",
        );
    }
    // A standby replicates its roles from the primary.
    let made = format!(
        "SELECT quote_ident(rolname) FROM pg_roles WHERE shobj_description(oid, 'pg_authid') LIKE '{}%' AND NOT pg_is_in_recovery()",
        role::COMMENT
    );
    let mut roles = instance.ask(&made)?.concat();
    roles.retain(|name| {
        departure == Departure::Alone || ![role::ROLE, role::LOCAL_ROLE].contains(&name.as_str())
    });
    let drops = match roles.join(", ") {
        none if none.is_empty() => none,
        // The session may have logged in as one of them, and a role cannot drop itself. OID 10 is the first superuser.
        roles => format!(
            "SELECT set_config('session_authorization', rolname, false) FROM pg_roles WHERE oid = 10; \
             BEGIN; SET LOCAL synchronous_commit = local; DROP OWNED BY {roles}; DROP ROLE {roles}; COMMIT;"
        ),
    };
    instance.ask(&format!("{drops} SELECT pg_reload_conf();"))?;
    Ok(())
}

fn aside(log: &Path) -> PathBuf {
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
    PathBuf::from(format!("{}.{now}", log.display()))
}
