//! The address by which other hosts reach this member's HTTP server.

use super::keys::Http;
use super::schema::Config;

impl Config {
    /// Returns the `host:port` by which other hosts reach this member's HTTP server: `http.connect_address`, or else `http.listen`
    /// with the member's host in place of a wildcard address.
    pub fn http_address(&self) -> Option<String> {
        let http = self.http.as_ref()?;
        let (host, port) = (self.this_member().address.host(), http.listen.port());
        Some(match &http.connect_address {
            Some(address) => address.to_string(),
            None if !http.listen.ip().is_unspecified() => http.listen.to_string(),
            None if host.contains(':') => format!("[{host}]:{port}"),
            None => format!("{host}:{port}"),
        })
    }

    /// Returns the URL of this member's HTTP server, without a path or a final slash.
    pub fn http_url(&self) -> Option<String> {
        let scheme = if self.http.as_ref()?.has_tls() { "https" } else { "http" };
        Some(format!("{scheme}://{}", self.http_address()?))
    }

    /// Returns whether other hosts reach this member, but cannot reach its HTTP server.
    pub fn http_is_loopback_only(&self) -> bool {
        let is_hidden = |http: &Http| http.listen.ip().is_loopback() && http.connect_address.is_none();
        self.http.as_ref().is_some_and(is_hidden) && !self.this_member().address.is_loopback()
    }
}
