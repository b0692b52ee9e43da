//! The body of a columnar packed block. Records are grouped into classes, and each number is stored as its difference from a
//! value predicted from earlier numbers. Decoding must return exactly the bytes that were encoded, and must never trust a
//! number that it reads.
//!
//! One day of an idle member is a million nearly identical records, whose hashes add no information. Hashes are therefore
//! omitted and recomputed. Records are split into numbers ([`shape`]), and records with the same structure form a class. Each
//! column of a class has a plan ([`plan`]): it is constant, equal to another column, or close to a prediction from other
//! columns. The plans come first, followed by the records in order. The whole body is one arithmetic code ([`range`]).
//!
//! Frames that are not bincode as this release writes it cannot be split, and use the other packing.

mod plan;
mod preface;
mod range;
mod search;
mod shape;
mod state;
#[cfg(test)]
mod tests;

use super::codec::{FRAME_EXTRA_BYTES, RECORD_BYTES_MAX, split_frame};
use super::hash::{Hash, link};
use pgfo_replay::Seq;
use plan::COMMON_COLUMNS;
use preface::{Preface, read_preface};
use range::{Decoder, Encoder};
use search::Table;
use shape::{Shape, put_head, put_number, put_wide, split};
use state::{Class, State, Text};

/// The version of the frames that can be split. Other versions use the other packing.
const FRAME_VERSION: u16 = 1;
/// The maximum number of classes in a block.
const CLASSES_MAX: usize = 512;
/// The maximum total number of columns of all classes.
const COLUMNS_MAX: usize = 16 * 1024;

/// Returns the body of a block with these frames, the first of which is record `first`. Returns `None` if the frames cannot be
/// split.
pub(crate) fn compress(frames: &[u8], first: Seq) -> Option<Vec<u8>> {
    let (shapes, table) = classify(frames, first)?;
    let plans = search::plans(&table);
    let mut out = Encoder::new();
    let mut preface = Preface::new();
    out.plain(first.0, 64);
    preface.put_count(shapes.len(), &mut out);
    for (shape, &(from, count)) in shapes.iter().zip(&table.columns) {
        preface.put_shape(shape, &mut out);
        let mut before = preface::CONSTANT;
        for plan in &plans[from..from + count] {
            before = preface.put_plan(plan, before, &mut out);
        }
    }
    let mut state = State::new(shapes, plans);
    for at in 0..table.classes.len() {
        state.put(table.classes[at], table.record(at), &mut out);
    }
    Some(out.finish())
}

/// Splits frames into a table of columns.
fn classify(frames: &[u8], first: Seq) -> Option<(Vec<Shape>, Table)> {
    /// The numbers at the start of an event, which distinguish the kinds of events.
    type Lead = [u64; 3];
    let mut keys: Vec<(Shape, Lead)> = Vec::new();
    let mut table =
        Table { classes: Vec::new(), starts: Vec::new(), values: Vec::new(), columns: Vec::new() };
    let mut rest = frames;
    let mut due = first;
    let mut columns = Vec::new();
    let mut total = COMMON_COLUMNS;
    while !rest.is_empty() {
        let (frame, length) = split_frame(rest).ok()?;
        rest = &rest[length..];
        if frame.version != FRAME_VERSION {
            return None;
        }
        let shape = split(frame.payload, due, &mut columns)?;
        due = due.next();
        let from = shape.event_from();
        let lead: Lead = std::array::from_fn(|at| columns.get(from + at).map_or(0, |value| (*value).min(64)));
        let class = keys.iter().position(|(known, led)| *led == lead && *known == shape);
        let class = class.unwrap_or_else(|| {
            table.columns.push((total, shape.columns));
            total += shape.columns;
            keys.push((shape, lead));
            keys.len() - 1
        });
        if keys.len() > CLASSES_MAX || total > COLUMNS_MAX {
            return None;
        }
        table.classes.push(class);
        table.starts.push(table.values.len());
        table.values.extend_from_slice(&columns);
    }
    Some((keys.into_iter().map(|(shape, _)| shape).collect(), table))
}

/// Writes the `count` frames of a block to `raw`, at most `raw_bytes` bytes, and returns the last hash. The caller has checked
/// both limits. It also compares the hash, which verifies every byte.
pub(crate) fn expand(
    body: &[u8],
    count: u32,
    before: Hash,
    raw_bytes: usize,
    raw: &mut Vec<u8>,
) -> Result<Hash, String> {
    raw.clear();
    let least = count as usize * FRAME_EXTRA_BYTES;
    if least > raw_bytes {
        return Err(format!("the block declares {count} records in only {raw_bytes} bytes"));
    }
    let mut input = Decoder::new(body);
    let mut seq = Seq(input.plain(64));
    let mut state = read_preface(&mut input)?;
    raw.reserve(raw_bytes);
    let mut hash = before;
    for _ in 0..count {
        let class = state.get(&mut input)?;
        let class = &state.classes[class];
        hash = put_frame(seq, class, &state.newest, hash, raw)?;
        // The output can exceed the limit by at most one record.
        if raw.len() > raw_bytes {
            break;
        }
        seq = seq.next();
    }
    if raw.len() != raw_bytes || !input.is_used_up() {
        return Err(format!("unpacked {} bytes, expected {raw_bytes}", raw.len()));
    }
    Ok(hash)
}

/// Appends one frame and returns its hash.
fn put_frame(
    seq: Seq,
    class: &Class,
    newest: &[u64],
    before: Hash,
    raw: &mut Vec<u8>,
) -> Result<Hash, String> {
    let start = raw.len();
    raw.extend_from_slice(&FRAME_VERSION.to_le_bytes());
    raw.extend_from_slice(&[0; 4]);
    let payload = raw.len();
    put_head(seq, &class.shape, &newest[class.first..], raw);
    for text in &class.text {
        match text {
            Text::Fixed(bytes) => raw.extend_from_slice(bytes),
            Text::Number(at) => put_number(newest[*at], raw),
            Text::Wide(at) => put_wide(newest[*at], newest[*at + 1], raw),
        }
    }
    let length = raw.len() - payload;
    if length > RECORD_BYTES_MAX {
        return Err(format!("a record is too large ({length} bytes)"));
    }
    raw[payload - 4..payload].copy_from_slice(&(length as u32).to_le_bytes());
    let hash = link(before, &raw[start..]);
    raw.extend_from_slice(&hash.0);
    Ok(hash)
}
