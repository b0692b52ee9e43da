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
    // Six WAL senders cover a base backup, the other members' trial logins, and pgfo's sessions while clients occupy every
    // connection. A rejoin and a base backup each take a temporary slot, and so may a WAL store.
    Query::new(
        Check::WalSenders,
        "SELECT format('%s is %s, which leaves too little room for a rejoin or a base backup', name, most), \
         format('raise it to at least %s on every data member, and run `pgfo restart --all`', needed) FROM (SELECT \
         'max_wal_senders', {followers} + 6 UNION ALL SELECT 'max_replication_slots', count(*) + 2 \
         FROM pg_replication_slots WHERE NOT temporary OR starts_with(slot_name::text, 'pgfo_wal_store_')) \
         s (name, needed), CAST(current_setting(name) AS int) most WHERE most < needed AND {followers} > 0",
    )
    .hint(),
];
