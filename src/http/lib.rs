//! The read-only HTTP server. It is a process of its own, so that its clients cannot delay a heartbeat, and so that a load balancer
//! keeps the primary while the daemon is stopped or upgraded.

mod authentication;
mod checked;
mod connection;
mod handover;
mod listener;
mod metrics;
mod origin;
mod pages;
mod patroni;
mod read_only;
mod response;
mod routes;
mod server;
mod settings;
mod slots;
mod source;
mod timeline_history;

pub use connection::{CLIENT_TIMEOUT, REQUEST_BYTES_MAX};
pub use origin::Origin;
pub use pages::demo;
pub use server::run;
pub use slots::{CONNECTIONS_MAX, STREAMS_MAX};
