//! The cluster of the README loses its primary's host, and the event logs explain the failover.

use crate::support::{self, expect, finish, healthy, within, writing};

#[test]
fn a_lost_host_costs_no_commit_and_the_logs_prove_why_it_was_replaced() {
    let builder = support::cluster_with_daemons().data(2).witness(1).wal_store("").as_installed();
    let cluster = healthy(builder.toml("[replication]\nmode = \"quorum\"\n[rejoin]\nmode = \"rewind\""));
    let (old, new) = (cluster.node("node1"), cluster.node("node2"));
    let both_confirm = || match new.status().map_err(|why| why.to_string())?.raw["replication"].take() {
        seen if seen["settled"] == true
            && seen["synchronous_standbys"] == serde_json::json!(["node2", "witness1"]) =>
        {
            Ok(())
        }
        seen => Err(seen.to_string()),
    };
    cluster.wait_until("the standby and the witness to confirm commits", within(15), both_confirm).unwrap();
    let config = new.config_file().display().to_string();
    let is_lossless = || match support::pgfo(new, &["check", "--config", &config]).1 {
        said if said.contains("and lose no acknowledged commit") => Ok(()),
        said => Err(said),
    };
    cluster.wait_until("the primary's settings to be checked", within(15), is_lossless).unwrap();
    let client = writing(&cluster);

    old.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(15)).unwrap();
    client.wait_acks(50, within(10)).unwrap();
    assert_eq!(client.lost(new).unwrap(), []);

    let report = expect(new, "explain", 0);
    for shown in [
        "node2 took over from node1 in term",
        "Loss: None (the new primary has every acknowledged commit)",
        "2 of 3 voters voted for it (node2 and witness1)",
    ] {
        assert!(
            report.contains(shown) && include_str!("../../README.md").contains(shown),
            "{shown}\n{report}"
        );
    }
    let replayed = expect(new, "replay", 0);
    assert!(replayed.contains("identical") && replayed.contains("witness1 voted for node2"), "{replayed}");

    support::boot(old);
    cluster.wait_healthy(within(40)).unwrap();
    assert_eq!(client.split_brain(new).unwrap(), []);
    support::assert_same_contents(&cluster);
    finish(&cluster);
}
