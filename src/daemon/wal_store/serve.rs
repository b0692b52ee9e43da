//! The calls by which a candidate fetches WAL from a witness's store.

use super::shared::SharedFiles;
use crate::calls::Calls;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pgfo_actors::{StoredWal, WalFetcher};
use pgfo_api::call::Call;
use pgfo_api::upgrade::Upgraded;
use pgfo_events::{Lineage, Lsn};
use pgfo_system::control::ControlError;
use serde::{Deserialize, Serialize};
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// The most WAL in one reply. Heartbeats share the connection, and wait for at most one reply.
const PART_BYTES_MAX: u64 = 256 << 10;
/// The fastest regular level, which is faster than a gigabit network.
const COMPRESSION_LEVEL: i32 = 1;
/// After this time, the candidate starts another election, in which other members may respond.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct DescribeWal {}

impl Call for DescribeWal {
    const NAME: &'static str = "describe-wal";
    type Reply = StoredWal;
}

/// Asks for the next part of the WAL, provided that the store still ends on this lineage.
#[derive(Serialize, Deserialize)]
struct ReadWal {
    lineage: Lineage,
    from: Lsn,
    until: Lsn,
}

impl Call for ReadWal {
    const NAME: &'static str = "read-wal";
    /// The WAL, compressed with zstd, in Base64.
    type Reply = String;
}

/// Registers the handlers of the calls.
pub(crate) fn serve(calls: &Calls, files: &SharedFiles) {
    let unavailable = |why: io::Error| ControlError::new("no-wal", why.to_string(), "see `pgfo status`");
    let upgraded = Rc::clone(&files.upgraded);
    calls.serve(move |_, upgrade: Upgraded| {
        upgraded.set(Some(upgrade));
        std::future::ready(Ok(()))
    });
    let shared = files.clone();
    calls.serve(move |_, DescribeWal {}| {
        let files = shared.clone();
        let describe = |files: &mut pgfo_postgres::WalFiles| {
            let stored = files.layout().cloned().zip(files.range());
            let (layout, (begin, end)) = stored.ok_or_else(|| io::Error::other("the store is empty"))?;
            Ok(StoredWal { layout, begin, end })
        };
        async move { files.with(describe).await.map_err(unavailable) }
    });
    let shared = files.clone();
    calls.serve(move |_, ReadWal { lineage, from, until }| {
        let files = shared.clone();
        let read = move |files: &mut pgfo_postgres::WalFiles| {
            if files.range().is_none_or(|(_, end)| end.lineage != lineage) {
                return Err(io::Error::other("the store has switched to another timeline"));
            }
            let bytes = files.read(from, until.bytes_since(from).min(PART_BYTES_MAX))?;
            Ok(STANDARD.encode(zstd::bulk::compress(&bytes, COMPRESSION_LEVEL)?))
        };
        async move { files.with(read).await.map_err(unavailable) }
    });
}

/// Returns the means by which the controller makes these calls.
pub(crate) fn fetcher(calls: &Calls) -> WalFetcher {
    let (describing, reading) = (calls.clone(), calls.clone());
    WalFetcher {
        describe: Rc::new(move |witness| {
            let calls = describing.clone();
            Box::pin(async move {
                calls.ask(witness, &DescribeWal {}, REPLY_TIMEOUT).await.map_err(|why| why.to_string())
            })
        }),
        read: Rc::new(move |witness, lineage, from, until| {
            let calls = reading.clone();
            Box::pin(async move {
                let reply = calls.ask(witness, &ReadWal { lineage, from, until }, REPLY_TIMEOUT).await;
                let packed =
                    STANDARD.decode(reply.map_err(|why| why.to_string())?).map_err(|why| why.to_string())?;
                zstd::bulk::decompress(&packed, PART_BYTES_MAX as usize).map_err(|why| why.to_string())
            })
        }),
    }
}
