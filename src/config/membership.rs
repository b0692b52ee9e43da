//! The registered members (names, addresses, roles, votes) and the membership digest.
//!
//! Nothing here may depend on the order of the members in the file. A [`MemberId`] is the member's index when sorted by name,
//! so it is the same on every member.

use super::conninfo::Conninfo;
use super::keys::Member;
use super::moves::Moves;
use super::protected::Protected;
use super::words::word_of;
use pgfo_events::{ListedMember, MemberId, MemberList};
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum number of members. A [`MemberId`] is one byte, and the last few values are reserved.
pub const MEMBERS_MAX: usize = 250;

/// All members, indexed by ID, and the ID of the local member. Members that come from the configuration file are sorted by
/// name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    members: Vec<Member>,
    me: MemberId,
    /// The member list after commands have changed the members of the file (M6).
    list: Option<Arc<MemberList>>,
    /// The differences between the file and that list.
    contradictions: Vec<String>,
    /// The addresses that take precedence over those of a list.
    pub moves: Moves,
    /// The members of which every login demands TLS and channel binding.
    pub protected: Protected,
    /// `node.passfile`, with which this host logs in to every member.
    pub(super) passfile: Option<PathBuf>,
}

impl Membership {
    /// Builds a membership from validated members in any order. There must be at most [`MEMBERS_MAX`] members, and `me` must be
    /// one of them.
    pub(super) fn new(mut members: Vec<Member>, me: &str, passfile: Option<&Path>) -> Self {
        assert!(members.len() <= MEMBERS_MAX, "validation limits the number of members");
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let place = (0..=u8::MAX).zip(&members).find(|(_, member)| member.name == me).map(|(id, _)| id);
        assert!(place.is_some(), "validation ensures that this member is listed");
        Self { members, me: MemberId(place.unwrap_or_default()), ..Self::empty() }.with_passfile(passfile)
    }

    pub(super) fn in_force(members: Vec<Member>, me: u8, list: MemberList, moves: Moves) -> Self {
        Self { members, me: MemberId(me), list: Some(Arc::new(list)), moves, ..Self::empty() }
    }

    pub(super) fn with_passfile(mut self, passfile: Option<&Path>) -> Self {
        for member in &mut self.members {
            member.conninfo = member.conninfo.take().map(|it| it.with_passfile(passfile));
        }
        Self { passfile: passfile.map(Path::to_owned), ..self }
    }

    /// Gives the connection strings, which have none yet, their protection.
    pub(super) fn with_protection(mut self, protected: Protected) -> Self {
        for member in &mut self.members {
            member.conninfo = member.conninfo.take().map(|it| it.with_protection(&protected, &member.name));
        }
        Self { protected, ..self }
    }

    /// Replaces the configured membership, and records the differences.
    pub(super) fn instead_of(self, configured: &Self) -> Self {
        Self { contradictions: contradictions(configured, &self), ..self }
    }

    /// Returns the effective member list, or `None` if the configuration file defines the members.
    pub fn list(&self) -> Option<&Arc<MemberList>> {
        self.list.as_ref()
    }

    /// Returns whether `list` is the effective member list. With `None`, returns whether the configuration file defines the
    /// members.
    pub fn is_by(&self, list: Option<&MemberList>) -> bool {
        self.list.as_deref() == list
    }

    /// Returns a description of each difference between the file and the effective member list.
    pub fn contradictions(&self) -> &[String] {
        &self.contradictions
    }

    /// Returns a placeholder for use while the file is being read.
    pub(super) const fn empty() -> Self {
        Self {
            members: Vec::new(),
            me: MemberId(0),
            list: None,
            contradictions: Vec::new(),
            passfile: None,
            moves: Moves::NONE,
            protected: Protected::NONE,
        }
    }

    /// Returns the members. The member at index `i` has `MemberId(i)`.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the data members that have not been removed, with their IDs.
    pub fn data_members(&self) -> impl Iterator<Item = (MemberId, &Member)> {
        self.iter().filter(|(_, member)| !member.removed && member.conninfo.is_some())
    }

