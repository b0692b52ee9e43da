//! The daemon's side of `pgfo member`: lists the members and prepares the operator's changes for the core (M6). It checks
//! whether the cluster would still work after a change, but decides nothing.

use super::goal::{Goal, Prepared, Step};
use crate::health::instances::is_primary;
use crate::member_list::unknown;
use crate::refusals::no_change;
use crate::settings::connector;
use pgfo_api::membership::{Listed, Members};
use pgfo_api::requests::{Done, Receipt, WithdrawalReceipt};
use pgfo_config::{Config, Conninfo, MEMBERS_MAX, Member, PeerAddress};
use pgfo_core::MemberView;
use pgfo_events::{ListedMember, MemberId, MemberList, OperatorRequest};
use pgfo_operator::may_change_members;
use pgfo_system::control::ControlError;
use std::sync::Arc;

/// Returns the members, and whether a quorum knows this list.
pub(crate) fn members(view: &MemberView, config: &Config) -> Members {
    let list = view.membership.listed.as_ref().map(|listed| &listed.list);
    let is_up_to_date = |m: MemberId| {
        m == view.me() || view.heartbeat(m).is_some_and(|h| h.roster_number >= view.membership.roster.number)
    };
    let listed = (0..=u8::MAX).map(MemberId).zip(in_force(view, config)).map(|(id, member)| Listed {
        member,
        heard: view.reaches(id),
        registered: view.has_joined(id),
        key: None,
        invitation_expires: None,
    });
    let pending = pending(view, config);
    Members {
        edition: list.map_or(0, |list| list.edition),
        // The daemon applies a list shortly after the roles have adopted it.
        settled: view.listed_before().is_empty()
            && pending.is_none()
            && view.is_quorum(is_up_to_date)
            && config.membership.is_by(list),
        primary: view.primary().filter(|p| is_primary(view, *p)).map(|p| view.settings.name(p).to_owned()),
        members: listed.collect(),
        pending,
        passive: view.passive_locations().to_vec(),
    }
}

/// Describes the change that this member has accepted but that is not yet in effect (M9).
fn pending(view: &MemberView, config: &Config) -> Option<String> {
    let (proposed, in_force) = (view.pending_list()?, in_force(view, config));
    if proposed.extensions.passive != view.passive_locations() {
        return Some("the change of the passive locations".to_owned());
    }
    let (at, changed) = proposed.members.iter().enumerate().find(|(at, m)| in_force.get(*at) != Some(m))?;
    let what = match in_force.get(at) {
        _ if changed.removed => "removal",
        Some(before) if !before.removed => "change",
        _ => "addition",
    };
    Some(format!("the {what} of {}", changed.name))
}

/// Asks the primary to withdraw the pending change (M9).
pub(super) fn withdraw(view: &MemberView, config: &Config) -> Result<Prepared, ControlError> {
    if !view.listed_before().is_empty() {
        return Err(ControlError::new(
            "committed",
            "the change is committed, and completes once a majority of the former voters is connected and no pause is active",
            "reverse it afterwards with `pgfo member set` or `pgfo member add`",
        ));
    }
    if !view.votes(view.me()) {
        let why = "this member has no vote, and does not learn of pending changes";
        return Err(ControlError::new("no-voter", why, "run the command on a voting member"));
    }
    let Some(pending) = pending(view, config) else {
        return Ok(Prepared::only(Receipt::Withdrawal(WithdrawalReceipt { withdrawn: None })));
    };
    if !view.primary().is_some_and(|p| is_primary(view, p) && view.reaches(p)) {
        let remedy = "`pgfo adopt NAME` promotes a standby, also one whose removal is pending; then repeat the command";
        return Err(ControlError::new(
            "no-primary",
            "only a primary can withdraw a change, and there is none",
            remedy,
        ));
    }
    let members = in_force(view, config);
    let list = view.list_request(members.clone(), config.membership_digest());
    Ok(Prepared::new(
        Receipt::Withdrawal(WithdrawalReceipt { withdrawn: Some(pending.clone()) }),
        OperatorRequest::ChangeMembers(Arc::new(MemberList { edition: MemberList::WITHDRAWAL, ..list })),
        Goal::Withdrawal { change: pending, members, passive: view.passive_locations().to_vec() },
    ))
}

