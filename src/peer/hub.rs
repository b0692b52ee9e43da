//! The hub: a single task that knows which sessions are current, and reports events to the link's owner in one order.
//!
//! It must never pass on a message from a replaced session, and never report a member's second connection as a second member.

use crate::claimant::Claimant;
use crate::config::LinkConfig;
use crate::directory::Directory;
use crate::event::{DisconnectReason, PeerEvent};
use crate::handshake::{Hello, Refusal};
use crate::hub_message::{Direction, HubMessage, SessionKey};
use crate::key_list::{Fingerprint, Presented};
use crate::keys::Keys;
use crate::limit::RefusalLimiter;
use crate::silence::Silence;
use crate::tls::TlsMaterial;
use pgfo_core::admission::{Known, Origin};
use pgfo_events::MemberId;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::{Notify, mpsc, watch};

pub(crate) struct Slot {
    number: u64,
    remote: IpAddr,
    silence: Silence,
    pub(crate) public_key: Option<Fingerprint>,
    pub(crate) sender: mpsc::Sender<Vec<u8>>,
}

impl Slot {
    /// Ends the session. The slot stays until the session has reported its end.
    pub(crate) fn close(&mut self) {
        self.sender = mpsc::channel(1).0;
    }
}

/// The state of one peer. The hub and the dialler write it, and handles read it.
#[derive(Default)]
pub(crate) struct PeerState {
    /// Newest session by [`Direction`].
    pub(crate) slots: [Option<Slot>; 2],
    /// Hello of the process that is connected.
    pub(crate) hello: Option<Hello>,
    pub(crate) sent: u64,
    pub(crate) dropped: u64,
    pub(crate) received: u64,
    pub(crate) last_error: Option<String>,
    /// Why the peer refused this member's key at the last attempt to connect.
    pub(crate) refuses_own_key: Option<Refusal>,
    pub(crate) origin: Option<Origin>,
    /// Processes that use this member's name and were refused.
    pub(crate) claimants: Vec<Claimant>,
}

impl PeerState {
    pub(crate) fn known(&self) -> Known {
        Known {
            origin: self.origin,
            connected: self.hello.as_ref().map(|hello| hello.process),
            accepted_from: self.slots[Direction::Accepted as usize].as_ref().map(|slot| slot.remote),
        }
    }

    /// Returns the number of the open session that the peer initiated.
    pub(crate) fn accepted_session(&self) -> Option<u64> {
        self.slots[Direction::Accepted as usize].as_ref().map(|slot| slot.number)
    }

    fn conflicts_with(&self, key: SessionKey, hello: &Hello) -> bool {
        self.slots[key.direction as usize].is_some()
            || self.hello.as_ref().is_some_and(|known| known.process != hello.process)
    }

    fn holds(&self, key: SessionKey) -> bool {
        self.slots[key.direction as usize].as_ref().is_some_and(|slot| slot.number == key.number)
    }
}

/// State that handles and tasks share. Locks are held for a few instructions, never across a wait.
pub(crate) struct HubShared {
    pub(crate) directory: watch::Sender<Arc<Directory>>,
    /// Never shrinks, so that the number of a member from an earlier directory stays a valid index.
    peers: Mutex<Vec<PeerState>>,
    tls: Mutex<Option<TlsMaterial>>,
    pub(crate) keys: Arc<Keys>,
    /// Receives the requests of hosts that have no daemon yet.
    pub(crate) visitors: std::sync::OnceLock<mpsc::Sender<crate::visit::ConfigurationRequest>>,
    pub(crate) origins_changed: Notify,
    origins_error: Mutex<Option<String>>,
}

impl HubShared {
    pub(crate) fn new(config: &LinkConfig, tls: Option<TlsMaterial>) -> Self {
        let keys = Arc::new(Keys::new(config.keys.clone()));
        let shared = Self {
            directory: watch::Sender::new(Arc::new(Directory::new(config, Arc::clone(&keys)))),
            peers: Mutex::default(),
            tls: Mutex::new(tls),
            keys,
            visitors: std::sync::OnceLock::new(),
            origins_changed: Notify::new(),
            origins_error: Mutex::new(None),
        };
        shared.change_members(config);
        shared
    }

