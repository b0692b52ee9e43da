//! The checks of the virtual address that need facts about other members. `pgfo vip` checks everything else.

use crate::api::vip::UNANSWERED;
use crate::config::Config;
use crate::core::MemberView;
use crate::events::{ReadinessFinding, Verdict};
use crate::set_up::network::server_of;

/// The name of the checks of the virtual address.
pub(crate) const CHECK: &str = "vip";

/// Returns whether another member is a running primary that reports no problem with the virtual address.
pub(crate) fn should_be_held_by_other(view: &MemberView) -> bool {
    let Some(primary) = view.primary().filter(|primary| *primary != view.me()) else { return false };
    let postgres = view.heartbeat(primary).and_then(|heartbeat| heartbeat.postgres);
    view.primary_status.verdict == Verdict::Reachable
        && postgres.is_some_and(|it| it.alive && it.in_recovery == Some(false))
        && view.readiness_of(primary).is_some_and(|it| it.found.iter().all(|one| one.check != CHECK))
}

/// Returns whether a standby's finding may be the primary's fault. If two members are on different segments, either can be the wrong one.
pub(crate) fn may_blame_primary(finding: &ReadinessFinding) -> bool {
    finding.what.starts_with(UNANSWERED)
}

/// Returns a finding if a failover would change the port at which clients reach PostgreSQL through the virtual address.
pub(crate) fn port_finding(config: &Config) -> Option<ReadinessFinding> {
    let ip = config.active_vip().filter(|_| !config.sharing.lets_differ("port"))?.address.ip;
    let current = config.membership.members().iter().filter(|member| !member.removed);
    let ports: Vec<(&str, u16)> = current
        .filter_map(|member| Some((member.name.as_str(), server_of(member.conninfo.as_ref()?.expose())?.1)))
        .collect();
    ports.windows(2).any(|pair| pair[0].1 != pair[1].1).then(|| {
        let ports: Vec<String> = ports.iter().map(|(name, port)| format!("{port} on {name}")).collect();
        ReadinessFinding {
            hint: false,
            check: CHECK.to_owned(),
            what: format!(
                "PostgreSQL's port differs ({}), so clients of the virtual address {ip} would not find the next primary",
                ports.join(", ")
            ),
            remedy: "use one port on all members (see \"Change a member's port\" in docs/members.md); if clients try each port, add \"port\" to config.may_differ".to_owned(),
        }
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
