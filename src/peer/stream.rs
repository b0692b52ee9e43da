//! The byte stream under a session, either plain or TLS, and the socket options that both need.

use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A connected stream, with or without TLS.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

/// An owned [`Duplex`].
pub(crate) type BoxedDuplex = Box<dyn Duplex>;

/// Sends small messages without delay, and makes the kernel give up on unacknowledged data once it has retransmitted it
/// for half of `idle`. The other side is then about to close the session anyway. At the default timing, that is also when TCP
/// begins to double its intervals, so that a new connection finds a recovered network sooner.
pub(crate) fn tune(stream: &TcpStream, idle: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    pgfo_system::tcp::resend_steadily(stream)?;
    let timeout_ms = u32::try_from(idle.as_millis() / 2).unwrap_or(u32::MAX);
    Ok(rustix::net::sockopt::set_tcp_user_timeout(stream, timeout_ms)?)
}
