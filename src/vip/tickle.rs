//! Makes the clients of the former holder notice that their connections are gone. A client answers an acknowledgement with a wrong
//! sequence number by sending the right one, and this host's kernel answers that with a reset. It needs `CAP_NET_RAW`.

use super::frames;
use anyhow::Context as _;
use pgfo_system::{limited, os};
use rustix::net::{
    AddressFamily, SendFlags, SocketFlags, SocketType, bind, ipproto, sendto, socket_with, sockopt,
};
use std::net::SocketAddr;
use std::path::Path;

/// The segments for a client wait in this buffer while the kernel looks for that client's link-layer address.
const BUFFER_BYTES: usize = 16 << 20;

/// Sends one segment from `server` to each client that the daemon has listed in `file`. A connection that is alive ignores it.
pub(super) fn send(server: SocketAddr, file: &Path) -> anyhow::Result<()> {
    let listed = os::if_there(limited::read_to_string(file));
    let listed = listed.with_context(|| format!("could not read {}", file.display()))?.unwrap_or_default();
    let clients = listed.lines().filter_map(|line| {
        let (client, port) =
            line.split_once(' ').map_or((line, Ok(server.port())), |(client, port)| (client, port.parse()));
        Some((SocketAddr::new(server.ip(), port.ok()?), client.parse::<SocketAddr>().ok()?))
    });
    let mut clients = clients.filter(|(_, client)| client.is_ipv4() == server.is_ipv4()).peekable();
    if clients.peek().is_none() {
        return Ok(());
    }
    let family = if server.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(family, SocketType::RAW, flags, Some(ipproto::TCP))
        .context("could not open a raw socket")?;
    // A raw socket has no ports.
    bind(&socket, &SocketAddr::new(server.ip(), 0)).context("could not bind a raw socket")?;
    sockopt::set_socket_send_buffer_size_force(&socket, BUFFER_BYTES)
        .or_else(|_| sockopt::set_socket_send_buffer_size(&socket, BUFFER_BYTES))?;
    let tickle = |(server, client): (SocketAddr, SocketAddr)| {
        let sent = sendto(
            &socket,
            &frames::tickle(server, client),
            SendFlags::empty(),
            &SocketAddr::new(client.ip(), 0),
        );
        sent.map(drop).with_context(|| format!("could not send to {}", client.ip()))
    };
    // One unreachable client must not keep the others waiting.
    clients.map(tickle).fold(Ok(()), Result::and)
}