    pub(crate) fn directory(&self) -> Arc<Directory> {
        Arc::clone(&self.directory.borrow())
    }

    /// Takes over the members and the hello of `config`. The sessions of unchanged members continue. So do those of a removed
    /// member, whose vote counts until its removal is settled (M6).
    pub(crate) fn change_members(&self, config: &LinkConfig) {
        let (old, new) = (self.directory(), Directory::new(config, Arc::clone(&self.keys)));
        self.keys.set_removed(new.members.iter().filter(|m| m.removed).map(|m| m.name.clone()).collect());
        let returns =
            |id| old.member(id).is_some_and(|m| m.removed) && new.member(id).is_some_and(|m| !m.removed);
        let mut peers = self.peers();
        let count = peers.len().max(new.members.len());
        peers.resize_with(count, PeerState::default);
        for (id, peer) in (0..=u8::MAX).map(MemberId).zip(peers.iter_mut()) {
            let Some(before) = old.member(id) else { continue };
            let now = new.member(id).filter(|now| now.name == before.name);
            if now.is_none_or(|now| now.address != before.address) {
                // The connection in the other direction carries the messages until the new address answers.
                peer.slots[Direction::Dialled as usize].iter_mut().for_each(Slot::close);
                (peer.origin, peer.last_error) = (None, None);
                peer.claimants.clear();
            }
            // K1: a member that is added again has to be admitted as a member, and not as a removed one.
            if now.is_none() || returns(id) || returns(config.me) {
                peer.slots.iter_mut().flatten().for_each(Slot::close);
            }
            // A removed member is not dialled, so its last refusal would never be withdrawn.
            if now.is_none_or(|now| now.removed) {
                peer.refuses_own_key = None;
            }
        }
        drop(peers);
        self.directory.send_replace(Arc::new(new));
    }

    pub(crate) fn peers(&self) -> MutexGuard<'_, Vec<PeerState>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn tls(&self) -> Option<TlsMaterial> {
        self.tls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_tls(&self, material: TlsMaterial) {
        *self.tls.lock().unwrap_or_else(PoisonError::into_inner) = Some(material);
    }

