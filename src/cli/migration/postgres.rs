//! Moves the settings that the former failover manager gave PostgreSQL to the places in which an ordinary cluster has them.

use super::{Former, READY_WITHIN};
use crate::wait::{Progress, poll};
use anyhow::Context as _;
use pgfo_config::Config;
use pgfo_host::exit::Refusal;
use pgfo_postgres::format::values::RECOVERY_TARGETS;
use pgfo_postgres::format::values::literal;
use pgfo_postgres::rejoin::slot_name;
use pgfo_postgres::{ConnInfo, SyncMarker, VERIFYING, valid_slot_name};
use pgfo_set_up::conf_file::{self, AUTO_CONF};
use pgfo_set_up::instance::Instance;
use pgfo_set_up::managers::Manager;
use pgfo_set_up::settings::{self, Server};
use pgfo_set_up::sources::Source;
use pgfo_set_up::{files, own_settings, transfer};

pub(super) const STANDBY_NAMES: &str = "synchronous_standby_names";
/// Each setting of the command line, with the file that has it, and whether that file's value differs.
const ON_COMMAND_LINE: &str = "SELECT name, current_setting(name), f.sourcefile, f.error IS NOT NULL FROM pg_settings s LEFT JOIN LATERAL \
 (SELECT sourcefile, error FROM pg_file_settings WHERE lower(name) = lower(s.name) ORDER BY seqno DESC LIMIT 1) f ON true WHERE source = 'command line'";

/// Returns the lines for the settings that only the postmaster's command line has. Refuses a value that the command line has hidden, because
/// it would take effect by surprise.
pub(super) fn command_line_settings(instance: &Instance, server: &Server) -> Result<Vec<String>, Refusal> {
    let mut lines = Vec::new();
    if pgfo_postgres::starts_without_settings(&instance.data_dir) {
        return Ok(lines);
    }
    for row in instance.ask(ON_COMMAND_LINE)? {
        let [name, value, file, differs] = &row[..] else { continue };
        if file.is_empty() {
            lines.push(conf_file::line(name, value));
        } else if differs == "t" && *file != server.config_file.to_string_lossy() {
            let remedy = if file.ends_with(AUTO_CONF) {
                format!("run ALTER SYSTEM RESET {name}")
            } else {
                "correct that line".to_owned()
            };
            return Err(Refusal::refused(format!(
                "PostgreSQL runs with {name} = {value:?} from its command line, but its next start would take another value from {file}: \
                 {remedy}, and run this command again"
            )));
        }
    }
    Ok(lines)
}

/// Makes the next start independent of the former manager's command line.
pub(super) fn leave_command_line(instance: &Instance, server: &Server) -> Result<(), Refusal> {
    let lines = command_line_settings(instance, server)?;
    if !lines.is_empty() {
        own_settings::add(&server.config_file, &lines)?;
    }
    let (program, data, file) =
        (instance.bin_dir.join("postgres"), instance.data_dir.display(), server.config_file.display());
    let options = format!("{} \"-D\" \"{data}\" \"-c\" \"config_file={file}\"\n", program.display());
    Ok(files::change(&instance.data_dir.join("postmaster.opts"), |_| options.clone().into_bytes())?)
}

/// Keeps the former manager's synchronous standbys in force until pgfo's quorum commit replaces them. They must not count as the
/// operator's, or pgfo would restore them when quorum commit ends.
pub(super) fn hold_synchronous_standbys(
    instance: &Instance,
    is_patronis: bool,
    is_quorum: bool,
) -> anyhow::Result<()> {
    let (server, data_dir) = (settings::inspect(instance)?, &instance.data_dir);
    let names = server.settings.get(STANDBY_NAMES).map_or("", |it| &it.value);
    if let Some(marker) = SyncMarker::load(data_dir)? {
        SyncMarker { written: None, ..marker }.save(data_dir)?;
    }
    if !is_patronis {
        return Ok(());
    }
    if is_quorum && !server.in_recovery && !names.is_empty() {
        SyncMarker::default().save(data_dir).context("could not record the state of quorum commit")?;
        instance.ask(&format!("ALTER SYSTEM SET {STANDBY_NAMES} = {}", literal(names)))?;
    }
    own_settings::delete(&server.config_file, &[STANDBY_NAMES])
}

/// Gives the primary a setting that it needs as a standby, such as `restore_command`.
pub(super) fn add_unless_set(server: &Server, name: &str, value: &str) -> anyhow::Result<()> {
    if conf_file::assignments(&server.config_file)?.iter().any(|it| it.name == name) {
        return Ok(());
    }
    files::change(&server.config_file, |text| {
        conf_file::with_block(text, (conf_file::line(name, value) + "\n").as_bytes())
    })
}

/// Returns the `recovery_min_apply_delay` of a standby that has one.
pub(super) fn delay_ms(server: &Server) -> Option<&str> {
    let delay = server.settings.get("recovery_min_apply_delay").filter(|_| server.in_recovery)?;
    Some(delay.value.as_str()).filter(|it| *it != "0")
}

