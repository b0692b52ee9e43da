//! One connection after its handshake. A session reads messages, writes messages, and detects silence.
//!
//! Every wait has a timeout. A session must never last longer than the idle timeout without a frame from the other side. The
//! kernel of a stopped peer still acknowledges data, and a network that drops packets produces no error, so only the
//! application can detect either.

use crate::call_frame::CallFrame;
use crate::event::DisconnectReason;
use crate::frame::{self, FRAME_BYTES_MAX, FrameError};
use crate::handshake::Hello;
use crate::hub_message::{HubMessage, SessionKey};
use crate::key_list::Fingerprint;
use crate::silence::Silence;
use crate::stream::BoxedDuplex;
use pgfo_events::MemberId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout, timeout_at};

/// The capacity of the send queue for a connected peer. Members exchange a few messages per second. A full queue means that the
/// peer is not reading, and old messages are of no use to it.
pub(crate) const QUEUE_MESSAGES_MAX: usize = 64;

/// The approximate payload of one packet.
const PACKET_BYTES: usize = 1400;

/// A keepalive is sent after the idle timeout divided by this number has passed without a message. Members send a message at
/// every heartbeat, which is a third of the timeout, so keepalives at that rate would be redundant.
const ALIVE_SHARE: u32 = 2;

/// A received message is answered with a keepalive if nothing was sent for the idle timeout divided by this number. Each of the
/// two connections between two members carries messages in only one direction, and answering the heartbeats avoids a separate
/// timer.
const ANSWER_SHARE: u32 = 4;

/// A connection whose two sides have accepted each other.
pub(crate) struct Session {
    pub(crate) stream: BoxedDuplex,
    pub(crate) member: MemberId,
    pub(crate) hello: Hello,
    /// The key of the other side's certificate; `None` without TLS.
    pub(crate) public_key: Option<Fingerprint>,
    pub(crate) remote: IpAddr,
    /// Whether the other side is known to be at the member's address, so that this session replaces conflicting ones (I5).
    pub(crate) may_replace: bool,
}

/// The content of a frame. New variants may only be appended.
#[derive(Deserialize)]
enum Inbound<M> {
    Alive,
    Message(M),
    Call(CallFrame),
}

#[derive(Serialize)]
enum Outbound<'a, M> {
    Alive,
    Message(&'a M),
    Call(&'a CallFrame),
}

/// Encodes a message as a whole frame.
pub(crate) fn encode<M: Serialize>(message: &M) -> Result<Vec<u8>, FrameError> {
    frame::encode(&Outbound::Message(message), FRAME_BYTES_MAX)
}

/// Encodes a part of a call as a whole frame.
pub(crate) fn encode_call(call: &CallFrame) -> Result<Vec<u8>, FrameError> {
    frame::encode(&Outbound::<()>::Call(call), FRAME_BYTES_MAX)
}

/// Runs a session until it ends.
pub(crate) async fn run<M: DeserializeOwned + Send + 'static>(
    session: Session,
    key: SessionKey,
    hub: &mpsc::Sender<HubMessage<M>>,
    idle: Duration,
) {
    let (sender, queue) = mpsc::channel(QUEUE_MESSAGES_MAX);
    let Session { stream, hello, public_key, remote, may_replace, .. } = session;
    let silence = Silence::new(idle / ALIVE_SHARE);
    let up = HubMessage::Up { key, hello, public_key, sender, silence: silence.clone(), remote, may_replace };
    if hub.send(up).await.is_err() {
        return;
    }
    let (reader, writer) = tokio::io::split(stream);
    let heard = Notify::new();
    let why = tokio::select! {
        why = read_all(reader, key, hub, idle, &heard, &silence) => why,
        why = write_all(writer, queue, idle, &heard, &silence) => why,
        () = hub.closed() => return,
    };
    // The hub is gone only when the link stops, and then there is no receiver for the event.
    let _stopped = hub.send(HubMessage::Down { key, why }).await;
}

async fn read_all<M: DeserializeOwned>(
    reader: impl AsyncRead + Unpin,
    key: SessionKey,
    hub: &mpsc::Sender<HubMessage<M>>,
    idle: Duration,
    heard: &Notify,
    silence: &Silence,
) -> DisconnectReason {
    let mut reader = BufReader::new(reader);
    let mut body = Vec::new();
    loop {
        let read = tokio::select! {
            read = timeout(idle, frame::read_body(&mut reader, FRAME_BYTES_MAX, &mut body)) => read,
            never = silence.request_checks() => match never {},
        };
        match read {
            Err(_) => return DisconnectReason::Idle(idle),
            Ok(Err(e)) => return e.into(),
            Ok(Ok(())) => silence.note_frame(),
        }
        match frame::decode::<Inbound<M>>(&body) {
            Err(e) => return DisconnectReason::Frame(e),
            Ok(Inbound::Alive) => {}
            Ok(Inbound::Call(frame)) => {
                if hub.send(HubMessage::Call { key, frame }).await.is_err() {
                    return DisconnectReason::Replaced;
                }
            }
            Ok(Inbound::Message(message)) => {
                heard.notify_one();
                if hub.send(HubMessage::Received { key, message }).await.is_err() {
                    return DisconnectReason::Replaced;
                }
            }
        }
    }
}

async fn write_all(
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Vec<u8>>,
    idle: Duration,
    heard: &Notify,
    silence: &Silence,
) -> DisconnectReason {
    let alive = match frame::encode(&Outbound::<()>::Alive, FRAME_BYTES_MAX) {
        Ok(alive) => alive,
        Err(e) => return DisconnectReason::Frame(e),
    };
    let mut written = Instant::now();
    loop {
        let next = async {
            tokio::select! {
                frame = queue.recv() => frame,
                () = silence.check_requested() => Some(alive.clone()),
                () = heard_after(heard, written + idle / ANSWER_SHARE) => Some(alive.clone()),
            }
        };
        let mut frames = match timeout_at(written + idle / ALIVE_SHARE, next).await {
            Ok(Some(frame)) => frame,
            Ok(None) => {
                // The shutdown is only a courtesy. The connection ends whether or not the other side receives it.
                let _courtesy = timeout(idle, writer.shutdown()).await;
                return DisconnectReason::Replaced;
            }
            Err(_) => alive.clone(),
        };
        // A heartbeat and the lease request share a packet, because TCP retransmits at a steady rate only while few packets
        // are in flight.
        while frames.len() < PACKET_BYTES
            && let Ok(frame) = queue.try_recv()
        {
            frames.extend(frame);
        }
        let write = async {
            writer.write_all(&frames).await?;
            writer.flush().await
        };
        match timeout(idle, write).await {
            Err(_) => return DisconnectReason::WriteTimeout(idle),
            Ok(Err(e)) => return FrameError::io(&e).into(),
            Ok(Ok(())) => written = Instant::now(),
        }
    }
}

/// Waits for a message that is received at `from` or later.
async fn heard_after(heard: &Notify, from: Instant) {
    loop {
        heard.notified().await;
        if Instant::now() >= from {
            return;
        }
    }
}
