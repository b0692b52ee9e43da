//! Reports a primary on which new clients cannot log in or write. The task only observes, and no election depends on it: most of
//! these causes would follow the clients to the next primary.

mod databases;
mod roles;

use super::runner::{Context, Task, deadline};
use crate::health::readiness::finding_of;
use anyhow::Context as _;
use databases::{Databases, refuses_any_client};
use pgfo_api::vip::VipSettings;
use pgfo_core::MemberView;
use pgfo_events::{ProbeFailure, ProbeReport, SignOfLife};
use pgfo_postgres::{Backend, ClientLimits, LinkError, Logins, ProbeOutcome};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use roles::Roles;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

const INTERVAL: Duration = Duration::from_millis(2_500);
/// A shorter condition is not reported.
const BLIP: Duration = Duration::from_secs(7);
/// The producer of the findings, which are also reported after a round that has failed.
const FOUND: &str = "clients";
/// A single client that is slow to send its password says nothing about the others.
const AUTHENTICATING_MIN: usize = 2;
/// The other findings of the member need room too.
const REPORTED_MAX: usize = 4;

/// The conditions of one round. Each has a key that stays the same while it lasts.
type Conditions = BTreeMap<String, Finding>;

#[derive(Default)]
pub(crate) struct ClientWatch {
    /// The start time of the primary's postmaster.
    postmaster: Option<i64>,
    limits: ClientLimits,
    databases: Databases,
    roles: Roles,
    lasting: Lasting,
}

impl Task for ClientWatch {
    const NAME: &'static str = "check of the clients";
    const RETRY_MAX: Duration = Duration::from_secs(10);

    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn failed(why: &str) -> Finding {
        let what = format!("pgfo could not check all that new clients need: {why}");
        Finding::new(Check::Unseen, what, "see PostgreSQL's log")
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let postmaster = serving_postmaster(&context.view.borrow());
        if postmaster != self.postmaster {
            *self = Self { postmaster, roles: std::mem::take(&mut self.roles), ..Self::default() };
        }
        let mut seen = Conditions::new();
        let outcome = if postmaster.is_some() { self.check(context, &mut seen).await } else { Ok(()) };
        context.findings.set(FOUND, self.lasting.update(seen, Instant::now()));
        outcome.map(|()| Vec::new())
    }
}

/// The status reports an instance that starts or stops, and a smart shutdown would wait for this task's session.
fn serving_postmaster(view: &MemberView) -> Option<i64> {
    let is_changing = matches!(
        view.local.report,
        Some(ProbeReport::Alive(SignOfLife::StartingUp | SignOfLife::ShuttingDown))
    );
    let (started, in_recovery) = view.local_run()?;
    (view.primary() == Some(view.me()) && !in_recovery && !is_changing).then_some(started)
}

impl ClientWatch {
    async fn check(&mut self, context: &Context, seen: &mut Conditions) -> anyhow::Result<()> {
        let data_dir = context.config.borrow().postgres.as_ref().map(|it| it.data_directory.clone());
        let data_dir = data_dir.context("the member has no PostgreSQL")?;
        seen.extend(closed_virtual_address(context).await.map(|it| ("address".to_owned(), it)));
        let queried = self.query(context, seen).await;
        let established = queried.as_ref().ok().cloned();
        let logins = blocking(move || Logins::of(&data_dir, established.as_ref())).await?;
        let ClientLimits { max_connections, reserved, .. } = self.limits;
        let error = queried.as_ref().err().and_then(|why| why.downcast_ref::<LinkError>());
        let is_full = error.is_some_and(|it| it.outcome == ProbeOutcome::TooManyClients)
            || max_connections > 0 && logins.connections + reserved >= max_connections;
        let is_current = |(login, age): &(Backend, Duration)| !self.databases.has_admitted(login, *age);
        let hanging: Vec<Backend> = logins.hanging.into_iter().filter(is_current).map(|it| it.0).collect();
        seen.extend(hang(&hanging, is_full).or_else(|| is_full.then(full)).map(|it| (String::new(), it)));
        queried.map(drop)
    }

