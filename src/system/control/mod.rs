//! The daemon's local control socket: a Unix socket that only its owner can access, with one JSON request per line. It carries
//! requests and replies, and decides nothing.

mod async_client;
mod client;
mod command;
mod protocol;
mod replier;
mod server;
mod socket;

pub use async_client::{AsyncRequest, ReplyPart};
pub use client::{Client, ClientError, StreamPart};
pub use command::{Adoption, Command};
pub use protocol::{ControlError, REQUEST_BYTES_MAX, Request, Subscriber, SubscriberProblem};
pub use replier::{ClientGone, Replier};
pub use server::{CLIENTS_MAX, ControlServer, ControlTiming, Incoming};
pub use socket::SocketError;

/// The control socket's name in the run directory.
pub const CONTROL_SOCKET: &str = "control.sock";

/// A link in the log's directory to the control socket of the daemon that holds the log.
pub const LIVE_LOG_LINK: &str = "control";
