//! SIGHUP applies and logs the settings that can change at run time. A file that cannot be read, or that changes a setting
//! which needs a restart, changes nothing.

use crate::support;

use pgfo_lab::testbed::Signal;
use serde_json::Value;
use support::{await_said, finish, healthy, pgfo, signal, within};

const TIMINGS_MAY_DIFFER: &str = "[config]\nmay_differ = [\"escalation.*\", \"heartbeat.*\"]";

#[test]
fn a_reload_is_all_or_nothing() {
    let cluster =
        support::cluster_with_daemons().data(1).witness(2).toml(TIMINGS_MAY_DIFFER).build().unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let node = cluster.node("node1");
    let original = std::fs::read_to_string(node.config_file()).unwrap();
    let with = |more: &str| format!("{original}\n{more}");
    let reload = |text: &str| {
        let mark = node.log_mark();
        std::fs::write(node.config_file(), text).unwrap();
        signal(node.daemon_pid().unwrap(), Signal::HUP);
        mark
    };
    let changed = |key: &str, old: &str, new: &str| {
        let (key, old, new) = (key.to_owned(), old.to_owned(), new.to_owned());
        move |line: &Value| {
            line["key"] == key.as_str() && line["old"] == old.as_str() && line["new"] == new.as_str()
        }
    };

    let mark = reload(&with("[escalation]\nattempts = 5\n"));
    let named = changed("escalation.attempts", "3", "5");
    cluster.wait_log(node, mark, "the change", within(20), named).unwrap();

    // One of the two settings needs a restart, so neither is applied.
    let mark = reload(&with("[escalation]\nattempts = 6\n[lease]\nduration = \"9s\"\n"));
    await_said(&cluster, node, mark, "lease.duration");
    await_said(&cluster, node, mark, "was not reloaded");

    // `pgfo reload` fails with the reason, which every member's status shows until a reload succeeds.
    let (config, pid) =
        (node.config_file().to_string_lossy().into_owned(), node.daemon_pid().unwrap().to_string());
    let command = |text: &str| {
        std::fs::write(node.config_file(), text).unwrap();
        pgfo(node, &["reload", "--config", &config, "--pid", &pid])
    };
    let await_fault = |words: &str| {
        let shown = || {
            let faults =
                cluster.node("witness1").status().map_err(|e| e.to_string())?.raw["faults"].to_string();
            if faults.contains("reload-refused") && faults.contains(words) { Ok(()) } else { Err(faults) }
        };
        cluster.wait_until("the refusal in the status", within(20), shown).unwrap();
    };
    let (code, text) = command(&with("[lease]\nduration = \"9s\"\n"));
    assert!(code == 5 && text.contains("lease.duration"), "{code}: {text}");
    await_fault("lease.duration");
    let (code, text) = command(&with("[lease]\nduraton = 1\n"));
    assert!(code == 2 && text.contains("did you mean"), "{code}: {text}");
    await_fault("duraton");

    let mark = reload("[cluster\n");
    await_said(&cluster, node, mark, "was not reloaded");
    let mark = reload(&with("[escalation]\natempts = 6\n"));
    await_said(&cluster, node, mark, "did you mean");

    // The first change is still in effect.
    let mark = reload(&with("[escalation]\nattempts = 5\n"));
    await_said(&cluster, node, mark, "nothing changed");
    let mark = reload(&with("[escalation]\nattempts = 7\n[heartbeat]\ninterval = \"700ms\"\n"));
    let named = changed("escalation.attempts", "5", "7");
    cluster.wait_log(node, mark, "the change", within(20), named).unwrap();
    await_said(&cluster, node, mark, "heartbeat.interval");

    let after = cluster.wait_healthy(within(20)).unwrap();
    assert_eq!((after.primary, after.term), (before.primary, before.term));
    finish(cluster);
}

