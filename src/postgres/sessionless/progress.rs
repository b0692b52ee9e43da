//! Derives the positions of a standby from its WAL and its startup process (E21). WAL counts as received once its checksums are
//! verified and it is flushed. It counts as replayed only if the startup process has come to rest after it. All calls block.

use super::processes::{Children, Startup, open_segment, sender};
use super::settings::Settings;
use crate::connection::answer::{Answer, PostmasterStart, ReceiverStatus, StartupWait, WalReceiver};
use crate::conninfo::{ConnInfo, Environment};
use crate::format::control_data::field;
use crate::format::wal_files::{segment_start, timeline_of_file};
use crate::guard::seal::SEAL_FILE;
use crate::start::check::control_data;
use crate::start::data_directory::is_stopping;
use crate::wal::store::LocalWal;
use crate::wal::timelines::newer_timeline_in_wal;
use pgfo_events::{Lsn, Timeline};
use pgfo_system::control_file::ControlFile;
use pgfo_system::proc;
use std::collections::BTreeSet;
use std::io;

/// What the earlier inspections of one recovery have found.
#[derive(Default)]
pub(super) struct Progress {
    /// Whether replay was seen at rest with consistent data.
    is_consistent: bool,
    checkpoint: Option<Lsn>,
    checkpoint_timeline: Timeline,
    timeline: Timeline,
    /// The beginning of the last verified record. The next scan repeats it, so that it checks the link to the following one.
    last_record: Lsn,
    /// The end of the verified and flushed WAL.
    end: Lsn,
    replayed: Lsn,
    /// The ends of some records that await their replay.
    milestones: BTreeSet<Lsn>,
    /// An end of the WAL, and the sleep in which the startup process was seen afterwards.
    unread: Option<(Lsn, u64)>,
    receiver: Option<WalReceiver>,
}

impl Progress {
    pub(super) fn inspect(
        &mut self,
        settings: &Settings,
        (postmaster, startup_pid): (i32, i32),
        name: PostmasterStart,
        was_open: bool,
    ) -> io::Result<Option<Answer>> {
        let dir = &settings.data_dir;
        let runs = proc::can_run(postmaster)?;
        if !runs || is_stopping(dir) || !dir.join(SEAL_FILE).exists() {
            return Ok(None);
        }
        // E2: the order matters. A startup process at rest starts no receiver, and without a receiver the WAL does not grow.
        let before = Startup::observe(startup_pid)?;
        let children = Children::of(postmaster)?;
        let needed = match self.is_consistent {
            true => Some(Lsn(0)),
            false if before.sleep.is_some() => self.read_control_data(settings, was_open)?,
            false => None,
        };
        let Some(needed) = needed else { return Ok(None) };
        let wal = self.verify(settings)?;
        if self.end < needed {
            return Ok(None);
        }
        self.see_receiver(settings, children.find("walreceiver"))?;
        let after = Startup::observe(startup_pid)?;
        let startup_wait = match (&self.receiver, before.segment.is_some() || after.segment.is_some()) {
            _ if children.block_replay() => StartupWait::Other,
            _ if before.sleep.is_none() || after.sleep.is_none() => StartupWait::Busy,
            (None, false) => StartupWait::RetrieveRetryInterval,
            (_, true) if settings.delay()? > 0 => StartupWait::ApplyDelay,
            (Some(_), _) => StartupWait::WalStream,
            (None, true) => StartupWait::Paused,
        };
        self.see_replay(&after, startup_wait, wal.layout().segment_bytes);
        self.is_consistent = true;
        let receive_lsn = match &self.receiver {
            Some(receiver) if receiver.heard => Some(self.end),
            // E18: the standby may have confirmed WAL that lies beyond a damaged record.
            _ if self.replayed < self.end => Some(wal.end(self.end, None)?),
            _ => None,
        };
        Ok(Some(Answer {
            system_id: wal.layout().system_id,
            in_recovery: true,
            timeline: Some(self.timeline),
            checkpoint_lsn: self.checkpoint,
            checkpoint_timeline: self.checkpoint_timeline,
            recovery_end_timeline: Some(self.timeline),
            write_lsn: None,
            receive_lsn,
            replay_lsn: Some(self.replayed),
            replay_paused: startup_wait == StartupWait::Paused,
            receiver: self.receiver.clone(),
            startup_wait,
            postmaster_start: name,
            primary_conninfo_empty: None,
            restore_command_empty: None,
            synchronous_standby_names: String::new(),
            standbys: 0,
            backend_pid: startup_pid,
        }))
    }

