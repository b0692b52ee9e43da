//! Watches the local WAL receiver through a pidfd, so that its exit is detected within a millisecond (D1). An exit is reported
//! only if the kernel reported it, and never twice.

use super::complete_records::WholeRecords;
use crate::support::complaint::Complaint;
use crate::support::observer::Observer;
use actix::{Message, Recipient};
use pgfo_events::{MemberId, Observation, Timeline};
use pgfo_postgres::{
    Answer, DeathWatch, Postmaster, PostmasterError, PostmasterStart, Receiver, WalReceiver,
    newer_timeline_in_wal,
};
use slog::Logger;
use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use tokio::time::{Instant, timeout_at};

/// Ends the standby's wait of `wal_retrieve_retry_interval`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RetryStreaming;

/// Watches the WAL receiver that the prober found last.
pub struct ReceiverWatch {
    data_dir: PathBuf,
    observer: Observer,
    complaint: Complaint,
    /// Determines how much of the received WAL counts.
    pub(crate) records: WholeRecords,
    /// The PID of the receiver that a task is waiting for.
    watched: Cell<Option<i32>>,
    /// The primary and the start of its postmaster, as of its last answer.
    primary: Cell<Option<(MemberId, PostmasterStart)>>,
    controller: RefCell<Option<Recipient<RetryStreaming>>>,
}

/// A receiver, and the postmaster that it runs under.
type Held = (Receiver, Postmaster);

impl ReceiverWatch {
    /// Creates a watch on the WAL receivers of the PostgreSQL instance in `data_dir`.
    pub fn new(data_dir: PathBuf, observer: Observer, logger: Logger) -> Rc<Self> {
        let records = WholeRecords::new(data_dir.clone(), logger.clone());
        Rc::new(Self {
            data_dir,
            observer,
            complaint: Complaint::new(logger),
            records,
            watched: Cell::default(),
            primary: Cell::default(),
            controller: RefCell::default(),
        })
    }

    /// Returns the timeline of the local data. Unless a WAL receiver streams, it is read from the control file and `pg_wal` (E13).
    pub(crate) async fn timeline_of(&self, answer: &Answer, deadline: Instant) -> Option<Timeline> {
        if !answer.in_recovery || answer.receiver.as_ref().is_some_and(WalReceiver::streams) {
            return answer.timeline;
        }
        let known = answer
            .checkpoint_timeline
            .max(answer.timeline.max(answer.recovery_end_timeline).unwrap_or_default());
        let dir = self.data_dir.clone();
        let read = tokio::task::spawn_blocking(move || newer_timeline_in_wal(&dir, known));
        // A freeze reads the timeline again, and does not count if that read fails.
        let why = match timeout_at(deadline, read).await {
            Ok(Ok(Ok(newer))) => return newer.or(Some(known)),
            Ok(Ok(Err(why))) => why.to_string(),
            Ok(Err(why)) => why.to_string(),
            Err(_) => "the disk did not respond in time".to_owned(),
        };
        self.complaint.say("could not read the standby's timeline from pg_wal", &why);
        answer.timeline
    }

    /// Lets the controller reconnect the standby when its primary has restarted. Shadow mode does without that.
    pub fn reconnect_through(&self, controller: Recipient<RetryStreaming>) {
        self.controller.replace(Some(controller));
    }

    /// Records an answer of the primary.
    pub(crate) fn see_primary(&self, primary: MemberId, answer: &Answer) {
        let now = (primary, answer.postmaster_start);
        let has_restarted =
            self.primary.replace(Some(now)).is_some_and(|last| last.0 == primary && last != now);
        if has_restarted
            && self.watched.get().is_none()
            && let Some(controller) = &*self.controller.borrow()
        {
            controller.do_send(RetryStreaming);
        }
    }

    /// Records that PostgreSQL shows the receiver `pid`, and reports when that process exits.
    pub(crate) fn found(self: &Rc<Self>, pid: i32) {
        if self.watched.replace(Some(pid)) != Some(pid) {
            let this = self.clone();
            actix::spawn(async move { this.watch(pid).await });
        }
    }

    async fn watch(&self, pid: i32) {
        let ended = self.await_end(pid).await;
        // The probe found the next receiver before the kernel reported this one's exit. The probe's information is newer.
        if self.watched.get() != Some(pid) {
            return;
        }
        self.watched.set(None);
        match ended {
            Ok(lost) => {
                self.complaint.clear();
                if lost {
                    self.observer.report(Observation::ReceiverEnded).await;
                }
            }
            Err(why) => self.complaint.say("could not watch the WAL receiver", &why),
        }
    }

    /// Waits for the receiver to exit, and returns whether that means the stream was lost. It does not if the receiver was gone
    /// before it could be opened, because its exit was not observed. It also does not if the postmaster died, which says
    /// nothing about the upstream.
    async fn await_end(&self, pid: i32) -> io::Result<bool> {
        let data_dir = self.data_dir.clone();
        // A hung file system must not delay the probes.
        let held =
            tokio::task::spawn_blocking(move || open(&data_dir, pid)).await.map_err(io::Error::other)?;
        let Some((receiver, postmaster)) = held? else { return Ok(false) };
        DeathWatch::of_receiver(receiver)?.died().await?;
        Ok(!postmaster.has_died()?)
    }
}

fn open(data_dir: &Path, pid: i32) -> io::Result<Option<Held>> {
    let Some(receiver) = Receiver::open(data_dir, pid)? else { return Ok(None) };
    match Postmaster::open(data_dir) {
        Ok(postmaster) => Ok(Some((receiver, postmaster))),
        Err(PostmasterError::NotRunning { .. }) => Ok(None),
        Err(why) => Err(io::Error::other(why)),
    }
}
