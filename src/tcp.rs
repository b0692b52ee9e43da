//! TCP that gets over lost packets within the time of a probe. It must never turn silence into an error: that is for the caller's deadline.

use rustix::io::Errno;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::net::TcpStream;

/// As long as the kernel waits before it resends on a connection that stands.
const ATTEMPTS_APART: Duration = Duration::from_millis(200);

/// Connects. The kernel repeats a lost request only after a second, which is all that a probe has; so further attempts begin beside the
/// first until then. Those that are left over are closed, mostly before the other side has accepted them.
pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    tokio::select! {
        biased;
        answer = TcpStream::connect(address) => answer,
        answer = connect_later(address, 1) => answer,
        answer = connect_later(address, 2) => answer,
        answer = connect_later(address, 3) => answer,
        answer = connect_later(address, 4) => answer,
    }
}

async fn connect_later(address: SocketAddr, nth: u32) -> io::Result<TcpStream> {
    tokio::time::sleep(ATTEMPTS_APART * nth).await;
    match TcpStream::connect(address).await {
        // I3: this host may have no descriptor left, say. The first attempt goes on, and tells what there is to tell.
        Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => std::future::pending().await,
        answer => answer,
    }
}

/// Has TCP send a lost packet again every 200 ms or so, at first. It would double that pause each time, so that four losses in
/// a row take most of a lease.
pub fn resend_steadily(socket: impl AsFd) -> io::Result<()> {
    match rustix::net::sockopt::set_tcp_thin_linear_timeouts(socket, true) {
        // A sandbox with a TCP of its own may not have it, and connects all the same.
        Err(Errno::NOPROTOOPT | Errno::OPNOTSUPP) => Ok(()),
        set => Ok(set?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpSocket;
    use tokio::time::{sleep, timeout};

    const WITHIN: Duration = Duration::from_secs(30);

    /// Counts the sockets that have asked this port for a connection, and had no answer.
    fn unanswered(port: u16) -> usize {
        let asks = format!(":{port:04X} 02 ");
        std::fs::read_to_string("/proc/net/tcp").unwrap().lines().filter(|line| line.contains(&asks)).count()
    }

    /// A listener whose queue is full drops requests, as a network does.
    #[tokio::test]
    async fn a_request_that_is_lost_is_made_again_beside_the_first() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let _queued = connect(address).await.unwrap();
        let room = async {
            while unanswered(address.port()) < 2 {
                sleep(Duration::from_millis(5)).await;
            }
            listener.accept().await.unwrap()
        };
        let (connected, _) = timeout(WITHIN, async { tokio::join!(connect(address), room) }).await.unwrap();
        assert_eq!(connected.unwrap().peer_addr().unwrap(), address);
        assert_eq!(unanswered(address.port()), 0, "the others are closed");
        drop(listener);
        assert_eq!(connect(address).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }
}
