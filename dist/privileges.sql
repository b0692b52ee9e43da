-- Standbys stream as this role, each through its replication slot if it has one.
CREATE ROLE pgfo LOGIN REPLICATION;
-- Monitor the WAL receiver, the standbys, the startup process and the settings.
GRANT pg_monitor TO pgfo;
-- Stop the WAL receiver, and follow another primary.
GRANT ALTER SYSTEM ON PARAMETER primary_conninfo, primary_slot_name, restore_command, wal_retrieve_retry_interval TO pgfo;
GRANT EXECUTE ON FUNCTION pg_reload_conf() TO pgfo;
-- Find and remove a recovery target that an earlier restore left behind.
GRANT SELECT ON pg_file_settings TO pgfo;
GRANT EXECUTE ON FUNCTION pg_show_all_file_settings() TO pgfo;
GRANT ALTER SYSTEM ON PARAMETER recovery_target, recovery_target_lsn, recovery_target_name, recovery_target_time,
  recovery_target_xid, recovery_target_timeline TO pgfo;
-- Promote a standby.
GRANT EXECUTE ON FUNCTION pg_promote(boolean, integer) TO pgfo;
-- Manage quorum commit.
GRANT ALTER SYSTEM ON PARAMETER synchronous_standby_names, restart_after_crash TO pgfo;
-- Shorten a shutdown by checkpoints, run pg_rewind, compare a standby's WAL with the primary's, and read the primary's archive gap.
GRANT pg_checkpoint TO pgfo;
GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean), pg_read_binary_file(text),
  pg_read_binary_file(text, bigint, bigint, boolean) TO pgfo;