    pub(crate) fn origins_error(&self) -> Option<String> {
        self.origins_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_origins_error(&self, error: Option<String>) {
        *self.origins_error.lock().unwrap_or_else(PoisonError::into_inner) = error;
    }

    /// Records that the process of `hello` is `member`; `locate` fills in where it was seen.
    pub(crate) fn note_origin(&self, member: MemberId, hello: &Hello, locate: impl FnOnce(&mut Origin)) {
        self.with_peer(member, |peer| {
            let (reached, source) =
                peer.origin.map_or((None, None), |origin| (origin.reached, origin.source));
            let mut origin = Origin { process: hello.process, boot: hello.boot, reached, source };
            locate(&mut origin);
            if peer.origin.replace(origin) != Some(origin) {
                self.origins_changed.notify_one();
            }
        });
    }

    fn with_peer<T>(&self, member: MemberId, f: impl FnOnce(&mut PeerState) -> T) -> Option<T> {
        self.peers().get_mut(usize::from(member.0)).map(f)
    }
}

/// Runs until the owner drops its receiver.
pub(crate) async fn run<M>(
    shared: &HubShared,
    mut inbox: mpsc::Receiver<HubMessage<M>>,
    events: mpsc::Sender<PeerEvent<M>>,
) {
    let mut limiter = RefusalLimiter::new(Instant::now());
    loop {
        let message = tokio::select! {
            message = inbox.recv() => message,
            () = events.closed() => None,
        };
        let Some(message) = message else { return };
        for event in step(shared, &mut limiter, message).into_iter().flatten() {
            if events.send(event).await.is_err() {
                return;
            }
        }
    }
}

/// Applies one message and returns the events that follow from it, at most two.
fn step<M>(
    shared: &HubShared,
    limiter: &mut RefusalLimiter,
    message: HubMessage<M>,
) -> [Option<PeerEvent<M>>; 2] {
    match message {
        HubMessage::Up { key, hello, public_key, sender, silence, remote, may_replace } => {
            // The member list may have changed during the handshake.
            if shared.directory().member(key.member).is_none_or(|member| member.name != hello.member) {
                return [None, None];
            }
            // Another session came up since this one was admitted. Dropping the sender closes this one.
            if !may_replace
                && shared.with_peer(key.member, |peer| peer.conflicts_with(key, &hello)) == Some(true)
            {
                return [None, None];
            }
            let is_at_address = key.direction == Direction::Dialled;
            let seen = public_key.map(|key| Presented { key, log: hello.incarnation, is_at_address });
            if seen.is_some_and(|seen| shared.keys.admit(&hello.member, seen).is_err()) {
                return [None, None];
            }
            shared.note_origin(key.member, &hello, |origin| match key.direction {
                Direction::Dialled => origin.reached = Some(remote),
                Direction::Accepted => origin.source = Some(remote),
            });
            let slot = Slot { number: key.number, remote, silence, public_key, sender };
            shared.with_peer(key.member, |peer| up(peer, key, hello, slot)).unwrap_or([None, None])
        }
        HubMessage::Received { key, message } => {
            let current = shared.with_peer(key.member, |peer| {
                let current = peer.holds(key);
                peer.received += u64::from(current);
                current
            });
            [(current == Some(true)).then_some(PeerEvent::Received { member: key.member, message }), None]
        }
        HubMessage::Call { key, frame } => {
            let is_current = shared.with_peer(key.member, |peer| peer.holds(key)) == Some(true);
            [is_current.then_some(PeerEvent::Call { member: key.member, frame }), None]
        }
        HubMessage::Down { key, why } => {
            shared.with_peer(key.member, |peer| down(peer, key, why)).unwrap_or([None, None])
        }
        HubMessage::Refused { remote, reason } => {
            let admitted = limiter.admit(Instant::now(), remote.ip(), &reason);
            [admitted.map(|suppressed| PeerEvent::Refused { remote, reason, suppressed }), None]
        }
    }
}

fn up<M>(peer: &mut PeerState, key: SessionKey, hello: Hello, slot: Slot) -> [Option<PeerEvent<M>>; 2] {
    let member = key.member;
    let same_process = peer.hello.as_ref().map(|known| known.process == hello.process);
    if same_process == Some(false) {
        // Dropping their senders ends the sessions of the previous process.
        peer.slots = [None, None];
    }
    // After a renewal, the connection in the other direction is made again with the new certificate.
    peer.slots.iter_mut().flatten().filter(|other| other.public_key != slot.public_key).for_each(Slot::close);
    peer.slots[key.direction as usize] = Some(slot);
    peer.refuses_own_key = None;
    peer.last_error = None;
    peer.hello = Some(hello.clone());
    match same_process {
        Some(true) => [None, None],
        None => [Some(PeerEvent::Connected { member, hello }), None],
        Some(false) => [
            Some(PeerEvent::Disconnected { member, why: DisconnectReason::ReplacedByNewProcess }),
            Some(PeerEvent::Connected { member, hello }),
        ],
    }
}

/// A session that ends in a network outage takes its messages with it. That is always reported as a disconnection, because the
/// owner repeats its heartbeat and its lease request when the member is connected again.
fn down<M>(peer: &mut PeerState, key: SessionKey, why: DisconnectReason) -> [Option<PeerEvent<M>>; 2] {
    let member = key.member;
    let Some(ended) = peer.slots[key.direction as usize].take_if(|slot| slot.number == key.number) else {
        return [None, None];
    };
    peer.last_error = Some(why.to_string());
    let is_outage = ended.silence.is_recent();
    // The other side may have given up a silent session already, so that it would lose the repeated messages too.
    if peer.slots.iter().flatten().all(|other| is_outage && other.silence.is_ongoing()) {
        (peer.slots, peer.hello) = ([None, None], None);
    } else if !is_outage {
        return [None, None];
    }
    let connected = peer.hello.clone().map(|hello| PeerEvent::Connected { member, hello });
    [Some(PeerEvent::Disconnected { member, why }), connected]
}
