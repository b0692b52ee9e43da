//! The daemon's local control socket: a Unix socket of its owner alone, one JSON request a line.
//! Carries requests and replies; decides nothing.

mod client;
mod protocol;
mod replier;
mod server;
mod socket;

pub use client::{Client, ClientError, StreamPart};
pub use protocol::{Adoption, ControlError, REQUEST_BYTES_MAX, Request};
pub use replier::{ClientGone, Replier};
pub use server::{CLIENTS_MAX, ControlServer, ControlTiming, Incoming};
pub use socket::SocketError;

/// A link in the log's directory to the control socket of the daemon that holds the log.
pub const LIVE_LOG_LINK: &str = "control";
