//! The members compare their configurations. The first `pgfo status` after a change shows it, on every member.

use crate::support;

use pgfo_lab::testbed::{Cluster, Node, SandboxOptions, Signal};
use serde_json::Value;
use std::path::Path;
use support::{finish, healthy, within};

const SECRET: &str = "hunter2";

fn cluster(major: u32) -> Cluster {
    let postgres_bin = Some(support::postgres(major).dir().into());
    let builder =
        support::cluster_with_daemons().sandbox(SandboxOptions { postgres_bin, ..SandboxOptions::default() });
    let builder = builder.setting("archive_mode = on").setting("archive_command = 'true %p archive/%f'");
    // A role's own value must not hide the server's.
    healthy(builder.data(2).witness(1).setup_sql("ALTER ROLE pgfo SET extra_float_digits = 2"))
}

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let config = node.config_file();
    let (code, text) = support::pgfo(node, &[arguments, &["--config", config.to_str().unwrap()]].concat());
    assert!(!text.contains(SECRET), "{text}");
    (code, text)
}

/// Returns the exit code, and the faults and hints of the first status in which every member answered in time.
fn status(cluster: &Cluster, member: &str) -> (i32, String) {
    let complete = || {
        let status = cluster.node(member).status().map_err(|e| e.to_string())?;
        // The primary reports at some point that it cannot read this cluster's archive, which does not exist.
        let mut hints = status.raw["hints"].as_array().unwrap().clone();
        hints.retain(|hint| !hint.as_str().unwrap().contains("cannot read the WAL archive"));
        let said = format!("{} hints: {}", status.raw["complaints"], Value::from(hints));
        assert!(!said.contains(SECRET), "{said}");
        if said.contains("in time") { Err(said) } else { Ok((status.exit_code, said)) }
    };
    cluster.wait_until("a complete comparison", within(20), complete).unwrap()
}

#[track_caller]
fn assert_status(cluster: &Cluster, member: &str, code: i32, parts: &[&str]) {
    let (actual, said) = status(cluster, member);
    assert!(
        actual == code && parts.iter().all(|part| said.contains(part)),
        "{actual}: {said}\nexpected {parts:#?}"
    );
}

fn append(cluster: &Cluster, node: &Node, file: &str, text: &str) {
    let path = node.data_directory().unwrap().join(file);
    let before = std::fs::read_to_string(&path).unwrap_or_default();
    cluster.sandbox().write(&path, &format!("{before}{text}\n")).unwrap();
}

fn reload(node: &Node) {
    node.query("SELECT pg_reload_conf()").unwrap();
}

fn directory(cluster: &Cluster, node: &Node, name: &str) -> std::path::PathBuf {
    let path = node.data_directory().unwrap().join(name);
    cluster
        .sandbox()
        .directory(path.strip_prefix(cluster.sandbox().root()).unwrap().to_str().unwrap())
        .unwrap()
}

