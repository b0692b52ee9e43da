//! Lists the failover slots (PostgreSQL 17 and later) whose loss the operator does not accept. This module only reads.

use super::format::values::literal;
use super::link::{Link, LinkError};
use super::readiness::slot_pattern;
use std::collections::BTreeSet;
use tokio::time::Instant;

const POSSIBLE: &str = "SELECT WHERE current_setting('server_version_num')::int >= 170000 AND current_setting('wal_level') = 'logical'";
/// A copy that is still temporary does not survive a promotion, and a delayed standby does not update its copies.
const USABLE: &str = "SELECT slot_name::text FROM pg_replication_slots s, to_jsonb(s) j WHERE slot_type = 'logical' \
 AND NOT temporary AND j ->> 'invalidation_reason' IS NULL \
  AND (j ->> 'synced' = 'true' AND current_setting('recovery_min_apply_delay') = '0' OR NOT pg_is_in_recovery())";

/// The queries for one value of `failover.expendable_slots`.
#[derive(Debug)]
pub struct FailoverSlots {
    ignored: String,
}

impl FailoverSlots {
    /// A table's initial copy uses a slot only briefly, so that slot is ignored too.
    pub fn except(expendable: &[String]) -> Self {
        Self { ignored: format!("{}|^pg_[0-9]+_sync_", slot_pattern(expendable)) }
    }

    /// Returns whether a server can have failover slots. The answer holds until a restart.
    pub async fn are_possible(link: &Link, deadline: Instant) -> Result<bool, LinkError> {
        Ok(!link.rows(POSSIBLE, deadline).await?.is_empty())
    }

    /// Returns the failover slots of a primary. The query fails on a standby, which may have the primary's address by now.
    pub async fn of_primary(&self, link: &Link, deadline: Instant) -> Result<BTreeSet<String>, LinkError> {
        let sql = format!(
            "SELECT pg_is_in_recovery(); {USABLE} AND j ->> 'failover' = 'true' AND slot_name::text !~ '{}'",
            self.ignored
        );
        let mut cells = link.rows(&sql, deadline).await?.into_iter().flatten().flatten();
        match cells.next().as_deref() {
            Some("f") => Ok(cells.collect()),
            _ => Err(LinkError::unasked("the server is in recovery")),
        }
    }

    /// Returns those of `slots` that no consumer could use on this server, now or after its promotion.
    pub async fn missing(
        &self,
        slots: &BTreeSet<String>,
        link: &Link,
        deadline: Instant,
    ) -> Result<BTreeSet<String>, LinkError> {
        if slots.is_empty() {
            return Ok(BTreeSet::new());
        }
        let names: Vec<String> = slots.iter().map(|name| literal(name)).collect();
        let sql = format!(
            "SELECT name FROM unnest(ARRAY[{}]) name WHERE name !~ '{}' EXCEPT {USABLE}",
            names.join(", "),
            self.ignored
        );
        Ok(link.rows(&sql, deadline).await?.into_iter().flatten().flatten().collect())
    }
}
