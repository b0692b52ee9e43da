//! `[http]`: the read-only HTTP server for health checks, metrics and pages.

use super::finding::{ConfigFault, Findings};
use super::keys::Http;
use super::listen::Listen;
use super::values::HTTP_PORT;

impl Http {
    /// Returns a server without TLS and authentication.
    pub const fn plain(listen: Listen) -> Self {
        Self {
            listen,
            connect_address: None,
            certificate: None,
            key: None,
            username: None,
            password_file: None,
            token_file: None,
        }
    }

    pub const fn has_tls(&self) -> bool {
        self.certificate.is_some()
    }

    /// Returns whether everything but the health checks requires credentials.
    pub const fn has_authentication(&self) -> bool {
        self.password_file.is_some() || self.token_file.is_some()
    }
}

/// Reports keys that lack their partner, and a port that the daemon uses itself.
pub(super) fn validate(http: Option<&Http>, daemon_port: Option<u16>, findings: &mut Findings<'_>) {
    let Some(http) = http else { return };
    let pairs = [
        (("http.certificate", http.certificate.is_some()), ("http.key", http.key.is_some())),
        (("http.username", http.username.is_some()), ("http.password_file", http.password_file.is_some())),
    ];
    for (one, other) in pairs {
        if one.1 != other.1 && findings.are_sound(&[one.0, other.0]) {
            let (set, missing) = if one.1 { (one.0, other.0) } else { (other.0, one.0) };
            let fault =
                ConfigFault::new(format!("{set} is set without {missing}"), "set both keys, or neither");
            findings.error(set, fault);
        }
    }
    if daemon_port == Some(http.listen.port()) {
        let problem = format!("the daemon uses port {} for the other members", http.listen.port());
        findings.error(
            "http.listen",
            ConfigFault::new(problem, format!("choose another port, such as {HTTP_PORT}")),
        );
    }
}
