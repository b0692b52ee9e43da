//! `pgfo explain` reports why the primary failed, and an outage that matches what clients measured.

use crate::support;

use pgfo_lab::testbed::{Cluster, Outage, StopMode};
use pgfo_log::analysis::incidents::{Choice, Page, Why, gather, incidents};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use support::{finish, healthy, wait_member, within, writing};

/// Builds the incident report from the logs of all members while their daemons run.
fn page(cluster: &Cluster) -> Page {
    let logs: Vec<PathBuf> = cluster.nodes().iter().map(|node| node.event_log()).collect();
    let logs = gather(&logs).unwrap();
    let found = incidents(&logs);
    let at = Choice::default().pick(&found).unwrap();
    Page::of(&logs, &found[at], at + 1)
}

/// Asserts that the report names this cause as certain, and that its outage covers the clients' outage within their measurement
/// resolution.
fn assert_reports(page: &Page, why: Why, clients: Outage) {
    let cause = page.cause.as_ref().unwrap();
    println!("{}\n{cause:?}; clients: {clients:?}", page.headline);
    assert_eq!((cause.kind, cause.certain), (why, true), "{}", cause.words);
    let reported = page.write_outage.as_ref().unwrap().at_most_ns.unwrap();
    let reported = Duration::from_nanos(u64::try_from(reported).unwrap());
    assert!(
        reported + Duration::from_millis(300) >= clients.service,
        "{reported:?} is less than {clients:?}"
    );
}

#[test]
fn an_orderly_stop_is_distinguished_from_a_kill() {
    let cluster = healthy(support::quick_cluster().data(3));
    let client = writing(&cluster);
    let fault = Instant::now();
    cluster.node("node1").stop_postgres(StopMode::Fast).unwrap();
    cluster.wait_primary(Some("node1"), within(20)).unwrap();
    client.wait_acks(50, within(15)).unwrap();
    assert_reports(&page(&cluster), Why::Stopped, client.outage(fault));
    finish(&cluster);
}

/// Only the former primary's log shows that PostgreSQL was killed, and a standby fetches that log by itself.
#[test]
fn the_other_members_send_their_part_and_a_silent_one_is_named() {
    let cluster = healthy(support::quick_cluster().data(3));
    let old = cluster.node("node1");
    // The standbys' logs show an exit only if one of their probes has found the primary before.
    wait_member(&cluster, (old, "node2"), "probing", within(20), |it| it["verdict"] == "reachable");
    old.kill_postmaster().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    let config = new.config_file().display().to_string();
    let explain = |option: &str| {
        let (exit, text) = support::pgfo(new, &["explain", option, "--config", &config]);
        assert_eq!(exit, 0, "{text}");
        text
    };
    let report = || serde_json::from_str::<Value>(&explain("--json")).unwrap();
    let is_complete = || {
        let report = report();
        if report["incidents"][0]["cause"]["kind"] == "killed" { Ok(report) } else { Err(report.to_string()) }
    };
    let complete = cluster.wait_until("the cause from the log of node1", within(20), is_complete).unwrap();
    assert_eq!(
        (&complete["incidents"][0]["missing_logs"], &complete["not_fetched"]),
        (&json!([]), &Value::Null)
    );
    println!("{}", explain("--term=2"));

    old.freeze_daemon().unwrap();
    let asked = Instant::now();
    let partial = report();
    assert!(asked.elapsed() < Duration::from_secs(15), "{:?}", asked.elapsed());
    assert_eq!(partial["incidents"][0]["missing_logs"], json!(["node1"]), "{partial:#}");
    assert_eq!(partial["incidents"][0]["cause"]["kind"], "ended", "{partial:#}");
    assert_eq!(partial["not_fetched"].as_array().map(Vec::len), Some(1), "{partial:#}");
    assert!(explain("--html=-").contains("node1 did not send its event log"));
    old.thaw_daemon().unwrap();

    // Without the local daemon, the report still has this host's log.
    new.kill_daemon().unwrap();
    assert_eq!(report()["incidents"][0]["missing_logs"].as_array().map(Vec::len), Some(2));
}

