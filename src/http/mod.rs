//! The read-only HTTP server. It is a process of its own, so that its clients cannot delay a heartbeat, and so that a load balancer
//! keeps the primary while the daemon is stopped or upgraded.

mod response;
mod routes;
mod server;
mod source;

pub use server::run;
