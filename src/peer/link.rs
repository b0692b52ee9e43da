//! The link from one member to all others, and the handle through which messages are sent.
//!
//! A member dials every other member and accepts connections from every other member. Each connection carries messages in both
//! directions, so it is enough that one side can reach the other. Losing a message is normal: this module does not retransmit,
//! does not preserve order across reconnections, and does not guarantee delivery.

use crate::call_frame::CallFrame;
use crate::claimant::Duplicate;
use crate::config::{ConfigError, LinkConfig, Security};
use crate::dial::{self, Context};
use crate::event::PeerEvent;
use crate::handshake::{Hello, Refusal};
use crate::hub::{self, HubShared, Slot};
use crate::hub_message::Direction;
use crate::key_list::{Fingerprint, KeyList, Presented};
use crate::tls::{TlsFileError, TlsMaterial};
use crate::{accept, origins, session};
use pgfo_events::{Capabilities, MemberId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::net::TcpListener;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

/// The capacity of the owner's event queue. When it is full, nothing more is read from the sockets, so a slow owner delays its
/// peers' messages instead of using more memory.
const EVENTS_MAX: usize = 1024;

/// The capacity of the queue between the sessions and the hub. It is small, because the event queue above is the buffer.
const HUB_MESSAGES_MAX: usize = 64;

/// How many hosts may wait for the configuration at once.
const VISITORS_MAX: usize = 16;

/// A call's frame is queued only behind fewer frames than this, so that calls never displace messages.
const QUEUED_BEFORE_CALL_MAX: usize = 8;

/// The link could not be started, or its certificates could not be reloaded.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate or key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsFileError),
    /// The address cannot be listened on.
    #[error(
        "cannot listen on {address} for peers: {cause}; check whether another pgfo daemon or another program uses this port"
    )]
    Listen { address: SocketAddr, cause: std::io::Error },
}

/// Starts links.
#[derive(Debug)]
pub struct PeerLink;

impl PeerLink {
    /// Listens, and starts connecting to all other members. Must be called inside a tokio runtime. The link ends when all
    /// handles or the receiver are dropped, or when [`PeerHandle::stop`] is called.
    pub fn start<M: Serialize + DeserializeOwned + Send + 'static>(
        config: LinkConfig,
    ) -> Result<(PeerHandle<M>, mpsc::Receiver<PeerEvent<M>>), StartError> {
        config.validate()?;
        let address = config.listen;
        let listener =
            std::net::TcpListener::bind(address).map_err(|cause| StartError::Listen { address, cause })?;
        Self::start_on(listener, config)
    }

    /// Like [`PeerLink::start`], but on a socket that is already listening. `config.listen` must be its address.
    pub fn start_on<M: Serialize + DeserializeOwned + Send + 'static>(
        listener: std::net::TcpListener,
        config: LinkConfig,
    ) -> Result<(PeerHandle<M>, mpsc::Receiver<PeerEvent<M>>), StartError> {
        let material = config.check()?;
        let address = config.listen;
        let listen_error = |cause| StartError::Listen { address, cause };
        listener.set_nonblocking(true).map_err(listen_error)?;
        let listener = TcpListener::from_std(listener).map_err(listen_error)?;
        let shared = Arc::new(HubShared::new(&config, material));
        let (hub, inbox) = mpsc::channel(HUB_MESSAGES_MAX);
        let (events_in, events_out) = mpsc::channel(EVENTS_MAX);
        let (moves, ordered_moves) = mpsc::channel(1);
        let context = Arc::new(Context {
            timing: config.timing,
            shared: Arc::clone(&shared),
            hub,
            sessions: AtomicU64::new(0),
        });
        let mut tasks = Vec::new();
        if let Some(file) = &config.origins {
            origins::load(file, &shared);
            tasks.push(tokio::spawn(origins::keep(file.clone(), Arc::clone(&shared))));
        }
        tasks.push(tokio::spawn(accept::listen(Arc::clone(&context), listener, ordered_moves)));
        tasks.push(tokio::spawn(dial::keep_all_connected(context)));
        let hub_shared = Arc::clone(&shared);
        tasks.push(tokio::spawn(async move { hub::run(&hub_shared, inbox, events_in).await }));
        let owner = Owner { shared, tasks: Mutex::new(tasks), moves, config };
        owner.adopt_own_key();
        Ok((PeerHandle { owner: Arc::new(owner), messages: PhantomData }, events_out))
    }
}

