//! TCP connections that recover from lost packets within the time of a probe. This module must never turn a missing response
//! into an error. That is the job of the caller's deadline.

use rustix::io::Errno;
use rustix::net::sockopt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::net::TcpStream;

/// The same as the kernel's retransmission timeout on an established connection.
const ATTEMPTS_APART: Duration = Duration::from_millis(200);

/// Connects to `address`. The kernel repeats a lost connection request only after a second, which is all the time that a probe
/// has. Further attempts therefore start in parallel during that second. The remaining attempts are closed, usually before the
/// peer has accepted them.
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
        // I3: the error may be local, for example a lack of file descriptors. The first attempt continues and reports the
        // result.
        Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => std::future::pending().await,
        answer => answer,
    }
}

/// Makes TCP retransmit a lost packet about every 200 ms at first. By default it doubles the interval each time, so that four
/// consecutive losses take most of a lease.
pub fn resend_steadily(socket: impl AsFd) -> io::Result<()> {
    match sockopt::set_tcp_thin_linear_timeouts(&socket, true).and_then(|()| replace_bbr(&socket)) {
        // A sandbox with its own TCP stack may not support the option, but can still connect.
        Err(Errno::NOPROTOOPT | Errno::OPNOTSUPP) => Ok(()),
        set => Ok(set?),
    }
}

/// Linux retransmits steadily only after the initial slow start, which BBR never leaves on a connection with little traffic.
fn replace_bbr(socket: impl AsFd) -> Result<(), Errno> {
    if !sockopt::tcp_congestion(&socket)?.starts_with("bbr") {
        return Ok(());
    }
    for algorithm in ["cubic", "reno"] {
        match sockopt::set_tcp_congestion(&socket, algorithm) {
            // The kernel lacks the algorithm, or the administrator does not allow it.
            Err(Errno::NOENT | Errno::PERM) => {}
            set => return set,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpSocket;
    use tokio::time::{sleep, timeout};

    const WITHIN: Duration = Duration::from_secs(30);

    /// Counts the sockets that have sent a connection request to this port and have had no response.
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
        assert_eq!(unanswered(address.port()), 0, "the other attempts are closed");
        drop(listener);
        assert_eq!(connect(address).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }
}