#[test]
fn drift_is_reported_at_once_and_blocks_a_switchover_until_it_is_resolved() {
    let cluster = cluster(14);
    let (node1, node2) = (cluster.node("node1"), cluster.node("node2"));
    assert_status(&cluster, "node1", 0, &["[] hints: []"]);
    assert_eq!(run(node2, &["config", "diff"]).0, 0);
    directory(&cluster, node1, "archive");
    assert_status(&cluster, "node1", 1, &["archive_command refers to differ: archive is missing on node2"]);
    directory(&cluster, node2, "archive");

    // Other spellings are equal, and memory is only a hint.
    append(
        &cluster,
        node1,
        "postgresql.conf",
        "lock_timeout = 60000\nDateStyle = 'iso, dmy'\nwork_mem = 8MB",
    );
    append(&cluster, node2, "postgresql.conf", "lock_timeout = '1min'\ndatestyle = 'European'");
    assert_status(
        &cluster,
        "node2",
        1,
        &["lock_timeout is not in effect yet", "reload PostgreSQL on node1, node2"],
    );
    [node1, node2].into_iter().for_each(reload);
    assert_status(&cluster, "node2", 0, &["clients cannot observe: work_mem;"]);

    let settings = format!(
        "statement_timeout = 1h\nextra_float_digits = 0\napp.tenant = 'b'\napp.jwt_secret = '{SECRET}'\n\
         archive_command = 'KEY={SECRET} true'"
    );
    append(&cluster, node2, "postgresql.auto.conf", &settings);
    append(&cluster, node2, "pg_ident.conf", "staff alice postgres");
    let rule = "host app all 192.0.2.0/24 reject";
    append(&cluster, node2, "pg_hba.conf", rule);
    assert_status(
        &cluster,
        "node1",
        1,
        &["node2 could not be compared", "pg_hba.conf was edited after the last reload"],
    );
    reload(node2);
    let expected = [
        "statement_timeout differs: 0 on node1, but 1h on node2; run `pgfo config sync`",
        "extra_float_digits differs: 1 on node1, but 0 on node2",
        "app.tenant differs: '' on node1, but (hidden) on node2",
        "app.jwt_secret differs",
        "archive_command differs: (hidden) #1 on node1, but (hidden) #2 on node2",
        "pg_ident.conf differs: `staff alice postgres` is missing on node1",
        rule,
    ];
    for member in ["node1", "node2"] {
        assert_status(&cluster, member, 1, &expected);
    }
    assert_status(&cluster, "witness1", 1, &["statement_timeout differs: (hidden)", "pg_hba.conf differs"]);
    let (code, table) = run(node1, &["config", "diff"]);
    println!("{table}");
    let has_row = |row: [&str; 4]| table.lines().any(|line| line.split_whitespace().eq(row));
    assert!(
        code == 1
            && has_row(["!", "statement_timeout", "0", "1h"])
            && has_row(["-", "work_mem", "8MB", "4MB"]),
        "{table}"
    );
    let json: Value = serde_json::from_str(&run(node1, &["config", "diff", "--json"]).1).unwrap();
    assert_eq!(json["differences"][0]["key"], "pg_hba.conf");
    let (code, text) = run(node1, &["switchover", "--dry-run"]);
    assert!(code == 5 && text.contains("statement_timeout differs"), "{code}: {text}");

    // One member's list counts for all. pgfo's own keys are compared too.
    let allowed =
        r#"may_differ = ["*_timeout", "extra_float_digits", "app.*", "archive_command", "pg_*.conf"]"#;
    let original = std::fs::read_to_string(node2.config_file()).unwrap();
    let configure = |text: String, words| {
        let mark = node2.log_mark();
        std::fs::write(node2.config_file(), text).unwrap();
        support::signal(node2.daemon_pid().unwrap(), Signal::HUP);
        support::await_said(&cluster, node2, mark, words);
    };
    configure(format!("{original}\n[config]\n{allowed}\n[rejoin]\nmode = \"rewind\"\n"), "rejoin.mode");
    assert_status(
        &cluster,
        "node1",
        1,
        &["[\"pgfo's rejoin.mode differs: manual on node1, but rewind on node2"],
    );
    configure(format!("{original}\n[config]\n{allowed}\n"), "rejoin.mode");
    assert_status(&cluster, "node1", 0, &[]);

    // A rolling restart stays possible, and pgfo's own changes during it are no difference.
    for node in [node1, node2] {
        append(&cluster, node, "postgresql.conf", "track_commit_timestamp = on");
    }
    assert_status(&cluster, "node1", 0, &["wait for a restart: track_commit_timestamp"]);
    node2.restart_postgres().unwrap();
    let streams = |member: &Value| member["state"] == "streaming" && member["electable"] == true;
    support::wait_member(&cluster, (node1, "node2"), "node2 to stream", within(30), streams);
    // That status may date from before the restart. node2 refuses until its daemon has reached the new postmaster.
    let accepted = || match run(node1, &["switchover"]) {
        (5, text) if text.contains("does not respond as a standby") => Err(text),
        outcome => Ok(outcome),
    };
    let (code, text) = cluster.wait_until("node2 to accept the switchover", within(30), accepted).unwrap();
    assert!(code == 0 && text.contains("the switchover changes track_commit_timestamp"), "{code}: {text}");
    cluster.wait_healthy(within(40)).unwrap();
    for node in cluster.nodes() {
        assert!(!std::fs::read_to_string(node.daemon_log()).unwrap().contains(SECRET));
    }
    finish(cluster);
}

