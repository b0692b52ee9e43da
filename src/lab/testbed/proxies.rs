//! Starts a real HAProxy or PgBouncer in front of a cluster on the loopback interface.

use super::cluster::Cluster;
use super::error::{DemoError, Result};
use super::node::Node;
use super::processes::Signal;
use super::service::{Service, find_program};
use super::wait::Deadline;
use std::process::Command;

/// The timeout for a proxy to start, and for the primary's daemon to find it.
const READY_WITHIN_SECS: u64 = 60;

/// A running proxy.
#[derive(Debug)]
pub struct Proxy {
    /// The loopback port that leads to the primary.
    pub port: u16,
    pub service: Service,
}

/// Starts a PgBouncer that points to `primary`, adds it to every member's configuration, and waits until the primary manages it.
pub fn pgbouncer(cluster: &Cluster, primary: &Node) -> Result<Proxy> {
    let sandbox = cluster.sandbox();
    let (dir, port) = (sandbox.directory("pgbouncer")?, sandbox.port()?);
    let at = dir.display();
    sandbox.write(&dir.join("users"), "\"pgfo\" \"\"\n\"postgres\" \"\"\n")?;
    for member in cluster.data_nodes() {
        let text = format!(
            "[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = trust\n\
             auth_file = {at}/users\nadmin_users = pgfo\npool_mode = transaction\n\
             [databases]\npostgres = host=127.0.0.1 port={}\n",
            member.postgres_port()?
        );
        sandbox.write(&dir.join(format!("{}.ini", member.name())), &text)?;
    }
    let mut command = sandbox.command(None, &find_program("pgbouncer")?);
    let service = Service::start(command.arg(dir.join(format!("{}.ini", primary.name()))), &dir)?;
    let section = format!(
        "\n[[pooler]]\naddress = \"127.0.0.1:{port}\"\nconninfo = \"user=pgfo\"\nconfig_file = \"{at}/%a.ini\"\n"
    );
    for node in cluster.nodes() {
        let path = node.config_file();
        let text = crate::limited::read_to_string(&path).map_err(DemoError::io("read", &path))?;
        sandbox.write(&path, &(text + &section))?;
        node.signal_daemon(Signal::HUP)?;
    }
    service.wait_until("the primary to manage PgBouncer", Deadline::secs(READY_WITHIN_SECS), || {
        let poolers = &primary.status().map_err(|why| why.to_string())?.raw["poolers"];
        if poolers[0]["state"] == "leads here" { Ok(()) } else { Err(poolers.to_string()) }
    })?;
    Ok(Proxy { port, service })
}

/// Starts HAProxy with `configuration`, which it stores in the sandbox's directory `name`.
pub fn haproxy_with(cluster: &Cluster, name: &str, configuration: &str) -> Result<Service> {
    let dir = cluster.sandbox().directory(name)?;
    // Only root can change the user and the group.
    let is_root = cluster.sandbox().user().is_other();
    let is_kept = |line: &&str| is_root || !matches!(line.split_whitespace().next(), Some("user" | "group"));
    let text: String = configuration.split_inclusive('\n').filter(is_kept).collect();
    cluster.sandbox().write(&dir.join("haproxy.cfg"), &text)?;
    Service::start(Command::new(find_program("haproxy")?).args(["-db", "-f", "haproxy.cfg"]), &dir)
}
