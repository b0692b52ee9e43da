//! `pgfo config set` and `reset` change a setting on every member or on none, and `pgfo restart --all` applies changed limits.

use crate::support::{self, await_said, within};
use pgfo_lab::testbed::Node;
use serde_json::Value;

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let config = node.config_file().to_string_lossy().into_owned();
    support::pgfo(node, &[arguments, &["--config", &config]].concat())
}

#[track_caller]
fn expect(node: &Node, arguments: &[&str], code: i32, words: &str) -> String {
    let (found, text) = run(node, arguments);
    println!("pgfo {}\n{text}", arguments.join(" "));
    assert!(found == code && text.contains(words), "{arguments:?}: {found}: {text}");
    text
}

#[test]
fn a_setting_is_checked_changed_and_applied_on_every_member() {
    let accept = "[config]\naccept_changes = true\n";
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1).node_toml("node1", accept));
    let (node1, node2, witness) = (cluster.node("node1"), cluster.node("node2"), cluster.node("witness1"));
    let show = |name: &str| [node1, node2].map(|node| node.query_one(&format!("SHOW {name}")).unwrap());
    let set =
        |settings: &[&str], code, words| expect(node1, &[&["config", "set"], settings].concat(), code, words);
    let written =
        || [node1, node2].map(|node| node.query_one("SELECT pg_read_file('postgresql.auto.conf')").unwrap());
    let before = written();

    set(&["work_mem=9MB"], 5, "node2: it does not accept configuration changes");
    let file = std::fs::read_to_string(node2.config_file()).unwrap();
    std::fs::write(node2.config_file(), format!("{file}\n{accept}")).unwrap();
    expect(node2, &["reload"], 0, "config.accept_changes");
    expect(witness, &["config", "set", "work_mem=9MB"], 5, "run the command on a data member");

    for (setting, words) in [
        ("archive_command = '/no/such/program %p'", "the program /no/such/program"),
        ("wrok_mem=9MB", "did you mean work_mem?"),
        ("maintenance_work_mem=lots", "lots"),
        ("shared_buffers=1TB", "shared_buffers"),
        ("shared_preload_libraries=pg_stat_statments", "pg_stat_statments"),
        ("session_preload_libraries=no_such", "no_such"),
        ("default_text_search_config=no_such", "no_such"),
        ("max_wal_senders=1", "at least 2"),
        ("block_size=1", "is fixed"),
        ("port=1", "specific to each host"),
    ] {
        set(&["work_mem=9MB", setting], 5, words);
    }
    set(&["shared_preload_libraries=pg_stat_statements", "pg_stat_statements.max=1"], 5, "valid range");
    set(&["work_mem=9MB", "--dry-run"], 0, "would take effect");
    assert_eq!(written(), before);

    node1.query("ALTER DATABASE template1 SET work_mem = '1MB'").unwrap();
    let (mark, odd) = (node2.log_mark(), r"it's \ $(x); --");
    let text = set(
        &[
            "work_mem=9MB",
            &format!("App.Note={odd}"),
            "search_path=\"$user\", App",
            "archive_command=true s3cret",
        ],
        0,
        "in effect, but overridden for database template1",
    );
    assert!(text.contains("\"$user\", app") && !text.contains("s3cret") && !text.contains("$(x)"), "{text}");
    assert_eq!(
        (show("work_mem"), show("app.note")),
        (["9MB"; 2].map(String::from), [odd; 2].map(String::from))
    );
    await_said(&cluster, node2, mark, "on node1");
    await_said(&cluster, node2, mark, "(hidden)");
    expect(node2, &["config", "reset", "work_mem", "app.note", "search_path"], 0, "4MB");

    // A change that was reverted needs no restart.
    set(&["max_files_per_process=900"], 0, "restart pending");
    assert!(
        !expect(node2, &["config", "reset", "max_files_per_process"], 0, "in effect").contains("restart")
    );

    // One limit is lowered and another is raised, so a standby can start neither before nor without the primary's restart.
    let changes = [
        "max_locks_per_transaction=32",
        "max_prepared_transactions=7",
        "shared_preload_libraries=pg_stat_statements,auto_explain",
        "--json",
    ];
    let report: Value = serde_json::from_str(&set(&changes, 0, "")).unwrap();
    assert_eq!(report["members"][1]["settings"][2]["state"], "restart-pending", "{report}");
    expect(witness, &["restart", "node2"], 5, "node2 would not start: max_locks_per_transaction is 32");
    expect(witness, &["restart", "node1"], 5, "node2 would stop replaying WAL");
    expect(witness, &["restart", "--all"], 0, "the primary node1 is restarted first");
    assert_eq!(show("max_locks_per_transaction"), ["32"; 2]);
    assert_eq!(show("max_prepared_transactions"), ["7"; 2]);
    assert_eq!(show("pg_stat_statements.max"), ["5000"; 2]);
    assert_eq!(node2.query_one("SELECT pg_get_wal_replay_pause_state()").unwrap(), "not paused");
    set(&["shared_preload_libraries="], 0, "restart pending");
    assert!(!written()[0].contains("shared_preload_libraries"));
    expect(witness, &["restart", "--all", "--dry-run"], 0, "node1 would be restarted by a switchover");

    node2.stop_daemon().unwrap();
    let is_missed = || match run(node1, &["config", "set", "work_mem=7MB", "--dry-run", "--no-check"]) {
        (1, _) => Ok(()),
        (_, text) => Err(text),
    };
    cluster.wait_until("node2 to be unreachable", within(20), is_missed).unwrap();
    set(&["work_mem=7MB"], 1, "Repeat this command for node2");
    assert_eq!(show("work_mem"), ["7MB", "4MB"]);

    // node2 could take over without a key of `pgfo set`.
    expect(witness, &["set", "failover.lag_max=7MB"], 5, "data member");
    expect(node1, &["set", "failover.lag_max=7MB"], 5, "start its daemon, or run `pgfo member remove node2`");
    node2.start_daemon().unwrap();
    let is_back = || match run(node1, &["set", "failover.lag_max=7MB", "--dry-run"]) {
        (0, _) => Ok(()),
        (_, text) => Err(text),
    };
    cluster.wait_until("node2 to take part", within(20), is_back).unwrap();
    expect(node1, &["set", "failover.lag_max=lots"], 5, "failover.lag_max");
    expect(node1, &["set", "failover.lag_max=7MB", "--json"], 0, r#""changed":true"#);
    expect(node1, &["set", "failover.lag_max=7MB", "--json"], 0, r#""changed":false"#);
    expect(node2, &["daemon", "--check"], 0, r#"lag_max = "7MB""#);
    support::finish(cluster);
}
