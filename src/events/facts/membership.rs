//! The cluster's own list of members, which replaces the list in the configuration files after a membership change (M6).

use super::processes::Roster;
use crate::extension::extensible;
use crate::prelude::*;
use crate::{MemberId, MemberSettings, Settings, Term};
use serde::{Deserialize, Serialize};

/// One entry in the list of members. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ListedMember {
    pub name: String,
    /// The address that the member's daemon listens on, as `host:port`.
    pub address: String,
    /// The connection string of the member's PostgreSQL, without a password; `None` for a witness.
    pub conninfo: Option<String>,
    pub location: String,
    /// Whether the member has a vote while its location is active.
    pub votes: bool,
    /// A priority that overrides the one in the member's own configuration.
    pub priority: Option<u32>,
    /// The standby that this member streams from while it is a standby; `None` for the primary.
    pub upstream: Option<String>,
    /// Whether the member was removed. It keeps its number, because logs identify members by number.
    pub removed: bool,
}

impl ListedMember {
    /// Returns the settings that decisions depend on. A removed member is treated as a witness without a vote, so it is
    /// inactive.
    pub fn settings(&self) -> MemberSettings {
        MemberSettings {
            name: self.name.clone(),
            witness: self.conninfo.is_none() || self.removed,
            votes: self.votes && !self.removed,
        }
    }
}

/// The members by number. The list only grows, and a number is never reused for another member.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MemberList {
    /// Increases with each change. A request names the edition that follows the one in force.
    pub edition: u32,
    /// The digest of the configured members before the first change. A peer that started with other members is rejected.
    pub origin: [u8; 32],
    /// The configured members before the first change.
    pub first: Vec<MemberSettings>,
    pub members: Vec<ListedMember>,
    /// The previous voters while a change of voters is in progress; otherwise empty.
    pub voters_before: Vec<MemberId>,
    #[serde(default, skip_serializing_if = "ListExtensions::is_empty")]
    pub extensions: ListExtensions,
}

extensible!(MemberList { edition: u32, origin, first, members, voters_before });

crate::extensions! {
    /// The fields of a member list that were added after release 0.3.
    pub struct ListExtensions {
        /// The sorted locations whose members neither vote nor take over (M13).
        1 => passive: Vec<String>,
        /// The terms up to this one may have been used by the voters that the last takeover has replaced (O4).
        2 => takeover: Term,
        /// Whether the last takeover gives up the timeline of the one before it (O5).
        3 => abandons: bool,
    }
}

impl MemberList {
    /// The edition of a request that withdraws a pending change (M9). Such a request names the members in force.
    pub const WITHDRAWAL: u32 = 0;

    /// Returns the members in the form that decisions use.
    pub fn settings(&self) -> Vec<MemberSettings> {
        self.members.iter().map(|m| MemberSettings { votes: self.has_vote(m), ..m.settings() }).collect()
    }

    /// Returns whether a member is in a passive location.
    pub fn is_passive(&self, member: &ListedMember) -> bool {
        self.extensions.passive.contains(&member.location)
    }

    /// Returns whether a member's vote counts.
    pub fn has_vote(&self, member: &ListedMember) -> bool {
        member.votes && !member.removed && !self.is_passive(member)
    }

    /// Replaces the members in `settings` with these members, and their locations if `settings` has any. The daemon applies the
    /// other fields of each entry to its configuration.
    pub fn put_into(&self, settings: &mut Settings) {
        settings.members = self.settings();
        if !settings.extensions.locations.is_empty() {
            settings.extensions.locations = self.members.iter().map(|m| m.location.clone()).collect();
        }
    }

    /// Returns the members whose votes count.
    pub fn voters(&self) -> Vec<MemberId> {
        let numbers = (0..=u8::MAX).map(MemberId).zip(&self.members);
        numbers.filter(|(_, m)| self.has_vote(m)).map(|(number, _)| number).collect()
    }

    /// Returns whether this can be the next list for `holder`, the primary under `settings`. No member may change its number,
    /// the holder must remain a data member, and there must be at least one voter.
    pub fn may_follow(&self, settings: &Settings, holder: MemberId) -> bool {
        let same = |(now, before): (&ListedMember, &MemberSettings)| now.name == before.name;
        let leads = self.members.get(usize::from(holder.0)).is_some_and(|m| !m.settings().witness);
        self.members.len() >= settings.members.len()
            && self.members.iter().zip(&settings.members).all(same)
            && leads
            && !self.voters().is_empty()
    }
}

/// A roster, and the list of members that takes effect with it (M6).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ListedRoster {
    pub roster: Roster,
    pub list: MemberList,
}
