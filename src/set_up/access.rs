//! The `pg_hba.conf` rules with which the members log in as pgfo's role. They follow the policy of the operator's own rules.

use super::instance::Instance;
use super::{marked, role};
use serde::{Deserialize, Serialize};

/// Whether the operator's rules admit other hosts only with TLS.
const TLS_ONLY: &str = "WITH rules AS (SELECT * FROM pg_hba_file_rules WHERE error IS NULL \
 AND address NOT IN ('127.0.0.1', '::1', 'localhost', 'samehost')) \
 SELECT current_setting('ssl') = 'on' AND (EXISTS (SELECT FROM rules WHERE type = 'hostnossl' AND auth_method = 'reject') \
 OR EXISTS (SELECT FROM rules WHERE type = 'hostssl') \
 AND NOT EXISTS (SELECT FROM rules WHERE type IN ('host', 'hostnossl') AND auth_method <> 'reject'))";

/// How the role may log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// The networks from which members may connect to PostgreSQL.
    pub networks: Vec<String>,
    /// Whether the members must use TLS.
    #[serde(default)]
    pub tls_only: bool,
    /// Whether each daemon logs in to its local instance as the role, because the user `postgres` needs a password there.
    #[serde(default)]
    pub local_role: bool,
}

impl Default for Access {
    fn default() -> Self {
        Self { networks: vec!["all".to_owned()], tls_only: false, local_role: false }
    }
}

impl Access {
    /// Determines the access for a new cluster on this instance.
    pub fn for_instance(instance: &Instance, networks: &[String]) -> anyhow::Result<Self> {
        let tls_only = instance.ask(TLS_ONLY)? == [["t"]];
        Ok(Self { networks: networks.to_vec(), tls_only, local_role: !instance.admits_owner()? })
    }

    /// Reads the rules that pgfo wrote to this `pg_hba.conf`, if there are any.
    pub fn written(hba: &[u8]) -> Option<Self> {
        let mut access = Self { networks: Vec::new(), ..Self::default() };
        for line in marked::lines(hba) {
            match line.split_whitespace().collect::<Vec<_>>().as_slice() {
                ["local", ..] => access.local_role = true,
                [kind @ ("host" | "hostssl"), _, _, network, ..] => {
                    access.tls_only |= *kind == "hostssl";
                    access.networks.push((*network).to_owned());
                }
                _ => {}
            }
        }
        (!access.networks.is_empty()).then_some(access)
    }

    /// Returns the lines for `pg_hba.conf`. They match only pgfo's role, so no other login changes.
    pub fn rules(&self) -> Vec<String> {
        let rule = |kind: &str, databases: &str, network: &str| {
            format!("{kind:<8}{databases:<22}{:<8}{network:<21} scram-sha-256", role::ROLE)
        };
        let kind = if self.tls_only { "hostssl" } else { "host" };
        let remote = self.networks.iter().map(|network| rule(kind, "postgres,replication", network));
        self.local_role.then(|| rule("local", "all", "")).into_iter().chain(remote).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_are_read_back_as_they_were_written() {
        let networks = vec!["10.0.0.0/24".to_owned(), "2001:db8:1234:5678:9abc::/80".to_owned()];
        for access in [Access::default(), Access { networks, tls_only: true, local_role: true }] {
            let hba = marked::renewed(b"local all all md5\n", &access.rules(), marked::BlockPosition::Top);
            assert_eq!(Access::written(&hba), Some(access));
        }
        assert_eq!(Access::written(b"host all all all md5\n"), None);
        let of_release_0_2 = "host    postgres,replication  pgfo    all                   scram-sha-256";
        assert_eq!(Access::default().rules(), [of_release_0_2]);
    }
}
