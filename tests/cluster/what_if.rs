//! `pgfo replay --what-if` reproduces the incidents of a real cluster with quorum commit and a witness that keeps WAL.

use crate::support;

use pgfo_lab::testbed::Cluster;
use serde_json::{Value, json};
use support::{await_primary_above, boot, finish, healthy, within, writing};

fn await_standbys(cluster: &Cluster, names: &[&str]) {
    let recorded =
        || match cluster.node("witness1").status().map_err(|e| e.to_string())?.raw["replication"].take() {
            seen if seen["settled"] == true && seen["synchronous_standbys"] == json!(names) => Ok(()),
            seen => Err(seen.to_string()),
        };
    cluster.wait_until(&format!("the synchronous standbys {names:?}"), within(30), recorded).unwrap();
}

fn what_if(cluster: &Cluster, term: u64, change: &str) -> Value {
    let logs: Vec<String> =
        cluster.nodes().iter().map(|node| node.event_log().display().to_string()).collect();
    let term = term.to_string();
    let mut arguments = vec!["replay", "--json", "--runs", "8", "--term", &term, "--what-if", change];
    arguments.extend(logs.iter().map(String::as_str));
    let (_, said) = support::pgfo(cluster.node("witness1"), &arguments);
    serde_json::from_str::<Value>(&said).expect(&said)["cases"][0].take()
}

#[test]
fn the_model_reproduces_failovers_with_a_wal_store() {
    let builder = support::quick_cluster().data(2).witness(1).wal_store("");
    let cluster = &healthy(builder.toml("[replication]\nmode = \"quorum\""));
    let [one, two] = ["node1", "node2"].map(|name| cluster.node(name));
    await_standbys(cluster, &["node2", "witness1"]);
    let client = writing(cluster);
    let term = one.status().unwrap().term.0;
    one.kill_node().unwrap();
    let first = await_primary_above(cluster, term, false, within(20)).term.0;
    assert_eq!(client.lost(two).unwrap(), []);
    assert!(client.stop().acked() > 0);
    boot(one);
    await_standbys(cluster, &["node1", "witness1"]);
    cluster.wait_healthy(within(40)).unwrap();

    // The standby fails first, and returns when only the witness has the last commits.
    one.kill_node().unwrap();
    await_standbys(cluster, &["witness1"]);
    two.query("CREATE TABLE marks AS SELECT 1").unwrap();
    two.kill_node().unwrap();
    boot(one);
    let second = await_primary_above(cluster, first, false, within(20)).term.0;
    assert_eq!(one.query_one("SELECT count(*) FROM marks").unwrap(), "1");
    finish(cluster);

    for (term, winner, fault) in [
        (first, "node2", "the host of node1 went down, including its daemon"),
        (second, "node1", "the host of node2 went down, including its daemon; node1 was down and returned"),
    ] {
        let case = what_if(cluster, term, "lease.duration=5s");
        let modelled = &case["modelled_as_recorded"];
        println!("recorded: {}\nmodelled: {modelled}", case["happened"]);
        assert_eq!((&case["fault"], &case["not_reproduced"]), (&json!(fault), &Value::Null), "{case:#}");
        let outcome = ["promoted", "who", "lost_most_bytes"].map(|key| modelled[key].clone());
        assert_eq!(outcome, [json!(8), json!(winner), json!(0)], "{case:#}");
        assert_eq!(*modelled, case["modelled_what_if"]);
        assert!(case["recorded"].as_array().unwrap().iter().all(|it| it["differs_at"].is_null()), "{case:#}");
    }
    let case = what_if(cluster, second, "replication.mode=asynchronous");
    assert!(case["modelled_what_if"]["lost_median_bytes"] != 0 && case["worse"] != json!([]), "{case:#}");
}
