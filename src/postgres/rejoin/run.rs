//! Carries out a plan step by step. Every step can be repeated. A step that would prevent PostgreSQL from starting is recorded
//! before it runs, so that the next run can resume from there.

mod follow;
mod keep;
mod rebuild;
mod relocate;
mod replan;
mod resume;
mod rewinding;

use super::comparison::HistoryRelation;
use super::controldata::ControlData;
use super::coverage::{self, Prover};
use super::discard::{self, Diverged};
use super::error::{RejoinError, at};
use super::names::Names;
use super::own::Own;
use super::plan::{self, Comparison, Inspection};
use super::prerequisites::{self, Work};
use super::primary::Primary;
use super::room::Room;
use super::state::{Lock, State};
use super::tools::Tools;
use super::{Allowed, Job, alias, consistency, kept, settle};
use crate::guard::seal;
use crate::{Sweep, confirm_gone};
use pgfo_events::rejoin::{Loss, Method, News, Step};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// How long the processes of a PostgreSQL instance that was just stopped may take to exit.
const GONE_MAX: Duration = Duration::from_secs(10);

/// The result of a rejoin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    pub method: Method,
    pub loss: Option<Loss>,
    /// The directory that holds the kept parts of the old data.
    pub kept: Option<PathBuf>,
    /// The commands that open the old data, if all of it was kept.
    pub open_by: Option<String>,
}

pub(super) fn require_unused(data_dir: &Path) -> Result<(), RejoinError> {
    match confirm_gone(data_dir, Instant::now() + GONE_MAX) {
        Sweep::Gone { .. } => Ok(()),
        Sweep::Remains { left, .. } => {
            let who: Vec<_> = left.iter().map(|p| format!("{} (process {})", p.name, p.pid)).collect();
            let what = format!("found {} running in {}", who.join(", "), data_dir.display());
            Err(RejoinError::Refused(format!("{what}: stop each such process first")))
        }
        Sweep::Unknown(why) => Err(RejoinError::Failed(why.to_string())),
    }
}

/// One run of a rejoin.
struct Run<'r> {
    job: &'r Job,
    /// What the job allows, and a base backup once an automatic rejoin has left data that cannot start.
    allowed: Allowed,
    tools: &'r Tools,
    primary: Primary<'r>,
    lock: &'r Lock,
    names: Names,
    on_news: &'r mut dyn FnMut(News),
}

/// Turns the data into a standby of the new primary, or resumes an earlier run. PostgreSQL must be stopped, and the lock keeps
/// it stopped. `inspection` holds the results of planning, from before PostgreSQL was stopped.
pub fn run(
    job: &Job,
    inspection: Option<&Inspection>,
    lock: &Lock,
    on_news: &mut dyn FnMut(News),
) -> Result<Done, RejoinError> {
    require_unused(&job.data_dir)?;
    let tools = Tools::new(&job.bin_dir)?;
    let primary = Primary::open(&tools, job)?;
    let names = inspection.map(|inspection| inspection.names.clone()).unwrap_or_default();
    let unfinished =
        State::load(&job.state_dir).map_err(at("could not read the rejoin state in", &job.state_dir))?;
    let mut run = Run { job, allowed: job.allowed, tools: &tools, primary, lock, names, on_news };
    let done = match unfinished {
        None => run.shrink_kept_wal().and_then(|()| run.begin()),
        Some(state) => run.go_on(state),
    }?;
    if let Err(why) = super::timelines::adopt_those_of_primary(&tools, job, &run.primary) {
        (run.on_news)(News::Note(format!(
            "could not restrict the WAL archive to the primary's timelines, so the standby may follow any timeline in it: {why}"
        )));
    }
    Ok(done)
}

