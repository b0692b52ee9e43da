//! Makes the clients of the former holder notice that their connections are gone. A client answers an acknowledgement with a wrong
//! sequence number by sending the right one, and the host that receives it answers with a reset. It needs `CAP_NET_RAW`.

use super::frames;
use anyhow::Context as _;
use pgfo_system::{limited, os};
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, SendFlags, SocketFlags, SocketType, bind, ipproto, sendto, socket_with, sockopt,
};
use std::net::SocketAddr;
use std::path::Path;

/// The segments for a client wait in this buffer while the kernel looks for that client's link-layer address.
const BUFFER_BYTES: usize = 16 << 20;

/// The server's and the client's end of a connection.
pub(super) type Connection = (SocketAddr, SocketAddr);

/// Returns the connections to the address of `server` that the daemon has listed in `file`.
pub(super) fn listed(server: SocketAddr, file: &Path) -> anyhow::Result<Vec<Connection>> {
    let listed = os::if_there(limited::read_to_string(file));
    let listed = listed.with_context(|| format!("could not read {}", file.display()))?.unwrap_or_default();
    let clients = listed.lines().filter_map(|line| {
        let (client, port) =
            line.split_once(' ').map_or((line, Ok(server.port())), |(client, port)| (client, port.parse()));
        Some((SocketAddr::new(server.ip(), port.ok()?), client.parse::<SocketAddr>().ok()?))
    });
    Ok(clients.filter(|(_, client)| client.is_ipv4() == server.is_ipv4()).collect())
}

/// Sends one segment to each client. A connection that is alive ignores it.
pub(super) fn send(connections: &[Connection]) -> anyhow::Result<()> {
    let Some((server, _)) = connections.first() else { return Ok(()) };
    let family = if server.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(family, SocketType::RAW, flags, Some(ipproto::RAW))
        .context("could not open a raw socket")?;
    // The address selects the route, and a raw socket has no ports. A former holder uses its ordinary routes.
    match bind(&socket, &SocketAddr::new(server.ip(), 0)) {
        Err(Errno::ADDRNOTAVAIL) => {}
        bound => bound.context("could not bind a raw socket")?,
    }
    sockopt::set_socket_send_buffer_size_force(&socket, BUFFER_BYTES)
        .or_else(|_| sockopt::set_socket_send_buffer_size(&socket, BUFFER_BYTES))?;
    let tickle = |&(server, client): &Connection| {
        let packet = frames::tickle(server, client).context("a connection has addresses of two families")?;
        let sent = sendto(&socket, &packet, SendFlags::empty(), &SocketAddr::new(client.ip(), 0));
        sent.map(drop).with_context(|| format!("could not send to {}", client.ip()))
    };
    // One unreachable client must not keep the others waiting.
    connections.iter().map(tickle).fold(Ok(()), Result::and)
}
