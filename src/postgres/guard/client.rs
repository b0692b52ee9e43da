//! The daemon's end of the guard's socket. It sends requests with timeouts and delivers notices as events. It decides nothing.

use super::error::GuardError;
use super::frame::{self, LENGTH_BYTES};
use super::place::SOCKET_FILE;
use super::protocol::{ClientFrame, GuardFrame, Notice, Reply, Request, RequestNumber};
use super::reserve::ReserveFrame;
use pgfo_replay::Nanos;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot};

/// The capacity of the event queue. A guard sends only a handful of events per incident.
pub const EVENTS_MAX: usize = 64;
/// The maximum number of requests waiting for a reply. The daemon sends one extension per heartbeat.
pub const WAITING_MAX: usize = 32;

/// An unsolicited event on the connection to the guard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuardEvent {
    Notice(Notice),
    /// Notices were lost because they were not received in time. The receiver should request the status.
    Lagged {
        missed: u64,
    },
    /// The connection has closed, although the guard itself may still be running. This is the last event.
    Disconnected {
        why: String,
    },
}

/// The stream of events of one connection.
#[derive(Debug)]
pub struct GuardEvents {
    queue: mpsc::Receiver<GuardEvent>,
    shared: Arc<Mutex<ConnectionShared>>,
    over: bool,
}

impl GuardEvents {
    /// Waits for the next event. Returns `None` after [`GuardEvent::Disconnected`]. Cancel-safe.
    pub async fn recv(&mut self) -> Option<GuardEvent> {
        if self.over {
            return None;
        }
        let missed = std::mem::take(&mut lock(&self.shared).missed);
        if missed > 0 {
            return Some(GuardEvent::Lagged { missed });
        }
        if let Some(event) = self.queue.recv().await {
            return Some(event);
        }
        self.over = true;
        let why = lock(&self.shared).ended.clone().unwrap_or_else(|| "the reader task has stopped".into());
        Some(GuardEvent::Disconnected { why })
    }
}

#[derive(Debug, Default)]
struct ConnectionShared {
    waiting: BTreeMap<RequestNumber, oneshot::Sender<Reply>>,
    next: u64,
    missed: u64,
    /// A request timed out, and nothing has been received since.
    silent: bool,
    /// The guard has reported that it is fencing, and has not reported the outcome yet.
    fences: bool,
    ended: Option<String>,
}

fn lock(shared: &Mutex<ConnectionShared>) -> MutexGuard<'_, ConnectionShared> {
    // No code under this lock panics halfway, so a poisoned lock is still usable.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One connection to a guard. Cheap to clone; it closes when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct GuardClient {
    shared: Arc<Mutex<ConnectionShared>>,
    frames: mpsc::Sender<Vec<u8>>,
    pid: Option<i32>,
}

impl GuardClient {
    /// Connects to the guard of a run directory.
    pub async fn connect(run_dir: &Path) -> Result<(Self, GuardEvents), GuardError> {
        let path = run_dir.join(SOCKET_FILE);
        let stream = UnixStream::connect(&path)
            .await
            .map_err(GuardError::system(format!("connect to the guard at {}", path.display())))?;
        Ok(Self::over(stream))
    }

    /// Creates a client on a connected stream.
    pub(super) fn over(stream: UnixStream) -> (Self, GuardEvents) {
        let shared = Arc::new(Mutex::new(ConnectionShared::default()));
        let (frames, frame_queue) = mpsc::channel(WAITING_MAX);
        let (events, queue) = mpsc::channel(EVENTS_MAX);
        let pid = stream.peer_cred().ok().and_then(|who| who.pid());
        let (reader, writer) = stream.into_split();
        tokio::spawn(write(writer, frame_queue));
        tokio::spawn(read(reader, Arc::clone(&shared), events));
        (Self { shared: Arc::clone(&shared), frames, pid }, GuardEvents { queue, shared, over: false })
    }

    /// Sends a request and waits for the reply for at most `within`.
    ///
    /// # Errors
    /// After [`GuardError::Unknown`] or [`GuardError::Disconnected`], it is unknown whether the guard accepted the request.
    pub async fn request(&self, request: Request, within: Duration) -> Result<Reply, GuardError> {
        self.exchange(|number| ClientFrame { number, request: cut(request) }, within).await
    }

    /// Sets how long before a deadline the guard begins to fence. A guard of an earlier release closes the connection instead.
    pub async fn set_reserve(&self, reserve: Nanos, within: Duration) -> Result<(), GuardError> {
        self.exchange(|number| ReserveFrame::new(number, reserve), within).await.map(drop)
    }

