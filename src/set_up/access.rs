//! The `pg_hba.conf` rules with which the members log in. They follow the policy of the operator's own rules.

use super::instance::Instance;
use super::role::{LOCAL_ROLE, ROLE, WITNESSES};
use super::{marked, network};
use pgfo_config::Member;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs as _};

/// Whether the operator's rules admit other hosts only with TLS.
const TLS_ONLY: &str = "WITH rules AS (SELECT * FROM pg_hba_file_rules WHERE error IS NULL \
 AND address NOT IN ('127.0.0.1', '::1', 'localhost', 'samehost')) \
 SELECT current_setting('ssl') = 'on' AND (EXISTS (SELECT FROM rules WHERE type = 'hostnossl' AND auth_method = 'reject') \
 OR EXISTS (SELECT FROM rules WHERE type = 'hostssl') \
 AND NOT EXISTS (SELECT FROM rules WHERE type IN ('host', 'hostnossl') AND auth_method <> 'reject'))";

/// How the members may log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// The networks from which members may connect to PostgreSQL.
    pub networks: Vec<String>,
    /// Whether the members must use TLS.
    #[serde(default)]
    pub tls_only: bool,
    /// Whether each daemon logs in to its local instance with a password, because the user `postgres` needs one there.
    #[serde(default)]
    pub local_role: bool,
    /// Whether that login has a role of its own. Earlier releases made the members' role a superuser instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_local_role_separate: bool,
    /// Whether the witnesses have their own roles, and all other addresses are rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restricted: bool,
    /// The rules for the members outside the networks. Each ends with a comment that names its member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub member_rules: Vec<String>,
}

impl Default for Access {
    fn default() -> Self {
        Self {
            networks: vec!["all".to_owned()],
            tls_only: false,
            local_role: false,
            is_local_role_separate: false,
            is_restricted: false,
            member_rules: Vec::new(),
        }
    }
}

impl Access {
    /// Determines the access for a new cluster on this instance.
    pub fn for_instance(instance: &Instance, networks: &[String]) -> anyhow::Result<Self> {
        let (tls_only, local_role) = (instance.ask(TLS_ONLY)? == [["t"]], !instance.admits_owner()?);
        let (networks, is_local_role_separate) = (networks.to_vec(), local_role);
        Ok(Self {
            networks,
            tls_only,
            local_role,
            is_local_role_separate,
            is_restricted: true,
            member_rules: Vec::new(),
        })
    }

    /// Reads the rules that pgfo wrote to this `pg_hba.conf`, if there are any.
    pub fn written(hba: &[u8]) -> Option<Self> {
        let mut access = Self { networks: Vec::new(), ..Self::default() };
        for line in marked::lines(hba) {
            match line.split_whitespace().collect::<Vec<_>>().as_slice() {
                ["local", _, role, ..] => {
                    (access.local_role, access.is_local_role_separate) = (true, *role == LOCAL_ROLE)
                }
                [.., "reject"] => access.is_restricted = true,
                [kind @ ("host" | "hostssl"), _, _, network, rest @ ..] => {
                    access.tls_only |= *kind == "hostssl";
                    match rest {
                        [_, "#", "member", _] => access.member_rules.push(line.trim_end().to_owned()),
                        _ => access.networks.push((*network).to_owned()),
                    }
                }
                _ => {}
            }
        }
        (!access.networks.is_empty() || access.is_restricted).then_some(access)
    }

