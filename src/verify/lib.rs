//! Compares the files of a running standby with those of its running primary. Each daemon reads only its own host's files
//! ([`Instance`]), and the standby's daemon compares the digests ([`Comparison`]). This crate changes no data and decides nothing
//! about failover. With the same list of files, it also keeps a successor's cache warm ([`Warming`]).

mod cache;
mod catalog;
mod checksum;
mod commit_log;
mod comparison;
mod difference;
mod digests;
mod files;
mod instance;
mod page;
mod pass;
mod reader;
mod server;

pub use cache::{HotBlockSource, Warming};
pub use comparison::{Comparison, Examined, Primary};
pub use difference::{DIFFERENCES_MAX, Difference, Problem, merge};
pub use files::{Extent, PAGE_BYTES};
pub use instance::{Encoded, Instance, Origin, Shared};
pub use pass::{Pass, Scope};
pub use reader::Reading;
pub use server::{Impossible, ServerState};
