//! Keeps the settings of quorum commit out of `postgresql.auto.conf`, with which the commits of a restored backup would hang. They are
//! in an included file. `ALTER SYSTEM` takes precedence, and serves for as long as PostgreSQL is not seen to use that file.

use super::value::BLOCKED;
use super::{RESTART_AFTER_CRASH, STANDBY_NAMES};
use crate::connection::outcome::Outcome;
use crate::connection::sql;
use crate::included::{self, QUORUM_COMMIT, is_source};
use crate::session::Session;
use std::io;
use std::path::Path;
use tokio::time::Instant;

const SOURCES: &str = "SELECT name, sourcefile FROM pg_settings \
 WHERE name IN ('synchronous_standby_names', 'restart_after_crash') AND sourcefile IS NOT NULL";

/// Gives the entries of `postgresql.auto.conf` whose removal would expose the same value in another file, and that file.
const REDUNDANT: &str = "WITH f AS MATERIALIZED (SELECT lower(name) AS name, setting, sourcefile, seqno, applied, \
  sourcefile LIKE '%/postgresql.auto.conf' AS is_altered FROM pg_file_settings) \
 SELECT a.name, o.sourcefile FROM f a, \
  LATERAL (SELECT * FROM f WHERE name = a.name AND NOT is_altered ORDER BY seqno DESC LIMIT 1) o \
 WHERE a.name IN ('synchronous_standby_names', 'restart_after_crash') AND a.is_altered AND a.applied AND a.setting = o.setting";

/// Writes the included file for this value of `synchronous_standby_names`.
pub(super) fn write(data_dir: &Path, value: &str) -> io::Result<()> {
    let restart = (value != BLOCKED).then_some((RESTART_AFTER_CRASH, "off"));
    let content = included::content([(STANDBY_NAMES, value)].into_iter().chain(restart));
    included::write(&data_dir.join(QUORUM_COMMIT), &content).map(drop)
}

/// Returns the settings that the included file suffices to change.
pub(super) async fn governed(session: &mut Session, deadline: Instant) -> Outcome<Vec<&'static str>> {
    if session.sessionless.is_some() {
        return Ok(Vec::new());
    }
    let own = from_own_file(session, SOURCES, deadline).await?;
    let has = |name: &str, is_own: bool| own.contains(&(name.to_owned(), is_own));
    let governs = [true, !has(RESTART_AFTER_CRASH, false)].map(|it| it && has(STANDBY_NAMES, true));
    Ok(super::MANAGED_SETTINGS.into_iter().zip(governs).filter(|it| it.1).map(|it| it.0).collect())
}

/// Returns the settings that `postgresql.auto.conf` need not have, because the included file has the same values.
pub(super) async fn redundant(session: &mut Session, deadline: Instant) -> Outcome<Vec<String>> {
    Ok(from_own_file(session, REDUNDANT, deadline)
        .await?
        .into_iter()
        .filter(|it| it.1)
        .map(|it| it.0)
        .collect())
}

/// Runs a query for settings and their files, and returns for each whether its file is the included one.
async fn from_own_file(
    session: &mut Session,
    query: &'static str,
    deadline: Instant,
) -> Outcome<Vec<(String, bool)>> {
    let file = session.data_dir().join(QUORUM_COMMIT);
    let rows = session.rows(query, deadline).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, is_source(&sql::text(row, 1)?, &file)))).collect()
}
