//! Finds and reaches a node's HTTP server.

use super::node::Node;
use super::processes;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd as _;
use std::time::Duration;

/// A loopback connection takes microseconds, unless the server's queue is full.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);

impl Node {
    /// Returns the port that is reserved for the node's HTTP server. The server exists only if the cluster was built with `http`.
    pub fn http_port(&self) -> u16 {
        self.http_port
    }

    /// Returns the `host:port` of the HTTP server. In a cluster with `networks`, only the nodes can reach it.
    pub fn http_address(&self) -> String {
        format!("{}:{}", self.place.address, self.http_port)
    }

    /// Connects to the HTTP server from the node's own network namespace, so that no partition affects the connection.
    pub fn connect_http(&self) -> io::Result<TcpStream> {
        let address: SocketAddr = self.http_address().parse().map_err(io::Error::other)?;
        let connect = || TcpStream::connect_timeout(&address, CONNECT_WITHIN);
        let Some(namespace) = &self.place.namespace else { return connect() };
        // A socket stays in the namespace of the thread that created it.
        let inside = || {
            move_into_link_name_space(File::open(namespace)?.as_fd(), Some(LinkNameSpaceType::Network))?;
            connect()
        };
        let ended = std::thread::scope(|scope| scope.spawn(inside).join());
        ended.unwrap_or_else(|_| Err(io::Error::other("the connecting thread panicked")))
    }

    /// Returns the PID of the HTTP server, or `None` if it is not running.
    pub fn http_pid(&self) -> Option<u32> {
        let server = processes::below(self.dir()).into_iter().find(|process| {
            let has = |wanted: &str| process.arguments.iter().any(|argument| argument == wanted);
            has("http") && !has("--check")
        })?;
        u32::try_from(server.pid.as_raw_nonzero().get()).ok()
    }
}
