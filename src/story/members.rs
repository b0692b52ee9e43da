//! Owns the telling of how the members change, as an operator asked (M6).

use super::{Level, Scene, Told, told};
use crate::events::{ListedRoster, MemberId, MemberList};

/// Returns who the members are, with what sets one apart.
pub fn named(list: &MemberList) -> String {
    let here = list.members.iter().filter(|m| !m.removed);
    let names = here.map(|m| match (m.conninfo.is_some(), m.votes) {
        (true, true) => m.name.clone(),
        (false, _) => format!("{} (witness)", m.name),
        (true, false) => format!("{} (without a vote)", m.name),
    });
    names.collect::<Vec<_>>().join(", ")
}

pub(super) fn kept(scene: &Scene<'_>, list: &MemberList) -> Told {
    let text = format!(
        "{} keeps a file of the members, though its log is new or older: {}",
        scene.me(),
        named(list)
    );
    told(Level::Info, "members kept", text)
}

pub(super) fn wished(scene: &Scene<'_>, list: &MemberList, passed_on_by: Option<MemberId>) -> Told {
    let asked = match list.edition {
        MemberList::WITHDRAWAL => "that the pending membership change is withdrawn".to_owned(),
        _ => format!("that the members are {}", named(list)),
    };
    let text = match passed_on_by {
        Some(member) => format!("{} passes on to {} {asked}", scene.words.name(member), scene.me()),
        None => format!("the operator tells {} {asked}", scene.me()),
    };
    told(Level::Info, "members requested", text)
}

pub(super) fn forwarded(scene: &Scene<'_>, primary: MemberId) -> Told {
    let text = format!("{} passes it on to {}, the primary", scene.me(), scene.words.name(primary));
    told(Level::Info, "members request forwarded", text)
}

/// `who` may be another member, which is heard.
pub(super) fn proposed(who: &str, listed: &ListedRoster) -> Told {
    let text = format!("{who} proposes that the members are {}{}", named(&listed.list), step(listed));
    told(Level::Info, "members proposed", text)
}

pub(super) fn accepted(who: &str, by: &str, listed: &ListedRoster) -> Told {
    let text = format!("{who} accepts the members that {by} proposes (list {})", listed.roster.number);
    told(Level::Info, "members accepted", text)
}

pub(super) fn committed(who: &str, listed: &ListedRoster) -> Told {
    let text = format!("list {} of members is agreed, and {who} tells everybody", listed.roster.number);
    told(Level::Info, "members agreed", text)
}

pub(super) fn adopted(scene: &Scene<'_>, listed: &ListedRoster) -> Told {
    let text =
        format!("for {}, the members are {} from now on{}", scene.me(), named(&listed.list), step(listed));
    told(Level::Warning, "members changed", text)
}

pub(super) fn shared(scene: &Scene<'_>, to: MemberId) -> Told {
    let text = format!("{} tells {} who the members are, which it missed", scene.me(), scene.words.name(to));
    told(Level::Info, "members told", text)
}

fn step(listed: &ListedRoster) -> &'static str {
    if listed.list.voters_before.is_empty() {
        ""
    } else {
        "; until all know, those who voted before count as well"
    }
}
