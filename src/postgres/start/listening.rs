//! From where an instance accepts TCP connections. `postmaster.pid` has only its first address.

use pgfo_system::proc;
use std::io;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    Nowhere,
    Host,
    Network,
}

impl Reach {
    /// Judges one entry of `listen_addresses`.
    pub(crate) fn of_address(address: &str) -> Self {
        match address.trim() {
            "" => Self::Nowhere,
            "localhost" | "127.0.0.1" | "::1" => Self::Host,
            _ => Self::Network,
        }
    }

    /// Judges the sockets that listen on `port` now.
    pub(crate) fn of_port(port: u16) -> io::Result<Self> {
        let reaches = proc::listeners(port)?.into_iter().map(|ip| Self::of_address(&ip.to_string()));
        Ok(reaches.max().unwrap_or(Self::Nowhere))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_second_address_widens_the_reach() {
        let first = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = first.local_addr().unwrap().port();
        assert_eq!(Reach::of_port(port).unwrap(), Reach::of_address(" localhost"));
        let _second = TcpListener::bind(("127.0.0.2", port)).unwrap();
        assert_eq!(Reach::of_port(port).unwrap(), Reach::Network);
    }
}
