//! The registered members: names, addresses, roles, votes; the digest.
//!
//! It must never depend on the order in which a file names the members: [`MemberId`] is the place in
//! the order of names, the same on every member.

use super::conninfo::Conninfo;
use super::words::{MemberRole, word_of};
use crate::events::{MemberId, MemberList};
use sha2::{Digest, Sha256};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The most members: [`MemberId`] is one byte, and the last few values stay free.
pub const MEMBERS_MAX: usize = 250;

/// Where a member's daemon listens for its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerAddress {
    host: String,
    port: u16,
}

impl PeerAddress {
    /// Reads `host:port`, an IPv6 address in brackets.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (host, port) = text.rsplit_once(':').ok_or("has no port")?;
        let host = match host.strip_prefix('[').map(|rest| rest.strip_suffix(']')) {
            Some(Some(inner)) if inner.parse::<std::net::Ipv6Addr>().is_ok() => inner,
            Some(_) => return Err("holds no IPv6 address in its brackets"),
            None if host.contains(':') => return Err("is an IPv6 address without brackets"),
            None => host,
        };
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_' | ':');
        if host.is_empty() || !host.chars().all(plain) {
            return Err("has no valid host");
        }
        if host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
            return Err("is no address that peers could connect to");
        }
        match port.parse() {
            Ok(port) if port > 0 => Ok(Self { host: host.to_ascii_lowercase(), port }),
            _ => Err("has no valid port"),
        }
    }

    /// Returns the host: a name or an IP address without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns whether it can be reached from the same host only.
    pub fn is_loopback(&self) -> bool {
        self.host.parse::<IpAddr>().map_or(self.host == "localhost", |ip| ip.is_loopback())
    }
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// `[[member]]`: one member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// `name`: unique without regard to case, because PostgreSQL compares standby names so; required.
    pub name: String,
    /// `address`: where its daemon listens for peers; required.
    pub address: PeerAddress,
    /// `conninfo`: how the other members reach its PostgreSQL; required on data members, an error on a
    /// witness.
    pub conninfo: Option<Conninfo>,
    /// `role`: default `data`.
    pub role: MemberRole,
    /// `location`: a name for where it is; default `default`.
    pub location: String,
    /// `votes`: whether its vote counts; default true.
    pub votes: bool,
    /// `upstream`: the standby from which it streams, if it is one itself; default: the primary.
    pub upstream: Option<String>,
    /// What `pgfo member set` gave it instead of its own `failover.priority`.
    pub priority: Option<u32>,
    /// It left: only its number is still known.
    pub removed: bool,
}

/// All members by number, and which of them this one is. As the file has them they are sorted by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    members: Vec<Member>,
    me: MemberId,
    /// What commands made of the file's members (M6).
    list: Option<Arc<MemberList>>,
    /// What the file says of them nevertheless.
    contradictions: Vec<String>,
}

impl Membership {
    /// Takes validated members in any order: at most [`MEMBERS_MAX`], `me` among them.
    pub(super) fn new(mut members: Vec<Member>, me: &str) -> Self {
        assert!(members.len() <= MEMBERS_MAX, "validation bounds the members");
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let place = (0..=u8::MAX).zip(&members).find(|(_, member)| member.name == me).map(|(id, _)| id);
        assert!(place.is_some(), "validation knows this member");
        Self { members, me: MemberId(place.unwrap_or_default()), list: None, contradictions: Vec::new() }
    }

    pub(super) fn in_force(members: Vec<Member>, me: u8, list: MemberList) -> Self {
        Self { members, me: MemberId(me), list: Some(Arc::new(list)), contradictions: Vec::new() }
    }

    /// Takes the place of what the file says.
    pub(super) fn instead_of(self, configured: &Self) -> Self {
        Self { contradictions: super::listed::contradictions(configured, &self), ..self }
    }

    /// Returns the list that is in force; `None`: what the file says is.
    pub fn list(&self) -> Option<&Arc<MemberList>> {
        self.list.as_ref()
    }

    /// Returns whether this list is in force; `None`: whether what the file says is.
    pub fn is_by(&self, list: Option<&MemberList>) -> bool {
        self.list.as_deref() == list
    }

    /// Returns in words where the file says something else than what is in force.
    pub fn contradictions(&self) -> &[String] {
        &self.contradictions
    }

    /// Returns the stand-in while a file is read.
    pub(super) const fn empty() -> Self {
        Self { members: Vec::new(), me: MemberId(0), list: None, contradictions: Vec::new() }
    }

    /// Returns the members; the one at index `i` is `MemberId(i)`.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the members with their numbers.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, &Member)> {
        (0..=u8::MAX).map(MemberId).zip(&self.members)
    }

    /// Returns this member's number.
    pub const fn me(&self) -> MemberId {
        self.me
    }

    pub fn this_member(&self) -> &Member {
        &self.members[usize::from(self.me.0)]
    }

    /// Returns the number of the member of that name, if there is one.
    pub fn id_of(&self, name: &str) -> Option<MemberId> {
        self.iter().find(|(_, member)| member.name == name).map(|(id, _)| id)
    }

    /// Returns the SHA-256 over names, addresses, roles, votes and locations, in the order of names:
    /// all that members of release 0.1.0 compare in the handshake.
    pub fn digest(&self) -> [u8; 32] {
        self.digest_of(|member| Some(&member.location))
    }

    /// As [`Self::digest`], but for what one member may have otherwise than another: where they are. Of a list it tells which one.
    pub fn digest_without_locations(&self) -> [u8; 32] {
        match &self.list {
            Some(list) => {
                let names = list.members.iter().map(|m| format!("{} {} {}\n", m.name, m.votes, m.removed));
                Sha256::digest(names.collect::<String>()).into()
            }
            None => self.digest_of(|_| None),
        }
    }

    /// Returns the SHA-256 over what decisions know of the members with whom this member began: names, roles and votes. What
    /// else a file says of them is not in force once a command has changed the members.
    pub fn digest_of_first(&self) -> [u8; 32] {
        let configured = || self.members.iter().map(|m| m.listed().settings()).collect();
        let first: Vec<_> = self.list.as_ref().map_or_else(configured, |list| list.first.clone());
        let members = first.iter().map(|m| format!("{} {} {}\n", m.name, m.witness, m.votes));
        Sha256::digest(members.collect::<String>()).into()
    }

    fn digest_of(&self, location: impl Fn(&Member) -> Option<&String>) -> [u8; 32] {
        if let Some(list) = &self.list {
            // It tells with whom this member began: all that came since is agreed.
            return list.origin;
        }
        let mut hash = Sha256::new();
        hash.update(b"pgfo membership 1");
        for member in &self.members {
            let (address, role) = (member.address.to_string(), word_of(member.role));
            let parts = [
                Some(member.name.as_str()),
                Some(&address),
                Some(role),
                location(member).map(String::as_str),
            ];
            for part in parts.into_iter().flatten() {
                // The length in front keeps neighbouring parts apart.
                hash.update((part.len() as u64).to_be_bytes());
                hash.update(part.as_bytes());
            }
            hash.update([u8::from(member.votes)]);
        }
        hash.finalize().into()
    }
}