#[test]
fn a_host_that_stalled_is_named() {
    let cluster = healthy(support::quick_cluster().data(3));
    let old = cluster.node("node1");
    let client = writing(&cluster);
    let fault = Instant::now();
    old.freeze_node().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    client.wait_acks(50, within(15)).unwrap();
    let outage = client.outage(fault);
    old.thaw_node().unwrap();
    wait_member(&cluster, (new, "node1"), "sealed", within(15), |m| m["sealed"] == true);
    assert_reports(&page(&cluster), Why::Stalled, outage);
    finish(&cluster);
}

/// Writes to the isolated primary are lost, so they do not count as service.
#[test]
fn a_primary_that_was_cut_off_is_named_and_knows_what_it_does_not_know() {
    let cluster = healthy(support::quick_cluster().data(3).networks());
    let old = cluster.node("node1");
    let client = writing(&cluster);
    let fault = Instant::now();
    cluster.isolate("node1").unwrap();
    let new = cluster
        .wait_until("another primary", within(20), || {
            let others = ["node2", "node3"].map(|name| cluster.node(name));
            others
                .into_iter()
                .find(|node| node.is_in_recovery().is_ok_and(|is| !is))
                .ok_or("none yet".to_owned())
        })
        .unwrap();
    client.wait_acks(50, within(15)).unwrap();
    let outage = client.outage(fault);
    let said = old.status().unwrap().raw;
    let complaints = said["complaints"].to_string();
    println!("{complaints}");
    assert!(
        said["out_of_touch"] == true && complaints.contains("another member may have taken over since"),
        "{said}"
    );
    assert!(!complaints.contains("no standby can take over") && !complaints.contains("is down"), "{said}");
    cluster.reconnect("node1").unwrap();
    wait_member(&cluster, (new, "node1"), "sealed", within(20), |m| m["sealed"] == true);
    let page = page(&cluster);
    assert_reports(&page, Why::CutOff, outage);
    // The client can reach every host, on both sides of the partition.
    let near = page.write_outage.as_ref().unwrap().within_reach.as_ref().unwrap();
    let (least, most) = (near.at_least_ns, near.at_most_ns);
    let waited = i64::try_from(outage.service.as_nanos()).unwrap();
    assert!((least - 300_000_000..=most + 300_000_000).contains(&waited), "{near:?}: {outage:?}");
    finish(&cluster);
}

/// With fencing off, an isolated former primary keeps accepting writes. The report shows this split brain first.
#[test]
fn two_primaries_are_the_first_thing_on_the_page() {
    let off = "[fencing]\nmode = \"off\"\n";
    let cluster = support::cluster_with_daemons().data(3).networks().toml(off).build().unwrap();
    let old = cluster.wait_primary(None, within(40)).unwrap();
    cluster.wait_streaming(old, 2, within(40)).unwrap();
    let client = writing(&cluster);
    cluster.isolate("node1").unwrap();
    let both = || match cluster.writable_nodes().len() {
        2 => Ok(()),
        other => Err(format!("{other} take writes")),
    };
    cluster.wait_until("two primaries", within(30), both).unwrap();
    client.wait_acks(100, within(20)).unwrap();
    cluster.reconnect("node1").unwrap();
    client.wait_acks(100, within(20)).unwrap();
    let logs: Vec<String> = cluster.nodes().iter().map(|n| n.event_log().display().to_string()).collect();
    let logs: Vec<&str> = std::iter::once("explain").chain(logs.iter().map(String::as_str)).collect();
    let (_, text) = support::pgfo(old, &logs);
    println!("{text}");
    let begins = text.find("Two primaries: node1 and node").unwrap_or_else(|| panic!("{text}"));
    assert!(text.find("Incident ").is_some_and(|page| begins < page), "{text}");
    for says in [
        "and were still doing so at the end of these logs",
        "Stop PostgreSQL on node1, and keep its data",
        "PostgreSQL on node1, the former primary, was still accepting writes at the end of these logs",
        "clients that could still reach the isolated node1 kept writing to it",
    ] {
        assert!(text.contains(says), "{says}: {text}");
    }
    drop(client.stop());
}
