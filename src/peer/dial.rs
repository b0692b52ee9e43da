//! Maintains one outgoing connection to each peer: resolve the name, connect, perform the handshake, run the session, wait, and
//! repeat.

use crate::backoff::{Backoff, PAUSE_MAX};
use crate::config::{LinkTiming, is_loopback};
use crate::directory::Directory;
use crate::event::RefusedReason;
use crate::frame::FrameError;
use crate::handshake::{self, HandshakeError, Hello, Identity, Local, Refusal};
use crate::hub::HubShared;
use crate::hub_message::{Direction, HubMessage, SessionKey};
use crate::key_list::KeyObjection;
use crate::session::{self, Session};
use crate::stream::{BoxedDuplex, tune};
use crate::tls;
use pgfo_core::admission::AtAddress;
use pgfo_events::MemberId;
use pgfo_system::names;
use serde::de::DeserializeOwned;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The state shared by all tasks of a link.
pub(crate) struct Context<M> {
    pub(crate) timing: LinkTiming,
    pub(crate) shared: Arc<HubShared>,
    pub(crate) hub: mpsc::Sender<HubMessage<M>>,
    pub(crate) sessions: AtomicU64,
}

impl<M: DeserializeOwned + Send + 'static> Context<M> {
    /// Runs `session` until it ends.
    pub(crate) async fn run(&self, session: Session, direction: Direction) {
        let number = self.sessions.fetch_add(1, Ordering::Relaxed);
        let key = SessionKey { member: session.member, direction, number };
        session::run(session, key, &self.hub, self.timing.idle_timeout).await;
    }
}

enum DialError {
    /// The peer could not be reached. This is normal while a cluster has a failure.
    Unreachable(String),
    Refused(SocketAddr, RefusedReason),
}

/// Dials every other member, including those that are added later. Runs until it is dropped.
pub(crate) async fn keep_all_connected<M: DeserializeOwned + Send + 'static>(context: Arc<Context<M>>) {
    let (mut changes, mut diallers, mut count) = (context.shared.directory.subscribe(), JoinSet::new(), 0);
    loop {
        let directory = Arc::clone(&changes.borrow_and_update());
        let added = (0..=u8::MAX).map(MemberId).take(directory.members.len()).skip(count);
        for peer in added.filter(|peer| *peer != directory.local.me) {
            diallers.spawn(keep_connected(Arc::clone(&context), peer));
        }
        count = count.max(directory.members.len());
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Runs until it is dropped or the hub is gone.
async fn keep_connected<M: DeserializeOwned + Send + 'static>(context: Arc<Context<M>>, peer: MemberId) {
    let mut backoff = Backoff::new();
    while !context.hub.is_closed() {
        let directory = context.shared.directory();
        let member = directory.member(peer);
        let changed = || async {
            let mut changes = context.shared.directory.subscribe();
            // The context holds the sender, so the channel stays open.
            drop(changes.wait_for(|now| now.member(peer) != member).await);
        };
        if member.is_none_or(|member| member.removed) {
            changed().await;
            backoff.reset();
            continue;
        }
        let attempted = std::time::Instant::now();
        let pause = tokio::select! {
            dialled = dial(&context, &directory, peer) => match dialled {
                Ok(session) => {
                    let began = Instant::now();
                    context.run(session, Direction::Dialled).await;
                    // A connection that is repeatedly closed at once must not reset the backoff.
                    if began.elapsed() >= PAUSE_MAX {
                        backoff.reset();
                    }
                    backoff.pause()
                }
                Err(error) => {
                    let pause = match error {
                        DialError::Unreachable(_) => backoff.pause_unreachable(attempted),
                        DialError::Refused(..) => backoff.pause(),
                    };
                    report(&context, peer, error).await;
                    pause
                }
            },
            () = changed() => backoff.pause(),
        };
        tokio::select! {
            () = sleep(pause) => {}
            () = changed() => backoff.reset(),
        }
    }
}

async fn report<M>(context: &Context<M>, peer: MemberId, error: DialError) {
    let text = match &error {
        DialError::Unreachable(text) => text.clone(),
        DialError::Refused(_, reason) => reason.to_string(),
    };
    if let Some(state) = context.shared.peers().get_mut(usize::from(peer.0)) {
        state.last_error = Some(text);
        state.refuses_own_key = match &error {
            DialError::Refused(_, RefusedReason::ByPeer(refusal @ Refusal::Key { .. })) => {
                Some(refusal.clone())
            }
            _ => None,
        };
    }
    // K3: replaced hosts that return together must not form a quorum of their own.
    if let DialError::Refused(_, RefusedReason::ByPeer(refusal)) = &error
        && let Refusal::Key { key, objection: KeyObjection::Retired, .. } = refusal
    {
        context.shared.keys.change(|list| list.retire(&context.shared.directory().local.hello.member, *key));
    }
    if let DialError::Refused(remote, reason) = error {
        // The hub is gone only when the link stops, and then there is no receiver for the event.
        let _stopped = context.hub.send(HubMessage::Refused { remote, reason }).await;
    }
}

