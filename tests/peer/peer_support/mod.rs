//! What the link's tests share: members on loopback, and a hand-made peer that misbehaves.
#![allow(dead_code, unreachable_pub)]

use pgfo_events::{BootId, Incarnation, MemberId};
use pgfo_lab::testbed::{Deadline, PortBlock};
use pgfo_peer::frame::{self, FRAME_BYTES_MAX, HANDSHAKE_FRAME_BYTES_MAX};
use pgfo_peer::handshake::{MAGIC, PROTOCOL_VERSION};
use pgfo_peer::{
    Hello, LinkConfig, LinkTiming, PeerEvent, PeerHandle, PeerLink, PeerMember, ProcessNonce, RefusedReason,
    Security,
};
use serde::{Deserialize, Serialize};
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

pub const A: MemberId = MemberId(0);
pub const B: MemberId = MemberId(1);
pub const C: MemberId = MemberId(2);
pub const NAMES: [&str; 3] = ["a", "b", "c"];

/// No test waits longer for one event; generous, because machines that test are busy.
pub const PATIENCE: Duration = Duration::from_secs(80);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    Text(String),
    Blob(Vec<u8>),
}

pub fn text(s: &str) -> Message {
    Message::Text(s.to_owned())
}

pub fn hello(member: MemberId, nonce: u64) -> Hello {
    Hello {
        cluster: "main".to_owned(),
        membership: [7; 32],
        member: NAMES[usize::from(member.0)].to_owned(),
        incarnation: Incarnation(u64::from(member.0) + 100),
        boot: BootId(5),
        process: ProcessNonce(nonce),
        software: "test 1".to_owned(),
        extensions: Default::default(),
    }
}

/// Listening sockets for three members, so that all know all addresses before anyone starts.
pub struct Town {
    listeners: Vec<Option<TcpListener>>,
    pub addresses: Vec<SocketAddr>,
    /// No other test takes the port of a member that has stopped.
    ports: PortBlock,
}

/// Listens on a reserved port. A program that another test is starting has a copy of each socket until its `exec`, also of one that
/// was just closed.
fn listen(address: SocketAddr) -> TcpListener {
    let deadline = Deadline::after(PATIENCE);
    loop {
        match TcpListener::bind(address) {
            Err(why) if why.kind() == std::io::ErrorKind::AddrInUse && !deadline.has_passed() => {
                std::thread::yield_now()
            }
            bound => return bound.unwrap(),
        }
    }
}

impl Town {
    pub fn new() -> Self {
        let mut town =
            Self { listeners: Vec::new(), addresses: Vec::new(), ports: PortBlock::take().unwrap() };
        town.addresses = NAMES.map(|_| town.unused_address()).to_vec();
        town.listeners = town.addresses.iter().map(|address| Some(listen(*address))).collect();
        town
    }

    pub fn unused_address(&mut self) -> SocketAddr {
        ([127, 0, 0, 1], self.ports.next().unwrap()).into()
    }

    /// Closes a member's socket: whoever dials it is refused by the kernel.
    pub fn close(&mut self, member: MemberId) {
        self.listeners[usize::from(member.0)] = None;
    }

    pub fn config(&self, me: MemberId, security: Security) -> LinkConfig {
        let members = NAMES.iter().zip(&self.addresses).map(|(name, address)| PeerMember {
            name: (*name).to_owned(),
            address: address.to_string(),
            removed: false,
        });
        LinkConfig {
            hello: hello(me, rand::random()),
            me,
            members: members.collect(),
            listen: self.addresses[usize::from(me.0)],
            security,
            timing: LinkTiming {
                connect_timeout: Duration::from_secs(1),
                handshake_timeout: Duration::from_secs(5),
                idle_timeout: Duration::from_secs(5),
            },
            origins: None,
            keys: pgfo_peer::KeyList::default(),
        }
    }

