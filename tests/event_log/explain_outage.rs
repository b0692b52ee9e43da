//! What `pgfo explain` says of the time in which nobody could write, where nobody announced who was the primary.

use crate::replay_support;

use pgfo_core::Nanos;
use pgfo_events::{Actor, FenceOutcome, Lsn, MemberId, Observation, PromotionOutcome, Timeline};
use replay_support::*;
use serde_json::Value;

/// node3 is promoted in the place of node1, but never hears of it, and so tells nobody.
fn promoted_silently() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.begin();
    cluster.node(NODE2).postgres = Some(standby(0x300_01A8, 1));
    cluster.node(NODE3).postgres = Some(standby(0x300_0220, 1));
    cluster.node(NODE1).postgres = Some(primary(0x300_0220, 1));
    cluster.heartbeat(NODE1);
    cluster.crash_primary();
    cluster.node(NODE3).postgres = Some(primary(0x300_0220 + 5_000, 2));
    for _ in 0..4 {
        cluster.heartbeat(NODE3);
    }
    cluster
}

fn lose_postgres(cluster: &mut Cluster, member: MemberId) {
    cluster.node(member).postgres = None;
    cluster.observe(member, Actor::PostgresController, Observation::PostmasterGone { sealed: false });
    let outcome =
        FenceOutcome { sealed: true, nothing_left: true, killed: 1, took: Nanos(3_000_000), trouble: None };
    cluster.observe(member, Actor::PostgresController, Observation::FenceCompleted(outcome));
}

fn incidents(cluster: &mut Cluster) -> Vec<Value> {
    let dir = tempfile::tempdir().unwrap();
    let logs = write_all(cluster, dir.path());
    let (_, json) = explain_json(&pgfo_cli::explain::ExplainArgs { all: true, ..page_args(&logs) });
    json["incidents"].as_array().unwrap().clone()
}

#[test]
fn who_took_writes_without_a_word_took_over() {
    let mut cluster = promoted_silently();
    let pages = incidents(&mut cluster);
    assert_eq!(pages.len(), 1, "{pages:#?}");
    let says = "; node3 won the election in term 2 (never announced), ";
    assert!(outcome(&pages[0]).contains(says), "{}", outcome(&pages[0]));

    lose_postgres(&mut cluster, NODE3);
    cluster.advance_millis(100);
    let pages = incidents(&mut cluster);
    assert_eq!(pages.len(), 2, "{pages:#?}");
    let says = "no member took over from node3; node3 was the primary of term 2 (never announced); ";
    assert!(outcome(&pages[1]).contains(says), "{}", outcome(&pages[1]));
    let why = pages[1]["why_not"].as_array().unwrap();
    let warns =
        |w: &Value| w.as_str().unwrap().starts_with("before you run `pgfo adopt`: node3 accepted writes");
    assert!(why.iter().any(warns), "{why:#?}");
}

#[test]
fn what_was_written_on_a_line_that_was_left_is_lost() {
    let mut cluster = promoted_silently();
    lose_postgres(&mut cluster, NODE3);
    for _ in 0..12 {
        cluster.heartbeat(NODE1);
    }
    let promoted =
        PromotionOutcome::Promoted { timeline: Timeline(2), switched_at: Lsn(0x300_01A8), system_id: SYSTEM };
    assert_eq!(cluster.promote(promoted), NODE2);
    let pages = incidents(&mut cluster);
    let page = pages.last().unwrap();
    let says = "; node3 was the primary of term 2 (never announced); node2 won the election in term ";
    assert!(outcome(page).contains(says), "{}", outcome(page));
    // From where node2 goes on to where node3 was last seen.
    let loss = &page["loss"];
    assert_eq!((&loss["bytes_min"], &loss["bytes_max"]), (&(0x78 + 5_000).into(), &Value::Null), "{loss:#}");
}

#[test]
fn what_a_daemon_found_at_its_start_may_have_been_long_before() {
    let mut cluster = Cluster::new();
    cluster.begin();
    cluster.node(NODE1).crash(0);
    cluster.node(NODE1).postgres = None;
    cluster.advance_millis(20_000);
    cluster.node(NODE1).up = true;
    cluster.start(NODE1);
    cluster.observe(NODE1, Actor::PostgresController, Observation::PostmasterGone { sealed: false });
    let pages = incidents(&mut cluster);
    let says = "; no member has been seen to accept writes since 12:00:01.999 (21.000 s until the end of these logs)";
    assert!(outcome(&pages[0]).ends_with(says), "{}", outcome(&pages[0]));
}
