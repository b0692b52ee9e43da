//! Reduces a page to a digest that is the same on all members which have replayed the same WAL.
//!
//! The parts that may differ are those that PostgreSQL masks for `wal_consistency_checking`: see `access/common/bufmask.c`, `heap_mask`,
//! `btree_mask`, `hash_mask`, `gin_mask`, `gist_mask`, `spg_mask` and `brin_mask`. That setting checks a page only when a record changes
//! it, so it needs no masks for the pages that a primary changes without WAL. Those are marked "not logged" below.

use crate::checksum::checksum;
use crate::files::{PAGE_BYTES, PageBytes};
use serde::{Deserialize, Serialize};

// The fields of `PageHeaderData`.
const CHECKSUM: usize = 8;
const FLAGS: usize = 10;
const LOWER: usize = 12;
const UPPER: usize = 14;
const SPECIAL: usize = 16;
const PRUNE_XID: usize = 20;
const HEADER_BYTES: usize = 24;
const END: usize = PAGE_BYTES as usize;
/// All valid flags of the header are hints.
const VALID_FLAGS: u16 = 0x7;
const ALL_VISIBLE: u16 = 0x4;

/// `lp_flags` of a line pointer, and its value `LP_NORMAL`.
const ITEM_STATE: u32 = 3 << 15;
const ITEM_NORMAL: u32 = 1 << 15;

// The fields of `HeapTupleHeaderData`, and the bits of `t_infomask`.
const XMAX: usize = 4;
const COMMAND_ID: usize = 8;
const CTID: usize = 12;
const INFOMASK: usize = 20;
const TUPLE_HEADER_BYTES: usize = 23;
const SPECULATIVE: u16 = 0xFFFE;
const COMBO_CID: u16 = 0x20;
const KEY_SHARE_LOCK: u16 = 0x10;
const EXCLUSIVE_LOCK: u16 = 0x40;
const LOCK_ONLY: u16 = 0x80;
const XMIN_COMMITTED: u16 = 0x100;
const XMIN_INVALID: u16 = 0x200;
const FROZEN: u16 = XMIN_COMMITTED | XMIN_INVALID;
const XMAX_COMMITTED: u16 = 0x400;
const XMAX_INVALID: u16 = 0x800;
const XMAX_IS_MULTI: u16 = 0x1000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    /// The file does not exist. For a relation, this applies only to the first page.
    NoFile,
    /// The file ends before this page.
    #[default]
    Absent,
    /// The page holds nothing. Not logged: a primary extends files ahead of need, and initializes pages that it may not use.
    Empty,
    Digest(u32),
}

/// What one member can see to be wrong with its own page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Flaw {
    Unreadable,
    Header,
    Checksum,
    HintBit,
    Visibility,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageDigest {
    pub(crate) content: Content,
    pub(crate) lsn: u64,
    pub(crate) flaw: Option<Flaw>,
}

/// What a hint bit says about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hint {
    pub(crate) xid: u32,
    pub(crate) is_committed: bool,
}

/// The page's own statements about its rows, which the digest leaves out.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    pub(crate) of_rows: Vec<Hint>,
    /// Whether this is a page of a table that is not marked as visible to all transactions.
    pub(crate) may_hide_rows: bool,
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_ne_bytes([bytes[at], bytes[at + 1]])
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_ne_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn clear(bytes: &mut [u8], at: usize, bits: u16) {
    let kept = u16_at(bytes, at) & !bits;
    bytes[at..at + 2].copy_from_slice(&kept.to_ne_bytes());
}

pub(crate) fn lsn(page: &PageBytes) -> u64 {
    u64::from(u32_at(page, 0)) << 32 | u64::from(u32_at(page, 4))
}

/// Returns whether a page of the visibility map marks the table's page with this index as visible to all transactions.
pub(crate) const fn is_all_visible(map: &PageBytes, index: u32) -> bool {
    map[HEADER_BYTES + index as usize / 4] >> (index % 4 * 2) & 1 == 1
}

