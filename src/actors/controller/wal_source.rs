//! What a standby can ask of a witness's WAL store (Q9) or of another member's `pg_wal` (E7). The daemon provides the calls.

use pgfo_events::{Lineage, Lsn, MemberId, Position};
use pgfo_postgres::WalLayout;
use serde::{Deserialize, Serialize};
use std::pin::Pin;
use std::rc::Rc;

/// The most WAL that a source returns for one read.
pub const PART_BYTES_MAX: u64 = 256 << 10;

type Reply<T> = Pin<Box<dyn Future<Output = Result<T, String>>>>;
type ReadWal = dyn Fn(MemberId, Lineage, Lsn, Lsn) -> Reply<Vec<u8>>;

/// The WAL that a member offers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredWal {
    pub layout: WalLayout,
    pub begin: Lsn,
    pub end: Position,
    /// Whether a part of this WAL is known to be damaged.
    #[serde(default)]
    pub is_damaged: bool,
}

/// The requests to the other members' daemons.
#[derive(Clone)]
pub struct WalFetcher {
    /// Returns the other members, the primary first.
    pub sources: Rc<dyn Fn() -> Vec<MemberId>>,
    pub describe: Rc<dyn Fn(MemberId) -> Reply<StoredWal>>,
    /// Returns the first part of the WAL between two positions.
    pub read: Rc<ReadWal>,
}
