//! Changes and checks the settings of quorum commit on the local PostgreSQL (Q4, Q8). This module never chooses a rule, and never
//! reports a value as verified that was not seen to be in use.

mod admission;
mod apply;
pub(crate) mod commit_queue;
mod marker;
mod place;
mod status;
mod value;
mod verification;

pub use marker::{MANAGED_SETTINGS, SyncMarker};
pub use value::BLOCKED;

use super::session::{POLL_INTERVAL, Session, alter_reset, alter_set, pause};
use crate::SettingChange;
use crate::connection::link::Connector;
use crate::connection::outcome::{OperationError, Outcome};
use crate::connection::sql;
use crate::probing::service::COMMIT;
use admission::Admission;
use apply::ApplyWatch;
use pgfo_events::{MemberId, SyncOrder, SyncReport, SyncRule};
use status::Status;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use value::{rule_of, value_of};
use verification::Verification;

const STANDBY_NAMES: &str = "synchronous_standby_names";
const RESTART_AFTER_CRASH: &str = "restart_after_crash";

/// How long a verification waits for a process. The next order continues it, and must not be held up.
const PATIENCE_MAX: Duration = Duration::from_millis(200);

/// An earlier session that timed out may still be about to write an outdated value, so it is terminated.
const TAKE_OVER: &str = "SET application_name = 'pgfo quorum commit'; \
 SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'pgfo quorum commit' \
 AND usename = session_user AND backend_type IN ('client backend', 'walsender') AND pid <> pg_backend_pid()";

const ORIGINALS: &str = "SELECT lower(name), setting FROM pg_file_settings WHERE sourcefile LIKE '%/postgresql.auto.conf' \
 AND lower(name) IN ('synchronous_standby_names', 'restart_after_crash') AND setting IS NOT NULL ORDER BY seqno";

/// The result of an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synchronized {
    pub report: SyncReport,
    /// The `application_name` that this standby should have, if it has another one.
    pub rename_to: Option<String>,
}

/// The session that performs the orders of quorum commit. It stays open for as long as pgfo manages the settings.
#[derive(Debug)]
pub struct SyncSession {
    session: Session,
    /// This member's name.
    name: String,
    /// Whether the current connection has taken over from earlier ones, and `marker` was read for it.
    is_prepared: bool,
    marker: Option<SyncMarker>,
    /// The checkpointer that is known to let commits wait. A change between two non-empty values does not concern it.
    waits_under: Option<i32>,
    applying: ApplyWatch,
    admission: Admission,
    /// The `primary_conninfo` that was last removed from the primary. A value on the command line stays.
    cleared: Option<ClearedUpstream>,
    /// The reload after which `postgresql.auto.conf` was last checked for pgfo's values.
    tidied_at: Option<i64>,
}

/// The hash of a `primary_conninfo`, which may contain a password.
type ClearedUpstream = u64;

impl SyncSession {
    /// Returns a session that is not open yet, for the member called `name`.
    pub fn new(connector: Connector, data_dir: &Path, name: &str) -> Self {
        let session = Session::new(connector, data_dir);
        let (name, applying, admission) = (name.to_owned(), ApplyWatch::default(), Admission::default());
        Self {
            session,
            name,
            is_prepared: false,
            marker: None,
            waits_under: None,
            applying,
            admission,
            cleared: None,
            tidied_at: None,
        }
    }

    /// Performs an order. `members` has the names of all members in the order of their numbers.
    pub async fn perform(
        &mut self,
        order: &SyncOrder,
        members: &[String],
        deadline: Instant,
    ) -> Outcome<Synchronized> {
        let outcome = self.try_perform(order, members, deadline).await;
        if outcome.is_err() {
            // The marker may have been changed, and the setting may have been emptied.
            (self.is_prepared, self.waits_under) = (false, None);
        }
        outcome
    }

