//! The full probe query and its decoding. The query takes one round trip and needs only `pg_monitor`.

use super::answer::{Answer, PostmasterStart, ReceiverStatus, StartupWait, WalReceiver};
use crate::format::wal_files::timeline_of_file;
use pgfo_events::{Lsn, SystemId, Timeline};
use pgfo_system::raw_text;
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use tokio_postgres::Row;
use tokio_postgres::row::RowIndex;
use tokio_postgres::types::{FromSql, PgLsn, Type};

/// The full probe. Functions that raise an error on the wrong side of recovery are inside a CASE. A promotion during the query
/// raises 55000, and the probe is then repeated once. A role without `pg_read_all_settings` gets NULLs. A primary does not read
/// `pg_stat_activity`, which copies the state of every session. Its position is the flushed one, which a power cut cannot undo (R4).
pub(crate) const PROBE: &str = "\
SELECT s.system_identifier AS system_id, r.in_recovery, \
 CASE WHEN NOT r.in_recovery THEN pg_walfile_name(pg_current_wal_lsn()) END AS walfile, \
 CASE WHEN NOT r.in_recovery THEN pg_current_wal_flush_lsn() END AS write_lsn, \
 CASE WHEN r.in_recovery THEN pg_last_wal_receive_lsn() END AS receive_lsn, \
 CASE WHEN r.in_recovery THEN pg_last_wal_replay_lsn() END AS replay_lsn, \
 CASE WHEN r.in_recovery THEN pg_is_wal_replay_paused() ELSE false END AS replay_paused, \
 c.checkpoint_lsn, c.timeline_id AS checkpoint_tli, m.min_recovery_end_timeline AS recovery_end_tli, \
 w.pid AS receiver_pid, w.status AS receiver_status, w.received_tli, w.sender_host, w.sender_port, \
 w.latest_end_lsn AS sender_lsn, \
 w.pid IS NOT NULL AND (w.last_msg_send_time <> w.last_msg_receipt_time OR EXISTS (SELECT FROM pg_stat_activity v \
 WHERE v.pid = w.pid AND v.wait_event = 'WalReceiverMain')) AS receiver_heard, \
 a.pid AS startup_pid, a.wait_event AS startup_wait, \
 (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint AS postmaster_start, \
 CASE WHEN p.all_settings THEN current_setting('primary_conninfo') = '' END AS conninfo_empty, \
 CASE WHEN p.all_settings THEN current_setting('restore_command') = '' END AS restore_empty, \
 current_setting('synchronous_standby_names') AS sync_names, \
 (SELECT count(*) FROM pg_stat_get_wal_senders()) AS standbys, pg_backend_pid() AS backend_pid \
FROM (SELECT pg_is_in_recovery() AS in_recovery OFFSET 0) r \
 CROSS JOIN pg_control_system() s CROSS JOIN pg_control_checkpoint() c CROSS JOIN pg_control_recovery() m \
 CROSS JOIN (SELECT pg_has_role('pg_read_all_settings', 'USAGE') AS all_settings OFFSET 0) p \
 LEFT JOIN pg_stat_wal_receiver w ON true \
 LEFT JOIN LATERAL (SELECT pid, wait_event FROM pg_stat_activity \
 WHERE r.in_recovery AND backend_type = 'startup' OFFSET 0) a ON true \
LIMIT 1";

/// A text value that may contain bytes that are not UTF-8, as any setting may.
struct Text(String);

impl FromSql<'_> for Text {
    fn from_sql(_: &Type, bytes: &[u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Self(raw_text::decode(bytes)))
    }

    fn accepts(of: &Type) -> bool {
        <&str as FromSql>::accepts(of)
    }
}

/// Returns a column of a row that the simple query protocol has returned, or an empty string for NULL.
pub(crate) fn cell<'a>(row: &'a BTreeMap<String, String>, column: &str) -> &'a str {
    row.get(column).map_or("", String::as_str)
}

