//! `pgfo switchover`: a standby takes over in a planned switchover, and the former primary returns as a standby.

use crate::support::switchover::{ready, switch_over};
use crate::support::{self, within};
use pgfo_lab::testbed::takeover;
use std::time::{Duration, Instant};

#[test]
fn the_named_standby_leads_and_the_old_primary_follows_it() {
    let cluster = support::healthy(support::cluster_with_daemons().data(3));
    let old = cluster.node("node1");
    takeover::prepare(&cluster, old).unwrap();
    let text = ready(old, "node3");
    assert!(
        text.contains("switchover from node1 (term 1) to node3") && text.contains("node3 is streaming"),
        "{text}"
    );
    assert!(!old.is_in_recovery().unwrap(), "a dry run changes nothing");

    let client = support::writing(&cluster);
    let begun = Instant::now();
    let (code, text) = switch_over(cluster.node("node2"), &["--to", "node3", "--drain", "0"]);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("node3 is the primary of term 2"), "{text}");
    let new = cluster.node("node3");
    cluster.wait_streaming(new, 2, within(30)).unwrap();
    support::writes_for(&client, Duration::from_millis(200));
    println!("outage {:?}\n{text}", client.outage(begun));
    assert_eq!(client.lost(new).unwrap(), [], "nothing that was acknowledged is lost");
    assert!(old.is_in_recovery().unwrap());
    let _acknowledged = client.stop();
    support::finish(cluster);
}

#[test]
fn what_speaks_against_it_is_said() {
    let cluster = support::healthy(support::cluster_with_daemons().data(2).witness(1));
    let asked = cluster.nodes().last().unwrap();
    for (to, why) in [("witness1", "it is a witness"), ("node1", "the target is already the primary")] {
        let (code, text) = switch_over(asked, &["--to", to]);
        assert_eq!(code, 5, "{text}");
        assert!(text.contains(why), "{text}");
    }
    let standby = cluster.node("node2");
    ready(cluster.node("node1"), "node2");
    standby.query("SELECT pg_wal_replay_pause()").unwrap();
    let (code, text) = switch_over(asked, &["--to", "node2"]);
    assert!(code == 5 && text.contains("WAL replay is paused on node2"), "{code}: {text}");
    standby.query("SELECT pg_wal_replay_resume()").unwrap();
    let (code, text) = switch_over(asked, &["--to", "node3"]);
    assert_eq!(code, 2, "{text}");
    assert!(text.contains("there is no member node3; did you mean"), "{text}");
    support::finish(cluster);
}
