//! Hooks, `pgfo events` and `pgfo status --matrix` through a failover, a rejoin, a switchover and a partition.

use crate::support;

use pgfo_lab::testbed::{Cluster, Node};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _};
use support::{finish, healthy, within};

/// Each hook appends its input to a file in the member's directory. The hook `all` hangs while the file `hang` exists, and the hook
/// `switchover` fails while the file `fail` exists. The hook `promote` ends by itself only after a switchover.
const HOOKS: &str = r#"
[rejoin]
mode = "rewind"
[hooks]
shell = true
timeout = "5m"
promote = 'cat >> "$HOME/promote"; env > "$HOME/environment"; [ "$PGFO_REASON" = switchover ] || sleep 300'
follow = 'cat >> "$HOME/follow"'
fence = 'cat >> "$HOME/fence"'
rejoin = 'cat >> "$HOME/rejoin"'
health = 'cat >> "$HOME/health"'
switchover = 'if [ -e "$HOME/fail" ]; then echo "no route to https://chat.test/s3cret"; exit 9; fi; cat >> "$HOME/switchover"'
all = 'echo $$ > "$HOME/pid"; while [ -e "$HOME/hang" ]; do sleep 0.2; done; cat >> "$HOME/all"'
repmgr = 'echo %n %e %s "[%p]" "%d" >> "$HOME/repmgr"'
repmgr_events = ["repmgrd_failover_promote", "standby_switchover"]
repmgr_nodes = ["node1=11", "node2=12"]
"#;

const HOSTILE: &str = "$(touch \"$HOME/owned\"); `touch $HOME/owned` '\"%d";

fn pgfo(node: &Node, arguments: &[&str]) -> (i32, String) {
    support::pgfo(node, &[arguments, &["--config", &node.config_file().to_string_lossy()]].concat())
}

fn read(node: &Node, file: &str) -> String {
    std::fs::read_to_string(node.dir().join(file)).unwrap_or_default()
}

