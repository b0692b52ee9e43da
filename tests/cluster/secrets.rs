//! A password in a connection string appears only in the configuration, and in the file of settings that a freeze saves, which
//! only its owner can read. During a whole failover, it appears in no log, event, process list, status or replay.

use crate::support;

use pgfo_events::Event;
use pgfo_lab::testbed::{Auth, Cluster, Node};
use pgfo_log::LogReader;
use pgfo_log::retention::{INCIDENTS_DIR, list};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use support::{await_follower, await_primary_above, await_said, finish, history, http, pgfo, within};

fn holds(bytes: &[u8], secret: &str) -> bool {
    bytes.windows(secret.len()).any(|window| window == secret.as_bytes())
}

/// Returns the command lines of all processes.
fn command_lines() -> Vec<u8> {
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    processes.flat_map(|process| std::fs::read(process.path().join("cmdline")).unwrap_or_default()).collect()
}

fn files(dir: &Path, out: &mut Vec<std::path::PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap().flatten() {
        if entry.path().is_dir() { files(&entry.path(), out) } else { out.push(entry.path()) }
    }
}

fn check_files(cluster: &Cluster, secret: &str) {
    for node in cluster.nodes() {
        let mut found = vec![node.daemon_log()];
        files(&node.dir().join("log"), &mut found);
        for path in found {
            let Ok(bytes) = std::fs::read(&path) else { continue };
            if path.ends_with("upstream.saved") {
                assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
            } else {
                assert!(!holds(&bytes, secret), "the password is in {}", path.display());
            }
        }
    }
}

/// Asserts that each incident replays and contains no password, although it contains the effective settings and the whole
/// state.
fn check_incidents(node: &Node, secret: &str) {
    let (_, listed) = pgfo(node, &["incident", "list", "--config", &node.config_file().to_string_lossy()]);
    assert!(listed.contains("failover"), "{listed}");
    let found = list(&node.dir().join("log").join(INCIDENTS_DIR)).unwrap();
    assert!(!found.is_empty(), "{} has no incident", node.name());
    for file in found {
        let path = file.path.to_string_lossy().into_owned();
        let (exit, text) = pgfo(node, &["incident", "show", "--all", &path]);
        assert!(exit == 0 && text.contains("identical"), "{text}");
        assert!(!text.contains(secret), "the password is in the story of {path}");
        let reader = LogReader::<Event>::open(&file.path).unwrap();
        let state = reader.checkpoint().map(|checkpoint| checkpoint.state.clone()).unwrap_or_default();
        assert!(!holds(&state, secret), "the password is in the checkpoint of {path}");
        let records: Vec<_> = reader.map(|record| record.unwrap()).collect();
        assert!(!format!("{records:?}").contains(secret), "the password is in a record of {path}");
        assert_eq!(std::fs::metadata(&file.path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn a_password_shows_nowhere() {
    let cluster = support::quick_cluster().data(3).auth(Auth::Scram).build().unwrap();
    let conninfo = cluster.node("node1").conninfo().unwrap();
    let secret = conninfo.rsplit_once("password=").unwrap().1.to_owned();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let old = cluster.node(before.primary.as_deref().unwrap());
    let marks: Vec<_> = cluster.nodes().iter().map(|n| n.log_mark()).collect();
    let done = AtomicBool::new(false);
    let after = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let mut seen = false;
            while !done.load(Ordering::Relaxed) {
                seen |= holds(&command_lines(), &secret);
                std::thread::yield_now();
            }
            seen
        });
        old.kill_postmaster().unwrap();
        let after = await_primary_above(&cluster, before.term.0, false, within(60));
        done.store(true, Ordering::Relaxed);
        assert!(!watcher.join().unwrap(), "the password is in a command line");
        after
    });
    let standby =
        |n: &&pgfo_lab::testbed::Node| n.name() != old.name() && Some(n.name()) != after.primary.as_deref();
    let at = cluster.nodes().iter().position(|n| standby(&n)).unwrap();
    await_follower(&cluster, &cluster.nodes()[at], marks[at], after.term.0);
    // The standby follows with the password, which only PostgreSQL's own settings contain.
    let conninfo = cluster.nodes()[at].query_one("SHOW primary_conninfo").unwrap();
    assert!(conninfo.contains(&secret));

    for node in cluster.nodes() {
        let config = node.config_file().to_string_lossy().into_owned();
        for arguments in [
            vec!["status", "--config", &config],
            vec!["status", "--json", "--config", &config],
            vec!["explain", "--config", &config],
            vec!["explain", "--json", "--config", &config],
            vec!["daemon", "--check", "--config", &config],
        ] {
            let (_, text) = pgfo(node, &arguments);
            assert!(!text.contains(&secret), "the password is in the output of pgfo {}", arguments.join(" "));
        }
    }
    // Each daemon writes an incident file once the cluster is stable.
    for (node, mark) in cluster.nodes().iter().zip(&marks) {
        await_said(&cluster, node, *mark, "incident written");
        check_incidents(node, &secret);
    }
    check_files(&cluster, &secret);
    for node in cluster.nodes() {
        node.kill_daemon().unwrap();
        // Old records are compressed, so searching the raw bytes is not enough.
        let records = format!("{:?}", history::records(&cluster, node.name()));
        assert!(!records.contains(&secret), "the password is in a record of {}", node.name());
        assert!(records.contains("UpstreamRecorded") || node.name() == old.name());
    }
    for outcome in cluster.replay_all().unwrap() {
        assert!(!outcome.output.contains(&secret), "the password is in the replay");
    }
    finish(cluster);
}

