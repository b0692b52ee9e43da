//! Restores a backup after the storms, and compares it with the primary.

use super::arena::{Arena, RECOVERED_WITHIN};
use crate::testbed::contents::{await_replay, compare_contents};
use crate::testbed::{Deadline, mixed};
use anyhow::anyhow;

/// The directory of the WAL archive in the sandbox.
const ARCHIVE: &str = "$PGFO_DEMO_NODE/../archive";

/// Returns the settings for an archive that all members share. Like the backup tools, it refuses another file of the same name.
pub(super) fn archive_settings() -> String {
    format!(
        "archive_mode = on\nrestore_command = 'cp \"{ARCHIVE}/%f\" %p 2> /dev/null'\n\
         archive_command = 'to=\"{ARCHIVE}/%f\"; test ! -e \"$to\" || exec cmp -s %p \"$to\"; \
         mkdir -p \"{ARCHIVE}\" && cp %p \"$to.$$\" && mv \"$to.$$\" \"$to\"'"
    )
}

/// With an archive, restores the first member's backup from before the storms, which must reach the present through the archive
/// alone. Otherwise it restores a new backup of a standby.
pub(super) fn check_restore(arena: &Arena<'_>, archives: bool) -> anyhow::Result<()> {
    let _paused = arena.workload.pause();
    let (nodes, roles, deadline) = (arena.cluster.nodes(), arena.roles(), Deadline::after(RECOVERED_WITHIN));
    let primary = &nodes[roles.primary];
    // The copy grants sessions only after a checkpoint without a batch.
    let end = primary.query_one("CHECKPOINT; SELECT pg_switch_wal()")?;
    let restored = if archives {
        let restored = nodes[0].start_backup()?;
        await_replay(&restored, &end, deadline)
            .map_err(|why| anyhow!("{why}\n{}", restored.postgres_log_tail()))?;
        restored
    } else {
        let standby = &nodes[(roles.primary + 1) % roles.data];
        await_replay(standby, &end, deadline).map_err(|why| anyhow!(why))?;
        standby.back_up()?;
        standby.start_backup()?
    };
    restored.stream_from(primary)?;
    compare_contents(primary, &[&restored], deadline)?;
    mixed::verify(&restored)?;
    Ok(restored.kill_node()?)
}