    async fn try_perform(
        &mut self,
        order: &SyncOrder,
        members: &[String],
        deadline: Instant,
    ) -> Outcome<Synchronized> {
        self.prepare(deadline).await?;
        let mut status = self.status(deadline).await?;
        if order.writes_wal && !status.in_recovery {
            self.write_wal(deadline).await;
            self.prepare(deadline).await?;
            status = self.status(deadline).await?;
        }
        let (mut name, mut verified) = (None, false);
        match &order.change {
            Some(SyncRule::Unmanaged) => {
                name = self.marker.as_ref().and_then(|marker| marker.streamed_as.get(&self.name).cloned());
                (status, verified) = (self.restore(status, deadline).await?, true);
            }
            Some(rule) => (status, verified) = self.change(rule, status, members, deadline).await?,
            None => self.leave_auto_conf(&status, members, deadline).await?,
        }
        self.clear_upstream(&status, deadline).await?;
        if let Some(padding) = status.padding().filter(|_| self.marker.is_some()) {
            self.session.execute(&padding, deadline).await?;
        }
        self.admission.withhold_unproven(&mut status);
        // Q7: commits keep waiting for the same standbys when pgfo takes the setting over.
        let is_inherited = order.change.is_none()
            && !status.in_recovery
            && self.marker.as_ref().is_none_or(|it| it.written.is_none());
        let inherited = value::inherited_rule(status.value(), members).filter(|_| is_inherited);
        let mut report = SyncReport {
            postmaster_started: status.postmaster_started,
            in_recovery: status.in_recovery,
            setting: inherited.unwrap_or_else(|| self.rule(&status, members)),
            verified,
            wal_end: status.wal_end,
            senders: status.confirmations(members),
            waiting: status.waiting,
            fsync: status.fsync,
            delayed: status.delayed,
        };
        let replayed = |member: MemberId| status.replayed_by(members.get(usize::from(member.0))?);
        self.applying.adjust(&mut report, status.waiter.as_deref(), replayed);
        if self.marker.is_some() {
            name = Some(self.name.clone());
        } else if verified {
            self.session.close();
        }
        if waits_needlessly(&report) {
            self.write_wal(deadline).await;
        }
        // B4: the source may have a synchronous standby of this member's name.
        let streams_as = status.streams_as().take_if(|now| !now.starts_with(crate::outside::SLOT_PREFIX));
        let differs = |name: &String| streams_as.as_ref().is_some_and(|now| !now.eq_ignore_ascii_case(name));
        Ok(Synchronized { report, rename_to: name.filter(differs) })
    }

    /// Moves pgfo's values from `postgresql.auto.conf` to the included file. No value in effect changes.
    async fn leave_auto_conf(
        &mut self,
        status: &Status,
        members: &[String],
        deadline: Instant,
    ) -> Outcome<()> {
        let is_pgfos =
            self.session.sessionless.is_none() && self.rule(status, members) != SyncRule::Unmanaged;
        if !is_pgfos || self.tidied_at.replace(status.load_time) == Some(status.load_time) {
            return Ok(());
        }
        let value = status.value().to_owned();
        self.in_data_dir(move |dir| place::write(dir, &value), deadline).await?;
        // The operator's entry for `restart_after_crash` returns on a standby, so that setting stays where it is.
        let stays = |name: &str| {
            name == RESTART_AFTER_CRASH
                && self.marker.as_ref().is_some_and(|it| it.original.contains_key(name))
        };
        let moved = async {
            let redundant = place::redundant(&mut self.session, deadline).await?;
            let resets: Vec<_> =
                redundant.iter().filter(|name| !stays(name)).map(|name| alter_reset(name)).collect();
            if resets.is_empty() { Ok(()) } else { self.session.alter(&resets, deadline).await }
        };
        match moved.await {
            // The values stay in effect, and the readiness checks report a missing privilege or a rejected line.
            Err(OperationError::Failed(_)) => Ok(()),
            other => other,
        }
    }

    /// Q10: empties a primary's `primary_conninfo`. With such a leftover, its diverged data would connect to its successor at its
    /// next start, under whichever name that value has.
    async fn clear_upstream(&mut self, status: &Status, deadline: Instant) -> Outcome<()> {
        let is_left = self.marker.is_some() && !status.in_recovery && !status.primary_conninfo.is_empty();
        let left = is_left
            .then(|| BuildHasherDefault::<DefaultHasher>::default().hash_one(&status.primary_conninfo));
        if std::mem::replace(&mut self.cleared, left) != left && is_left {
            self.session.alter(&[alter_set("primary_conninfo", "")], deadline).await?;
        }
        Ok(())
    }

    async fn prepare(&mut self, deadline: Instant) -> Outcome<()> {
        if self.session.turns_sessionless() || !self.is_prepared || !self.session.is_open() {
            (self.is_prepared, self.waits_under) = (false, None);
            self.session.open_unprepared(deadline).await?;
            if self.session.sessionless.is_none() {
                self.session.execute(TAKE_OVER, deadline).await?;
            }
            self.marker = self.in_data_dir(SyncMarker::load, deadline).await?;
            self.is_prepared = true;
        }
        Ok(())
    }

