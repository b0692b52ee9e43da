//! Carries out a plan step by step. Every step can be repeated. A step that would prevent PostgreSQL from starting is recorded
//! before it runs, so that the next run can resume from there.

use super::archive::{Archive, setting};
use super::comparison::{HistoryRelation, Own, history_in};
use super::controldata::ControlData;
use super::discard::{self, Diverged};
use super::error::{RejoinError, at};
use super::histories::{self, History};
use super::names::{Names, learn};
use super::plan::{self, Comparison, Inspection, allowed, begins_at};
use super::prerequisites::{self, Work};
use super::primary::Primary;
use super::removed::Removed;
use super::room::{Room, data_in};
use super::state::{Lock, Phase, State};
use super::tools::Tools;
use super::{Job, backup, copy, kept, logs, rewind, saved, settings, settle};
use crate::events::rejoin::{Loss, Method, News, Step};
use crate::guard::seal;
use crate::postgres::{ConnInfo, NO_SLOT, Sweep, confirm_gone};
use crate::restore_command::{is_of_other_file, limited_to};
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

fn require_unused(data_dir: &Path) -> Result<(), RejoinError> {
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
    let mut run = Run { job, tools: &tools, primary, lock, names, on_news };
    let done = match unfinished {
        None => run.begin(),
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
        let protected = diverged.map_or(Ok(false), |d| discard::needs_copy(job, found.method, &d.found))?;
        match (found.method, diverged) {
            (Method::Nothing | Method::Follow, _) => self.follow(&found, diverged, protected),
            (Method::Rewind, Some(diverged)) => self.rewind(&found, diverged, protected),
            (Method::Rewind, None) => {
                Err(RejoinError::Failed("there is no WAL after the fork point to rewind".to_owned()))
            }
            (Method::BaseBackup, _) => self.rebuild(diverged, None),
        }
    }

    /// Runs crash recovery if necessary, compares the data with the primary's, and reads the WAL that only this member has.
    fn examine(&mut self) -> Result<(Comparison, Option<Diverged>), RejoinError> {
        let job = self.job;
        let control = ControlData::read(self.tools, &job.data_dir)?;
        plan::same_system(job, &self.primary, &control)?;
        if !control.is_settled() {
            self.step(Step::Settle);
            settle::run_alone(self.tools, job, |_| {})?;
        }
        let mut found = plan::find(self.tools, job, &self.primary, Own::inspect(self.tools, job, None)?)?;
        if matches!(found.relation, HistoryRelation::Behind { loose: Some(_), .. })
            && found.own.lacks_first_checkpoint()
        {
            self.step(Step::Settle);
            settle::replay_all(self.tools, job)?;
            found = plan::find(self.tools, job, &self.primary, Own::inspect(self.tools, job, None)?)?;
        }
        let diverged = discard::measure(self.tools, job, &found.own, &found.relation)?;
        Ok((found, diverged))
    }

    /// Keeps the data of an interrupted rewind whose state is missing, like any other old data. The state may have been moved
    /// away together with the event log.
    fn keep_abandoned_work(&mut self) -> Result<(), RejoinError> {
        let Some(room) = Room::existing(&self.job.data_dir)? else { return Ok(()) };
        if !data_in(&room.work()).map_err(at("could not read", &room.work()))?.is_empty() {
            let place = room.kept(&format!("{}-abandoned", stamp()));
            std::fs::rename(room.work(), &place).map_err(at("could not move", &room.work()))?;
            (self.on_news)(News::Note(format!(
                "the data of an earlier rejoin is kept in {}",
                place.display()
            )));
        }
        Ok(())
    }

    /// Checks the prerequisites. Returns the number of bytes that the operation needs on the file system of the work area.
    fn check(&self, method: Method, data: &Path, rewind_bytes: u64) -> Result<u64, RejoinError> {
        prerequisites::check(self.tools, self.job, &self.primary, &Work { method, data, rewind_bytes })
    }

    /// Copies all data into `kept`, leaving `needed` bytes free. R4: protected data is never changed without that copy.
    fn keep_copy(
        &mut self,
        (room, kept): (&Room, &Path),
        own: &Own,
        needed: u64,
        protected: Option<&Diverged>,
    ) -> Result<(), RejoinError> {
        if kept::copy_data(room, kept, needed)? {
            return kept::make_openable(kept, &own.control);
        }
        if let Some(diverged) = protected {
            copy::remove(kept).map_err(at("could not remove", kept))?;
            let why = format!("{} does not have enough free space for a copy", room.path().display());
            return Err(discard::waits(self.job, &diverged.found, &why));
        }
        (self.on_news)(News::Note(
            "there is not enough free space for a copy of the old data, so only its WAL is kept".to_owned(),
        ));
        Ok(())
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

    /// Points data that was rewound or copied, and has not been started since, at the primary without examining it. Its first
    /// start needs WAL that may exist only on the primary.
    fn point_fresh(&mut self) -> Result<Done, RejoinError> {
        self.step(Step::PutBack);
        let (timeline, _) = self.primary.position()?;
        self.point(&self.primary.history(timeline)?, None)?;
        Ok(Done { method: Method::Follow, loss: None, kept: None, open_by: None })
    }

    /// Points the data at the primary without undoing anything that was replayed. WAL after the fork point that was received
    /// but not replayed is moved into the work area.
    fn follow(
        &mut self,
        found: &Comparison,
        diverged: Option<&Diverged>,
        protected: bool,
    ) -> Result<Done, RejoinError> {
        let mut left = None;
        if let HistoryRelation::Behind { loose: Some(fork), .. } = &found.relation {
            let room = Room::make(&self.job.data_dir)?;
            let kept = room.kept(&unused_stamp(&room));
            if protected {
                self.step(Step::Save);
                self.keep_copy((&room, &kept), &found.own, 0, diverged)?;
            }
            if let Some(diverged) = diverged {
                self.report_loss(diverged, &kept)?;
            }
            let into = kept.join("wal");
            let (wal, segment) = (self.job.data_dir.join("pg_wal"), found.own.control.segment_bytes);
            copy::make_dir(&into).map_err(at("could not create", &into))?;
            for (name, _, number) in saved::wal_files(&wal, segment).map_err(at("could not read", &wal))? {
                if number >= fork.0 / segment {
                    copy::file(&wal.join(&name), &into.join(&name))
                        .map_err(at("could not save", &wal.join(&name)))?;
                    std::fs::remove_file(wal.join(&name))
                        .map_err(at("could not remove", &wal.join(&name)))?;
                }
            }
            left = Some(kept);
        }
        self.step(Step::PutBack);
        self.point(&found.theirs, found.archive.as_ref())?;
        match left {
            Some(kept) => self.done(Method::Follow, kept),
            None => Ok(Done { method: Method::Follow, loss: None, kept: None, open_by: None }),
        }
    }

    fn rewind(
        &mut self,
        found: &Comparison,
        diverged: &Diverged,
        protected: bool,
    ) -> Result<Done, RejoinError> {
        let job = self.job;
        // Fail early if the log directory is unknown, because the member's logs could not be protected.
        logs::directory(self.tools, &job.data_dir)?;
        self.step(Step::Checkpoint);
        self.primary.checkpoint()?;
        let archive = match &found.archive {
            Some(archive) => Some(archive.clone()),
            None => Archive::find(self.tools, &job.data_dir, &job.state_dir)?,
        };
        // A rewind begins before the fork point, but a former primary that was started as a standby has removed the WAL before
        // its last checkpoint.
        let fetch = |file: &str, into: &Path| {
            let archived = archive.as_ref().is_some_and(|archive| archive.fetch(self.tools, file, into));
            if archived { Ok(true) } else { self.primary.fetch_wal(file, into) }
        };
        saved::name_by_checkpoint(&job.data_dir, &found.own)?;
        let trial = rewind::trial(self.tools, job, &job.data_dir, &fetch);
        let tried = trial.and_then(|trial| {
            let unseen = || RejoinError::Failed("pg_rewind does not detect the divergence".to_owned());
            Ok((trial, trial.checkpoint.ok_or_else(unseen)?))
        });
        let (trial, checkpoint) = match tried {
            Ok(tried) => tried,
            Err(why) => return self.rebuild_instead(Some(diverged), &why, None),
        };
        let needed = self.check(Method::Rewind, &job.data_dir, trial.copy_bytes)?;
        let room = Room::make(&job.data_dir)?;
        let state = State {
            phase: Phase::Saving,
            room: room.path().to_path_buf(),
            stamp: unused_stamp(&room),
            primary: job.primary.clone(),
        };
        state.save(&job.state_dir)?;
        let kept = room.kept(&state.stamp);
        let segment = found.own.control.segment_bytes;

        self.step(Step::Save);
        let wal = job.data_dir.join("pg_wal");
        let redo = rewind::redo_of(self.tools, &wal, checkpoint, segment)?;
        if job.allowed.keep_copy || protected {
            self.keep_copy((&room, &kept), &found.own, needed, Some(diverged).filter(|_| protected))?;
        }
        saved::save_wal(&job.data_dir, &kept.join("wal"), redo.0 / segment, segment)?;
        self.report_loss(diverged, &kept)?;
        saved::note(&job.data_dir, &room)?;
        copy::remove(&room.new_data()).map_err(at("could not remove", &room.new_data()))?;
        let state = State { phase: Phase::Rewinding, ..state };
        state.save(&job.state_dir)?;
        self.rewind_in_room(&room, &state)
    }

    /// Moves the data out of the data directory. A PostgreSQL start that was allowed just before this rejoin began may still be
    /// about to happen.
    fn vacate(&self, room: &Room, to: &Path) -> Result<(), RejoinError> {
        if room.data().join("PG_VERSION").exists() {
            match logs::directory(self.tools, room.data()) {
                Ok(dir) => logs::set_aside(room, &dir)?,
                // After a base backup the old data is kept, including any logs in it.
                Err(_) if to != room.work() => {}
                Err(why) => return Err(why),
            }
        }
        let vacated = Room::relocate_if(room.data(), to, || require_unused(room.data()));
        if matches!(vacated, Err(RejoinError::Refused(_))) {
            // The data has not been moved.
            logs::put_back(room)?;
            State::forget(&self.job.state_dir)?;
        }
        vacated
    }

    /// Determines what is lost while the old data is still intact, and writes the report.
    fn report_loss(&mut self, diverged: &Diverged, kept: &Path) -> Result<(), RejoinError> {
        self.step(Step::ReportLoss);
        let reading = &diverged.reading;
        self.primary.learn_names(self.job, reading.common(), &mut self.names);
        let mut removed = Removed::named(self.tools, &self.job.primary_connector, reading);
        let unnamed = !reading.tables.keys().all(|table| self.names.contains_key(table));
        // Only the old data knows the tables that were created or dropped after the fork point. It is not started if that
        // would replay WAL that was only received.
        if (unnamed || removed.has_tables()) && diverged.replayed {
            let (tools, names) = (self.tools, &mut self.names);
            let asked = settle::run_alone(tools, self.job, |old| {
                learn(tools, old, reading.tables.keys(), names);
                removed.mark_dropped(tools, old);
            });
            match asked {
                Err(why) if self.job.allowed.always_rebuild => {
                    (self.on_news)(News::Note(format!(
                        "could not determine the names of some tables: {why}"
                    )));
                }
                asked => asked?,
            }
        }
        removed.sentences().into_iter().for_each(|sentence| (self.on_news)(News::Note(sentence)));
        kept::report(kept, &reading.clone().named(diverged.found.fork, diverged.end, &self.names), &removed)
    }

    fn rewind_in_room(&mut self, room: &Room, state: &State) -> Result<Done, RejoinError> {
        let job = self.job;
        let (work, kept) = (room.work(), room.kept(&state.stamp));
        self.vacate(room, &work)?;
        let control = ControlData::read(self.tools, &work)?;
        let segment = control.segment_bytes;
        let (timeline, _) = self.primary.position()?;
        let theirs = self.primary.history(timeline)?;
        let line = control.timeline.max(control.replayed_timeline);
        let fork = histories::fork(&history_in(&work, line)?, &theirs).and_then(|fork| fork.at);
        let fork =
            fork.ok_or_else(|| RejoinError::Failed("the timeline histories no longer diverge".to_owned()));
        // The source of an interrupted run may have failed, and its successor may lack the WAL.
        plan::same_system(job, &self.primary, &control)?;
        if let Ok(fork) = &fork
            && let Some(why) = plan::wal_gone(self.tools, job, &self.primary, *fork, segment)?
        {
            allowed(Method::BaseBackup, &why, job, job.allowed)?;
            return self.rebuild_instead(None, &RejoinError::Failed(why), Some(state));
        }
        self.step(Step::Rewind);
        // The primary may have changed since the interrupted run.
        self.primary.checkpoint()?;
        for (oid, location) in self.primary.tablespaces()? {
            // A tablespace that the new primary created after the fork point uses the same directory on this host.
            if std::fs::symlink_metadata(work.join("pg_tblspc").join(oid)).is_err() {
                copy::make_dir(Path::new(&location)).map_err(at("could not create", Path::new(&location)))?;
            }
        }
        self.lock.share(true)?;
        let rewound = rewind::run(self.tools, job, &work, self.on_news);
        self.lock.share(false)?;
        let fork = match rewound.and(fork) {
            Ok(fork) => fork,
            Err(why) => return self.rebuild_instead(None, &why, Some(state)),
        };
        saved::fill_wal(&kept.join("wal"), &work, fork.0 / segment, segment)?;
        State { phase: Phase::PuttingBack, ..state.clone() }.save(&job.state_dir)?;
        let done = self.put_back(room, state, Method::Rewind)?;
        kept::drop_common_wal(&kept, fork.0 / segment, segment)?;
        Ok(done)
    }

    /// Takes a base backup after a failed rewind, if that is allowed.
    fn rebuild_instead(
        &mut self,
        diverged: Option<&Diverged>,
        why: &RejoinError,
        state: Option<&State>,
    ) -> Result<Done, RejoinError> {
        if !self.job.allowed.rebuild {
            if state.is_none() {
                allowed(Method::BaseBackup, &why.to_string(), self.job, self.job.allowed)?;
            }
            let remedy = "run `pgfo rejoin` again, or run it with --rebuild";
            return Err(RejoinError::Failed(format!(
                "{why}; PostgreSQL cannot start with the data in its current state: {remedy}"
            )));
        }
        (self.on_news)(News::Note(format!("{why}; taking a new base backup instead")));
        self.rebuild(diverged, state)
    }

    /// Takes a base backup into the work area. Nothing else is changed until the backup is complete.
    fn rebuild(&mut self, diverged: Option<&Diverged>, state: Option<&State>) -> Result<Done, RejoinError> {
        let job = self.job;
        let room = match state {
            Some(state) => Room::known(&job.data_dir, state.room.clone())?,
            None => Room::make(&job.data_dir)?,
        };
        let stamp = state.map_or_else(|| unused_stamp(&room), |state| state.stamp.clone());
        let kept = room.kept(&stamp);
        // Free the space used by the copy of an earlier attempt.
        copy::remove(&room.new_data()).map_err(at("could not remove", &room.new_data()))?;
        let old = if state.is_some() { room.work() } else { job.data_dir.clone() };
        self.check(Method::BaseBackup, &old, 0)?;
        if state.is_some() && !kept::is_openable(&kept) {
            let note = "a rewind had already begun to change the old data, so the old data that is kept may be inconsistent";
            (self.on_news)(News::Note(note.to_owned()));
        }
        if let Some(diverged) = diverged {
            self.report_loss(diverged, &kept)?;
        }
        self.step(Step::BaseBackup);
        self.lock.share(true)?;
        let taken = backup::take(self.tools, job, &self.primary, &room, &stamp, self.on_news);
        self.lock.share(false)?;
        taken?;
        let (phase, primary) = (Phase::MovingAside, job.primary.clone());
        let state = State { phase, room: room.path().to_path_buf(), stamp, primary };
        state.save(&job.state_dir)?;
        self.move_aside(&room, &state)
    }

    fn move_aside(&mut self, room: &Room, state: &State) -> Result<Done, RejoinError> {
        // A copy that was made before a failed rewind must stay unchanged.
        let has_copy = kept::is_openable(&room.kept(&state.stamp));
        let old = room.kept(&state.stamp).join(if has_copy { "partly-rewound" } else { "data" });
        self.vacate(room, &old)?;
        Room::relocate(&room.work(), &old)?;
        if data_in(&old).map_err(at("could not read", &old))?.is_empty() {
            copy::remove(&old).map_err(at("could not remove", &old))?;
            // If there was no old data, remove the empty directory. A loss report in it is kept.
            let _kept = std::fs::remove_dir(room.kept(&state.stamp));
        } else if !has_copy && let Ok(control) = ControlData::read(self.tools, &old) {
            // Partly rewound data may no longer be readable.
            kept::make_openable(&room.kept(&state.stamp), &control)?;
        }
        let state = State { phase: Phase::PuttingBack, ..state.clone() };
        state.save(&self.job.state_dir)?;
        self.put_back(room, &state, Method::BaseBackup)
    }

    fn put_back(&mut self, room: &Room, state: &State, method: Method) -> Result<Done, RejoinError> {
        self.step(Step::PutBack);
        let data = room.data();
        let signal = data.join(seal::SEAL_FILE);
        if !signal.exists() {
            copy::write(&signal, b"").map_err(at("could not write", &signal))?;
        }
        let from = if room.new_data().exists() { room.new_data() } else { room.work() };
        let (timeline, now) = self.primary.position()?;
        let theirs = self.primary.history(timeline)?;
        let archive = match begins_at(&from) {
            Some(begin) => {
                // An interrupted move may already have moved the control file.
                let control =
                    ControlData::read(self.tools, &from).or_else(|_| ControlData::read(self.tools, data));
                let segment = control?.segment_bytes;
                match plan::missing(&self.primary, &theirs, begin, now, segment)? {
                    Some(_) => Archive::find(self.tools, data, &self.job.state_dir)?,
                    None => None,
                }
            }
            None => None,
        };
        self.point(&theirs, archive.as_ref())?;
        if method == Method::BaseBackup {
            self.bring_configuration(&from)?;
        }
        room.take_over_missing(&from)?;
        Room::relocate(&from, data)?;
        logs::put_back(room)?;
        State::forget(&self.job.state_dir)?;
        for left in [room.new_data(), room.work(), room.before()] {
            copy::remove(&left).map_err(at("could not remove", &left))?;
        }
        self.done(method, room.kept(&state.stamp))
    }

    /// Copies the primary's configuration files if this member has none. They are lost together with the data directory, unless
    /// they are stored elsewhere.
    fn bring_configuration(&self, from: &Path) -> Result<(), RejoinError> {
        let data = &self.job.data_dir;
        if setting(self.tools, data, "port", None).is_ok() {
            return Ok(());
        }
        for name in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
            let (file, place) = (from.join(name), data.join(name));
            if file.exists() && !place.exists() {
                copy::file(&file, &place).map_err(at("could not write", &place))?;
            }
        }
        Ok(())
    }

    /// Resumes an earlier run.
    fn go_on(&mut self, state: State) -> Result<Done, RejoinError> {
        let room = Room::known(&self.job.data_dir, state.room.clone())?;
        match state.phase {
            Phase::Saving => {
                // Keep a complete copy. It may be the only one left if the operator has replaced the data since.
                let half = room.kept(&state.stamp);
                if !kept::is_openable(&half) {
                    copy::remove(&half).map_err(at("could not remove", &half))?;
                }
                State::forget(&self.job.state_dir)?;
                self.begin()
            }
            Phase::PuttingBack if nowhere(&self.job.data_dir, &room) => {
                (self.on_news)(News::Note(
                    "the data was removed in the meantime, so the rejoin starts over".to_owned(),
                ));
                State::forget(&self.job.state_dir)?;
                self.begin()
            }
            Phase::Rewinding | Phase::PuttingBack if twice(&self.job.data_dir, &room) => {
                Err(RejoinError::Refused(format!(
                    "an earlier rejoin was interrupted and left its data in {}, but {} now contains other data: move \
                     one of the two away",
                    room.work().display(),
                    self.job.data_dir.display()
                )))
            }
            // R4: the verdict applied to the fork point of a different primary.
            Phase::Rewinding
                if self.job.allowed.limit.is_some()
                    && state.primary != self.job.primary
                    && !kept::is_openable(&room.kept(&state.stamp)) =>
            {
                Err(RejoinError::Refused(format!(
                    "the rewind to {} was interrupted, and a rewind to {} may discard more; run `pgfo rejoin` to continue",
                    state.primary, self.job.primary
                )))
            }
            Phase::Rewinding => {
                room.take_over_missing(&room.work())?;
                self.vacate(&room, &room.work())?;
                if self.job.allowed.always_rebuild {
                    return self.rebuild(None, Some(&state));
                }
                // A base backup that was to replace a failed rewind may be incomplete.
                copy::remove(&room.new_data()).map_err(at("could not remove", &room.new_data()))?;
                match saved::prepare_another_rewind(&room, &room.kept(&state.stamp).join("wal")) {
                    Ok(()) => {
                        self.check(Method::Rewind, &room.work(), 0)?;
                        self.rewind_in_room(&room, &state)
                    }
                    Err(why) => self.rebuild_instead(None, &why, Some(&state)),
                }
            }
            Phase::MovingAside => {
                let done = self.move_aside(&room, &state)?;
                self.check_resumed(done)
            }
            Phase::PuttingBack => {
                let method = if room.new_data().exists() { Method::BaseBackup } else { Method::Rewind };
                let done = self.put_back(&room, &state, method)?;
                self.check_resumed(done)
            }
        }
    }

    /// Checks that data prepared by an earlier run can still follow. The primary may have removed the WAL that the data needs
    /// since then.
    fn check_resumed(&mut self, done: Done) -> Result<Done, RejoinError> {
        let job = self.job;
        if !job.allowed.always_rebuild || done.method == Method::BaseBackup {
            let Some(why) = plan::never_consistent(self.tools, job, &self.primary, &job.data_dir)? else {
                return Ok(done);
            };
            allowed(Method::BaseBackup, &why, job, job.allowed)?;
            (self.on_news)(News::Note(format!("{why}; taking a new base backup instead")));
        }
        // Report the member's original data, which the first run kept.
        let rebuilt = self.rebuild(None, None)?;
        Ok(if done.kept.is_some() { Done { method: rebuilt.method, ..done } } else { rebuilt })
    }

    /// Writes the settings that make the data a standby of the new primary.
    fn point(&mut self, theirs: &History, archive: Option<&Archive>) -> Result<(), RejoinError> {
        let job = self.job;
        let data = &job.data_dir;
        let former = settings::get(data, "primary_conninfo")?.unwrap_or_default();
        // Keep the standby's current name, because `synchronous_standby_names` may list it. If PostgreSQL never ran here,
        // `cluster_name` is only Debian's generic default.
        let named = || setting(self.tools, data, "cluster_name", None).ok().filter(|name| !name.is_empty());
        let own_name = || if data.join("postmaster.opts").exists() { named() } else { None };
        let name =
            ConnInfo::application_name_of(&former).or_else(own_name).unwrap_or_else(|| job.member.clone());
        let conninfo = job.primary_connector.conninfo().to_primary_conninfo(&former, &name);
        let mut changes = vec![("primary_conninfo", Some(conninfo.as_str()))];
        let slot = settings::get(data, "primary_slot_name")?.filter(|slot| !slot.is_empty());
        match slot.as_deref() {
            Some(NO_SLOT) => changes.push(("primary_slot_name", None)),
            Some(slot) => {
                if let Err(why) = self.primary.make_slot(slot, false) {
                    // The daemon makes sure that the standby streams even without the slot.
                    (self.on_news)(News::Note(format!(
                        "could not create the replication slot {slot} on the primary: {why}"
                    )));
                }
            }
            None => {}
        }
        let lines: Vec<_> = theirs.iter().map(|line| line.timeline).collect();
        let of_other_file =
            settings::get(data, "restore_command")?.is_none_or(|value| is_of_other_file(&value));
        let command = archive.map(|archive| limited_to(&lines, archive.command(), of_other_file));
        if let Some(command) = &command {
            changes.push(("restore_command", Some(command)));
        }
        settings::set(data, &changes)
    }
}

/// Returns a timestamp, which is used as the directory name for the kept data.
fn stamp() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "")
}

/// Returns an unused timestamp, so that two runs within one second do not share a directory.
fn unused_stamp(room: &Room) -> String {
    let mut stamp = stamp();
    while room.kept(&stamp).exists() {
        stamp.push('+');
    }
    stamp
}

fn has_data(dir: &Path) -> bool {
    // A directory that cannot be read may contain anything.
    data_in(dir).map_or(true, |names| names.iter().any(|name| name == "base"))
}

/// Returns whether other data was put into the data directory while the original data is in the work area.
fn twice(data_dir: &Path, room: &Room) -> bool {
    data_dir.join("PG_VERSION").exists() && (has_data(&room.work()) || has_data(&room.new_data()))
}

fn nowhere(data_dir: &Path, room: &Room) -> bool {
    !has_data(data_dir) && !has_data(&room.work()) && !has_data(&room.new_data())
}
