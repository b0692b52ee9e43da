//! The checkpoint: an opaque state as of one record of one log, protected by a digest. A checkpoint must never be used for
//! another log, or trusted before its digest is checked.
//!
//! Layout: magic, format version `u16`, bincode of the remaining fields with the state compressed, digest (16 B).

use super::codec::{decode_bounded, encode_bounded};
use super::hash::{Hash, digest};
use pgfo_events::Incarnation;
use pgfo_replay::{BootNanos, Seq, WallNanos};
use serde::{Deserialize, Serialize};

const MAGIC: &[u8; 8] = b"pgfockpt";
const VERSION: u16 = 1;
const HEAD_BYTES: usize = 8 + 2;
/// The maximum size of the state, in bytes. The state of the largest cluster fits several times.
pub const STATE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The maximum size of a sealed checkpoint, in bytes. A checkpoint of a three-member cluster takes about 2 KiB.
pub const CHECKPOINT_BYTES_MAX: usize = 512 * 1024;
/// A checkpoint is written once and rarely read.
const COMPRESSION_LEVEL: i32 = 9;

/// The state of a member as of one record of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The layout version of the state. Only the checkpoint's creator interprets it.
    pub layout: u16,
    /// The revision of the decision logic that created the checkpoint.
    pub core_revision: u32,
    /// The incarnation that the log began with.
    pub origin: Incarnation,
    /// The last record that is included in the state.
    pub seq: Seq,
    pub hash: Hash,
    pub boot: BootNanos,
    pub wall: WallNanos,
    pub state: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct Body {
    layout: u16,
    core_revision: u32,
    origin: Incarnation,
    seq: Seq,
    hash: Hash,
    boot: BootNanos,
    wall: WallNanos,
    state_bytes: u32,
    compressed: Vec<u8>,
}

impl Checkpoint {
    /// Returns the sealed bytes.
    pub fn seal(&self) -> Result<Vec<u8>, String> {
        if self.state.len() > STATE_BYTES_MAX {
            return Err(format!(
                "the state has {} bytes, more than the limit of {STATE_BYTES_MAX}",
                self.state.len()
            ));
        }
        let compressed =
            zstd::bulk::compress(&self.state, COMPRESSION_LEVEL).map_err(|error| error.to_string())?;
        let body = Body {
            layout: self.layout,
            core_revision: self.core_revision,
            origin: self.origin,
            seq: self.seq,
            hash: self.hash,
            boot: self.boot,
            wall: self.wall,
            state_bytes: u32::try_from(self.state.len()).map_err(|error| error.to_string())?,
            compressed,
        };
        let body = encode_bounded(&body, CHECKPOINT_BYTES_MAX).map_err(|error| error.to_string())?;
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&body);
        let check = digest(&[&bytes]);
        bytes.extend_from_slice(&check.0);
        Ok(bytes)
    }

    /// Verifies and decodes sealed bytes.
    pub fn open(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > CHECKPOINT_BYTES_MAX + HEAD_BYTES + Hash::BYTES {
            return Err(format!("the checkpoint is too large ({} bytes)", bytes.len()));
        }
        let Some((sealed, check)) = bytes.split_last_chunk::<{ Hash::BYTES }>() else {
            return Err("the checkpoint is truncated".to_string());
        };
        if !sealed.starts_with(MAGIC) || sealed.len() < HEAD_BYTES {
            return Err("the data is not a checkpoint".to_string());
        }
        if digest(&[sealed]).0 != *check {
            return Err("the checkpoint does not match its digest".to_string());
        }
        let version = u16::from_le_bytes([sealed[8], sealed[9]]);
        if version != VERSION {
            return Err(format!("checkpoint version {version} is unknown; use a newer release"));
        }
        let body: Body =
            decode_bounded(&sealed[HEAD_BYTES..], CHECKPOINT_BYTES_MAX).map_err(|error| error.to_string())?;
        let state_bytes = body.state_bytes as usize;
        if state_bytes > STATE_BYTES_MAX {
            return Err(format!("the declared state size of {state_bytes} bytes is too large"));
        }
        let state =
            zstd::bulk::decompress(&body.compressed, state_bytes).map_err(|error| error.to_string())?;
        if state.len() != state_bytes || body.seq.0 == u64::MAX {
            return Err("the size of the state does not match its declared size".to_string());
        }
        Ok(Self {
            layout: body.layout,
            core_revision: body.core_revision,
            origin: body.origin,
            seq: body.seq,
            hash: body.hash,
            boot: body.boot,
            wall: body.wall,
            state,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint() -> Checkpoint {
        Checkpoint {
            layout: 1,
            core_revision: 1,
            origin: Incarnation(7),
            seq: Seq(9),
            hash: Hash([3; 16]),
            boot: BootNanos(1),
            wall: WallNanos(2),
            state: b"{\"a\":1}".repeat(100),
        }
    }

    #[test]
    fn any_change_or_cut_is_found() {
        let sealed = checkpoint().seal().unwrap();
        assert_eq!(Checkpoint::open(&sealed), Ok(checkpoint()));
        for at in 0..sealed.len() {
            let mut flipped = sealed.clone();
            flipped[at] ^= 1;
            assert!(Checkpoint::open(&flipped).is_err(), "byte {at}");
            assert!(Checkpoint::open(&sealed[..at]).is_err(), "cut at {at}");
        }
    }

    /// Seals a hand-made body whose digest is correct but whose declared sizes are wrong.
    fn sealed_by_hand(state_bytes: u32, compressed: Vec<u8>) -> Vec<u8> {
        let c = checkpoint();
        let body = Body {
            layout: c.layout,
            core_revision: c.core_revision,
            origin: c.origin,
            seq: c.seq,
            hash: c.hash,
            boot: c.boot,
            wall: c.wall,
            state_bytes,
            compressed,
        };
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&encode_bounded(&body, CHECKPOINT_BYTES_MAX).unwrap());
        let check = digest(&[&bytes]);
        bytes.extend_from_slice(&check.0);
        bytes
    }

    #[test]
    fn hostile_sizes_are_refused() {
        let bomb = zstd::bulk::compress(&vec![0; STATE_BYTES_MAX], 3).unwrap();
        assert!(Checkpoint::open(&sealed_by_hand(u32::MAX, bomb.clone())).is_err());
        assert!(Checkpoint::open(&sealed_by_hand(10, bomb.clone())).is_err());
        assert!(Checkpoint::open(&sealed_by_hand(10, Vec::new())).is_err());
        assert!(Checkpoint::open(&vec![0; 2 * CHECKPOINT_BYTES_MAX]).is_err());
        let too_large = Checkpoint { state: vec![0; STATE_BYTES_MAX + 1], ..checkpoint() };
        assert!(too_large.seal().is_err());
    }
}
