//! The client side of the control socket for a process that serves others, and therefore must not block. The caller sets the timeouts.

use crate::control::client::ClientError;
use crate::control::protocol::{REPLY_LINE_BYTES_MAX, ReplyLine, Request};
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// One line of a reply.
#[derive(Debug, PartialEq, Eq)]
pub enum ReplyPart {
    /// One of several results.
    Item(Value),
    /// The final result.
    Done(Value),
}

/// A request that was sent to the daemon, on a connection of its own.
#[derive(Debug)]
pub struct AsyncRequest {
    path: PathBuf,
    stream: BufReader<UnixStream>,
    line: Vec<u8>,
}

impl AsyncRequest {
    /// Connects to the daemon and sends the request.
    pub async fn send(path: &Path, request: &Request) -> Result<Self, ClientError> {
        let path = path.to_owned();
        let mut line = serde_json::to_vec(request).map_err(|e| ClientError::Reply(e.to_string()))?;
        line.push(b'\n');
        let connected = crate::control::socket::connect(&path).and_then(|stream| {
            stream.set_nonblocking(true)?;
            UnixStream::from_std(stream)
        });
        let mut stream = connected.map_err(|cause| ClientError::of_connect(&path, cause))?;
        match stream.write_all(&line).await {
            Ok(()) => Ok(Self { path, stream: BufReader::new(stream), line: Vec::new() }),
            Err(cause) => Err(ClientError::Unknown { path, cause }),
        }
    }

    /// Waits for the next line of the reply. Cancelling the wait loses nothing.
    pub async fn next(&mut self) -> Result<ReplyPart, ClientError> {
        let room = (REPLY_LINE_BYTES_MAX + 1).saturating_sub(self.line.len()) as u64;
        let read = (&mut self.stream).take(room).read_until(b'\n', &mut self.line).await;
        let unknown = |cause| ClientError::Unknown { path: self.path.clone(), cause };
        read.map_err(unknown)?;
        let line = std::mem::take(&mut self.line);
        if line.last() != Some(&b'\n') {
            return Err(unknown(io::ErrorKind::UnexpectedEof.into()));
        }
        match serde_json::from_slice(&line).map_err(|e| ClientError::Reply(e.to_string()))? {
            ReplyLine::Item(value) => Ok(ReplyPart::Item(value)),
            ReplyLine::Done(value) => Ok(ReplyPart::Done(value)),
            ReplyLine::Error(error) => Err(ClientError::Refused(error)),
            ReplyLine::Chunk(_) => Err(ClientError::Reply("raw bytes were not expected".to_owned())),
        }
    }

    /// Sends a request whose reply is not a stream, and returns the result.
    pub async fn call(path: &Path, request: &Request) -> Result<Value, ClientError> {
        match Self::send(path, request).await?.next().await? {
            ReplyPart::Done(value) => Ok(value),
            ReplyPart::Item(_) => Err(ClientError::Reply("a stream was not expected".to_owned())),
        }
    }
}
