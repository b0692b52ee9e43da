//! The membership, and the votes that make a quorum (M6). During a change of voters, the previous voters count as well: a
//! quorum is a majority of each list.

use super::{MemberView, Peer};
use crate::{Nanos, Plant, planted};
use alloc::sync::Arc;
use pgfo_events::prelude::*;
use pgfo_events::{ListedMember, ListedRoster, MemberId, MemberList, Refusal, Roster};

/// The registered event logs and the member list, in force and proposed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Whether this log was rolled back or lost (M1).
    pub forgetful: bool,
    /// The positions of this log that no peer can know (M7).
    pub unsent: Vec<super::unsent::Unsent>,
    pub roster: Roster,
    /// The last roster that this member accepted for a proposer (M1).
    pub roster_agreed: Option<Roster>,
    /// The members that came with the roster in force, or `None` if the members in the configurations apply (M6).
    pub listed: Option<Arc<ListedRoster>>,
    /// The members that came with the last roster that was accepted.
    pub listed_agreed: Option<Arc<ListedRoster>>,
    /// The edition of the settled list in this member's file, while that is newer than what the log has in force (M6).
    pub kept_edition: Option<u32>,
    /// That list, if it has no further members.
    pub kept: Option<Arc<MemberList>>,
    /// How long a newly registered log must stay silent, because it may have forgotten a promise of this length (M1).
    pub silence_owed: Nanos,
}

impl MemberView {
    /// Returns the voters from before the change in progress. The list is empty if no change is in progress.
    pub fn voters_before(&self) -> &[MemberId] {
        if planted(Plant::VotersBeforeIgnored) { &[] } else { self.listed_before() }
    }

    /// Like [`Self::voters_before`], but always as in the list in force, regardless of planted bugs.
    pub fn listed_before(&self) -> &[MemberId] {
        self.membership.listed.as_ref().map_or(&[], |listed| &listed.list.voters_before)
    }

    /// Returns whether a member's vote counts, in either list.
    pub fn votes(&self, member: MemberId) -> bool {
        self.settings.votes(member) || self.voters_before().contains(&member)
    }

    /// Returns whether these members are a quorum.
    pub fn is_quorum(&self, of: impl Fn(MemberId) -> bool) -> bool {
        let voters = self.settings.ids().filter(|m| self.settings.votes(*m));
        voters.filter(|m| of(*m)).count() >= self.quorum().needed()
            && is_majority_of(self.voters_before(), of)
    }

    /// Returns whether this member, which holds the lease, can commit a roster with the acceptances in `of`. They must be a
    /// quorum of the voters that could elect another primary without this member. A member that is about to become a voter may
    /// not even be running. `registered` is the member with a new log.
    pub(crate) fn may_commit(&self, of: impl Fn(MemberId) -> bool, registered: Option<MemberId>) -> bool {
        let voters: Vec<MemberId> = match self.voters_before() {
            [] => self.settings.ids().filter(|m| self.settings.votes(*m)).collect(),
            before => before.to_vec(),
        };
        // M1: with two voters, neither is elected without the other. So the holder does not wait for a voter that is
        // unreachable or has lost its log, because that voter could not agree.
        let me = self.me();
        let of_two = voters.len() == 2 && voters.contains(&me);
        let is_mute = |m| registered == Some(m) || !self.has_joined(m) || self.heartbeat(m).is_none();
        let spared = |m| of_two && m != me && is_mute(m);
        is_majority_of(&voters, |m| of(m) || spared(m))
    }

    /// Returns the edition of the list that follows the one in force, including a list that settles it. A member with another
    /// list in force computes another edition, because each list came with its own roster number.
    pub(crate) fn next_edition(&self) -> u32 {
        let now = self.membership.listed.as_ref().map_or(0, |listed| listed.list.edition);
        now.max(self.membership.roster.number).saturating_add(1)
    }

    /// Returns the list to request from the primary so that `members` become the members. `configured` is the digest of the
    /// members that the configuration names.
    pub fn list_request(&self, members: Vec<ListedMember>, configured: [u8; 32]) -> MemberList {
        let now = self.membership.listed.as_ref().map(|listed| &listed.list);
        MemberList {
            edition: now.map_or(1, |list| list.edition.saturating_add(1)),
            origin: now.map_or(configured, |list| list.origin),
            first: now.map_or(&self.settings.members, |list| &list.first).clone(),
            members,
            voters_before: Vec::new(),
            extensions: now.map(|list| list.extensions.clone()).unwrap_or_default(),
        }
    }

    /// Returns the list that this member has accepted as the successor of the one in force. Its proposer may or may not have
    /// committed it (M9).
    pub fn pending_list(&self) -> Option<&MemberList> {
        self.membership
            .listed_agreed
            .as_ref()
            .map(|agreed| &agreed.list)
            .filter(|list| list.edition == self.next_edition())
    }

