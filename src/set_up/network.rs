//! Tests the TCP paths between a host and the members, before a setup command changes anything.

use pgfo_config::PeerAddress;
use pgfo_events::ListedMember;
use pgfo_postgres::ConnInfo;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _};
use std::time::{Duration, Instant};

/// This time covers two lost SYN packets.
const CONNECT_MAX: Duration = Duration::from_millis(3500);
/// A daemon tries to connect to an invited member at least every two seconds.
const CALLED_WITHIN: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of a connection attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reach {
    Open,
    /// The host responds, but nothing listens on the port or a firewall rejects the connection.
    Refused,
    /// A firewall drops the packets, or the host is down. It holds the error message.
    Blocked(String),
}

impl Reach {
    /// Returns why the attempt failed.
    pub fn failure(&self) -> Option<&str> {
        match self {
            Self::Open => None,
            Self::Refused => Some("connection refused"),
            Self::Blocked(why) => Some(why),
        }
    }
}

fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    (host, port).to_socket_addrs().map(Iterator::collect)
}

/// Tries to connect to a port.
pub fn probe(host: &str, port: u16) -> Reach {
    let addresses = match resolve(host, port) {
        Ok(addresses) => addresses,
        Err(why) => return Reach::Blocked(why.to_string()),
    };
    let mut reach = Reach::Blocked("the name has no address".to_owned());
    for address in addresses {
        match TcpStream::connect_timeout(&address, CONNECT_MAX) {
            Ok(_) => return Reach::Open,
            Err(why) if why.kind() == ErrorKind::ConnectionRefused => reach = Reach::Refused,
            Err(why) if reach != Reach::Refused => reach = Reach::Blocked(why.to_string()),
            Err(_) => {}
        }
    }
    reach
}

/// Runs `work` for all items at once, so that their timeouts do not add up.
fn at_once<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| work(item))).collect();
        let results = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        results.map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

/// One port of a member, and whether this host reaches it.
#[derive(Clone, Debug)]
pub struct Port {
    /// Whether the port is PostgreSQL's. Otherwise it is pgfo's.
    pub is_postgres: bool,
    pub host: String,
    pub port: u16,
    pub reach: Reach,
}

impl Port {
    /// Describes the failure, if the connection failed.
    pub fn problem(&self, member: &str) -> Option<String> {
        let Self { host, port, .. } = self;
        let program = if self.is_postgres { "PostgreSQL" } else { "pgfo" };
        let why = self.reach.failure()?;
        Some(format!("this host cannot connect to {member} at {host}, port {port} ({program}): {why}"))
    }
}

/// Returns the host and the port in a connection string, unless it names a Unix socket or several servers.
pub fn server_of(conninfo: &str) -> Option<(String, u16)> {
    let mut given = ConnInfo::parameters_of(conninfo).ok()?;
    let host = given.remove("hostaddr").or_else(|| given.remove("host"))?;
    let port = given.get("port").map_or(Some(5432), |port| port.parse().ok())?;
    (!host.starts_with(['/', '@']) && !host.contains(',')).then_some((host, port))
}

/// Returns the network that has only this address.
pub fn single(ip: IpAddr) -> String {
    format!("{ip}/{}", if ip.is_ipv4() { 32 } else { 128 })
}

/// Returns the address with the bits after the prefix cleared.
fn masked(ip: IpAddr, bits: u32) -> IpAddr {
    match ip {
        IpAddr::V4(ip) => IpAddr::V4((ip.to_bits() & !u32::MAX.checked_shr(bits).unwrap_or(0)).into()),
        IpAddr::V6(ip) => IpAddr::V6((ip.to_bits() & !u128::MAX.checked_shr(bits).unwrap_or(0)).into()),
    }
}

/// Returns whether a network of `pg_hba.conf` certainly contains an address.
pub fn contains(network: &str, ip: IpAddr) -> bool {
    let parsed = network.split_once('/').and_then(|(first, bits)| first.parse().ok().zip(bits.parse().ok()));
    network == "all" || parsed.is_some_and(|(first, bits)| masked(first, bits) == masked(ip, bits))
}

