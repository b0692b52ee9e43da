//! Serves the control socket, with limits on the number of clients, the line length and every wait. It passes requests to the
//! daemon and writes the replies. It must never answer a request itself, except to refuse it.

use crate::control::protocol::{ControlError, REPLY_LINE_BYTES_MAX, REQUEST_BYTES_MAX, ReplyLine, Request};
use crate::control::replier::{Part, Replier, ReplyParts, channel};
use crate::control::socket::{SocketError, SocketFile, listen};
use crate::os::{RESTORE_INTERVAL, is_missing};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

/// The maximum number of concurrent clients, such as operators, a monitoring agent and a guard. Further clients receive a
/// `busy` error.
pub const CLIENTS_MAX: usize = 16;

/// How many requests are queued for the daemon. Each client has at most one request at a time.
const INCOMING_MAX: usize = CLIENTS_MAX;

/// Delay after `accept` fails, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The timeouts of the control socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControlTiming {
    /// How long a client may take to send its next complete request, and to read each part of the reply.
    pub client_timeout: Duration,
    /// How long the daemon may take to produce the next part of a reply.
    pub reply_timeout: Duration,
}

impl Default for ControlTiming {
    fn default() -> Self {
        Self { client_timeout: Duration::from_secs(5), reply_timeout: Duration::from_secs(60) }
    }
}

/// A request, and the handle for its reply.
#[derive(Debug)]
pub struct Incoming {
    pub request: Request,

    pub reply: Replier,
}

/// The control socket. Dropping it closes the socket and removes its file. Until then, a deleted file is restored.
#[derive(Debug)]
pub struct ControlServer {
    task: JoinHandle<()>,
    file: Arc<Mutex<Option<SocketFile>>>,
}

impl Drop for ControlServer {
    fn drop(&mut self) {
        self.task.abort();
        self.file.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

impl ControlServer {
    /// Listens on `path`, mode 0600. Must be called inside a tokio runtime.
    pub fn start(path: &Path) -> Result<(Self, mpsc::Receiver<Incoming>), SocketError> {
        Self::start_with(path, ControlTiming::default())
    }

    /// Like [`ControlServer::start`], but the socket's group may connect too.
    pub fn start_for_group(path: &Path) -> Result<(Self, mpsc::Receiver<Incoming>), SocketError> {
        Self::serve(path, 0o660, ControlTiming::default())
    }

    /// Like [`ControlServer::start`], with custom timeouts.
    pub fn start_with(
        path: &Path,
        timing: ControlTiming,
    ) -> Result<(Self, mpsc::Receiver<Incoming>), SocketError> {
        Self::serve(path, 0o600, timing)
    }

    fn serve(
        path: &Path,
        mode: u32,
        timing: ControlTiming,
    ) -> Result<(Self, mpsc::Receiver<Incoming>), SocketError> {
        let (path, file) = (path.to_owned(), Arc::new(Mutex::new(None)));
        let kept = Arc::clone(&file);
        let bind = move |is_first: bool| {
            let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
            if !is_first && (kept.is_none() || !is_missing(&path)) {
                return Ok(None);
            }
            let (listener, file) = listen(&path, mode)?;
            *kept = Some(file);
            UnixListener::from_std(listener)
                .map(Some)
                .map_err(|cause| SocketError::Io { path: path.clone(), cause })
        };
        let (requests, incoming) = mpsc::channel(INCOMING_MAX);
        // A command that finds no socket names the restart that helps if this fails.
        let task = tokio::spawn(accept(bind(true)?, move || bind(false).ok().flatten(), requests, timing));
        Ok((Self { task, file }, incoming))
    }
}

async fn accept(
    listener: Option<UnixListener>,
    restore: impl Fn() -> Option<UnixListener>,
    requests: mpsc::Sender<Incoming>,
    timing: ControlTiming,
) {
    let Some(mut listener) = listener else { return };
    let mut checks = tokio::time::interval(RESTORE_INTERVAL);
    let mut clients = JoinSet::new();
    // The tasks that send `busy` errors. They are dropped with the server, and their timeout keeps their number small.
    let mut refused = JoinSet::new();
    loop {
        tokio::select! {
            () = requests.closed() => return,
            _ = checks.tick() => listener = restore().unwrap_or(listener),
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) if clients.len() < CLIENTS_MAX => {
                    clients.spawn(serve(stream, requests.clone(), timing));
                }
                Ok((stream, _)) if refused.len() < CLIENTS_MAX => {
                    refused.spawn(refuse_busy(stream, timing));
                }
                Ok(_) => {}
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
            Some(_ended) = clients.join_next() => {}
            Some(_ended) = refused.join_next() => {}
        }
    }
}

async fn refuse_busy(stream: UnixStream, timing: ControlTiming) {
    let (_, mut writer) = stream.into_split();
    let message = format!("{CLIENTS_MAX} clients are already connected");
    let error = ControlError::new("busy", message, "try again in a moment");
    // The client may be gone; it is refused either way.
    let _refused = write_line(&mut writer, &ReplyLine::Error(error), timing).await;
}

/// Serves one client until it disconnects, fails or is too slow. Other clients are not affected. A handler that has not
/// finished its reply receives [`ClientGone`].
///
/// [`ClientGone`]: crate::control::ClientGone
async fn serve(stream: UnixStream, requests: mpsc::Sender<Incoming>, timing: ControlTiming) {
    let (reader, mut writer) = stream.into_split();
    let mut reader = BufReader::new(reader);
    loop {
        let line = match timeout(timing.client_timeout, read_line(&mut reader)).await {
            Ok(Ok(Some(line))) => line,
            Ok(Ok(None) | Err(_)) | Err(_) => return,
        };
        let request = match parse(&line) {
            Ok(request) => request,
            Err(error) => {
                // After an invalid line, the start of the next request is unknown, so the connection is closed.
                let _gone = write_line(&mut writer, &ReplyLine::Error(error), timing).await;
                return;
            }
        };
        let (reply, parts) = channel();
        if requests.send(Incoming { request, reply }).await.is_err() {
            return;
        }
        if write_reply(&mut writer, parts, timing).await.is_err() {
            return;
        }
    }
}

async fn read_line(reader: &mut BufReader<OwnedReadHalf>) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let bytes = reader.take(REQUEST_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line).await?;
    Ok((bytes > 0).then_some(line))
}