    /// Returns the members with their IDs.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, &Member)> {
        (0..=u8::MAX).map(MemberId).zip(&self.members)
    }

    /// Returns the names of the members in passive locations.
    pub fn passive_members(&self) -> Vec<String> {
        self.members.iter().filter(|it| it.passive).map(|it| it.name.clone()).collect()
    }

    /// Returns this member's ID.
    pub const fn me(&self) -> MemberId {
        self.me
    }

    pub fn this_member(&self) -> &Member {
        &self.members[usize::from(self.me.0)]
    }

    /// Returns the ID of the member with this name, if there is one.
    pub fn id_of(&self, name: &str) -> Option<MemberId> {
        self.iter().find(|(_, member)| member.name == name).map(|(id, _)| id)
    }

    /// Returns the SHA-256 of the names, addresses, roles, votes and locations, sorted by name. Members of release 0.1.0
    /// compare only this digest in the handshake.
    pub fn digest(&self) -> [u8; 32] {
        self.digest_of(|member| Some(&member.location))
    }

    /// Like [`Self::digest`], but without the locations, which may differ between members. With a member list, the digest
    /// identifies that list.
    pub fn digest_without_locations(&self) -> [u8; 32] {
        match &self.list {
            Some(list) => {
                let names = list
                    .members
                    .iter()
                    .map(|m| format!("{} {} {}\n", m.name, m.votes && !list.is_passive(m), m.removed));
                Sha256::digest(names.collect::<String>()).into()
            }
            None => self.digest_of(|_| None),
        }
    }

    /// Returns the SHA-256 of the initial members' attributes that affect decisions: names, roles and votes. The other
    /// attributes in the file no longer apply once a command has changed the members.
    pub fn digest_of_first(&self) -> [u8; 32] {
        let configured = || self.members.iter().map(|m| m.listed().settings()).collect();
        let first: Vec<_> = self.list.as_ref().map_or_else(configured, |list| list.first.clone());
        let members = first.iter().map(|m| format!("{} {} {}\n", m.name, m.witness, m.votes));
        Sha256::digest(members.collect::<String>()).into()
    }

    fn digest_of(&self, location: impl Fn(&Member) -> Option<&String>) -> [u8; 32] {
        if let Some(list) = &self.list {
            // The origin identifies the initial members. All later changes were agreed by the cluster.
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
                // The length prefix keeps adjacent parts distinct.
                hash.update((part.len() as u64).to_be_bytes());
                hash.update(part.as_bytes());
            }
            hash.update([u8::from(member.votes)]);
        }
        hash.finalize().into()
    }
}

impl Member {
    /// Returns whether this member's vote counts.
    pub const fn has_vote(&self) -> bool {
        self.votes && !self.passive
    }

    /// Returns this member as an entry of a member list.
    pub fn listed(&self) -> ListedMember {
        ListedMember {
            name: self.name.clone(),
            address: self.address.to_string(),
            conninfo: self.conninfo.as_ref().map(Conninfo::without_secrets),
            location: self.location.clone(),
            votes: self.votes,
            priority: self.priority,
            upstream: self.upstream.clone(),
            removed: self.removed,
        }
    }
}

/// Describes each difference between the `[[member]]` sections and the effective member list.
fn contradictions(configured: &Membership, in_force: &Membership) -> Vec<String> {
    let mut found = Vec::new();
    for member in configured.members() {
        let name = &member.name;
        let Some(now) = in_force.members().iter().find(|m| m.name == *name && !m.removed) else {
            found.push(format!("{name} is no longer a member"));
            continue;
        };
        let (one, other) = (member.listed(), now.listed());
        let mut differs = |what: &str, is: String, differs: bool| {
            if differs {
                found.push(format!("the {what} of {name} is {is}"));
            }
        };
        differs("address", other.address.clone(), one.address != other.address);
        differs("location", other.location.clone(), one.location != other.location);
        differs(
            "vote",
            if other.votes { "counted" } else { "not counted" }.to_owned(),
            one.votes != other.votes,
        );
        let upstream = other.upstream.clone().unwrap_or_else(|| "the primary".to_owned());
        differs("upstream", upstream, one.upstream != other.upstream);
        let conninfo = other.conninfo.clone().unwrap_or_default();
        differs("conninfo", format!("{conninfo:?}"), one.conninfo != other.conninfo);
    }
    found
}
