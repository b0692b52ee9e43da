//! Collects the details of all members for the monitors. A member without `[http]` asks no other member, and queries its own PostgreSQL
//! only while another member asks for its details. No failover waits for this task.

mod server;
mod sync_role;

use crate::calls::Calls;
use crate::health::readiness::has_wrong_upstream;
use pgfo_actors::{postgres_of, sleep_about};
use pgfo_api::call::CallError;
use pgfo_api::details::{Details, FailoverSettings, GetDetails, MemberInfo, ServerDetails, SyncRole};
use pgfo_config::{Config, Member, NO_LOAD_BALANCE, RejoinMode, TagValue, Tags};
use pgfo_core::MemberView;
use pgfo_events::{MemberId, ProbeReport, SignOfLife};
use pgfo_postgres::ConnInfo;
use server::Connection;
use slog::{Logger, warn};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use sync_role::{Standby, quorum_role, sync_role};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The interval between two queries, and between two calls to each member.
const ROUND: Duration = Duration::from_secs(2);
/// How long a member's reply about its PostgreSQL is used, and how long a member keeps its own reply current after a call.
const CURRENT_FOR: Duration = Duration::from_secs(6);
/// How long a login or a query is not repeated after two failures in a row. Each one may be an error in PostgreSQL's log.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// A handle to the details. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Collector(Rc<Shared>);

struct Shared {
    calls: Calls,
    view: watch::Receiver<MemberView>,
    config: watch::Receiver<Config>,
    own: RefCell<Option<Arc<ServerDetails>>>,
    /// The last reply of each other member, and when it arrived.
    others: RefCell<BTreeMap<MemberId, (Instant, Details)>>,
    asked_at: Cell<Option<Instant>>,
    asked: Notify,
}

impl Collector {
    pub(crate) fn new(
        calls: Calls,
        view: watch::Receiver<MemberView>,
        config: watch::Receiver<Config>,
    ) -> Self {
        let (own, others, asked_at, asked) = Default::default();
        Self(Rc::new(Shared { calls, view, config, own, others, asked_at, asked }))
    }

    /// Registers the handler of [`GetDetails`].
    pub(crate) fn serve(&self) {
        let this = self.clone();
        self.0.calls.serve(move |_, GetDetails {}| {
            this.0.asked_at.set(Some(Instant::now()));
            this.0.asked.notify_one();
            std::future::ready(Ok(this.own_details()))
        });
    }

    /// Keeps the details current for as long as they are wanted.
    pub(crate) async fn run(self, logger: Logger) {
        // A query that hangs must not delay the calls.
        tokio::join!(self.query_when_wanted(&logger), self.ask_with_http());
    }

    async fn query_when_wanted(&self, logger: &Logger) {
        let mut config = self.0.config.clone();
        loop {
            self.query_while_wanted(logger).await;
            tokio::select! {
                () = self.0.asked.notified() => {}
                changed = config.changed() => if changed.is_err() { return },
            }
        }
    }

    fn has_http(&self) -> bool {
        let config = self.0.config.borrow();
        config.http.is_some() && !config.shadow
    }

    fn is_wanted(&self) -> bool {
        self.has_http() || self.0.asked_at.get().is_some_and(|at| at.elapsed() < CURRENT_FOR)
    }

    async fn query_while_wanted(&self, logger: &Logger) {
        let Some(postgres) = self.0.config.borrow().postgres.clone() else { return };
        let (mut connection, mut failures): (Option<Connection>, u32) = (None, 0);
        while self.is_wanted() {
            // The connection is closed while the probes fail, because a smart shutdown waits for every session.
            let answers = answers(&self.0.view.borrow());
            let kept = connection.take().filter(|kept| answers && !kept.is_closed());
            let querying = async {
                let mut open = match kept {
                    Some(kept) => kept,
                    None => Connection::open(&postgres).await?,
                };
                anyhow::Ok((open.details().await?, open))
            };
            let mut own = None;
            match if answers { Some(querying.await) } else { None } {
                Some(Ok((details, open))) => {
                    (own, connection, failures) = (Some(Arc::new(details)), Some(open), 0)
                }
                Some(Err(why)) => {
                    failures = failures.saturating_add(1);
                    if failures == 2 {
                        warn!(logger, "could not query PostgreSQL for the health checks and the metrics"; "why" => format!("{why:#}"));
                    }
                }
                None => failures = 0,
            }
            self.0.own.replace(own);
            sleep_about(match failures {
                _ if !answers => ROUND / 2,
                0 | 1 => ROUND,
                _ => RETRY_AFTER,
            })
            .await;
        }
        self.0.own.take();
    }

