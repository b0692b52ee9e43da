//! Where the HTTP server listens.

use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

/// The value of `http.listen`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(try_from = "String", into = "String")]
pub enum Listen {
    /// This port of the member's address, the virtual address and the loopback address.
    Port(u16),
    Address(SocketAddr),
}

impl Listen {
    /// Returns an address that covers all those on which the server listens.
    pub const fn covering(self) -> SocketAddr {
        match self {
            Self::Port(port) => SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port),
            Self::Address(address) => address,
        }
    }

    pub const fn ip(self) -> IpAddr {
        self.covering().ip()
    }

    pub const fn port(self) -> u16 {
        self.covering().port()
    }
}

impl FromStr for Listen {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let listen = text.parse().map(Self::Port).ok().or_else(|| text.parse().map(Self::Address).ok());
        listen.filter(|it| it.port() > 0).ok_or("is not a valid listen address")
    }
}

impl TryFrom<String> for Listen {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Listen> for String {
    fn from(listen: Listen) -> Self {
        listen.to_string()
    }
}
