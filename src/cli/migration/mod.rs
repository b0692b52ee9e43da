//! The steps that `pgfo init --from` and `pgfo join` add to the ordinary setup on a host of another failover manager.
//!
//! At most one manager can promote at any time. The former one is paused before pgfo starts anywhere, and pgfo's standbys have priority 0
//! until the last of them has joined. Each step can be repeated.

mod account;
mod cluster;
mod discovery;
mod postgres;
mod preflight;
pub(super) mod shadow;
pub(super) mod stopped_primary;
mod store_readers;
mod unit;

use crate::home::Home;
use crate::pipe::say;
use crate::report::{Change, Report};
use crate::wait::{Progress, poll};
use crate::{host, load_file};
use account::Account;
use pgfo_api::status::State;
use pgfo_config::{Config, Key, Overrides, Placement, Replication, Unit, VipAddress};
use pgfo_host::exit::Refusal;
use pgfo_host::unit::adoption;
use pgfo_operations::{former_manager, leave};
use pgfo_set_up::files;
use pgfo_set_up::instance::Instance;
use pgfo_set_up::manager_files::{DYNAMIC_FILE, ManagerFile};
use pgfo_set_up::managers::Manager;
use pgfo_set_up::migration::{self, Launcher, Migration};
use pgfo_set_up::neighbors;
use pgfo_set_up::service::same_file;
use pgfo_set_up::settings::{self, Changes, Server};
use pgfo_set_up::systemd;
use pgfo_set_up::transfer::sections;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

const READY_WITHIN: Duration = Duration::from_secs(60);

/// This host under its former failover manager.
pub(crate) struct Former {
    record: Migration,
    /// The manager's settings, converted to pgfo's.
    pub(super) imported: Config,
    /// The running instance of a data member.
    local: Option<(Instance, Server)>,
    file: Option<ManagerFile>,
    /// What becomes of the manager's settings. A command that continues a migration has none.
    account: Option<Account>,
}

/// Returns whether a key of the imported configuration applies to an ordinary cluster. The setup determines the others.
fn is_carried_over(key: &Key) -> bool {
    let is_determined =
        ["cluster", "postgres", "tls", "member", "access", "http", "replication"].contains(&key.section());
    !is_determined
        && !["node.name", "node.run_directory", "node.passfile", "log.directory", "config.accept_changes"]
            .contains(&key.path)
}

/// Returns the record of the migration that has begun with this file of the manager. The operator may have deleted that file since.
pub(super) fn begun_with(file: &Path) -> anyhow::Result<Option<Migration>> {
    let records = neighbors::all()?.into_iter().filter_map(|it| Migration::load(&it.placement).transpose());
    let data_dir = ManagerFile::read(file, &[]).ok().and_then(|it| it.data_directory().map(Path::to_owned));
    let is_meant = |record: &Migration| match record.data_dir.as_ref().zip(data_dir.as_ref()) {
        Some((recorded, named)) => same_file(recorded, named),
        None => same_file(&record.former.file, file),
    };
    Ok(records.collect::<anyhow::Result<Vec<_>>>()?.into_iter().find(is_meant))
}

impl Former {
    pub(super) const fn placement(&self) -> &Placement {
        &self.record.placement
    }

    pub(super) const fn manager(&self) -> Manager {
        self.record.former.manager
    }

    /// Returns the password with which the manager logs in, if its file has one.
    fn password(&self) -> Option<String> {
        self.file.as_ref()?.password()
    }

    pub(super) fn unit(&self) -> Option<&str> {
        self.record.unit.as_ref().map(|unit| unit.name.as_str())
    }

    /// Returns whether this host has the configuration of a shadow, or of the daemon that was set up by hand.
    pub(super) fn replaces_daemon(&self) -> anyhow::Result<bool> {
        let is_by_hand = pgfo_system::limited::read_to_string(self.placement().config())
            .is_ok_and(|text| !files::is_generated(&text));
        Ok(is_by_hand && (self.manager() == Manager::Pgfo || shadow::is_set_up(self.placement())?))
    }

    /// Returns whether the former manager let any member change the configuration of all, if it had a notion of that.
    pub(super) fn accepts_changes(&self) -> Option<bool> {
        match self.manager() {
            Manager::Patroni => Some(true),
            Manager::Pgfo => Some(self.imported.sharing.accept_changes),
            _ => None,
        }
    }

    pub(super) fn overrides(&self) -> Overrides {
        Overrides { replication: migration::first_override(), ..self.record.overrides.clone() }
    }

