//! Moves the members to the addresses that the options list. An address counts only once its member answers there, so a mistyped
//! one stops no member.

use super::exchange::{Question, Reply};
use super::note::note;
use super::supervisor::Supervisor;
use crate::member_hosts::MemberHost;
use crate::{load, member, member_move};
use pgfo_config::Config;
use pgfo_host::exit::Refusal;
use pgfo_set_up::files;
use pgfo_system::finding::Check;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

const CHANGE_WITHIN: Duration = Duration::from_secs(30);
const REMEDY: &str =
    "start every member with the same PGFO_MEMBERS and PGFO_WITNESSES, or correct these lists";

/// Replaces the listening addresses in the configuration at which the other members can no longer reach this one.
pub(super) fn update_listeners(supervisor: &Supervisor, config: &Config) -> anyhow::Result<()> {
    let daemon = config.node.listen.map(|it| (it, supervisor.me.address.port()));
    for (old, port) in
        daemon.into_iter().chain(config.http.as_ref().map(|it| (it.listen.covering(), it.listen.port())))
    {
        let was_own = old.ip().to_string() == config.this_member().address.host();
        let is_outdated = was_own || TcpListener::bind((old.ip(), 0)).is_err();
        let new = SocketAddr::new(if is_outdated { supervisor.listen } else { old.ip() }, port);
        replace(supervisor, &format!("listen = \"{old}\""), &format!("listen = \"{new}\""))?;
    }
    Ok(())
}

fn replace(supervisor: &Supervisor, old: &str, new: &str) -> anyhow::Result<()> {
    if old == new {
        return Ok(());
    }
    files::change(&supervisor.home.config, |text| {
        String::from_utf8_lossy(text).replace(old, new).into_bytes()
    })
}

/// Returns the members that answer. They are asked at once, because each abandoned address takes a whole timeout.
fn answering<'a>(supervisor: &Supervisor, hosts: impl Iterator<Item = &'a MemberHost>) -> Vec<MemberHost> {
    let answers = |host| matches!(supervisor.peers.ask(host, &Question::Greet), Reply::Greeted);
    std::thread::scope(|scope| {
        let threads =
            Vec::from_iter(hosts.map(|host| scope.spawn(move || answers(host).then(|| host.clone()))));
        threads
            .into_iter()
            .filter_map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// Takes the next steps of a move. Fails until the member list has the addresses of the options, and reports that in the status.
pub(super) fn follow(supervisor: &Supervisor) -> Result<(), Refusal> {
    let config = load(&supervisor.home.config)?;
    let members = member::members(&config).map_err(|why| Refusal::from(&why))?;
    let differing = Vec::from_iter(supervisor.args.all().filter_map(|host| {
        let listed = &members.find(&host.name)?.member;
        let in_use = &config.membership.members().iter().find(|it| it.name == host.name)?.address;
        let before = MemberHost { address: in_use.clone(), ..host.clone() };
        (listed.address != host.address.to_string() || before != *host).then_some((host, before, listed))
    }));
    let answering = answering(supervisor, differing.iter().flat_map(|(host, before, _)| [*host, before]));
    let (mut found, mut arrived, mut departed) = (Vec::new(), Vec::new(), Vec::new());
    for (host, before, listed) in differing {
        let (name, address, in_use) = (&host.name, &host.address, &before.address);
        if !answering.contains(host) {
            found.push(format!("{name} keeps the address {in_use}, because it does not answer at {address}"));
            continue;
        }
        found.push(format!("the member list does not have the address {address} of {name} yet"));
        arrived.push(host.clone());
        // If both addresses answer, one may lead to a clone. The members then try the new one before they record it.
        if in_use != address && !answering.contains(&before) {
            note(format!("{name} has moved from {in_use} to {address}"));
            departed.push(member_move::moved(listed, address)?);
        }
    }
    supervisor.report(Check::Members, found.iter().map(|what| (what.clone(), REMEDY)))?;
    if !departed.is_empty() && config.membership.list().is_some() {
        member_move::use_locally(&config, &departed)?;
    }
    if !arrived.is_empty() && member::can_record(&config)? {
        // The daemon and the PostgreSQL of a member with an empty volume start only after this change.
        member::record_moves(&config, &arrived, true, CHANGE_WITHIN)?;
    }
    if !found.is_empty() {
        return Err(Refusal::refused("waiting for the members to move"));
    }
    // The spare copy of the member list counts only if it has the address of this member's section.
    let written = config.with_members(None)?;
    let (old, new) = (&written.this_member().address, &config.this_member().address);
    if written.membership.members().iter().all(|it| it.address != *new) {
        replace(supervisor, &format!("address = \"{old}\""), &format!("address = \"{new}\""))?;
    }
    Ok(())
}
