//! Real load balancers, monitors and a browser watch one cluster through one failover.
//!
//! Each tool has one function that runs on its own thread. It starts the tool and checks the healthy cluster, calls
//! [`Failover::happen`], and checks the result. A tool must not disturb the cluster, because the other tools watch it too.

mod browser;
mod check_patroni;
mod haproxy;
mod prometheus;

use crate::support::{self, within};
use pgfo_lab::testbed::{Cluster, Node};
use std::sync::mpsc::{Receiver, Sender, channel};

/// One tool's handle on the failover.
struct Failover<'a> {
    /// The primary whose postmaster is killed. The failover leaves its daemon running.
    old: &'a Node,
    /// Dropped when the tool is ready, or has failed.
    ready: Sender<()>,
    new: Receiver<&'a Node>,
}

impl<'a> Failover<'a> {
    /// Waits until every tool has called this method and the failover has happened. Returns the new primary, which the other
    /// standby follows. The old primary may still be down, restarting or rejoining.
    fn happen(self) -> &'a Node {
        drop(self.ready);
        self.new.recv().expect("the failover failed")
    }
}

type Tool = for<'a> fn(&'a Cluster, Failover<'a>);

const TOOLS: [(&str, Tool); 4] = [
    ("haproxy", haproxy::watch),
    ("prometheus", prometheus::watch),
    ("check_patroni", check_patroni::watch),
    ("browser", browser::watch),
];

/// `PGFO_TEST_TOOLS=haproxy,browser` selects some of the tools.
#[test]
fn tools_follow_a_failover() {
    let cluster = &support::healthy(support::cluster_with_daemons().data(3).http());
    let old = cluster.node("node1");
    let selected = std::env::var("PGFO_TEST_TOOLS").ok();
    let is_selected =
        |name: &str| selected.as_ref().is_none_or(|list| list.split(',').any(|one| one == name));
    std::thread::scope(|scope| {
        let (ready, all_ready) = channel();
        let mut waiting = Vec::new();
        for (name, watch) in TOOLS.into_iter().filter(|(name, _)| is_selected(name)) {
            let (announce, new) = channel();
            let failover = Failover { old, ready: ready.clone(), new };
            let thread = std::thread::Builder::new().name(name.to_owned());
            waiting.push((announce, thread.spawn_scoped(scope, move || watch(cluster, failover)).unwrap()));
        }
        assert!(!waiting.is_empty(), "PGFO_TEST_TOOLS names no tool");
        drop(ready);
        all_ready.recv().unwrap_err();

        old.kill_postmaster().unwrap();
        let new = cluster.wait_primary(Some(old.name()), within(20)).unwrap();
        let other =
            cluster.data_nodes().map(Node::name).find(|name| ![old.name(), new.name()].contains(name));
        support::wait_followed(cluster, new, &[other.unwrap()], within(20));
        for (announce, _) in &waiting {
            // A tool that has failed no longer listens, and is reported below.
            let _failed = announce.send(new);
        }
        let failed = waiting.into_iter().filter_map(|(_, thread)| {
            let name = thread.thread().name().map(str::to_owned);
            thread.join().err().and(name)
        });
        assert_eq!(failed.collect::<Vec<_>>(), [""; 0], "these tools failed");
    });
    support::finish(cluster);
}
