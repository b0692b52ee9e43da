//! The listening socket, and the task that accepts its connections. No error ends that task.

use super::connection::{self, Shared};
use pgfo_system::journal::{self, Priority};
use rustix::net::{Shutdown, sockopt};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::rc::Rc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time::{Instant, sleep};

const BACKLOG: u32 = 1024;
/// Limits the kernel memory of a client that does not read. Every connection inherits it.
const SEND_BUFFER_BYTES: u32 = 64 * 1024;
/// The delay after `accept` has failed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);
/// The minimum interval between two messages about failures of `accept`.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Listener {
    pub(super) address: SocketAddr,
    socket: Rc<TcpListener>,
    accepting: Option<JoinHandle<()>>,
}

impl Listener {
    /// `may_be_absent` allows an address that this host has only at times.
    pub(super) fn bind(address: SocketAddr, may_be_absent: bool) -> io::Result<Self> {
        let socket = if address.is_ipv6() { TcpSocket::new_v6()? } else { TcpSocket::new_v4()? };
        if address.is_ipv6() {
            // `[::]` includes the IPv4 addresses, whatever the host's default is.
            sockopt::set_ipv6_v6only(&socket, false)?;
        }
        sockopt::set_ip_freebind(&socket, may_be_absent)?;
        socket.set_reuseaddr(true)?;
        socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
        socket.set_nodelay(true)?;
        socket.bind(address)?;
        Ok(Self { address, socket: Rc::new(socket.listen(BACKLOG)?), accepting: None })
    }

    /// Wraps a socket that is already listening.
    pub(super) fn of(socket: std::net::TcpListener) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self {
            address: socket.local_addr()?,
            socket: Rc::new(TcpListener::from_std(socket)?),
            accepting: None,
        })
    }

    /// Starts to accept connections, unless it already does.
    pub(super) fn start(&mut self, shared: &Rc<Shared>) {
        self.accepting.get_or_insert_with(|| spawn_local(accept(Rc::clone(&self.socket), Rc::clone(shared))));
    }

    /// Leaves new connections in the kernel's queue, and returns a copy of the socket.
    pub(super) fn stop(&mut self) -> io::Result<OwnedFd> {
        if let Some(task) = self.accepting.take() {
            task.abort();
        }
        self.socket.as_fd().try_clone_to_owned()
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Some(task) = &self.accepting {
            task.abort();
        }
        // This frees the port at once, although the aborted task and standard input may still have the socket open.
        if let Err(why) = rustix::net::shutdown(&*self.socket, Shutdown::Both) {
            journal::report(
                Priority::Warning,
                format_args!("pgfo: could not stop listening on {}: {why}", self.address),
            );
        }
    }
}

async fn accept(socket: Rc<TcpListener>, shared: Rc<Shared>) {
    let mut logged_at: Option<Instant> = None;
    loop {
        match socket.accept().await {
            Ok((stream, peer)) => {
                let slot = shared.connections.admit(peer.ip());
                spawn_local(connection::serve(Rc::clone(&shared), stream, slot));
                // The new connection is answered, and an evicted one is closed, before the next one is accepted.
                yield_now().await;
            }
            // The client has reset the connection, as HAProxy's checks do.
            Err(why) if why.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(why) => {
                if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                    logged_at = Some(Instant::now());
                    journal::report(
                        Priority::Warning,
                        format_args!("pgfo: could not accept an HTTP connection: {why}"),
                    );
                }
                // The usual cause is a lack of file descriptors.
                shared.connections.evict();
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
