//! The call that asks a member where load balancers reach its health checks.

use super::call::{Access, Call};
use pgfo_config::{Config, Listen};
use serde::{Deserialize, Serialize};

/// Asks for the HTTP server in the configuration that the daemon has loaded.
#[derive(Debug, Serialize, Deserialize)]
pub struct FindHttp {}

impl Call for FindHttp {
    const NAME: &'static str = "find-http";
    const ACCESS: Access = Access::Open;
    /// `None` without `[http]`.
    type Reply = Option<HttpEndpoint>;
}

/// A member's HTTP server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpEndpoint {
    /// The `host:port` by which other hosts reach the server.
    pub address: String,
    pub tls: bool,
    /// Whether the server also answers at the host's other addresses.
    pub is_wildcard: bool,
    /// Whether other hosts reach the member, but not its server.
    pub is_loopback_only: bool,
    /// Whether `address` is an IPv6 address, although the server listens only on the host's IPv4 addresses.
    pub lacks_ipv6: bool,
}

impl HttpEndpoint {
    pub fn of(config: &Config) -> Option<Self> {
        let http = config.http.as_ref()?;
        let address = config.http_address()?;
        let is_wildcard = matches!(http.listen, Listen::Address(it) if it.ip().is_unspecified())
            && http.connect_address.is_none();
        Some(Self {
            lacks_ipv6: is_wildcard && http.listen.ip().is_ipv4() && address.starts_with('['),
            address,
            tls: http.has_tls(),
            is_wildcard,
            is_loopback_only: config.http_is_loopback_only(),
        })
    }
}
