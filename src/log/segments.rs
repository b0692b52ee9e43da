//! Looks for data beyond the apparent end of a store. sled treats damage as the end of its file, so only the bytes after that
//! point show whether there was more. This module must never write, and does not determine how much is missing.
//!
//! sled's file is a sequence of segments. Each has a header (CRC, number), followed by messages (CRC, kind, length, segment
//! number, page, body). A reused segment keeps the messages of its previous use after its newest message, and those carry the
//! older segment's number.

use super::store::FILE_NAME;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const SEGMENT_BYTES: usize = 512 * 1024;
/// CRC, number, newest flushed number.
const SEGMENT_HEADER_BYTES: usize = 20;
/// A remainder of a segment that is smaller than this holds no message.
const MESSAGE_HEADER_BYTES_MAX: usize = 32;
/// The mask that sled applies to the numbers in a segment's header.
const MASK: u64 = 0x7FFF_FFFF_FFFF_FFFF;
const KINDS: std::ops::RangeInclusive<u8> = 1..=11;
/// The kind of message that pads the rest of a finished segment.
const KIND_FILLED: u8 = 2;

/// Returns whether the store in the directory `path` has messages after an unreadable one. sled must not have opened the store
/// since the damage.
pub(crate) fn goes_on(path: &Path) -> io::Result<bool> {
    let mut file = match File::open(path.join(FILE_NAME)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    let mut segment = Vec::with_capacity(SEGMENT_BYTES);
    loop {
        segment.clear();
        if (&mut file).take(SEGMENT_BYTES as u64).read_to_end(&mut segment)? == 0 {
            return Ok(false);
        }
        if is_torn(&segment) {
            return Ok(true);
        }
    }
}

/// Returns whether a valid message follows an unreadable message or an unreadable header.
fn is_torn(segment: &[u8]) -> bool {
    let Some(header) = segment.get(..SEGMENT_HEADER_BYTES) else { return false };
    if crc(&[&header[4..]]) != header[..4] {
        return Message::read(segment, SEGMENT_HEADER_BYTES, None).is_some();
    }
    let segment_number = (u64_at(&header[4..]) ^ MASK) / SEGMENT_BYTES as u64;
    let own = |at| Message::read(segment, at, Some(segment_number));
    let mut at = SEGMENT_HEADER_BYTES;
    while let Some(message) = own(at) {
        if message.kind == KIND_FILLED {
            return false;
        }
        at += message.bytes;
    }
    (at..segment.len()).any(|at| own(at).is_some())
}

struct Message {
    kind: u8,
    bytes: usize,
}

impl Message {
    /// Reads a complete message that belongs to the segment `wanted`, or to any segment if that is `None`.
    fn read(segment: &[u8], at: usize, wanted: Option<u64>) -> Option<Self> {
        let rest = segment.get(at..).filter(|rest| rest.len() >= MESSAGE_HEADER_BYTES_MAX)?;
        let kind = Some(rest[4]).filter(|kind| KINDS.contains(kind))?;
        let mut header = 5;
        let length = usize::try_from(varint(rest, &mut header)).ok()?;
        let segment_number = varint(rest, &mut header);
        if wanted.is_some_and(|wanted| wanted != segment_number) {
            return None;
        }
        varint(rest, &mut header);
        let bytes = header.checked_add(length)?;
        let body = rest.get(header..bytes)?;
        (crc(&[body, &rest[4..header]]) == rest[..4]).then_some(Self { kind, bytes })
    }
}

fn crc(parts: &[&[u8]]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    parts.iter().for_each(|part| hasher.update(part));
    (!hasher.finalize()).to_le_bytes()
}

/// Reads up to eight bytes as a little-endian number.
fn u64_at(bytes: &[u8]) -> u64 {
    bytes.iter().take(8).rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Reads one of sled's varints, of at most nine bytes, at `at`, and advances `at` past it.
fn varint(bytes: &[u8], at: &mut usize) -> u64 {
    let (first, rest) = (u64::from(bytes[*at]), &bytes[*at + 1..]);
    let (number, length) = match first {
        0..=240 => (first, 0),
        241..=248 => (240 + 256 * (first - 241) + u64::from(rest[0]), 1),
        249 => (2288 + 256 * u64::from(rest[0]) + u64::from(rest[1]), 2),
        _ => {
            let length = first as usize - 247;
            (u64_at(&rest[..length]), length)
        }
    };
    *at += 1 + length;
    number
}
