//! The checks of the virtual address that need facts about other members. `pgfo vip` checks everything else.

use super::advice;
use pgfo_api::status::HealthFault;
use pgfo_config::Config;
use pgfo_core::{KeepsRole, MemberView};
use pgfo_events::{ClientAccess, MemberId, Verdict};
use pgfo_operator::{Action, Facts, Remedy};
use pgfo_set_up::network::server_of;
use pgfo_story::no_switchover;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::runbook::Heading;

/// Returns whether another member is a running primary that reports no problem with this member's virtual address.
pub(crate) fn should_be_held_by_other(view: &MemberView, config: &Config) -> bool {
    let Some(primary) = view.primary().filter(|primary| *primary != view.me()) else { return false };
    let postgres = view.heartbeat(primary).and_then(|heartbeat| heartbeat.postgres);
    view.primary_status.verdict == Verdict::Reachable
        && !config.sharing.lets_differ("vip.address")
        && config.vip_of(view.settings.name(primary)) == config.vip_of(&config.node.name)
        && postgres.is_some_and(|it| it.alive && it.in_recovery == Some(false))
        && view
            .readiness_of(primary)
            .is_some_and(|it| it.found.iter().all(|one| one.check != Check::Vip.name()))
}

/// G6: reports a primary that clients cannot reach, and a former primary that has switched over for that reason.
pub(super) fn faults(
    view: &MemberView,
    config: &Config,
    facts: &Facts,
    primary: Option<MemberId>,
) -> Vec<HealthFault> {
    let fault = |member: MemberId| {
        let reach = view.reach_of(member).filter(|it| it.clients == ClientAccess::InterfaceDown)?;
        let name = view.settings.name(member);
        if primary == Some(member) {
            let what = format!(
                "clients cannot reach the primary {name}, because the interface of its virtual address is down; {}",
                outlook(view, config, facts)
            );
            return Some(HealthFault::new(Heading::PrimaryNotServing, what));
        }
        let what = format!(
            "{name} switched over, because the interface of its virtual address is down; repair that link, which `ip link` shows there"
        );
        reach.gives_way.then(|| HealthFault::new(Heading::VipFails, what).about(name))
    };
    let is_current = |m: &MemberId| !view.has_left(*m) && (*m == view.me() || view.heartbeat(*m).is_some());
    view.settings.ids().filter(is_current).filter_map(fault).collect()
}

/// Returns what happens to a primary that clients cannot reach.
fn outlook(view: &MemberView, config: &Config, facts: &Facts) -> String {
    let switchover = |to| Remedy::run(view, facts, Action::SwitchOver(to));
    let name = |member| view.settings.name(member);
    if let Some(to) = view.successor() {
        return format!("it is switching over to {}", name(to));
    }
    let (why, remedy) = match view.reachable_successor() {
        Ok(_) if !view.is_quorum(|m| view.is_able(m)) => {
            ("too few members can vote".to_owned(), "correct the faults of the voters")
        }
        Ok(to) => {
            let (to, settles) = (name(to), view.link_settles());
            return format!(
                "it switches over to {to} once the link has been down for {settles}, and repeats an attempt that fails"
            );
        }
        Err(KeepsRole::Paused) => ("the cluster is paused".to_owned(), "run `pgfo resume`"),
        Err(KeepsRole::Manual) => {
            // Without a name, the command chooses no standby whose own failover.mode is manual.
            let mut choices = [None].into_iter().chain(view.settings.ids().map(Some)).map(switchover);
            let remedy =
                choices.find(|remedy| remedy.command().is_some()).unwrap_or_else(|| switchover(None));
            (
                "failover is not automatic".to_owned(),
                &*format!("run {}", advice::command(view, config, &remedy)),
            )
        }
        Err(KeepsRole::NoneReachable) => (
            "no standby can serve the address either".to_owned(),
            "connect clients to the primary's own address",
        ),
        Err(KeepsRole::Missed(member)) => (
            format!("the other members cannot connect to PostgreSQL on {}", name(member)),
            "correct those connections",
        ),
        Err(KeepsRole::Forbidden(why))
            if view.settings.ids().all(|member| switchover(Some(member)).command().is_none()) =>
        {
            (no_switchover(&view.settings, &why), "correct that")
        }
        Err(KeepsRole::Forbidden(why)) => {
            (no_switchover(&view.settings, &why), "name a successor with `pgfo switchover --to`")
        }
    };
    format!("it does not switch over, because {why}; repair the link, or {remedy}")
}

/// Returns a finding if a failover would change the port at which clients reach PostgreSQL through the virtual address.
pub(crate) fn port_finding(config: &Config) -> Option<Finding> {
    let ip = config.active_vip().filter(|_| !config.sharing.lets_differ("port"))?.address.ip;
    let current = config.membership.members().iter().filter(|member| !member.removed);
    let ports: Vec<(&str, u16)> = current
        .filter_map(|member| Some((member.name.as_str(), server_of(member.conninfo.as_ref()?.expose())?.1)))
        .collect();
    ports.windows(2).any(|pair| pair[0].1 != pair[1].1).then(|| {
        let ports: Vec<String> = ports.iter().map(|(name, port)| format!("{port} on {name}")).collect();
        let what = format!(
            "PostgreSQL's port differs ({}), so clients of the virtual address {ip} would not find the next primary",
            ports.join(", ")
        );
        let remedy = "use one port on all members (see \"Change a member's port\" in /usr/share/doc/pgfo/members.md); if clients try each port, add \"port\" to config.may_differ";
        Finding::new(Check::Vip, what, remedy)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_ports_are_a_finding_unless_they_are_intended() {
        let finding = |port: u16, rest: &str| {
            let text = format!(
                "cluster.name = 'c'\nnode.name = 'a'\ntls = {{ ca = '/x', certificate = '/x', key = '/x' }}\n\
                 postgres = {{ conninfo = 'host=/x', data_directory = '/x', bin_directory = '/x' }}\n\
                 member = [{{ name = 'a', address = 'a:1', conninfo = 'host=a' }}, \
                 {{ name = 'b', address = 'b:1', conninfo = 'host=b port={port}' }}]\n{rest}"
            );
            port_finding(&Config::parse("pgfo.toml".as_ref(), &text).unwrap().0)
        };
        let vip = "vip.address = '10.0.0.100/24'\n";
        assert!(finding(5433, vip).unwrap().what.contains("5432 on a, 5433 on b"));
        assert_eq!((finding(5432, vip), finding(5433, "")), (None, None));
        assert_eq!(finding(5433, &format!("{vip}config.may_differ = ['port']")), None);
    }
}
