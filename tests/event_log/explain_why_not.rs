//! `pgfo explain` where nobody took over: what each member said last of itself, and what can be done.

use crate::replay_support;

use pgfo_events::{Actor, Decision, MemberId, Message, Observation};
use pgfo_replay::Seq;
use replay_support::*;

#[test]
fn each_member_has_its_last_known_reason_and_there_is_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    cluster.begin();
    for member in [NODE2, NODE3] {
        let stalled = Observation::LogStalled { why: "no space left".to_owned() };
        cluster.observe(member, Actor::Daemon, stalled);
    }
    cluster.heartbeat(NODE1);
    cluster.crash_primary();
    cluster.node(NODE3).up = false;
    for _ in 0..6 {
        cluster.heartbeat(NODE2);
    }
    let logs = write_all(&mut cluster, dir.path());
    let (_, json) = explain_json(&page_args(&logs));
    let page = &json["incidents"][0];
    assert_eq!(page["kind"], "nobody-took-over", "{page:#}");
    let said: Vec<&str> = page["why_not"].as_array().unwrap().iter().map(|s| s.as_str().unwrap()).collect();
    let says = |text: &str| said.iter().any(|s| s.starts_with(text));
    assert!(says("node1 can vote; it cannot be promoted: its PostgreSQL does not respond"), "{said:#?}");
    let stalled = "cannot be promoted: its event log cannot be written";
    assert!(says(&format!("node2 cannot vote: node2 cannot write its event log; it {stalled}")), "{said:#?}");
    // Long silent: it may be otherwise by now.
    let silent = said.iter().find(|s| s.starts_with("node3 cannot vote: ")).unwrap();
    assert!(silent.contains(&format!("{stalled} (last heartbeat ")), "{silent}");
    let remedy =
        "only 1 of 3 voters can vote, and 2 are needed: free up space on the disks that hold the event logs";
    assert!(said.last() == Some(&remedy), "{said:#?}");
    let (_, text, _) = explain(&page_args(&logs));
    assert!(said.iter().all(|s| text.contains(&format!("\n  {s}\n"))), "{text}");
}

#[test]
fn an_old_announcement_is_no_take_over() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    cluster.begin();
    let announced = cluster.node(NODE2).decisions().find_map(|d| match d {
        Decision::AnnouncementAdopted(a) => Some(*a),
        _ => None,
    });
    cluster.node(NODE3).up = false;
    cluster.crash_primary();
    let message = Message::PrimaryAnnounced(announced.unwrap());
    let heard = Observation::MessageReceived { from: NODE3, sent_by: Seq(9_999), message };
    cluster.observe(NODE2, Actor::PeerLink, heard);
    let logs = write_all(&mut cluster, dir.path());
    let (_, json) = explain_json(&page_args(&logs));
    let page = &json["incidents"][0];
    assert_eq!(page["kind"], "nobody-took-over", "{page:#}");
    let taken_over = page["taken_over"].as_array().unwrap();
    let reported = |l: &serde_json::Value| l["text"].as_str().unwrap().contains("is the primary of term 1");
    assert!(!taken_over.is_empty() && !taken_over.iter().any(reported), "{taken_over:#?}");
}

#[test]
fn what_kept_a_former_primary_from_writing_is_reported() {
    let sealed = |cluster: &mut Cluster, member: MemberId| {
        let seen = Observation::PostmasterSeen { pid: 4_700, sealed: true };
        cluster.observe(member, Actor::PostgresController, seen);
    };
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    cluster.begin();
    sealed(&mut cluster, NODE1);
    let logs = write_all(&mut cluster, dir.path());
    let (_, json) = explain_json(&page_args(&logs));
    assert_eq!(json["incidents"][0]["kind"], "former-primary-refused", "{json:#}");
    assert_eq!(
        outcome(&json["incidents"][0]),
        "node1, the primary, was prevented from writing; node1 runs read-only because its fence created \
         standby.signal; node1 was the primary of term 1, and no member had taken over"
    );
}

#[test]
fn a_cluster_in_which_no_member_knows_of_a_primary_has_a_page() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    for member in [NODE1, NODE2, NODE3] {
        cluster.start(member);
        cluster.node(member).postgres = Some(standby(0x300_0148, 1));
    }
    [NODE1, NODE2, NODE3].into_iter().for_each(|member| cluster.meet(member));
    for _ in 0..12 {
        cluster.heartbeat(NODE1);
    }
    let logs = write_all(&mut cluster, dir.path());
    let (_, json) = explain_json(&page_args(&logs));
    let page = &json["incidents"][0];
    assert_eq!(page["kind"], "no-primary", "{json:#}");
    let says = "no primary: the cluster has no primary at the end of these logs; no member knows of a former primary; no member \
         has been seen to accept writes since 12:00:00.000 (";
    assert!(outcome(page).starts_with(says), "{page:#}");
    let why = page["why_not"].as_array().unwrap();
    assert!(
        why.len() == 4
            && why[3].as_str().unwrap().contains("see \"The event logs of most members are lost\" in "),
        "{why:#?}"
    );
}
