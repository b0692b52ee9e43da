//! A network for a cluster's nodes: one Linux network namespace per node, and a link between every pair, which can be cut.
//! Requires root. The network is invisible from outside. The harness queries PostgreSQL over Unix sockets, which cuts do not
//! affect, and so does a client on the host of an isolated primary.
//!
//! Each link runs through its own bridge in an additional namespace, the switch. A cut removes one end from the bridge. Both
//! sides keep sending and nothing arrives, as with a broken router.

use super::error::{DemoError, Result};
use super::sandbox::run_to_end;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// The directory of named network namespaces, by the convention of `ip netns`.
const NAMESPACES: &str = "/run/netns";
/// The host number must fit in one byte, and every pair of nodes needs a link. No test needs more nodes.
const NODES_MAX: usize = 16;

/// The port of every PostgreSQL instance in a cluster with a virtual address.
pub const SHARED_PORT: u16 = 5432;

/// The location of a node on the network.
#[derive(Clone, Debug)]
pub(crate) struct NetworkLocation {
    pub(crate) address: String,
    /// The node's network namespace, or `None` for the namespace of this process.
    pub(crate) namespace: Option<PathBuf>,
}

impl NetworkLocation {
    /// Returns the location of a node on the loopback interface, where no link can be cut.
    pub(crate) fn loopback() -> Self {
        Self { address: "127.0.0.1".to_owned(), namespace: None }
    }
}

/// The namespaces and links of one cluster. Dropping this value removes them.
#[derive(Debug)]
pub(crate) struct Networks {
    prefix: String,
    nodes: Vec<String>,
}

/// Returns whether network namespaces can be created on this machine.
pub fn networks_possible() -> bool {
    // Tests may share a process.
    static PROBES: AtomicU32 = AtomicU32::new(0);
    let probe = format!("pgfo-probe-{}-{}", std::process::id(), PROBES.fetch_add(1, Ordering::Relaxed));
    ip(&format!("netns add {probe}")).and_then(|()| ip(&format!("netns del {probe}"))).is_ok()
}

/// The packets that vanish at one node.
#[derive(Clone, Copy, Debug)]
pub enum Filter<'a> {
    /// Those from other nodes to this TCP port, as behind a firewall.
    Port(u16),
    /// The large ones to and from `peer`, as with a wrong MTU.
    LargePackets { peer: &'a str },
}

/// Returns whether packets can be filtered in a network namespace.
pub fn filters_possible() -> bool {
    super::host::run("unshare", |probe| _ = probe.args(["--net", "nft", "add table inet probe"])).is_ok()
}

impl Networks {
    /// Creates a namespace for each of `nodes`, and a link between every pair. `prefix` distinguishes clusters.
    ///
    /// # Errors
    /// Returns an error if the kernel refuses. This function requires root, `iproute2` and permission to create namespaces.
    pub(crate) fn make(prefix: &str, nodes: Vec<String>) -> Result<Self> {
        if nodes.len() > NODES_MAX {
            return Err(DemoError::State(format!("a network has at most {NODES_MAX} nodes")));
        }
        let networks = Self { prefix: prefix.to_owned(), nodes };
        // From here on, a failure drops `networks`, which removes everything created so far.
        networks.add_namespace(&networks.switch())?;
        for (index, name) in networks.nodes.iter().enumerate() {
            let namespace = networks.namespace(name);
            networks.add_namespace(&namespace)?;
            ip(&format!("-n {namespace} addr add {}/32 dev lo", address(index)))?;
        }
        for high in 1..networks.nodes.len() {
            (0..high).try_for_each(|low| networks.lay_cable(low, high))?;
        }
        Ok(networks)
    }

    /// Returns the location of `node`.
    pub(crate) fn place(&self, node: &str) -> Result<NetworkLocation> {
        let index = self.index(node)?;
        let namespace = Some(Path::new(NAMESPACES).join(self.namespace(node)));
        Ok(NetworkLocation { address: address(index), namespace })
    }

    /// Cuts the link between two nodes. Does nothing if the link is already cut.
    pub(crate) fn cut(&self, one: &str, other: &str) -> Result<()> {
        let (low, high) = self.pair(one, other)?;
        ip(&format!("-n {} link set {} nomaster", self.switch(), port(low, high)))
    }

    /// Restores the link between two nodes. Does nothing if the link is intact.
    pub(crate) fn restore_link(&self, one: &str, other: &str) -> Result<()> {
        let (low, high) = self.pair(one, other)?;
        ip(&format!("-n {} link set {} master {}", self.switch(), port(low, high), bridge(low, high)))
    }