    /// Returns the replication mode that the operator has chosen. Another manager's asynchronous default is no choice.
    pub(super) fn chosen_replication(&self) -> Option<Replication> {
        let config = self.imported.with_overrides(&self.record.overrides);
        (!config.awaits_default_mode()).then_some(config.replication)
    }

    /// Returns the text of a new `pgfo.toml` with those imported keys that `takes` selects.
    pub(super) fn with_settings(&self, text: &str, takes: impl Fn(&Key) -> bool) -> anyhow::Result<String> {
        sections::overlaid(text, &self.record.imported, |key| is_carried_over(key) && takes(key))
    }

    /// Returns whether vip-manager holds the virtual address, which pgfo then takes over. Refuses any other address beside vip-manager.
    pub(super) fn holds_address(&self, address: VipAddress) -> Result<bool, Refusal> {
        if store_readers::vip_managers(&self.record)?.is_empty() {
            return Ok(false);
        }
        let is_members = self.imported.this_member().address.host() == address.ip.to_string();
        if is_members || std::net::TcpListener::bind((address.ip, 0)).is_err() {
            return Err(Refusal::refused(format!(
                "vip-manager does not hold {} on this host: pass its address with --vip, or stop vip-manager",
                address.ip
            )));
        }
        Ok(true)
    }

    pub(super) fn is_complete(&self, config: &Config) -> bool {
        self.record.is_done && !migration::is_open(config)
    }

    /// Refuses what would interrupt the clients of this host. `vip` is the virtual address that pgfo is to hold.
    pub(super) fn check(
        &self,
        vip: Option<IpAddr>,
        dry_run: bool,
        report: &mut Report,
    ) -> Result<(), Refusal> {
        if self.record.is_done {
            return Ok(());
        }
        if let Some((instance, server)) = &self.local {
            if self.record.unit.as_ref().is_some_and(|unit| !unit.ran_postgres) {
                postgres::command_line_settings(instance, server)?;
            }
            unit::require_harmless_stop(&self.record, instance)?;
            postgres::require_login_despite_delay(instance, server)?;
        }
        preflight::refuse(store_readers::problems(&self.record, vip)?, dry_run, report)
    }

    /// Returns the lines of the plan for this host.
    pub(super) fn plan(&self, changes: &Changes) -> Vec<Change> {
        if self.record.is_done {
            return Vec::new();
        }
        let manager = self.manager();
        let step = |what: String| Change { what, lines: Vec::new() };
        let mut plan = vec![step(format!("Pause {manager} on all hosts, unless it is paused."))];
        // The step itself asks again, and reports an error.
        if self.replaces_daemon().unwrap_or(true) {
            plan.push(step(format!(
                "Stop the present pgfo daemon, and keep its files in {}/before.DATE.",
                self.placement().directory().display()
            )));
        }
        if let Some(unit) = &self.record.unit {
            let verb = if unit.text.is_some() { "Write" } else { "Use" };
            plan.push(step(format!(
                "{verb} the unit {}, give it the running PostgreSQL, and enable it at boot.",
                unit.name
            )));
        }
        let launcher = |it: &Launcher| match it {
            Launcher::Unit { name, .. } => name.clone(),
            Launcher::Command(_) => {
                format!("{manager}, which has no unit: make sure that nothing starts it again")
            }
        };
        if !self.record.launchers.is_empty() {
            let lines = self.record.launchers.iter().map(launcher).collect();
            plan.push(Change { what: "Once pgfo runs, stop and disable:".to_owned(), lines });
        }
        // The same text is parsed again when the file is written, and an error is reported then.
        let settings = self.with_settings("", |key| !key.holds.may_be_secret()).unwrap_or_default();
        let mut lines: Vec<String> =
            settings.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
        lines.extend(
            sections::has(&self.record.imported, "hooks").then(|| "the scripts, as [hooks]".to_owned()),
        );
        plan.extend(
            (!lines.is_empty())
                .then(|| Change { what: format!("Take over these settings of {manager}:"), lines }),
        );
        let is_standby = self.local.as_ref().is_some_and(|(_, server)| server.in_recovery);
        if let Some(ManagerFile::Patroni(patroni)) = self.file.as_ref().filter(|_| !is_standby) {
            let lines: Vec<String> = patroni.recovery_settings().map(|(name, _)| name.to_owned()).collect();
            let what =
                "Give the primary these settings of recovery_conf, which it needs as a standby:".to_owned();
            plan.extend((!lines.is_empty()).then_some(Change { what, lines }));
        }
        if is_standby {
            plan.push(Change {
                what: "Stream as pgfo's role through pgfo's slot, and add pgfo's settings:".to_owned(),
                lines: changes.lines(),
            });
        }
        plan.push(step(match changes.needs_restart() {
            true => "PostgreSQL is not restarted, but some settings need that: run `pgfo restart --all` after the migration.".to_owned(),
            false => "PostgreSQL is not restarted, and no data is copied.".to_owned(),
        }));
        plan
    }