/// A withdrawal is done when the primary has replaced its proposal, and the members are still `before`.
pub(super) fn withdrawal_step(
    change: &str,
    before: &[ListedMember],
    passive: &[String],
    view: &MemberView,
    config: &Config,
) -> Step {
    let now = members(view, config);
    if now.pending.is_some() {
        return Step::Waiting(format!("{change} is still pending"));
    }
    if !now.members.iter().map(|m| &m.member).eq(before) || now.passive != passive {
        return Step::refused(format!(
            "{change} was committed first; reverse it with `pgfo member` or `pgfo location`"
        ));
    }
    Step::done(Done::Members(now))
}

/// Returns the members in the order of their numbers. The list in the event log may be newer than the configuration.
pub(crate) fn in_force(view: &MemberView, config: &Config) -> Vec<ListedMember> {
    let configured = || config.membership.members().iter().map(Member::listed).collect();
    view.membership.listed.as_ref().map_or_else(configured, |listed| listed.list.members.clone())
}

/// Refuses a change that is based on another edition than the one in force.
pub(super) fn require_edition(seen: u32, view: &MemberView) -> Result<(), ControlError> {
    let edition = view.membership.listed.as_ref().map_or(0, |listed| listed.list.edition);
    if edition != seen {
        return Err(ControlError::new(
            "changed-meanwhile",
            "the member list changed after this command read it",
            "check `pgfo member list`, and repeat the command if you still want the change",
        ));
    }
    Ok(())
}

/// Requests a member list that contains `wanted` as a new or changed entry. `seen` is the edition that the change is based on.
pub(super) fn change(
    wanted: ListedMember,
    seen: u32,
    view: &MemberView,
    config: &Config,
) -> Result<Prepared, ControlError> {
    require_edition(seen, view)?;
    let mut members = in_force(view, config);
    let before = members.iter().position(|m| m.name == wanted.name);
    // Members that have exchanged their addresses are recorded one after the other.
    usable(&wanted, &config.membership.moves.applied(&members))
        .map_err(|(problem, remedy)| ControlError::new("no-member", problem, remedy))?;
    usable_here(&wanted, before.map(|place| &members[place]), config)?;
    if before.is_none() && (config.replication.is_quorum() || view.sync_state().is_some()) {
        pgfo_config::check_synchronous_name(&wanted.name)
            .map_err(|fault| ControlError::new("no-member", fault.problem, fault.remedy))?;
    }
    match before {
        Some(place) => members[place] = wanted.clone(),
        None if wanted.removed => return Err(unknown(&wanted.name, config)),
        None => members.push(wanted.clone()),
    }
    let list = view.list_request(members, config.membership_digest());
    // The change must neither remove the primary, nor make it passive.
    possible(&list, view, |primary| {
        let listed = &list.members[usize::from(primary.0)];
        listed.settings().witness || list.is_passive(listed) && !view.is_passive(primary)
    })?;
    let receipt = Receipt::MemberChange { edition: list.edition };
    Ok(Prepared::new(
        receipt,
        OperatorRequest::ChangeMembers(Arc::new(list)),
        Goal::MemberChange { wanted, edition: seen },
    ))
}

