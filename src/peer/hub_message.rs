//! The messages that the tasks of a link send to the hub, and the key that names a session in them.

use crate::call_frame::CallFrame;
use crate::event::{DisconnectReason, RefusedReason};
use crate::handshake::Hello;
use crate::key_list::Fingerprint;
use crate::silence::Silence;
use pgfo_events::MemberId;
use std::net::{IpAddr, SocketAddr};
use tokio::sync::mpsc;

/// Which side opened the connection. One connection in each direction is current, so that two members that dial each other
/// simultaneously never close each other's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Dialled = 0,
    Accepted = 1,
}

/// Identifies one session of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionKey {
    pub(crate) member: MemberId,
    pub(crate) direction: Direction,
    pub(crate) number: u64,
}

/// The messages that the sessions, the dialler and the listener send to the hub.
pub(crate) enum HubMessage<M> {
    Up {
        key: SessionKey,
        hello: Hello,
        public_key: Option<Fingerprint>,
        sender: mpsc::Sender<Vec<u8>>,
        silence: Silence,
        remote: IpAddr,
        may_replace: bool,
    },
    Received {
        key: SessionKey,
        message: M,
    },
    Call {
        key: SessionKey,
        frame: CallFrame,
    },
    Down {
        key: SessionKey,
        why: DisconnectReason,
    },
    Refused {
        remote: SocketAddr,
        reason: RefusedReason,
    },
}