/// Refuses a delayed standby on which the daemon would need a role of its own, which exists there only after the delay.
pub(super) fn require_login_despite_delay(instance: &Instance, server: &Server) -> Result<(), Refusal> {
    if delay_ms(server).is_some() && !instance.admits_owner()? {
        return Err(Refusal::refused(format!(
            "this standby replays late, so it would get pgfo's roles only after its delay: put `local all postgres peer` at the top of {}, \
             and of Patroni's `pg_hba` if it has one, reload PostgreSQL, and run this command again",
            server.hba_file.display()
        )));
    }
    Ok(())
}

impl Former {
    /// Makes a standby stream from the primary as pgfo's role, through pgfo's slot. Its WAL receiver restarts at once.
    ///
    /// That of a delayed standby restarts only when its replay needs more WAL. It keeps its slot, which has to retain WAL until then.
    pub(crate) fn follow(&self, config: &Config, primary: &Source) -> Result<(), Refusal> {
        let Some((instance, server)) = self.local.as_ref().filter(|_| !self.record.is_done) else {
            return Ok(());
        };
        let setting = |name: &str| server.settings.get(name).map_or("", |it| &it.value);
        let listed = config
            .membership
            .members()
            .iter()
            .find(|it| it.name == primary.name)
            .and_then(|it| it.conninfo.as_ref());
        let mut parameters = ConnInfo::parameters_of(listed.context("the primary has no conninfo")?.expose())
            .context("invalid conninfo")?;
        // The primary's commits may wait for the present name, and the connection must not lose its verification.
        let before = ConnInfo::parameters_of(setting("primary_conninfo")).unwrap_or_default();
        let verifies = |of: &std::collections::BTreeMap<String, String>| {
            of.get("sslmode").is_some_and(|it| it.starts_with("verify-"))
        };
        let binds = parameters.get("channel_binding").is_some_and(|it| it == "require");
        let is_verified = verifies(&parameters) || binds && !verifies(&before);
        if !is_verified {
            let text = ConnInfo::of_parameters(&parameters);
            parameters =
                ConnInfo::parameters_of(&ConnInfo::receiver_with_binding(&text, false).unwrap_or(text))
                    .context("invalid conninfo")?;
        }
        parameters.extend(
            before
                .into_iter()
                .filter(|(key, _)| key == "application_name" || VERIFYING.contains(&&**key) && !is_verified),
        );
        if setting("cluster_name").is_empty() || self.manager() != Manager::Pgfo {
            parameters.entry("application_name".to_owned()).or_insert_with(|| config.node.name.clone());
        }
        let is_delayed = delay_ms(server).is_some();
        let kept = Some(setting("primary_slot_name")).filter(|slot| is_delayed && !slot.is_empty());
        let name = kept.map_or_else(|| slot_name("pgfo", &config.node.name), str::to_owned);
        let (slot, upstream) = (
            literal(valid_slot_name(&name).unwrap_or_default()),
            transfer::Server::open(&primary.connector)?,
        );
        let own = format!("FROM pg_replication_slots WHERE slot_name = {slot}");
        upstream
            .value(&format!(
                "SELECT pg_create_physical_replication_slot({slot}, true) WHERE NOT EXISTS (SELECT {own})"
            ))
            .context(
                "could not create this member's slot on the primary, which needs one free replication slot",
            )?;
        let conninfo = literal(&ConnInfo::of_parameters(&parameters));
        instance.ask(&format!(
            "ALTER SYSTEM SET primary_conninfo = {conninfo}; ALTER SYSTEM SET primary_slot_name = {slot}; SELECT pg_reload_conf()"
        ))?;
        if self.manager() != Manager::Repmgr {
            // Patroni writes these settings for a standby. pgfo keeps its own in `postgresql.auto.conf`.
            let names = [&["primary_conninfo", "primary_slot_name"][..], &RECOVERY_TARGETS].concat();
            own_settings::delete(&server.config_file, &names)?;
            instance.ask("SELECT pg_reload_conf()")?;
        }
        poll(READY_WITHIN, || {
            Ok(match is_delayed || upstream.value(&format!("SELECT active {own}"))? == "t" {
                true => Progress::Done(()),
                false => Progress::Pending("the standby does not stream as pgfo's role yet: see PostgreSQL's log, and run this command again".to_owned()),
            })
        })?;
        if kept.is_none() {
            upstream.value(&drop_unused(&[setting("primary_slot_name").to_owned()]))?;
        }
        Ok(instance.ask(&drop_unused(&self.record.former.slots)).map(drop)?)
    }
}

/// Returns the statement that drops those of the physical slots that no standby uses.
pub(super) fn drop_unused(slots: &[String]) -> String {
    format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active \
         AND slot_name = ANY (string_to_array({}, ' '))",
        literal(&slots.join(" "))
    )
}

/// Returns the statement that ends the WAL senders of these slots.
pub(super) fn end_senders(slots: &[String]) -> String {
    format!(
        "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = ANY (string_to_array({}, ' '))",
        literal(&slots.join(" "))
    )
}
