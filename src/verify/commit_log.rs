//! Reads `pg_xact`, which has two status bits for each transaction. Only a commit counts, because a transaction that a crash has ended
//! keeps the status "in progress". The files lack the commits since the last checkpoint.

use crate::files::{DataFiles, FileId, Kind, PAGE_BYTES, PageBytes};
use crate::server::ServerState;
use pgfo_system::os::if_there;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

const XIDS_PER_PAGE: u32 = 4 * PAGE_BYTES as u32;
pub(crate) const PAGES_PER_SEGMENT: u32 = 32;
const COMMITTED: u8 = 1;
/// The bootstrap and the frozen transaction ID precede this one, and count as committed.
const FIRST_NORMAL_XID: u32 = 3;
const CACHED_PAGES_MAX: usize = 512;

/// Transaction IDs from `from` up to but excluding `until`, with wraparound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct XidRange {
    pub(crate) from: u32,
    pub(crate) until: u32,
}

impl XidRange {
    /// Returns the transactions whose outcome the files of both members have.
    pub(crate) fn settled_on_both(standby: &ServerState, primary: &ServerState) -> Self {
        let settled =
            standby.settled_xid.zip(primary.settled_xid).map(|(a, b)| if precedes(a, b) { a } else { b });
        Self { from: primary.oldest_xid, until: settled.unwrap_or(primary.oldest_xid) }
    }

    const fn contains(self, xid: u32) -> bool {
        !precedes(xid, self.from) && precedes(xid, self.until) && precedes(self.from, self.until)
    }
}

pub(crate) const fn precedes(xid: u32, other: u32) -> bool {
    xid.wrapping_sub(other).cast_signed() < 0
}

pub(crate) struct CommitLog<'f> {
    files: &'f DataFiles,
    cached: HashMap<u32, Box<PageBytes>>,
}

impl<'f> CommitLog<'f> {
    pub(crate) fn new(files: &'f DataFiles) -> Self {
        Self { files, cached: HashMap::new() }
    }

    /// Returns whether the files show a commit of this transaction.
    pub(crate) fn has_commit(&mut self, xid: u32) -> io::Result<bool> {
        if xid < FIRST_NORMAL_XID {
            return Ok(xid != 0);
        }
        Ok(is_committed(self.page(xid / XIDS_PER_PAGE)?, xid))
    }

    /// Returns the digest of the commits on one page that lie in `range`.
    pub(crate) fn digest(&mut self, file: FileId, page: u32, range: XidRange) -> io::Result<u32> {
        let number = file.segment.wrapping_mul(PAGES_PER_SEGMENT).wrapping_add(page);
        let (first, statuses) = (number.wrapping_mul(XIDS_PER_PAGE), self.page(number)?);
        let xids = first..=first + (XIDS_PER_PAGE - 1);
        let commits: Vec<u8> =
            xids.map(|xid| u8::from(range.contains(xid) && is_committed(statuses, xid))).collect();
        Ok(crc32fast::hash(&commits))
    }

    /// A page that the files lack has no commit.
    fn page(&mut self, number: u32) -> io::Result<&PageBytes> {
        if self.cached.len() > CACHED_PAGES_MAX {
            self.cached.clear();
        }
        Ok(match self.cached.entry(number) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let (segment, page) = (number / PAGES_PER_SEGMENT, number % PAGES_PER_SEGMENT);
                let file = FileId { tablespace: 0, database: 0, kind: Kind::CommitLog, filenode: 0, segment };
                let mut bytes = Box::new([0; PAGE_BYTES as usize]);
                if let Some(file) = if_there(File::open(self.files.path(file)))? {
                    file.read_at(&mut *bytes, u64::from(page) * PAGE_BYTES)?;
                }
                entry.insert(bytes)
            }
        })
    }
}

const fn is_committed(page: &PageBytes, xid: u32) -> bool {
    page[(xid % XIDS_PER_PAGE / 4) as usize] >> (xid % 4 * 2) & 3 == COMMITTED
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_transactions_may_wrap_around_or_be_empty() {
        let wrapping = XidRange { from: u32::MAX - 1, until: 10 };
        assert_eq!(
            [u32::MAX - 2, u32::MAX, 9, 10].map(|xid| wrapping.contains(xid)),
            [false, true, true, false]
        );
        assert!([3, 50, (1 << 31) + 50].iter().all(|xid| !XidRange { from: 90, until: 10 }.contains(*xid)));
    }
}
