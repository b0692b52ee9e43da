//! `pgfo config sync` and `pgfo clone` give a standby the primary's configuration, or leave it as it was.

use crate::support::{self, finish, healthy, pgfo, within};

use pgfo_lab::testbed::{Cluster, Node, StopMode};
use serde_json::Value;
use std::fs;

const OBSERVED: &str = "SELECT concat_ws('|', current_setting('work_mem'), current_setting('DateStyle'), \
    current_setting('TimeZone'), current_setting('search_path'), current_setting('app.api_key', true), \
    current_setting('archive_mode'), current_setting('max_connections'), current_setting('shared_preload_libraries'), \
    (SELECT string_agg(concat(type, database, user_name, auth_method), ' ') FROM pg_hba_file_rules))";

fn sync(node: &Node, options: &[&str]) -> (i32, String) {
    let config = node.config_file();
    pgfo(node, &[&["config", "sync", "--config", config.to_str().unwrap()], options].concat())
}

/// Returns the results of the members after a confirmed run.
fn results(node: &Node) -> Vec<String> {
    let (_, said) = sync(node, &["--yes", "--json"]);
    assert!(!said.contains("s3cret"), "{said}");
    let document: Value =
        serde_json::from_str(said.lines().find(|line| line.starts_with('{')).unwrap()).unwrap();
    let members = document["members"].as_array().unwrap().iter();
    members
        .map(|it| format!("{}: {}", it["result"].as_str().unwrap(), it["why"].as_str().unwrap_or("")))
        .collect()
}

/// Changes a file below the node's directory.
fn edit(cluster: &Cluster, node: &Node, name: &str, change: impl Fn(String) -> String) {
    let file = node.data_directory().unwrap().join(name);
    cluster.sandbox().write(&file, &change(fs::read_to_string(&file).unwrap_or_default())).unwrap();
}

fn files(node: &Node) -> [String; 3] {
    let read = |name| fs::read_to_string(node.data_directory().unwrap().join(name)).unwrap();
    ["../node.conf", "postgresql.conf", "pg_hba.conf"].map(read)
}

