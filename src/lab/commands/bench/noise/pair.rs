//! Two clusters that get the same disturbance at the same time. pgfo manages one of them, and the other is plain PostgreSQL.

use super::inject::disturb;
use super::kinds::{Kind, Seen, Tolerance};
use super::routes::Routes;
use crate::commands::bench::members::{AUTOMATIC_REJOIN, Members, Replication, lease_of};
use crate::commands::bench::through::Through;
use crate::commands::bench::{Bench, HEALTHY_WITHIN_SECS};
use crate::testbed::vip::VIP_V4;
use crate::testbed::{Client, ClientOptions, Cluster, Deadline, Node, Session};
use anyhow::{Context as _, Result, anyhow, ensure};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The time between two commits of a client, and thus the resolution of an outage.
const COMMITS_APART: Duration = Duration::from_millis(50);
/// The number of commits in the longest heartbeat interval of the presets.
const COMMITS_A_HEARTBEAT: usize = 20;
/// The timeout for commits to resume after a disturbance. TCP retransmits at least every two minutes.
const RESUMED_WITHIN: Duration = Duration::from_secs(130);

pub(super) struct Pair {
    routes: Option<Routes>,
    managed: Cluster,
    plain: Cluster,
    replication: Replication,
    pub(super) tolerance: Tolerance,
}

impl Pair {
    pub(super) fn build(
        bench: &Bench,
        kind: Kind,
        with: &str,
        replication: Replication,
        ways: &[Through],
    ) -> Result<Self> {
        let builder = Cluster::builder().data(2).networks().as_installed().sandbox(bench.sandbox.clone());
        let builder = builder.small_wal_segments().setting("wal_keep_size = 32MB");
        let builder = if kind.needs_disks() { builder.own_hosts() } else { builder };
        let toml = Members { with: with.to_owned(), ..bench.members }.toml(AUTOMATIC_REJOIN, replication);
        let managed = builder.clone().witness(1).toml(&toml).pgfo(&bench.pgfo);
        let managed = if ways.is_empty() { managed } else { managed.vip(VIP_V4).http() };
        let is_quorum = replication == Replication::Quorum;
        let managed = if is_quorum { managed.wal_store("") } else { managed }.build()?;
        // The two clusters share one slot, or the second could wait for the first forever.
        let plain = builder.slots(u16::MAX).build()?;
        if is_quorum {
            plain.nodes()[0].query("ALTER SYSTEM SET synchronous_standby_names = node2")?;
            plain.nodes()[0].query("SELECT pg_reload_conf()")?;
        }
        let stall = pgfo_cli::load(&managed.nodes()[0].config_file())?.tolerated_stall();
        let tolerance = Tolerance { lease: lease_of(&managed)?, stall: Duration::from_nanos(stall.0) };
        let routes = (!ways.is_empty()).then(|| Routes::start(&managed, ways)).transpose()?;
        let pair = Self { routes, managed, plain, replication, tolerance };
        pair.wait_healthy()?;
        Ok(pair)
    }

    /// Returns what the clients saw with pgfo and without it.
    pub(super) fn play(&self, kind: Kind, length: Duration) -> Result<(Seen, Seen)> {
        let (managed, plain) =
            (Observer::start(&self.managed, length)?, Observer::start(&self.plain, length)?);
        let routed = self.routes.as_ref().map(|it| it.begin(length + RESUMED_WITHIN)).transpose()?;
        // The disturbances begin at different times between two heartbeats.
        managed.wait_commits(rand::random_range(1..=COMMITS_A_HEARTBEAT))?;
        let begun = Instant::now();
        let (pgfo, plain) = std::thread::scope(|scope| {
            let plain = scope.spawn(move || {
                disturb(&self.plain, kind, length)?;
                plain.wait_commits(COMMITS_A_HEARTBEAT)?;
                plain.finish(begun)
            });
            disturb(&self.managed, kind, length)?;
            // A renewal that was missed shows only at the end of the lease.
            managed.wait_commits(COMMITS_A_HEARTBEAT)?;
            std::thread::sleep(self.tolerance.lease.saturating_sub(begun.elapsed()));
            self.wait_healthy()?;
            let mut pgfo = managed.finish(begun)?;
            // The clients tell the members apart by their ports, which are all the same with a virtual address.
            if routed.is_some() {
                pgfo.failovers = self.promotions()?;
            }
            for transaction in routed.into_iter().flatten() {
                pgfo.sessions_survived &= transaction.has_survived()?;
            }
            let plain = plain.join().map_err(|_| anyhow!("a thread panicked"))?;
            anyhow::Ok((pgfo, plain.context("the cluster without pgfo failed")?))
        })?;
        ensure!(plain.sessions_survived, "the sessions ended even without pgfo");
        Ok((pgfo, plain))
    }

    /// Stops the clusters, keeps the data and the logs of the managed one, and returns their directory.
    pub(super) fn keep(self) -> Result<PathBuf> {
        self.managed.sandbox().keep()?;
        // All members stop together, so that their logs do not end with another failover.
        self.managed.nodes().iter().try_for_each(Node::freeze_node)?;
        self.managed.nodes().iter().try_for_each(Node::unpack_disk)?;
        Ok(self.managed.sandbox().root().to_path_buf())
    }

    fn promotions(&self) -> Result<u64> {
        let primary = self.managed.wait_primary(None, Deadline::secs(HEALTHY_WITHIN_SECS))?;
        let timeline = primary.query_one("SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)")?;
        Ok(u64::from_str_radix(&timeline, 16)? - 1)
    }

    fn wait_healthy(&self) -> Result<()> {
        let deadline = Deadline::secs(HEALTHY_WITHIN_SECS);
        match self.replication {
            Replication::Quorum => self.managed.wait_quorum(self.managed.nodes().len() - 1, deadline)?,
            Replication::Asynchronous => self.managed.wait_healthy(deadline)?,
        };
        Ok(())
    }
}

/// The clients of one cluster during one disturbance.
struct Observer {
    client: Client,
    /// An idle session on the primary, which never reconnects.
    session: Session,
}

impl Observer {
    fn start(cluster: &Cluster, length: Duration) -> Result<Self> {
        let mut session = cluster.nodes()[0].session()?;
        // Every client numbers its rows from the start.
        session.query("DROP TABLE IF EXISTS pgfo_demo_writes", RESUMED_WITHIN)?;
        let options = ClientOptions {
            interval: COMMITS_APART,
            probe_interval: COMMITS_APART,
            statement_within: length + RESUMED_WITHIN,
            ..ClientOptions::default()
        };
        let observer = Self { client: Client::start(cluster, options)?, session };
        observer.wait_commits(1)?;
        Ok(observer)
    }

    fn wait_commits(&self, commits: usize) -> Result<()> {
        Ok(self.client.wait_acks(commits, Deadline::after(RESUMED_WITHIN))?)
    }

    fn finish(mut self, begun: Instant) -> Result<Seen> {
        self.wait_commits(1)?;
        Ok(Seen {
            outage_ms: self.client.outage(begun).service.as_millis() as u64,
            failovers: self.client.stop().changes(|_| false),
            sessions_survived: self.session.query("SELECT pg_current_xact_id()", RESUMED_WITHIN).is_ok(),
        })
    }
}
