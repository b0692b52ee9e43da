//! The events that the link reports to its owner. They are facts only; none is a verdict about a member.

use crate::call_frame::CallFrame;
use crate::frame::FrameError;
use crate::handshake::{HandshakeError, Hello, Refusal};
use crate::tls_fault::TlsFault;
use pgfo_events::MemberId;
use std::net::SocketAddr;
use std::time::Duration;

/// A fact about a peer. For each member, `Connected` and `Disconnected` alternate, and `Received` occurs only between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerEvent<M> {
    /// Messages can be exchanged with this run of this member.
    Connected {
        member: MemberId,
        /// The hello that the member sent.
        hello: Hello,
    },
    /// No connection to the member is left, or an outage has ended one and lost its messages. If the other connection works,
    /// `Connected` follows at once.
    Disconnected {
        member: MemberId,
        /// Why the last connection ended.
        why: DisconnectReason,
    },
    Received {
        /// The sender, as proven by its connection.
        member: MemberId,
        message: M,
    },
    /// A part of a call, or of the reply to one.
    Call { member: MemberId, frame: CallFrame },
    /// This member refused a connection, or was refused by the other side. Rate limited.
    Refused {
        /// The address of the other side.
        remote: SocketAddr,
        reason: RefusedReason,
        /// The number of refusals since the last event that were not reported.
        suppressed: u64,
    },
}

/// Why a session ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DisconnectReason {
    /// The other side closed the connection, or its process exited.
    #[error("closed by the other side")]
    ClosedByPeer,
    /// Nothing was received for the idle timeout, not even a keepalive.
    #[error("nothing received for {0:?}")]
    Idle(Duration),
    /// The other side accepted no data for the idle timeout.
    #[error("nothing could be sent for {0:?}")]
    WriteTimeout(Duration),
    /// A frame was malicious, corrupt, or of an unexpected type.
    #[error("bad frame: {0}")]
    Frame(FrameError),
    #[error("transport failed: {0}")]
    Io(String),
    /// A newer connection in the same direction replaced this one.
    #[error("replaced by a newer connection")]
    Replaced,
    /// Another process now answers at the member's address.
    #[error("replaced by another process of the same member")]
    ReplacedByNewProcess,
}

impl From<FrameError> for DisconnectReason {
    fn from(error: FrameError) -> Self {
        match error {
            FrameError::Closed | FrameError::Truncated => Self::ClosedByPeer,
            FrameError::Io { kind: std::io::ErrorKind::ConnectionReset, .. } => Self::ClosedByPeer,
            FrameError::Io { detail, .. } => Self::Io(detail),
            other => Self::Frame(other),
        }
    }
}

/// Why a connection did not become a session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RefusedReason {
    /// This member refused the other side.
    #[error("refused: {0}")]
    ByUs(Refusal),
    /// The other side refused this member.
    #[error("refused by the other side: {0}")]
    ByPeer(Refusal),
    #[error("{0}")]
    Tls(TlsFault),
    /// The handshake did not finish in time.
    #[error("handshake not finished within {0:?}")]
    HandshakeTimeout(Duration),
    /// The handshake was invalid, or ended too early.
    #[error("handshake failed: {0}")]
    Handshake(FrameError),
    /// Without TLS, only this host may connect.
    #[error("no TLS is configured, so only this host may connect: configure TLS on all members")]
    NotLoopback,
    /// Too many unauthenticated connections were in their handshake, so the oldest was dropped.
    #[error("too many handshakes are in progress: the oldest was dropped")]
    Overload,
}

impl From<HandshakeError> for RefusedReason {
    fn from(error: HandshakeError) -> Self {
        match error {
            HandshakeError::RefusedByUs(refusal) => Self::ByUs(refusal),
            HandshakeError::RefusedByPeer(refusal) => Self::ByPeer(refusal),
            HandshakeError::ConfigurationRequested => Self::ByPeer(Refusal::ConfigurationRequest),
            HandshakeError::Frame(FrameError::Tls(fault)) => Self::Tls(fault),
            HandshakeError::Frame(e) => Self::Handshake(e),
        }
    }
}
