//! `[http]`: the read-only HTTP server for health checks, metrics and pages. The section names the files that hold its secrets, and
//! never contains a secret itself.

use super::finding::{ConfigFault, Findings};
use super::membership::PeerAddress;
use super::reader::Section;
use super::values;
use std::net::SocketAddr;
use std::path::PathBuf;
use toml::de::DeValue;

/// Patroni's port, which load balancers and monitors expect.
pub const HTTP_PORT: u16 = 8008;

/// `[http]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http {
    /// `listen`: the address of the server. Without it, there is no server.
    pub listen: SocketAddr,
    /// `connect_address`: the address by which other hosts reach the server. Default: see [`Config::http_address`](super::Config::http_address).
    pub connect_address: Option<PeerAddress>,
    /// `certificate`: the PEM file with the server's certificate chain. With it, the server accepts only TLS.
    pub certificate: Option<PathBuf>,
    /// `key`: the PEM file with the certificate's private key.
    pub key: Option<PathBuf>,
    /// `username`: the user of basic authentication.
    pub username: Option<String>,
    /// `password_file`: the file with that user's password.
    pub password_file: Option<PathBuf>,
    /// `token_file`: the file with a bearer token.
    pub token_file: Option<PathBuf>,
}

impl Http {
    /// Returns a server without TLS and authentication.
    pub const fn plain(listen: SocketAddr) -> Self {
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

    /// Returns the keys that are set, each with its value.
    pub(super) fn keys(&self) -> impl Iterator<Item = (&'static str, String)> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.to_string_lossy().into_owned());
        let keys = [
            ("listen", Some(self.listen.to_string())),
            ("connect_address", self.connect_address.as_ref().map(PeerAddress::to_string)),
            ("certificate", path(&self.certificate)),
            ("key", path(&self.key)),
            ("username", self.username.clone()),
            ("password_file", path(&self.password_file)),
            ("token_file", path(&self.token_file)),
        ];
        keys.into_iter().filter_map(|(key, value)| Some((key, value?)))
    }

    pub const fn has_tls(&self) -> bool {
        self.certificate.is_some()
    }

    /// Returns whether everything but the health checks requires credentials.
    pub const fn has_authentication(&self) -> bool {
        self.password_file.is_some() || self.token_file.is_some()
    }
}

pub(super) fn read(mut section: Section<'_, '_>) -> Option<Http> {
    // A section without `listen` would silently leave the server off.
    let listen = match section.is_written() {
        true => section.required("listen", |value| listen(value).map(Some)),
        false => None,
    };
    let http = Http {
        listen: listen.unwrap_or(SocketAddr::from(([0, 0, 0, 0], HTTP_PORT))),
        connect_address: section
            .optional("connect_address", |value| values::address(value).map_err(with_port)),
        certificate: section.optional("certificate", values::path),
        key: section.optional("key", values::path),
        username: section.optional("username", values::name),
        password_file: section.optional("password_file", values::path),
        token_file: section.optional("token_file", values::path),
    };
    listen.map(|_| http)
}

fn listen(value: &DeValue<'_>) -> Result<SocketAddr, ConfigFault> {
    values::listen(value).map_err(with_port)
}

/// Replaces the daemon's port in the examples of a remedy.
fn with_port(fault: ConfigFault) -> ConfigFault {
    ConfigFault { remedy: fault.remedy.replace("7654", &HTTP_PORT.to_string()), ..fault }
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
