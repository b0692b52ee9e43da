//! Steps and checks that several tests on hosts use.

use crate::hosts::Hosts;
use std::time::Duration;

pub(crate) const NODES: [&str; 3] = ["node1", "node2", "node3"];
pub(crate) const CONFIG: &str = "/etc/pgfo/pgfo.toml";
/// The time for a restart of PostgreSQL and the cluster's recovery, on a loaded machine.
pub(crate) const HEALTHY_WITHIN: Duration = Duration::from_secs(240);

/// Copies an invitation to its host.
pub(crate) fn carry(hosts: &Hosts, from: &str, to: &str) {
    let text = hosts.run(from, &format!("cat {to}.invite"));
    hosts.run(to, &format!("cat > {to}.invite <<'END'\n{text}\nEND"));
}

/// Invites a host, and joins it to the cluster with these options.
pub(crate) fn invite(hosts: &Hosts, host: &str, options: &str) {
    let address = host.replace("node", "10.0.0.");
    hosts.run("node1", &format!("pgfo invite {host} --address {address} > {host}.invite"));
    carry(hosts, "node1", host);
    hosts.run(host, &format!("pgfo join {host}.invite {options}"));
}

pub(crate) fn await_healthy(hosts: &Hosts, after: &str) {
    for host in NODES {
        hosts.await_run(
            host,
            &format!("healthy after {after}"),
            "pgfo acknowledge && pgfo status",
            HEALTHY_WITHIN,
        );
    }
}

/// Asserts that a command exits with `code` and prints `says` to standard error.
pub(crate) fn refused(hosts: &Hosts, host: &str, script: &str, code: i32, says: &str) {
    let output = hosts.try_run(host, script);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.code() == Some(code) && said.contains(says), "{host}: {script}: {output:?}");
}
