//! Starts a real HAProxy or PgBouncer in front of a cluster, on the loopback interface or on the client host of a
//! [`super::vip::VipNetwork`].

use super::application::conninfo;
use super::cluster::Cluster;
use super::error::{DemoError, Result};
use super::node::Node;
use super::processes::Signal;
use super::sandbox::Sandbox;
use super::service::{Service, find_program};
use super::session::Session;
use super::wait::Deadline;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

/// The timeout for a proxy to start, and for the primary's daemon to find it.
const READY_WITHIN_SECS: u64 = 60;
/// The timeout of a command or a query.
const STEP_WITHIN: Duration = Duration::from_secs(30);

/// A running proxy.
#[derive(Debug)]
pub struct Proxy {
    /// The port that leads to the primary.
    pub port: u16,
    pub service: Service,
}

/// Starts a PgBouncer that points to `primary`, adds it to every member's configuration, and waits until the primary manages it.
pub fn pgbouncer(cluster: &Cluster, primary: &Node) -> Result<Proxy> {
    let sandbox = cluster.sandbox();
    let (dir, port) = (sandbox.directory("pgbouncer")?, sandbox.port()?);
    let (at, host) =
        (dir.display(), if cluster.has_networks() { super::vip::CLIENT_ADDRESS } else { "127.0.0.1" });
    sandbox.write(&dir.join("users"), "\"pgfo\" \"\"\n\"postgres\" \"\"\n")?;
    for member in cluster.data_nodes() {
        let text = format!(
            "[pgbouncer]\nlisten_addr = {host}\nlisten_port = {port}\nunix_socket_dir =\nauth_type = trust\n\
             auth_file = {at}/users\nadmin_users = pgfo\npool_mode = transaction\n\
             [databases]\npostgres = host={} port={}\n",
            member.place.address,
            member.postgres_port()?
        );
        sandbox.write(&dir.join(format!("{}.ini", member.name())), &text)?;
    }
    let mut command = sandbox.command(None, &find_program("pgbouncer")?);
    let service = Service::start(command.arg(dir.join(format!("{}.ini", primary.name()))), &dir)?;
    let section = format!(
        "\n[[pooler]]\naddress = \"{host}:{port}\"\nconninfo = \"user=pgfo\"\nconfig_file = \"{at}/%a.ini\"\n"
    );
    for node in cluster.nodes() {
        let path = node.config_file();
        let text = pgfo_system::limited::read_to_string(&path).map_err(DemoError::io("read", &path))?;
        sandbox.write(&path, &(text + &section))?;
        node.signal_daemon(Signal::HUP)?;
    }
    service.wait_until("the primary to manage PgBouncer", Deadline::secs(READY_WITHIN_SECS), || {
        let poolers = &primary.status().map_err(|why| why.to_string())?.raw["poolers"];
        if poolers[0]["state"] == "leads here" { Ok(()) } else { Err(poolers.to_string()) }
    })?;
    Ok(Proxy { port, service })
}

/// Starts HAProxy with the configuration that `pgfo haproxy` prints, and waits until it leads to `primary`. Also returns the
/// read-only port.
pub fn haproxy(cluster: &Cluster, primary: &Node) -> Result<(Proxy, u16)> {
    let (port, read_only) = (cluster.sandbox().port()?, cluster.sandbox().port()?);
    let config = format!("--config={}", primary.config_file().display());
    let ports = [format!("--read-write-port={port}"), format!("--read-only-port={read_only}")];
    let printed =
        primary.pgfo(&["haproxy", &config, "--bind=127.0.0.1", &ports[0], &ports[1]], STEP_WITHIN)?;
    if !printed.status.success() {
        let output = String::from_utf8_lossy(&printed.stderr).into_owned();
        return Err(DemoError::Program {
            program: "pgfo haproxy".to_owned(),
            status: printed.status,
            output,
        });
    }
    let service = haproxy_with(cluster.sandbox(), "haproxy", &String::from_utf8_lossy(&printed.stdout))?;
    await_members(&service, port, &[primary.name()], Deadline::secs(READY_WITHIN_SECS))?;
    Ok((Proxy { port, service }, read_only))
}

/// Starts HAProxy with `configuration`, which it stores in the sandbox's directory `name`.
pub fn haproxy_with(sandbox: &Sandbox, name: &str, configuration: &str) -> Result<Service> {
    let dir = sandbox.directory(name)?;
    // Only root can change the user and the group.
    let is_root = sandbox.user().is_other();
    let is_kept = |line: &&str| is_root || !matches!(line.split_whitespace().next(), Some("user" | "group"));
    let text: String = configuration.split_inclusive('\n').filter(is_kept).collect();
    let file = dir.join("haproxy.cfg");
    sandbox.write(&file, &text)?;
    Service::start(Command::new(find_program("haproxy")?).args(["-db", "-f"]).arg(file), &dir)
}

/// Waits until four simultaneous sessions through a proxy's port reach exactly these members, which must be sorted.
pub fn await_members(proxy: &Service, port: u16, members: &[&str], deadline: Deadline) -> Result<()> {
    let open = |_| -> Result<(Session, String)> {
        let mut session = Session::open("the proxy", &conninfo("127.0.0.1", port), STEP_WITHIN)?;
        let member =
            session.query("SHOW cluster_name", STEP_WITHIN)?.into_iter().flatten().flatten().collect();
        Ok((session, member))
    };
    proxy.wait_until(&format!("port {port} to lead to {members:?}"), deadline, || {
        let sessions: Vec<_> = (0..4).map(open).collect::<Result<_>>().map_err(|why| why.to_string())?;
        let reached: BTreeSet<&str> = sessions.iter().map(|(_, member)| member.as_str()).collect();
        if reached.iter().eq(members) { Ok(()) } else { Err(format!("it leads to {reached:?}")) }
    })
}