    /// Does what has to precede pgfo's start: pauses the manager, and gives PostgreSQL a unit.
    pub(super) fn begin(&self) -> Result<(), Refusal> {
        if self.record.is_done {
            return Ok(());
        }
        Home::packaged(self.placement().clone()).create()?;
        self.record.save()?;
        let is_primary = self.local.as_ref().is_some_and(|(_, server)| !server.in_recovery);
        // repmgr's pause needs every node, and a standby's repmgrd does not touch PostgreSQL when it exits.
        if is_primary || self.manager() == Manager::Patroni {
            say(&format!("making sure that {} is paused …", self.manager()));
            former_manager::pause(&self.record)?;
        }
        if let Some(((instance, before), unit)) = self.local.as_ref().zip(self.record.unit.as_ref()) {
            let server = settings::inspect(instance)?;
            if server.in_recovery != before.in_recovery
                || is_primary && !discovery::is_leader(&self.record, &self.imported)?
            {
                return Err(Refusal::refused(
                    "the primary has changed in the meantime: run `pgfo leave --hand-back` here, and start over",
                ));
            }
            if !unit.ran_postgres {
                postgres::leave_command_line(instance, &server)?;
            }
            adoption::adopt(unit, instance)?;
        }
        if self.replaces_daemon()? {
            leave::retire(load_file(&self.placement().config())?, shadow::is_set_up(self.placement())?)?;
        }
        shadow::remove_files(self.placement())?;
        Ok(())
    }

    /// Writes pgfo's settings and rules, and reloads PostgreSQL.
    pub(super) fn write_settings(&self, changes: &Changes) -> anyhow::Result<()> {
        changes.write()?;
        self.local.iter().try_for_each(|(instance, _)| instance.ask("SELECT pg_reload_conf()").map(drop))
    }

    /// Stops the former manager once pgfo can answer its health checks, so that their port is closed only for a moment.
    pub(super) fn replace_manager(&self, config: &Config, changes: &Changes) -> Result<(), Refusal> {
        let [http, vip] = [Unit::Http, Unit::Vip].map(|unit| self.placement().unit(unit));
        if self.record.is_done {
            return Ok(());
        }
        host::await_report(config, READY_WITHIN, |status| {
            let is_known =
                status.members.iter().any(|it| it.name == status.member && it.state != State::NoAnswerYet);
            (status.primary.is_some() && is_known)
                .then_some(())
                .ok_or_else(|| "the daemon knows no primary".to_owned())
        })?;
        let has_vip = config.vip.is_some() && config.postgres.is_some();
        for unit in [config.http.as_ref().map(|_| &http), has_vip.then_some(&vip)].into_iter().flatten() {
            poll(READY_WITHIN, || {
                Ok(match systemd::is_active(unit)? {
                    true => Progress::Done(()),
                    false => Progress::Pending(format!(
                        "{unit} does not start: see `journalctl -u {unit}`, and run this command again"
                    )),
                })
            })?;
        }
        if !self.record.launchers.is_empty() {
            say(&format!("stopping {} on this host …", self.manager()));
        }
        former_manager::stop(&self.record)?;
        if config.http.is_some() {
            systemd::run(&["reload", &http])?;
        }
        if let Some(vip) = config.vip.as_ref().filter(|_| self.manager() == Manager::Patroni) {
            store_readers::release_address(vip.address.ip)?;
        }
        // Patroni rewrites the files with its own values when it is paused, and may do so again until it stops.
        let mut changes = changes.clone();
        if let Some((instance, server)) = &self.local {
            changes.complete(&settings::inspect(instance)?.without_command_line())?;
            if let Some(ManagerFile::Patroni(patroni)) = &self.file {
                patroni
                    .recovery_settings()
                    .try_for_each(|(name, value)| postgres::add_unless_set(server, name, value))?;
            }
            // Without Patroni's synchronous mode, the setting is the operator's.
            let is_patronis =
                instance.data_dir.join(DYNAMIC_FILE).exists() && self.imported.replication.is_quorum();
            postgres::hold_synchronous_standbys(instance, is_patronis, config.file.replication.is_quorum())?;
        }
        Ok(self.write_settings(&changes)?)
    }
}
