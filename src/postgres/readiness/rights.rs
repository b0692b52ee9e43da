//! Checks that pgfo's role has the privileges that it will need. The remedies are the statements in docs/privileges.md.

use super::Query;
use crate::Feature;
use pgfo_system::finding::Check;

pub(super) const QUERIES: &[Query] = &[
    Query::new(
        Check::Superuser,
        "SELECT format('role %I is not a superuser, and before PostgreSQL 15 only a superuser can run ALTER SYSTEM: \
         pgfo can neither stop this member''s WAL receiver nor make it follow a new primary', current_user), \
         format('ALTER ROLE %I SUPERUSER', current_user) WHERE to_regclass('pg_parameter_acl') IS NULL \
         AND current_setting('is_superuser') <> 'on'",
    ),
    Query::new(
        Check::AlterSystem,
        "SELECT format('role %I may not set %s, which pgfo needs to stop replication, promote and follow a new \
         primary', current_user, string_agg(name, ', ')), format('on the primary: GRANT ALTER SYSTEM ON PARAMETER %s \
         TO %I', string_agg(name, ', '), current_user) FROM unnest(ARRAY['primary_conninfo', 'primary_slot_name', \
         'restore_command', 'wal_retrieve_retry_interval', 'synchronous_standby_names', 'recovery_target', \
         'recovery_target_lsn', 'recovery_target_name', 'recovery_target_time', 'recovery_target_timeline', \
         'recovery_target_xid']) name WHERE NOT has_parameter_privilege(name, 'ALTER SYSTEM') HAVING count(*) > 0",
    )
    .needs(Feature::ParameterGrants),
    Query::new(
        Check::Functions,
        "SELECT format('role %I may not run %s', current_user, string_agg(name, ', ')), \
         format('on the primary, in database %I: GRANT EXECUTE ON FUNCTION %s TO %I', current_database(), \
          string_agg(name, ', '), current_user) \
         FROM unnest(ARRAY['pg_reload_conf()', 'pg_promote(boolean, integer)', 'pg_show_all_file_settings()']) name \
         WHERE NOT has_function_privilege(name, 'EXECUTE') HAVING count(*) > 0",
    ),
    // The probe, the stop of the WAL receiver and the promotion use these objects.
    Query::new(
        Check::CatalogPrivileges,
        "SELECT format('role %I may not use %s, which a promotion needs', current_user, string_agg(name, ', ' ORDER BY name)), \
         format('on the primary, in database %I: %s', current_database(), string_agg(format('GRANT %s %s TO %I', privilege, name, \
         current_user), '; ' ORDER BY name)) FROM (SELECT oid::regprocedure::text, 'EXECUTE ON FUNCTION' FROM pg_proc \
         WHERE pronamespace = 'pg_catalog'::regnamespace AND proname IN ('pg_control_system', 'pg_control_checkpoint', \
         'pg_control_recovery', 'pg_last_wal_receive_lsn', 'pg_last_wal_replay_lsn', 'pg_is_wal_replay_paused', \
         'pg_get_wal_replay_pause_state', 'pg_walfile_name', 'pg_current_wal_lsn', 'pg_current_wal_flush_lsn', \
         'pg_current_wal_insert_lsn', 'pg_backend_pid', \
         'pg_stat_get_wal_senders', 'pg_stat_get_wal_receiver', 'pg_stat_get_activity', 'pg_show_all_settings') \
         AND NOT has_function_privilege(oid, 'EXECUTE') UNION ALL SELECT name, 'SELECT ON' \
         FROM unnest(ARRAY['pg_settings', 'pg_stat_activity', 'pg_stat_wal_receiver']) name \
         WHERE NOT has_table_privilege(name, 'SELECT')) missing (name, privilege) HAVING count(*) > 0",
    ),
    Query::new(
        Check::FileSettings,
        "SELECT format('role %I may not read pg_file_settings, so pgfo cannot find a leftover recovery target', \
         current_user), format('on the primary, in database %I: GRANT SELECT ON pg_file_settings TO %I', \
         current_database(), current_user) WHERE NOT has_table_privilege('pg_file_settings', 'SELECT')",
    ),
    Query::new(
        Check::Monitor,
        "SELECT format('role %I may not see all settings and processes, such as primary_conninfo and the WAL receiver', \
          current_user), format('on the primary: GRANT pg_monitor TO %I', current_user) \
         WHERE NOT (pg_has_role('pg_read_all_settings', 'USAGE') AND pg_has_role('pg_read_all_stats', 'USAGE'))",
    ),
    Query::new(
        Check::Rewind,
        "SELECT format('pg_rewind cannot run as role %I: the role may not run %s', current_user, string_agg(name, ', \
         ')), format('on the primary, in database %I: GRANT EXECUTE ON FUNCTION %s TO %I', current_database(), \
         string_agg(name, ', '), current_user) FROM unnest(ARRAY['pg_ls_dir(text, boolean, boolean)', \
         'pg_stat_file(text, boolean)', 'pg_read_binary_file(text)', 'pg_read_binary_file(text, bigint, bigint, \
         boolean)']) name WHERE NOT has_function_privilege(name, 'EXECUTE') HAVING count(*) > 0",
    ),
    // A cluster that was set up by hand has no such comment, and its daemons usually need the privileges locally.
    Query::new(
        Check::Privileges,
        "SELECT 'the role pgfo, which the members and the witnesses share, can read files and run commands on every data member', \
         'run `pgfo harden`' FROM pg_roles WHERE rolname = 'pgfo' AND NOT pg_is_in_recovery() \
         AND shobj_description(oid, 'pg_authid') = 'made by pgfo init' \
         AND (has_function_privilege(oid, 'pg_reload_conf()', 'EXECUTE') OR pg_has_role(oid, 'pg_read_server_files', 'USAGE'))",
    ),
    Query::new(
        Check::PasswordEnds,
        "SELECT format('the password of role %I is valid only until %s: password authentication fails after that', \
         rolname, rolvaliduntil), format('on the primary: ALTER ROLE %I VALID UNTIL ''infinity''', rolname) FROM \
         pg_roles WHERE rolname = session_user AND rolvaliduntil < now() + interval '14 days'",
    ),
];