impl LinkConfig {
    /// Runs all checks that are possible before listening, and loads the certificates.
    pub fn check(&self) -> Result<Option<TlsMaterial>, StartError> {
        self.validate()?;
        Ok(load(self)?)
    }
}

fn load(config: &LinkConfig) -> Result<Option<TlsMaterial>, TlsFileError> {
    match &config.security {
        Security::PlainLoopback => Ok(None),
        Security::Tls(paths) => {
            TlsMaterial::load(paths, &config.hello.member, &config.hello.cluster).map(Some)
        }
    }
}

struct Owner {
    shared: Arc<HubShared>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    moves: mpsc::Sender<accept::Move>,
    /// The configuration at the start. The current members are in `shared`.
    config: LinkConfig,
}

impl Owner {
    /// K1: lists this member's own key, if the other members would admit it. A certificate that they refuse must not retire the
    /// previous one.
    fn adopt_own_key(&self) {
        let Some(material) = self.shared.tls().filter(TlsMaterial::is_trusted) else { return };
        let hello = &self.config.hello;
        let seen = Presented { key: material.key(), log: hello.incarnation, is_at_address: true };
        // The other members refuse an unlisted key too, and the status reports their reason.
        let _unlisted = self.shared.keys.admit(&hello.member, seen);
    }

    fn take_tasks(&self) -> Vec<JoinHandle<()>> {
        std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        for task in self.take_tasks() {
            task.abort();
        }
    }
}

/// The result of [`PeerHandle::send`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    /// The message was queued for the socket. Whether it arrives is unknown.
    Queued,
    /// The member is not connected; the message was dropped and counted.
    NotConnected,
    /// The member is not accepting data; the message was dropped and counted.
    QueueFull,
    /// The message does not fit into a frame or cannot be encoded; it was dropped and counted.
    NotEncodable,
    /// There is no such member, or it is this one.
    NoSuchMember,
}

/// The status of the link to one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The hello of the connected process; `None` when not connected.
    pub hello: Option<Hello>,
    pub sent: u64,
    /// The number of messages dropped because the member was not connected or not accepting data, or because they were too
    /// large.
    pub dropped: u64,
    pub received: u64,
    /// Why the member could not be reached, or why the last connection ended; `None` once connected.
    pub last_error: Option<String>,
}

/// Sends messages to members; cheap to clone.
#[derive(derive_more::Debug)]
#[debug("PeerHandle({:?})", owner.config.me)]
pub struct PeerHandle<M> {
    owner: Arc<Owner>,
    messages: PhantomData<fn(M)>,
}

impl<M> Clone for PeerHandle<M> {
    fn clone(&self) -> Self {
        Self { owner: Arc::clone(&self.owner), messages: PhantomData }
    }
}

impl<M: Serialize> PeerHandle<M> {
    /// Queues `message` for `to`, or drops it. Never waits.
    pub fn send(&self, to: MemberId, message: &M) -> SendOutcome {
        let encoded = session::encode(message);
        let mut peers = self.owner.shared.peers();
        let Some(peer) = peers.get_mut(usize::from(to.0)).filter(|_| to != self.owner.config.me) else {
            return SendOutcome::NoSuchMember;
        };
        let mut outcome = SendOutcome::NotConnected;
        match encoded {
            Err(_) => outcome = SendOutcome::NotEncodable,
            Ok(mut frame) => {
                // The dialled connection is tried first, so that messages keep their order while both connections are open.
                for slot in peer.slots.iter().flatten() {
                    match slot.sender.try_send(frame) {
                        Ok(()) => {
                            peer.sent += 1;
                            return SendOutcome::Queued;
                        }
                        Err(TrySendError::Full(_)) => {
                            outcome = SendOutcome::QueueFull;
                            break;
                        }
                        Err(TrySendError::Closed(unsent)) => frame = unsent,
                    }
                }
            }
        }
        peer.dropped += 1;
        outcome
    }
}