    pub fn start(&mut self, config: LinkConfig) -> Node {
        let id = config.me;
        let listener = self.listeners[usize::from(id.0)].take().unwrap_or_else(|| listen(config.listen));
        let (handle, events) = PeerLink::start_on(listener, config).unwrap();
        Node { id, handle, events }
    }

    pub fn plain(&mut self, me: MemberId) -> Node {
        let config = self.config(me, Security::PlainLoopback);
        self.start(config)
    }
}

pub struct Node {
    pub id: MemberId,
    pub handle: PeerHandle<Message>,
    pub events: mpsc::Receiver<PeerEvent<Message>>,
}

impl Node {
    pub async fn next(&mut self) -> PeerEvent<Message> {
        timeout(PATIENCE, self.events.recv()).await.expect("an event in time").expect("a running link")
    }

    /// Waits for the first event of which `pick` makes something.
    pub async fn wait<T>(&mut self, mut pick: impl FnMut(PeerEvent<Message>) -> Option<T>) -> T {
        loop {
            if let Some(found) = pick(self.next().await) {
                return found;
            }
        }
    }

    pub async fn connected(&mut self, to: MemberId) -> Hello {
        self.wait(|e| match e {
            PeerEvent::Connected { member, hello } if member == to => Some(hello),
            _ => None,
        })
        .await
    }

    pub async fn disconnected(&mut self, from: MemberId) -> pgfo_peer::DisconnectReason {
        self.wait(|e| match e {
            PeerEvent::Disconnected { member, why } if member == from => Some(why),
            _ => None,
        })
        .await
    }

    pub async fn received(&mut self, from: MemberId) -> Message {
        self.wait(|e| match e {
            PeerEvent::Received { member, message } if member == from => Some(message),
            _ => None,
        })
        .await
    }

    /// Waits for a refusal that `wanted` accepts, and returns it.
    pub async fn refused(&mut self, wanted: impl Fn(&RefusedReason) -> bool) -> RefusedReason {
        self.wait(|e| match e {
            PeerEvent::Refused { reason, .. } if wanted(&reason) => Some(reason),
            _ => None,
        })
        .await
    }
}

/// A peer made by hand: it speaks the protocol as it stands in the documents, and then does what
/// it likes.
pub struct Raw<S> {
    pub stream: S,
}

impl Raw<TcpStream> {
    pub async fn connect(address: SocketAddr) -> Self {
        Self { stream: TcpStream::connect(address).await.unwrap() }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Raw<S> {
    pub async fn read(&mut self) -> Result<Vec<u8>, frame::FrameError> {
        let mut body = Vec::new();
        let read = frame::read_body(&mut self.stream, FRAME_BYTES_MAX, &mut body);
        timeout(PATIENCE, read).await.expect("a frame or an end in time").map(|()| body)
    }

    pub async fn write(&mut self, body: &[u8]) {
        self.stream.write_all(&frame::wrap(body, FRAME_BYTES_MAX).unwrap()).await.unwrap();
        self.stream.flush().await.unwrap();
    }

    /// Says hello and yes; returns the verdict's first byte, 0 for yes.
    pub async fn shake(&mut self, hello: &Hello) -> Result<u8, frame::FrameError> {
        let theirs = self.read().await?;
        assert!(theirs.starts_with(&MAGIC));
        let mut body = MAGIC.to_vec();
        body.extend_from_slice(&PROTOCOL_VERSION.to_be_bytes());
        body.extend_from_slice(&frame::encode_body(hello, HANDSHAKE_FRAME_BYTES_MAX).unwrap());
        self.write(&body).await;
        self.write(&frame::encode_body(&hello.extensions, HANDSHAKE_FRAME_BYTES_MAX).unwrap()).await;
        let _their_extensions = self.read().await?;
        self.write(&[0]).await;
        Ok(self.read().await?[0])
    }

    /// Sends a message: variant 1, after the sign of life, which is variant 0.
    pub async fn send(&mut self, message: &Message) {
        let mut body = vec![1];
        body.extend_from_slice(&frame::encode_body(message, FRAME_BYTES_MAX).unwrap());
        self.write(&body).await;
    }
}
