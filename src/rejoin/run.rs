//! Does what a plan says, step by step. Each step can be repeated, and what would keep PostgreSQL from starting is noted before it
//! happens: the next run goes on from there.

use super::archive::{Archive, setting};
use super::controldata::ControlData;
use super::discard::{self, Diverged};
use super::error::{RejoinError, at};
use super::gone_past::{Own, Stands, history_in};
use super::histories::{self, History};
use super::names::{Names, learn};
use super::plan::{self, Found, Looked, allowed, begins_at};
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

/// What a PostgreSQL that was just stopped may still take to be gone.
const GONE_MAX: Duration = Duration::from_secs(10);

/// What was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    pub method: Method,
    pub loss: Option<Loss>,
    /// Where what is left of the old data lies.
    pub kept: Option<PathBuf>,
    /// The commands that open the old data, if all of it was kept.
    pub open_by: Option<String>,
}

fn nobody_works_in(data_dir: &Path) -> Result<(), RejoinError> {
    match confirm_gone(data_dir, Instant::now() + GONE_MAX) {
        Sweep::Gone { .. } => Ok(()),
        Sweep::Remains { left, .. } => {
            let who: Vec<_> = left.iter().map(|p| format!("{} (process {})", p.name, p.pid)).collect();
            let what = format!("{} works in {}", who.join(", "), data_dir.display());
            Err(RejoinError::Refused(format!("{what}: end it first")))
        }
        Sweep::Unknown(why) => Err(RejoinError::Failed(why.to_string())),
    }
}

/// One run.
struct Run<'r> {
    job: &'r Job,
    tools: &'r Tools,
    primary: Primary<'r>,
    lock: &'r Lock,
    names: Names,
    tell: &'r mut dyn FnMut(News),
}

/// Makes the data that of a standby of the new primary, or goes on where an earlier run ended. PostgreSQL must be stopped, and the
/// lock keeps it so. `looked` is what was found before it was stopped.
pub fn run(
    job: &Job,
    looked: Option<&Looked>,
    lock: &Lock,
    tell: &mut dyn FnMut(News),
) -> Result<Done, RejoinError> {
    nobody_works_in(&job.data_dir)?;
    let tools = Tools::new(&job.bin_dir)?;
    let primary = Primary::open(&tools, job)?;
    let names = looked.map(|looked| looked.names.clone()).unwrap_or_default();
    let unfinished = State::load(&job.state_dir).map_err(at("reading the state in", &job.state_dir))?;
    let mut run = Run { job, tools: &tools, primary, lock, names, tell };
    let done = match unfinished {
        None => run.begin(),
        Some(state) => run.go_on(state),
    }?;
    if let Err(why) = super::timelines::adopt_those_of_primary(&tools, job, &run.primary) {
        (run.tell)(News::Note(format!("the standby may follow any timeline in the WAL archive: {why}")));
    }
    Ok(done)
}