impl<M> PeerHandle<M> {
    /// Takes over the members and the hello of `config`, which must be a configuration of the same member. The connections to
    /// unchanged members are not interrupted.
    pub fn change_members(&self, config: &LinkConfig) {
        self.owner.shared.change_members(config);
    }

    /// Listens on `address` from now on. Open connections continue. After an error, the link listens where it did before.
    pub async fn listen_on(&self, address: SocketAddr) -> Result<(), StartError> {
        self.owner.config.validate_listen(address)?;
        let (reply, outcome) = oneshot::channel();
        let moving = async {
            self.owner.moves.send((address, reply)).await.ok()?;
            outcome.await.ok()
        };
        let outcome = moving.await.unwrap_or_else(|| Err(std::io::Error::other("the link has stopped")));
        outcome.map_err(|cause| StartError::Listen { address, cause })
    }

    /// Queues a part of a call for `to`. Never waits.
    pub fn send_call(&self, to: MemberId, call: &CallFrame) -> SendOutcome {
        let Ok(frame) = session::encode_call(call) else { return SendOutcome::NotEncodable };
        let peers = self.owner.shared.peers();
        let Some(peer) = peers.get(usize::from(to.0)) else { return SendOutcome::NoSuchMember };
        let Some(Slot { sender, .. }) = peer.slots.iter().flatten().find(|slot| !slot.sender.is_closed())
        else {
            return SendOutcome::NotConnected;
        };
        let has_room = sender.max_capacity() - sender.capacity() < QUEUED_BEFORE_CALL_MAX;
        if has_room && sender.try_send(frame).is_ok() { SendOutcome::Queued } else { SendOutcome::QueueFull }
    }

    /// Returns whether the hello of the process that is connected as `member` satisfies `that`. Returns false without a
    /// connection.
    pub fn says(&self, member: MemberId, that: impl FnOnce(&Hello) -> bool) -> bool {
        let peers = self.owner.shared.peers();
        peers.get(usize::from(member.0)).and_then(|peer| peer.hello.as_ref()).is_some_and(that)
    }

    /// Returns the hello of the daemon at the other end of a new connection, which should be that of `member`. The member need
    /// not be in the member list. Returns `None` if the daemon has no valid certificate of `member`.
    pub async fn hello_of(
        &self,
        stream: tokio::net::TcpStream,
        member: &str,
    ) -> Result<Option<Hello>, String> {
        let (material, directory) = (self.owner.shared.tls(), self.owner.shared.directory());
        super::trial::hello_of(stream, member, &directory.local.hello, material.as_ref()).await
    }

    /// Returns the capabilities of the process that is connected as `member`; without a connection, those of this release.
    pub fn capabilities(&self, member: MemberId) -> Capabilities {
        let peers = self.owner.shared.peers();
        let hello = peers.get(usize::from(member.0)).and_then(|peer| peer.hello.as_ref());
        hello.map_or(Capabilities::CURRENT, |hello| hello.extensions.capabilities)
    }

    /// Returns the status of the link to `member`, or `None` if there is no such member.
    pub fn status(&self, member: MemberId) -> Option<PeerStatus> {
        let peers = self.owner.shared.peers();
        peers.get(usize::from(member.0)).map(|peer| PeerStatus {
            hello: peer.hello.clone(),
            sent: peer.sent,
            dropped: peer.dropped,
            received: peer.received,
            last_error: peer.last_error.clone(),
        })
    }

    /// Returns the processes that use another member's name and are being refused (I5).
    pub fn duplicates(&self) -> Vec<Duplicate> {
        let (directory, peers) = (self.owner.shared.directory(), self.owner.shared.peers());
        let members = peers.iter().zip(&directory.members).filter(|(_, member)| !member.removed);
        let claimants = members.flat_map(|(peer, member)| peer.claimants.iter().map(move |c| (c, member)));
        claimants.filter_map(|(claimant, member)| claimant.duplicate(&member.name, &member.address)).collect()
    }

    /// Returns why the file [`LinkConfig::origins`] cannot be used.
    pub fn origins_error(&self) -> Option<String> {
        self.owner.shared.origins_error()
    }

