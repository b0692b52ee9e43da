//! Measures who reaches whom, on request. All measurements run at once, so a partition delays the reply by one timeout.

use super::calls::Calls;
use super::certificate::Peers;
use pgfo_actors::ReadinessConfig;
use pgfo_api::call::{CallError, Ping};
use pgfo_api::matrix::{Link, Matrix, MeasureMatrix, MeasureRow, Measurement, Row};
use pgfo_config::Config;
use pgfo_events::MemberId;
use pgfo_postgres::Connector;
use pgfo_system::control::ControlError;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// How long a member waits for a daemon and for a PostgreSQL instance.
const LINK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a member's row.
const ROW_TIMEOUT: Duration = Duration::from_secs(3);

/// Registers the handlers.
pub(super) fn serve(
    calls: &Calls,
    config: watch::Receiver<Config>,
    readiness: watch::Receiver<ReadinessConfig>,
    peers: Peers,
) {
    let (asking, current) = (calls.clone(), config.clone());
    calls.serve(move |_, MeasureMatrix {}| {
        let config = current.borrow();
        let (cluster, member) = (config.cluster.name.clone(), config.node.name.clone());
        let rows = members(&config).map(|(id, name)| actix::spawn(row(asking.clone(), id, name))).collect();
        async move { Ok(Matrix { cluster, member, rows: joined(rows).await? }) }
    });
    let asking = calls.clone();
    calls.serve(move |_, MeasureRow {}| {
        let config = config.borrow();
        let link = |(id, to): (MemberId, String)| {
            let connector = readiness.borrow().targets.connectors.get(&id).cloned();
            let (calls, peers, is_own) = (asking.clone(), peers.clone(), id == config.me());
            actix::spawn(async move {
                let daemon = async { if is_own { None } else { Some(ping(&calls, &peers, id).await) } };
                let postgres = async { Some(query(&connector?).await) };
                let (daemon, postgres) = tokio::join!(daemon, postgres);
                Link { to, daemon, postgres }
            })
        };
        joined(members(&config).map(link).collect())
    });
}

fn members(config: &Config) -> impl Iterator<Item = (MemberId, String)> {
    config
        .membership
        .iter()
        .filter(|(_, member)| !member.removed)
        .map(|(id, member)| (id, member.name.clone()))
}

async fn joined<T>(tasks: Vec<JoinHandle<T>>) -> Result<Vec<T>, ControlError> {
    let mut results = Vec::new();
    for task in tasks {
        let failed = |why| ControlError::new("internal", format!("a measurement failed: {why}"), "try again");
        results.push(task.await.map_err(failed)?);
    }
    Ok(results)
}

async fn row(calls: Calls, member: MemberId, from: String) -> Row {
    match calls.ask(member, &MeasureRow {}, ROW_TIMEOUT).await {
        Ok(links) => Row { from, unknown_because: None, links },
        Err(why) => Row { from, unknown_because: Some(why.to_string()), links: Vec::new() },
    }
}

async fn ping(calls: &Calls, peers: &Peers, member: MemberId) -> Measurement {
    let started = Instant::now();
    match calls.ask(member, &Ping {}, LINK_TIMEOUT).await {
        // A refusal has made the round trip too.
        Ok(_) | Err(CallError::Refused(_) | CallError::Unsupported) => reached(started),
        Err(CallError::TimedOut) => failed(no_response()),
        Err(CallError::Unreachable) => {
            let why = peers.status(member).and_then(|status| status.last_error);
            failed(why.unwrap_or_else(|| "there is no connection".to_owned()))
        }
    }
}

async fn query(connector: &Connector) -> Measurement {
    let started = Instant::now();
    let deadline = started + LINK_TIMEOUT;
    match timeout_at(deadline, connector.instance(deadline)).await {
        Ok(Ok(_)) => reached(started),
        Ok(Err(why)) => failed(why),
        Err(_) => failed(no_response()),
    }
}

fn no_response() -> String {
    format!("no response within {} s", LINK_TIMEOUT.as_secs())
}

fn reached(started: Instant) -> Measurement {
    Measurement { reachable: true, time_us: started.elapsed().as_micros().try_into().ok(), error: None }
}

const fn failed(why: String) -> Measurement {
    Measurement { reachable: false, time_us: None, error: Some(why) }
}
