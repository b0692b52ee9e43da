//! HAProxy and psql find the primary before and after the failover.

use super::Failover;
use crate::support::{self, within};
use pgfo_lab::testbed::proxies::{self, await_members};
use pgfo_lab::testbed::{Cluster, Node, Service, Session, application};
use std::time::Duration;

const QUERY_MAX: Duration = Duration::from_secs(30);

pub(super) fn watch<'a>(cluster: &'a Cluster, failover: Failover<'a>) {
    let old = failover.old;
    let (printed, read_only) = proxies::haproxy(cluster, old).unwrap();
    let (stock, stock_port) = as_for_patroni(cluster);
    await_members(&printed.service, read_only, &["node2", "node3"], within(10)).unwrap();
    await_members(&stock, stock_port, &[old.name()], within(10)).unwrap();
    let mut session =
        Session::open("HAProxy", &application::conninfo("127.0.0.1", printed.port), QUERY_MAX).unwrap();
    session.query("CREATE TEMPORARY TABLE routed ()", QUERY_MAX).unwrap();
    let strings = ["libpq", "uri"].map(|format| connection_string(cluster.node("node3"), format));
    assert_eq!(strings.each_ref().map(|string| psql(cluster, string)), [old.name(); 2]);

    let new = failover.happen();

    assert!(session.query("SELECT 1", QUERY_MAX).is_err());
    assert_eq!(strings.each_ref().map(|string| psql(cluster, string)), [new.name(); 2]);
    await_members(&printed.service, printed.port, &[new.name()], within(5)).unwrap();
    await_members(&stock, stock_port, &[new.name()], within(15)).unwrap();
}

/// Starts HAProxy with the checks of Patroni's example: OPTIONS on `/`, every 3 s.
fn as_for_patroni(cluster: &Cluster) -> (Service, u16) {
    let port = cluster.sandbox().port().unwrap();
    let mut text = format!(
        "defaults\n mode tcp\n retries 2\n timeout client 30m\n timeout server 30m\n timeout connect 4s\n timeout check 5s\n\
         listen primary\n bind 127.0.0.1:{port}\n option httpchk\n http-check expect status 200\n\
         default-server inter 3s fall 3 rise 2 on-marked-down shutdown-sessions\n"
    );
    for node in cluster.data_nodes() {
        let (name, postgres, http) = (node.name(), node.postgres_port().unwrap(), node.http_port());
        text += &format!(" server {name} 127.0.0.1:{postgres} maxconn 100 check port {http}\n");
    }
    (proxies::haproxy_with(cluster.sandbox(), "haproxy-stock", &text).unwrap(), port)
}

fn connection_string(node: &Node, format: &str) -> String {
    let config = node.config_file().to_string_lossy().into_owned();
    let (code, said) = support::pgfo(node, &["status", "--config", &config, "--connection-string", format]);
    assert_eq!(code, 0, "{said}");
    said.trim().to_owned()
}

/// Returns the member that psql reaches.
fn psql(cluster: &Cluster, connection_string: &str) -> String {
    let said = cluster.sandbox().run(None, "psql", |psql| {
        psql.args(["-XAt", "-c", "SHOW cluster_name", connection_string]);
        psql.envs([("PGUSER", "postgres"), ("PGDATABASE", "postgres")]);
    });
    said.unwrap().trim().to_owned()
}
