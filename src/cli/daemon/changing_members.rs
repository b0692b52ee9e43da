//! `pgfo member`: tells who the members are, and passes on that the operator wants others (M6). It looks whether that would leave a
//! cluster that works, and decides nothing.

use super::certificate::Peers;
use super::naming::unknown;
use super::seen::is_primary;
use crate::actors::Observer;
use crate::cli::member::report::{Listed, Members};
use crate::config::{Config, Conninfo, MEMBERS_MAX, Member, PeerAddress};
use crate::control::ControlError;
use crate::core::{MemberView, Quorum};
use crate::events::{ListedMember, MemberId, MemberList, Observation, OperatorRequest, Release};
use serde_json::{Value, json};
use std::sync::Arc;

/// Tells who the members are, and whether a quorum knows it.
pub(super) fn members(view: &MemberView, config: &Config) -> Members {
    let list = view.listed.as_ref().map(|listed| &listed.list);
    let is_up_to_date = |m: MemberId| {
        m == view.me() || view.heartbeat(m).is_some_and(|h| h.roster_number >= view.roster.number)
    };
    let listed = (0..=u8::MAX).map(MemberId).zip(in_force(view, config)).map(|(id, member)| Listed {
        member,
        heard: view.reaches(id),
        registered: view.has_joined(id),
    });
    let pending = pending(view, config);
    Members {
        edition: list.map_or(0, |list| list.edition),
        // This process may be about to begin anew, to reach them.
        settled: view.listed_before().is_empty()
            && pending.is_none()
            && view.is_quorum(is_up_to_date)
            && config.membership.is_by(list),
        primary: view.primary().filter(|p| is_primary(view, *p)).map(|p| view.settings.name(p).to_owned()),
        members: listed.collect(),
        pending,
    }
}

/// Describes the change that this member has accepted and that is not in force (M9).
fn pending(view: &MemberView, config: &Config) -> Option<String> {
    let (proposed, in_force) = (view.pending_list()?, in_force(view, config));
    let (at, changed) = proposed.members.iter().enumerate().find(|(at, m)| in_force.get(*at) != Some(m))?;
    let what = match in_force.get(at) {
        _ if changed.removed => "removal",
        Some(before) if !before.removed => "change",
        _ => "addition",
    };
    Some(format!("the {what} of {}", changed.name))
}

/// Asks the primary to withdraw the pending change (M9).
pub(super) async fn withdraw(
    view: &MemberView,
    config: &Config,
    daemon: &Observer,
) -> Result<Value, ControlError> {
    if !view.listed_before().is_empty() {
        return Err(ControlError::new(
            "committed",
            "the change is committed, and completes once most of the former voters are connected and no pause is active",
            "reverse it afterwards with `pgfo member set` or `pgfo member add`",
        ));
    }
    if !view.votes(view.me()) {
        let why = "this member has no vote, and does not learn of pending changes";
        return Err(ControlError::new("no-voter", why, "run the command on a voting member"));
    }
    let Some(pending) = pending(view, config) else { return Ok(json!({ "withdrawn": null })) };
    if !view.primary().is_some_and(|p| is_primary(view, p) && view.reaches(p)) {
        let remedy = "`pgfo adopt NAME` promotes a standby, also one whose removal is pending; then repeat the command";
        return Err(ControlError::new(
            "no-primary",
            "only a primary can withdraw a change, and there is none",
            remedy,
        ));
    }
    let in_force = view.wish_for(in_force(view, config), config.membership_digest());
    let request = Arc::new(MemberList { edition: MemberList::WITHDRAWAL, ..in_force });
    daemon.tell(Observation::OperatorRequested(OperatorRequest::ChangeMembers(request))).await;
    Ok(json!({ "withdrawn": pending }))
}

/// Returns the members by number: the log is ahead of the configuration that this process began with.
pub(super) fn in_force(view: &MemberView, config: &Config) -> Vec<ListedMember> {
    let configured = || config.membership.members().iter().map(Member::listed).collect();
    view.listed.as_ref().map_or_else(configured, |listed| listed.list.members.clone())
}

/// Asks for the list with this member as it is given, new or changed; `seen` is the edition that this is a change of.
pub(super) async fn change(
    wanted: ListedMember,
    seen: u32,
    view: &MemberView,
    config: &Config,
    peers: &Peers,
    daemon: &Observer,
) -> Result<Value, ControlError> {
    let edition = view.listed.as_ref().map_or(0, |listed| listed.list.edition);
    if edition != seen {
        return Err(ControlError::new(
            "changed-meanwhile",
            "the members were changed since they were looked at",
            "look again, and repeat the command if you still want it",
        ));
    }
    let mut members = in_force(view, config);
    let before = members.iter().position(|m| m.name == wanted.name);
    usable(&wanted, &members).map_err(|(problem, remedy)| ControlError::new("no-member", problem, remedy))?;
    match before {
        Some(place) => members[place] = wanted.clone(),
        None if wanted.removed => return Err(unknown(&wanted.name, config)),
        None => members.push(wanted.clone()),
    }
    possible(&wanted, &members, view, peers)?;
    let list = view.wish_for(members, config.membership_digest());
    let edition = list.edition;
    daemon.tell(Observation::OperatorRequested(OperatorRequest::ChangeMembers(Arc::new(list)))).await;
    Ok(json!({ "edition": edition }))
}