/// Plants a secret in each kind of text that PostgreSQL or a configuration can hold, well and badly quoted.
#[test]
fn a_secret_in_a_setting_or_a_rule_stays_on_its_host() {
    const SECRET: &str = "TOPSECRET";
    let hook = format!(
        "[config]\naccept_changes = true\n[hooks]\npromote = 'true --token {SECRET}'\nrejoin = 'false --token {SECRET}'"
    );
    let builder = support::quick_cluster()
        .data(2)
        .witness(1)
        .http()
        .node_toml("node1", &hook)
        .node_toml("node2", &hook);
    let cluster = support::healthy(builder);
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    let run = |node: &Node, arguments: &[&str]| {
        let (code, text) =
            pgfo(node, &[arguments, &["--config", node.config_file().to_str().unwrap()]].concat());
        assert!(!text.contains(SECRET), "pgfo {arguments:?} on {}: {text}", node.name());
        code
    };
    let search = || {
        for node in cluster.nodes() {
            for command in
                [&["status"][..], &["status", "--json"], &["check"], &["config", "diff"], &["explain"]]
            {
                run(node, command);
            }
            for path in ["/status", "/metrics", "/patroni", "/cluster", "/config"] {
                assert!(!http::get(node, path).unwrap().body.contains(SECRET), "{path} of {}", node.name());
            }
            assert!(!http::page_state(node).to_string().contains(SECRET));
        }
    };
    let append = |file: &Path, line: &str| {
        let before = std::fs::read_to_string(file).unwrap();
        std::fs::write(file, format!("{before}\n{}\n", line.replace("$S", SECRET))).unwrap();
        before
    };
    let file = |name: &str| standby.data_directory().unwrap().join(name);

    append(
        &file("postgresql.conf"),
        "archive_cleanup_command = 'PASSWORD=$S true'\nrestore_command = 'false --password=$S %f %p'\napp.token = '$S'",
    );
    append(
        &file("pg_hba.conf"),
        "host all all 192.0.2.0/24 ldap ldapserver=l ldapbasedn=b ldapbindpasswd=\"very $S\"",
    );
    standby.query("SELECT pg_reload_conf()").unwrap();
    let differs = || {
        Some(run(primary, &["config", "diff"]))
            .filter(|code| *code != 1)
            .map_or(Ok(()), |code| Err(code.to_string()))
    };
    cluster.wait_until("the members to differ", within(20), differs).unwrap();
    cluster.nodes().iter().for_each(|node| _ = http::wait_status(&cluster, node, "/status", 200));
    assert_eq!(run(primary, &["hook", "test", "rejoin", "--force"]), 1);
    search();

    for (name, line) in [
        ("pg_hba.conf", "host all all 192.0.2.0/24 ldap ldapserver=l ldapbasedn=b ldapbindpasswd=very $S"),
        ("pg_hba.conf", "host all all 192.0.2.0/24 ldap ldapurl=ldap://u:$S@/ radiussecrets=$S"),
        ("postgresql.conf", "archive_command = 'it' $S"),
        ("postgresql.conf", "ssl_passphrase_command = echo $S"),
    ] {
        let before = append(&file(name), line);
        standby.query("SELECT pg_reload_conf()").unwrap();
        let code = run(primary, &["restart", "node2", "--dry-run"]);
        assert_eq!(code, 5, "{line}");
        search();
        std::fs::write(file(name), before).unwrap();
    }
    for line in [
        "[[pooler]]\naddress = 'p:1'\nconninfo = \"password='very $S\"",
        "fence = curl $S",
        "fence = \"curl '$S\"",
    ] {
        let before = append(&standby.config_file(), line);
        assert_ne!(run(standby, &["reload"]), 0, "{line}");
        search();
        std::fs::write(standby.config_file(), before).unwrap();
    }
    assert_ne!(run(primary, &["set", &format!("hooks.fence=curl '{SECRET}")]), 0);

    // A start that fails is reported with PostgreSQL's error.
    append(
        &file("pg_hba.conf"),
        "host all all 192.0.2.0/24 ldap ldapserver=l ldapbasedn=b ldapbindpasswd=very $S",
    );
    assert_ne!(run(primary, &["restart", "node2", "--no-check", "--timeout", "5s"]), 0);
    search();
    cluster.nodes().iter().for_each(|node| node.kill_daemon().unwrap());
    check_files(&cluster, SECRET);
    for node in cluster.nodes() {
        assert!(
            !format!("{:?}", history::records(&cluster, node.name())).contains(SECRET),
            "a record of {}",
            node.name()
        );
    }
}
