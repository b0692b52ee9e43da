//! The configuration of a link, and the check that plain TCP never leaves the host.

use crate::handshake::{Hello, NAME_BYTES_MAX, version_string};
use crate::key_list::KeyList;
use crate::tls::TlsPaths;
use pgfo_events::MemberId;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// One registered member. The list of members includes this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerMember {
    pub name: String,
    /// The address on which its link listens, as `HOST:PORT`.
    pub address: String,
    /// The member was removed. It is not dialled, and is notified of its removal if it connects.
    pub removed: bool,
}

/// How connections are protected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Security {
    /// No protection. All members are on this host, and any process that can open a socket here is trusted.
    PlainLoopback,
    /// Mutual TLS 1.3.
    Tls(TlsPaths),
}

/// The timeouts of a link. Every wait has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkTiming {
    /// The timeout for the name lookup, and separately for the TCP connection to each address.
    pub connect_timeout: Duration,
    /// The timeout for the TLS handshake and the hello together.
    pub handshake_timeout: Duration,
    /// A session that receives nothing, or cannot send anything, for this long is closed. Each side sends a keepalive after
    /// half of this time without a message.
    pub idle_timeout: Duration,
}

impl Default for LinkTiming {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(1),
            handshake_timeout: Duration::from_secs(2),
            idle_timeout: Duration::from_secs(3),
        }
    }
}

/// Configuration of a link. Its members and its listening address can change while it runs.
#[derive(Clone, Debug)]
pub struct LinkConfig {
    /// The hello that this member sends. `hello.member` must be the name of `me`.
    pub hello: Hello,
    pub me: MemberId,
    /// All members, indexed by [`MemberId`].
    pub members: Vec<PeerMember>,
    pub listen: SocketAddr,
    pub security: Security,
    pub timing: LinkTiming,
    /// The file that stores where the members were last seen; `None` keeps that in memory only.
    pub origins: Option<PathBuf>,
    /// The members' keys as they were last stored.
    pub keys: KeyList,
}

/// The configuration of a link is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// An address is not on this host, and TLS is not configured.
    #[error(
        "{what} {address} is not on this host, and no TLS is configured: create certificates with \"pgfo cert\" and \
         configure them, or use 127.0.0.1"
    )]
    NotLoopback { what: String, address: String },
    /// An address has no port.
    #[error("address \"{address}\" of \"{member}\" is not of the form HOST:PORT")]
    Address { member: String, address: String },
    /// The member's number and name do not match the list of members.
    #[error("\"{name}\" is not member number {number} of the list of members")]
    NotAMember {
        /// The name in the hello.
        name: String,
        number: u8,
    },
    /// Two members have the same name, too many members are listed, or a name is too long.
    #[error("{what} in the list of members")]
    Members { what: String },
    #[error("the timeouts for peer connections must be greater than zero")]
    Timing,
}

impl LinkConfig {
    /// Checks the configuration.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let me = self.members.get(usize::from(self.me.0));
        if me.is_none_or(|m| m.name != self.hello.member) {
            return Err(ConfigError::NotAMember { name: self.hello.member.clone(), number: self.me.0 });
        }
        if self.members.len() > usize::from(u8::MAX) {
            return Err(ConfigError::Members {
                what: format!("too many members ({}, at most 255)", self.members.len()),
            });
        }
        for (place, member) in self.members.iter().enumerate() {
            if self.members[..place].iter().any(|m| m.name == member.name) {
                return Err(ConfigError::Members { what: format!("\"{}\" appears twice", member.name) });
            }
        }
        let version = version_string(&self.hello);
        let names = self.members.iter().map(|m| &m.name).chain([&self.hello.cluster, &version]);
        if let Some(long) = names.into_iter().find(|n| n.len() > NAME_BYTES_MAX) {
            return Err(ConfigError::Members {
                what: format!("\"{long}\" is longer than {NAME_BYTES_MAX} bytes"),
            });
        }
        let timing = [self.timing.connect_timeout, self.timing.handshake_timeout, self.timing.idle_timeout];
        if timing.contains(&Duration::ZERO) {
            return Err(ConfigError::Timing);
        }
        self.members.iter().filter(|m| !m.removed).try_for_each(|m| self.validate_address(m))?;
        self.validate_listen(self.listen)
    }

    pub(super) fn validate_listen(&self, listen: SocketAddr) -> Result<(), ConfigError> {
        if self.security == Security::PlainLoopback && !is_loopback(listen.ip()) {
            let address = listen.to_string();
            return Err(ConfigError::NotLoopback { what: "the listening address".to_owned(), address });
        }
        Ok(())
    }

    fn validate_address(&self, member: &PeerMember) -> Result<(), ConfigError> {
        let bad = || ConfigError::Address { member: member.name.clone(), address: member.address.clone() };
        let (host, port) = member.address.rsplit_once(':').ok_or_else(bad)?;
        if host.is_empty() || port.parse::<u16>().is_err() {
            return Err(bad());
        }
        // A name other than localhost may later resolve to any address.
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(is_loopback);
        if self.security == Security::PlainLoopback && !local {
            let what = format!("the address of \"{}\",", member.name);
            return Err(ConfigError::NotLoopback { what, address: member.address.clone() });
        }
        Ok(())
    }
}

/// Returns whether `ip` is a loopback address: 127.0.0.0/8, also when mapped into IPv6, or `::1`.
pub(crate) fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}