fn parse(line: &[u8]) -> Result<Request, ControlError> {
    if line.len() > REQUEST_BYTES_MAX {
        let message = format!("the request is longer than {REQUEST_BYTES_MAX} bytes");
        return Err(ControlError::new("too-large", message, "send a shorter request"));
    }
    serde_json::from_slice(line).map_err(|e| {
        let message = format!("could not parse the request: {e}");
        ControlError::new("bad-request", message, "use the pgfo command from the same release as the daemon")
    })
}

async fn write_reply(
    writer: &mut OwnedWriteHalf,
    mut reply: ReplyParts,
    timing: ControlTiming,
) -> io::Result<()> {
    let late = || {
        let message =
            format!("no answer within {:?}; the outcome of the request is unknown", timing.reply_timeout);
        ReplyLine::Error(ControlError::new(
            "unknown-outcome",
            message,
            "check \"pgfo status\" before trying again",
        ))
    };
    loop {
        match timeout(timing.reply_timeout, reply.parts.recv()).await {
            Ok(Some(Part::Item(value))) => write_line(writer, &ReplyLine::Item(value), timing).await?,
            Ok(Some(Part::Chunk(bytes))) => {
                write_line(writer, &ReplyLine::Chunk(bytes.len()), timing).await?;
                write_bytes(writer, &bytes, timing).await?;
            }
            Ok(None) => break,
            Err(_) => {
                write_line(writer, &late(), timing).await?;
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
    }
    let end = match reply.end.await {
        Ok(Ok(value)) => ReplyLine::Done(value),
        Ok(Err(error)) => ReplyLine::Error(error),
        Err(_) => ReplyLine::Error(ControlError::new(
            "unanswered",
            "the daemon dropped the request; its outcome is unknown",
            "check \"pgfo status\" and the daemon's log",
        )),
    };
    write_line(writer, &end, timing).await
}

async fn write_line(writer: &mut OwnedWriteHalf, line: &ReplyLine, timing: ControlTiming) -> io::Result<()> {
    let mut text = serde_json::to_vec(line)?;
    if text.len() >= REPLY_LINE_BYTES_MAX {
        let message = format!("the reply needs {} bytes in one line", text.len());
        let error = ControlError::new("reply-too-large", message, "report this as a bug in pgfo");
        text = serde_json::to_vec(&ReplyLine::Error(error))?;
    }
    text.push(b'\n');
    write_bytes(writer, &text, timing).await
}

async fn write_bytes(writer: &mut OwnedWriteHalf, bytes: &[u8], timing: ControlTiming) -> io::Result<()> {
    timeout(timing.client_timeout, writer.write_all(bytes)).await?
}
