//! The settings of docs/drivers.md bring real drivers to the next primary after the loss of a host.

use crate::support::{self, tools, within};
use pgfo_lab::testbed::vip::{CLIENT, VIP_V4, VipNetwork};
use pgfo_lab::testbed::watcher::Watcher;
use std::time::{Duration, SystemTime};

const GUIDE: &str = include_str!("../../docs/drivers.md");
const SOURCES: [&str; 5] = [
    include_str!("../drivers/client.py"),
    include_str!("../drivers/pool.py"),
    include_str!("../drivers/Client.java"),
    include_str!("../drivers/client.go"),
    include_str!("../drivers/client.js"),
];

#[test]
fn the_tested_clients_contain_every_example() {
    let lines: Vec<&str> = SOURCES.iter().flat_map(|source| source.lines()).map(str::trim).collect();
    let examples = GUIDE.split("```").skip(1).step_by(2).flat_map(|block| block.lines().skip(1));
    let untested: Vec<&str> = examples.map(str::trim).filter(|line| !lines.contains(line)).collect();
    assert_eq!(untested, [""; 0]);
}

#[test]
#[ignore = "needs the drivers: run `make test-drivers`"]
fn every_driver_finds_the_next_primary() {
    let cluster = support::cluster_with_daemons().data(2).witness(1).vip(VIP_V4).build().unwrap();
    let network = VipNetwork::start(&cluster).unwrap();
    let old = cluster.node("node1");
    cluster.wait_healthy(within(60)).unwrap();
    old.query(Watcher::TABLE).unwrap();
    let string = |format| {
        let arguments = ["status", "--connection-string", format, "--config"];
        let (_, text) =
            support::pgfo(old, &[&arguments[..], &[old.config_file().to_str().unwrap()]].concat());
        text.trim().replace("10.77.0.200:5432,", "")
    };
    let libpq = string("uri").replace("/?", "/postgres?user=postgres&");
    let jdbc = string("jdbc").replace("/?", "/postgres?user=postgres&socketTimeout=10&");
    let pgx = format!("{}&target_session_attrs=read-write", libpq.split('&').next().unwrap());
    let address = "postgresql://10.77.0.200/postgres?user=postgres";

    let dir = tools::cache().join("drivers").display().to_string();
    let jars =
        ["postgresql", "HikariCP", "slf4j-api"].map(|jar| format!("/usr/share/java/{jar}.jar")).join(":");
    let [python, pool] = ["client", "pool"].map(|name| format!("/usr/bin/python3 {dir}/{name}.py"));
    let (java, go) = (format!("java -cp {dir}:{jars} Client"), format!("{dir}/client"));
    let clients = [
        ("psycopg-hosts", &python, libpq.as_str()),
        ("psycopg-address", &python, address),
        ("psycopg-pool-hosts", &pool, &libpq),
        ("jdbc-hosts", &java, &jdbc),
        ("jdbc-address", &java, &format!("jdbc:{address}")),
        ("pgx-hosts", &go, &pgx),
        ("pgx-address", &go, address),
        ("node-address", &format!("node {dir}/client.js"), address),
    ];
    let start = |(name, program, string): &(&str, &String, &str)| {
        Watcher::start_program(&cluster, name, program, string, Duration::from_millis(100))
    };
    let watchers: Vec<Watcher> = network.on_client(|| clients.iter().map(start).collect()).unwrap();
    for watcher in &watchers {
        watcher.await_commit(|member| member == "node1", within(30)).unwrap();
    }
    let is_listed = || match std::fs::read_to_string(cluster.node("node2").dir().join("run/vip-clients")) {
        // HikariCP has two connections.
        Ok(listed) if listed.lines().count() >= 5 => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until("the standby to know the clients", within(30), is_listed).unwrap();

    network.ip(CLIENT, "link set node1 nomaster").unwrap();
    let lost_at = SystemTime::now();
    cluster.cut_power(old).unwrap();
    for ((name, ..), watcher) in clients.iter().zip(&watchers) {
        let back_at = watcher.await_commit(|member| member == "node2", within(15)).unwrap();
        println!("{name}: back after {:.1?}", back_at.duration_since(lost_at).unwrap());
    }
}
