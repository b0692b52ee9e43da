//! With `[access]`, keeps pgfo's rules in `pg_hba.conf` in step with the member list, and on the primary also the witnesses' roles.

use super::logins::Logins;
use crate::calls::Calls;
use crate::settings;
use anyhow::Context as _;
use pgfo_actors::sleep_about;
use pgfo_api::credentials::{AccessState, RestrictRole, UpdateAccess};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_host::credential_files::off_thread;
use pgfo_postgres::Link;
use pgfo_set_up::access::{Access, addresses_of};
use pgfo_set_up::marked::{self, BlockPosition};
use pgfo_set_up::role::{self, ROLE, WITNESSES};
use pgfo_set_up::{files, network};
use pgfo_system::control::ControlError;
use pgfo_system::finding::{Check, Finding, Findings};
use pgfo_system::limited;
use slog::{Logger, info};
use std::net::IpAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The address of a host name may change, and a failover may lose a new role.
const ROUND: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// A failure is reported once it has occurred this often in a row. A restart of PostgreSQL causes fewer.
const FAILURES_REPORTED: u32 = 3;
const SERVER: &str =
    "SELECT current_setting('hba_file'), pg_is_in_recovery(), current_setting('is_superuser'), session_user";
const CLIENTS: &str = "SELECT DISTINCT host(client_addr) FROM pg_stat_activity WHERE usename = 'pgfo'";
const HAS_EXCESS: &str = "SELECT current_setting('server_version_num')::int / 10000 \
    WHERE has_function_privilege('pgfo', 'pg_reload_conf()', 'EXECUTE') OR pg_has_role('pgfo', 'pg_read_server_files', 'USAGE')";

pub(crate) struct AccessTask {
    config: watch::Receiver<Config>,
    view: watch::Receiver<MemberView>,
    findings: Findings,
    logger: Logger,
    /// Held during an update.
    turn: Mutex<()>,
}

/// A session with the local instance.
struct Session(Link);

impl Session {
    async fn open(config: &Config) -> anyhow::Result<Self> {
        let config = config.clone();
        // A connector reads the password file and the certificates, and their disk may hang.
        let connector =
            off_thread(move || settings::local(&config)?.context("a witness has no PostgreSQL")).await?;
        Ok(Self(connector.open_needed(None, Instant::now() + QUERY_TIMEOUT).await?))
    }

    async fn rows(&self, sql: &str) -> anyhow::Result<Vec<Vec<String>>> {
        let rows = self.0.rows(sql, Instant::now() + QUERY_TIMEOUT).await?;
        Ok(rows.into_iter().map(|row| row.into_iter().map(Option::unwrap_or_default).collect()).collect())
    }

    /// Creates, changes and drops the roles of the witnesses. A `new_password` of the members' role changes theirs too. Returns whether
    /// there was anything to do.
    async fn update_roles(&self, config: &Config, new_password: Option<&str>) -> anyhow::Result<bool> {
        let Some(access) = &config.access else { return Ok(false) };
        let group = format!("SELECT oid FROM pg_roles WHERE rolname = '{WITNESSES}'");
        let existing = format!(
            "SELECT rolname, rolreplication FROM pg_roles WHERE oid IN (SELECT member FROM pg_auth_members WHERE roleid = ({group}))"
        );
        let (mut existing, mut statements) = (self.rows(&existing).await?, Vec::new());
        if self.rows(&group).await?.is_empty() {
            statements.extend([format!("CREATE ROLE {WITNESSES};"), role::mark(WITNESSES)]);
        }
        let of = config.clone();
        let password = match new_password {
            Some(password) => password.to_owned(),
            None => off_thread(move || Logins::of(&of)?.password()).await?,
        };
        for witness in config.membership.members().iter().filter(|it| !it.removed && it.conninfo.is_none()) {
            let (name, streams) =
                (role::of_witness(&witness.name), access.wal_witnesses.contains(&witness.name));
            let attribute = if streams { "REPLICATION" } else { "NOREPLICATION" };
            let found = existing.extract_if(.., |row| row[0] == name).next();
            match &found {
                None => {
                    statements.extend([
                        format!("CREATE ROLE \"{name}\" LOGIN {attribute} IN ROLE {WITNESSES};"),
                        role::mark(&name),
                    ]);
                }
                Some(row) if (row[1] == "t") != streams => {
                    statements.push(format!("ALTER ROLE \"{name}\" {attribute};"))
                }
                Some(_) => {}
            }
            if found.is_none() || new_password.is_some() {
                statements
                    .push(role::set_password(&name, &role::password_of_witness(&witness.name, &password)));
            }
        }
        // A removed witness votes until its removal is settled, but it needs no login for that.
        let removed = config.membership.members().iter().filter(|it| it.removed || it.conninfo.is_some());
        for name in removed
            .map(|it| role::of_witness(&it.name))
            .filter(|name| existing.iter().any(|row| row[0] == *name))
        {
            statements.push(format!(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{name}'; DROP OWNED BY \"{name}\"; \
                 DROP ROLE \"{name}\";"
            ));
        }
        if statements.is_empty() {
            return Ok(false);
        }
        self.rows(&role::script(statements)).await.map(|_| true)
    }
}