/// Masks the page in place, and returns its digest.
pub(crate) fn digest(page: &mut PageBytes, block: u32, has_checksums: bool, hints: &mut Hints) -> PageDigest {
    hints.of_rows.clear();
    hints.may_hide_rows = false;
    let (lsn, stored, flags) = (lsn(page), u16_at(page, CHECKSUM), u16_at(page, FLAGS));
    let [lower, upper, special] = [LOWER, UPPER, SPECIAL].map(|at| usize::from(u16_at(page, at)));
    if upper == 0 && *page == [0; END] {
        return PageDigest { content: Content::Empty, lsn, flaw: None };
    }
    clear(page, CHECKSUM, u16::MAX);
    let is_valid = flags & !VALID_FLAGS == 0
        && [HEADER_BYTES, lower, upper, special, END].is_sorted()
        && special.is_multiple_of(8);
    let flaw = match is_valid {
        true => (has_checksums && checksum(page, block) != stored).then_some(Flaw::Checksum),
        false => Some(Flaw::Header),
    };
    if flaw.is_some() {
        return PageDigest { content: Content::Digest(crc32fast::hash(page)), lsn, flaw };
    }
    let masked = if special == END {
        mask_table(page, lower, block, hints)
    } else {
        mask_other(page, lower, special, block)
    };
    let content = match masked {
        Compared::Nothing => Content::Empty,
        _ if lsn == 0 && lower == HEADER_BYTES => Content::Empty,
        Compared::Existence => Content::Digest(0),
        Compared::Lsn => Content::Digest(crc32fast::hash(&lsn.to_ne_bytes())),
        Compared::Whole | Compared::WithoutHole => {
            hints.may_hide_rows = special == END && flags & ALL_VISIBLE == 0;
            page[PRUNE_XID..HEADER_BYTES].fill(0);
            let mut hasher = crc32fast::Hasher::new();
            hasher.update(&page[LOWER..lower]);
            hasher.update(&page[if masked == Compared::Whole { lower } else { upper }..]);
            Content::Digest(hasher.finalize())
        }
    };
    PageDigest { content, lsn, flaw }
}

/// The part of a masked page that has to be equal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Compared {
    Nothing,
    Existence,
    Lsn,
    /// Everything but the free space between `pd_lower` and `pd_upper`.
    WithoutHole,
    Whole,
}

fn mask_table(page: &mut PageBytes, lower: usize, block: u32, hints: &mut Hints) -> Compared {
    let mut compared = Compared::Nothing;
    // Neighboring rows mostly belong to the same transactions.
    let mut previous = None;
    for index in 0..(lower - HEADER_BYTES) / 4 {
        let item = u32_at(page, HEADER_BYTES + 4 * index);
        if item != 0 {
            compared = Compared::WithoutHole;
        }
        let (offset, length) = ((item & 0x7FFF) as usize, (item >> 17) as usize);
        let is_row = item & ITEM_STATE == ITEM_NORMAL && length >= TUPLE_HEADER_BYTES;
        let Some(row) = page.get_mut(offset..offset + length.next_multiple_of(8)).filter(|_| is_row) else {
            continue;
        };
        let (xmin, xmax, infomask) = (u32_at(row, 0), u32_at(row, XMAX), u16_at(row, INFOMASK));
        if previous.replace((xmin, xmax, infomask)) != Some((xmin, xmax, infomask)) {
            note_hints(xmin, xmax, infomask, &mut hints.of_rows);
        }
        // Both hint bits of xmin together mean that the row is frozen, which is logged.
        let of_xmin = if infomask & FROZEN == FROZEN { 0 } else { FROZEN };
        let masked = of_xmin | XMAX_COMMITTED | XMAX_INVALID | COMBO_CID | KEY_SHARE_LOCK | EXCLUSIVE_LOCK;
        let kept = infomask & !masked | if only_locks(infomask) { LOCK_ONLY } else { 0 };
        row[INFOMASK..INFOMASK + 2].copy_from_slice(&kept.to_ne_bytes());
        row[COMMAND_ID..CTID].fill(0);
        // Replay lets a speculative insertion point at itself.
        if u16_at(row, CTID + 4) == SPECULATIVE {
            let own = [(block >> 16) as u16, block as u16, index as u16 + 1].map(u16::to_ne_bytes);
            row[CTID..CTID + 6].copy_from_slice(own.as_flattened());
        }
        if let Some(last) = row.last_chunk_mut() {
            let padding_bits = 8 * (length.next_multiple_of(8) - length);
            *last = (u64::from_le_bytes(*last) & u64::MAX >> padding_bits).to_le_bytes();
        }
    }
    compared
}

