//! A witness's WAL store (Q9). It receives WAL as the core orders, reports what it has, and serves it to a candidate. It never
//! chooses the server to receive from.

mod ancestry;
mod findings;
mod needs;
mod receive;
mod serve;
mod shared;

pub(crate) use findings::LoginChecks;
pub(crate) use receive::{StoreParts, StoreTask};
pub(crate) use serve::{fetcher, serve};
pub(crate) use shared::SharedFiles;
