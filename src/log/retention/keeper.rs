//! The keeper thread, which follows the log in the background. It folds the flushed records, writes incident files,
//! checkpoints and the index, and removes old records. It must never block the daemon's loop. It logs each failure and retries the
//! failed work.

use super::expiry::{Limits, RETAIN_PACE, RetainError, retain};
use super::incident::{self, IncidentName};
use super::indexer::Indexer;
use super::recover::{fold_all, states_at};
use super::state::{LogPoint, seal_state};
use super::watcher::{IncidentWatcher, Window};
use crate::{EventLog, ExportError, Occasion, UpkeepError};
use pgfo_core::{Revision, States};
use pgfo_events::{Event, Incarnation, Settings};
use pgfo_replay::Seq;
use pgfo_system::os;
use slog::{Logger, crit, debug, info, warn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How far the keeper may lag behind the log. An incident file is written at most this long after the incident ends.
const PACE: Duration = Duration::from_secs(5);
/// A checkpoint is written after this many records, which is about half an hour. This limits how much a start has to fold.
const CHECKPOINT_RECORDS: u64 = 20_000;
/// The maximum number of incidents that wait for another write attempt. Older ones are dropped with a warning.
const PENDING_MAX: usize = 16;

/// The keeper's configuration.
pub struct KeeperConfig {
    pub log: Arc<EventLog<Event>>,
    /// The initial settings for a log without records.
    pub settings: Settings,
    pub incidents: PathBuf,
    /// The retention limits.
    pub limits: Limits,
    pub logger: Logger,
}

/// The handle of the thread.
pub struct Keeper {
    limits: SyncSender<Limits>,
    thread: JoinHandle<()>,
    trouble: watch::Receiver<Option<String>>,
}

impl Keeper {
    /// Starts the thread.
    pub fn start(config: KeeperConfig) -> std::io::Result<Self> {
        let (limits, reported) = sync_channel(1);
        let (saying, trouble) = watch::channel(None);
        let thread = std::thread::Builder::new().name("pgfo-keep".to_string()).spawn(move || {
            let logger = config.logger.clone();
            if catch_unwind(AssertUnwindSafe(|| run(config, &reported, &saying))).is_err() {
                saying.send_replace(Some("the maintenance thread failed".to_owned()));
                crit!(
                    logger,
                    "the event log maintenance thread failed; no checkpoints or incident files will be written until \
                     the daemon is restarted"
                );
            }
        })?;
        Ok(Self { limits, thread, trouble })
    }

    /// Returns a channel with the problem, if any, that currently blocks the keeper's work.
    pub fn trouble(&self) -> watch::Receiver<Option<String>> {
        self.trouble.clone()
    }

    /// Sets new limits, which apply from the keeper's next round.
    pub fn set_limits(&self, limits: Limits) {
        // If the channel is full, limits that were just set are about to be applied. If it is closed, the thread has ended.
        let _ = self.limits.try_send(limits);
    }

    /// Lets the keeper process the current contents of the log, and waits for it to end. This function blocks.
    pub fn stop(self) {
        drop(self.limits);
        // A panic has already been caught and logged inside the thread.
        let _ = self.thread.join();
    }
}

fn run(config: KeeperConfig, reported: &Receiver<Limits>, saying: &watch::Sender<Option<String>>) {
    let mut following = match Following::begin(config) {
        Ok(following) => following,
        Err(why) => {
            saying.send_replace(Some(why));
            return;
        }
    };
    loop {
        let stop = match reported.recv_timeout(PACE) {
            Ok(limits) => {
                following.config.limits = limits;
                following.retained = None;
                false
            }
            Err(RecvTimeoutError::Timeout) => false,
            Err(RecvTimeoutError::Disconnected) => true,
        };
        following.round(stop);
        saying.send_if_modified(|said| {
            let other = *said != following.trouble;
            said.clone_from(&following.trouble);
            other
        });
        if stop {
            return;
        }
    }
}

/// The keeper's position in the log, and its state.
struct Following {
    config: KeeperConfig,
    origin: Incarnation,
    states: States,
    place: LogPoint,
    watcher: IncidentWatcher,
    indexer: Indexer,
    /// The newest checkpoint outside an incident that is on disk.
    kept: Seq,
    /// The last record before this release's core revision began, until the state after it is on disk.
    boundary: Option<Seq>,
    pending: Vec<Window>,
    retained: Option<Instant>,
    /// The last problem that was logged, so that it is not logged again in every round.
    trouble: Option<String>,
}

impl Following {
    fn begin(config: KeeperConfig) -> Result<Self, String> {
        let origin = config.log.origin();
        // An incident that was open when the last process ended must be found again.
        let at = config.log.idle_checkpoint().ok().flatten().map_or(Seq(0), |checkpoint| checkpoint.seq);
        let begun = match states_at(&config.log, &config.settings, at) {
            Ok(begun) => begun,
            Err(why) => {
                crit!(config.logger, "could not read the event log; no checkpoints or incident files will be written"; "why" => %why);
                return Err(why.to_string());
            }
        };
        let place = begun.place_or_begin(origin);
        let watcher = IncidentWatcher::new(Some(&begun.states));
        Ok(Self {
            config,
            origin,
            states: begun.states,
            place,
            watcher,
            indexer: Indexer::default(),
            kept: begun.from.unwrap_or(Seq(0)),
            boundary: None,
            pending: Vec::new(),
            retained: None,
            trouble: None,
        })
    }

    fn round(&mut self, last: bool) {
        let result = self
            .follow()
            .and_then(|()| self.keep_boundary())
            .and_then(|()| {
                // A stop needs its checkpoint even if an incident file cannot be written.
                let written = self.write_incidents();
                self.keep_checkpoint(last).and(written)
            })
            .and_then(|()| if last { Ok(()) } else { self.retain().and_then(|()| self.index()) });
        match result {
            Ok(()) => self.trouble = None,
            Err(why) if self.trouble.as_ref() == Some(&why) => {}
            Err(why) => {
                warn!(self.config.logger, "event log maintenance failed and will be retried"; "why" => &why);
                self.trouble = Some(why);
            }
        }
    }

    /// Folds the records that reached the disk since the last round.
    fn follow(&mut self) -> Result<(), String> {
        let flushed = self.config.log.stats().flushed;
        if flushed <= self.place.seq {
            return Ok(());
        }
        let mut records = self.config.log.records(self.place.seq.next());
        let Self { states, watcher, pending, place, boundary, .. } = self;
        let mut revision = states.view.revision;
        let followed = fold_all(states, &mut records, flushed, |batch, at, states| {
            let before = std::mem::replace(&mut revision, states.view.revision);
            if revision == Revision::CURRENT && before != revision && place.seq > Seq(0) {
                *boundary = Some(place.seq);
            }
            pending.extend(watcher.see(batch));
            *place = at;
        });
        followed.map(|_| ()).map_err(|damage| damage.to_string())
    }

    /// Stores the state with which this core revision began, and continues from it. No checkpoint has been replaced since that start,
    /// so the state is the one that the daemon recovered, whichever rules folded the earlier records.
    fn keep_boundary(&mut self) -> Result<(), String> {
        let Some(boundary) = self.boundary else { return Ok(()) };
        let KeeperConfig { log, settings, .. } = &self.config;
        let recovered = states_at(log, settings, boundary).map_err(|why| why.to_string())?;
        let place = recovered.place_or_begin(self.origin);
        let checkpoint = seal_state(&States { is_inherited: false, ..recovered.states }, place, self.origin)?;
        log.keep_checkpoint(&checkpoint, Occasion::Boundary)
            .map_err(|why| format!("could not write the checkpoint of the upgrade: {why}"))?;
        self.states = states_at(log, settings, self.place.seq).map_err(|why| why.to_string())?.states;
        self.boundary = None;
        Ok(())
    }

    fn write_incidents(&mut self) -> Result<(), String> {
        while let Some(window) = self.pending.first().copied() {
            if let Err(why) = self.write_incident(&window) {
                for given_up in self.pending.drain(..self.pending.len().saturating_sub(PENDING_MAX)) {
                    warn!(self.config.logger, "could not write an incident file; giving up on it"; "name" => IncidentName::of(&given_up).file_name());
                }
                return Err(why);
            }
            self.pending.remove(0);
        }
        Ok(())
    }

    fn write_incident(&self, window: &Window) -> Result<(), String> {
        let KeeperConfig { log, settings, incidents, limits, logger } = &self.config;
        let name = IncidentName::of(window).file_name();
        let first = window.first.max(log.stats().first);
        let before = Seq(first.0 - 1);
        let checkpoint = if before == Seq(0) {
            None
        } else {
            let begun = states_at(log, settings, before).map_err(|why| why.to_string())?;
            let place = begun.place.ok_or("the event log has no records before the incident")?;
            Some(seal_state(&begun.states, place, self.origin)?)
        };
        let written = incident::write::<ExportError>(incidents, &name, |out| {
            log.export_to(first, Some(window.last), checkpoint.as_ref(), out).map(|_| ())
        });
        let (path, new) = written.map_err(|why| format!("could not write incident file {name}: {why}"))?;
        if new {
            info!(logger, "incident written"; "file" => %path.display(), "outcome" => %window.outcome,
                "records" => window.last.0 + 1 - first.0);
        }
        for gone in incident::bound(incidents, &limits.incidents)
            .map_err(|why| format!("could not remove old incident files: {why}"))?
        {
            info!(logger, "old incident removed"; "file" => %gone.path.display());
        }
        Ok(())
    }

    fn keep_checkpoint(&mut self, last: bool) -> Result<(), String> {
        let records = self.place.seq.0 - self.kept.0.min(self.place.seq.0);
        // After a restart, the keeper must see an open incident from its beginning.
        let is_idle = self.watcher.is_idle() && self.pending.is_empty();
        let is_due = if last { records > 0 } else { is_idle && records >= CHECKPOINT_RECORDS };
        if !is_due {
            return Ok(());
        }
        let checkpoint = seal_state(&self.states, self.place, self.origin)?;
        self.config
            .log
            .keep_checkpoint(&checkpoint, if is_idle { Occasion::Idle } else { Occasion::StopDuringIncident })
            .map_err(|why| format!("could not write a checkpoint: {why}"))?;
        self.kept = self.place.seq;
        debug!(self.config.logger, "event log checkpoint written"; "record" => self.place.seq.0);
        Ok(())
    }

    fn index(&mut self) -> Result<(), String> {
        self.indexer.step(&self.config.log, &self.config.settings).map(drop)
    }

    /// Removes old records that a checkpoint on disk covers.
    fn retain(&mut self) -> Result<(), String> {
        if self.retained.is_some_and(|at| at.elapsed() < RETAIN_PACE) {
            return Ok(());
        }
        let KeeperConfig { log, settings, limits, logger, .. } = &self.config;
        let began = log.stats().first;
        match retain(log, settings, self.kept, os::wall_now(), limits) {
            Ok(None) => {}
            Ok(Some(first)) => info!(logger, "old records removed"; "begins" => first.0, "began" => began.0),
            Err(RetainError::Log(UpkeepError::Busy)) => return Ok(()),
            Err(why) => return Err(format!("could not remove old records: {why}")),
        }
        self.retained = Some(Instant::now());
        Ok(())
    }
}