    async fn status(&mut self, deadline: Instant) -> Outcome<Status> {
        let status = Status::query(&mut self.session, deadline).await?;
        let checkpointer = status.checkpointer.as_ref().map(|process| process.pid);
        self.waits_under.take_if(|pid| status.value().is_empty() || checkpointer != Some(*pid));
        Ok(status)
    }

    /// Returns the rule that PostgreSQL's configuration has, if pgfo wrote it.
    fn rule(&self, status: &Status, members: &[String]) -> SyncRule {
        let written = self.marker.as_ref().and_then(|marker| marker.written.as_deref());
        // Q8: a primary that restarts in place shows commits that no standby has confirmed.
        let may_reopen = !status.in_recovery && status.restarts_after_crash && status.value() != BLOCKED;
        match written == Some(status.value()) && !may_reopen {
            true => rule_of(status.value(), members),
            false => SyncRule::Unmanaged,
        }
    }

    /// Returns the status after the verification, and whether that succeeded.
    async fn change(
        &mut self,
        rule: &SyncRule,
        mut status: Status,
        members: &[String],
        deadline: Instant,
    ) -> Outcome<(Status, bool)> {
        let unknown = || OperationError::Failed("the rule names a member that is not known yet".to_owned());
        let value = value_of(rule, members).ok_or_else(unknown)?;
        let is_changed = self.rule(&status, members) != *rule;
        let releases_commits = is_changed && rule.count() > 0 && !status.value().is_empty();
        if is_changed {
            status = self.write(value, &status, deadline).await?;
        } else if self.session.sessionless.is_some() {
            // E21: the status comes from the files, which the postmaster may not have loaded.
            self.session.alter(&[], deadline).await?;
        }
        let verification =
            Verification::begin(self.session.data_dir(), &status, rule.count(), self.waits_under.is_some());
        if releases_commits && !status.in_recovery && !status.senders.is_empty() {
            self.write_wal(deadline).await;
        }
        let now = Instant::now();
        let patience = now + PATIENCE_MAX.min(deadline.saturating_duration_since(now) / 2);
        let verified = verification.finish(&mut self.session, patience, deadline).await?;
        let status = self.status(deadline).await?;
        if verified && !status.value().is_empty() {
            self.waits_under = status.checkpointer.as_ref().map(|process| process.pid);
        }
        Ok((status, verified))
    }

    /// Sets both settings, and waits until this session has the new values.
    async fn write(&mut self, value: String, before: &Status, deadline: Instant) -> Outcome<Status> {
        let mut marker = match self.marker.clone() {
            Some(marker) => marker,
            None => self.first_marker(before, deadline).await?,
        };
        let is_blocked = value == BLOCKED;
        let was_off = marker.written.as_deref().is_some_and(|written| written != BLOCKED);
        let restart = match (is_blocked, before.restarts_after_crash) {
            // A freeze ends a hanging `restore_command` by a restart in place.
            (true, false) if self.marker.is_some() => Some(restoring(&marker, RESTART_AFTER_CRASH)),
            (true, _) => None,
            (false, false) if was_off => None,
            (false, _) => Some(alter_set(RESTART_AFTER_CRASH, "off")),
        };
        let mut statements: Vec<_> = restart.into_iter().chain([alter_set(STANDBY_NAMES, &value)]).collect();
        let governed = place::governed(&mut self.session, deadline).await?;
        statements.retain(|change| !governed.contains(&change.name.as_str()));
        marker.written = Some(value.clone());
        self.marker = Some(marker.clone());
        let names = value.clone();
        self.in_data_dir(move |dir| marker.save(dir).and_then(|()| place::write(dir, &names)), deadline)
            .await?;
        if before.waiting > 0 {
            self.session.alter_urgently(&statements, deadline).await?;
        } else {
            self.session.alter(&statements, deadline).await?;
        }
        let is_set =
            |status: &Status| status.value() == value && (is_blocked || !status.restarts_after_crash);
        self.await_reload(before, is_set, deadline).await
    }

