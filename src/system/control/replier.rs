//! The handler's side of a reply: any number of items or chunks, followed by exactly one result.

use crate::control::protocol::{CHUNK_BYTES_MAX, ControlError};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

/// How many parts are queued for the client. The handler of a long export blocks when the client is slow.
const PARTS_MAX: usize = 8;

/// The client disconnected or was too slow, so the reply is no longer read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the client has disconnected")]
pub struct ClientGone;

pub(crate) enum Part {
    Item(Value),
    Chunk(Vec<u8>),
}

/// Answers one request. If it is dropped without a result, the client receives an error.
#[derive(Debug)]
pub struct Replier {
    parts: mpsc::Sender<Part>,
    end: oneshot::Sender<Result<Value, ControlError>>,
}

/// The socket's side of a reply.
pub(crate) struct ReplyParts {
    pub(crate) parts: mpsc::Receiver<Part>,
    pub(crate) end: oneshot::Receiver<Result<Value, ControlError>>,
}

pub(crate) fn channel() -> (Replier, ReplyParts) {
    let (parts_in, parts) = mpsc::channel(PARTS_MAX);
    let (end_in, end) = oneshot::channel();
    (Replier { parts: parts_in, end: end_in }, ReplyParts { parts, end })
}

impl Replier {
    /// Sends one of several results; waits while the client is slow.
    pub async fn item(&self, value: Value) -> Result<(), ClientGone> {
        self.parts.send(Part::Item(value)).await.map_err(|_| ClientGone)
    }

    /// Sends raw bytes, in chunks of at most 64 KiB; waits while the client is slow.
    pub async fn bytes(&self, bytes: &[u8]) -> Result<(), ClientGone> {
        for chunk in bytes.chunks(CHUNK_BYTES_MAX) {
            self.parts.send(Part::Chunk(chunk.to_vec())).await.map_err(|_| ClientGone)?;
        }
        Ok(())
    }

    /// Like [`Replier::bytes`], for a handler on its own thread. Must not be called inside a runtime.
    pub fn blocking_bytes(&self, bytes: &[u8]) -> Result<(), ClientGone> {
        for chunk in bytes.chunks(CHUNK_BYTES_MAX) {
            self.parts.blocking_send(Part::Chunk(chunk.to_vec())).map_err(|_| ClientGone)?;
        }
        Ok(())
    }

    /// Ends the reply with a result. Never waits.
    pub fn done(self, value: Value) -> Result<(), ClientGone> {
        self.end.send(Ok(value)).map_err(|_| ClientGone)
    }

    /// Ends the reply with an error. Never waits.
    pub fn error(self, error: ControlError) -> Result<(), ClientGone> {
        self.end.send(Err(error)).map_err(|_| ClientGone)
    }
}