#[test]
fn a_standby_gets_the_primarys_configuration_or_keeps_its_own() {
    let accepts = "[config]\naccept_changes = true\nmay_differ = ['shared_buffers']";
    let builder = support::quick_cluster()
        .data(3)
        .node_toml("node1", accepts)
        .node_toml("node2", &accepts.replace("']", "', 'rejoin.loss_max']"));
    let cluster = healthy(builder.node_toml("node1", "[rejoin]\nloss_max = '7MB'"));
    let [first, second, third] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    let edit = |node, name, change: &dyn Fn(String) -> String| edit(&cluster, node, name, change);
    let unchanged = files(third);

    // The primary has not loaded its new files. The standby has values where the primary has the default.
    edit(first, "../node.conf", &|text| {
        text + "datestyle = 'iso, dmy'\nshared_buffers = 40MB\napp.api_key = 's3cret'\n"
    });
    edit(first, "admins", &|_| "ann, bob\n".to_owned());
    let customers: String =
        (0..2000).map(|n| format!("host customer_{n} customer_{n} 10.0.0.0/24 scram-sha-256\n")).collect();
    edit(first, "pg_hba.conf", &|text| text + &customers);
    edit(first, "pg_hba.conf", &|text| format!("local all @admins peer map=staff\n{text}"));
    edit(first, "pg_ident.conf", &|_| "staff root ann\n".to_owned());
    first.query(r#"ALTER SYSTEM SET search_path = "$user", "a,b", public"#).unwrap();
    edit(second, "../node.conf", &|text| text + "TimeZone = 'Asia/Tokyo'\r\n");
    second.query("ALTER SYSTEM SET work_mem = '9MB'").unwrap();
    let before = files(second);
    let (code, said) = sync(third, &["--dry-run"]);
    for part in [
        "datestyle: default -> 'iso, dmy'",
        "timezone: 'Asia/Tokyo' -> default",
        "app.api_key: default -> '********'",
        "pg_hba.conf: + local all ann,bob peer map=staff",
        "keeps its own shared_buffers",
        "accept_changes = true",
    ] {
        assert!(code == 1 && said.contains(part), "{part}: {said}");
    }
    assert_eq!(sync(third, &[]).0, 2, "there is no terminal for the confirmation");
    assert_eq!(files(second), before);
    let done = results(third);
    assert!(
        done[..2] == ["restart-pending: shared_buffers", "in-effect: "] && done[2].starts_with("refused"),
        "{done:?}"
    );
    assert_eq!(second.query_one(OBSERVED).unwrap(), first.query_one(OBSERVED).unwrap());
    assert_eq!(files(third), unchanged);
    assert_eq!(fs::read_to_string(second.data_directory().unwrap().join("admins")).unwrap(), "ann, bob\n");
    let backup =
        fs::read_dir(second.dir().join("log/config-backups")).unwrap().next().unwrap().unwrap().path();
    let kept = backup.join(second.dir().canonicalize().unwrap().strip_prefix("/").unwrap()).join("node.conf");
    assert_eq!(fs::read_to_string(kept).unwrap(), before[0]);

    // Each of these files is refused, and the standby stays as it is. The primary no longer reloads them.
    let reloaded = first.log_mark();
    let toml = fs::read_to_string(first.config_file()).unwrap();
    fs::write(first.config_file(), toml.replace("accept_changes = true", "")).unwrap();
    support::signal(first.daemon_pid().unwrap(), pgfo_lab::testbed::Signal::HUP);
    let is_logged = |line: &Value| line["key"] == "config.accept_changes";
    cluster.wait_log(first, reloaded, "the change", within(20), is_logged).unwrap();
    let (good, synced) = (files(first), files(second));
    first.query("ALTER SYSTEM SET work_mem = '11MB'").unwrap();
    for (file, line, says) in [
        ("../node.conf", "shared_preload_libraries = 'no_such'", "the library no_such"),
        ("../node.conf", "lc_time = 'xx_YY'", "the locale xx_YY"),
        ("../node.conf", "log_timezone = 'Nowhere'", "rejects the settings"),
        (
            "../node.conf",
            "archive_mode = on\narchive_command = 'cp %p /no/such/%f'",
            "install -d -o postgres /no/such",
        ),
        ("pg_hba.conf", "host replication all all reject", "add `host replication pgfo 127.0.0.1/32 trust`"),
        ("pg_hba.conf", "local all ann nonsense", "would not start"),
        ("pg_hba.conf", "host replication all all scram-sha-256", "would lock replication out"),
    ] {
        let old = if file == "pg_hba.conf" { &good[2] } else { &good[0] };
        edit(first, file, &|_| format!("{line}\n{old}"));
        let done = results(second);
        assert!(done[1].starts_with("refused") && done[1].contains(says), "{line}: {done:?}");
        assert_eq!(files(second), synced, "{line}");
        assert_eq!(second.query_one("SHOW work_mem").unwrap(), "4MB", "{line}");
        edit(first, file, &|_| old.clone());
    }

    // A standby could not start with a limit that the primary has not lowered yet.
    edit(first, "../node.conf", &|text| text + "max_connections = 50\nmax_files_per_process = 900\n");
    assert_eq!(results(second)[1], "restart-pending: max_files_per_process");
    first.query("SELECT pg_reload_conf()").unwrap();

    // A clone into an empty directory has its own address, and the values that are in effect on the primary.
    third.stop_postgres(StopMode::Fast).unwrap();
    support::remove_entries(third.data_directory().unwrap());
    let config = third.config_file();
    let (code, said) = pgfo(third, &["clone", "--config", config.to_str().unwrap()]);
    assert!(
        code == 0 && said.contains("left out: listen_addresses, port") && !said.contains("s3cret"),
        "{said}"
    );
    third.start_postgres().unwrap();
    assert_eq!(third.query_one(OBSERVED).unwrap(), first.query_one(OBSERVED).unwrap());
    assert!(fs::read_to_string(&config).unwrap().contains("loss_max = \"7MB\""), "{said}");
    assert!(!fs::read_to_string(&config).unwrap().contains("may_differ"));
    finish(cluster);
}
