//! Sessions that reach the primary through the virtual address or a proxy during a disturbance.

use crate::commands::bench::HEALTHY_WITHIN_SECS;
use crate::commands::bench::lost_host::{address, route};
use crate::commands::bench::through::Through;
use crate::testbed::vip::VipNetwork;
use crate::testbed::{Cluster, Deadline, Service, Session};
use anyhow::{Result, anyhow, ensure};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const STATEMENTS_APART: Duration = Duration::from_millis(50);

/// The clients' own network, which no disturbance touches, and the connection string of each route.
pub(super) struct Routes {
    routes: Vec<(String, Option<Service>)>,
    network: VipNetwork,
}

/// A client that keeps sending statements in one transaction, which a pooler cannot move to another connection.
pub(super) struct Transaction {
    stop: mpsc::Sender<()>,
    client: JoinHandle<Result<bool>>,
}

impl Routes {
    pub(super) fn start(cluster: &Cluster, ways: &[Through]) -> Result<Self> {
        ensure!(
            !ways.contains(&Through::ConnectionString),
            "the noise benchmark always has direct sessions; omit connection-string"
        );
        let (network, primary) = (VipNetwork::start(cluster)?, &cluster.nodes()[0]);
        network.wait_held(primary.name(), address(), Deadline::secs(HEALTHY_WITHIN_SECS))?;
        let routes =
            network.on_client(|| ways.iter().map(|way| route(*way, cluster, primary, "")).collect())?;
        Ok(Self { routes, network })
    }

    /// Begins a transaction on each route. A statement must succeed or fail `within` this time.
    pub(super) fn begin(&self, within: Duration) -> Result<Vec<Transaction>> {
        let begin = |(conninfo, _): &(String, _)| {
            let conninfo = format!("{conninfo} user=postgres dbname=postgres");
            let mut session = self.network.on_client(|| Session::open("a route", &conninfo, within))?;
            session.query("BEGIN", within)?;
            let (stop, stopped) = mpsc::channel();
            let client = std::thread::spawn(move || {
                loop {
                    let is_last = stopped.recv_timeout(STATEMENTS_APART) != Err(RecvTimeoutError::Timeout);
                    let sent = Instant::now();
                    let is_alive = session.query("SELECT pg_current_xact_id()", within).is_ok();
                    ensure!(sent.elapsed() < within, "the session to {conninfo} neither continued nor ended");
                    if is_last || !is_alive {
                        return Ok(is_alive);
                    }
                }
            });
            Ok(Transaction { stop, client })
        };
        self.routes.iter().map(begin).collect()
    }
}

impl Transaction {
    pub(super) fn has_survived(self) -> Result<bool> {
        drop(self.stop);
        self.client.join().map_err(|_| anyhow!("a thread panicked"))?
    }
}
