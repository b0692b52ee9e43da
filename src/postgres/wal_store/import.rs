//! Puts fetched WAL into the `pg_wal` of a frozen standby, and has it replayed (Q9). The files are written in place and only where
//! the fetched WAL belongs, as a WAL receiver would write them, so the standby never ends up with less WAL than it had.

use super::layout::WalLayout;
use crate::answer::StartupWait;
use crate::conflict::CONFLICT_GRACE;
use crate::outcome::{OperationError, Outcome};
use crate::process;
use crate::session::{POLL_INTERVAL, Session, StandbyState, pause};
use crate::timelines::history_name;
use pgfo_events::{Lsn, Timeline};
use pgfo_system::os::{if_there, write_whole_for};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use rustix::process::Signal;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// PostgreSQL removes files with this prefix after a crash.
const TEMPORARY_NAME: &str = "xlogtemp.pgfo";
/// A standby that waits for WAL for this long after it was woken cannot read the WAL that it was given.
const STALL_MAX: Duration = Duration::from_secs(1);
const WAKE_INTERVAL: Duration = Duration::from_millis(10);
/// The polling interval for a standby that has much WAL to replay.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The state of a standby that has replayed all WAL that it has.
#[derive(Clone, Copy, Debug)]
pub struct ImportStart {
    pub replayed: Lsn,
    pub received: Option<Lsn>,
    /// The newest timeline in the control file.
    pub timeline: Timeline,
    /// Whether `archive_mode` is `always`, so that this standby archives the WAL that it receives.
    pub archives: bool,
}

/// Writes WAL of one timeline history into a `pg_wal`.
#[derive(Debug)]
pub struct WalImport {
    wal_dir: PathBuf,
    layout: WalLayout,
    start: ImportStart,
    /// The newest timeline whose history file is in place.
    timeline: Timeline,
}

impl WalImport {
    /// Prepares to import the WAL before `until`.
    pub fn new(data_dir: &Path, mut layout: WalLayout, start: ImportStart, until: Lsn) -> Self {
        layout.timelines.retain(|span| span.begins < until);
        // The control file may not show the timeline that replay has reached.
        let reached = layout.timelines.iter().rfind(|span| span.begins < start.replayed);
        let timeline = reached.map_or(start.timeline, |span| span.timeline);
        Self { wal_dir: data_dir.join("pg_wal"), layout, start, timeline }
    }

    /// Returns the timeline on which the imported WAL ends.
    pub fn timeline(&self) -> Timeline {
        self.layout.timelines.last().map_or(self.start.timeline, |span| span.timeline)
    }

    /// Returns the first position that the standby needs. It has no file of a timeline that it has not reached.
    pub fn first_needed(&self) -> Lsn {
        let replayed = self.start.replayed.0;
        let needs_file = self.layout.timeline_of_segment(replayed) > self.timeline;
        Lsn(if needs_file { self.layout.segment_start(replayed) } else { replayed })
    }

    /// Writes and flushes WAL that lies within one segment. This call blocks.
    pub fn write(&mut self, at: Lsn, bytes: &[u8]) -> io::Result<()> {
        let (offset, name) = (at.0 % self.layout.segment_bytes, self.layout.segment_name(at.0));
        let ends = offset + bytes.len() as u64;
        if ends > self.layout.segment_bytes {
            return Err(io::Error::other("the fetched WAL crosses the end of a segment"));
        }
        let file = self.open_segment(&name)?;
        file.write_all_at(bytes, offset).and_then(|()| file.sync_data())?;
        if ends == self.layout.segment_bytes {
            self.mark_archived(&name)?;
        }
        // The standby switches to a timeline when it finds the history file, so the timeline's first WAL must be there already.
        let reached = self.layout.timelines.iter().rfind(|span| span.begins.0 < at.0 + bytes.len() as u64);
        let reached = reached.map_or(self.timeline, |span| span.timeline.max(self.timeline));
        // PostgreSQL looks for the timelines in ascending order, and must not stop at one that is not an ancestor.
        let is_new = |number: u32| self.timeline.0 < number && number <= reached.0;
        for (number, text) in self.layout.histories.iter().rev().filter(|(number, _)| is_new(**number)) {
            let name = history_name(Timeline(*number));
            write_whole_for(self.owner()?, &self.wal_dir.join(&name), text.as_bytes(), self.file_mode()?)?;
            self.mark_archived(&name)?;
        }
        self.timeline = reached;
        Ok(())
    }

