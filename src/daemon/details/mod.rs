//! Publishes this member's details in its report, and derives what the monitors show from the reports of all members. A member queries
//! its PostgreSQL for that only while any member has `[http]`. No failover waits for this task.

mod server;
mod sync_role;

use crate::health::readiness::cannot_stream;
use crate::reports::Reports;
use pgfo_actors::{postgres_of, sleep_about};
use pgfo_api::details::{Details, FailoverSettings, MemberInfo, ServerDetails, SyncRole};
use pgfo_config::{Config, Member, NO_LOAD_BALANCE, RejoinMode, TagValue, Tags};
use pgfo_core::MemberView;
use pgfo_events::{ClientAccess, MemberId, ProbeReport, SignOfLife};
use pgfo_postgres::ConnInfo;
use server::Connection;
use slog::{Logger, warn};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use sync_role::{Standby, by_priority, quorum_role, sync_role};
use tokio::sync::watch;

/// The interval between two queries.
const ROUND: Duration = Duration::from_secs(2);
/// How long a login or a query is not repeated after two failures in a row. Each one may be an error in PostgreSQL's log.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// A handle to the details. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Collector {
    pub(crate) reports: Reports,
    pub(crate) view: watch::Receiver<MemberView>,
    pub(crate) config: watch::Receiver<Config>,
}

impl Collector {
    /// Keeps the details current for as long as they are wanted.
    pub(crate) async fn run(self, logger: Logger) {
        let (mut config, mut reports) = (self.config.clone(), self.reports.changes());
        loop {
            self.query_while_wanted(&logger).await;
            self.publish(None);
            tokio::select! {
                Ok(()) = reports.changed() => {}
                changed = config.changed() => if changed.is_err() { return },
            }
        }
    }

    fn is_wanted(&self) -> bool {
        let (view, config) = (self.view.borrow(), self.config.borrow());
        let has_http = |member| self.details_of(member).is_some_and(|it| it.http_url.is_some());
        config.http.is_some()
            || view.settings.others().any(|member| !view.has_left(member) && has_http(member))
    }

    async fn query_while_wanted(&self, logger: &Logger) {
        let postgres = self.config.borrow().postgres.clone();
        let (mut connection, mut failures): (Option<Connection>, u32) = (None, 0);
        while self.is_wanted() {
            // The connection is closed while the probes fail, because a smart shutdown waits for every session.
            let answering = postgres.as_ref().filter(|_| answers(&self.view.borrow()));
            let kept = connection.take().filter(|kept| answering.is_some() && !kept.is_closed());
            let querying = async {
                let Some(postgres) = answering else { return Ok(None) };
                let mut open = match kept {
                    Some(kept) => kept,
                    None => Connection::open(postgres).await?,
                };
                anyhow::Ok(Some((Arc::new(open.details().await?), open)))
            };
            let queried = querying.await;
            failures = if queried.is_ok() { 0 } else { failures.saturating_add(1) };
            if let (Err(why), 2) = (&queried, failures) {
                warn!(logger, "could not query PostgreSQL for the health checks and the metrics"; "why" => format!("{why:#}"));
            }
            let server;
            (server, connection) = queried.ok().flatten().unzip();
            self.publish(server);
            sleep_about(match failures {
                _ if answering.is_none() && postgres.is_some() => ROUND / 2,
                0 | 1 => ROUND,
                _ => RETRY_AFTER,
            })
            .await;
        }
    }

    fn publish(&self, server: Option<Arc<ServerDetails>>) {
        let (view, config) = (self.view.borrow(), self.config.borrow());
        let details = Details {
            term: view.announced_term().0,
            http_url: config.http_url(),
            tags: tags(&config),
            upstream: view.sender().map(|sender| view.settings.name(sender).to_owned()),
            settings: config.postgres.is_some().then(|| settings(&config)),
            server,
            vip: config.active_vip().map(|vip| vip.address.ip.to_string()),
        };
        self.reports.publish(|own| &mut own.details, details);
    }

    fn details_of(&self, member: MemberId) -> Option<Rc<Details>> {
        self.reports.of(member).details.get().cloned()
    }

    /// Returns the details of a member's PostgreSQL. Those of another member count while it sends heartbeats and knows the current term.
    pub(crate) fn server_of(&self, view: &MemberView, member: MemberId) -> Option<Arc<ServerDetails>> {
        let details = self.details_of(member)?;
        let is_current = view.heartbeat(member).is_some() && details.term == view.announced_term().0;
        details.server.clone().filter(|_| member == view.me() || is_current)
    }

    /// Returns the member from which a standby streams. If the address of its sender does not show that, the readiness checks have verified
    /// that the sender is the configured upstream or the primary.
    fn upstream(&self, view: &MemberView, member: MemberId) -> Option<MemberId> {
        let streams = |member| postgres_of(view, member).is_some_and(|it| it.streaming);
        if !streams(member) {
            return None;
        }
        let config = self.config.borrow();
        let membership = &config.membership;
        let reported = if member == view.me() {
            view.sender()
        } else {
            let details = self.details_of(member).filter(|it| it.term == view.announced_term().0);
            details.and_then(|it| membership.id_of(it.upstream.as_ref()?))
        };
        let configured =
            || membership.id_of(membership.members().get(usize::from(member.0))?.upstream.as_ref()?);
        let expected = || configured().filter(|it| streams(*it)).or(view.primary());
        reported.or_else(|| expected().filter(|it| *it != member && !cannot_stream(view, member)))
    }

    /// Returns how the primary's commits depend on a member, or `None` if that is not known at the moment.
    pub(crate) fn sync_role(&self, view: &MemberView, member: MemberId) -> Option<SyncRole> {
        postgres_of(view, member)?.in_recovery?;
        if let Some(role) = quorum_role(view, member) {
            let tags_of = |it| match it == view.me() {
                true => tags(&self.config.borrow()),
                false => self.details_of(it).map(|details| details.tags.clone()).unwrap_or_default(),
            };
            return Some(if role == SyncRole::Quorum { by_priority(view, member, tags_of) } else { role });
        }
        let Some(primary) = self.upstream(view, member).filter(|it| Some(*it) == view.primary()) else {
            return Some(SyncRole::Async);
        };
        let (senders, server) = (self.server_of(view, primary)?, self.server_of(view, member));
        if server.is_none() && member == view.me() {
            return None;
        }
        let config = self.config.borrow();
        let listed = config.membership.members().get(usize::from(member.0))?;
        let address = server_address(listed);
        let standby = Standby {
            // A standby that has not reported its name usually streams under that of the member.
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
        let (view, config) = (self.view.borrow().clone(), self.config.borrow().clone());
        let info = |(member, listed): (MemberId, &Member)| {
            let mut details = self.details_of(member).map(Rc::unwrap_or_clone).unwrap_or_default();
            // A reload shows at once on the member that made it.
            if member == view.me() {
                (details.http_url, details.tags) = (config.http_url(), tags(&config));
                details.settings = config.postgres.is_some().then(|| settings(&config));
            }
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
                vip: details.vip,
                can_serve_vip: view.reach_of(member).is_some_and(|it| it.clients == ClientAccess::Ready),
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

/// Returns the tags as Patroni would report them: `nofailover` follows the priority and the location, and a false `noloadbalance` is left out.
pub(crate) fn tags(config: &Config) -> Tags {
    let mut tags = config.node.tags.clone();
    tags.retain(|name, value| name != NO_LOAD_BALANCE || *value == TagValue::Boolean(true));
    if (config.failover.priority == 0 || config.this_member().passive) && config.postgres.is_some() {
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