    /// Returns a marker with the values that pgfo is about to replace.
    async fn first_marker(&mut self, status: &Status, deadline: Instant) -> Outcome<SyncMarker> {
        let mut marker = SyncMarker::default();
        if let Some(standby) = &self.session.sessionless {
            for name in MANAGED_SETTINGS {
                let value = standby.read(deadline, move |files| files.automatic(name)).await?;
                marker.original.extend(value.map(|value| (name.to_owned(), value)));
            }
        } else {
            for row in self.session.rows(ORIGINALS, deadline).await? {
                marker.original.insert(row.try_get(0)?, sql::text(&row, 1)?);
            }
        }
        // The settings may have been copied without the marker.
        marker.original.retain(|_, value| value != BLOCKED);
        let name = status.naming.name(&status.primary_conninfo, &self.name);
        marker.streamed_as.extend((name != self.name).then(|| (self.name.clone(), name)));
        Ok(marker)
    }

    /// Gives both settings back to the operator.
    async fn restore(&mut self, before: Status, deadline: Instant) -> Outcome<Status> {
        let had_file = self.in_data_dir(SyncMarker::remove_settings, deadline).await?;
        let statements = match &self.marker {
            Some(marker) => {
                let restart = (!before.restarts_after_crash).then(|| restoring(marker, RESTART_AFTER_CRASH));
                restart.into_iter().chain([restoring(marker, STANDBY_NAMES)]).collect()
            }
            None if before.value() == BLOCKED => vec![alter_reset(STANDBY_NAMES)],
            None if had_file => Vec::new(),
            None => return Ok(before),
        };
        self.session.alter(&statements, deadline).await?;
        let status = self.await_reload(&before, |status| status.value() != BLOCKED, deadline).await?;
        self.in_data_dir(SyncMarker::remove, deadline).await?;
        self.marker = None;
        if !status.in_recovery && status.waiting > 0 && !status.value().is_empty() {
            self.write_wal(deadline).await;
        }
        Ok(status)
    }

    async fn await_reload(
        &mut self,
        before: &Status,
        is_set: impl Fn(&Status) -> bool,
        deadline: Instant,
    ) -> Outcome<Status> {
        let (began, mut requested) = (Instant::now(), Instant::now());
        let what = "the new values to take effect: check for an error in PostgreSQL's configuration files, and that \
             its command line sets neither synchronous_standby_names nor restart_after_crash";
        loop {
            let status = self.status(deadline).await?;
            if status.load_time != before.load_time && is_set(&status) {
                return Ok(status);
            }
            if status.waiting > 0 && status.load_time == before.load_time {
                self.session.unblock_overdue_reload(&mut requested, deadline).await?;
            }
            let patience = deadline - deadline.saturating_duration_since(began) / 8;
            pause(patience, POLL_INTERVAL.max(began.elapsed() / 8), what).await?;
        }
    }

    /// Flushes a WAL record, so that every standby replies. A WAL sender releases commits only when it gets a reply, which an idle
    /// standby sends every 10 s. A failure leaves the report true, and [`waits_needlessly`] leads to another attempt.
    async fn write_wal(&mut self, deadline: Instant) {
        if self.session.execute(COMMIT, deadline).await.is_err() && self.session.is_open() {
            // If this fails too, the session is lost, and the next query reports that.
            let _rolled_back = self.session.execute("ROLLBACK", deadline).await;
        }
    }

    /// The data directory may be on a disk that hangs.
    async fn in_data_dir<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
        deadline: Instant,
    ) -> Outcome<T> {
        let dir = self.session.data_dir().to_path_buf();
        let path = dir.join(SyncMarker::FILE);
        let done = match timeout_at(deadline, tokio::task::spawn_blocking(move || work(&dir))).await {
            Ok(joined) => joined.map_err(io::Error::other).and_then(|done| done),
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        };
        done.map_err(|why| OperationError::Unknown(format!("could not access {}: {why}", path.display())))
    }
}

/// Returns whether commits wait although enough standbys have confirmed all WAL.
fn waits_needlessly(report: &SyncReport) -> bool {
    let rule = &report.setting;
    let complete =
        report.senders.iter().filter(|s| rule.standbys().contains(&s.member) && s.flushed >= report.wal_end);
    report.waiting > 0 && rule.count() > 0 && complete.count() >= usize::from(rule.count())
}

/// Returns the change that restores the operator's value of a setting.
fn restoring(marker: &SyncMarker, name: &str) -> SettingChange {
    marker.original.get(name).map_or_else(|| alter_reset(name), |value| alter_set(name, value))
}