/// PostgreSQL 18 can search a directory of its own for extensions, so members that share their programs can still differ.
#[test]
fn installations_and_included_rules_are_compared_without_a_superuser() {
    let cluster = cluster(18);
    let (node1, node2) = (cluster.node("node1"), cluster.node("node2"));
    support::least_privilege(node1);
    let install = |node: &Node, version: &str| {
        let write = |path: &Path, text: &str| cluster.sandbox().write(path, text).unwrap();
        let extensions = directory(&cluster, node, "own/extension");
        write(&extensions.join("shop.control"), &format!("default_version = '{version}'"));
        write(&extensions.join(format!("shop--{version}.sql")), "SELECT 1;");
    };
    for node in [node1, node2] {
        let own = directory(&cluster, node, "own");
        let paths = format!(
            "extension_control_path = '$system:{0}'\ndynamic_library_path = '$libdir:{0}'",
            own.display()
        );
        append(&cluster, node, "postgresql.conf", &paths);
    }
    append(&cluster, node1, "pg_hba.conf", "host a,b all 192.0.2.0/24 reject");
    append(&cluster, node2, "pg_hba.conf", "include more.conf");
    append(&cluster, node2, "more.conf", "host a, b all 192.0.2.0 255.255.255.0 reject # the same");
    install(node1, "1");
    append(&cluster, node1, "own/hook.so", "");
    [node1, node2].into_iter().for_each(reload);
    node1.query("CREATE DATABASE \"my shop\"").unwrap();
    assert_status(&cluster, "node2", 0, &["[] hints: []"]);

    let conninfo =
        node1.conninfo().unwrap().replace("user=pgfo dbname=postgres", "user=postgres dbname='my shop'");
    let psql = std::process::Command::new(support::postgres(18).program("psql"))
        .args([&conninfo, "-c", "CREATE EXTENSION shop"])
        .output();
    assert!(psql.as_ref().unwrap().status.success(), "{psql:?}");
    node1.query("CREATE ROLE audited; ALTER ROLE audited SET session_preload_libraries = hook").unwrap();
    let expected = [
        "the extension shop differs, and database my shop uses it: 1 on node1, but missing on node2",
        "the library hook differs, and session_preload_libraries uses it: installed on node1, but missing on node2",
    ];
    // A search of the databases that was slow is reused for a while.
    let names_both = || {
        let (code, said) = status(&cluster, "node2");
        if code == 1 && expected.iter().all(|part| said.contains(part)) { Ok(()) } else { Err(said) }
    };
    cluster.wait_until("the missing files to be reported", within(60), names_both).unwrap();
    install(node2, "2");
    assert_status(&cluster, "node1", 1, &["1 on node1, but 2 on node2"]);
    install(node2, "1");
    append(&cluster, node2, "own/hook.so", "");
    assert_status(&cluster, "node1", 0, &[]);
    for node in [node1, node2] {
        assert!(!node.postgres_log_tail().contains("ERROR"), "{}", node.postgres_log_tail());
    }

    std::fs::remove_file(node2.data_directory().unwrap().join("more.conf")).unwrap();
    assert_status(&cluster, "node1", 1, &["node2 could not be compared", "more.conf"]);
    assert_eq!(run(node1, &["config", "diff"]).0, 7);
    finish(cluster);
}
