//! Readiness checks of the WAL archive.

use super::Query;
use pgfo_system::finding::Check;

pub(super) const QUERIES: &[Query] = &[Query::new(
    Check::ArchiveTimeline,
    "SELECT 'the WAL archive has a timeline that the cluster never had, for example from a trial restore or a drill; pgfo limits this \
      standby''s restore_command to the cluster''s timelines', \
     'set archive_mode = off in trial restores, and delete that timeline''s files from the archive; until then, a restore \
      needs the cluster''s timeline in recovery_target_timeline' \
     FROM pg_stat_wal_receiver WHERE status = 'streaming' \
      AND current_setting('restore_command') LIKE ': set by pgfo%????????????????) %'",
)
.allowed("pg_has_role('pg_read_all_settings', 'USAGE')")
.lasting()];