/// Returns the subnets in which this host has the name or address `host`.
pub fn subnets_of(host: &str) -> io::Result<Vec<String>> {
    let ip_of = |address: Option<nix::sys::socket::SockaddrStorage>| {
        let address = address?;
        address
            .as_sockaddr_in()
            .map(|it| it.ip().into())
            .or_else(|| Some(IpAddr::V6(address.as_sockaddr_in6()?.ip())))
    };
    let own: Vec<IpAddr> =
        resolve(host, 0)?.iter().map(SocketAddr::ip).filter(|ip| !ip.is_loopback()).collect();
    let subnets = nix::ifaddrs::getifaddrs()?.filter_map(|interface| {
        let ip = ip_of(interface.address).filter(|ip| own.contains(ip))?;
        let bits = match ip_of(interface.netmask)? {
            IpAddr::V4(mask) => mask.to_bits().leading_ones(),
            IpAddr::V6(mask) => mask.to_bits().leading_ones(),
        };
        Some(format!("{}/{bits}", masked(ip, bits)))
    });
    Ok(subnets.collect::<BTreeSet<_>>().into_iter().collect())
}

/// Returns advice for clients if the servers in these connection strings are on different hosts and use different ports.
/// Servers on a single host cannot share a port, so they need no advice.
pub fn ports_hint<'a>(conninfos: impl Iterator<Item = &'a str>) -> Option<String> {
    let servers: Vec<(String, u16)> = conninfos.filter_map(server_of).collect();
    let (first_host, first_port) = servers.first()?;
    let is_loopback =
        |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let is_one_host = servers.iter().all(|(host, _)| host == first_host)
        || servers.iter().all(|(host, _)| is_loopback(host));
    if is_one_host || servers.iter().all(|(_, port)| port == first_port) {
        return None;
    }
    let hosts: Vec<&str> = servers.iter().map(|(host, _)| host.as_str()).collect();
    let ports: Vec<String> = servers.iter().map(|(_, port)| port.to_string()).collect();
    Some(format!(
        "the members use different PostgreSQL ports, so clients need the port of each host to find the primary after a \
         failover: `host={} port={} target_session_attrs=read-write connect_timeout=2`",
        hosts.join(","),
        ports.join(",")
    ))
}

/// Connects to the ports of a member.
pub fn ports_of(member: &ListedMember) -> Vec<Port> {
    let daemon = PeerAddress::parse(&member.address).ok().map(|at| (false, at.host().to_owned(), at.port()));
    let postgres = member.conninfo.as_deref().and_then(server_of).map(|(host, port)| (true, host, port));
    at_once(&daemon.into_iter().chain(postgres).collect::<Vec<_>>(), |(is_postgres, host, port)| Port {
        is_postgres: *is_postgres,
        host: host.clone(),
        port: *port,
        reach: probe(host, *port),
    })
}

/// Listens on pgfo's port of this host. As the daemon does, it skips a loopback address that the host's name resolves to.
pub fn listen(address: &PeerAddress) -> io::Result<TcpListener> {
    let mut addresses = resolve(address.host(), address.port())?;
    addresses.sort_by_key(|address| address.ip().is_loopback());
    TcpListener::bind(addresses.first().ok_or(ErrorKind::AddrNotAvailable)?)
}

/// The paths between this host and one member.
#[derive(Debug)]
pub struct Paths {
    pub member: String,
    pub ports: Vec<Port>,
    /// Whether the member's daemon connected to this host. It is `None` if that was not tested.
    pub called: Option<bool>,
}

impl Paths {
    /// Returns whether the member's host shows no sign of life, so it may just be down.
    pub fn is_silent(&self) -> bool {
        self.called != Some(true) && self.ports.iter().all(|port| matches!(port.reach, Reach::Blocked(_)))
    }

    /// Describes each path that does not work. `own` is the address of this host's daemon.
    pub fn problems(&self, own: &PeerAddress) -> Vec<String> {
        let (member, host, port) = (&self.member, own.host(), own.port());
        let inbound = (self.called == Some(false))
            .then(|| format!("{member} did not connect to this host at {host}, port {port} (pgfo)"));
        self.ports.iter().filter_map(|port| port.problem(member)).chain(inbound).collect()
    }
}

