//! Probes one PostgreSQL instance, over a persistent connection that is renewed regularly, or over a new one. The prober must
//! never retry on its own after a failure: the escalation decides how often to retry (D1, D2).

use crate::connection::answer::{ProbeOutcome, SqlState};
use crate::connection::link::{Connector, Link, LinkError};
use crate::connection::sql;
use pgfo_replay::Nanos;
use std::time::Duration;
use tokio::time::Instant;

/// The server itself cancels a probe after this time, which is longer than any probe's deadline.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// `object_not_in_prerequisite_state`: recovery ended between two functions of one probe.
const RECOVERY_ENDED: SqlState = SqlState(*b"55000");

/// One probe.
#[derive(Clone, Debug)]
pub struct Probe {
    /// The answer, or the way in which the probe failed.
    pub outcome: ProbeOutcome,
    /// The time from the call to the outcome.
    pub latency: Nanos,
    /// Whether the probe used a new connection. A persistent connection does not detect a frozen postmaster.
    pub fresh: bool,
    /// Whether the answer came although clients hold all ordinary connections.
    pub is_full: bool,
    /// The error message for the operator. It contains no password.
    pub detail: Option<String>,
}

/// Probes one PostgreSQL instance.
#[derive(Debug)]
pub struct Prober {
    connector: Connector,
    renew_after: Duration,
    is_needed: bool,
    link: Option<Link>,
}

impl Prober {
    /// Returns a prober that renews its connection once it is `renew_after` old.
    pub fn new(connector: Connector, renew_after: Duration) -> Self {
        Self { connector: connector.probing(), renew_after, is_needed: false, link: None }
    }

    /// Returns the prober for a daemon's own instance. If it has no connection and gets no ordinary one, it uses a WAL sender.
    pub fn needed(self) -> Self {
        Self { is_needed: true, ..self }
    }

    /// Probes once. Uses a new connection if `fresh` is set, if there is no connection, or if the persistent one is due for
    /// renewal. A new connection that answers replaces the persistent one.
    pub async fn probe(&mut self, fresh: bool, deadline: Instant) -> Probe {
        let started = Instant::now();
        let kept = self.link.as_ref().is_some_and(|l| l.opened.elapsed() < self.renew_after);
        let mut reconnects = fresh || !kept;
        let mut result = if reconnects {
            self.probe_on_new_connection(deadline).await
        } else {
            self.probe_kept(deadline).await
        };
        let blind = result.as_ref().is_err_and(|e| e.outcome == ProbeOutcome::NotAsked);
        // This refusal shows that the postmaster works, which is all that a new connection would add.
        let is_full = result.as_ref().is_err_and(|e| e.outcome == ProbeOutcome::TooManyClients);
        // Clients that use TCP do not notice a deleted socket file, and neither do the open sessions of a failover.
        let lacks_socket = self.is_needed
            && result.as_ref().is_err_and(|e| e.outcome == ProbeOutcome::Refused)
            && self.connector.conninfo().hosts().iter().all(|host| host.is_socket());
        // I3: if no new connection can be made, a connection that is merely due for renewal can still be used.
        if blind && !fresh && self.link.is_some() || (is_full || lacks_socket) && self.link().is_some() {
            reconnects = false;
            result = self.probe_kept(deadline).await;
        }
        // A smart shutdown waits for every session, including this one.
        if result.as_ref().is_err_and(|e| e.outcome == ProbeOutcome::ShuttingDown) {
            self.disconnect();
        }
        let latency = Nanos(u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX));
        match result {
            Ok(outcome) => Probe { outcome, latency, fresh: reconnects, is_full, detail: None },
            Err(e) => {
                Probe { outcome: e.outcome, latency, fresh: reconnects, is_full, detail: Some(e.detail) }
            }
        }
    }

    /// Waits until the persistent connection is lost, and returns how. Without a connection, this function waits forever.
    pub async fn lost(&self) -> ProbeOutcome {
        match &self.link {
            Some(link) => link.closed().await.outcome,
            None => std::future::pending().await,
        }
    }

    pub(crate) fn link(&self) -> Option<&Link> {
        self.link.as_ref().filter(|link| !link.is_closed())
    }

    /// Drops the persistent connection. The next probe opens a new one.
    pub fn disconnect(&mut self) {
        self.link = None;
    }

    async fn probe_on_new_connection(&mut self, deadline: Instant) -> Result<ProbeOutcome, LinkError> {
        let link = match self.is_needed && self.link().is_none() {
            true => self.connector.open_needed(Some(STATEMENT_TIMEOUT), deadline).await?,
            false => self.connector.open(Some(STATEMENT_TIMEOUT), deadline).await?,
        };
        let ask = async || link.within(link.client.query_typed(sql::PROBE, &[]), deadline).await;
        let rows = match ask().await {
            Err(e) if e.sqlstate() == Some(RECOVERY_ENDED) => ask().await,
            other => other,
        };
        let outcome = decode(&rows?)?;
        self.link = Some(link);
        Ok(outcome)
    }

    async fn probe_kept(&mut self, deadline: Instant) -> Result<ProbeOutcome, LinkError> {
        let result = self.ask_kept(deadline).await;
        let result = match result {
            Err(e) if e.sqlstate() == Some(RECOVERY_ENDED) => self.ask_kept(deadline).await,
            other => other,
        };
        if result.as_ref().is_err_and(|e| !e.by_server) {
            self.disconnect();
        }
        result
    }

    async fn ask_kept(&self, deadline: Instant) -> Result<ProbeOutcome, LinkError> {
        let Some(link) = &self.link else {
            return Err(LinkError::new(ProbeOutcome::Closed, "no connection"));
        };
        decode(&link.prepared_rows(sql::PROBE, deadline).await?)
    }
}

fn decode(rows: &[tokio_postgres::Row]) -> Result<ProbeOutcome, LinkError> {
    let broken = || LinkError::new(ProbeOutcome::OtherServerError(SqlState(*b"XX000")), "no row");
    let row = rows.first().ok_or_else(broken)?;
    match sql::answer(row) {
        Ok(answer) => Ok(ProbeOutcome::Answered(Box::new(answer))),
        Err(e) => Err(LinkError { detail: e.to_string(), ..broken() }),
    }
}
