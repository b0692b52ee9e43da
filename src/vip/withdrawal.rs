//! Looks after the clients of an address that this host has removed. Their connections wait while the primary is suspended (L14),
//! and are reset once it cannot resume.

use super::frames::Refused;
use super::interfaces::{Interface, Interfaces};
use super::iproute;
use super::link::Link;
use super::tickle::{self, Connection};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a former holder refuses connections. The next holder has announced the address by then, or clients must wait anyway.
const REFUSAL: Duration = Duration::from_secs(5);
/// Linux answers a tickle at most twice per second.
const TICKLES_APART: Duration = Duration::from_millis(600);
const TICKLES: usize = 3;
/// How long the next holder is awaited. That of another site never claims this address.
const CLAIM_WITHIN: Duration = Duration::from_secs(3600);

/// The connections that wait for this host to get the address back.
pub(super) struct Withdrawal {
    pub(super) connections: Vec<Connection>,
    ip: IpAddr,
    host: Interfaces,
    segments: Link,
    claims: Link,
}

impl Withdrawal {
    pub(super) async fn begin(host: Interfaces, interface: &Interface, ip: IpAddr) -> anyhow::Result<Self> {
        let (segments, claims) = (Link::for_connections(interface, ip)?, Link::for_claims(interface, ip)?);
        Ok(Self { connections: iproute::connections(ip).await?, ip, host, segments, claims })
    }

    /// Refuses new connections until another host claims the address.
    pub(super) async fn is_claimed(&self) {
        tokio::select! {
            Ok(never) = self.segments.refuse_connections(self.ip, Refused::New) => match never {},
            Ok(_) = self.claims.claimant(&self.host, self.ip) => {}
            // The sockets fail if the link goes down. The end of the suspension then decides.
            else => std::future::pending().await,
        }
    }

    /// Resets the connections. Without the address, the kernel cannot reach the clients, so they are made to send.
    pub(super) async fn end(self) -> anyhow::Result<()> {
        let Self { connections, ip, host, segments, claims } = self;
        let tickled = tokio::join!(tickle_repeatedly(&connections), refuse(segments, ip)).0;
        // A client that has forgotten this host's link-layer address can only answer to the next holder.
        if !connections.is_empty()
            && matches!(timeout(CLAIM_WITHIN, claims.claimant(&host, ip)).await, Ok(Ok(_)))
        {
            return tickle_repeatedly(&connections).await;
        }
        tickled
    }
}

async fn tickle_repeatedly(connections: &[Connection]) -> anyhow::Result<()> {
    for connections in std::iter::repeat_n(connections.to_vec(), TICKLES) {
        tokio::task::spawn_blocking(move || tickle::send(&connections)).await??;
        sleep(TICKLES_APART).await;
    }
    Ok(())
}

/// Resets the connections whose clients still send to this host.
pub(super) async fn refuse(link: Link, ip: IpAddr) {
    // The socket fails if the link goes down, and then no client reaches this host.
    drop(timeout(REFUSAL, link.refuse_connections(ip, Refused::All)).await);
}
