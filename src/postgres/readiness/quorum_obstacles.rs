//! Finds the reasons why an instance must not change to quorum commit without the operator's choice.

use super::{Query, TABLE};
use crate::connection::link::{Link, LinkError};
use pgfo_system::finding::{Check, Finding};
use tokio::time::Instant;

/// With a fault of these checks, pgfo could not manage the settings, or they would protect no commit.
const CHECKS: [Check; 5] = [
    Check::AlterSystem,
    Check::AllowAlterSystem,
    Check::CommandLine,
    Check::QuorumCommitGrant,
    Check::SynchronousCommit,
];

const OWN_NAMES: Query = Query::new(
    Check::DefaultMode,
    "SELECT format('synchronous_standby_names is %L, which quorum commit would supersede', names), 'run `pgfo replication \
     quorum` to let commits wait only for members' FROM current_setting('synchronous_standby_names') names WHERE trim(names) <> ''",
);

/// Returns the faults that the instance would have in quorum mode, and the operator's own `synchronous_standby_names`.
pub async fn obstacles_to_quorum_commit(link: &Link, deadline: Instant) -> Result<Vec<Finding>, LinkError> {
    let concerns =
        |query: &&Query| CHECKS.contains(&query.check) && query.in_quorum_mode != Some(false) && !query.hint;
    let mut found = Vec::new();
    for query in TABLE.into_iter().flatten().filter(concerns).chain([&OWN_NAMES]) {
        let Query { since, allowed, .. } = query;
        let applies =
            format!("SELECT 1 WHERE current_setting('server_version_num')::int >= {since} AND ({allowed})");
        if link.rows(&applies, deadline).await?.is_empty() {
            continue;
        }
        for row in link.rows(query.sql, deadline).await? {
            let text = |n: usize| row.get(n).cloned().flatten().unwrap_or_default();
            found.push(Finding::new(query.check, text(0), text(1)));
        }
    }
    Ok(found)
}
