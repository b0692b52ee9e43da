//! Filters what a removed member sends (K4). It may learn of its removal and of the primaries since then, but nothing that it
//! says has an effect on this member.

use super::orders::is_order;
use pgfo_core::MemberView;
use pgfo_events::{Heartbeat, MemberId, Message, Term, Verdict};
use std::sync::Arc;

/// Returns the part of a message that the roles may see.
pub(crate) fn admitted(view: &MemberView, from: MemberId, message: Message) -> Option<Message> {
    if !view.has_left(from) {
        return Some(message);
    }
    // M6: its vote counts until the second step of its removal.
    if view.votes(from) {
        return Some(message).filter(|message| !is_order(view, from, message));
    }
    match message {
        // Only the numbers by which the sender is behind remain. The roles answer them with the member list and the history.
        Message::Heartbeat(heartbeat) => Some(Message::Heartbeat(Arc::new(Heartbeat {
            announced: heartbeat.announced.filter(|winner| view.winners.history.contains(winner)),
            roster_number: heartbeat.roster_number.min(view.membership.roster.number),
            verdict: Verdict::Unknown,
            term_seen: Term(0),
            heard_flushed: Vec::new(),
            postgres: None,
            paused: None,
            resumed: None,
            lease_left: None,
            ..Heartbeat::clone(&heartbeat)
        }))),
        Message::HistoryRequested => Some(message),
        // This member is inactive, and the sender may have been added again before it.
        Message::MembersCommitted(_) if view.has_left(view.me()) => Some(message),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use pgfo_events::{ListedMember, ListedRoster, MemberList, Roster};

    const REMOVED: MemberId = MemberId(2);

    fn view(voters_before: Vec<MemberId>) -> MemberView {
        let members = ["a", "b", "c"].map(|name| ListedMember {
            name: name.to_owned(),
            address: format!("{name}:1"),
            conninfo: None,
            location: String::new(),
            votes: name != "c",
            priority: None,
            upstream: None,
            removed: name == "c",
        });
        let list = MemberList {
            edition: 2,
            origin: [0; 32],
            first: Vec::new(),
            members: members.into(),
            voters_before,
            extensions: pgfo_events::ListExtensions::default(),
        };
        let text = "[cluster]\nname = \"c\"\n[node]\nname = \"a\"\n[postgres]\nconninfo = \"host=h\"\n\
            data_directory = \"/d\"\nbin_directory = \"/b\"\n\
            [[member]]\nname = \"a\"\naddress = \"127.0.0.1:1\"\nconninfo = \"host=h\"\n";
        let config = pgfo_config::Config::parse("pgfo.toml".as_ref(), text).unwrap().0;
        let mut view = MemberView::new(config.settings());
        list.put_into(&mut view.settings);
        view.membership.listed = Some(Arc::new(ListedRoster { roster: Roster::default(), list }));
        view
    }

    #[test]
    fn a_removed_member_gives_no_order_and_votes_only_until_its_removal_is_settled() {
        let (settled, unsettled) = (view(Vec::new()), view(vec![MemberId(0), MemberId(1), REMOVED]));
        let order = Message::PauseDeclaredOver(pgfo_events::PauseId {
            term: Term(1),
            primary: MemberId(0),
            number: 1,
        });
        let list = Message::MembersCommitted(settled.membership.listed.clone().unwrap());
        let passes = |view, from, message: &Message| admitted(view, from, message.clone()).is_some();
        assert!(passes(&settled, MemberId(1), &order) && passes(&settled, MemberId(1), &list));
        assert!(!passes(&settled, REMOVED, &order) && !passes(&unsettled, REMOVED, &order));
        assert!(!passes(&settled, REMOVED, &list));
        let response = Message::RosterNumberTaken(3);
        assert!(passes(&unsettled, REMOVED, &response) && !passes(&settled, REMOVED, &response));
        assert!(passes(&settled, REMOVED, &Message::HistoryRequested));
    }
}