    /// Returns the PIDs of the complete sessions.
    async fn query(&mut self, context: &Context, seen: &mut Conditions) -> anyhow::Result<BTreeSet<i32>> {
        let me = context.view.borrow().me();
        let local = context.local()?;
        let own = local.conninfo().dbname();
        let link = context.link(me).await.inspect_err(|why| {
            let refusal = why.downcast_ref().filter(|it| refuses_any_client(it));
            seen.extend(refusal.map(|it: &LinkError| databases::refused(own, &it.detail)));
        })?;
        let limits = link.client_limits(&self.limits, deadline()).await?;
        let has_reloaded = std::mem::replace(&mut self.limits, limits).loaded != self.limits.loaded;
        let sessions = link.client_sessions(deadline()).await?;
        self.databases.update(link.database_use(deadline()).await?, &sessions, own, has_reloaded);
        seen.extend(self.roles.check(&link, &self.limits, &sessions, has_reloaded, &self.databases).await?);
        self.databases.try_login(&local).await?;
        // A process may hang before it has a title, for example while it writes to a syslog that is not read.
        let is_late = matches!(
            context.view.borrow().local.report,
            Some(ProbeReport::Failed(ProbeFailure::TimedOut | ProbeFailure::Unanswered))
        );
        if is_late
            && let Err(LinkError { outcome: ProbeOutcome::TimedOut { .. }, .. }) =
                local.open(None, deadline()).await
        {
            let what = "new clients cannot log in: logins hang, although open sessions work";
            let remedy = "check what a new session waits for, such as the syslog daemon, the log's disk or the name server";
            seen.insert(String::new(), Finding::new(Check::ClientLogins, what, remedy));
        }
        // A finding about a role names the cause, and a failed login only the symptom.
        for (key, finding) in self.databases.conditions(&self.limits, own) {
            seen.entry(key).or_insert(finding);
        }
        Ok(sessions.into_iter().flat_map(|it| it.pids).collect())
    }
}

/// Connects as a client would, but only while the holder of the virtual address reports a problem. Each attempt costs a process.
async fn closed_virtual_address(context: &Context) -> Option<Finding> {
    let me = context.view.borrow().me();
    finding_of(&context.view.borrow(), me, &[Check::Vip])?;
    let config = context.config.borrow().clone();
    let address = SocketAddr::new(config.active_vip()?.address.ip, VipSettings::of(&config)?.port?);
    let error = timeout_at(deadline(), TcpStream::connect(address)).await.ok()?.err()?;
    (error.kind() == ErrorKind::ConnectionRefused).then(|| {
        let what =
            format!("new clients cannot log in, because the virtual address {address} refuses connections");
        Finding::new(Check::ClientLogins, what, "check that listen_addresses on the primary covers it")
    })
}

fn full() -> Finding {
    Finding::new(
        Check::ClientLogins,
        "new clients cannot log in, because all connections that are not reserved are in use",
        "end idle sessions with pg_terminate_backend(), or all sessions with `pgfo switchover`; then limit the clients' pools, or raise \
         max_connections",
    )
}

fn hang(hanging: &[Backend], is_full: bool) -> Option<Finding> {
    let starting = hanging.iter().find(|it| !it.is_authenticating());
    let oldest = starting.or_else(|| hanging.first().filter(|_| hanging.len() >= AUTHENTICATING_MIN))?;
    let (phase, remedy) = match starting {
        Some(_) => (
            "after",
            "check the login event triggers of that database, and the locks on its catalogs in pg_locks",
        ),
        None => {
            ("during", "check the service that pg_hba.conf uses for them, such as LDAP, and the name server")
        }
    };
    let more = if is_full { ", and have used up the connections" } else { "" };
    let what = format!("new clients cannot log in: logins hang {phase} their authentication{more}");
    let remedy = format!(
        "{remedy}; `ps` shows their processes as \"{}\", and `kill` ends those that remain",
        oldest.login
    );
    Some(Finding::new(Check::ClientLogins, what, remedy))
}

/// The conditions that are being observed.
#[derive(Default)]
struct Lasting(BTreeMap<String, Observed>);

struct Observed {
    since: Instant,
    last: Instant,
    is_missing: bool,
    finding: Finding,
}

impl Lasting {
    /// Returns the conditions that have outlasted a blip. One round without a condition does not end it, because a full server has a
    /// free connection now and then.
    fn update(&mut self, seen: Conditions, now: Instant) -> Vec<Finding> {
        self.0.retain(|key, it| seen.contains_key(key) || !std::mem::replace(&mut it.is_missing, true));
        for (key, finding) in seen {
            let since = self.0.get(&key).map_or(now, |it| it.since);
            self.0.insert(key, Observed { since, last: now, is_missing: false, finding });
        }
        let lasting = self.0.values().filter(|it| it.last - it.since >= BLIP);
        lasting.map(|it| it.finding.clone()).take(REPORTED_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blip_is_not_reported_and_one_free_connection_ends_no_fault() {
        let reported = |rounds: &str| -> String {
            let (mut lasting, begun) = (Lasting::default(), Instant::now());
            let round = |(number, mark): (u32, char)| {
                let seen = (mark == 'x').then(|| (String::new(), full())).into_iter().collect();
                if lasting.update(seen, begun + number * INTERVAL).is_empty() { '.' } else { '!' }
            };
            (0..).zip(rounds.chars()).map(round).collect()
        };
        assert_eq!(reported("xxx..xxx.."), "..........");
        assert_eq!(reported("xx.xx.x..x"), "...!!!!!..");
    }
}
