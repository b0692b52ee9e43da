//! The virtual address in network namespaces. The tests on hosts cover systemd.

use crate::support::http;
use pgfo_lab::testbed::vip::{CLIENT, VIP_V4, VIP_V6, VipNetwork};
use pgfo_lab::testbed::{Cluster, Deadline, SHARED_PORT, Session, application, takeover};
use pgfo_log::analysis::incidents::{Page, Why, gather, incidents};
use std::io::{ErrorKind, Read as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const ADDRESS: &str = "fd77::200";

#[test]
fn an_ipv6_address_moves_at_once_and_its_former_holder_refuses_clients() {
    let cluster = Cluster::builder().pgfo(env!("CARGO_BIN_EXE_pgfo")).vip(VIP_V6).http().build().unwrap();
    let network = VipNetwork::start(&cluster).unwrap();
    let ip = |host: &str, arguments: &str| network.ip(host, arguments).unwrap();
    let holds = |node: &str| !ip(node, &format!("address show to {ADDRESS}")).is_empty();
    let soon = || Deadline::secs(60);
    let old = cluster.node("node1");

    // Another host uses the address at first.
    ip(CLIENT, &format!("address add {ADDRESS}/64 dev {CLIENT} nodad"));
    // One standby is on a segment of its own.
    ip(CLIENT, "link set node3 nomaster");
    let config = old.config_file().display().to_string();
    let reported = |words: &str| {
        let status = old.pgfo(&["status", "--json", "--config", &config], Duration::from_secs(20)).unwrap();
        let status = String::from_utf8_lossy(&status.stdout).into_owned();
        if status.contains(words) && status.contains("vip-fails") { Ok(()) } else { Err(status) }
    };
    cluster.wait_until("the other holder to be reported", soon(), || reported("02:77:00:00:00:01")).unwrap();
    ip(CLIENT, &format!("address delete {ADDRESS}/64 dev {CLIENT}"));
    network.wait_held(old.name(), ADDRESS, soon()).unwrap();
    assert!(ip(old.name(), "route get fd77::250").contains("src fd77::130"));

    // A network manager removes the address.
    ip(old.name(), &format!("address delete {ADDRESS}/128 dev {CLIENT}"));
    network.wait_held(old.name(), ADDRESS, soon()).unwrap();

    // Without an advertisement, the client would keep the former holder's MAC address for much longer than this deadline.
    ip(
        CLIENT,
        &format!("ntable change name ndisc_cache dev {CLIENT} base_reachable 600000 delay_probe 600000"),
    );
    takeover::prepare(&cluster, old).unwrap();
    cluster
        .wait_until("the other segment to be reported", soon(), || reported("node3: no host answers"))
        .unwrap();
    ip(CLIENT, &format!("link set node3 master {CLIENT}"));
    cluster.wait_healthy(soon()).unwrap();
    let conninfos = [application::conninfo(ADDRESS, SHARED_PORT)];
    let seen =
        network.on_client(|| application::measure(old, &conninfos, 0, Duration::from_secs(30))).unwrap();
    println!("{seen:?}\n{}", network.output());
    let new = cluster.wait_primary(Some(old.name()), soon()).unwrap();
    let holders: Vec<&str> =
        cluster.data_nodes().map(|node| node.name()).filter(|node| holds(node)).collect();
    assert_eq!(holders, [new.name()]);
    // Nothing is known about the configuration of the member that is down.
    let status = new.pgfo(
        &["status", "--json", "--config", new.config_file().to_str().unwrap()],
        Duration::from_secs(20),
    );
    let status = String::from_utf8(status.unwrap().stdout).unwrap();
    assert!(status.contains("\"faults\"") && !status.contains("vip.address"), "{status}");
    let shown = || match http::page_state(old)["vip"].take() {
        vip if vip == serde_json::json!({ "address": ADDRESS, "holder": new.name() }) => Ok(()),
        vip => Err(vip.to_string()),
    };
    cluster.wait_until("the page to show the holder", soon(), shown).unwrap();

    // No member can take over, so the client keeps sending to a host that lacks the address.
    for other in cluster.data_nodes().filter(|node| node.name() != new.name()) {
        other.freeze_daemon().unwrap();
    }
    new.kill_postmaster().unwrap();
    let is_removed = || if holds(new.name()) { Err(network.output()) } else { Ok(()) };
    cluster.wait_until("the address to be removed", soon(), is_removed).unwrap();
    let server = SocketAddr::new(ADDRESS.parse().unwrap(), SHARED_PORT);
    let attempt =
        network.on_client(|| Ok(TcpStream::connect_timeout(&server, Duration::from_secs(3)))).unwrap();
    assert_eq!(attempt.unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

#[test]
fn the_next_holder_resets_the_idle_connections_to_a_lost_host() {
    for vip in [VIP_V4, VIP_V6] {
        let address = vip.split_once('/').unwrap().0;
        let builder = crate::support::cluster_with_daemons().data(2).witness(1).vip(vip);
        let cluster = builder.build().unwrap();
        let network = VipNetwork::start(&cluster).unwrap();
        let (old, new) = (cluster.node("node1"), cluster.node("node2"));
        cluster.wait_healthy(Deadline::secs(60)).unwrap();
        network.wait_held(old.name(), address, Deadline::secs(60)).unwrap();
        // These clients send nothing, and have no keepalives.
        let server = SocketAddr::new(address.parse().unwrap(), SHARED_PORT);
        let clients =
            network.on_client(|| Ok([(); 10].map(|()| TcpStream::connect(server).unwrap()))).unwrap();
        let is_listed = || {
            let listed = std::fs::read_to_string(new.dir().join("run/vip-clients")).unwrap_or_default();
            let has = |client: &TcpStream| listed.contains(&format!("{}\n", client.local_addr().unwrap()));
            if clients.iter().all(has) { Ok(()) } else { Err(listed) }
        };
        cluster.wait_until("the standby to know the clients", Deadline::secs(30), is_listed).unwrap();

        network.ip(CLIENT, "link set node1 nomaster").unwrap();
        cluster.cut_power(old).unwrap();
        for mut client in &clients {
            client.set_read_timeout(Some(Duration::from_secs(40))).unwrap();
            let ended = client.read(&mut [0]).map_err(|why| why.kind());
            assert_eq!(ended, Err(ErrorKind::ConnectionReset), "{}", network.output());
        }
    }
}

/// L14. The clients' network works throughout.
#[test]
fn sessions_outlast_a_suspension_and_are_reset_if_the_primary_does_not_resume() {
    use crate::support::{LONG_ENOUGH, cluster_with_daemons, within};
    for (vip, has_successor) in [(VIP_V4, false), (VIP_V6, true)] {
        let address = vip.split_once('/').unwrap().0;
        let cluster = cluster_with_daemons().data(2).witness(1).vip(vip).build().unwrap();
        let network = VipNetwork::start(&cluster).unwrap();
        let server = SocketAddr::new(address.parse().unwrap(), SHARED_PORT);
        let connect = || network.on_client(|| Ok(TcpStream::connect_timeout(&server, LONG_ENOUGH))).unwrap();
        let await_removal = || {
            crate::histories::eventually(&cluster, "the removal of the address", || {
                network.ip("node1", &format!("address show to {address}")).unwrap().is_empty()
            });
        };
        let members = ["node1", "node2"];
        cluster.wait_healthy(within(20)).unwrap();
        network.wait_held("node1", address, within(20)).unwrap();
        let conninfo = application::conninfo(address, SHARED_PORT);
        let mut session = network.on_client(|| Session::open("client", &conninfo, LONG_ENOUGH)).unwrap();
        session.query("BEGIN; CREATE TABLE kept ()", LONG_ENOUGH).unwrap();
        members.iter().for_each(|it| cluster.isolate(it).unwrap());
        await_removal();
        let commit = std::thread::spawn(move || session.query("COMMIT", LONG_ENOUGH));
        assert_eq!(connect().unwrap_err().kind(), ErrorKind::ConnectionRefused);
        // The standby stays away, so that it cannot win an election.
        cluster.restore_link("node1", cluster.nodes()[2].name()).unwrap();
        commit.join().unwrap().unwrap();
        cluster.reconnect("node2").unwrap();
        cluster.wait_healthy(within(20)).unwrap();

        // No other member learns of this client, which sends nothing.
        members.iter().for_each(|it| cluster.isolate(it).unwrap());
        let mut silent = connect().unwrap();
        await_removal();
        if has_successor {
            cluster.restore_link("node2", cluster.nodes()[2].name()).unwrap();
            network.wait_held("node2", address, within(20)).unwrap();
        } else {
            cluster.node("node1").kill_postmaster().unwrap();
        }
        silent.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let ended = silent.read(&mut [0]).map_err(|why| why.kind());
        assert_eq!(ended, Err(ErrorKind::ConnectionReset), "{}", network.output());
    }
}

/// G6. The members' own network works throughout.
#[test]
fn a_primary_whose_interface_fails_switches_over_to_a_standby_that_clients_can_reach() {
    let cluster = Cluster::builder().pgfo(env!("CARGO_BIN_EXE_pgfo")).vip(VIP_V4).build().unwrap();
    let network = VipNetwork::start(&cluster).unwrap();
    let ip = |host: &str, arguments: &str| network.ip(host, arguments).unwrap();
    let soon = || Deadline::secs(90);
    let observer = cluster.node("node2");
    let config = observer.config_file().display().to_string();
    let wait_status = |words: &str| {
        let reported = || {
            let status =
                observer.pgfo(&["status", "--json", "--config", &config], Duration::from_secs(20)).unwrap();
            let status = String::from_utf8_lossy(&status.stdout).into_owned();
            if status.contains(words) { Ok(()) } else { Err(status) }
        };
        cluster.wait_until(words, soon(), reported).unwrap();
    };
    let wait_served_by = |name: &str| {
        let (conninfo, within) = (application::conninfo("10.77.0.200", SHARED_PORT), Duration::from_secs(2));
        let sql = "SELECT current_setting('cluster_name') WHERE NOT pg_is_in_recovery()";
        let served =
            || match network.on_client(|| Session::open("client", &conninfo, within)?.query(sql, within)) {
                Ok(rows) if rows == [[Some(name.to_owned())]] => Ok(()),
                other => Err(format!("{other:?}\n{}", network.output())),
            };
        cluster.wait_until(&format!("{name} to serve the client"), soon(), served).unwrap();
    };
    cluster.wait_healthy(soon()).unwrap();
    wait_served_by("node1");

    // The preferred standby has no carrier, and the primary's link is down.
    ip(CLIENT, "link set node2 down");
    ip("node1", &format!("link set {CLIENT} down"));
    wait_served_by("node3");
    wait_status("node1 switched over, because the interface of its virtual address is down");

    // The new primary's interface disappears. Clients can reach no member until a standby's link is up again.
    ip("node3", &format!("link delete {CLIENT}"));
    wait_status("it does not switch over, because no standby can serve the address either");
    ip("node1", &format!("link set {CLIENT} up"));
    wait_served_by("node1");

    // The log of an uninvolved member is enough to name the cause.
    let logs = gather(&[observer.event_log()]).unwrap();
    let cause = Page::of(&logs, &incidents(&logs)[0], 1).cause.unwrap();
    assert_eq!(cause.kind, Why::InterfaceDown, "{}", cause.words);
    crate::support::finish(&cluster);
}

#[test]
fn each_site_has_its_own_address() {
    use crate::support::{cluster_with_daemons, expect, within};
    let cluster =
        cluster_with_daemons().data(2).witness(1).locations(&["a", "b", "a"]).vip(VIP_V4).build().unwrap();
    let network = VipNetwork::start(&cluster).unwrap();
    let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
    cluster.wait_healthy(within(20)).unwrap();
    expect(first, "location passive b --yes", 0);
    expect(first, "set vip.locations=b=10.99.0.201/24", 0);
    crate::wal_store::await_status(&cluster, first, "10.99.0.201", true);
    assert!(expect(first, "location swap b --yes", 5).contains("10.99.0.201"));
    expect(first, "set vip.locations=b=10.77.0.201/25", 0);
    crate::wal_store::await_status(&cluster, first, "\"check\":\"vip\"", false);
    assert!(expect(second, "status --connection-string", 0).contains("10.77.0.200,10.77.0.201"));
    assert!(
        expect(first, "location swap b --yes", 0)
            .contains("node2 answers at the virtual address 10.77.0.201")
    );
    network.wait_held("node2", "10.77.0.201", within(10)).unwrap();
    assert!(!network.ip("node1", "address").unwrap().contains("10.77.0.200"));
}