impl Run<'_> {
    fn step(&mut self, step: Step) {
        (self.tell)(News::Step(step));
    }

    fn begin(&mut self) -> Result<Done, RejoinError> {
        let job = self.job;
        let data = &job.data_dir;
        // From here on whoever starts it gets a standby.
        seal::seal(data).map_err(at("sealing", data))?;
        self.keep_abandoned_work()?;
        match plan::without_looking(self.tools, job, &self.primary)? {
            Some((Method::BaseBackup, _)) => return self.rebuild(None, None),
            Some(_) => return self.point_fresh(),
            None => {}
        }
        let (found, diverged) = match self.examine() {
            Err(RejoinError::Failed(why)) if job.allowed.always_rebuild => {
                (self.tell)(News::Note(format!("the old data is kept without a report: {why}")));
                return self.rebuild(None, None);
            }
            examined => examined?,
        };
        discard::record_if_unknown(job, &found.own, &found.stands)?;
        let diverged = diverged.as_ref();
        let protected = diverged.map_or(Ok(false), |d| discard::needs_copy(job, found.method, &d.found))?;
        match (found.method, diverged) {
            (Method::Nothing | Method::Follow, _) => self.follow(&found, diverged, protected),
            (Method::Rewind, Some(diverged)) => self.rewind(&found, diverged, protected),
            (Method::Rewind, None) => Err(RejoinError::Failed("nothing is past the fork".to_owned())),
            (Method::BaseBackup, _) => self.rebuild(diverged, None),
        }
    }

    /// Lets the data recover, compares it with the primary's, and reads the WAL that only it has.
    fn examine(&mut self) -> Result<(Found, Option<Diverged>), RejoinError> {
        let job = self.job;
        let control = ControlData::read(self.tools, &job.data_dir)?;
        plan::same_system(job, &self.primary, &control)?;
        if !control.is_settled() {
            self.step(Step::Settle);
            settle::run_alone(self.tools, job, |_| {})?;
        }
        let mut found = plan::find(self.tools, job, &self.primary, Own::look(self.tools, job, None)?)?;
        if matches!(found.stands, Stands::Behind { loose: Some(_), .. }) && found.own.lacks_first_checkpoint()
        {
            self.step(Step::Settle);
            settle::replay_all(self.tools, job)?;
            found = plan::find(self.tools, job, &self.primary, Own::look(self.tools, job, None)?)?;
        }
        let diverged = discard::measure(self.tools, job, &found.own, &found.stands)?;
        Ok((found, diverged))
    }

    /// The state of an interrupted rewind may have been moved away with the event log. Its data is kept like any old data.
    fn keep_abandoned_work(&mut self) -> Result<(), RejoinError> {
        let Some(room) = Room::existing(&self.job.data_dir)? else { return Ok(()) };
        if !data_in(&room.work()).map_err(at("reading", &room.work()))?.is_empty() {
            let place = room.kept(&format!("{}-abandoned", stamp()));
            std::fs::rename(room.work(), &place).map_err(at("moving", &room.work()))?;
            (self.tell)(News::Note(format!("the data of an earlier rejoin is kept in {}", place.display())));
        }
        Ok(())
    }

    /// Checks the prerequisites; returns the bytes that the work needs on the file system of the room.
    fn check(&self, method: Method, data: &Path, rewind_bytes: u64) -> Result<u64, RejoinError> {
        prerequisites::check(self.tools, self.job, &self.primary, &Work { method, data, rewind_bytes })
    }

    /// Copies all data into `kept`, and leaves `needed` bytes free. R4: protected data is not changed without that copy.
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
            copy::remove(kept).map_err(at("removing", kept))?;
            let why = format!("{} has no room for a copy", room.path().display());
            return Err(discard::waits(self.job, &diverged.found, &why));
        }
        (self.tell)(News::Note("there is no room for a copy of the old data: its WAL is kept".to_owned()));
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

    /// Data that was rewound or copied, and has not started since, has to start as it is: its first start needs WAL that only the
    /// primary may have.
    fn point_fresh(&mut self) -> Result<Done, RejoinError> {
        self.step(Step::PutBack);
        let (timeline, _) = self.primary.position()?;
        self.point(&self.primary.history(timeline)?, None)?;
        Ok(Done { method: Method::Follow, loss: None, kept: None, open_by: None })
    }

    /// Nothing that was replayed is undone. WAL past the fork that was only received is moved into the room.
    fn follow(
        &mut self,
        found: &Found,
        diverged: Option<&Diverged>,
        protected: bool,
    ) -> Result<Done, RejoinError> {
        let mut left = None;
        if let Stands::Behind { loose: Some(fork), .. } = &found.stands {
            let room = Room::make(&self.job.data_dir)?;
            let kept = room.kept(&unused_stamp(&room));
            if protected {
                self.step(Step::Save);
                self.keep_copy((&room, &kept), &found.own, 0, diverged)?;
            }
            if let Some(diverged) = diverged {
                self.tell_loss(diverged, &kept)?;
            }
            let into = kept.join("wal");
            let (wal, segment) = (self.job.data_dir.join("pg_wal"), found.own.control.segment_bytes);
            copy::make_dir(&into).map_err(at("making", &into))?;
            for (name, _, number) in saved::wal_files(&wal, segment).map_err(at("reading", &wal))? {
                if number >= fork.0 / segment {
                    copy::file(&wal.join(&name), &into.join(&name))
                        .map_err(at("saving", &wal.join(&name)))?;
                    std::fs::remove_file(wal.join(&name)).map_err(at("removing", &wal.join(&name)))?;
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

    fn rewind(&mut self, found: &Found, diverged: &Diverged, protected: bool) -> Result<Done, RejoinError> {
        let job = self.job;
        // Without it the member's logs can't be protected.
        logs::directory(self.tools, &job.data_dir)?;
        self.step(Step::Checkpoint);
        self.primary.checkpoint()?;
        let archive = match &found.archive {
            Some(archive) => Some(archive.clone()),
            None => Archive::find(self.tools, &job.data_dir, &job.state_dir)?,
        };
        // An old primary that started as a standby has removed what is older than its last checkpoint, and a rewind begins before
        // the fork.
        let fetch = |file: &str, into: &Path| {
            let archived = archive.as_ref().is_some_and(|archive| archive.fetch(self.tools, file, into));
            if archived { Ok(true) } else { self.primary.fetch_wal(file, into) }
        };
        saved::name_by_checkpoint(&job.data_dir, &found.own)?;
        let trial = rewind::trial(self.tools, job, &job.data_dir, &fetch);
        let tried = trial.and_then(|trial| {
            let unseen = || RejoinError::Failed("pg_rewind sees no difference".to_owned());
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
        self.tell_loss(diverged, &kept)?;
        saved::note(&job.data_dir, &room)?;
        copy::remove(&room.new_data()).map_err(at("removing", &room.new_data()))?;
        let state = State { phase: Phase::Rewinding, ..state };
        state.save(&job.state_dir)?;
        self.rewind_in_room(&room, &state)
    }

    /// Moves the data out of its directory. A start that was allowed just before this rejoin began may only come now.
    fn vacate(&self, room: &Room, to: &Path) -> Result<(), RejoinError> {
        if room.data().join("PG_VERSION").exists() {
            match logs::directory(self.tools, room.data()) {
                Ok(dir) => logs::set_aside(room, &dir)?,
                // After a base backup the old data stays, with any logs in it.
                Err(_) if to != room.work() => {}
                Err(why) => return Err(why),
            }
        }
        let vacated = Room::relocate_if(room.data(), to, || nobody_works_in(room.data()));
        if matches!(vacated, Err(RejoinError::Refused(_))) {
            // All is where it was.
            logs::put_back(room)?;
            State::forget(&self.job.state_dir)?;
        }
        vacated
    }

    /// Reads what is lost while all of it is there, and writes that down.
    fn tell_loss(&mut self, diverged: &Diverged, kept: &Path) -> Result<(), RejoinError> {
        self.step(Step::TellLoss);
        let reading = &diverged.reading;
        self.primary.learn_names(self.job, reading.common(), &mut self.names);
        let mut removed = Removed::named(self.tools, &self.job.primary_connector, reading);
        let unnamed = !reading.tables.keys().all(|table| self.names.contains_key(table));
        // Only the old data knows the tables that were made or dropped past the fork. A start would replay WAL that it only received.
        if (unnamed || removed.has_tables()) && diverged.replayed {
            let (tools, names) = (self.tools, &mut self.names);
            let asked = settle::run_alone(tools, self.job, |old| {
                learn(tools, old, reading.tables.keys(), names);
                removed.tell_apart(tools, old);
            });
            match asked {
                Err(why) if self.job.allowed.always_rebuild => {
                    (self.tell)(News::Note(format!("some tables stay unnamed: {why}")));
                }
                asked => asked?,
            }
        }
        removed.sentences().into_iter().for_each(|sentence| (self.tell)(News::Note(sentence)));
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
        let fork = fork.ok_or_else(|| RejoinError::Failed("the histories don't part any more".to_owned()));
        // The source of an interrupted run may have failed, and its successor may lack the WAL.
        plan::same_system(job, &self.primary, &control)?;
        if let Ok(fork) = &fork
            && let Some(why) = plan::wal_gone(self.tools, job, &self.primary, *fork, segment)?
        {
            allowed(Method::BaseBackup, &why, job, job.allowed)?;
            return self.rebuild_instead(None, &RejoinError::Failed(why), Some(state));
        }
        self.step(Step::Rewind);
        // Another primary may lead since the run that was interrupted.
        self.primary.checkpoint()?;
        for (oid, location) in self.primary.tablespaces()? {
            // One that the new primary made since has the same place here.
            if std::fs::symlink_metadata(work.join("pg_tblspc").join(oid)).is_err() {
                copy::make_dir(Path::new(&location)).map_err(at("making", Path::new(&location)))?;
            }
        }
        self.lock.share(true)?;
        let rewound = rewind::run(self.tools, job, &work, self.tell);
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

    /// A rewind did not work: everything is copied, if that is allowed.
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
            let remedy = "run `pgfo rejoin` again, or with --rebuild";
            return Err(RejoinError::Failed(format!("{why}; the data can't be started as it is: {remedy}")));
        }
        (self.tell)(News::Note(format!("{why}; a new base backup is taken instead")));
        self.rebuild(diverged, state)
    }

    /// Takes a base backup into the room, and changes nothing else until it is whole.
    fn rebuild(&mut self, diverged: Option<&Diverged>, state: Option<&State>) -> Result<Done, RejoinError> {
        let job = self.job;
        let room = match state {
            Some(state) => Room::known(&job.data_dir, state.room.clone())?,
            None => Room::make(&job.data_dir)?,
        };
        let stamp = state.map_or_else(|| unused_stamp(&room), |state| state.stamp.clone());
        let kept = room.kept(&stamp);
        // What an earlier attempt copied takes room.
        copy::remove(&room.new_data()).map_err(at("removing", &room.new_data()))?;
        let old = if state.is_some() { room.work() } else { job.data_dir.clone() };
        self.check(Method::BaseBackup, &old, 0)?;
        if state.is_some() && !kept::is_openable(&kept) {
            let note = "a rewind had begun to change the old data, so what is kept of it may be inconsistent";
            (self.tell)(News::Note(note.to_owned()));
        }
        if let Some(diverged) = diverged {
            self.tell_loss(diverged, &kept)?;
        }
        self.step(Step::BaseBackup);
        self.lock.share(true)?;
        let taken = backup::take(self.tools, job, &self.primary, &room, &stamp, self.tell);
        self.lock.share(false)?;
        taken?;
        let (phase, primary) = (Phase::MovingAside, job.primary.clone());
        let state = State { phase, room: room.path().to_path_buf(), stamp, primary };
        state.save(&job.state_dir)?;
        self.move_aside(&room, &state)
    }

    fn move_aside(&mut self, room: &Room, state: &State) -> Result<Done, RejoinError> {
        // A copy from before a failed rewind must stay as it is.
        let has_copy = kept::is_openable(&room.kept(&state.stamp));
        let old = room.kept(&state.stamp).join(if has_copy { "partly-rewound" } else { "data" });
        self.vacate(room, &old)?;
        Room::relocate(&room.work(), &old)?;
        if data_in(&old).map_err(at("reading", &old))?.is_empty() {
            copy::remove(&old).map_err(at("removing", &old))?;
            // Where nothing was, nothing is kept; a report of what was lost stays.
            let _kept = std::fs::remove_dir(room.kept(&state.stamp));
        } else if !has_copy && let Ok(control) = ControlData::read(self.tools, &old) {
            // What was half rewound may not be readable any more.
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
            copy::write(&signal, b"").map_err(at("writing", &signal))?;
        }
        let from = if room.new_data().exists() { room.new_data() } else { room.work() };
        let (timeline, now) = self.primary.position()?;
        let theirs = self.primary.history(timeline)?;
        let archive = match begins_at(&from) {
            Some(begin) => {
                // A move that was interrupted may have taken the control file along.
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
            copy::remove(&left).map_err(at("removing", &left))?;
        }
        self.done(method, room.kept(&state.stamp))
    }

    /// A data directory that was lost had the configuration in it, unless that is found elsewhere: the primary's takes its place.
    fn bring_configuration(&self, from: &Path) -> Result<(), RejoinError> {
        let data = &self.job.data_dir;
        if setting(self.tools, data, "port", None).is_ok() {
            return Ok(());
        }
        for name in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
            let (file, place) = (from.join(name), data.join(name));
            if file.exists() && !place.exists() {
                copy::file(&file, &place).map_err(at("writing", &place))?;
            }
        }
        Ok(())
    }

    /// Goes on with what an earlier run began.
    fn go_on(&mut self, state: State) -> Result<Done, RejoinError> {
        let room = Room::known(&self.job.data_dir, state.room.clone())?;
        match state.phase {
            Phase::Saving => {
                // A complete copy may be the only one by now, if the operator has replaced the data since.
                let half = room.kept(&state.stamp);
                if !kept::is_openable(&half) {
                    copy::remove(&half).map_err(at("removing", &half))?;
                }
                State::forget(&self.job.state_dir)?;
                self.begin()
            }
            Phase::PuttingBack if nowhere(&self.job.data_dir, &room) => {
                (self.tell)(News::Note("somebody removed its data meanwhile: it begins anew".to_owned()));
                State::forget(&self.job.state_dir)?;
                self.begin()
            }
            Phase::Rewinding | Phase::PuttingBack if twice(&self.job.data_dir, &room) => {
                Err(RejoinError::Refused(format!(
                    "an earlier rejoin was interrupted, its data lies in {}, and {} has other data by now: move one of them away",
                    room.work().display(),
                    self.job.data_dir.display()
                )))
            }
            // R4: the verdict was about the fork of another primary.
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
                copy::remove(&room.new_data()).map_err(at("removing", &room.new_data()))?;
                match saved::begin_anew(&room, &room.kept(&state.stamp).join("wal")) {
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

    /// An earlier run prepared this data, and the primary may have removed the WAL since that it needs.
    fn check_resumed(&mut self, done: Done) -> Result<Done, RejoinError> {
        let job = self.job;
        if !job.allowed.always_rebuild || done.method == Method::BaseBackup {
            let Some(why) = plan::never_consistent(self.tools, job, &self.primary, &job.data_dir)? else {
                return Ok(done);
            };
            allowed(Method::BaseBackup, &why, job, job.allowed)?;
            (self.tell)(News::Note(format!("{why}; a new base backup is taken instead")));
        }
        // The first run kept what the member had before.
        let rebuilt = self.rebuild(None, None)?;
        Ok(if done.kept.is_some() { Done { method: rebuilt.method, ..done } } else { rebuilt })
    }

    /// Writes the settings of a standby of the new primary.
    fn point(&mut self, theirs: &History, archive: Option<&Archive>) -> Result<(), RejoinError> {
        let job = self.job;
        let data = &job.data_dir;
        let former = settings::get(data, "primary_conninfo")?.unwrap_or_default();
        // Its own name, since `synchronous_standby_names` may list it. Where it never ran, Debian has named it as any other.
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
                    // Its daemon sees to it that the standby streams all the same.
                    (self.tell)(News::Note(format!("the replication slot {slot} is missing there: {why}")));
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

/// Names what is kept by the time.
fn stamp() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "")
}

/// Two runs within one second must not share what they keep.
fn unused_stamp(room: &Room) -> String {
    let mut stamp = stamp();
    while room.kept(&stamp).exists() {
        stamp.push('+');
    }
    stamp
}

fn has_data(dir: &Path) -> bool {
    // A directory that can't be read may hold anything.
    data_in(dir).map_or(true, |names| names.iter().any(|name| name == "base"))
}

/// Whether somebody put other data into the data directory while its own lies in the room.
fn twice(data_dir: &Path, room: &Room) -> bool {
    data_dir.join("PG_VERSION").exists() && (has_data(&room.work()) || has_data(&room.new_data()))
}

fn nowhere(data_dir: &Path, room: &Room) -> bool {
    !has_data(data_dir) && !has_data(&room.work()) && !has_data(&room.new_data())
}
