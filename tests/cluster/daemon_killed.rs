//! The daemons of all members die at each step of a failover. After they restart, the cluster has exactly one primary. No term
//! is won twice, no vote changes, and no promotion is repeated from a stored decision.

use crate::support;

use pgfo_lab::testbed::Node;
use support::{await_followers, await_primary_above, finish, rebuild, within};

/// The decisions of a failover, in approximate order, each with the moment at which the daemon dies: before the decision is
/// stored, after it is passed to the log, after it is stored, or while it is performed. For a binding decision, the moment is
/// the one at which losing it would do the most harm. The simulator covers the other moments (`CrashAt`).
const STEPS: [(&str, &str); 13] = [
    ("BEFORE", "SuspicionRaised"),
    ("APPENDED", "VerdictChanged"),
    ("STORED", "FenceOrdered"),
    ("AFTER", "LeaseReleased"),
    ("BEFORE", "PreVoteAsked"),
    ("APPENDED", "ElectionPlanned"),
    ("STORED", "CandidacyOpened"),
    ("AFTER", "FreezePromised"),
    ("AFTER", "VoteGranted"),
    ("STORED", "ElectionWon"),
    ("AFTER", "PromotionOrderedOf"),
    ("APPENDED", "PrimaryAnnounced"),
    ("BEFORE", "FollowOrdered"),
];

#[test]
fn every_member_dies_at_each_step_of_a_failover() {
    let cluster =
        support::quick_cluster().data(3).daemon_environment("PGFO_DIE", "@{dir}/die").build().unwrap();
    cluster.wait_healthy(within(60)).unwrap();
    for (moment, step) in STEPS {
        let before = cluster.wait_healthy(within(60)).unwrap();
        let old = cluster.node(before.primary.as_deref().unwrap());
        println!("{moment}:{step}, {} is primary of term {}", old.name(), before.term);
        let marks: Vec<_> = cluster.nodes().iter().map(Node::log_mark).collect();
        let orders: Vec<_> = cluster.nodes().iter().map(|n| n.dir().join("die")).collect();
        for order in &orders {
            std::fs::write(order, format!("{moment}:{step}")).unwrap();
        }
        // A running daemon confirms that its postmaster is dead. A suspicion is raised only if that daemon stays down too.
        if step == "SuspicionRaised" {
            old.kill_node().unwrap();
            let struck =
                || orders.iter().any(|order| !order.exists()).then_some(()).ok_or("nobody did".to_owned());
            cluster.wait_until("somebody to die of a suspicion", within(20), struck).unwrap();
        } else {
            old.kill_postmaster().unwrap();
        }
        let after = await_primary_above(&cluster, before.term.0, true, within(60));
        let struck = orders.iter().filter(|order| !order.exists()).count();
        assert!(struck > 0, "nobody came to {moment}:{step}");
        for order in orders.iter().filter(|order| order.exists()) {
            std::fs::remove_file(order).unwrap();
        }
        cluster.start_daemons().unwrap();
        assert_eq!(cluster.writable_nodes().len(), 1, "after {moment}:{step}");
        println!("  {struck} died; {}", after.summary());
        rebuild(old, cluster.node(after.primary.as_deref().unwrap()));
        await_followers(&cluster, &marks, &after);
    }
    cluster.wait_healthy(within(60)).unwrap();
    support::assert_same_contents(&cluster);
    finish(cluster);
}
