//! Settings that a failover could not change, or that would be wrong after it.

use super::Check;

/// What a standby must have as high as its primary, or pauses replay; all are numbers.
pub(in crate::postgres) const ALIKE: &str = "SELECT name, setting FROM pg_settings WHERE name IN ('max_connections', \
 'max_worker_processes', 'max_wal_senders', 'max_prepared_transactions', 'max_locks_per_transaction')";

pub(super) const CHECKS: [Check; 9] = [
    // A freeze does without it.
    Check::new(
        "upstream-fixed",
        "SELECT 'primary_conninfo is given on PostgreSQL''s command line, where it can''t be changed: this member can be \
          promoted, but follows only whom that names', \
         'take it out of the options that PostgreSQL is started with (its unit, container or pg_ctl -o), put it into \
          postgresql.conf, and restart PostgreSQL' \
         FROM pg_settings WHERE name = 'primary_conninfo' AND source = 'command line'",
    ),
    Check::new(
        "command-line",
        "SELECT format('%s is given on PostgreSQL''s command line, where it can''t be changed: this member can neither be \
          promoted nor follow another', string_agg(name, ', ' ORDER BY name)), \
         'take it out of the options that PostgreSQL is started with (its unit, container or pg_ctl -o), put it into \
          postgresql.conf, and restart PostgreSQL' \
         FROM pg_settings WHERE source = 'command line' AND (name IN ('primary_slot_name', \
          'restore_command', 'wal_retrieve_retry_interval', 'synchronous_standby_names') \
          OR name LIKE 'recovery\\_target%' AND setting NOT IN ('', 'latest', 'on', 'pause')) HAVING count(*) > 0",
    ),
    Check::new(
        "allow-alter-system",
        "SELECT 'allow_alter_system is off: this member can neither be promoted nor follow another', \
         'set allow_alter_system = on in postgresql.conf, and reload PostgreSQL' \
         WHERE current_setting('allow_alter_system', true) = 'off'",
    ),
    Check::new(
        "configuration",
        "SELECT format('PostgreSQL takes nothing of its configuration at a reload, for an error in %s, line %s: %s', \
          sourcefile, sourceline, error), 'mend that line, and reload PostgreSQL' \
         FROM pg_file_settings WHERE error IS NOT NULL AND NOT EXISTS (SELECT FROM pg_file_settings WHERE applied) \
         ORDER BY name IS NOT NULL, seqno LIMIT 1",
    )
    .allowed(
        "has_table_privilege('pg_file_settings', 'SELECT') \
         AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE')",
    ),
    Check::new(
        "hot-standby",
        "SELECT 'hot_standby is off: once it is a standby, this PostgreSQL lets nobody in, pgfo included', \
         'set hot_standby = on, and restart PostgreSQL' WHERE current_setting('hot_standby') = 'off'",
    ),
    Check::new(
        "wal-level",
        "SELECT 'wal_level is minimal: no standby can follow this member', \
         'set wal_level = replica, and restart PostgreSQL' WHERE current_setting('wal_level') = 'minimal'",
    ),
    Check::new(
        "read-only",
        "SELECT 'default_transaction_read_only is on: promoted, this member would refuse its clients'' writes', \
         'set default_transaction_read_only = off in its configuration, and reload PostgreSQL: a standby is read-only \
          by itself' \
         FROM pg_settings WHERE name = 'default_transaction_read_only' AND reset_val = 'on' \
          AND source IN ('configuration file', 'command line')",
    ),
    Check::new(
        "no-rewind",
        "SELECT 'pg_rewind can''t be used: wal_log_hints is off, and there are no data checksums', \
         'set wal_log_hints = on, and restart PostgreSQL; without it an old primary may need a whole base backup' \
         WHERE current_setting('wal_log_hints') = 'off' AND current_setting('data_checksums') = 'off'",
    )
    .hint(),
    Check::new(
        "no-rewind",
        "SELECT 'pg_rewind can''t be used: full_page_writes is off', 'set full_page_writes = on, and reload PostgreSQL' \
         WHERE current_setting('full_page_writes') = 'off'",
    )
    .hint(),
];