/// Gives the witnesses' roles the passwords that belong to a new password of the members' role.
pub(super) async fn change_witness_passwords(config: &Config, password: &str) -> anyhow::Result<()> {
    if config.access.is_some() {
        let changing = async { Session::open(config).await?.update_roles(config, Some(password)).await };
        changing.await.context("could not change the passwords of the witnesses")?;
    }
    Ok(())
}

impl AccessTask {
    pub(crate) fn new(
        config: watch::Receiver<Config>,
        view: watch::Receiver<MemberView>,
        findings: Findings,
        logger: Logger,
    ) -> Self {
        Self { config, view, findings, logger, turn: Mutex::default() }
    }

    /// Registers the handlers of the calls.
    pub(crate) fn serve(self: &Rc<Self>, calls: &Calls) {
        let refusal =
            |why: anyhow::Error| ControlError::new("access", format!("{why:#}"), "see `pgfo status`");
        let this = Rc::clone(self);
        calls.serve(move |_, UpdateAccess {}| {
            let this = Rc::clone(&this);
            async move { this.update().await.map_err(refusal) }
        });
        let this = Rc::clone(self);
        calls.serve(move |_, RestrictRole { dry_run }| {
            let this = Rc::clone(&this);
            async move { this.restrict_role(dry_run).await.map_err(refusal) }
        });
    }

    /// Runs for as long as the daemon does.
    pub(crate) async fn run(self: Rc<Self>) {
        let (mut config, mut failures) = (self.config.clone(), 0);
        loop {
            let applies = config.borrow_and_update().access.is_some();
            // The status reports an instance that does not answer.
            let answers = self.view.borrow().answer().is_some();
            let failure = if applies && answers { self.update().await.err() } else { None };
            failures = if failure.is_some() { failures + 1 } else { 0 };
            let finding = failure.filter(|_| failures >= FAILURES_REPORTED).map(|why| {
                let what = format!("this member could not update the logins of the members: {why:#}");
                Finding::new(
                    Check::Access,
                    what,
                    "the daemon needs to write pg_hba.conf, and to log in locally as a superuser",
                )
            });
            self.findings.set("access", Vec::from_iter(finding));
            tokio::select! {
                changed = config.changed() => if changed.is_err() { return },
                () = sleep_about(if answers && failures == 0 { ROUND } else { RETRY_INTERVAL }), if applies => {}
            }
        }
    }

    async fn update(&self) -> anyhow::Result<AccessState> {
        let _turn = self.turn.lock().await;
        let config = self.config.borrow().clone();
        let session = Session::open(&config).await?;
        let server = <[String; 4]>::try_from(session.rows(SERVER).await?.concat()).ok();
        let [hba_file, in_recovery, is_superuser, user] = server.context("PostgreSQL returned no result")?;
        if in_recovery == "f" && session.update_roles(&config, None).await? {
            info!(self.logger, "updated the roles of the witnesses");
        }
        let of = config.clone();
        let clients = session.rows(CLIENTS).await?.concat();
        let (access, has_changed, subnets, other_clients) = off_thread(move || {
            let members = of.membership.members().iter().filter(|member| !member.removed);
            let known: Vec<IpAddr> = members.filter_map(addresses_of).flatten().collect();
            let others =
                clients.iter().filter_map(|ip| ip.parse().ok()).filter(|ip| !known.contains(ip)).collect();
            let (access, has_changed) = update_rules(&of, &PathBuf::from(hba_file))?;
            // The subnets are only a proposal for `pgfo harden`, and each member's address is admitted without them.
            Ok((
                access,
                has_changed,
                network::subnets_of(of.this_member().address.host()).unwrap_or_default(),
                others,
            ))
        })
        .await?;
        if has_changed {
            session.rows("SELECT pg_reload_conf()").await?;
            info!(self.logger, "updated pgfo's rules in pg_hba.conf");
        }
        let members = config.membership.members().iter().filter(|it| !it.removed && config.access.is_some());
        Ok(AccessState {
            admitted: members.map(|it| it.name.clone()).collect(),
            networks: access.map(|access| access.networks),
            subnets,
            other_clients,
            has_own_superuser: is_superuser == "on" && user != ROLE,
        })
    }

    async fn restrict_role(&self, dry_run: bool) -> anyhow::Result<Vec<String>> {
        let config = self.config.borrow().clone();
        let session = Session::open(&config).await?;
        let Some(major) = session.rows(HAS_EXCESS).await?.concat().pop() else { return Ok(Vec::new()) };
        let statements = role::statements(major.parse()?, true);
        if !dry_run {
            session.rows(&role::script(statements.clone())).await?;
            info!(self.logger, "withdrew the privileges that the members' role does not need");
        }
        Ok(statements)
    }
}

/// Returns pgfo's rules, and whether they have changed. An operator who has removed them manages the file alone.
fn update_rules(config: &Config, file: &std::path::Path) -> anyhow::Result<(Option<Access>, bool)> {
    let text = limited::read(file).with_context(|| format!("could not read {}", file.display()))?;
    let (Some(written), Some(wanted)) = (Access::written(&text), &config.access) else {
        return Ok((Access::written(&text), false));
    };
    let access = written.for_members(&wanted.networks, config.membership.members());
    let has_changed = !marked::lines(&text).iter().map(|line| line.trim_end()).eq(access.rules());
    if has_changed {
        files::edit(file, &access.rules(), BlockPosition::Top)?;
    }
    Ok((Some(access), has_changed))
}
