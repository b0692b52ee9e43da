//! Shadow mode: the daemons monitor and vote while another tool manages the cluster, and change nothing.

use crate::support::repmgr::Repmgr;
use crate::support::{self, within};
use pgfo_lab::testbed::{Cluster, Node};

/// Waits until the daemons of `nodes` report `primary` as the primary.
fn agree(cluster: &Cluster, nodes: &[&Node], primary: &str) {
    let everybody = || {
        for node in nodes {
            let status = node.status().map_err(|e| e.to_string())?;
            if status.primary.as_deref() != Some(primary) {
                return Err(format!("{}: {:?}", node.name(), status.primary));
            }
        }
        Ok(())
    };
    cluster.wait_until(&format!("all to take {primary} for the primary"), within(60), everybody).unwrap();
}

fn explained(cluster: &Cluster) -> String {
    let logs: Vec<String> =
        cluster.nodes().iter().map(|node| format!("{}/log.shadow", node.dir().display())).collect();
    let arguments: Vec<&str> = ["explain"].into_iter().chain(logs.iter().map(String::as_str)).collect();
    let (code, page) = support::pgfo(cluster.node("node1"), &arguments);
    assert_eq!(code, 0, "{page}");
    page
}

#[test]
fn a_shadow_reports_what_it_would_have_done_and_does_nothing() {
    let cluster = support::quick_cluster().daemon_argument("--shadow").build().unwrap();
    let all: Vec<&Node> = cluster.data_nodes().collect();
    agree(&cluster, &all, "node1");
    // An active daemon would remove this setting. A shadow daemon leaves it.
    let one = cluster.node("node1");
    one.query("alter system set recovery_target_xid = '4000000000'").unwrap();
    one.stop_daemon().unwrap();
    one.start_daemon().unwrap();
    agree(&cluster, &all, "node1");
    let settings =
        || std::fs::read_to_string(one.data_directory().unwrap().join("postgresql.auto.conf")).unwrap();
    assert!(settings().contains("4000000000"));
    one.kill_postmaster().unwrap();
    let won = cluster.wait_until("a shadow to win the election", within(40), || {
        let won = |node: &&Node| {
            std::fs::read_to_string(node.daemon_log()).unwrap().contains("starts the promotion")
        };
        cluster.data_nodes().find(won).ok_or_else(|| "nobody".to_owned())
    });
    let won = won.unwrap();
    assert!(cluster.writable_nodes().is_empty(), "nobody promotes a standby, or starts a primary");
    assert!(settings().contains("4000000000"));
    let (code, text) = support::pgfo(won, &["switchover", "--config", &won.config_file().to_string_lossy()]);
    assert!(code != 0 && text.contains("runs in shadow mode and makes no changes"), "{code}: {text}");

    // The operator promotes the other standby, and points the remaining standby at it.
    let other = cluster.data_nodes().find(|node| ![one.name(), won.name()].contains(&node.name())).unwrap();
    other.query_one("select pg_promote()").unwrap();
    let port = other.postgres_port().unwrap();
    let conninfo = format!("host=127.0.0.1 port={port} user=pgfo application_name={}", won.name());
    won.query(&format!("alter system set primary_conninfo = '{conninfo}'")).unwrap();
    won.query_one("select pg_reload_conf()").unwrap();
    agree(&cluster, &[won, other], other.name());
    let page = explained(&cluster);
    assert!(page.contains(&format!("It would have promoted {} ", won.name())), "{page}");
    assert!(page.contains(&format!("; {} was seen as the primary ", other.name())), "{page}");
}

#[test]
fn shadows_watch_a_repmgr_and_take_over_from_it_and_go_back() {
    let cluster = support::quick_cluster().daemon_argument("--shadow");
    let cluster = cluster.setting("shared_preload_libraries = 'repmgr'").build().unwrap();
    let all: Vec<&Node> = cluster.data_nodes().collect();
    let repmgr = Repmgr::start(&cluster);
    agree(&cluster, &all, "node1");
    let one = cluster.node("node1");
    one.kill_postmaster().unwrap();
    let new = cluster.wait_primary(Some("node1"), within(60)).unwrap();
    let standby = cluster.data_nodes().find(|node| ![one.name(), new.name()].contains(&node.name())).unwrap();
    support::wait_followed(&cluster, new, &[standby.name()], within(60));
    agree(&cluster, &all, new.name());
    let page = explained(&cluster);
    assert!(page.contains("pgfo changed nothing. It would have promoted "), "{page}");
    println!("{}", page.lines().find(|line| line.contains("would have promoted")).unwrap());

    // No daemon takes action until the last one has left shadow mode.
    drop(repmgr);
    let acting = |node: &Node| {
        node.stop_daemon().unwrap();
        node.start_daemon_with(&[]).unwrap();
    };
    acting(new);
    let alone = || {
        let status = new.status().map_err(|e| e.to_string())?;
        let text = status.raw.to_string();
        if text.contains("only one of the two members runs in shadow mode") { Ok(status) } else { Err(text) }
    };
    let status = cluster.wait_until("the first to say why it is alone", within(40), alone).unwrap();
    assert_eq!(status.primary, None);
    acting(standby);
    acting(one);
    // One PostgreSQL instance is down, so the members cannot all determine the primary themselves.
    let config = new.config_file().to_string_lossy().into_owned();
    let named = || match support::pgfo(new, &["adopt", new.name(), "--config", &config]) {
        (0, _) => Ok(()),
        (code, text) => Err(format!("{code}: {text}")),
    };
    cluster.wait_until("the primary to be named", within(20), named).unwrap();
    agree(&cluster, &all, new.name());
    new.kill_postmaster().unwrap();
    let last = cluster.wait_primary(Some(new.name()), within(60)).unwrap();

    // During a pause, the primary needs no votes, so the members can return to shadow mode in any order.
    let config = last.config_file().to_string_lossy().into_owned();
    let (code, text) = support::pgfo(last, &["pause", "--for", "10m", "--config", &config]);
    assert_eq!(code, 0, "{text}");
    let postmaster = last.query_one("select pg_postmaster_start_time()::text").unwrap();

    for node in cluster.data_nodes() {
        node.stop_daemon().unwrap();
        node.start_daemon().unwrap();
    }
    agree(&cluster, &all, last.name());
    assert_eq!(last.query_one("select pg_postmaster_start_time()::text").unwrap(), postmaster);
    assert_eq!(last.status().unwrap().raw["mode"], "shadow");
}
