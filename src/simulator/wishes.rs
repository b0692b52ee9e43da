//! What a simulated operator asks for with `pgfo member`: that others vote, or that a member goes or comes back.

use crate::core::MemberView;
use crate::events::{ListedMember, MemberId, MemberList};

/// Returns the list that a member would ask the primary for, so that these vote.
pub(super) fn wish_for_voters(view: &MemberView, votes: impl Fn(MemberId) -> bool) -> MemberList {
    wish_for(view, |number, m| m.votes = votes(number))
}

/// Returns the list that a member would ask the primary for, so that this one is a member, or is none.
pub(super) fn wish_for_member(view: &MemberView, member: MemberId, removed: bool) -> MemberList {
    wish_for(view, |number, m| {
        if number == member {
            (m.removed, m.votes) = (removed, !removed);
        }
    })
}

fn wish_for(view: &MemberView, change: impl Fn(MemberId, &mut ListedMember)) -> MemberList {
    let named = view.settings.ids().zip(&view.settings.members);
    let members = named.map(|(number, m)| {
        let mut listed = ListedMember {
            name: m.name.clone(),
            address: String::new(),
            // Who has left counts as a witness for the time being.
            conninfo: (!m.witness || view.has_left(number)).then(String::new),
            location: String::new(),
            votes: m.votes,
            priority: None,
            upstream: None,
            removed: view.has_left(number),
        };
        change(number, &mut listed);
        listed
    });
    view.wish_for(members.collect(), [0; 32])
}
