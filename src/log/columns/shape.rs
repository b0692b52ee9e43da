//! Converts a record's payload to columns of numbers and back, byte for byte. This module knows how bincode writes numbers and
//! where a record's timestamps are, but knows nothing about events.
//!
//! The columns of a record are the boot-time timestamp, the wall clock minus the boot-time clock, the distance to the record
//! that caused it (if any), and then every number of the event in order. A 128-bit number takes two columns.

use pgfo_replay::Seq;

/// A number up to this value is stored as one byte. A larger number is a marker followed by its bytes.
const SHORT_MAX: u8 = 250;
const MARK_16: u8 = 251;
const MARK_32: u8 = 252;
const MARK_64: u8 = 253;
const MARK_128: u8 = 254;
/// The columns of the timestamps.
pub(super) const BOOT: usize = 0;
pub(super) const WALL_LESS_BOOT: usize = 1;
const BACK: usize = 2;

/// The structure that all records of one class share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) actor: u8,
    pub(super) answers: bool,
    pub(super) columns: usize,
    /// The first column of each 128-bit number, in ascending order.
    pub(super) wide: Vec<usize>,
}

impl Shape {
    /// Returns the first column that belongs to the event.
    pub(super) const fn event_from(&self) -> usize {
        if self.answers { BACK + 1 } else { BACK }
    }
}

/// Reads numbers from a payload. Returns `None` for an encoding that could not be reproduced byte for byte.
struct Numbers<'a>(&'a [u8]);

impl Numbers<'_> {
    fn byte(&mut self) -> Option<u8> {
        let (&byte, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(byte)
    }

    fn bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (&bytes, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(bytes)
    }

    /// Returns a number. For a 128-bit number, the upper half is returned separately.
    fn number(&mut self) -> Option<(Option<u64>, u64)> {
        let (value, least) = match self.byte()? {
            short @ 0..=SHORT_MAX => return Some((None, u64::from(short))),
            MARK_16 => (u64::from(u16::from_le_bytes(self.bytes()?)), u64::from(SHORT_MAX) + 1),
            MARK_32 => (u64::from(u32::from_le_bytes(self.bytes()?)), 1 << 16),
            MARK_64 => (u64::from_le_bytes(self.bytes()?), 1 << 32),
            MARK_128 => {
                let value = u128::from_le_bytes(self.bytes()?);
                let upper = (value >> 64) as u64;
                return (upper > 0).then_some((Some(upper), value as u64));
            }
            _ => return None,
        };
        (value >= least).then_some((None, value))
    }

    fn narrow(&mut self) -> Option<u64> {
        self.number().and_then(|(upper, value)| upper.is_none().then_some(value))
    }
}

/// Splits the payload of record `due` into `columns`, and returns its shape. Returns `None` if the payload could not be
/// reassembled exactly.
pub(super) fn split(payload: &[u8], due: Seq, columns: &mut Vec<u64>) -> Option<Shape> {
    columns.clear();
    let mut numbers = Numbers(payload);
    let seq = numbers.narrow()?;
    let boot = numbers.narrow()?;
    let wall = numbers.narrow()?;
    let actor = numbers.byte()?;
    let answers = match numbers.byte()? {
        0 => false,
        1 => true,
        _ => return None,
    };
    columns.push(boot);
    columns.push(unsigned(wall).wrapping_sub(boot));
    if answers {
        columns.push(seq.wrapping_sub(numbers.narrow()?));
    }
    let mut wide = Vec::new();
    while !numbers.0.is_empty() {
        let (upper, value) = numbers.number()?;
        if let Some(upper) = upper {
            wide.push(columns.len());
            columns.push(upper);
        }
        columns.push(value);
    }
    (seq == due.0).then_some(Shape { actor, answers, columns: columns.len(), wide })
}

/// Appends the start of the payload of record `seq`, which has this shape.
#[inline]
pub(super) fn put_head(seq: Seq, shape: &Shape, columns: &[u64], out: &mut Vec<u8>) {
    put_number(seq.0, out);
    put_number(columns[BOOT], out);
    put_number(signed(columns[WALL_LESS_BOOT].wrapping_add(columns[BOOT])), out);
    out.push(shape.actor);
    out.push(u8::from(shape.answers));
    if shape.answers {
        put_number(seq.0.wrapping_sub(columns[BACK]), out);
    }
}

/// Appends a number as bincode does.
#[inline]
pub(super) fn put_number(value: u64, out: &mut Vec<u8>) {
    if value <= u64::from(SHORT_MAX) {
        out.push(value as u8);
    } else if let Ok(value) = u16::try_from(value) {
        out.push(MARK_16);
        out.extend_from_slice(&value.to_le_bytes());
    } else if let Ok(value) = u32::try_from(value) {
        out.push(MARK_32);
        out.extend_from_slice(&value.to_le_bytes());
    } else {
        out.push(MARK_64);
        out.extend_from_slice(&value.to_le_bytes());
    }
}

/// Appends a 128-bit number as bincode does.
pub(super) fn put_wide(upper: u64, lower: u64, out: &mut Vec<u8>) {
    out.push(MARK_128);
    out.extend_from_slice(&lower.to_le_bytes());
    out.extend_from_slice(&upper.to_le_bytes());
}

/// Converts a signed number from bincode's encoding (sign in the lowest bit) into two's complement.
pub(super) const fn unsigned(zigzag: u64) -> u64 {
    (zigzag >> 1) ^ (zigzag & 1).wrapping_neg()
}

/// The inverse of `unsigned`.
pub(super) const fn signed(value: u64) -> u64 {
    (value << 1) ^ ((value as i64 >> 63) as u64)
}
