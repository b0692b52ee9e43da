//! The newtypes of the protocol: terms, positions and members. They contain no policy beyond their ordering.

use core::str::FromStr;
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// A number that only increases. At most one member wins an election in a term. Term 0 means that there has been no primary.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[display("{_0}")]
pub struct Term(pub u64);

/// A member's index in the membership, from 0. The members are sorted by name. Names are resolved through the membership, which
/// the handshake compares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId(pub u8);

/// A position in PostgreSQL's WAL, in bytes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[display("{:X}/{:X}", _0 >> 32, _0 & 0xFFFF_FFFF)]
pub struct Lsn(pub u64);

impl Lsn {
    /// Returns the bytes from `earlier` to `self`, zero if `earlier` is later.
    pub const fn bytes_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// The error for a text that is not an LSN of the form `16/B374D848`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an LSN of the form 16/B374D848")]
pub struct LsnParseError;

impl FromStr for Lsn {
    type Err = LsnParseError;

    fn from_str(s: &str) -> Result<Self, LsnParseError> {
        let (high, low) = s.split_once('/').ok_or(LsnParseError)?;
        let high = u32::from_str_radix(high, 16).map_err(|_| LsnParseError)?;
        let low = u32::from_str_radix(low, 16).map_err(|_| LsnParseError)?;
        Ok(Self(u64::from(high) << 32 | u64::from(low)))
    }
}

/// A PostgreSQL timeline.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[display("{_0}")]
pub struct Timeline(pub u32);

/// PostgreSQL's system identifier, which differs between clusters that were created by different runs of `initdb`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SystemId(pub u64);

/// The random identity of one event log. A log that was lost or restored gets a new identity (M1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

/// The kernel's `boot_id`, which distinguishes the boots of a host and therefore its boot-time clocks. It is aligned to 8 bytes
/// like its neighbors, because 16-byte alignment would add padding to every request, message and record.
#[repr(Rust, packed(8))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BootId(pub u128);
