//! Sends and receives the frames for the virtual address on one interface. It needs `CAP_NET_RAW`.

use super::frames::{self, Mac, Refused};
use super::interfaces::{Interface, Interfaces};
use super::readable;
use anyhow::Context as _;
use nix::sys::socket::{LinkAddr, MsgFlags, bind, recv, sendto};
use pgfo_config::VipAddress;
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, eth, socket_with};
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::timeout;

/// How long another host may take to answer a probe.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(200);
/// Only the headers of a frame are read.
const HEADER_BYTES: usize = 128;

/// A packet socket that sends on one interface, and receives the frames of one protocol. A new primary binds none of these sockets,
/// because the kernel then waits for several milliseconds.
pub(super) struct Link {
    socket: AsyncFd<OwnedFd>,
    interface: LinkAddr,
    mac: Mac,
}

impl Link {
    /// Opens a socket for ARP or for neighbor discovery.
    fn for_neighbors(interface: &Interface, ip: IpAddr) -> anyhow::Result<Self> {
        Self::open(interface, if ip.is_ipv4() { eth::ARP } else { eth::IPV6 })
    }

    /// Opens a socket for [`Self::claimant`].
    pub(super) fn for_claims(interface: &Interface, ip: IpAddr) -> anyhow::Result<Self> {
        let link = Self::for_neighbors(interface, ip)?;
        // The same address can be in use on an unrelated network. The socket keeps its protocol, because the interface names none.
        bind(link.socket.as_raw_fd(), &link.interface).context("could not bind a packet socket")?;
        Ok(link)
    }

    /// Opens a socket for [`Self::refuse_connections`]. It queues frames from now on.
    pub(super) fn for_connections(interface: &Interface, ip: IpAddr) -> anyhow::Result<Self> {
        Self::open(interface, if ip.is_ipv4() { eth::IP } else { eth::IPV6 })
    }

    fn open(interface: &Interface, protocol: Protocol) -> anyhow::Result<Self> {
        let name = &interface.name;
        let mac = interface.mac().with_context(|| format!("{name} is not an Ethernet interface"))?;
        let address = nix::ifaddrs::getifaddrs()?
            .filter(|found| found.interface_name == *name)
            .find_map(|found| found.address?.as_link_addr().copied())
            .with_context(|| format!("{name} does not exist"))?;
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, flags, Some(protocol))
            .context("could not open a packet socket")?;
        Ok(Self { socket: readable::register(socket)?, interface: address, mac })
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        Ok(sendto(self.socket.as_raw_fd(), frame, &self.interface, MsgFlags::empty()).map(drop)?)
    }

    async fn receive<'b>(&self, buffer: &'b mut [u8; HEADER_BYTES]) -> io::Result<&'b [u8]> {
        let read = |socket: &OwnedFd| Ok(recv(socket.as_raw_fd(), buffer, MsgFlags::empty())?);
        let length = self.socket.async_io(Interest::READABLE, read).await?;
        // A busy link must not keep the process from its other work.
        tokio::task::consume_budget().await;
        Ok(&buffer[..length])
    }

    /// Waits until another host claims `ip`.
    pub(super) async fn claimant(&self, host: &Interfaces, ip: IpAddr) -> io::Result<Mac> {
        let mut buffer = [0; HEADER_BYTES];
        loop {
            // Another interface of this host can be on the same network, and then it answers too.
            let claimant = frames::claimant(self.receive(&mut buffer).await?, ip);
            if let Some(mac) = claimant.filter(|mac| !host.has_mac(*mac)) {
                return Ok(mac);
            }
        }
    }

    /// Answers the TCP segments that still reach this host for `ip` with a reset.
    ///
    /// Until the next primary announces the address, clients send to this host. The kernel drops their packets silently, and a client
    /// repeats a lost SYN only after a second, which is several times as long as a failover takes.
    pub(super) async fn refuse_connections(&self, ip: IpAddr, refused: Refused) -> io::Result<Infallible> {
        let mut buffer = [0; HEADER_BYTES];
        loop {
            if let Some(reset) = frames::reset(self.receive(&mut buffer).await?, self.mac, ip, refused) {
                // If the reset is lost, the client repeats its segment.
                let _lost = self.send(&reset);
            }
        }
    }
}

/// Points the neighbors' caches for `ip` at the interface.
pub(super) fn announce(interface: &Interface, ip: IpAddr) -> anyhow::Result<()> {
    let link = Link::for_neighbors(interface, ip)?;
    Ok(frames::announcement(link.mac, ip).iter().try_for_each(|frame| link.send(frame))?)
}

/// Returns another host that answers for the address on the interface's network.
pub(super) async fn other_holder(
    host: &Interfaces,
    interface: &Interface,
    vip: VipAddress,
) -> anyhow::Result<Option<Mac>> {
    let link = Link::for_claims(interface, vip.ip)?;
    let own = interface.own_address(vip).map(|(own, _)| own);
    let answer = async {
        link.send(
            &frames::probe(link.mac, own, vip.ip).context("the interface has no address in the subnet")?,
        )?;
        anyhow::Ok(link.claimant(host, vip.ip).await?)
    };
    timeout(ANSWER_TIMEOUT, answer).await.ok().transpose()
}
