//! What a candidate can ask of a witness's WAL store (Q9). The daemon provides the calls.

use pgfo_events::{Lineage, Lsn, MemberId, Position};
use pgfo_postgres::WalLayout;
use serde::{Deserialize, Serialize};
use std::pin::Pin;
use std::rc::Rc;

type Reply<T> = Pin<Box<dyn Future<Output = Result<T, String>>>>;
type ReadWal = dyn Fn(MemberId, Lineage, Lsn, Lsn) -> Reply<Vec<u8>>;

/// The contents of a WAL store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredWal {
    pub layout: WalLayout,
    pub begin: Lsn,
    pub end: Position,
}

/// The requests to a witness's daemon.
#[derive(Clone)]
pub struct WalFetcher {
    pub describe: Rc<dyn Fn(MemberId) -> Reply<StoredWal>>,
    /// Returns the first part of the WAL between two positions.
    pub read: Rc<ReadWal>,
}