/// Returns the text in a column, whatever its bytes are.
pub(crate) fn text(row: &Row, column: impl RowIndex + Display) -> Result<String, tokio_postgres::Error> {
    Ok(row.try_get::<_, Text>(column)?.0)
}

/// Like [`text`], for a column that may be NULL.
pub(crate) fn optional_text(
    row: &Row,
    column: impl RowIndex + Display,
) -> Result<Option<String>, tokio_postgres::Error> {
    Ok(row.try_get::<_, Option<Text>>(column)?.map(|text| text.0))
}

pub(crate) fn lsn(row: &Row, column: &str) -> Result<Option<Lsn>, tokio_postgres::Error> {
    Ok(row.try_get::<_, Option<PgLsn>>(column)?.map(|l| Lsn(l.into())))
}

/// Returns the timeline in a signed column, or `None` if it is NULL or zero.
pub(crate) fn timeline(row: &Row, column: &str) -> Result<Option<Timeline>, tokio_postgres::Error> {
    let tli = row.try_get::<_, Option<i32>>(column)?;
    Ok(tli.and_then(|t| u32::try_from(t).ok()).filter(|t| *t > 0).map(Timeline))
}

pub(crate) fn startup_wait(row: &Row) -> Result<StartupWait, tokio_postgres::Error> {
    let event = row.try_get::<_, Option<&str>>("startup_wait")?;
    Ok(match row.try_get::<_, Option<i32>>("startup_pid")? {
        None => StartupWait::NotVisible,
        Some(_) => StartupWait::from_event(event),
    })
}

pub(crate) fn receiver(row: &Row) -> Result<Option<WalReceiver>, tokio_postgres::Error> {
    let Some(pid) = row.try_get::<_, Option<i32>>("receiver_pid")? else { return Ok(None) };
    let port = row.try_get::<_, Option<i32>>("sender_port")?;
    Ok(Some(WalReceiver {
        status: match row.try_get::<_, Option<&str>>("receiver_status")? {
            Some("streaming") => ReceiverStatus::Streaming,
            Some("waiting") => ReceiverStatus::Waiting,
            _ => ReceiverStatus::Other,
        },
        received_tli: timeline(row, "received_tli")?,
        sender_host: optional_text(row, "sender_host")?,
        sender_port: port.and_then(|p| u16::try_from(p).ok()),
        sender_lsn: lsn(row, "sender_lsn")?,
        pid,
        heard: row.try_get::<_, Option<bool>>("receiver_heard")?.unwrap_or(false),
    }))
}

pub(crate) fn answer(row: &Row) -> Result<Answer, tokio_postgres::Error> {
    let receiver = receiver(row)?;
    let walfile = row.try_get::<_, Option<&str>>("walfile")?;
    let written = walfile.and_then(timeline_of_file);
    Ok(Answer {
        // The identifier is unsigned; SQL shows it as bigint.
        system_id: SystemId(row.try_get::<_, i64>("system_id")?.cast_unsigned()),
        in_recovery: row.try_get("in_recovery")?,
        timeline: written.or_else(|| receiver.as_ref().and_then(|r| r.received_tli)),
        checkpoint_lsn: lsn(row, "checkpoint_lsn")?,
        checkpoint_timeline: timeline(row, "checkpoint_tli")?.unwrap_or_default(),
        recovery_end_timeline: timeline(row, "recovery_end_tli")?,
        write_lsn: lsn(row, "write_lsn")?,
        receive_lsn: lsn(row, "receive_lsn")?,
        replay_lsn: lsn(row, "replay_lsn")?,
        replay_paused: row.try_get("replay_paused")?,
        receiver,
        startup_wait: startup_wait(row)?,
        postmaster_start: PostmasterStart(row.try_get("postmaster_start")?),
        primary_conninfo_empty: row.try_get("conninfo_empty")?,
        restore_command_empty: row.try_get("restore_empty")?,
        synchronous_standby_names: text(row, "sync_names")?,
        standbys: u32::try_from(row.try_get::<_, i64>("standbys")?).unwrap_or(u32::MAX),
        backend_pid: row.try_get("backend_pid")?,
    })
}