    async fn ask_with_http(&self) {
        let mut config = self.0.config.clone();
        loop {
            while self.has_http() {
                let others = self.0.view.borrow().settings.others();
                for member in others.filter(|member| self.0.view.borrow().reaches(*member)) {
                    actix::spawn(self.clone().ask(member));
                }
                sleep_about(ROUND).await;
            }
            self.0.others.borrow_mut().clear();
            if config.changed().await.is_err() {
                return;
            }
        }
    }

    async fn ask(self, member: MemberId) {
        match self.0.calls.ask(member, &GetDetails {}, ROUND).await {
            Ok(details) => _ = self.0.others.borrow_mut().insert(member, (Instant::now(), details)),
            // It runs an earlier release, which has neither tags nor an HTTP server.
            Err(CallError::Unsupported) => _ = self.0.others.borrow_mut().remove(&member),
            // The status reports an unreachable member. Its last reply grows old.
            Err(CallError::Unreachable | CallError::TimedOut | CallError::Refused(_)) => {}
        }
    }

    fn own_details(&self) -> Details {
        let (view, config) = (self.0.view.borrow(), self.0.config.borrow());
        Details {
            term: view.announced_term().0,
            http_url: config.http_url(),
            tags: tags(&config),
            upstream: view.sender().map(|sender| view.settings.name(sender).to_owned()),
            settings: config.postgres.is_some().then(|| settings(&config)),
            server: self.own_server(),
        }
    }

    /// Returns the result of the last query to the local instance, if it succeeded.
    pub(crate) fn own_server(&self) -> Option<Arc<ServerDetails>> {
        self.0.own.borrow().clone()
    }

    /// Returns the details of a member's PostgreSQL, if they are recent and of the current term.
    fn server_of(&self, view: &MemberView, member: MemberId) -> Option<Arc<ServerDetails>> {
        if member == view.me() {
            return self.own_server();
        }
        let others = self.0.others.borrow();
        let (at, details) = others.get(&member)?;
        details
            .server
            .clone()
            .filter(|_| at.elapsed() < CURRENT_FOR && details.term == view.announced_term().0)
    }

    /// Returns the member from which a standby streams. If the address of its sender does not show that, the readiness checks have verified
    /// that the sender is the configured upstream or the primary.
    fn upstream(&self, view: &MemberView, member: MemberId) -> Option<MemberId> {
        let streams = |member| postgres_of(view, member).is_some_and(|it| it.streaming);
        if !streams(member) {
            return None;
        }
        let config = self.0.config.borrow();
        let membership = &config.membership;
        let reported = if member == view.me() {
            view.sender()
        } else {
            let others = self.0.others.borrow();
            let details = others.get(&member).filter(|(_, it)| it.term == view.announced_term().0);
            details.and_then(|(_, it)| membership.id_of(it.upstream.as_ref()?))
        };
        let configured =
            || membership.id_of(membership.members().get(usize::from(member.0))?.upstream.as_ref()?);
        let expected = || configured().filter(|it| streams(*it)).or(view.primary());
        reported.or_else(|| expected().filter(|it| *it != member && !has_wrong_upstream(view, member)))
    }