/// Tests the paths to the members. Their daemons keep trying to connect to an invited member, so a `listener` on that member's
/// address tests the other direction.
pub fn paths(members: &[&ListedMember], listener: Option<&TcpListener>) -> io::Result<Vec<Paths>> {
    let until = Instant::now() + CALLED_WITHIN;
    let ports = at_once(members, |member| ports_of(member));
    let addresses = |ports: &Vec<Port>| -> Vec<IpAddr> {
        // A name that does not resolve is already reported for the outgoing connection.
        let found = ports.iter().flat_map(|port| resolve(&port.host, port.port).unwrap_or_default());
        found.map(|address| address.ip().to_canonical()).collect()
    };
    let expected: Vec<Vec<IpAddr>> = ports.iter().map(addresses).collect();
    let called = listener.map(|listener| await_callers(listener, &expected, until)).transpose()?;
    let paths = members.iter().zip(ports).enumerate().map(|(at, (member, ports))| Paths {
        member: member.name.clone(),
        ports,
        called: called.as_ref().and_then(|called| called.get(at).copied()),
    });
    Ok(paths.collect())
}

fn await_callers(listener: &TcpListener, expected: &[Vec<IpAddr>], until: Instant) -> io::Result<Vec<bool>> {
    listener.set_nonblocking(true)?;
    let mut callers = BTreeSet::new();
    loop {
        let called = attribute(&callers, expected);
        if !called.contains(&false) || Instant::now() >= until {
            return Ok(called);
        }
        match listener.accept() {
            Ok((_, from)) => _ = callers.insert(from.ip().to_canonical()),
            Err(why) if matches!(why.kind(), ErrorKind::WouldBlock | ErrorKind::ConnectionAborted) => {
                std::thread::sleep(POLL_INTERVAL);
            }
            Err(why) => return Err(why),
        }
    }
}

/// Returns for each member whether it is among the callers. A host with several addresses may connect from another one than its
/// listed address, so unknown callers count if there is one for each missing member.
fn attribute(callers: &BTreeSet<IpAddr>, expected: &[Vec<IpAddr>]) -> Vec<bool> {
    let known: Vec<bool> = expected.iter().map(|own| own.iter().any(|ip| callers.contains(ip))).collect();
    let unknown = callers.iter().filter(|ip| !expected.iter().any(|own| own.contains(ip))).count();
    let missing = known.iter().filter(|called| !**called).count();
    known.into_iter().map(|called| called || unknown >= missing).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_may_connect_from_another_address() {
        let ip = |last: u8| IpAddr::from([10, 0, 0, last]);
        let expected = [vec![ip(1)], vec![ip(2)]];
        let called = |lasts: &[u8]| attribute(&lasts.iter().copied().map(ip).collect(), &expected);
        assert_eq!(called(&[1]), [true, false]);
        assert_eq!(called(&[7]), [false, false]);
        assert_eq!(called(&[1, 7]), [true, true]);
    }

    #[test]
    fn a_member_that_does_not_connect_is_named_with_the_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, expected) = (listener.local_addr().unwrap().port(), [vec![IpAddr::from([127, 0, 0, 1])]]);
        assert_eq!(await_callers(&listener, &expected, Instant::now() + POLL_INTERVAL).unwrap(), [false]);
        assert_eq!(probe("127.0.0.1", port), Reach::Open);
        assert_eq!(await_callers(&listener, &expected, Instant::now() + CALLED_WITHIN).unwrap(), [true]);
        let paths = Paths { member: "node1".to_owned(), ports: Vec::new(), called: Some(false) };
        let problems = paths.problems(&PeerAddress::parse("10.0.0.2:7654").unwrap());
        assert_eq!(problems, ["node1 did not connect to this host at 10.0.0.2, port 7654 (pgfo)"]);
    }

    #[test]
    fn only_different_ports_on_different_hosts_need_a_hint() {
        let hint = |conninfos: [&'static str; 2]| ports_hint(conninfos.into_iter());
        assert!(hint(["host=a port=5433", "host=b"]).unwrap().contains("`host=a,b port=5433,5432 "));
        assert_eq!(hint(["host=a port=5432", "host=b"]), None);
        assert_eq!(hint(["host=a port=5433", "host=a"]), None);
        assert_eq!(hint(["host=127.0.0.1 port=5433", "host=127.0.0.2"]), None);
    }

    #[test]
    fn only_a_single_tcp_server_is_probed() {
        assert_eq!(server_of("host=db1 user=pgfo"), Some(("db1".to_owned(), 5432)));
        assert_eq!(server_of("host=db1 hostaddr=::1 port=5433"), Some(("::1".to_owned(), 5433)));
        assert_eq!(server_of("host=/run/postgresql"), None);
        assert_eq!(server_of("host=a,b"), None);
    }
}