/// `HEAP_XMAX_IS_LOCKED_ONLY`.
const fn only_locks(infomask: u16) -> bool {
    infomask & LOCK_ONLY != 0
        || infomask & (XMAX_IS_MULTI | KEY_SHARE_LOCK | EXCLUSIVE_LOCK) == EXCLUSIVE_LOCK
}

fn note_hints(xmin: u32, xmax: u32, infomask: u16, hints: &mut Vec<Hint>) {
    // The outcome of a transaction that only locked the row does not matter, and a multixact has no entry in the commit log.
    let has_deleter = !only_locks(infomask) && infomask & XMAX_IS_MULTI == 0;
    let bits = [
        (infomask & FROZEN == XMIN_COMMITTED, xmin, true),
        (infomask & FROZEN == XMIN_INVALID, xmin, false),
        (has_deleter && infomask & XMAX_COMMITTED != 0, xmax, true),
        (has_deleter && infomask & XMAX_INVALID != 0 && xmax != 0, xmax, false),
    ];
    hints.extend(
        bits.into_iter().filter(|bit| bit.0).map(|(_, xid, is_committed)| Hint { xid, is_committed }),
    );
}

/// Masks the page of an index or a sequence. The size and the last word of the special space identify its access method.
fn mask_other(page: &mut PageBytes, lower: usize, special: usize, block: u32) -> Compared {
    const LAST: usize = END - 2;
    const INDEX_FLAGS: usize = END - 4;
    const SEQUENCE_MAGIC: u32 = 0x1717;
    let (flags, has_items) = (u16_at(page, INDEX_FLAGS), lower > HEADER_BYTES);
    // Not logged: an index may initialize a deleted page for reuse, and then fail to use it. Such pages therefore count as empty.
    let (is_deleted, is_leaf) = match (END - special, u16_at(page, LAST)) {
        // Not logged: a sequence logs its values ahead of their use.
        (8, _) if block == 0 && u32_at(page, special) == SEQUENCE_MAGIC => return Compared::Lsn,
        // B-tree: the vacuum cycle, BTP_SPLIT_END and BTP_HAS_GARBAGE are hints.
        (16, ..=0xFF7F) => {
            clear(page, LAST, u16::MAX);
            clear(page, INDEX_FLAGS, 0x20 | 0x40);
            (flags & 0x4 != 0, flags & 0x1 != 0)
        }
        // Hash: LH_PAGE_HAS_DEAD_TUPLES is a hint.
        (16, 0xFF80) => {
            clear(page, INDEX_FLAGS, 0x80);
            (flags & 0xF == 0, flags & 0x3 != 0)
        }
        // GiST: the NSN, F_FOLLOW_RIGHT and F_HAS_GARBAGE may differ.
        (16, 0xFF81) => {
            page[special..special + 8].fill(0);
            clear(page, INDEX_FLAGS, 0x8 | 0x10);
            (flags & 0x2 != 0, flags & 0x1 != 0)
        }
        // SP-GiST. Not logged: the metapage caches the pages that were last used.
        (8, 0xFF82) if block == 0 => return Compared::Existence,
        (8, 0xFF82) => (!has_items, false),
        // BRIN's range map. `CREATE DATABASE` logs all of it as a hole, so a standby's ranges merely count as unsummarized.
        (8, 0xF092) => return Compared::Lsn,
        // BRIN: BRIN_EVACUATE_PAGE is a hint, and only regular pages are certain to have a hole.
        (8, kind @ (0xF091 | 0xF093)) => {
            clear(page, INDEX_FLAGS, 0x1);
            if !has_items && kind != 0xF093 {
                return Compared::Whole;
            }
            (!has_items, false)
        }
        // GIN, whose flags are the last word. Earlier versions did not set `pd_lower`.
        (8, flags @ ..=0xFF) if flags & 0x4 == 0 && !has_items => return Compared::Whole,
        (8, flags @ ..=0xFF) => (flags & 0x4 != 0, false),
        // The generic WAL records of extensions reproduce everything but the hole.
        _ => (false, false),
    };
    if is_leaf {
        // A scan marks dead entries in their line pointers.
        for item in page[HEADER_BYTES..lower].as_chunks_mut().0 {
            *item = (u32::from_ne_bytes(*item) & !ITEM_STATE).to_ne_bytes();
        }
    }
    if is_deleted { Compared::Nothing } else { Compared::WithoutHole }
}
