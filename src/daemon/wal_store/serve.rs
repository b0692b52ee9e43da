//! The calls by which a standby fetches WAL from a witness's store, or from a data member's `pg_wal`.

use super::own_wal::OwnWal;
use super::shared::SharedFiles;
use crate::calls::permission::not_from_witness;
use crate::calls::{Calls, LastFrame};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pgfo_actors::{PART_BYTES_MAX, StoredWal, WalFetcher};
use pgfo_api::call::{Access, Call};
use pgfo_api::upgrade::Upgraded;
use pgfo_core::MemberView;
use pgfo_events::{Lineage, Lsn};
use pgfo_system::blocking::blocking;
use pgfo_system::control::ControlError;
use serde::{Deserialize, Serialize};
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::watch;

/// The fastest regular level, which is faster than a gigabit network.
const COMPRESSION_LEVEL: i32 = 1;
/// If the source sends nothing for this long, the candidate starts another election, in which other members may respond.
const SILENCE_MAX: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct DescribeWal {}

impl Call for DescribeWal {
    const NAME: &'static str = "describe-wal";
    const ACCESS: Access = Access::Open;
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
    const ACCESS: Access = Access::DataMembers;
    /// The WAL, compressed with zstd, in Base64.
    type Reply = String;
}

fn unavailable(why: impl std::fmt::Display) -> ControlError {
    ControlError::new("no-wal", why.to_string(), "see `pgfo status`")
}

fn pack(bytes: &[u8]) -> io::Result<String> {
    Ok(STANDARD.encode(zstd::bulk::compress(bytes, COMPRESSION_LEVEL)?))
}

/// Registers the handlers of a data member.
pub(crate) fn serve_own(calls: &Calls, wal: &Rc<OwnWal>) {
    let (own, callers) = (Rc::clone(wal), calls.clone());
    calls.serve(move |caller, DescribeWal {}| {
        let (own, is_witness) = (Rc::clone(&own), callers.is_other_witness(caller));
        async move { if is_witness { Err(not_from_witness()) } else { own.describe().await.map_err(unavailable) } }
    });
    let own = Rc::clone(wal);
    // K5: no witness is admitted to this call.
    calls.serve(move |_, ReadWal { lineage, from, until }| {
        let wal = own.described(lineage);
        let read = move || pack(&wal?.read(from, until.bytes_since(from).min(PART_BYTES_MAX))?);
        async move { blocking(read).await.map_err(unavailable) }
    });
}

/// Registers the handlers of a witness.
pub(crate) fn serve(calls: &Calls, files: &SharedFiles) {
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
            Ok(StoredWal { layout, begin, end, is_damaged: false })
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
            pack(&files.read(from, until.bytes_since(from).min(PART_BYTES_MAX))?)
        };
        async move { files.with(read).await.map_err(unavailable) }
    });
}

/// Returns the means by which the controller makes these calls.
pub(crate) fn fetcher(calls: &Calls, view: watch::Receiver<MemberView>) -> WalFetcher {
    let (describing, reading, last_frame) = (calls.clone(), calls.clone(), LastFrame::default());
    WalFetcher {
        sources: Rc::new(move || {
            let view = view.borrow();
            let mut members: Vec<_> =
                view.settings.others().filter(|member| !view.has_left(*member)).collect();
            members.sort_by_key(|member| Some(*member) != view.primary());
            members
        }),
        describe: Rc::new(move |source| {
            let calls = describing.clone();
            Box::pin(async move {
                let reply = calls
                    .ask_while_receiving(source, &DescribeWal {}, SILENCE_MAX, &LastFrame::default())
                    .await;
                reply.map_err(|why| why.to_string())
            })
        }),
        read: Rc::new(move |source, lineage, from, until| {
            let (calls, last_frame) = (reading.clone(), Rc::clone(&last_frame));
            Box::pin(async move {
                let reply = calls
                    .ask_while_receiving(source, &ReadWal { lineage, from, until }, SILENCE_MAX, &last_frame)
                    .await;
                let packed =
                    STANDARD.decode(reply.map_err(|why| why.to_string())?).map_err(|why| why.to_string())?;
                zstd::bulk::decompress(&packed, PART_BYTES_MAX as usize).map_err(|why| why.to_string())
            })
        }),
    }
}