/// Commands change the timing and the replication mode under load, without a fence, and reach a member that was down.
#[test]
fn commands_change_the_preset_and_the_mode_of_the_running_cluster() {
    let cluster = healthy(support::cluster_with_daemons().data(2).witness(1));
    let before = cluster.wait_healthy(within(20)).unwrap();
    let (primary, standby, witness) =
        (cluster.node("node1"), cluster.node("node2"), cluster.node("witness1"));
    let client = support::writing(&cluster);
    let config = standby.config_file().to_string_lossy().into_owned();
    let run = |command: &str, exit: i32| {
        let arguments: Vec<&str> = command.split(' ').chain(["--config", config.as_str()]).collect();
        let (code, text) = pgfo(standby, &arguments);
        assert_eq!(code, exit, "pgfo {command}: {text}");
        text
    };
    let json = |command: &str| serde_json::from_str::<Value>(&run(&format!("{command} --json"), 0)).unwrap();
    let await_lease = |what: &str, is_reached: fn(u64) -> bool| {
        let reached = || {
            let left =
                primary.status().map_err(|e| e.to_string())?.raw["members"][0]["lease_left_ms"].as_u64();
            left.filter(|left| is_reached(*left)).ok_or_else(|| format!("{left:?} ms are left"))
        };
        cluster.wait_until(what, within(20), reached).unwrap();
    };

    let preview = json("timing fast --dry-run");
    assert!(preview["changed"] == false && preview["members"][0]["lease_ms"] == 700, "{preview}");
    assert_eq!(json("timing")["override"]["edition"], 0);
    // The fast preset rightly replaces a primary that stalls for half a second, which the other tests can cause.
    run("timing tolerant", 0);
    await_lease("the long lease", |left| left > 4_000);

    // A voter that is down prevents quorum mode. It has lost its overrides, and receives them when it is back.
    witness.stop_daemon().unwrap();
    std::fs::remove_file(witness.dir().join("log.overrides.json")).unwrap();
    assert!(run("replication quorum", 5).contains("witness1"));
    witness.start_daemon().unwrap();
    let is_back = || {
        let (_, text) = pgfo(standby, &["timing", "--json", "--config", &config]);
        let shown: Value = serde_json::from_str(&text).map_err(|_| text.clone())?;
        if shown["members"][2]["preset"] == "tolerant" { Ok(()) } else { Err(text) }
    };
    cluster.wait_until("the preset on the witness", within(20), is_back).unwrap();
    cluster.wait_healthy(within(30)).unwrap();

    run("replication quorum --standbys 2", 5);
    let quorum = json("replication quorum --policy strict");
    assert!(
        quorum["in_force"]["confirmations"] == 1 && quorum["in_force"]["confirming"][0] == "node2",
        "{quorum}"
    );
    assert!(primary.query_one("SHOW synchronous_standby_names").unwrap().contains("node2"));
    assert_eq!(json("replication quorum")["changed"], false);

    // A reload keeps the overrides, and names the key that one of them hides.
    let original = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, format!("{original}\n[timing]\npreset = \"default\"\n")).unwrap();
    let reloaded = run("reload", 0);
    assert!(reloaded.contains("nothing changed") && reloaded.contains("`pgfo timing reset`"), "{reloaded}");

    assert_eq!(json("replication reset")["in_force"]["replication"]["mode"], "asynchronous");
    assert_eq!(primary.query_one("SHOW synchronous_standby_names").unwrap(), "");
    assert_eq!(json("timing reset")["members"][0]["lease_ms"], 4_000);
    let after = cluster.wait_healthy(within(20)).unwrap();
    assert_eq!((after.primary, after.term), (before.primary, before.term));
    drop(client);
    finish(cluster);
}

/// A renewed certificate is loaded without a restart, and an incomplete renewal changes nothing. The status reports a
/// certificate that is about to expire.
#[test]
fn a_certificate_is_renewed_with_and_without_a_reload() {
    // Only these clusters have certificates.
    let cluster = healthy(support::cluster_with_daemons().data(1).witness(2).networks());
    let node = cluster.node("node1");
    let (authority, tls) = (node.dir().parent().unwrap().join("authority"), node.dir().join("tls"));
    let make = |days: &str| {
        let (ca, out) = (authority.to_str().unwrap(), tls.to_str().unwrap());
        let args = ["cert", "member", "node1", "--ca", ca, "--out", out, "--days", days, "--force"];
        let (exit, said) = pgfo(node, &args);
        assert_eq!(exit, 0, "{said}");
    };
    let reload = |words: &str| {
        let mark = node.log_mark();
        signal(node.daemon_pid().unwrap(), Signal::HUP);
        await_said(&cluster, node, mark, words);
    };
    let complaints = || node.status().unwrap().raw["complaints"].to_string();
    assert_eq!(complaints(), "[]");

    let first =
        ["node1.crt", "node1.key"].map(|name| (tls.join(name), std::fs::read(tls.join(name)).unwrap()));
    make("5");
    reload("the certificates were reloaded");
    // Days begin at midnight.
    assert!(complaints().contains("certificate expires in less than"), "{}", complaints());
    std::fs::write(tls.join("node1.crt"), "half").unwrap();
    reload("the certificates were not reloaded");
    assert!(complaints().contains("certificate expires in less than"), "{}", complaints());
    // Configuration management puts the earlier files back, which the other members would refuse.
    first.iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    let kept =
        || Some(complaints()).filter(|all| !all.contains("a key that was retired")).map_or(Ok(()), Err);
    cluster.wait_until("the fault about the files", within(40), kept).unwrap();
    let mark = node.log_mark();
    make("365");
    await_said(&cluster, node, mark, "the certificates were reloaded");
    assert!(!complaints().contains("certificate expires"), "{}", complaints());
    reload("the certificates were reloaded");
    let cleared = || Some(complaints()).filter(|left| left != "[]").map_or(Ok(()), Err);
    cluster.wait_until("the end of all faults", within(20), cleared).unwrap();
    finish(cluster);
}
