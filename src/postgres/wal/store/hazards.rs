//! R7: finds the records that make a replay wrong on data that already has later changes, as after a rewind or a base backup.
//!
//! `dbase_redo` replays a copy of a database's files by deleting the destination, and copying the source's current files. It relies on
//! the checkpoint that follows each copy, so a recovery that begins before the copy is correct only if the source has not changed since.

use crate::format::wal::{CHECKPOINTS, RECORD_HEADER_BYTES, number};
use pgfo_events::Lsn;
use std::collections::BTreeMap;

/// The beginning of a record that has every field which is read here.
pub(super) const HEAD_BYTES: usize = RECORD_HEADER_BYTES as usize + 20;

/// `xl_rmid` of the records about whole databases, whose data begins with the database's OID.
const RM_DBASE_ID: u8 = 4;
/// `xl_info` and `xl_rmid` of `XLOG_DBASE_CREATE_FILE_COPY`, or of `XLOG_DBASE_CREATE` in PostgreSQL 14.
const DATABASE_COPY: [u8; 2] = [0x00, RM_DBASE_ID];
/// The same fields of `XLOG_FPW_CHANGE`.
const FULL_PAGE_WRITES_CHANGE: [u8; 2] = [0x80, 0];
/// The offset of `fullPageWrites` in `CheckPoint`.
const FULL_PAGE_WRITES_AT: usize = 16;
/// `XLR_MAX_BLOCK_ID`.
const BLOCK_ID_MAX: u8 = 32;
/// `BKPBLOCK_HAS_IMAGE`.
const HAS_IMAGE: u8 = 0x10;

/// What a range of WAL contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hazards {
    /// Where the last record begins that copies a database.
    pub(crate) last_copy: Option<Lsn>,
    /// Where a copy begins whose source is changed or removed afterwards.
    pub(crate) unrepeatable_copy: Option<Lsn>,
    /// Where the first copy of each source database begins.
    pub(crate) templates: BTreeMap<u64, Lsn>,
    /// Whether a part was written with `full_page_writes = off`.
    pub(crate) lacks_page_images: bool,
}

impl Hazards {
    /// Takes the next record. `kind` has its `xl_info` and `xl_rmid`.
    pub(super) fn see(&mut self, begins: Lsn, kind: [u8; 2], head: &[u8; HEAD_BYTES]) {
        let body = &head[RECORD_HEADER_BYTES as usize..];
        // A record without blocks has only `XLogRecordDataHeaderShort` before its data.
        let (data, oid_at) = (&body[2..], |bytes: &[u8], at: usize| number(&bytes[at..at + 4]));
        if kind == DATABASE_COPY {
            self.last_copy = Some(begins);
            self.templates.entry(oid_at(data, 8)).or_insert(begins);
        }
        self.lacks_page_images |= CHECKPOINTS.contains(&kind) && data[FULL_PAGE_WRITES_AT] == 0
            || kind == FULL_PAGE_WRITES_CHANGE && data[0] == 0;
        if self.templates.is_empty() {
            return;
        }
        // All blocks of a record are in one database. The header of a compressed image has two more bytes, and its flag depends on
        // the version, so both offsets count. A move to another tablespace has its own source as its destination.
        let (bytes, offsets): (_, &[usize]) = match body {
            _ if kind[1] == RM_DBASE_ID => (data, &[0]),
            [..=BLOCK_ID_MAX, flags, ..] if flags & HAS_IMAGE != 0 => (body, &[13, 15]),
            [..=BLOCK_ID_MAX, ..] => (body, &[8]),
            _ => return,
        };
        let changed = offsets.iter().find_map(|at| self.templates.get(&oid_at(bytes, *at)));
        self.unrepeatable_copy = self.unrepeatable_copy.or(changed.copied());
    }
}