    /// Returns how the primary's commits depend on a member, or `None` if that is not known at the moment.
    pub(crate) fn sync_role(&self, view: &MemberView, member: MemberId) -> Option<SyncRole> {
        postgres_of(view, member)?.in_recovery?;
        if let Some(role) = quorum_role(view, member) {
            return Some(role);
        }
        let Some(primary) = self.upstream(view, member).filter(|it| Some(*it) == view.primary()) else {
            return Some(SyncRole::Async);
        };
        let (senders, server) = (self.server_of(view, primary)?, self.server_of(view, member));
        if server.is_none() && member == view.me() {
            return None;
        }
        let config = self.0.config.borrow();
        let listed = config.membership.members().get(usize::from(member.0))?;
        let address = server_address(listed);
        let standby = Standby {
            // A member of an earlier release does not report its name, which is usually that of the member.
            application_name: server
                .as_ref()
                .and_then(|it| it.application_name.as_deref())
                .unwrap_or(&listed.name),
            slot: server.as_ref().and_then(|it| it.slot.as_deref()),
            host: address.as_ref().map(|(host, _)| host.as_str()),
        };
        Some(sync_role(&senders.wal_senders, &standby))
    }

    /// Returns all members from memory.
    pub(crate) fn members(&self) -> Vec<MemberInfo> {
        let (view, config) = (self.0.view.borrow().clone(), self.0.config.borrow().clone());
        let info = |(member, listed): (MemberId, &Member)| {
            let details = match member == view.me() {
                true => self.own_details(),
                false => self.0.others.borrow().get(&member).map(|(_, it)| it.clone()).unwrap_or_default(),
            };
            let (host, port) = server_address(listed).unzip();
            let server = details.server.unwrap_or_default();
            MemberInfo {
                name: listed.name.clone(),
                host,
                port,
                http_url: details.http_url,
                upstream: self.upstream(&view, member).map(|it| view.settings.name(it).to_owned()),
                primary_timeline: view
                    .announced()
                    .filter(|it| it.primary == member)
                    .map(|it| it.lineage.timeline.0),
                sync_role: self.sync_role(&view, member).unwrap_or_default(),
                tags: details.tags,
                pending_restart: server.pending_restart.clone(),
                has_restore_command: server.has_restore_command,
                settings: details.settings,
            }
        };
        config.membership.iter().filter(|(member, _)| !view.has_left(*member)).map(info).collect()
    }
}

/// Returns whether the local instance is running and identified, and accepts new sessions or at least serves its open ones.
fn answers(view: &MemberView) -> bool {
    let serves = matches!(
        view.local.report,
        Some(ProbeReport::Answered(_) | ProbeReport::Alive(SignOfLife::TooManyClients))
    );
    serves && view.answer().is_some() && !view.is_unidentified()
}

/// Returns the tags as Patroni would report them: `nofailover` follows the priority, and a false `noloadbalance` is left out.
pub(crate) fn tags(config: &Config) -> Tags {
    let mut tags = config.node.tags.clone();
    tags.retain(|name, value| name != NO_LOAD_BALANCE || *value == TagValue::Boolean(true));
    if config.failover.priority == 0 && config.postgres.is_some() {
        tags.insert("nofailover".to_owned(), TagValue::Boolean(true));
    }
    tags
}

fn settings(config: &Config) -> FailoverSettings {
    FailoverSettings {
        lease_duration: config.lease.duration,
        heartbeat_interval: config.heartbeat.interval,
        heartbeat_timeout: config.heartbeat.timeout,
        lag_max: config.failover.lag_max.map(|bytes| bytes.0),
        rewinds: config.rejoin.mode != RejoinMode::Manual,
        rebuilds: config.rejoin.mode == RejoinMode::Rebuild,
    }
}

/// Returns the host and the port of a member's PostgreSQL. If its connection string names no host, the host is that of its daemon.
fn server_address(member: &Member) -> Option<(String, u16)> {
    let given = ConnInfo::parameters_of(member.conninfo.as_ref()?.expose()).unwrap_or_default();
    let first = |key: &str| {
        given.get(key)?.split(',').next().filter(|it| !it.is_empty() && !it.starts_with(['/', '@']))
    };
    let host = first("host").or_else(|| first("hostaddr")).unwrap_or(member.address.host());
    Some((host.to_owned(), first("port").and_then(|port| port.parse().ok()).unwrap_or(5432)))
}
