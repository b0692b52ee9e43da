//! Zones and a second site, with the commands of `docs/locations.md`.

use crate::histories::{eventually, status_has};
use crate::support::delay::Delay;
use crate::support::watch::never_two_primaries;
use crate::support::{self, expect, finish, healthy, within};
use crate::wal_store::await_status;
use pgfo_api::status::State;
use pgfo_events::rejoin::{Method, News, Plan};
use pgfo_events::{Event, Observation, Record};
use pgfo_lab::testbed::{Cluster, Node};
use pgfo_operations::client::{self, request::submit};
use pgfo_system::control::Command;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const SITES: &[&str] = &["a", "a", "b", "b", "a", "b"];
const STRICT: &str = "[replication]\nmode = \"quorum\"\npolicy = \"strict\"\n";
const REWINDS: &str = "[rejoin]\nmode = \"rewind\"\n";

/// Runs a command that the guide shows.
#[track_caller]
fn follow(node: &Node, line: &str) -> String {
    assert!(include_str!("../../docs/locations.md").contains(&format!("\npgfo {line}\n")), "{line}");
    let yes = if line.starts_with("location") { "--yes" } else { "" };
    let text = expect(node, &format!("{line} {yes}"), 0);
    println!("$ pgfo {line}\n{text}");
    text
}

/// Starts two data members and a WAL witness in each site. The site `b` is passive.
fn two_sites(toml: &str) -> (Cluster, Delay) {
    let builder =
        support::cluster_with_daemons().data(4).witness(2).wal_store("").locations(SITES).networks();
    let cluster =
        healthy(builder.as_installed().small_wal_segments().setting("wal_keep_size = 64MB").toml(toml));
    follow(cluster.node("node1"), "location passive b");
    let delay = Delay::between(&cluster, SITES, 30);
    cluster.wait_healthy(within(30)).unwrap();
    (cluster, delay)
}

fn site<'c>(cluster: &'c Cluster, name: &'c str) -> impl Iterator<Item = &'c Node> {
    cluster.nodes().iter().zip(SITES).filter(move |(_, it)| **it == name).map(|(node, _)| node)
}

fn connect_sites(cluster: &Cluster, is_connected: bool) {
    let set = if is_connected { Cluster::restore_link } else { Cluster::cut };
    for one in site(cluster, "a") {
        site(cluster, "b").for_each(|other| set(cluster, one.name(), other.name()).unwrap());
    }
}

/// Lets the site `a` commit a table that `b` never receives, and takes over in `b`.
fn lose_site(cluster: &Cluster) -> &Node {
    let primary = cluster.wait_primary(None, within(20)).unwrap();
    connect_sites(cluster, false);
    primary.query("CREATE TABLE only_in_a AS SELECT generate_series(1, 7)").unwrap();
    site(cluster, "a").for_each(|node| node.freeze_node().unwrap());
    site(cluster, "a").for_each(|node| node.power_off().unwrap());
    let survivor = cluster.node("node4");
    await_status(cluster, survivor, "if their location is lost", true);
    assert!(expect(survivor, "location takeover b --dry-run", 0).contains("even if they were acknowledged"));
    assert!(cluster.writable_nodes().is_empty());
    follow(survivor, "location takeover b");
    let standby = site(cluster, "b").find(|it| it.is_in_recovery().unwrap()).unwrap();
    let received = standby.query_one("SELECT received_tli FROM pg_stat_wal_receiver").unwrap();
    let primary = cluster.wait_primary(None, within(20)).unwrap();
    let timeline = "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int";
    assert_eq!(received, primary.query_one(timeline).unwrap(), "the takeover did not wait for its standby");
    primary
}

