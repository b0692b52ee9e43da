//! A real repmgr, including repmgrd, on every data member of a cluster. This module asserts nothing about pgfo.

use pgfo_lab::testbed::{Cluster, Node};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// The repmgrd processes, which are killed on drop.
pub(crate) struct Repmgr(Vec<Child>);

impl Repmgr {
    /// Registers every member and starts repmgrd for it. PostgreSQL must preload the repmgr library.
    pub(crate) fn start(cluster: &Cluster) -> Self {
        for node in cluster.data_nodes() {
            write_config(cluster, node);
            let role = if node.name() == "node1" { "primary" } else { "standby" };
            // A standby can be registered once it has the primary's entry.
            let register = || {
                let output =
                    program(cluster, node, "repmgr").args([role, "register", "--force"]).output().unwrap();
                let said = || String::from_utf8_lossy(&output.stderr).into_owned();
                if output.status.success() { Ok(()) } else { Err(said()) }
            };
            cluster.wait_until("repmgr to register a member", super::within(20), register).unwrap();
        }
        let daemons = cluster.data_nodes().map(|node| {
            let mut command = program(cluster, node, "repmgrd");
            let log = std::fs::File::create(node.dir().join("repmgrd.log")).unwrap();
            command.arg("--daemonize=false").stdout(Stdio::null()).stderr(log).spawn().unwrap()
        });
        Self(daemons.collect())
    }
}

impl Drop for Repmgr {
    fn drop(&mut self) {
        for daemon in &mut self.0 {
            // A process that has already exited is not an error.
            daemon.kill().ok();
            daemon.wait().ok();
        }
    }
}

fn config_file(node: &Node) -> PathBuf {
    node.dir().join("repmgr.conf")
}

fn write_config(cluster: &Cluster, node: &Node) {
    let (bin, config) = (cluster.sandbox().postgres().dir().display(), config_file(node));
    let (repmgr, name) = (format!("{bin}/repmgr -f {}", config.display()), node.name());
    let text = format!(
        "node_id={}\nnode_name='{name}'\nconninfo='host=127.0.0.1 port={} user=pgfo dbname=postgres connect_timeout=2'\n\
         data_directory='{}'\npg_bindir='{bin}'\nfailover='automatic'\nreconnect_attempts=3\nreconnect_interval=1\n\
         monitor_interval_secs=1\nrepmgrd_pid_file='{}'\npromote_command='{repmgr} standby promote'\n\
         follow_command='{repmgr} standby follow --upstream-node-id=%n'\n",
        name.trim_start_matches("node"),
        node.postgres_port().unwrap(),
        node.data_directory().unwrap().display(),
        node.dir().join("repmgrd.pid").display(),
    );
    cluster.sandbox().write(&config, &text).unwrap();
}

fn program(cluster: &Cluster, node: &Node, name: &str) -> Command {
    let program = cluster.sandbox().postgres().dir().join(name);
    assert!(program.exists(), "{} is missing: run scripts/setup tests", program.display());
    let mut command = Command::new(program);
    cluster.sandbox().user().apply(&mut command);
    command.arg("-f").arg(config_file(node)).current_dir(node.dir()).stdin(Stdio::null());
    command
}