/// What is wrong with an entry by itself, or beside the others, with the remedy.
fn usable(wanted: &ListedMember, members: &[ListedMember]) -> Result<(), (String, &'static str)> {
    let name = &wanted.name;
    if !crate::config::is_name(name) {
        return Err((
            format!("{name:?} can't be a member's name"),
            "use up to 63 letters, digits, \"-\", \"_\" and \".\"",
        ));
    }
    let others = || members.iter().filter(|m| m.name != *name && !m.removed);
    if let Some(alike) = members.iter().find(|m| m.name != *name && m.name.eq_ignore_ascii_case(name)) {
        return Err((
            format!("there is a member {}", alike.name),
            "choose a name that differs by more than its case",
        ));
    }
    if members.len() >= MEMBERS_MAX && !members.iter().any(|m| m.name == *name) {
        let problem = format!("{MEMBERS_MAX} members are the most, and those that left are counted");
        return Err((problem, "give a member the name of one that left"));
    }
    if wanted.removed {
        return Ok(());
    }
    let address = PeerAddress::parse(&wanted.address)
        .map_err(|why| (format!("the address {:?} {why}", wanted.address), "write it as \"host:port\""))?;
    if let Some(other) = others().find(|m| m.address == address.to_string()) {
        return Err((format!("{address} is the address of {}", other.name), "give each member its own"));
    }
    if let Some(upstream) = &wanted.upstream
        && !others().any(|m| m.name == *upstream && m.conninfo.is_some())
    {
        let problem =
            format!("{upstream} is no other member with PostgreSQL, from which {name} could stream");
        return Err((problem, "see `pgfo member list`"));
    }
    if let Some(text) = &wanted.conninfo {
        let conninfo =
            Conninfo::new(text).map_err(|why| (format!("conninfo: {why}"), "write it as libpq has it"))?;
        if conninfo.has_secret() {
            return Err(("conninfo holds a password".to_owned(), "write it to ~/.pgpass on every host"));
        }
    }
    Ok(())
}

/// Whether the cluster can agree to it now, and would go on.
fn possible(
    wanted: &ListedMember,
    members: &[ListedMember],
    view: &MemberView,
    peers: &Peers,
) -> Result<(), ControlError> {
    let refused = |code: &str, why: String, remedy: &str| Err(ControlError::new(code, why, remedy));
    let Some(primary) = view.primary().filter(|p| is_primary(view, *p) && view.reaches(*p)) else {
        return refused(
            "no-primary",
            "no primary leads that could have the others agree".to_owned(),
            "see `pgfo status`",
        );
    };
    let leads = view.settings.name(primary);
    if wanted.name == leads && (wanted.removed || wanted.conninfo.is_none()) {
        let remedy = "hand over first: `pgfo switchover`";
        return refused("is-primary", format!("{leads} is the primary"), remedy);
    }
    if view.paused.is_some() || view.planned_pause.is_some() {
        return refused("paused", "the cluster is paused".to_owned(), "`pgfo resume` ends it");
    }
    let older = |m: &MemberId| peers.release(*m) == Release::V0_1;
    if let Some(old) = view.settings.others().find(older) {
        let why = format!("{} runs a release that can't change its members", view.settings.name(old));
        return refused("older-release", why, "upgrade pgfo there first");
    }
    let numbered = || (0..=u8::MAX).map(MemberId).zip(members).filter(|(_, m)| m.votes && !m.removed);
    let voters = Quorum { voters: numbered().count() };
    let heard = numbered().filter(|(id, _)| view.reaches(*id)).count();
    if voters.voters == 0 || heard < voters.needed() {
        let why = format!(
            "of the {} members that would vote, only {heard} are heard, and {} are needed to elect anybody",
            voters.voters,
            voters.needed()
        );
        return refused("no-quorum", why, "bring their daemons back, or take their votes first");
    }
    if let Some((_, missing)) = numbered().find(|(id, _)| !view.has_joined(*id)) {
        let why = format!("{} has not joined yet, and would have a vote", missing.name);
        return refused("not-joined", why, "start pgfo there first; it has joined some seconds later");
    }
    Ok(())
}
