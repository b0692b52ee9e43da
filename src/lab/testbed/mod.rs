//! Temporary clusters on real PostgreSQL, for the demo, the benchmarks and the tests.
//!
//! This is blocking code with threads. A [`Sandbox`] owns directories, ports and processes, a [`Cluster`] runs in it, and a
//! [`Client`] writes to the cluster while faults are injected. The testbed evaluates the daemon only from the outside, and must
//! never call the daemon's own code.

mod act;
pub mod acts;
pub mod application;
mod audience;
mod builder;
mod client;
mod client_shared;
mod cluster;
pub mod contents;
mod control_group;
mod daemon;
mod error;
mod faults;
pub mod floor;
mod host;
mod http;
mod interrupt;
mod ledger;
mod locks;
pub mod mixed;
mod narrator;
mod networks;
mod node;
mod postgres_bin;
mod power;
mod prober;
mod processes;
mod program;
pub mod proxies;
pub mod report;
mod reversible;
mod sandbox;
mod service;
mod session;
mod shared_memory;
mod status;
mod styles;
mod summary;
pub mod takeover;
mod takeover_page;
mod template;
mod user;
pub mod vip;
mod wait;
pub mod watcher;
mod web;

pub use audience::{Audience, Screen};
pub use builder::{Auth, Builder, grants};
pub use client::{Client, read_back};
pub use client_shared::ClientOptions;
pub use cluster::{Cluster, ReplayOutcome};
pub use control_group::{ControlGroup, Limit};
pub(crate) use daemon::LogFollower;
pub use daemon::LogMark;
pub use error::{DemoError, Result};
pub use host::check_hosts;
pub use interrupt::clean_up_on_interrupt;
pub use ledger::{Ack, AckKey, Ledger, Outage};
pub use locks::{PortBlock, take_slot};
pub use networks::{Filter, SHARED_PORT, filters_possible, networks_possible};
pub use node::{Node, StopMode};
pub use postgres_bin::PostgresBin;
pub use processes::Signal;
pub use reversible::Reversible;
pub use sandbox::{Sandbox, SandboxOptions};
pub use service::{Service, find_program};
pub use session::{Rows, Session};
pub use shared_memory::release_shared_memory;
pub use status::{MemberStatus, Status};
pub use user::RunAs;
pub use wait::Deadline;