    /// Returns whether a pending change removes a member (M9).
    pub fn has_accepted_removal(&self, member: MemberId) -> bool {
        let listed = self.pending_list().and_then(|list| list.members.get(usize::from(member.0)));
        listed.is_some_and(|m| m.removed) && !planted(Plant::RemovedIsElected)
    }

    /// Returns whether too many voters may have accepted a member's removal for it to win. No primary removes itself, so a primary
    /// has won since.
    pub fn is_being_removed(&self, member: MemberId) -> bool {
        self.has_accepted_removal(member) && self.primary() != Some(member)
    }

    /// Returns whether a member was removed from the cluster.
    pub fn has_left(&self, member: MemberId) -> bool {
        let listed =
            self.membership.listed.as_ref().and_then(|listed| listed.list.members.get(usize::from(member.0)));
        listed.is_some_and(|m| m.removed)
    }

    /// Returns whether a member's current log is registered. Until then the member has no vote, whatever the list says. An
    /// unreachable member is assumed to still have its previous log.
    pub fn has_joined(&self, member: MemberId) -> bool {
        let registered = self.membership.roster.incarnations.get(usize::from(member.0)).copied().flatten();
        let has = match member == self.me() {
            true => Some(self.process.incarnation),
            false => self.heartbeat(member).map(|heartbeat| heartbeat.incarnation),
        };
        registered.is_some() && has.is_none_or(|log| registered == Some(log))
    }

    /// Returns whether a member was added, and has not joined yet.
    pub fn is_awaited(&self, member: MemberId) -> bool {
        self.membership.listed.is_some()
            && self.membership.roster.number > 0
            && !self.has_joined(member)
            && !self.has_left(member)
    }

    /// Returns whether the list in this member's file is newer than its log: the log was lost or rolled back (M6).
    pub fn is_older_than(&self, file: &MemberList) -> bool {
        self.membership.roster.number == 0
            || file.voters_before.is_empty() && file.edition >= self.next_edition()
    }

    /// M6: returns whether a roster from `sender` may replace the list in this member's file. An older list may come from a log that
    /// was rolled back. Only a primary that holds a lease or a pause shows that a quorum still works with that list.
    pub(crate) fn may_replace_kept(&self, sender: MemberId, edition: u32) -> bool {
        let leads = self.heartbeat(sender).is_some_and(|h| {
            let protected = h.lease_left.is_some() || h.paused.is_some_and(|pause| pause.primary == sender);
            protected && h.able != Err(Refusal::NotRegistered)
        });
        self.membership.kept_edition.is_none_or(|kept| edition >= kept)
            || leads
            || planted(Plant::OlderListAdopted)
    }

    /// A member that lost its log, alone or together with all others, still uses the members that were in force. The first
    /// roster comes with those members.
    pub(super) fn keep_listed(&mut self, list: &MemberList) {
        let is_settled = list.voters_before.is_empty();
        let is_usable = is_settled && list.members.len() == self.settings.members.len();
        self.membership.kept_edition = is_settled.then_some(list.edition);
        self.membership.kept = is_usable.then(|| Arc::new(list.clone()));
        if planted(Plant::MembersLostWithLogs) {
            return;
        }
        if self.membership.roster.number == 0 {
            self.adopt_members(Some(&Arc::new(ListedRoster {
                roster: self.membership.roster.clone(),
                list: list.clone(),
            })));
        }
    }

    pub(super) fn adopt_members(&mut self, listed: Option<&Arc<ListedRoster>>) {
        match (listed, self.membership.listed.take()) {
            (Some(listed), _) => {
                self.membership.listed = Some(Arc::clone(listed));
                self.keep_members();
                if !planted(Plant::TakeoverReusesTerms) {
                    self.voting.term_frozen = self.voting.term_frozen.max(self.takeover_term());
                }
            }
            // The change was lost with its proposer, and the other members continued without it.
            (None, Some(lost)) => self.settings.members = lost.list.first.clone(),
            (None, None) => {}
        }
        let members = self.settings.members.len().max(self.peers.len());
        self.peers.resize(members, Peer::default());
    }

    /// M6: the list in force applies, whatever the configuration says now.
    pub(super) fn keep_members(&mut self) {
        if let Some(listed) = &self.membership.listed {
            listed.list.put_into(&mut self.settings);
        }
    }
}

fn is_majority_of(voters: &[MemberId], of: impl Fn(MemberId) -> bool) -> bool {
    voters.is_empty() || voters.iter().filter(|m| of(**m)).count() > voters.len() / 2
}
