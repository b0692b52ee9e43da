//! Chooses the `application_name` under which a member streams from its next upstream.

use crate::connection::outcome::{OperationError, Outcome};
use crate::connection::sql;
use crate::conninfo::ConnInfo;
use crate::failover::settings::UpstreamSettings;
use crate::readiness::lists;
use crate::session::statements::NAMING;
use crate::session::{Session, alter_set};
use crate::synchronous::BLOCKED;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The settings that the name depends on, besides `primary_conninfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Naming {
    pub cluster_name: String,
    pub synchronous_standby_names: String,
}

impl Naming {
    /// Returns the name of `member`, whose `primary_conninfo` is or was `former`. That is the operator's `application_name`, or
    /// else the member name. `cluster_name` is used only where synchronous replication may depend on it. In quorum mode, it is
    /// always the member name.
    pub fn name(&self, former: &str, member: &str) -> String {
        let (cluster, synchronous) = (&self.cluster_name, &self.synchronous_standby_names);
        if synchronous == BLOCKED {
            return member.to_owned();
        }
        let is_generic = is_debian_default(cluster);
        // Earlier releases copied Debian's `cluster_name` into `application_name`.
        let given = ConnInfo::application_name_of(former).filter(|name| !(is_generic && name == cluster));
        // Each member's setting may list only the other members.
        let may_be_listed = lists(synchronous, cluster) || !is_generic && !synchronous.is_empty();
        let keeps = !cluster.is_empty() && may_be_listed && !lists(synchronous, member);
        given.unwrap_or_else(|| if keeps { cluster.clone() } else { member.to_owned() })
    }
}

/// Returns the name that the WAL receiver sends. PostgreSQL overrides `fallback_application_name`.
pub fn receiver_name(primary_conninfo: &str, cluster_name: &str) -> String {
    let given = ConnInfo::parameters_of(primary_conninfo).unwrap_or_default().remove("application_name");
    let fallback = if cluster_name.is_empty() { "walreceiver" } else { cluster_name };
    given.filter(|name| !name.is_empty()).unwrap_or_else(|| fallback.to_owned())
}

/// Returns whether standbys get this name by default, so that it does not identify one of them.
pub(crate) fn is_default_name(name: &str) -> bool {
    name == "walreceiver" || is_debian_default(name)
}

/// Debian names every cluster `VERSION/NAME`, so the name is the same on all hosts.
fn is_debian_default(cluster_name: &str) -> bool {
    cluster_name.split_once('/').is_some_and(|(version, _)| version.parse::<u8>().is_ok())
}

impl Session {
    /// Returns the settings that this server's name as a standby depends on.
    pub async fn naming(&mut self, deadline: Instant) -> Outcome<Naming> {
        self.open(deadline).await?;
        if let Some(standby) = &self.sessionless {
            let [cluster_name, synchronous_standby_names] =
                standby.values(["cluster_name", "synchronous_standby_names"], deadline).await?;
            return Ok(Naming { cluster_name, synchronous_standby_names });
        }
        let row = self.row(NAMING, &[], deadline).await?;
        Ok(Naming { cluster_name: row.try_get(0)?, synchronous_standby_names: sql::text(&row, 1)? })
    }

    /// Sets `application_name` in `primary_conninfo`. The WAL receiver reconnects at once.
    pub async fn stream_as(&mut self, name: &str, deadline: Instant) -> Outcome<()> {
        let (_, mut parameters) = self.changeable_upstream(deadline).await?;
        parameters.insert("application_name".to_owned(), name.to_owned());
        let statement = alter_set("primary_conninfo", &ConnInfo::of_parameters(&parameters));
        self.alter(&[statement], deadline).await
    }

    /// Replaces `primary_conninfo` if it is still `before`, and returns whether it was. The WAL receiver reconnects at once.
    pub async fn replace_receiver(&mut self, before: &str, after: &str, deadline: Instant) -> Outcome<bool> {
        if self.changeable_upstream(deadline).await?.0.primary_conninfo.value != before {
            return Ok(false);
        }
        // The original error would quote the statement, which can contain a password.
        let hidden = |_| OperationError::Unknown("ALTER SYSTEM SET primary_conninfo failed".to_owned());
        self.alter(&[alter_set("primary_conninfo", after)], deadline).await.map_err(hidden).map(|()| true)
    }

    /// Reloads the configuration, which is the only way to end the wait of `wal_retrieve_retry_interval`.
    pub async fn retry_streaming(&mut self, deadline: Instant) -> Outcome<()> {
        self.changeable_upstream(deadline).await?;
        self.alter(&[], deadline).await
    }

    /// Returns the upstream settings and the parameters of `primary_conninfo`, unless they must not be changed now.
    pub(crate) async fn changeable_upstream(
        &mut self,
        deadline: Instant,
    ) -> Outcome<(UpstreamSettings, BTreeMap<String, String>)> {
        let failed = |why: &str| OperationError::Failed(why.to_owned());
        let settings = self.read_upstream_settings(deadline).await?;
        // E2: a freeze must not be undone.
        if settings.are_untied() || settings.primary_conninfo.value.is_empty() {
            return Err(failed("the standby has stopped its WAL receiver for an election"));
        }
        if self.upstream_is_fixed(deadline).await? {
            return Err(failed("primary_conninfo is set on PostgreSQL's command line"));
        }
        let parameters = ConnInfo::parameters_of(&settings.primary_conninfo.value);
        Ok((settings, parameters.map_err(|_| failed("primary_conninfo is not a valid connection string"))?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_streams_under_its_name_unless_the_operator_chose_another() {
        for (former, cluster, synchronous, expected) in [
            ("", "", "", "node1"),
            ("", "15/main", "", "node1"),
            ("", "15/main", "ANY 1 (node2, node3)", "node1"),
            ("host=a application_name=15/main", "15/main", "*", "node1"),
            ("host=a", "shop", "", "node1"),
            ("", "shop", "ANY 1 (Node1, node2)", "node1"),
            ("host=a application_name=mine", "15/main", "node1", "mine"),
            ("", "15/main", "\"15/main\"", "15/main"),
            ("host=a application_name=mine", "pg1", BLOCKED, "node1"),
            ("", "pg1", "pg2, pg3", "pg1"),
        ] {
            let naming =
                Naming { cluster_name: cluster.into(), synchronous_standby_names: synchronous.into() };
            assert_eq!(naming.name(former, "node1"), expected, "{former:?} with {naming:?}");
        }
    }
}