    /// Returns when this member's certificate expires, in seconds since 1970-01-01 UTC; `None`
    /// without TLS.
    pub fn certificate_expires_unix_s(&self) -> Option<i64> {
        self.owner.shared.tls().map(|material| material.expires_unix_s())
    }

    /// Reloads the certificates. New connections use them, and no member is disconnected. After an error nothing changes.
    /// Does nothing without TLS.
    pub fn reload_tls(&self) -> Result<(), TlsFileError> {
        let Some(material) = load(&self.owner.config)? else { return Ok(()) };
        let is_renewed = material.is_trusted() && self.own_key() != Some(material.key());
        self.owner.shared.set_tls(material);
        self.owner.adopt_own_key();
        if is_renewed {
            // The connection in the other direction carries the messages meanwhile.
            for peer in
                self.owner.shared.peers().iter_mut().filter(|peer| peer.slots.iter().all(Option::is_some))
            {
                peer.slots[Direction::Dialled as usize].iter_mut().for_each(Slot::close);
            }
        }
        Ok(())
    }

    /// Returns the certificates in use; `None` without TLS.
    pub fn tls(&self) -> Option<TlsMaterial> {
        self.owner.shared.tls()
    }

    /// Returns the requests of hosts that have no daemon yet. Only the first caller receives any.
    pub fn configuration_requests(&self) -> mpsc::Receiver<crate::ConfigurationRequest> {
        let (sender, requests) = mpsc::channel(VISITORS_MAX);
        self.owner.shared.visitors.get_or_init(|| sender);
        requests
    }

    /// Returns the key that this member presents; `None` without TLS.
    pub fn own_key(&self) -> Option<Fingerprint> {
        self.tls().map(|material| material.key())
    }

    /// Subscribes to the members' keys.
    pub fn keys(&self) -> watch::Receiver<KeyList> {
        self.owner.shared.keys.list.subscribe()
    }

    /// Changes the members' keys, and closes the connections of the hosts that are no longer admitted.
    pub fn change_keys<T>(&self, change: impl FnOnce(&mut KeyList) -> T) -> T {
        let result = self.owner.shared.keys.change(change);
        self.close_unless(|list, hello, key| list.keeps(&hello.member, key, hello.incarnation));
        result
    }

    /// Closes every connection that was made with another key than the listed one, and those of removed members.
    pub fn close_outdated(&self) {
        self.close_unless(|list, hello, key| {
            list.key_of(&hello.member) == Some(key) && !self.owner.shared.keys.is_removed(&hello.member)
        });
    }

    fn close_unless(&self, keeps: impl Fn(&KeyList, &Hello, Fingerprint) -> bool) {
        let list = self.keys().borrow().clone();
        for peer in self.owner.shared.peers().iter_mut() {
            let Some(hello) = &peer.hello else { continue };
            let slots = peer.slots.iter_mut().flatten();
            slots
                .filter(|slot| slot.public_key.is_some_and(|key| !keeps(&list, hello, key)))
                .for_each(Slot::close);
        }
    }

    /// Returns whether each connected member is connected in both directions, so that closing one connection does not disconnect it.
    pub fn has_both_directions(&self) -> bool {
        let is_open = |slot: &Option<Slot>| slot.as_ref().is_some_and(|slot| !slot.sender.is_closed());
        let (directory, peers) = (self.owner.shared.directory(), self.owner.shared.peers());
        let members = peers.iter().zip(&directory.members);
        members
            .filter(|(peer, member)| peer.hello.is_some() && !member.removed)
            .all(|(peer, _)| peer.slots.iter().all(is_open))
    }

    /// Returns why another member refuses this member's key, if one does.
    pub fn own_key_refusal(&self) -> Option<Refusal> {
        self.owner.shared.peers().iter().find_map(|peer| peer.refuses_own_key.clone())
    }

    /// Closes all connections and the listening socket, and returns when they are closed.
    pub async fn stop(&self) {
        let tasks = self.owner.take_tasks();
        for task in &tasks {
            task.abort();
        }
        for task in tasks {
            // Each task ends as aborted. A task that panicked has also ended.
            let _aborted = task.await;
        }
    }
}
