//! Checks that the other members could stream from this server.

use super::Query;
use pgfo_system::finding::Check;

pub(super) const QUERIES: &[Query] = &[
    Query::new(
        Check::WalSenders,
        "SELECT format('too few WAL senders are free: %s of %s are in use, and %s other members would stream from \
         this member', used, most, {followers}), 'raise max_wal_senders and restart PostgreSQL, on the standbys \
         first; or stop other clients that stream from this member: SELECT * FROM pg_stat_replication' FROM (SELECT \
         current_setting('max_wal_senders')::int AS most, (SELECT count(*) FROM pg_stat_replication) AS used) s \
         WHERE most - used < {followers} - CASE WHEN pg_is_in_recovery() THEN 0 ELSE {streaming} END",
    )
    .lasting(),
];
