//! Reports why the local instance does not start, and whether it needs a new copy of the data. The task only reads, so the result is the
//! same for a start by systemd, by `pg_ctl` and by pgfo.

use super::runner::{Context, Stored, Task};
use anyhow::Context as _;
use pgfo_postgres::rejoin::{RejoinState, rejoin_state};
use pgfo_postgres::{
    LogPlaces, Postmaster, StartFailure, missing_start_of_recovery, recovering_segment, start_failure,
    unfinished_exclusive_backup,
};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(2);
/// An examination includes a trial start, so it is repeated less often the longer the instance is down.
const EXAMINE_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// A standby gets this time to stream or restore the segment in which its recovery begins.
const FETCHED_WITHIN: Duration = Duration::from_secs(15);

pub(crate) struct StartFailureWatch {
    file: Stored<LogPlaces>,
    /// Where the last postmaster that answered wrote its log. The next one probably does the same, also after a reboot.
    logs: LogPlaces,
    /// The start time of that postmaster.
    noted: Option<i64>,
    /// The postmaster of the last round, and when it was first seen.
    running: Option<(i32, Instant)>,
    /// The WAL segment that a recovery was last seen in, and since when.
    replaying: Option<(Option<u64>, Instant)>,
    /// Since when no postmaster has lasted, and when the next examination is due.
    down: Option<(Instant, Instant)>,
    found: Vec<Finding>,
}

impl StartFailureWatch {
    pub(crate) fn new(context: &Context) -> Self {
        let (file, logs) = Stored::load(context, "server-logs.json");
        Self { file, logs, noted: None, running: None, replaying: None, down: None, found: Vec::new() }
    }
}

impl Task for StartFailureWatch {
    const NAME: &'static str = "failed starts";

    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn failed(why: &str) -> Finding {
        let what = format!("pgfo may not find the reason if PostgreSQL fails to start: {why}");
        Finding::new(Check::Upkeep, what, "check the disks").hint_if(true)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let started = context.view.borrow().answer().map(|it| it.postmaster_started);
        if started.is_some() && started == self.noted {
            (self.down, self.found) = (None, Vec::new());
            let logs = self.logs.clone();
            let why = blocking(move || anyhow::Ok(logs.unwritable())).await?;
            let remedy = "give the file to PostgreSQL's user, and let logrotate use `copytruncate` or create it for that user";
            let finding = |why| {
                Finding::new(Check::LogUnwritable, format!("{why}, which its next start opens"), remedy)
            };
            return Ok(Vec::from_iter(why.map(finding)));
        }
        let postgres = context.config.borrow().postgres.clone().context("the member has no PostgreSQL")?;
        let (data_dir, before) = (postgres.data_directory.clone(), self.logs.clone());
        let running = blocking(move || {
            let pid = Postmaster::open(&data_dir).ok().map(|it| it.pid());
            pid.map(|pid| anyhow::Ok((pid, LogPlaces::of(pid, &before)?))).transpose()
        });
        let (pid, logs) = running.await?.unzip();
        let now = Instant::now();
        self.running = pid.map(|pid| self.running.filter(|(known, _)| *known == pid).unwrap_or((pid, now)));
        let lasted = self.running.map_or(Duration::ZERO, |(_, since)| now - since);
        if let Some(logs) = logs.filter(|_| !lasted.is_zero() || started.is_some()) {
            (self.logs, self.down) = (logs, None);
            if started.is_some() {
                self.found.clear();
            } else {
                let examine = move || {
                    let dir = &postgres.data_directory;
                    anyhow::Ok((
                        missing_start_of_recovery(dir)?,
                        unfinished_exclusive_backup(dir)?,
                        recovering_segment(dir)?,
                    ))
                };
                let (missing, backup, segment) = blocking(examine).await?;
                self.replaying =
                    self.replaying.filter(|(before, _)| *before == segment).or(Some((segment, now)));
                let has_stalled = self.replaying.is_some_and(|(_, since)| now - since >= FETCHED_WITHIN);
                let missing = missing.or(backup.filter(|_| has_stalled)).filter(|_| lasted >= FETCHED_WITHIN);
                self.found = missing.map(StartFailure::Data).map(finding).into_iter().collect();
            }
            self.file.save(&self.logs).await?;
            self.noted = started;
            return Ok(self.found.clone());
        }
        // An ordinary restart has ended before the first examination.
        let (since, due) = *self.down.get_or_insert((now, now + INTERVAL / 2));
        if now >= due {
            self.down = Some((since, now + ((now - since) / 2).min(EXAMINE_INTERVAL_MAX)));
            let (logs, state_dir) = (self.logs.clone(), context.config.borrow().log.directory.clone());
            if blocking(move || is_worked_on(&state_dir)).await? {
                (self.down, self.found) = (None, Vec::new());
                return Ok(Vec::new());
            }
            let failure =
                blocking(move || start_failure(&postgres.bin_directory, &postgres.data_directory, &logs));
            // A start that is in progress has not failed yet, but the one before it has.
            if let Some(failure) = failure.await? {
                self.found = vec![finding(failure)];
            } else if pid.is_none() {
                self.found.clear();
            }
        }
        Ok(self.found.clone())
    }
}

/// Returns whether a rejoin or an upgrade keeps the instance stopped. Both have faults of their own.
fn is_worked_on(state_dir: &Path) -> anyhow::Result<bool> {
    let is_upgraded = pgfo_host::upgrade::record(state_dir)?.is_some_and(|it| !it.phase.allows_start());
    Ok(is_upgraded || !matches!(rejoin_state(state_dir)?, RejoinState::Free))
}

fn finding(failure: StartFailure) -> Finding {
    match failure {
        StartFailure::Host(why) => Finding::new(
            Check::StartFails,
            why,
            "correct that, and run `pgfo postgres start` unless PostgreSQL starts automatically",
        ),
        StartFailure::Data(why) => Finding::new(
            Check::RecoveryFails,
            why,
            "unless a disk is missing or full, its data cannot be recovered",
        ),
    }
}