    /// Returns the position at which the data is consistent, or `None` during crash recovery and before the end of a backup.
    fn read_control_data(&mut self, settings: &Settings, was_open: bool) -> io::Result<Option<Lsn>> {
        let control = control_data(&settings.bin_dir, &settings.data_dir)?;
        let missing = |label| io::Error::other(format!("pg_controldata does not show \"{label}\""));
        let lsn = |label| field::<Lsn>(&control, label).ok_or_else(|| missing(label));
        let timeline = |label| field(&control, label).map(Timeline).ok_or_else(|| missing(label));
        let state = field::<String>(&control, "Database cluster state");
        if state.as_deref() != Some("in archive recovery") || lsn("Backup start location")? > Lsn(0) {
            return Ok(None);
        }
        let needed = lsn("Minimum recovery ending location")?;
        self.checkpoint_timeline = timeline("Latest checkpoint's TimeLineID")?;
        self.timeline =
            self.timeline.max(self.checkpoint_timeline).max(timeline("Min recovery ending loc's timeline")?);
        if was_open {
            self.last_record = self.last_record.max(lsn("Latest checkpoint location")?);
        }
        Ok(Some(needed))
    }

    /// Verifies and flushes the WAL that has arrived since the last inspection.
    fn verify(&mut self, settings: &Settings) -> io::Result<LocalWal> {
        let control = ControlFile::read(&settings.data_dir)?;
        let timeline = newer_timeline_in_wal(&settings.data_dir, self.timeline)?.unwrap_or(self.timeline);
        let wal = LocalWal::open(&settings.data_dir, control.system_id(), timeline)?;
        // WAL that was not replayed may lie past the fork.
        if wal.layout().timelines.iter().any(|span| span.timeline > self.timeline && span.begins < self.end) {
            (self.last_record, self.end, self.replayed) = (Lsn(0), Lsn(0), Lsn(0));
            (self.unread, self.milestones) = (None, BTreeSet::new());
        }
        self.timeline = timeline;
        self.checkpoint = Some(control.checkpoint());
        // A restartpoint recycles the earlier segments.
        (self.last_record, self.replayed) =
            (self.last_record.max(control.redo()), self.replayed.max(control.redo()));
        let (last_record, end) =
            wal.follow_records(self.last_record, |end| _ = self.milestones.insert(end))?;
        if end > self.end {
            wal.flush_before(end)?;
            (self.last_record, self.end) = (last_record, end);
        }
        Ok(wal)
    }

    /// A receiver opens a segment only to write what its sender has sent.
    fn see_receiver(&mut self, settings: &Settings, found: Option<(i32, &str)>) -> io::Result<()> {
        let known = self.receiver.take();
        let Some((pid, activity)) = found else { return Ok(()) };
        let known = known.filter(|it| it.pid == pid);
        let written = open_segment(pid)?.and_then(|name| timeline_of_file(&name));
        let has_written = activity.starts_with("streaming") || known.as_ref().is_some_and(|it| it.heard);
        let received_tli = written.or((has_written && activity != "idle").then_some(self.timeline));
        let heard = received_tli.is_some();
        let mut host = known.and_then(|it| it.sender_host.zip(it.sender_port));
        if heard
            && host.is_none()
            && let Ok(upstream) =
                ConnInfo::parse(&settings.value("primary_conninfo")?, &Environment::of_process())
        {
            host = sender(pid, upstream.hosts())?.map(|host| (host.name, host.port));
        }
        let (sender_host, sender_port) = host.unzip();
        let status = if heard { ReceiverStatus::Streaming } else { ReceiverStatus::Other };
        self.receiver = Some(WalReceiver {
            status,
            received_tli,
            sender_host,
            sender_port,
            sender_lsn: None,
            pid,
            heard,
        });
        Ok(())
    }

    fn see_replay(&mut self, startup: &Startup, wait: StartupWait, segment_bytes: u64) {
        let reads = startup.segment.as_ref().and_then(|name| segment_start(name, segment_bytes));
        let is_at_end = reads.is_none_or(|start| self.end.bytes_since(start) <= segment_bytes);
        if let Some(sleep) = startup.sleep.filter(|_| wait.has_replayed_local_wal() && is_at_end) {
            // A receiver wakes the startup process, but WAL that pgfo has imported waits for its next attempt.
            let is_woken = !self.is_consistent || self.receiver.as_ref().is_some_and(|it| it.heard);
            let read = self.unread.replace((self.end, sleep)).filter(|(_, earlier)| *earlier < sleep);
            self.replayed =
                if is_woken { self.end } else { read.map_or(Lsn(0), |it| it.0).max(self.replayed) };
        } else if let Some(start) = reads {
            // The startup process reads ahead of its replay.
            let passed = self.milestones.range(..Lsn(start.0.saturating_sub(segment_bytes))).next_back();
            self.replayed = passed.map_or(self.replayed, |passed| self.replayed.max(*passed));
        }
        self.milestones = self.milestones.split_off(&self.replayed);
    }
}
