//! Rosters: the registered logs and the membership, which the primary proposes and a quorum accepts (M1, M6). This module does
//! not change the voter's state.

use super::Voter;
use crate::{Plant, planted};
use alloc::sync::Arc;
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, ListedRoster, MemberId, Roster};

impl Voter {
    /// M1: only registered members register others, and only at the lease holder's request.
    pub(super) fn accept_roster(&self, from: MemberId, roster: &Roster, out: &mut Vec<Event>) {
        let view = &self.view;
        // M6: a proposer that has not learned of a changed membership proposes no list. The other members that have not
        // learned of it either are sufficient.
        if self.may_accept(from, roster, None) && view.membership.listed.is_none() {
            let voted = view.term_seen();
            out.push(Event::Decided(Decision::RosterAccepted { to: from, roster: roster.clone(), voted }));
        }
        self.report_taken_number(from, roster, out);
    }

    /// M6: the primary derived the next list from the one that it has in force, or leaves that list unchanged to register a
    /// member's new log. Only members with the same list in force agree. Any other member may not know whose votes counted
    /// before, and would count the votes of members that are to be removed.
    pub(super) fn accept_members(&self, from: MemberId, listed: &Arc<ListedRoster>, out: &mut Vec<Event>) {
        let view = &self.view;
        let stays = view.membership.listed.as_ref().is_some_and(|own| own.list == listed.list);
        // O5: an abandonment skips editions, and changes no voter.
        let abandons = listed.list.extensions.takeover > view.takeover_term()
            && listed.list.settings() == view.settings.members
            && view.listed_before().is_empty();
        let follows = stays
            || abandons
            || listed.list.edition == view.next_edition()
            || planted(Plant::SettlesWhatItMissed);
        if follows && self.may_accept(from, &listed.roster, Some(listed)) {
            let (listed, voted) = (Arc::clone(listed), view.term_seen());
            out.push(Event::Decided(Decision::MembersAccepted { to: from, listed, voted }));
        }
        self.report_taken_number(from, &listed.roster, out);
    }

    /// M1: an earlier primary may have repeated a proposal many times, each with a higher number. Its successor would need as many
    /// repetitions to get past the number that this member accepted.
    fn report_taken_number(&self, from: MemberId, proposed: &Roster, out: &mut Vec<Event>) {
        let view = &self.view;
        let Some(number) = view.membership.roster_agreed.as_ref().map(|agreed| agreed.number) else { return };
        if from != view.me()
            && view.primary() == Some(from)
            && number > proposed.number.max(view.membership.roster.number)
        {
            out.push(Event::Decided(Decision::RosterNumberTaken { to: from, number }));
        }
    }

    fn may_accept(&self, from: MemberId, roster: &Roster, listed: Option<&Arc<ListedRoster>>) -> bool {
        let view = &self.view;
        // M2: at most one member's log differs from the roster in force, it is not this member's log, and no vote floor is
        // lowered.
        let changed: Vec<MemberId> = view
            .settings
            .ids()
            .filter(|m| {
                let at = usize::from(m.0);
                roster.incarnations.get(at) != view.membership.roster.incarnations.get(at)
            })
            .collect();
        let floor = |r: &Roster, m: MemberId| r.vote_floor.get(usize::from(m.0)).copied().unwrap_or_default();
        let floors_hold = view.settings.ids().all(|m| floor(roster, m) >= floor(&view.membership.roster, m));
        // M1: each number has only one content. A later proposer takes a higher number.
        let same = |r: &Roster| r == roster && view.membership.listed_agreed.as_ref() == listed;
        let new = view.membership.roster_agreed.as_ref().is_none_or(|r| r.number < roster.number || same(r));
        // L3: a candidate in a later term may still win with this member's vote, under the previous membership.
        let bound =
            view.voting.voted.is_some_and(|v| v.candidate != from && v.ask.term > view.announced_term());
        view.primary() == Some(from)
            && (!bound || planted(Plant::SettlesThoughVoted))
            && view.votes(view.me())
            && view.registered()
            && !view.health.log_stalled
            && roster.number > view.membership.roster.number
            && changed.len() <= 1
            && !changed.contains(&view.me())
            && floors_hold
            && new
    }

    pub(super) fn adopt_roster(&self, roster: &Roster, out: &mut Vec<Event>) {
        if roster.number > self.view.membership.roster.number {
            out.push(Event::Decided(Decision::RosterAdopted(roster.clone())));
        }
    }

    pub(super) fn adopt_members(&self, listed: &Arc<ListedRoster>, out: &mut Vec<Event>) {
        if listed.roster.number > self.view.membership.roster.number {
            out.push(Event::Decided(Decision::MembersAdopted(Arc::clone(listed))));
        }
    }
}
