//! The server from which a rewind or a base backup copies. The check that it can be read runs before PostgreSQL is stopped, and
//! changes nothing.

use super::Job;
use super::error::RejoinError;
use super::mounts::names_in;
use super::primary::Primary;
use super::room::is_data;
use super::tools::{FILES_MAX, Tools, last_words};
use crate::{CommandEnd, ConnInfo, Link};
use pgfo_events::rejoin::Method;
use std::fmt::Write as _;
use std::time::Duration;

/// Matches the paths that neither program reads.
const NEVER_READ: &str =
    "(^|/)(pgsql_tmp|[.]s[.]PGSQL[.])|^pg_(dynshmem|notify|replslot|serial|snapshots|stat_tmp|subtrans)/";
/// Returns the functions of `pg_rewind` that the role may not execute.
const MISSING_FUNCTIONS: &str = "SELECT f FROM unnest(ARRAY['pg_ls_dir(text, boolean, boolean)', 'pg_stat_file(text, boolean)', \
    'pg_read_binary_file(text)', 'pg_read_binary_file(text, bigint, bigint, boolean)']) f \
    WHERE NOT has_function_privilege(f, 'EXECUTE')";
/// Returns whether commits wait for a standby, and whether much may be dirty. Each changed page needs only a few bytes of WAL.
const BEFORE_BACKUP: &str = "SELECT NOT pg_is_in_recovery() AND current_setting('synchronous_standby_names') <> '', \
    pg_size_bytes(current_setting('shared_buffers')) > (256 << 20) \
    AND CASE WHEN pg_is_in_recovery() THEN false ELSE pg_current_wal_lsn() - redo_lsn > (4 << 20) END, \
    (SELECT setting FROM pg_settings WHERE name = 'checkpoint_timeout') FROM pg_control_checkpoint()";

/// The checkpoint with which a base backup begins.
pub(super) struct BackupCheckpoint {
    pub(super) is_spread: bool,
    /// A spread checkpoint may have to wait for another one.
    pub(super) length_max: Duration,
}

/// A session with the source.
pub(super) struct Source<'s> {
    tools: &'s Tools,
    job: &'s Job,
    primary: &'s Primary<'s>,
    /// `None` if the source is the primary.
    standby: Option<Link>,
}

impl<'s> Source<'s> {
    pub(super) fn open(
        tools: &'s Tools,
        job: &'s Job,
        primary: &'s Primary<'s>,
    ) -> Result<Self, RejoinError> {
        let standby = job.source.as_ref().map(|source| tools.open(source)).transpose();
        let unreachable =
            |why| RejoinError::Unreachable(format!("could not connect to the standby to copy: {why}"));
        Ok(Self { tools, job, primary, standby: standby.map_err(unreachable)? })
    }

    /// Returns the source's tablespaces with their locations.
    pub(super) fn tablespaces(&self) -> Result<Vec<(String, String)>, RejoinError> {
        let sql = "SELECT oid, pg_tablespace_location(oid) FROM pg_tablespace WHERE pg_tablespace_location(oid) LIKE '/%'";
        let pair = |row: Vec<String>| <[String; 2]>::try_from(row).ok().map(Into::into);
        Ok(self.rows(sql)?.into_iter().filter_map(pair).collect())
    }

    /// An immediate checkpoint competes with the clients for the disk. Until it ends, PostgreSQL also cannot release the commits that
    /// wait for a lost standby. It is therefore used only if it is short, or if neither commits nor a rate limit ask for care.
    pub(super) fn backup_checkpoint(&self) -> Result<BackupCheckpoint, RejoinError> {
        let found = self.rows(BEFORE_BACKUP)?.concat();
        let is_true = |column: usize| found.get(column).is_some_and(|value| value == "t");
        let timeout_s = found.get(2).and_then(|text| text.parse().ok()).unwrap_or(0);
        Ok(BackupCheckpoint {
            is_spread: is_true(1) && (is_true(0) || self.job.copy_rate_max.is_some()),
            length_max: 2 * Duration::from_secs(timeout_s),
        })
    }

    /// Refuses a method that could not read the source.
    pub(super) fn check(&self, method: Method) -> Result<(), RejoinError> {
        match method {
            Method::Rewind => {
                self.check_role_for_rewind()?;
                match self.check_files(method) {
                    // A base backup follows a failed rewind, and skips more files.
                    Err(RejoinError::Refused(_)) if self.job.allowed.rebuild => {
                        self.check(Method::BaseBackup)
                    }
                    checked => checked,
                }
            }
            Method::BaseBackup if self.job.copy_command.is_none() => {
                self.check_backup_login()?;
                // `pg_basebackup` does not need these functions, but the check does.
                if self.rows(MISSING_FUNCTIONS)?.is_empty() { self.check_files(method) } else { Ok(()) }
            }
            Method::BaseBackup | Method::Follow | Method::Nothing => Ok(()),
        }
    }