    async fn exchange<T: Serialize>(
        &self,
        numbered: impl FnOnce(RequestNumber) -> T,
        within: Duration,
    ) -> Result<Reply, GuardError> {
        let (number, reply) = self.register()?;
        // Removes the registration when the caller stops waiting, for whatever reason.
        let _forgotten = Waiting { client: self, number };
        let mut bytes = Vec::new();
        frame::encode(&numbered(number), &mut bytes)?;
        let answered = async {
            // If the writer has stopped, the reader drops the reply's sender and records the reason.
            self.frames.send(bytes).await.ok();
            reply.await
        };
        match tokio::time::timeout(within, answered).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(_)) => Err(self.disconnected()),
            Err(_) => {
                lock(&self.shared).silent = true;
                Err(GuardError::Unknown { within })
            }
        }
    }

    /// Returns the guard's PID, if the kernel provides it.
    pub const fn pid(&self) -> Option<i32> {
        self.pid
    }

    /// Returns whether the guard has left a request unanswered and has sent nothing since.
    pub fn is_silent(&self) -> bool {
        lock(&self.shared).silent
    }

    /// Returns whether the guard has reported that it is fencing and has not reported the outcome yet.
    pub fn fences(&self) -> bool {
        lock(&self.shared).fences
    }

    fn register(&self) -> Result<(RequestNumber, oneshot::Receiver<Reply>), GuardError> {
        let mut shared = lock(&self.shared);
        if let Some(why) = &shared.ended {
            return Err(GuardError::Disconnected { why: why.clone() });
        }
        if shared.waiting.len() >= WAITING_MAX {
            return Err(GuardError::Busy { waiting: shared.waiting.len() });
        }
        shared.next += 1;
        let number = RequestNumber(shared.next);
        let (sender, receiver) = oneshot::channel();
        shared.waiting.insert(number, sender);
        Ok((number, receiver))
    }

    fn disconnected(&self) -> GuardError {
        let why = lock(&self.shared).ended.clone().unwrap_or_else(|| "the reader task has stopped".into());
        GuardError::Disconnected { why }
    }
}

/// A request that is waiting for its reply.
struct Waiting<'a> {
    client: &'a GuardClient,
    number: RequestNumber,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(&self.client.shared).waiting.remove(&self.number);
    }
}

fn cut(request: Request) -> Request {
    match request {
        Request::Fence { why } => Request::Fence { why: frame::cut_text(why) },
        Request::StandDown { why } => Request::StandDown { why: frame::cut_text(why) },
        other => other,
    }
}

async fn write(mut writer: OwnedWriteHalf, mut frames: mpsc::Receiver<Vec<u8>>) {
    while let Some(bytes) = frames.recv().await {
        if writer.write_all(&bytes).await.is_err() {
            // The reader also sees the end of the connection, and reports it.
            return;
        }
    }
}

async fn read(
    mut reader: OwnedReadHalf,
    shared: Arc<Mutex<ConnectionShared>>,
    events: mpsc::Sender<GuardEvent>,
) {
    let why = loop {
        let frame = read_frame(&mut reader).await;
        lock(&shared).silent = false;
        match frame {
            Ok(GuardFrame::Reply { number, reply }) => {
                if let Some(waiting) = lock(&shared).waiting.remove(&number) {
                    // Sending fails if the caller has already given up on the request and treated its outcome as unknown.
                    waiting.send(reply).ok();
                }
            }
            Ok(GuardFrame::Notice(notice)) => {
                match notice {
                    Notice::FenceStarted { .. } => lock(&shared).fences = true,
                    Notice::Fenced { .. } => lock(&shared).fences = false,
                    _ => {}
                }
                if events.try_send(GuardEvent::Notice(notice)).is_err() {
                    lock(&shared).missed += 1;
                }
            }
            Err(why) => break why,
        }
    };
    let mut shared = lock(&shared);
    shared.ended = Some(why);
    shared.waiting.clear();
}

async fn read_frame(reader: &mut OwnedReadHalf) -> Result<GuardFrame, String> {
    let mut head = [0; LENGTH_BYTES];
    reader.read_exact(&mut head).await.map_err(|e| e.to_string())?;
    let len = frame::body_len(head).map_err(|e| e.to_string())?;
    let mut body = vec![0; len];
    reader.read_exact(&mut body).await.map_err(|e| e.to_string())?;
    frame::decode(&body).map_err(|e| e.to_string())
}