fn boot(node: &Node) {
    node.power_on().unwrap();
    node.start_services().unwrap();
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn the_guide_leads_through_a_swap_a_takeover_the_return_and_the_failback() {
    let (cluster, _delay) = two_sites(STRICT);
    let (first, client) = (cluster.node("node1"), support::writing(&cluster));
    let moves = |line: &str| {
        let begun = Instant::now();
        let text = follow(first, line);
        client.wait_acks(20, within(20)).unwrap();
        println!("{line}: {:?}", client.outage(begun));
        assert_eq!(client.lost(cluster.wait_primary(None, within(20)).unwrap()).unwrap(), []);
        text
    };
    never_two_primaries(&cluster, || {
        moves("location swap b");
        cluster.wait_quorum(2, within(30)).unwrap();
        assert!(moves("switchover --to node1").contains("pgfo location swap a"));
        await_status(&cluster, first, "votes-elsewhere", true);
        moves("location swap a");
        cluster.wait_quorum(2, within(30)).unwrap();

        let taken = lose_site(&cluster);
        client.wait_acks(20, within(20)).unwrap();
        client.settle(taken).unwrap();
        taken.power_off().unwrap();
        let primary = cluster.wait_primary(Some(taken.name()), within(30)).unwrap();
        client.wait_acks(20, within(20)).unwrap();
        boot(taken);

        connect_sites(&cluster, true);
        site(&cluster, "a").for_each(boot);
        await_status(&cluster, primary, "not-heard", false);
        let report = follow(primary, "location rejoin a");
        assert!(report.contains("commits are lost"), "{report}");
        expect(primary, "location rejoin b --yes", 0);
        expect(primary, "acknowledge", 0);
        await_status(&cluster, primary, "has set aside WAL", true);
        std::fs::remove_dir_all(cluster.node("witness1").dir().join("log/wal/set-aside")).unwrap();
        moves("location swap a");
        await_status(&cluster, first, "\"health\":\"healthy\"", true);
    });
    drop(client);
    support::assert_same_contents(&cluster);
    finish(&cluster);
    for name in ["node1", "node2"] {
        let plans = rejoin_plans(&cluster, name);
        assert!(plans.iter().all(|plan| plan.method != Method::BaseBackup), "{plans:?}");
        let mut tables = plans.iter().flat_map(|plan| &plan.loss).flat_map(|loss| &loss.tables);
        assert!(tables.any(|table| table.name.contains("only_in_a")), "{plans:?}");
    }
}

fn rejoin_plans(cluster: &Cluster, name: &str) -> Vec<Plan> {
    let plan = |record: Record| {
        let Event::Observed(Observation::RejoinReported(report)) = record.event else { return None };
        if let News::Plan(plan) = &report.news { Some(Plan::clone(plan)) } else { None }
    };
    support::history::records(cluster, name).into_iter().filter_map(plan).collect()
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_site_that_returns_behind_a_broken_link_serves_until_its_first_contact() {
    let (cluster, _delay) = two_sites("");
    let primary = lose_site(&cluster);
    let mut session = primary.session().unwrap();
    site(&cluster, "a").for_each(boot);
    let other = || cluster.writable_nodes().into_iter().find(|it| it.name() != primary.name());
    let stale = cluster.wait_until("a primary in a", within(30), || other().ok_or_else(String::new)).unwrap();
    stale.query("CREATE TABLE split_brain AS SELECT 1").unwrap();
    connect_sites(&cluster, true);
    cluster
        .wait_until("its fence", within(20), || other().map_or(Ok(()), |it| Err(it.name().to_owned())))
        .unwrap();
    await_status(&cluster, primary, "not-heard", false);
    assert!(follow(primary, "location rejoin a").contains("split_brain"));
    session.query("CREATE TABLE undisturbed ()", support::LONG_ENOUGH).unwrap();
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

/// Takes over in `b` behind a broken link while `a` keeps running, and lets each site commit a table.
fn split_sites(cluster: &Cluster) {
    let survivor = cluster.node("node3");
    await_status(cluster, survivor, "if their location is lost", true);
    follow(survivor, "location takeover b");
    for name in ["a", "b"] {
        let primary = site(cluster, name).find(|it| it.is_in_recovery().is_ok_and(|is| !is)).unwrap();
        primary.query(&format!("CREATE TABLE only_in_{name} AS SELECT 1")).unwrap();
    }
}

/// Rejoins `b` as the guide says, and checks that all members have the commits of `a`.
fn return_to_a(cluster: &Cluster) {
    let first = cluster.node("node1");
    for name in ["node3", "node4"] {
        eventually(cluster, "its divergence", || {
            support::member_status(first, name).is_ok_and(|it| it["diverged"] == true)
        });
    }
    let report = follow(first, "location rejoin b");
    assert!(report.contains("only_in_b") && report.contains("commits of location b"), "{report}");
    expect(first, "acknowledge", 0);
    for witness in cluster.nodes().iter().filter(|it| it.is_witness()) {
        pgfo_system::os::if_there(std::fs::remove_dir_all(witness.dir().join("log/wal/set-aside"))).unwrap();
    }
    await_status(cluster, first, "\"health\":\"healthy\"", true);
    cluster.data_nodes().for_each(|node| drop(node.query("TABLE only_in_a").unwrap()));
}

#[test]
fn a_drill_leaves_the_sessions_of_the_active_site_alone() {
    let (cluster, _delay) = two_sites(STRICT);
    let first = cluster.node("node1");
    let mut session = first.session().unwrap();
    assert!(expect(first, "location abandon b --yes", 5).contains("cut the link first"));
    connect_sites(&cluster, false);
    await_status(&cluster, first, "not-heard", true);
    follow(first, "location abandon b");
    split_sites(&cluster);
    connect_sites(&cluster, true);
    return_to_a(&cluster);
    session.query("CREATE TABLE undisturbed ()", support::LONG_ENOUGH).unwrap();
    follow(first, "location swap b");
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_false_alarm_is_abandoned_after_it_has_fenced_the_primary() {
    for toml in [STRICT, REWINDS] {
        let (cluster, _delay) = two_sites(toml);
        let first = cluster.node("node1");
        connect_sites(&cluster, false);
        split_sites(&cluster);
        connect_sites(&cluster, true);
        await_status(&cluster, first, "`pgfo location abandon b` on node1", true);
        await_status(&cluster, first, "while a takeover separated it", true);
        assert!(follow(first, "location abandon b").contains("gives up ALL"));
        return_to_a(&cluster);
        support::assert_same_contents(&cluster);
        finish(&cluster);
    }
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn another_host_finishes_a_takeover_whose_host_is_lost() {
    for step in ["applied the new member list", "runs for election", "was promoted"] {
        let (cluster, _delay) = two_sites(STRICT);
        let [first, lost, other] = ["node1", "node3", "node4"].map(|name| cluster.node(name));
        first.query("CREATE TABLE replicated AS SELECT 1").unwrap();
        eventually(&cluster, "the table", || {
            [lost, other].iter().all(|it| it.query("TABLE replicated").is_ok())
        });
        site(&cluster, "a").for_each(|node| node.freeze_node().unwrap());
        site(&cluster, "a").for_each(|node| node.power_off().unwrap());
        await_status(&cluster, lost, "if their location is lost", true);
        let take_over = |node: &Node| {
            let config = node.config_file();
            support::pgfo(
                node,
                &["location", "takeover", "b", "--yes", "--timeout", "20s", "-c", config.to_str().unwrap()],
            )
        };
        never_two_primaries(&cluster, || {
            let since = lost.log_mark();
            std::thread::scope(|scope| {
                scope.spawn(|| take_over(lost));
                support::await_said(&cluster, lost, since, step);
                lost.power_off().unwrap();
            });
            eventually(&cluster, "the silence of node3", || {
                support::member_status(other, "node3")
                    .is_ok_and(|it| it["state"] == json!(State::NoHeartbeat))
            });
            let (code, text) = take_over(other);
            // Once the promotion was announced, the takeover is complete, and this is the loss of a primary.
            // On a busy machine, the power may fail only that late after an election has begun.
            if code == 5 && step != "applied the new member list" {
                assert!(text.contains("`pgfo adopt node4`"), "{text}");
                // A failover needs no operator if the new primary had a synchronous standby already.
                eventually(&cluster, "a failover or the advice", || {
                    status_has(other, "--accept-data-loss") || other.is_in_recovery().is_ok_and(|is| !is)
                });
                expect(other, "adopt node4 --accept-data-loss --yes", 0);
            } else {
                assert!(code <= 1, "{step}: {code}: {text}");
            }
            other.query("INSERT INTO replicated VALUES (2)").unwrap();
            boot(lost);
            eventually(&cluster, "its standby", || lost.is_in_recovery().is_ok_and(|is| is));
            assert_eq!(other.query_one("SELECT sum(x) FROM replicated t (x)").unwrap(), "3");
        });
    }
}

/// Interrupts a swap when the successor's daemon logs each step, and repeats the command.
fn interrupt_swaps(toml: &str, loses_host: bool) {
    let (cluster, _delay) = two_sites(toml);
    let client = support::writing(&cluster);
    for step in
        ["the previous voters also count", "is about to switch over", "runs for election", "was promoted"]
    {
        let old = cluster.wait_primary(None, within(20)).unwrap();
        let to = if site(&cluster, "a").any(|it| it.name() == old.name()) { "b" } else { "a" };
        let new = site(&cluster, to).next().unwrap();
        let (since, config) = (new.log_mark(), old.config_file());
        let swap = ["location", "swap", to, "--timeout", "5s", "--config", config.to_str().unwrap()];
        let is_interrupted = AtomicBool::new(false);
        std::thread::scope(|scope| {
            // The short timeout can expire before the step on a busy machine. The exit code 6 then asks for a repetition.
            scope.spawn(|| {
                (0..3).all(|_| {
                    let (code, text) = support::pgfo(old, &swap);
                    println!("{step}: {code}: {text}");
                    code == 6 && !is_interrupted.load(Ordering::SeqCst)
                })
            });
            support::await_said(&cluster, new, since, step);
            is_interrupted.store(true, Ordering::SeqCst);
            if loses_host { new.power_off().unwrap() } else { connect_sites(&cluster, false) }
        });
        await_status(&cluster, old, "not-heard", true);
        if loses_host {
            boot(new)
        } else {
            connect_sites(&cluster, true)
        }
        client.wait_acks(20, within(30)).unwrap();
        cluster
            .wait_streaming(
                cluster.wait_primary(None, within(20)).unwrap(),
                if toml == REWINDS { 3 } else { 5 },
                within(30),
            )
            .unwrap();
        follow(old, &format!("location swap {to}"));
        assert_eq!(client.lost(cluster.wait_primary(None, within(20)).unwrap()).unwrap(), [], "{step}");
        cluster.wait_healthy(within(30)).unwrap();
    }
    drop(client);
    support::assert_same_contents(&cluster);
    finish(&cluster);
    assert!(
        cluster
            .data_nodes()
            .flat_map(|it| rejoin_plans(&cluster, it.name()))
            .all(|it| it.method != Method::BaseBackup)
    );
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn an_asynchronous_swap_survives_a_broken_link_at_each_step() {
    interrupt_swaps(REWINDS, false);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_strict_swap_survives_a_broken_link_and_a_lost_successor_at_each_step() {
    [false, true].into_iter().for_each(|loses_host| interrupt_swaps(STRICT, loses_host));
}

/// Leaves the state of a takeover or a swap that was interrupted after it had made a location passive.
fn move_votes_only(cluster: &Cluster, node: &Node, passive: &str, takes_over: bool) {
    let config = client::load_file(&node.config_file()).unwrap();
    let (locations, edition) = (vec![passive.to_owned()], client::members(&config).unwrap().edition);
    let command = Command::SetPassive { locations, edition, takes_over, abandons: false, dry_run: false };
    let submitted =
        || submit::<Value>(&config, command.clone(), Duration::from_secs(60)).map_err(|it| it.why);
    let (_, moved) = cluster.wait_until("the votes to move", within(30), submitted).unwrap();
    moved.outcome::<Value>().map_err(|it| it.why).unwrap();
}

#[test]
fn a_takeover_needs_a_confirmation_for_an_unreachable_primary_in_its_own_location() {
    let cluster = healthy(support::quick_cluster().data(4).locations(&["b", "b", "b", "a"]));
    let [first, own, voter] = ["node1", "node2", "node4"].map(|name| cluster.node(name));
    move_votes_only(&cluster, first, "b", false);
    await_status(&cluster, own, "is in the passive location b", true);
    [first, voter].iter().for_each(|node| node.kill_node().unwrap());
    await_status(&cluster, own, "if their location is lost", true);
    let refusal = expect(own, "location takeover b --yes", 5);
    assert!(refusal.contains("the last primary node1 is unreachable"), "{refusal}");
    assert!(cluster.writable_nodes().is_empty());
    // The exit code 1 says that node1 does not take part.
    expect(own, "location takeover b --yes --timeout 30s --paused-primary-is-gone", 1);
    cluster.wait_primary(Some("node1"), within(20)).unwrap().query("CREATE TABLE marks ()").unwrap();
    finish(&cluster);
}

/// O6: the new primary is paused, so no lease ends its writes.
#[test]
fn a_takeover_does_not_replace_a_primary_that_was_elected_during_its_prompt() {
    let builder = support::quick_cluster().data(4).locations(&["a", "b", "b", "b"]).networks();
    let cluster = healthy(builder.toml("[failover]\nmode = 'manual'"));
    let [first, elected, standby, own] = ["node1", "node2", "node3", "node4"].map(|name| cluster.node(name));
    follow(first, "location passive b");
    first.kill_node().unwrap();
    await_status(&cluster, own, "if their location is lost", true);

    move_votes_only(&cluster, own, "a", true);

    let line = format!(
        "{} location takeover b --timeout 15s -c {}",
        env!("CARGO_BIN_EXE_pgfo"),
        own.config_file().display()
    );
    let mut script = std::process::Command::new("script");
    script.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut takeover = script.spawn().unwrap();
    let mut said = BufReader::new(takeover.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(said.any(|line| line.contains("although it may lack the latest commits")));

    expect(elected, "adopt node2 --accept-data-loss", 0);
    support::wait_followed(&cluster, elected, &["node3", "node4"], within(30));
    elected.stop_daemon().unwrap();
    let marks = [standby, own].map(|node| (node, node.log_mark()));
    cluster.isolate("node2").unwrap();
    for (node, mark) in marks {
        support::await_said(&cluster, node, mark, &format!("{} reports node2 as unreachable", node.name()));
    }
    writeln!(takeover.stdin.as_mut().unwrap(), "y").unwrap();
    let text: String = said.collect();
    assert_eq!(takeover.wait().unwrap().code(), Some(6), "{text}");
    assert!(text.contains("node2 is the primary of term"), "{text}");
    assert!(standby.is_in_recovery().unwrap() && own.is_in_recovery().unwrap());
    finish(&cluster);
}

#[test]
fn a_passive_location_becomes_active_only_on_request() {
    let builder = support::quick_cluster().data(2).witness(1).locations(&["a", "b", "a"]);
    let cluster = healthy(builder.setting("wal_keep_size = 64MB"));
    let [first, second, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    assert!(expect(first, "location passive a --yes", 5).contains("pgfo location swap"));
    assert!(expect(first, "location passive b", 2).contains("--yes"));
    follow(first, "location passive b");
    await_status(&cluster, first, "all are passive", true);
    assert!(expect(second, "location takeover b --yes", 5).contains("pgfo location swap"));
    [first, witness].iter().for_each(|node| node.kill_node().unwrap());
    await_status(&cluster, second, "if their location is lost", true);
    follow(second, "location takeover b");
    second.query("CREATE TABLE marks ()").unwrap();
    witness.start_daemon().unwrap();
    support::boot(first);
    await_status(&cluster, second, "not-heard", false);
    follow(second, "location rejoin a");
    follow(second, "location swap a");
    first.query("INSERT INTO marks DEFAULT VALUES").unwrap();
    let listed: Value = serde_json::from_str(&expect(first, "location swap a --json", 0)).unwrap();
    assert!(listed["locations"][0]["votes"] == 2 && listed["locations"][1]["passive"] == true, "{listed}");
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

#[test]
fn commits_wait_for_another_location_or_report_that_they_do_not() {
    let toml = format!("{STRICT}confirm = \"other-location\"");
    let cluster = healthy(
        support::quick_cluster().data(2).witness(1).wal_store("").locations(&["a", "a", "b"]).toml(&toml),
    );
    let (first, witness) = (cluster.node("node1"), cluster.node("witness1"));
    let names = || first.query_one("SHOW synchronous_standby_names").unwrap();
    cluster.wait_quorum(1, within(20)).unwrap();
    assert!(names().contains("witness1") && !names().contains("node2"), "{}", names());
    witness.kill_node().unwrap();
    assert!(first.session().unwrap().query("CREATE TABLE waits ()", support::LONG_ENOUGH).is_err());
    support::pgfo(
        first,
        &[
            "replication",
            "quorum",
            "--policy",
            "available",
            "--config",
            first.config_file().to_str().unwrap(),
        ],
    );
    first.query("CREATE TABLE marks ()").unwrap();
    await_status(&cluster, first, "replication.confirm", true);
    witness.start_daemon().unwrap();
    cluster.wait_quorum(1, within(30)).unwrap();
    assert!(!names().contains("node2"), "{}", names());
    finish(&cluster);
}
