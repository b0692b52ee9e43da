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
const CLIENTS: &str =
    "SELECT DISTINCT host(client_addr) FROM pg_stat_activity WHERE usename ~ '^pgfo($|_w_)'";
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
}

/// Creates, changes and drops the roles of the witnesses on the primary. Returns whether there was anything to do.
pub(super) async fn update_roles(config: &Config) -> anyhow::Result<bool> {
    let Some(access) = &config.access else { return Ok(false) };
    let session = Session::open(config).await?;
    let group = format!("SELECT oid FROM pg_roles WHERE rolname = '{WITNESSES}'");
    let existing = format!(
        "SELECT rolname, rolreplication, shobj_description(oid, 'pg_authid') FROM pg_roles \
         WHERE oid IN (SELECT member FROM pg_auth_members WHERE roleid = ({group}))"
    );
    let (existing, mut scripts) = (session.rows(&existing).await?, Vec::new());
    if session.rows(&group).await?.is_empty() {
        scripts.push(vec![format!("CREATE ROLE {WITNESSES};"), role::mark(WITNESSES)]);
    }
    let of = config.clone();
    let shared = off_thread(move || Logins::of(&of)?.password()).await?;
    for member in config.membership.members() {
        let (name, streams) = (role::of_witness(&member.name), access.wal_witnesses.contains(&member.name));
        let (password, found) =
            (role::password_of_witness(&member.name, &shared), existing.iter().find(|row| row[0] == name));
        let (comment, attribute) =
            (role::comment_for(&password), if streams { "REPLICATION" } else { "NOREPLICATION" });
        let terminate = |which| {
            format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{name}'{which};")
        };
        let mut script = match (found, !member.removed && member.conninfo.is_none()) {
            (None, false) => continue,
            // A removed witness votes until its removal is settled, but it needs no login for that.
            (Some(_), false) => {
                scripts.push(vec![terminate(""), format!("ALTER ROLE \"{name}\" NOLOGIN;")]);
                scripts.push(vec![format!("DROP OWNED BY \"{name}\"; DROP ROLE \"{name}\";")]);
                continue;
            }
            (None, true) => vec![format!("CREATE ROLE \"{name}\" IN ROLE {WITNESSES};")],
            (Some(row), true) if (row[1] == "t") == streams && row[2] == comment => continue,
            // A transaction of the role can lock the role's own row.
            (Some(_), true) => vec![terminate(" AND backend_xid IS NOT NULL")],
        };
        script.push(format!(
            "ALTER ROLE \"{name}\" LOGIN {attribute}; COMMENT ON ROLE \"{name}\" IS '{comment}';"
        ));
        script.push(role::set_password(&name, &password));
        scripts.push(script);
    }
    // Each script has its own session, so that a failure for one role does not affect the others.
    let mut outcome = Ok(!scripts.is_empty());
    for script in scripts {
        let done = async { Session::open(config).await?.rows(&role::script(script)).await }.await;
        outcome = outcome.and_then(|has_changed| done.map(|_| has_changed));
    }
    outcome.context("could not update the roles of the witnesses")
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
        if in_recovery == "f" && update_roles(&config).await? {
            info!(self.logger, "updated the roles of the witnesses");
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
