//! Damages a WAL record that a standby has received and confirmed, but has not replayed.

use crate::testbed::{Cluster, Deadline, Node, Session};
use anyhow::Result;
use std::time::Duration;

pub(super) const CREATE: &str = "CREATE TABLE report ()";
/// A report on the standby, which holds up the replay of the lock that [`WRITE`] takes.
const REPORT: &str = "BEGIN; LOCK report IN ACCESS SHARE MODE";
/// Writes a record of several pages. Returns its end, and the file and offset of the middle of one of those pages.
const WRITE: &str = "BEGIN; SET LOCAL synchronous_commit = local; LOCK report; \
 SELECT lsn, file_name, file_offset / 8192 * 8192 + 4096 \
 FROM pg_logical_emit_message(true, 'ballast', repeat('x', 65536)) lsn, pg_walfile_name_offset(lsn - 16384); COMMIT";
const WITHIN: Duration = Duration::from_secs(10);

/// Changes one byte in the standby's WAL file, and returns the session that holds up the replay. Returns `None` if the standby
/// does not stream from the primary.
pub(super) fn damage_wal(cluster: &Cluster, primary: &Node, standby: &Node) -> Result<Option<Session>> {
    let prepare = || {
        let mut report = standby.session().ok().filter(|_| standby.is_in_recovery().unwrap_or(false))?;
        report.query(REPORT, WITHIN).ok()?;
        let cells: Vec<String> = primary.query(WRITE).ok()?.into_iter().flatten().flatten().collect();
        let [end, file, offset] = <[String; 3]>::try_from(cells).ok()?;
        let sql =
            format!("SELECT pg_last_wal_receive_lsn() >= '{end}' AND pg_last_wal_replay_lsn() < '{end}'");
        let is_received = || match standby.query_one(&sql) {
            Ok(answer) if answer == "t" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        cluster.wait_until("the standby to receive a record", Deadline::after(WITHIN), is_received).ok()?;
        Some((report, file, offset))
    };
    let Some((report, file, offset)) = prepare() else { return Ok(None) };
    standby.damage_wal(&file, offset.parse()?)?;
    Ok(Some(report))
}