    /// Drops this percentage of the packets to every node. 0 ends the packet loss.
    pub(crate) fn lose(&self, percent: u8) -> Result<()> {
        let rule = format!(
            "; add table inet loss ; add chain inet loss in {{ type filter hook input priority 0 ; }} \
             ; add rule inet loss in iifname != lo numgen random mod 100 < {percent} drop"
        );
        let rules = if percent > 0 { rule.as_str() } else { "" };
        let lose =
            |node: &String| ip(&format!("netns exec {} nft flush ruleset {rules}", self.namespace(node)));
        self.nodes.iter().try_for_each(lose)
    }

    /// Adds or removes a filter. It acts at the receiver, so that the sender gets no error.
    pub(crate) fn filter(&self, node: &str, filter: Filter<'_>, is_active: bool) -> Result<()> {
        let own = address(self.index(node)?);
        let (table, at, rule) = match filter {
            Filter::Port(port) => {
                (format!("port_{node}"), vec![node], format!("iifname != lo tcp dport {port}"))
            }
            Filter::LargePackets { peer } => {
                let ends = format!("{{ {own}, {} }}", address(self.index(peer)?));
                (
                    format!("large_{node}"),
                    vec![node, peer],
                    format!("iifname != lo ip saddr {ends} meta length > 1400"),
                )
            }
        };
        let commands = match is_active {
            true => format!(
                "add table inet {table} ; add chain inet {table} in {{ type filter hook input priority 0 ; }} \
                 ; add rule inet {table} in {rule} drop"
            ),
            false => format!("delete table inet {table}"),
        };
        at.into_iter().try_for_each(|node| ip(&format!("netns exec {} nft {commands}", self.namespace(node))))
    }

    /// Returns how many bytes `node` has received from the other nodes.
    pub(crate) fn received(&self, node: &str) -> Result<u64> {
        let links = ip_output(&format!("-n {} -json -stats link show", self.namespace(node)))?;
        let is_cable = |link: &&serde_json::Value| link["ifname"] != "lo";
        let bytes = |link: &serde_json::Value| link["stats64"]["rx"]["bytes"].as_u64();
        let sum = serde_json::from_str::<Vec<_>>(&links)
            .ok()
            .and_then(|links| links.iter().filter(is_cable).map(bytes).sum());
        sum.ok_or_else(|| DemoError::State(format!("could not read the traffic of {node} from: {links}")))
    }

    fn lay_cable(&self, low: usize, high: usize) -> Result<()> {
        let (switch, bridge) = (self.switch(), bridge(low, high));
        ip(&format!("-n {switch} link add {bridge} type bridge"))?;
        ip(&format!("-n {switch} link set {bridge} up"))?;
        for (from, to) in [(low, high), (high, low)] {
            let (namespace, port) = (self.namespace(&self.nodes[from]), port(from, to));
            ip(&format!("link add name to{to} netns {namespace} type veth peer name {port} netns {switch}"))?;
            ip(&format!("-n {switch} link set {port} master {bridge} up"))?;
            ip(&format!("-n {namespace} link set to{to} up"))?;
            ip(&format!("-n {namespace} route add {}/32 dev to{to} src {}", address(to), address(from)))?;
        }
        Ok(())
    }

    fn add_namespace(&self, namespace: &str) -> Result<()> {
        ip(&format!("netns add {namespace}"))?;
        ip(&format!("-n {namespace} link set lo up"))
    }

    fn switch(&self) -> String {
        self.namespace("switch")
    }

    fn namespace(&self, node: &str) -> String {
        format!("{}-{node}", self.prefix)
    }

    fn index(&self, node: &str) -> Result<usize> {
        let found = self.nodes.iter().position(|name| name == node);
        found.ok_or_else(|| DemoError::State(format!("{node} is not on the network")))
    }

    fn pair(&self, one: &str, other: &str) -> Result<(usize, usize)> {
        let (one, other) = (self.index(one)?, self.index(other)?);
        Ok((one.min(other), one.max(other)))
    }
}

impl Drop for Networks {
    fn drop(&mut self) {
        for node in self.nodes.iter().map(String::as_str).chain(["switch"]) {
            // Removal fails for a namespace that was never created. A leftover namespace is empty and harmless.
            let _removed = ip(&format!("netns del {}", self.namespace(node)));
        }
    }
}

/// Returns an address in a private network. Nothing outside has a route into the namespaces.
fn address(index: usize) -> String {
    format!("10.77.0.{}", index + 1)
}

fn bridge(low: usize, high: usize) -> String {
    format!("b{low}-{high}")
}

/// The switch's end of the link from one node to another.
fn port(from: usize, to: usize) -> String {
    format!("p{from}-{to}")
}

pub(super) fn ip(arguments: &str) -> Result<()> {
    ip_output(arguments).map(drop)
}

fn ip_output(arguments: &str) -> Result<String> {
    let program = Path::new("ip");
    let mut command = Command::new(program);
    command.args(arguments.split_whitespace()).current_dir("/");
    run_to_end(&format!("ip {arguments}"), program, &mut command)
}
