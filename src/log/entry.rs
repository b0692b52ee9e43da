//! The value under one key of the store: a batch as it was appended, or a packed block. This module must never trust a length
//! that it reads, so every length has a limit.
//!
//! A hot value is kind 1, followed by the frames. A packed value is kind 2 or 3, the raw length `u32`, the record count `u32`,
//! the preceding hash, the hash of the last record, and the frames. Kind 2 compresses the frames with zstd, and kind 3 stores
//! them as [`super::columns`]. The frames, and therefore the chain, are the same bytes in all kinds.

use super::codec::{FRAME_EXTRA_BYTES, RECORD_BYTES_MAX, split_frame};
use super::columns;
use super::hash::Hash;
use pgfo_events::Incarnation;
use pgfo_replay::Seq;
use std::io;

/// The maximum size of a batch's frames, in bytes: twice the largest record, or hundreds of typical records.
pub const BATCH_BYTES_MAX: usize = 2 * (RECORD_BYTES_MAX + FRAME_EXTRA_BYTES);
/// The maximum size of a block's frames, in bytes. Decompression never allocates more.
pub(crate) const BLOCK_RAW_BYTES_MAX: usize = 256 * 1024;
/// The same limit for a columnar block, whose frames are twenty times as large as the block.
pub(crate) const COLUMNS_RAW_BYTES_MAX: usize = 1024 * 1024;
/// A larger value is compressed immediately. sled writes a whole leaf of up to 20 values as one item, and an item above 128 KiB
/// goes to a separate file that sled never syncs.
pub(crate) const INLINE_BYTES_MAX: usize = 6 * 1024;
/// zstd's default level. Blocks this small gain little from a higher level.
const COMPRESSION_LEVEL: i32 = 3;
const KIND_HOT: u8 = 1;
const KIND_PACKED: u8 = 2;
const KIND_COLUMNS: u8 = 3;
const PACKED_HEAD_BYTES: usize = 1 + 4 + 4 + 2 * Hash::BYTES;
const HEADER_MAGIC: &[u8; 8] = b"pgfolog1";
const HEADER_BYTES: usize = 8 + 8 + 8 + Hash::BYTES;

/// A value of the store, split but not verified.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Entry<'a> {
    Hot(&'a [u8]),
    /// A compressed run of frames.
    Packed(Packed<'a>),
}

/// The parts of a packed block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packed<'a> {
    raw_bytes: usize,
    pub(crate) count: u32,
    /// The hash of the record before the block's first record.
    pub(crate) before: Hash,
    /// Hash of the last record.
    pub(crate) last: Hash,
    /// Whether the body is columnar, in which case the hashes are computed and not stored.
    pub(crate) columns: bool,
    body: &'a [u8],
}

/// Returns the value for a batch's frames.
pub(crate) fn hot(frames: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(1 + frames.len());
    value.push(KIND_HOT);
    value.extend_from_slice(frames);
    value
}

/// Returns the packed value for `frames`, which are `count` records that follow the hash `before`.
pub(crate) fn pack(frames: &[u8], count: u32, before: Hash) -> io::Result<Vec<u8>> {
    assert!(frames.len() <= BLOCK_RAW_BYTES_MAX, "a block's size is checked before it is packed");
    let compressed = zstd::bulk::compress(frames, COMPRESSION_LEVEL)?;
    Ok(packed(KIND_PACKED, frames, count, before, &compressed))
}

/// Like `pack`, but returns a columnar block whose first record is `first`. Returns `None` if the frames cannot be split into
/// columns or would not round-trip.
pub(crate) fn pack_columns(frames: &[u8], first: Seq, count: u32, before: Hash) -> Option<Vec<u8>> {
    if frames.len() > COLUMNS_RAW_BYTES_MAX {
        return None;
    }
    let body = columns::compress(frames, first)?;
    let mut again = Vec::new();
    columns::expand(&body, count, before, frames.len(), &mut again).ok()?;
    (again == frames).then(|| packed(KIND_COLUMNS, frames, count, before, &body))
}

fn packed(kind: u8, frames: &[u8], count: u32, before: Hash, body: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(PACKED_HEAD_BYTES + body.len());
    value.push(kind);
    value.extend_from_slice(&u32::try_from(frames.len()).unwrap_or(u32::MAX).to_le_bytes());
    value.extend_from_slice(&count.to_le_bytes());
    value.extend_from_slice(&before.0);
    value.extend_from_slice(&last_hash(frames).unwrap_or(before).0);
    value.extend_from_slice(body);
    value
}

fn last_hash(frames: &[u8]) -> Option<Hash> {
    frames.last_chunk::<{ Hash::BYTES }>().map(|hash| Hash(*hash))
}

impl<'a> Entry<'a> {
    /// Splits a stored value.
    pub(crate) fn parse(value: &'a [u8]) -> Result<Self, String> {
        match value.split_first() {
            Some((&KIND_HOT, frames)) if frames.len() <= BATCH_BYTES_MAX => Ok(Self::Hot(frames)),
            Some((&KIND_HOT, frames)) => Err(format!("a batch is too large ({} bytes)", frames.len())),
            Some((&KIND_PACKED, _)) => Packed::parse(value, BLOCK_RAW_BYTES_MAX).map(Self::Packed),
            Some((&KIND_COLUMNS, _)) => Packed::parse(value, COLUMNS_RAW_BYTES_MAX).map(Self::Packed),
            Some((kind, _)) => Err(format!("unknown entry kind {kind}")),
            None => Err("empty value".to_string()),
        }
    }

