//! The form of a slot of the head and of a flat file's header: magic, version, four numbers, a hash and a checksum.

use super::hash::{Hash, digest};

const BODY_BYTES: usize = 8 + 2 + 4 * 8 + Hash::BYTES;
pub(crate) const BYTES: usize = BODY_BYTES + Hash::BYTES;

pub(crate) fn encode(magic: [u8; 8], version: u16, numbers: [u64; 4], hash: Hash) -> Vec<u8> {
    let numbers = numbers.map(u64::to_le_bytes);
    let body = [&magic[..], &version.to_le_bytes(), numbers.as_flattened(), &hash.0].concat();
    [&body[..], &digest(&[&body]).0].concat()
}

/// Returns the version, the numbers and the hash, or `None` if the magic or the checksum does not match.
pub(crate) fn decode(magic: [u8; 8], bytes: &[u8; BYTES]) -> Option<(u16, [u64; 4], Hash)> {
    let (body, check) = bytes.split_at(BODY_BYTES);
    let (version, rest) = body.strip_prefix(&magic)?.split_first_chunk()?;
    let (numbers, hash) = rest.split_last_chunk()?;
    let numbers = <[[u8; 8]; 4]>::try_from(numbers.as_chunks().0).ok()?.map(u64::from_le_bytes);
    (digest(&[body]).0 == check).then_some((u16::from_le_bytes(*version), numbers, Hash(*hash)))
}