    /// Returns the role with which a daemon logs in to its local instance, unless that is its operating system user.
    pub fn local_login(&self) -> Option<&'static str> {
        self.local_role.then_some(if self.is_local_role_separate { LOCAL_ROLE } else { ROLE })
    }

    /// Returns the restricted access for these networks and members. A member whose name does not resolve keeps its rules.
    #[must_use]
    pub fn for_members(&self, networks: &[String], members: &[Member]) -> Self {
        let mut member_rules = Vec::new();
        for member in members.iter().filter(|member| !member.removed) {
            let comment = format!(" # member {}", member.name);
            let Some(addresses) = addresses_of(member) else {
                member_rules
                    .extend(self.member_rules.iter().filter(|rule| rule.ends_with(&comment)).cloned());
                continue;
            };
            let role = member
                .conninfo
                .as_ref()
                .map_or_else(|| super::role::of_witness(&member.name), |_| ROLE.to_owned());
            let outside =
                addresses.into_iter().filter(|ip| !networks.iter().any(|it| network::contains(it, *ip)));
            member_rules.extend(outside.map(|ip| self.remote(&role, &network::single(ip)) + &comment));
        }
        Self { networks: networks.to_vec(), is_restricted: true, member_rules, ..self.clone() }
    }

    fn remote(&self, roles: &str, network: &str) -> String {
        let kind = if self.tls_only { "hostssl" } else { "host" };
        rule(kind, "postgres,replication", roles, network, "scram-sha-256")
    }

    /// Returns the lines for `pg_hba.conf`. They match only pgfo's roles, so no other login changes.
    pub fn rules(&self) -> Vec<String> {
        let roles = if self.is_restricted { format!("{ROLE},+{WITNESSES}") } else { ROLE.to_owned() };
        let local = self.local_login().map(|role| rule("local", "all", role, "", "scram-sha-256"));
        let remote = self.networks.iter().map(|network| self.remote(&roles, network));
        // Without this rule, one of the operator's rules for all roles would admit pgfo's roles.
        let rejected =
            if self.is_local_role_separate { format!("{roles},{LOCAL_ROLE}") } else { roles.clone() };
        let reject = self.is_restricted.then(|| rule("host", "all,replication", &rejected, "all", "reject"));
        local.into_iter().chain(remote).chain(self.member_rules.clone()).chain(reject).collect()
    }
}

fn rule(kind: &str, databases: &str, roles: &str, network: &str, method: &str) -> String {
    format!("{kind:<8}{databases:<22}{roles:<7} {network:<21} {method}")
}

/// Returns the addresses of a member's daemon and of its PostgreSQL. Debian gives a host's own name a loopback address, which the other
/// members do not see.
pub fn addresses_of(member: &Member) -> Option<BTreeSet<IpAddr>> {
    let server = member.conninfo.as_ref().and_then(|conninfo| network::server_of(conninfo.expose()));
    let mut addresses = BTreeSet::new();
    for host in server.iter().map(|(host, _)| host.as_str()).chain([member.address.host()]) {
        let resolved = (host, 0).to_socket_addrs().ok()?.map(|address| address.ip());
        addresses.extend(resolved.filter(|ip| !ip.is_loopback() || host.parse::<IpAddr>().is_ok()));
    }
    Some(addresses).filter(|addresses| !addresses.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_config::Config;

    #[test]
    fn the_rules_are_read_back_as_they_were_written() {
        let networks = vec!["10.0.0.0/24".to_owned(), "2001:db8:1234:5678:9abc::/80".to_owned()];
        let older =
            Access { networks: networks.clone(), tls_only: true, local_role: true, ..Access::default() };
        let mut members = Config::example("10.0.0.1:1", "192.0.2.7:1", "").membership.members().to_vec();
        members.iter_mut().for_each(|member| member.conninfo = None);
        let restricted = Access { is_local_role_separate: true, ..older.for_members(&networks, &members) };
        let [outside] = &restricted.member_rules[..] else { panic!("{restricted:?}") };
        assert!(outside.contains(" pgfo_w_b 192.0.2.7/32 "), "{outside}");
        for access in [Access::default(), older, restricted] {
            let hba = marked::renewed(b"local all all md5\n", &access.rules(), marked::BlockPosition::Top);
            assert_eq!(Access::written(&hba), Some(access));
        }
        assert_eq!(Access::written(b"host all all all md5\n"), None);
        let of_release_0_2 = "host    postgres,replication  pgfo    all                   scram-sha-256";
        assert_eq!(Access::default().rules(), [of_release_0_2]);
    }
}
