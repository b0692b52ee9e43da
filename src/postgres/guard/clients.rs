//! The guard's client connections, with bounded buffers and no blocking calls. This module handles frames but does not
//! interpret them.

use super::facts::{Asker, ClientId};
use super::frame::{self, FRAME_BYTES_MAX, LENGTH_BYTES};
use super::protocol::{ClientFrame, GuardFrame, Notice, Reply, Request};
use super::reserve::ReserveFrame;
use pgfo_replay::Nanos;
use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

/// The maximum number of connections: the daemon, its successor, and a few commands. A further connection causes the oldest one
/// that is not the daemon's to be dropped.
pub(super) const CLIENTS_MAX: usize = 6;
/// The size of a connection's receive buffer, in bytes: one whole frame and its length prefix.
const INBOX_BYTES: usize = FRAME_BYTES_MAX + LENGTH_BYTES;
/// The size of a connection's send buffer, in bytes. A client that leaves more than this unread is dropped.
const OUTBOX_BYTES: usize = 8 * INBOX_BYTES;
/// The number of requests handled per connection between two checks of the clock.
const REQUESTS_MAX: usize = 8;

struct Client {
    id: ClientId,
    socket: OwnedFd,
    inbox: Vec<u8>,
    outbox: Vec<u8>,
    subscribed: bool,
    /// Whether the client has set the reserve. The daemon makes a connection for that alone.
    has_set_reserve: bool,
    /// Why the connection is to be dropped.
    broken: Option<String>,
}

/// All connections.
#[derive(Default)]
pub(super) struct Clients {
    all: Vec<Client>,
    next: u64,
}

impl Clients {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Adds a connection. If there are too many, marks the oldest one that is not the daemon's as broken.
    pub(super) fn add(&mut self, socket: OwnedFd, daemon: Option<ClientId>) {
        if self.all.len() >= CLIENTS_MAX
            && let Some(oldest) = self.all.iter_mut().find(|c| Some(c.id) != daemon)
        {
            oldest.broken = Some("too many connections".into());
        }
        self.next += 1;
        self.all.push(Client {
            id: ClientId(self.next),
            socket,
            inbox: Vec::with_capacity(INBOX_BYTES),
            outbox: Vec::with_capacity(OUTBOX_BYTES),
            subscribed: false,
            has_set_reserve: false,
            broken: None,
        });
    }

    /// Returns each socket with its poll flags, in the order of the indexes that [`Clients::receive`] takes.
    pub(super) fn polls(&self) -> impl Iterator<Item = (BorrowedFd<'_>, PollFlags)> {
        self.all.iter().map(|c| {
            let out = if c.outbox.is_empty() { PollFlags::empty() } else { PollFlags::OUT };
            (c.socket.as_fd(), PollFlags::IN | out)
        })
    }

    /// Reads the data that has arrived on one connection and returns its requests. A request for another reserve is answered
    /// here, and changes `reserve`.
    pub(super) fn receive(&mut self, index: usize, reserve: &mut Nanos) -> Vec<(Asker, Request)> {
        let Some(client) = self.all.get_mut(index) else { return Vec::new() };
        let mut requests = Vec::new();
        while requests.len() < REQUESTS_MAX && client.broken.is_none() {
            match frame::take::<ClientFrame>(&mut client.inbox) {
                Ok(Some(f)) => requests.push((Asker { client: client.id, number: f.number }, f.request)),
                Ok(None) => {
                    if !client.fill() {
                        break;
                    }
                }
                Err(e) => {
                    let other = frame::take::<ReserveFrame>(&mut client.inbox).ok().flatten();
                    match other.and_then(|it| Some((it.number, it.reserve()?))) {
                        Some((number, wanted)) => {
                            (*reserve, client.has_set_reserve) = (wanted, true);
                            client.send(&GuardFrame::Reply { number, reply: Reply::Ok });
                        }
                        None => client.broken = Some(e.to_string()),
                    }
                    break;
                }
            }
        }
        requests
    }

    /// Returns whether a complete frame or a broken connection is pending that `poll` would not report.
    pub(super) fn has_unread(&self) -> bool {
        self.all.iter().any(|c| c.broken.is_some() || c.holds_frame())
    }

    pub(super) fn reply(&mut self, asker: Asker, reply: Reply) {
        let frame = GuardFrame::Reply { number: asker.number, reply };
        if let Some(client) = self.all.iter_mut().find(|c| c.id == asker.client) {
            client.send(&frame);
        }
    }

    pub(super) fn subscribe(&mut self, id: ClientId) {
        if let Some(client) = self.all.iter_mut().find(|c| c.id == id) {
            client.subscribed = true;
        }
    }

    /// Sends a notice to one client, or to all that subscribed.
    pub(super) fn notify(&mut self, only: Option<ClientId>, notice: &Notice) {
        let frame = GuardFrame::Notice(notice.clone());
        for client in &mut self.all {
            if only.map_or(client.subscribed, |id| id == client.id) {
                client.send(&frame);
            }
        }
    }

    /// Sends as much of the pending output as the sockets accept.
    pub(super) fn flush(&mut self) {
        self.all.iter_mut().for_each(Client::flush);
    }

    /// Drops the broken connections, and returns each with the reason, if that is worth logging.
    pub(super) fn sweep(&mut self) -> Vec<(ClientId, Option<String>)> {
        let mut gone = Vec::new();
        self.all.retain_mut(|c| match c.broken.take() {
            Some(why) => {
                gone.push((c.id, (c.subscribed || !c.has_set_reserve).then_some(why)));
                false
            }
            None => true,
        });
        gone
    }
}

impl Client {
    fn holds_frame(&self) -> bool {
        self.inbox
            .split_first_chunk()
            .is_some_and(|(head, rest)| frame::body_len(*head).map_or(true, |len| rest.len() >= len))
    }

    /// Reads once, and returns whether any data arrived.
    fn fill(&mut self) -> bool {
        let mut buf = [0_u8; INBOX_BYTES];
        let room = INBOX_BYTES.saturating_sub(self.inbox.len());
        if room == 0 {
            return false;
        }
        match recv(&self.socket, &mut buf[..room], RecvFlags::DONTWAIT) {
            Ok((0, _)) => {
                self.broken = Some("closed by the client".into());
                false
            }
            Ok((n, _)) => {
                self.inbox.extend_from_slice(&buf[..n]);
                true
            }
            Err(Errno::AGAIN | Errno::INTR) => false,
            Err(e) => {
                self.broken = Some(e.to_string());
                false
            }
        }
    }

    fn send(&mut self, frame: &GuardFrame) {
        if let Err(e) = frame::encode(frame, &mut self.outbox) {
            self.broken = Some(format!("cannot encode: {e}"));
        } else if self.outbox.len() > OUTBOX_BYTES {
            self.broken = Some("the client reads too slowly".into());
        }
    }

    fn flush(&mut self) {
        while !self.outbox.is_empty() && self.broken.is_none() {
            match send(&self.socket, &self.outbox, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(n) => drop(self.outbox.drain(..n)),
                Err(Errno::AGAIN) => return,
                Err(Errno::INTR) => {}
                Err(e) => self.broken = Some(e.to_string()),
            }
        }
    }
}