async fn dial<M>(context: &Context<M>, directory: &Directory, peer: MemberId) -> Result<Session, DialError> {
    let timing = context.timing;
    let address = &directory.members[usize::from(peer.0)].address;
    let mut failure = format!("{address} does not resolve to any IP address");
    let material = context.shared.tls();
    for remote in addresses(address, timing).await.map_err(DialError::Unreachable)? {
        if material.is_none() && !is_loopback(remote.ip()) {
            return Err(DialError::Refused(remote, RefusedReason::NotLoopback));
        }
        match timeout(timing.connect_timeout, pgfo_system::tcp::connect(remote)).await {
            Err(_) => failure = format!("{remote}: no response within {:?}", timing.connect_timeout),
            Ok(Err(e)) => failure = format!("{remote}: {e}"),
            Ok(Ok(stream)) => {
                let session = shake(&directory.local, timing, peer, stream, remote, material.as_ref());
                return match timeout(timing.handshake_timeout, session).await {
                    Ok(session) => session.map_err(|reason| DialError::Refused(remote, reason)),
                    Err(_) => {
                        let reason = RefusedReason::HandshakeTimeout(timing.handshake_timeout);
                        Err(DialError::Refused(remote, reason))
                    }
                };
            }
        }
    }
    Err(DialError::Unreachable(failure))
}

/// Connects to the address of `peer` to see which process answers there (I5). If a process answers, also returns its hello and
/// IP address. The check finishes in time for the handshake that is waiting for it.
pub(crate) async fn check_address<M>(
    context: &Context<M>,
    directory: &Directory,
    peer: MemberId,
) -> (AtAddress, Option<(Hello, IpAddr)>) {
    let timing = context.timing;
    let deadline = Instant::now() + timing.handshake_timeout * 3 / 4;
    let material = context.shared.tls();
    // The dialler reports a name that cannot be resolved.
    let remotes =
        addresses(&directory.members[usize::from(peer.0)].address, timing).await.unwrap_or_default();
    let mut found = AtAddress::Unreachable;
    for remote in remotes.into_iter().filter(|remote| material.is_some() || is_loopback(remote.ip())) {
        let connect_by = deadline.min(Instant::now() + timing.connect_timeout);
        let stream = match timeout_at(connect_by, pgfo_system::tcp::connect(remote)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(e)) if e.kind() == io::ErrorKind::ConnectionRefused => {
                found = AtAddress::Closed;
                continue;
            }
            Ok(Err(_)) | Err(_) => continue,
        };
        let identified = async {
            let (mut stream, identity) =
                secure(&directory.local, timing, peer, stream, material.as_ref()).await?;
            Ok::<_, RefusedReason>(handshake::identify(&mut stream, &directory.local, &identity, peer).await?)
        };
        return match timeout_at(deadline, identified).await {
            Ok(Ok(hello)) => (AtAddress::Process(hello.process), Some((hello, remote.ip().to_canonical()))),
            Ok(Err(_)) => (AtAddress::Closed, None),
            Err(_) => (AtAddress::Silent, None),
        };
    }
    (found, None)
}

async fn shake(
    local: &Local,
    timing: LinkTiming,
    peer: MemberId,
    stream: TcpStream,
    remote: SocketAddr,
    material: Option<&tls::TlsMaterial>,
) -> Result<Session, RefusedReason> {
    let (mut stream, identity) = secure(local, timing, peer, stream, material).await?;
    let (member, hello) = handshake::dial(&mut stream, local, &identity, peer).await?;
    Ok(Session {
        stream,
        member,
        hello,
        public_key: identity.key(),
        remote: remote.ip().to_canonical(),
        may_replace: true,
    })
}

/// Starts TLS on a new connection to `peer`, if TLS is configured.
async fn secure(
    local: &Local,
    timing: LinkTiming,
    peer: MemberId,
    stream: TcpStream,
    material: Option<&tls::TlsMaterial>,
) -> Result<(BoxedDuplex, Identity), RefusedReason> {
    let io_error = |e: &io::Error| RefusedReason::from(HandshakeError::Frame(FrameError::io(e)));
    tune(&stream, timing.idle_timeout).map_err(|e| io_error(&e))?;
    let secured: (BoxedDuplex, _) = match material {
        None => (Box::new(stream), Identity::Claimed),
        Some(material) => {
            let cluster = &local.hello.cluster;
            let name = tls::server_name(&local.names[usize::from(peer.0)], cluster)
                .map_err(|e| io_error(&io::Error::other(e)))?;
            let stream = material.connector.connect(name, stream).await.map_err(|e| io_error(&e))?;
            let identity = tls::identity(stream.get_ref().1.peer_certificates(), &local.names, cluster);
            (Box::new(stream), identity)
        }
    };
    Ok(secured)
}

/// Returns the addresses of a peer. If the name server fails or does not respond, returns the previously known addresses.
pub(super) async fn addresses(peer: &str, timing: LinkTiming) -> Result<Vec<SocketAddr>, String> {
    if let Ok(literal) = peer.parse() {
        return Ok(vec![literal]);
    }
    let parts = peer.rsplit_once(':').and_then(|(name, port)| Some((name, port.parse::<u16>().ok()?)));
    let (name, port) = parts.ok_or_else(|| format!("{peer} is not of the form HOST:PORT"))?;
    let found = names::addresses(name, Instant::now() + timing.connect_timeout).await;
    let found = found.map_err(|why| format!("cannot resolve {peer}: {why}"))?;
    Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}