fn parsed(lines: &str) -> Vec<Value> {
    lines.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Waits until a hook has received an event with this value, and returns the event.
fn received(cluster: &Cluster, node: &Node, hook: &str, (key, value): (&str, &str)) -> Value {
    let found = || {
        parsed(&read(node, hook))
            .into_iter()
            .find(|event| event[key] == value)
            .ok_or_else(|| read(node, hook))
    };
    cluster
        .wait_until(&format!("{key} {value} in the hook {hook} of {}", node.name()), within(30), found)
        .unwrap()
}

fn await_hook_fault(cluster: &Cluster, node: &Node, words: Option<&str>) {
    let shown = || {
        let faults = node.status().map_err(|why| why.to_string())?.raw["faults"].to_string();
        let is_right =
            faults.contains("hook-fails") == words.is_some() && faults.contains(words.unwrap_or_default());
        if is_right { Ok(()) } else { Err(faults) }
    };
    cluster.wait_until(&format!("the hook fault {words:?}"), within(20), shown).unwrap();
}

/// Compares the keys and variables that a hook received with the table in the docs.
fn assert_documented(event: &Value, environment: &str) {
    let table = include_str!("../../docs/hooks.md").split_once("| JSON key | variable |").unwrap().1;
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    let column = |at| rows.clone().map(|row| row.split('`').nth(at).unwrap()).collect::<BTreeSet<_>>();
    assert_eq!(column(1), event.as_object().unwrap().keys().map(String::as_str).collect());
    let variables = environment.lines().filter_map(|line| line.split('=').next());
    assert_eq!(column(3), variables.filter(|name| name.starts_with("PGFO_")).collect());
    assert!(!environment.contains("s3cret"), "{environment}");
}

#[test]
fn hooks_and_events_follow_the_primary() {
    let builder = support::quick_cluster().data(2).witness(1).networks().toml(HOOKS);
    let cluster =
        healthy(builder.daemon_environment("HOME", "{dir}").daemon_environment("API_TOKEN", "s3cret"));
    let [one, two, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    assert_documented(&received(&cluster, one, "promote", ("reason", "adoption")), &{
        let environment =
            || Some(read(one, "environment")).filter(|it| it.contains("PGFO_")).ok_or_else(String::new);
        cluster.wait_until("the variables", within(5), environment).unwrap()
    });
    let config = two.config_file();
    let mut follower =
        two.spawn_pgfo(&["events", "--follow", "--json", "--config", &config.to_string_lossy()]).unwrap();

    // A notification that hangs delays neither the failover nor the hook `promote`.
    received(&cluster, two, "all", ("event", "follow"));
    std::fs::write(two.dir().join("hang"), "").unwrap();
    one.query("CREATE TABLE t AS SELECT 1").unwrap();
    support::wait_received(&cluster, one, two);
    cluster.isolate("node1").unwrap();
    one.query("INSERT INTO t VALUES (2)").unwrap();
    // The guard fences while the daemon is down, and the next daemon runs the hook.
    one.kill_daemon().unwrap();
    let promoted = received(&cluster, two, "promote", ("reason", "failover"));
    assert!(promoted["previous_primary"] == "node1" && promoted["is_primary"] == true, "{promoted}");
    assert!(
        pgfo(one, &["events"]).1.contains("node1 became the primary"),
        "the log of a stopped daemon is read"
    );
    one.start_daemon().unwrap();
    received(&cluster, one, "fence", ("reason", "lease-expired"));

    let (exit, matrix) = pgfo(two, &["status", "--matrix", "--json"]);
    let rows = &serde_json::from_str::<Value>(&matrix).unwrap()["rows"];
    assert!(exit == 1 && rows[0]["unknown_because"].is_string(), "{matrix}");
    let links = &rows[2]["links"];
    assert!(
        links[0]["daemon"]["reachable"] == false && links[0]["postgres"]["reachable"] == false,
        "{matrix}"
    );
    assert!(links[1]["daemon"]["time_us"].is_u64() && links[1]["postgres"]["time_us"].is_u64(), "{matrix}");
    let lost = received(&cluster, witness, "health", ("health", "degraded"));
    assert!(lost["message"].as_str().unwrap().contains("node1"), "{lost}");

    // The next daemon kills the hook that hangs, and delivers the events that waited.
    let hung = read(two, "pid");
    assert!(!read(two, "all").contains("\"promote\""));
    two.kill_daemon().unwrap();
    two.start_daemon().unwrap();
    let replaced = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", hung.trim())).unwrap_or_default();
        if stat.is_empty() || stat.contains(") Z ") { Ok(()) } else { Err(stat) }
    };
    cluster.wait_until("the hook to be killed", within(10), replaced).unwrap();
    std::fs::remove_file(two.dir().join("hang")).unwrap();
    received(&cluster, two, "all", ("event", "promote"));

    cluster.reconnect("node1").unwrap();
    received(&cluster, one, "rejoin", ("reason", "rewind"));
    received(&cluster, one, "follow", ("primary", "node2"));
    cluster.wait_healthy(within(40)).unwrap();
    let (exit, matrix) = pgfo(one, &["status", "--matrix"]);
    assert!(exit == 0 && matrix.matches(" ms").count() == 12, "{matrix}");

    assert_eq!(pgfo(two, &["pause", "--for", "1m", "--reason", HOSTILE]).0, 0);
    assert_eq!(pgfo(two, &["resume"]).0, 0);
    let paused = received(&cluster, witness, "all", ("event", "pause"));
    assert!(
        paused["message"].as_str().unwrap().contains(HOSTILE) && !witness.dir().join("owned").exists(),
        "{paused}"
    );

    // A failed run is a fault on every member until it is repeated.
    cluster.wait_healthy(within(40)).unwrap();
    std::fs::write(one.dir().join("fail"), "").unwrap();
    let (exit, said) = pgfo(two, &["switchover", "--to", "node1"]);
    assert_eq!(exit, 0, "{said}");
    received(&cluster, one, "promote", ("reason", "switchover"));
    received(&cluster, two, "fence", ("reason", "switchover"));
    await_hook_fault(&cluster, witness, Some("exited with code 9"));
    assert!(!pgfo(witness, &["status"]).1.contains("no route"), "monitors read faults without a login");
    let recorded = || {
        let events = pgfo(one, &["events"]).1;
        if events.contains("no route to https://chat.test/********") { Ok(()) } else { Err(events) }
    };
    cluster.wait_until("the hook's output", within(10), recorded).unwrap();
    std::fs::remove_file(one.dir().join("fail")).unwrap();
    let (exit, said) = pgfo(two, &["hook", "retry", "switchover", "--member", "node1"]);
    assert_eq!(exit, 0, "{said}");
    received(&cluster, one, "switchover", ("previous_primary", "node2"));
    await_hook_fault(&cluster, witness, None);
    std::fs::write(one.dir().join("fail"), "").unwrap();
    assert_eq!(pgfo(one, &["hook", "test", "switchover"]).0, 1);
    await_hook_fault(&cluster, witness, Some("hooks.switchover failed for the event test"));
    assert_eq!(pgfo(two, &["hook", "clear", "switchover", "--member", "node1"]).0, 0);
    await_hook_fault(&cluster, witness, None);
    assert_eq!(pgfo(one, &["hook", "retry", "switchover"]).0, 5, "the failure is forgotten");

    assert_eq!(pgfo(two, &["hook", "test", "promote"]).0, 5, "a standby must not take the address");
    assert_eq!(pgfo(two, &["hook", "test", "all"]).0, 0);
    assert_eq!(received(&cluster, two, "all", ("event", "test"))["test"], true);
    assert!(
        read(two, "repmgr").starts_with("12 repmgrd_failover_promote 1 [11] node2 became"),
        "{}",
        read(two, "repmgr")
    );
    let counts = [(one, "promote"), (one, "fence"), (one, "rejoin"), (two, "fence"), (two, "repmgr")];
    assert_eq!(counts.map(|(node, hook)| read(node, hook).lines().count()), [2, 1, 1, 1, 1]);
    assert!(read(two, "promote").lines().count() > 1, "the restart repeats the run that it interrupted");
    // The hook `promote` was waiting on node1, and running on node2, when each lost the role.
    for (node, words) in
        [(one, "was not started: this member is no longer the primary"), (two, "has lost its lease")]
    {
        let recorded = || {
            Some(pgfo(node, &["events", "--count", "1000"]).1)
                .filter(|events| events.contains(words))
                .ok_or_else(String::new)
        };
        cluster.wait_until(words, within(5), recorded).unwrap();
    }

    // The follower has seen what the log has, across the daemon's restart. It ends when its reader goes.
    let mut followed = Vec::new();
    for line in BufReader::new(follower.stdout.take().unwrap()).lines() {
        followed.extend(parsed(&line.unwrap()));
        if followed.last().unwrap()["run"]["event"] == "test" {
            break;
        }
    }
    let past = parsed(&pgfo(two, &["events", "--json", "--count", "1000"]).1);
    assert_eq!(followed, past[..followed.len()]);
    assert!(follower.wait().unwrap().success());
    assert!(!std::fs::read_to_string(one.daemon_log()).unwrap().contains("s3cret"));

    // Followers cannot use up the control socket.
    let follow = |_| {
        let config = witness.config_file();
        let mut follower =
            witness.spawn_pgfo(&["events", "-f", "--config", &config.to_string_lossy()]).unwrap();
        follower.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        follower
    };
    let followers: Vec<_> = (0..4).map(follow).collect();
    assert_eq!(pgfo(witness, &["events", "--follow"]).0, 5);
    for mut follower in followers {
        follower.kill().and_then(|()| follower.wait()).unwrap();
    }

    // A hook that the next failover would need is missed in advance.
    let text = std::fs::read_to_string(&config).unwrap();
    let text = text.replace("\npromote = ", "\n# ").replace("\nfollow = ", "\nfollow = ['/no/such/hook'] # ");
    std::fs::write(&config, text).unwrap();
    assert_eq!(pgfo(two, &["reload"]).0, 0);
    await_hook_fault(&cluster, one, Some("hooks.follow cannot be run: /no/such/hook does not exist"));
    await_hook_fault(&cluster, one, Some("hooks.promote differs"));
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

#[test]
fn a_failed_promote_hook_is_repeated_until_it_succeeds_or_the_role_changes() {
    let hooks = "[hooks]\nshell = true\nrepeat_promote = true\npromote = 'echo >> \"$HOME/runs\"; test -e \"$HOME/works\"'";
    let cluster = support::quick_cluster()
        .data(2)
        .witness(1)
        .toml(hooks)
        .daemon_environment("HOME", "{dir}")
        .build()
        .unwrap();
    let [one, two] = ["node1", "node2"].map(|name| cluster.node(name));
    let await_runs = |node, count| {
        let counted = || if read(node, "runs").len() >= count { Ok(()) } else { Err(String::new()) };
        cluster.wait_until("the hook to be repeated", within(30), counted).unwrap();
    };
    await_runs(one, 3);
    support::wait_received(&cluster, one, two);
    one.stop_postgres(pgfo_lab::testbed::StopMode::Fast).unwrap();
    cluster.wait_primary(Some("node1"), within(30)).unwrap();
    let as_primary = read(one, "runs");
    await_runs(two, 3);
    await_hook_fault(&cluster, two, Some("node2: hooks.promote"));
    std::fs::write(two.dir().join("works"), "").unwrap();
    crate::wal_store::await_status(&cluster, two, "node2: hooks.promote", false);
    assert_eq!(read(one, "runs"), as_primary);
}