    fn check_role_for_rewind(&self) -> Result<(), RejoinError> {
        let missing: Vec<String> =
            self.rows(MISSING_FUNCTIONS)?.concat().iter().map(|name| format!("EXECUTE on {name}")).collect();
        let name = self.name();
        if !missing.is_empty() {
            let why =
                format!("a rewind needs privileges that pgfo's role lacks on {name}: {}", missing.join(", "));
            return Err(RejoinError::Refused(format!(
                "{why}; grant them as /usr/share/doc/pgfo/privileges.md describes"
            )));
        }
        if self.rows("SHOW full_page_writes")?.concat() == ["off"] && !self.job.allowed.may_rebuild() {
            let why = format!(
                "pg_rewind needs full_page_writes = on on {name}: use --rebuild, or turn the setting on if {} has run with it",
                self.job.member
            );
            return Err(RejoinError::Refused(why));
        }
        Ok(())
    }

    /// Opens a replication connection in the same way as `pg_basebackup`.
    fn check_backup_login(&self) -> Result<(), RejoinError> {
        let connector = self.job.source.as_ref().unwrap_or(&self.job.primary_connector);
        let (conninfo, password) =
            ConnInfo::password_apart(&connector.conninfo().to_libpq_string("pgfo rejoin"));
        let report = self.tools.identify_system(&conninfo, password.as_deref());
        // `psql` exits with 2 if it has no connection.
        if report.end != CommandEnd::Exited(2) {
            return Ok(());
        }
        Err(RejoinError::Refused(format!(
            "a base backup could not connect to {} ({}): check its pg_hba.conf and max_wal_senders, and that the password \
             file also covers the database `replication`",
            self.name(),
            last_words(&report.output_tail)
        )))
    }

    /// Has the source open every directory and file that the method reads. Both programs fail at the first one that it cannot
    /// open, and a rewind has then changed the data.
    fn check_files(&self, method: Method) -> Result<(), RejoinError> {
        // `pg_rewind` lists every directory. SQL cannot tell an empty file from a FIFO, which only a base backup skips.
        let (mut unlisted, mut size_min) = ("^$".to_owned(), 0);
        if method == Method::BaseBackup {
            (unlisted, size_min) = (format!("{NEVER_READ}|^pg_wal/|^pg_tblspc/[0-9]+/(?!PG_|$)"), 1);
            // A base backup also skips links, which SQL does not show. The source is likely to have the same ones as this member.
            let data = &self.job.data_dir;
            let names = names_in(data).into_iter().flatten().filter_map(|name| name.into_string().ok());
            for link in names.filter(|name| !is_data(name) && data.join(name).is_symlink()) {
                let _written =
                    write!(unlisted, "|^{}/", link.replace(|c: char| !c.is_ascii_alphanumeric(), "."));
            }
        }
        let sql = format!(
            "SET LOCAL jit = off; WITH RECURSIVE files (path, size, isdir) AS ( \
               SELECT name, size, isdir FROM pg_ls_dir('.', true, false) name, pg_stat_file(name, true) \
               UNION ALL SELECT path || '/' || name, size, isdir \
               FROM (SELECT path FROM files WHERE isdir AND path || '/' !~ '{unlisted}' OFFSET 0) parent, \
                 pg_ls_dir(path, true, false) name, pg_stat_file(path || '/' || name, true)) \
             SELECT count(pg_read_binary_file(path, 0, 0, true)) FROM files \
             WHERE NOT isdir AND size >= {size_min} AND path !~ '{NEVER_READ}' AND path || '/' !~ '{unlisted}'"
        );
        let deadline = tokio::time::Instant::now() + FILES_MAX;
        match self.tools.wait(self.link().rows(&sql, deadline)) {
            Err(error) if error.is_denied() => Err(RejoinError::Refused(format!(
                "PostgreSQL on {} cannot read all of its data directory ({}): give PostgreSQL's user access there, or move \
                 that entry away",
                self.name(),
                error.detail
            ))),
            // After a timeout or another error nothing is known, and the copy may succeed.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn name(&self) -> &str {
        if self.standby.is_some() { "the standby to copy" } else { &self.job.primary }
    }

    fn link(&self) -> &Link {
        self.standby.as_ref().unwrap_or_else(|| self.primary.link())
    }

    fn rows(&self, sql: &str) -> Result<Vec<Vec<String>>, RejoinError> {
        let unreachable = |why| RejoinError::Unreachable(format!("could not query {}: {why}", self.name()));
        let rows = self.tools.rows(self.link(), sql).map_err(unreachable)?;
        Ok(rows.into_iter().map(|row| row.into_iter().flatten().collect()).collect())
    }
}