    /// Returns the stored hash of the entry's last record.
    pub(crate) fn last_hash(&self) -> Option<Hash> {
        match self {
            Self::Hot(frames) => last_hash(frames),
            Self::Packed(packed) => Some(packed.last),
        }
    }

    /// Returns the number of records that the entry declares. Only complete frames count.
    pub(crate) fn count(&self) -> u64 {
        match self {
            Self::Hot(frames) => count_frames(frames).unwrap_or_else(|whole| whole),
            Self::Packed(packed) => u64::from(packed.count),
        }
    }
}

/// Returns the number of frames. If the bytes end inside a frame, the number of complete frames is returned as the error.
pub(crate) fn count_frames(mut frames: &[u8]) -> Result<u64, u64> {
    let mut count = 0;
    while !frames.is_empty() {
        let (_, length) = split_frame(frames).map_err(|_| count)?;
        frames = &frames[length..];
        count += 1;
    }
    Ok(count)
}

impl<'a> Packed<'a> {
    fn parse(value: &'a [u8], raw_bytes_max: usize) -> Result<Self, String> {
        let (head, body) = value
            .split_first_chunk::<PACKED_HEAD_BYTES>()
            .ok_or("a packed block is truncated inside its header")?;
        let number = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let hash = |at: usize| {
            let mut bytes = [0; Hash::BYTES];
            bytes.copy_from_slice(&head[at..at + Hash::BYTES]);
            Hash(bytes)
        };
        let raw_bytes = number(1) as usize;
        if raw_bytes > raw_bytes_max {
            return Err(format!("a packed block declares an invalid size of {raw_bytes} bytes"));
        }
        let count = number(5);
        let columns = head[0] == KIND_COLUMNS;
        Ok(Self { raw_bytes, count, before: hash(9), last: hash(9 + Hash::BYTES), columns, body })
    }

    /// Unpacks the frames into `raw`, which grows at most to the limit for this kind of block, plus one record for a columnar
    /// block. For a columnar block, this also verifies that the frames follow from the preceding hash.
    pub(crate) fn unpack(
        &self,
        unpacker: &mut zstd::bulk::Decompressor<'static>,
        raw: &mut Vec<u8>,
    ) -> Result<(), String> {
        if self.columns {
            let last = columns::expand(self.body, self.count, self.before, self.raw_bytes, raw)?;
            return if last == self.last {
                Ok(())
            } else {
                Err("the records do not match the block's last hash; the block was altered".to_string())
            };
        }
        raw.clear();
        raw.reserve(self.raw_bytes);
        let bytes = unpacker.decompress_to_buffer(self.body, raw).map_err(|error| error.to_string())?;
        if bytes != self.raw_bytes {
            return Err(format!("unpacked {bytes} bytes, expected {}", self.raw_bytes));
        }
        Ok(())
    }
}

/// The start of the chain, stored under key 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// The incarnation that the log began with.
    pub(crate) origin: Incarnation,
    /// The first record that is retained. It is 1 until old records are removed.
    pub(crate) first: Seq,
    pub(crate) before: Hash,
}

impl Header {
    /// Returns the header of a log that begins as `origin`.
    pub(crate) fn begin(origin: Incarnation) -> Self {
        Self { origin, first: Seq(1), before: Hash::genesis(origin) }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut value = HEADER_MAGIC.to_vec();
        value.extend_from_slice(&self.origin.0.to_le_bytes());
        value.extend_from_slice(&self.first.0.to_le_bytes());
        value.extend_from_slice(&self.before.0);
        value
    }

    /// Splits and checks a stored header.
    pub(crate) fn parse(value: &[u8]) -> Result<Self, String> {
        if value.len() != HEADER_BYTES || !value.starts_with(HEADER_MAGIC) {
            return Err("the data is not an event log header".to_string());
        }
        let number = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&value[at..at + 8]);
            u64::from_le_bytes(bytes)
        };
        let mut before = [0; Hash::BYTES];
        before.copy_from_slice(&value[24..]);
        let header = Self { origin: Incarnation(number(8)), first: Seq(number(16)), before: Hash(before) };
        if header.first.0 == 0 || (header.first == Seq(1) && header != Self::begin(header.origin)) {
            return Err("the start of the log does not match its incarnation".to_string());
        }
        Ok(header)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hostile_block_is_bounded() {
        let mut bomb = pack(&vec![0; BLOCK_RAW_BYTES_MAX], 1, Hash([0; 16])).unwrap();
        let mut unpacker = zstd::bulk::Decompressor::new().unwrap();
        let mut raw = Vec::new();
        // The block declares less than it holds. It is refused without allocating more than the declared size.
        bomb[1..5].copy_from_slice(&100_u32.to_le_bytes());
        let Ok(Entry::Packed(packed)) = Entry::parse(&bomb) else { panic!("packed") };
        assert!(packed.unpack(&mut unpacker, &mut raw).is_err());
        assert!(raw.capacity() < 4096, "{}", raw.capacity());
        // The block declares more than the limit.
        bomb[1..5].copy_from_slice(&u32::MAX.to_le_bytes());
        assert!(Entry::parse(&bomb).is_err());
        assert!(Entry::parse(&[]).is_err());
        assert!(Entry::parse(&[9]).is_err());
    }

    #[test]
    fn any_change_of_the_header_is_found() {
        let value = Header::begin(Incarnation(77)).encode();
        assert_eq!(Header::parse(&value), Ok(Header::begin(Incarnation(77))));
        for at in 0..value.len() {
            let mut flipped = value.clone();
            flipped[at] ^= 1;
            // A changed first record number is not detected here, but later, because the first key does not match it.
            let first = (16..24).contains(&at);
            assert!(first || Header::parse(&flipped).is_err(), "byte {at}");
        }
    }
}
