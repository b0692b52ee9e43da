//! Operator commands: `pgfo daemon` with an invalid file, `pgfo adopt` when the members cannot choose a primary themselves,
//! `pgfo status` as text and JSON, and `pgfo guard` before PostgreSQL starts.

use crate::support;

use pgfo_lab::testbed::Node;
use support::{await_primary_above, finish, pgfo, within};

/// Returns whether the table of `pgfo status` has a member in the state "unreachable".
fn shows_unreachable(status: &str) -> bool {
    status.lines().any(|row| row.starts_with("node") && row.split_whitespace().nth(2) == Some("unreachable"))
}

const BAD: &str = "[escalation]\natempts = 3\n";

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let config = node.config_file().to_string_lossy().into_owned();
    pgfo(node, &[arguments, &["--config", &config]].concat())
}

fn is_sealed(node: &Node) -> bool {
    node.data_directory().unwrap().join("standby.signal").exists()
}

#[test]
fn from_the_first_adoption_to_a_guarded_start() {
    let builder = support::quick_cluster().data(3).node_toml("node3", BAD);
    let cluster = builder.daemon_environment("NO_COLOR", "1").build().unwrap();
    let (node1, node2, node3) = (cluster.node("node1"), cluster.node("node2"), cluster.node("node3"));

    // An invalid file is rejected with the location of the error and a suggestion.
    let (code, text) = run(node3, &["daemon"]);
    assert_eq!(code, 2, "{text}");
    assert!(text.contains("atempts") && text.contains("attempts"), "{text}");
    let ended = || match node3.daemon_pid() {
        None => Ok(()),
        Some(pid) => Err(format!("{pid} runs")),
    };
    cluster.wait_until("the daemon with the bad file to end", within(10), ended).unwrap();
    let (code, text) = run(node3, &["status"]);
    assert!(code == 7 && text.contains("atempts"), "2 would be a cluster without a primary: {code}: {text}");

    // One member is unreachable, so no primary is adopted automatically.
    cluster
        .wait_until("two members without a primary", within(30), || {
            for node in [node1, node2] {
                let status = node.status().map_err(|e| e.to_string())?;
                let heard =
                    status.members.iter().filter(|m| m.role == "standby" || m.role.contains("primary"));
                if status.exit_code != 2 || heard.count() != 2 {
                    return Err(format!("{}: {}", node.name(), status.raw));
                }
            }
            Ok(())
        })
        .unwrap();
    let (code, text) = run(node1, &["status"]);
    assert_eq!(code, 2);
    assert!(text.contains("no primary was ever adopted"), "{text}");
    // The unreachable member may know of a primary, so PostgreSQL would start read-only.
    let (code, text) = run(node1, &["guard", "--dry-run"]);
    assert!(
        code == 0 && text.contains("would be sealed") && text.contains("some other members are unreachable"),
        "{code}: {text}"
    );
    assert!(!is_sealed(node1));

    let (code, text) = run(node1, &["adopt", "nod1"]);
    assert!(code == 2 && text.contains("did you mean node1?"), "{code}: {text}");
    // The operator's request is refused too: the reachable members cannot tell whether their event logs are new or were lost.
    let (code, text) = run(node2, &["adopt", "node1"]);
    assert!(code == 5 && text.contains("node3 is unreachable"), "{code}: {text}");
    assert!(text.contains("start the daemon of node3"), "{text}");

    // The file of node3 is fixed, but its PostgreSQL is stopped. No primary is adopted automatically, but the operator can
    // adopt one.
    node3.stop_postgres(pgfo_lab::testbed::StopMode::Fast).unwrap();
    let fixed = std::fs::read_to_string(node3.config_file()).unwrap().replace("atempts", "attempts");
    std::fs::write(node3.config_file(), fixed).unwrap();
    node3.start_daemon().unwrap();
    cluster
        .wait_until("all members to hear each other", within(30), || {
            let statuses = [node1, node2, node3].map(|node| run(node, &["status"]).1);
            match statuses.iter().find(|text| shows_unreachable(text)) {
                Some(text) => Err(text.clone()),
                None => Ok(()),
            }
        })
        .unwrap();
    let (code, text) = run(node2, &["adopt", "node1"]);
    assert_eq!(code, 0, "{text}");
    // The command returns only after the member has become the primary.
    let adopted = node2.status().unwrap();
    assert_eq!((adopted.primary.as_deref(), adopted.term.0), (Some("node1"), 1));
    assert_eq!(run(node2, &["adopt", "node1"]).0, 0);
    let (code, text) = run(node1, &["adopt", "node2"]);
    assert!(code == 5 && text.contains("node1 is the primary of term 1"), "{code}: {text}");

    // A member is down, so the cluster is degraded. `NO_COLOR` disables the colours.
    node3.kill_daemon().unwrap();
    cluster
        .wait_until("node3 to be missed", within(30), || match run(node2, &["status"]) {
            (1, text) if shows_unreachable(&text) => Ok(()),
            (code, text) => Err(format!("{code}: {text}")),
        })
        .unwrap();
    let (code, text) = run(node2, &["status"]);
    assert_eq!(code, 1, "{text}");
    for words in ["degraded", "term 1", "primary node1", "node3"] {
        assert!(text.contains(words), "{words:?} is missing:\n{text}");
    }
    assert!(!text.contains('\u{1b}'), "colours in {text:?}");
    assert!(text.lines().all(|line| line.chars().count() <= 80), "not on a terminal, 80 columns:\n{text}");
    assert!(
        text.find("! node3 ").unwrap() < text.find("\nmember ").unwrap(),
        "what is wrong comes first:\n{text}"
    );
    assert!(text.contains("runbook: \"A member is unreachable\""), "{text}");
    let (code, text) = run(node2, &["status", "--json"]);
    assert_eq!(code, 1);
    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((&json["primary"], &json["health"]), (&"node1".into(), &"degraded".into()));
    assert_eq!(json["members"].as_array().unwrap().len(), 3);

    // node3 returns with its PostgreSQL, and the cluster is healthy.
    node3.start_postgres().unwrap();
    node3.start_daemon().unwrap();
    cluster.wait_healthy(within(60)).unwrap();
    assert_eq!(run(node3, &["status"]).0, 0);

    // `pgfo guard` decides how PostgreSQL may start.
    let (code, text) = run(node1, &["guard"]);
    assert!(code == 0 && text.contains("holds a valid lease") && !is_sealed(node1), "{code}: {text}");
    let (code, text) = run(node2, &["guard"]);
    assert!(code == 0 && text.contains("standby.signal exists"), "{code}: {text}");

    node1.kill_node().unwrap();
    let after = await_primary_above(&cluster, 1, false, within(60));
    assert_ne!(after.primary.as_deref(), Some("node1"));
    assert!(!is_sealed(node1), "nobody was left to seal it");
    let (code, text) = run(node1, &["status"]);
    assert!(code == 7 && text.contains("could not query the daemon"), "{code}: {text}");
    let (code, text) = run(node1, &["guard", "--dry-run"]);
    assert!(code == 0 && text.contains("would be sealed") && !is_sealed(node1), "{code}: {text}");
    // The daemon is down and cannot confirm a valid lease, so PostgreSQL starts read-only.
    let (code, text) = run(node1, &["guard"]);
    assert!(code == 0 && text.contains("read-only") && is_sealed(node1), "{code}: {text}");
    node1.start_postgres().unwrap();
    assert!(node1.is_in_recovery().unwrap());
    assert_eq!(cluster.writable_nodes().len(), 1);
    // The result is the same once the daemon runs and knows the new primary.
    node1.stop_postgres(pgfo_lab::testbed::StopMode::Fast).unwrap();
    node1.start_daemon().unwrap();
    cluster
        .wait_until("the old primary's daemon to know", within(30), || {
            let status = node1.status().map_err(|e| e.to_string())?;
            if status.term == after.term { Ok(()) } else { Err(status.summary()) }
        })
        .unwrap();
    std::fs::remove_file(node1.data_directory().unwrap().join("standby.signal")).unwrap();
    let (code, text) = run(node1, &["guard"]);
    assert!(code == 0 && is_sealed(node1), "{code}: {text}");
    assert!(text.contains("holds no lease") || text.contains("standby.signal exists"), "{text}");
    finish(cluster);
}

