//! Chooses the address on which the daemon listens for its peers. The daemon must never listen on an address that they cannot
//! reach without reporting that.

use pgfo_config::{Config, PeerAddress};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs as _};
use std::sync::mpsc;
use std::time::Duration;

/// DNS timeout. An unresponsive name server must not keep a primary's daemon from renewing its lease.
const RESOLVE_MAX: Duration = Duration::from_secs(2);

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listening {
    pub(crate) address: SocketAddr,
    /// Why the address differs from the one that the configuration suggests, as text for the operator.
    pub(crate) because: Option<String>,
}

/// Returns the listen address: `node.listen`, or else the member's own address. Debian's installer maps the host name to a
/// loopback address, while other hosts resolve the name to a real address. In that case the daemon listens on all addresses of
/// this host.
pub(crate) fn listening(config: &Config) -> Listening {
    listening_as(config, &config.this_member().address)
}

/// Returns the listen address that this member has if its address is `own`.
pub(crate) fn listening_as(config: &Config, own: &PeerAddress) -> Listening {
    if let Some(address) = config.node.listen {
        let covers_own = address.ip().is_unspecified() && address.port() == own.port();
        let because = (!covers_own && address.to_string() != own.to_string())
            .then(|| format!("node.listen is set, and the other members connect to {own}"));
        return Listening { address, because };
    }
    if let Ok(ip) = own.host().parse::<IpAddr>() {
        let address = SocketAddr::new(ip, own.port());
        let is_elsewhere = TcpListener::bind((ip, 0)).is_err_and(|e| e.kind() == ErrorKind::AddrNotAvailable);
        if !is_elsewhere || config.tls.is_none() {
            return Listening { address, because: None };
        }
        // The address is not assigned yet, or is mistyped. The members that this member reaches can then send it the correct
        // address.
        let because = Some(format!("this member's address {ip} is not assigned to this host"));
        return Listening { address: SocketAddr::new(everywhere(), own.port()), because };
    }
    let others = config.membership.iter().filter(|(id, _)| *id != config.me()).map(|(_, m)| &m.address);
    choose(own, &resolve(own), others, config.tls.is_some())
}

fn choose<'a>(
    own: &PeerAddress,
    found: &Result<Vec<SocketAddr>, String>,
    others: impl Iterator<Item = &'a PeerAddress>,
    is_protected: bool,
) -> Listening {
    let is_loopback = |address: &SocketAddr| address.ip().to_canonical().is_loopback();
    let why = match found {
        Ok(found) => {
            if let Some(address) = found.iter().find(|address| !is_loopback(address)) {
                return Listening { address: *address, because: None };
            }
            let is_here =
                |other: &PeerAddress| resolve(other).is_ok_and(|found| found.iter().all(is_loopback));
            match found.first() {
                // All members are on this host, most likely for a test. A hosts file that maps them all to loopback looks the
                // same.
                Some(address) if !is_protected || others.into_iter().all(is_here) => {
                    let because = (!own.is_loopback()).then(|| {
                        format!(
                            "this member's address {} resolves to loopback, which only this host can reach",
                            own.host()
                        )
                    });
                    return Listening { address: *address, because };
                }
                Some(address) => {
                    format!(
                        "resolves to {} on this host (see /etc/hosts), which other hosts cannot reach",
                        address.ip()
                    )
                }
                None => "resolves to no IP address on this host".to_owned(),
            }
        }
        Err(why) => format!("cannot be resolved ({why})"),
    };
    // Without TLS, other hosts must not be able to connect.
    let ip = if is_protected { everywhere() } else { IpAddr::V4(Ipv4Addr::LOCALHOST) };
    let because = Some(format!("this member's address {} {why}", own.host()));
    Listening { address: SocketAddr::new(ip, own.port()), because }
}

/// Returns the wildcard address. The IPv6 wildcard also accepts IPv4, unless the kernel has `bindv6only` set or lacks IPv6.
fn everywhere() -> IpAddr {
    let takes_both =
        std::fs::read_to_string("/proc/sys/net/ipv6/bindv6only").is_ok_and(|only| only.trim() == "0");
    if takes_both { IpAddr::V6(Ipv6Addr::UNSPECIFIED) } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) }
}

fn resolve(address: &PeerAddress) -> Result<Vec<SocketAddr>, String> {
    if let Ok(ip) = address.host().parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, address.port())]);
    }
    let (sender, receiver) = mpsc::channel();
    let (host, port) = (address.host().to_owned(), address.port());
    // The lookup cannot be cancelled. Its thread exits when the answer arrives.
    std::thread::spawn(move || {
        let found = (host.as_str(), port).to_socket_addrs().map(Iterator::collect).map_err(|e| e.to_string());
        let _receiver_gone = sender.send(found);
    });
    receiver.recv_timeout(RESOLVE_MAX).unwrap_or_else(|_| Err("the name server does not respond".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_loopback_here_keeps_no_other_host_out() {
        let of = |text: &str| PeerAddress::parse(text).unwrap();
        let own = of("db1.example.internal:7654");
        let (loopback, real): (SocketAddr, SocketAddr) =
            ("127.0.1.1:7654".parse().unwrap(), "10.0.0.1:7654".parse().unwrap());
        let (far, near) = ([of("10.0.0.2:7654")], [of("127.0.0.1:7655")]);
        let chosen = choose(&own, &Ok(vec![loopback]), far.iter(), true);
        assert!(chosen.address.ip().is_unspecified() && chosen.address.port() == 7654, "{chosen:?}");
        assert!(chosen.because.unwrap().contains("127.0.1.1"));
        assert_eq!(choose(&own, &Ok(vec![loopback, real]), far.iter(), true).address, real);
        let reported = choose(&own, &Ok(vec![loopback]), near.iter(), true);
        assert!(reported.address == loopback && reported.because.is_some(), "{reported:?}");
        assert_eq!(choose(&of("localhost:7654"), &Ok(vec![loopback]), near.iter(), true).because, None);
        let unresolved = choose(&own, &Err("no such name".to_owned()), far.iter(), true);
        assert!(unresolved.address.ip().is_unspecified() && unresolved.because.is_some());
        let open = choose(&own, &Err("no such name".to_owned()), near.iter(), false);
        assert!(open.address.ip().is_loopback(), "without TLS, other hosts must not be able to connect");
    }
}
