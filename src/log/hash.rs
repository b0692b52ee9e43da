//! The hash of a record, and the function that links it to the previous record.

use pgfo_events::Incarnation;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::fmt;

/// A SHA-256 hash truncated to 16 bytes. Truncation keeps records small: heartbeats are about 20 bytes, and hashes do not
/// compress. 128 bits still rule out an accidental match. A longer hash would not help against a forged chain, which is
/// detected by the head and by the positions that the peers remember.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, derive_more::Debug)]
#[debug("Hash({self})")]
pub struct Hash(pub [u8; 16]);

impl Hash {
    /// Length in bytes.
    pub const BYTES: usize = 16;

    /// Returns the hash that precedes the first record of the log that began as `incarnation`.
    pub fn genesis(incarnation: Incarnation) -> Self {
        digest(&[b"pgfo log genesis", &incarnation.0.to_le_bytes()])
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Returns the hash of a record whose hashed bytes are `hashed` and whose predecessor has the hash `previous`.
pub(crate) fn link(previous: Hash, hashed: &[u8]) -> Hash {
    digest(&[&previous.0, hashed])
}

/// Returns the truncated SHA-256 of the concatenated parts.
pub(crate) fn digest(parts: &[&[u8]]) -> Hash {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update(part);
    }
    let whole: [u8; 32] = hasher.finalize().into();
    let mut cut = [0; Hash::BYTES];
    cut.copy_from_slice(&whole[..Hash::BYTES]);
    Hash(cut)
}