impl Run<'_> {
    fn step(&mut self, step: Step) {
        (self.on_news)(News::Step(step));
    }

    fn begin(&mut self) -> Result<Done, RejoinError> {
        let job = self.job;
        let data = &job.data_dir;
        // From this point on, PostgreSQL can only start as a standby.
        seal::seal(data).map_err(at("could not create standby.signal in", data))?;
        self.keep_abandoned_work()?;
        match plan::without_inspection(self.tools, job, &self.primary)? {
            Some((Method::BaseBackup, _)) => return self.rebuild(None, None),
            // Its source has been replaced. After its recovery, the data is rewound like any other.
            Some(_) if consistency::is_past_fork(self.tools, &self.primary, data)? => {}
            Some(_) => return self.point_fresh(),
            None => {}
        }
        let (found, diverged) = match self.examine() {
            Err(RejoinError::Failed(why)) if job.allowed.always_rebuild => {
                (self.on_news)(News::Note(format!(
                    "the old data is kept, but no loss report could be written: {why}"
                )));
                return self.rebuild(None, None);
            }
            examined => examined?,
        };
        discard::record_if_unknown(job, &found.own, &found.relation)?;
        let diverged = diverged.as_ref();
        let protected = diverged.map_or(Ok(false), |d| discard::needs_copy(job, found.method, d))?;
        self.replacing_copies(&found, diverged, |run| match (found.method, diverged) {
            (Method::Nothing | Method::Follow, _) => run.follow(&found, diverged, protected),
            (Method::Rewind, Some(diverged)) => run.rewind(&found, diverged, protected),
            (Method::Rewind, None) => {
                Err(RejoinError::Failed("there is no WAL after the fork point to rewind".to_owned()))
            }
            (Method::BaseBackup, _) => run.rebuild(diverged, None),
        })
    }

    /// Runs crash recovery if necessary, compares the data with the primary's, and reads the WAL that only this member has.
    fn examine(&mut self) -> Result<(Comparison, Option<Diverged>), RejoinError> {
        let job = self.job;
        // The state of an interrupted run may have been moved away together with the event log.
        alias::remove(&job.data_dir)?;
        let control = ControlData::read(self.tools, &job.data_dir)?;
        plan::same_system(job, &self.primary, &control)?;
        if !control.is_settled() {
            self.step(Step::Settle);
            settle::run_alone(self.tools, job, |_| {})?;
        }
        let mut found = self.compare()?;
        if self.include_unreplayed_wal(&found)? {
            found = self.compare()?;
        }
        if let (Method::Rewind, HistoryRelation::Past { fork, .. }) = (found.method, &found.relation) {
            let wal = found.own.wal_from(&job.data_dir, found.own.control.checkpoint)?;
            if wal.intact >= found.own.end && coverage::lacks_restartpoint(&found.own, &wal, *fork) {
                self.step(Step::Settle);
                settle::run_alone(self.tools, job, |_| {})?;
                found = self.compare()?;
            }
        }
        let diverged = discard::measure(self.tools, job, &found.own, &found.relation)?;
        Ok((found, diverged))
    }

    fn compare(&self) -> Result<Comparison, RejoinError> {
        plan::find(self.tools, self.job, &self.primary, Own::inspect(self.tools, self.job, None)?)
    }

    /// Counts the WAL after the fork point as replayed, if the files may have its changes although the control file denies that. Returns
    /// whether it did.
    fn include_unreplayed_wal(&self, found: &Comparison) -> Result<bool, RejoinError> {
        let (HistoryRelation::Behind { loose: Some(fork), .. } | HistoryRelation::Past { fork, .. }) =
            found.relation
        else {
            return Ok(false);
        };
        let data = &self.job.data_dir;
        let wal = found.own.last_wal(data)?;
        if !found.own.control.may_understate_changes() || wal.intact <= fork.max(found.own.end) {
            return Ok(false);
        }
        require_unused(data)?;
        coverage::raise_min_recovery_point(self.tools, data, &found.own, &wal)?;
        Ok(true)
    }

    fn prover<'p>(&'p mut self, job: &'p Job) -> Prover<'p> {
        Prover {
            tools: self.tools,
            job,
            home: &self.job.data_dir,
            primary: &self.primary,
            on_news: self.on_news,
        }
    }

    /// Checks the prerequisites. Returns the number of bytes that the operation needs on the file system of the work area.
    fn check(&self, method: Method, data: &Path, rewind_bytes: u64) -> Result<u64, RejoinError> {
        let work = Work { method, data, rewind_bytes };
        Ok(prerequisites::check(self.tools, self.job, &self.primary, &work)?.beside_data)
    }

    fn done(&self, method: Method, kept: PathBuf) -> Result<Done, RejoinError> {
        let open_by = kept::is_openable(&kept).then(|| kept::open_by(&self.job.bin_dir, &kept));
        Ok(Done {
            method,
            loss: kept::reported(&kept)?,
            kept: Some(kept).filter(|kept| kept.exists()),
            open_by,
        })
    }
}

/// Returns a timestamp, which is used as the directory name for the kept data.
fn stamp() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "")
}

/// Returns an unused timestamp, so that two runs within one second do not share a directory.
pub(super) fn unused_stamp(room: &Room) -> String {
    let mut stamp = stamp();
    while room.kept(&stamp).exists() {
        stamp.push('+');
    }
    stamp
}
