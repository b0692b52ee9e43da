//! Serves the calls that try an address or a connection string before `pgfo member` puts it into effect.

use super::calls::Calls;
use super::certificate::Peers;
use super::{listen, settings};
use pgfo_actors::InstanceOf;
use pgfo_api::trial::{OfferAddress, OwnInstance, Tried, TryAddress, TryConninfo};
use pgfo_config::{Config, Conninfo, PeerAddress};
use pgfo_core::MemberView;
use pgfo_peer::connect_to;
use pgfo_postgres::Instance;
use pgfo_set_up::neighbors::{Neighbors, Resource};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// The timeout for the answer of PostgreSQL, and for a token.
const ANSWER_MAX: Duration = Duration::from_secs(4);
/// How long a future address is offered.
const OFFERED_FOR: Duration = Duration::from_secs(15);

/// The task that listens on a future address of this member.
#[derive(Clone, Default)]
pub(super) struct OfferedAddress(Rc<Cell<Option<JoinHandle<()>>>>);

impl OfferedAddress {
    /// Closes the socket, if there is one.
    pub(super) async fn withdraw(&self) {
        if let Some(task) = self.0.take() {
            task.abort();
            // The socket is closed once its task has ended.
            let _aborted = task.await;
        }
    }
}

/// Registers the handlers.
pub(super) fn serve(
    calls: &Calls,
    view: watch::Receiver<MemberView>,
    config: watch::Receiver<Config>,
    peers: Peers,
    offered: OfferedAddress,
) {
    calls.serve(move |_, OwnInstance {}| {
        let view = view.borrow();
        let answer = view.answer().filter(|_| !view.is_unidentified());
        std::future::ready(Ok(
            answer.map(|a| Instance { system_id: a.system_id.0, started: a.postmaster_started })
        ))
    });
    let current = config.clone();
    calls.serve(move |_, TryConninfo { conninfo }| {
        let login = Conninfo::new(&conninfo).map_or(conninfo, |it| {
            let config = current.borrow();
            let login = settings::login(&config, &it.with_passfile(config.node.passfile.as_deref()));
            // A mistyped address may lead to any server.
            config.membership.protected.login("", &login).unwrap_or(login)
        });
        async move {
            Ok(match settings::connector(&login) {
                Ok(connector) => connector.instance(Instant::now() + ANSWER_MAX).await,
                Err(why) => Err(why.to_string()),
            })
        }
    });
    let current = config.clone();
    calls.serve(move |_, OfferAddress { address }| {
        let (config, offered) = (current.borrow().clone(), offered.clone());
        async move { Ok(offer(&address, config, &offered).await) }
    });
    calls.serve(move |_, call: TryAddress| {
        let (config, peers) = (config.borrow().clone(), peers.clone());
        async move { Ok(try_address(&call, &config, &peers).await) }
    });
}

/// Returns the function with which the readiness checks ask a member for its instance.
pub(super) fn instance_of(calls: Calls) -> InstanceOf {
    Rc::new(move |member| {
        let calls = calls.clone();
        Box::pin(async move { calls.ask(member, &OwnInstance {}, ANSWER_MAX).await.ok().flatten() })
    })
}

/// Listens where this daemon would listen if `address` were its address, and returns the token that it sends there.
async fn offer(address: &str, config: Config, offered: &OfferedAddress) -> Option<u64> {
    offered.withdraw().await;
    let address = PeerAddress::parse(address).ok()?;
    let future = tokio::task::spawn_blocking(move || {
        // The port of another cluster's daemon is free while that is stopped. Without the offer, the trial fails.
        let wanted = [Resource::Port(address.host().to_owned(), address.port())];
        Neighbors::require_unclaimed(&[], &wanted, &config.placement)
            .map(|()| listen::listening_as(&config, &address))
    });
    let future = future.await.ok()?.ok()?;
    // If the port is in use, the trial shows whether this daemon is the one that uses it.
    let listener = TcpListener::bind(future.address).await.ok()?;
    let token = rand::random();
    let answering = async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            // The member that connected reports a missing token.
            let _sent = stream.write_u64(token).await;
        }
    };
    offered.0.set(Some(actix::spawn(async { _ = timeout(OFFERED_FOR, answering).await })));
    Some(token)
}

async fn try_address(call: &TryAddress, config: &Config, peers: &Peers) -> Tried {
    let mut stream = match connect_to(&call.address, config.tls.is_some()).await {
        Ok(stream) => stream,
        Err(why) => return Tried::Unreachable(why),
    };
    if let Some(token) = call.token {
        return match timeout(ANSWER_MAX, stream.read_u64()).await {
            Ok(Ok(received)) if received == token => Tried::Right,
            _ => Tried::Wrong("another host or program".to_owned()),
        };
    }
    let hello = match peers.hello_of(stream, &call.member).await {
        Ok(Some(hello)) => hello,
        Ok(None) => return Tried::Wrong(format!("a daemon without a valid certificate of {}", call.member)),
        // A port forwarder accepts connections before the daemon behind it runs.
        Err(why) => return Tried::Unreachable(format!("no pgfo daemon answers at {}: {why}", call.address)),
    };
    if (&hello.member, &hello.cluster) != (&call.member, &config.cluster.name) {
        return Tried::Wrong(format!("the daemon of {} in cluster {}", hello.member, hello.cluster));
    }
    let member = config.membership.id_of(&call.member).filter(|_| !call.accepts_clone);
    match member.is_some_and(|member| peers.says(member, |connected| connected.boot != hello.boot)) {
        true => Tried::Wrong(format!("a clone of {}, which is connected from another host", call.member)),
        false => Tried::Right,
    }
}