    fn open_segment(&self, name: &str) -> io::Result<File> {
        let path = self.wal_dir.join(name);
        if let Some(file) = if_there(OpenOptions::new().write(true).open(&path))? {
            return Ok(file);
        }
        // An import that was aborted may still be writing its last part.
        let temporary = self.wal_dir.join(format!("{TEMPORARY_NAME}{:08x}", rand::random::<u32>()));
        let file = self.create(&temporary)?;
        let allocated = match fallocate(&file, FallocateFlags::empty(), 0, self.layout.segment_bytes) {
            Err(Errno::OPNOTSUPP) => file.set_len(self.layout.segment_bytes),
            other => other.map_err(io::Error::from),
        };
        // Unlike a rename, a link does not replace a file that a restartpoint has just recycled under this name.
        let linked = allocated.and_then(|()| file.sync_all()).and_then(|()| fs::hard_link(&temporary, &path));
        fs::remove_file(&temporary)?;
        linked.or_else(|why| if why.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(why) })?;
        File::open(&self.wal_dir)?.sync_all()?;
        OpenOptions::new().write(true).open(&path)
    }

    /// Keeps the standby from archiving the primary's file after its promotion, as a WAL receiver does.
    fn mark_archived(&self, name: &str) -> io::Result<()> {
        if self.start.archives {
            return Ok(());
        }
        let path = self.wal_dir.join("archive_status").join(format!("{name}.done"));
        match self.create(&path) {
            Err(why) if why.kind() != ErrorKind::AlreadyExists => Err(why),
            _ => Ok(()),
        }
    }

    /// Creates a file that PostgreSQL can use. Fails if the file exists.
    fn create(&self, path: &Path) -> io::Result<File> {
        let file = OpenOptions::new().write(true).create_new(true).mode(self.file_mode()?).open(path)?;
        if let Some((uid, gid)) = self.owner()? {
            fchown(&file, Some(uid), Some(gid))?;
        }
        Ok(file)
    }

    /// Returns the user and the group that must own new files, if the daemon runs as root.
    fn owner(&self) -> io::Result<Option<(u32, u32)>> {
        let dir = fs::metadata(&self.wal_dir)?;
        Ok(rustix::process::geteuid().is_root().then(|| (dir.uid(), dir.gid())))
    }

    fn file_mode(&self) -> io::Result<u32> {
        Ok(fs::metadata(&self.wal_dir)?.permissions().mode() & 0o640)
    }
}

impl Session {
    /// Waits until the frozen standby has replayed its own WAL, which includes the WAL of an import that was interrupted.
    pub async fn prepare_import(&mut self, deadline: Instant) -> Outcome<ImportStart> {
        let state = self.await_replay(None, deadline).await?;
        let row = self.row("SELECT current_setting('archive_mode') = 'always'", &[], deadline).await?;
        let (replayed, received) = (state.replay.unwrap_or_default(), state.receive);
        Ok(ImportStart { replayed, received, timeline: state.seen_tli(), archives: row.try_get(0)? })
    }

    /// Waits until the standby has replayed the imported WAL, and returns its position.
    pub async fn replay_import(&mut self, until: Lsn, deadline: Instant) -> Outcome<Lsn> {
        Ok(self.await_replay(Some(until), deadline).await?.replay.unwrap_or(until))
    }

    /// Waits until replay has reached `until` or, without it, the end of the local WAL.
    async fn await_replay(&mut self, until: Option<Lsn>, deadline: Instant) -> Outcome<StandbyState> {
        self.open(deadline).await?;
        let started = Instant::now();
        let (mut last, mut moved, mut woken) = (None, started, None::<Instant>);
        loop {
            let state = self.query_state(deadline).await?;
            if !state.in_recovery {
                return Err(OperationError::Failed("PostgreSQL is not in recovery".to_owned()));
            }
            let waits = state.startup_wait.has_replayed_local_wal();
            let is_idle = waits || state.startup_wait == StartupWait::NotVisible;
            if until.map_or(is_idle, |until| state.replay >= Some(until)) {
                return Ok(state);
            }
            if std::mem::replace(&mut last, state.replay) != state.replay {
                moved = Instant::now();
            }
            let at = state.replay.unwrap_or_default();
            match state.startup_wait {
                _ if waits && moved.elapsed() >= STALL_MAX => {
                    let why = format!(
                        "the standby does not replay the fetched WAL after {at}; see PostgreSQL's log"
                    );
                    return Err(OperationError::Failed(why));
                }
                // The signal ends the wait for `wal_retrieve_retry_interval`, which a freeze has shortened.
                _ if waits && woken.is_none_or(|at| at.elapsed() >= WAKE_INTERVAL) => {
                    let signal = |startup| process::signal_member(self.data_dir(), startup, Signal::HUP);
                    if !matches!(state.startup_pid.map(signal), Some(Ok(true))) {
                        self.alter(&[], deadline).await?;
                    }
                    woken = Some(Instant::now());
                }
                // The promotion that waits for this WAL would also end the pause and the conflicts.
                StartupWait::Paused => drop(self.rows("SELECT pg_wal_replay_resume()", deadline).await?),
                _ if !waits && started.elapsed() >= CONFLICT_GRACE => {
                    drop(self.end_conflicts(deadline).await?)
                }
                _ => {}
            }
            let interval =
                if started.elapsed() < CONFLICT_GRACE { POLL_INTERVAL } else { SLOW_POLL_INTERVAL };
            pause(deadline, interval, &format!("replay, which has reached {at}")).await?;
        }
    }
}
