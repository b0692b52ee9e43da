//! The cluster's own list of members, once a command has changed what the configurations say (M6).

use super::processes::Roster;
use crate::events::{MemberId, MemberSettings, Settings};
use crate::prelude::*;
use serde::{Deserialize, Serialize};

/// One member, as the list has it. No secrets.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ListedMember {
    pub name: String,
    /// Where its daemon listens, `host:port`.
    pub address: String,
    /// What leads to its PostgreSQL, without a password; `None`: a witness.
    pub conninfo: Option<String>,
    pub location: String,
    pub votes: bool,
    /// What counts instead of its own configuration's priority.
    pub priority: Option<u32>,
    /// The standby from which it streams, if it is one itself; `None`: the primary.
    pub upstream: Option<String>,
    /// It left. Its number stays: logs know it by that.
    pub removed: bool,
}

impl ListedMember {
    /// Returns what decisions depend on. One that left is a witness without a vote: it does nothing.
    pub fn settings(&self) -> MemberSettings {
        MemberSettings {
            name: self.name.clone(),
            witness: self.conninfo.is_none() || self.removed,
            votes: self.votes && !self.removed,
        }
    }
}

/// The members by number. A list only grows, and a number never names another member.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberList {
    /// Grows with each change; a wish is for the one after that in force.
    pub edition: u32,
    /// The digest of what the configurations said before the first change: who began with other members is refused.
    pub origin: [u8; 32],
    /// Whom they named.
    pub first: Vec<MemberSettings>,
    pub members: Vec<ListedMember>,
    /// Whose votes counted before, while a change of voters is under way; else empty.
    pub voters_before: Vec<MemberId>,
}

impl MemberList {
    /// The edition of a request that withdraws a pending change (M9). Such a request names the members in force.
    pub const WITHDRAWAL: u32 = 0;

    /// Returns the members as decisions know them.
    pub fn settings(&self) -> Vec<MemberSettings> {
        self.members.iter().map(ListedMember::settings).collect()
    }

    /// Has settings name these members. What else it says of one, its daemon takes into its configuration.
    pub fn put_into(&self, settings: &mut Settings) {
        settings.members = self.settings();
    }

    /// Returns whose votes count.
    pub fn voters(&self) -> Vec<MemberId> {
        let numbers = (0..=u8::MAX).map(MemberId).zip(&self.members);
        numbers.filter(|(_, m)| m.votes && !m.removed).map(|(number, _)| number).collect()
    }

    /// Returns whether this can be the next list for `holder`, who leads under `settings`: nobody changes his number, the holder
    /// stays a member with PostgreSQL, and somebody votes.
    pub fn may_follow(&self, settings: &Settings, holder: MemberId) -> bool {
        let same = |(now, before): (&ListedMember, &MemberSettings)| now.name == before.name;
        let leads = self.members.get(usize::from(holder.0)).is_some_and(|m| !m.settings().witness);
        self.members.len() >= settings.members.len()
            && self.members.iter().zip(&settings.members).all(same)
            && leads
            && !self.voters().is_empty()
    }
}

/// A roster, and the list of members that counts with it (M6).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ListedRoster {
    pub roster: Roster,
    pub list: MemberList,
}