/// A change is done when a quorum has a later edition that contains the entry.
pub(super) fn change_step(wanted: &ListedMember, edition: u32, view: &MemberView, config: &Config) -> Step {
    let now = members(view, config);
    if now.edition <= edition || !now.settled {
        let state = now.pending_with_remedy().unwrap_or_else(|| {
            "see `pgfo member list`; `pgfo member withdraw` cancels a pending change".to_owned()
        });
        return Step::Waiting(format!("the change is not committed yet, but may still be: {state}"));
    }
    if !now.members.iter().any(|m| m.member == *wanted) {
        return Step::refused(format!(
            "another change to the member list was committed first, and {} is unchanged: repeat the command if you \
             still want the change",
            wanted.name
        ));
    }
    Step::done(Done::Members(now))
}

/// Validates an entry, on its own and against the other members. The error holds the problem and its remedy.
fn usable(wanted: &ListedMember, members: &[ListedMember]) -> Result<(), (String, &'static str)> {
    let name = &wanted.name;
    if !pgfo_config::is_name(name) {
        return Err((
            format!("{name:?} is not a valid member name"),
            "use up to 63 letters, digits, \"-\", \"_\" and \".\"",
        ));
    }
    let others = || members.iter().filter(|m| m.name != *name && !m.removed);
    if let Some(alike) = members.iter().find(|m| m.name != *name && m.name.eq_ignore_ascii_case(name)) {
        return Err((
            format!("a member named {} already exists", alike.name),
            "choose a name that differs in more than letter case",
        ));
    }
    if members.len() >= MEMBERS_MAX && !members.iter().any(|m| m.name == *name) {
        let problem = format!("a cluster can have at most {MEMBERS_MAX} members, including removed ones");
        return Err((problem, "reuse the name of a removed member"));
    }
    if wanted.removed {
        return Ok(());
    }
    let address = PeerAddress::parse(&wanted.address)
        .map_err(|why| (format!("the address {:?} {why}", wanted.address), "write it as \"host:port\""))?;
    if let Some(other) = others().find(|m| m.address == address.to_string()) {
        return Err((
            format!("{address} is the address of {}", other.name),
            "give each member its own address",
        ));
    }
    if let Some(upstream) = &wanted.upstream
        && !others().any(|m| m.name == *upstream && m.conninfo.is_some())
    {
        let problem =
            format!("{name} cannot stream from {upstream}, which is not another member with PostgreSQL");
        return Err((problem, "see `pgfo member list`"));
    }
    if let Some(text) = &wanted.conninfo {
        let conninfo = Conninfo::new(text)
            .map_err(|why| (format!("conninfo: {why}"), "use the libpq connection string format"))?;
        if conninfo.has_secret() {
            return Err((
                "conninfo contains a password".to_owned(),
                "put the password in ~/.pgpass on every host",
            ));
        }
    }
    Ok(())
}

/// Refuses a new address or conninfo with which this daemon would not start again.
fn usable_here(
    wanted: &ListedMember,
    before: Option<&ListedMember>,
    config: &Config,
) -> Result<(), ControlError> {
    if wanted.removed {
        return Ok(());
    }
    if config.tls.is_none() && PeerAddress::parse(&wanted.address).is_ok_and(|address| !address.is_loopback())
    {
        let problem = format!("{} is not a loopback address, and the members have no [tls]", wanted.address);
        let remedy = "create certificates with `pgfo cert`, and add [tls] on all members first";
        return Err(ControlError::new("no-member", problem, remedy));
    }
    let is_new = before.is_none_or(|before| before.removed || before.conninfo != wanted.conninfo);
    match wanted.conninfo.as_deref().filter(|_| is_new).map(connector) {
        Some(Err(why)) => Err(ControlError::new("no-member", format!("conninfo: {why}"), why.remedy())),
        Some(Ok(_)) | None => Ok(()),
    }
}

/// Checks that the cluster can commit the change now and would still work afterwards.
pub(super) fn possible(
    list: &MemberList,
    view: &MemberView,
    deposes: impl Fn(MemberId) -> bool,
) -> Result<(), ControlError> {
    may_change_members(view, &list.voters(), deposes)
        .map_err(|why| no_change(why, |member| &list.members[usize::from(member.0)].name))
}