/// A standby that runs but rejects all logins is not healthy, and the status gives the reason.
#[test]
fn a_standby_that_does_not_answer_is_complained_of() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    std::fs::write(standby.data_directory().unwrap().join("pg_hba.conf"), "local all all reject\n").unwrap();
    standby.stop_postgres(pgfo_lab::testbed::StopMode::Fast).unwrap();
    // A failed start names the log file, because pg_ctl only says that there is one.
    let settings = standby.data_directory().unwrap().join("postgresql.auto.conf");
    let good = std::fs::read_to_string(&settings).unwrap();
    std::fs::write(&settings, format!("{good}\nport = none\n")).unwrap();
    let (code, text) = run(standby, &["postgres", "start"]);
    assert!(code != 0 && text.contains("pgfo-start.log"), "{code}: {text}");
    std::fs::write(&settings, good).unwrap();
    let (code, text) = run(standby, &["postgres", "start"]);
    assert_eq!(code, 0, "{text}");
    cluster
        .wait_until("the standby to be missed", within(20), || match run(primary, &["status"]) {
            (1, text) if text.contains("! node2: pgfo cannot log in to PostgreSQL: ") => Ok(()),
            (code, text) => Err(format!("{code}: {text}")),
        })
        .unwrap();
    finish(cluster);
}
