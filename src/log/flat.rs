//! The flat file: a log in one portable file, as the daemon serves it and as incidents are stored. A file lacks its trailer
//! only if it is truncated.
//!
//! The header is magic, version, origin, incarnation, first, last, preceding hash and checksum. In version 2, a checkpoint
//! follows as a length `u32` and the sealed bytes. Version 3 has the counts of initial and of boundary checkpoints, as one byte each,
//! and then those checkpoints. Each chunk is a length `u32`, a checksum (8 B) and a packed block. The trailer is a length of 0, the
//! record count `u64`, the last hash and a checksum.

use super::chain::Verifier;
use super::checkpoint::{CHECKPOINT_BYTES_MAX, Checkpoint};
use super::codec::split_frame;
use super::damage::{Damage, DamageKind};
use super::entry::{BLOCK_RAW_BYTES_MAX, Entry, Header, pack};
use super::hash::{Hash, digest};
use super::source::{EntrySource, FrameStream, Stored};
use super::stamp;
use pgfo_events::Incarnation;
use pgfo_replay::Seq;
use std::io::{self, Read, Write};

pub(crate) const FLAT_MAGIC: &[u8; 8] = b"pgfoflat";
/// A file without a checkpoint. It can only be audited if it begins with the log's first record.
const VERSION_PLAIN: u16 = 1;
/// A file that begins with a checkpoint.
const VERSION_CHECKPOINT: u16 = 2;
/// A file in which a core revision begins.
const VERSION_BOUNDARIES: u16 = 3;
pub(crate) const HEADER_BYTES: usize = stamp::BYTES;
const TRAILER_BODY_BYTES: usize = 8 + Hash::BYTES;
const CHECK_BYTES: usize = 8;
/// The size of the frames collected for one chunk, in bytes. With one more frame, it stays below the limit of a block.
const CHUNK_RAW_BYTES: usize = BLOCK_RAW_BYTES_MAX / 2;
/// The maximum size of a chunk, in bytes. Incompressible data grows slightly.
const CHUNK_BYTES_MAX: usize = 2 * BLOCK_RAW_BYTES_MAX;

/// Where a flat file begins and ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FlatHeader {
    pub(crate) origin: Incarnation,
    pub(crate) incarnation: Incarnation,
    pub(crate) first: Seq,
    /// `first - 1` if there are no records.
    pub(crate) last: Seq,
    pub(crate) before: Hash,
}

impl FlatHeader {
    fn encode(&self, version: u16) -> Vec<u8> {
        let numbers = [self.origin.0, self.incarnation.0, self.first.0, self.last.0];
        stamp::encode(*FLAT_MAGIC, version, numbers, self.before)
    }

    /// Reads and checks the header at the start of `input`.
    pub(crate) fn read(input: &mut impl Read) -> io::Result<Result<(Self, FlatCheckpoints), String>> {
        let mut bytes = [0; HEADER_BYTES];
        if !read_whole(input, &mut bytes)? {
            return Ok(Err("the file is truncated inside its header".to_string()));
        }
        let Some((version, numbers, before)) = stamp::decode(*FLAT_MAGIC, &bytes) else {
            return Ok(Err("checksum mismatch".to_string()));
        };
        if !(VERSION_PLAIN..=VERSION_BOUNDARIES).contains(&version) {
            return Ok(Err(format!("file version {version} is unknown; use a newer release")));
        }
        let [origin, incarnation, first, last] = numbers;
        let (origin, incarnation) = (Incarnation(origin), Incarnation(incarnation));
        let header = Self { origin, incarnation, first: Seq(first), last: Seq(last), before };
        let rooted = header.first > Seq(1) || header.before == Header::begin(header.origin).before;
        if !rooted || header.first == Seq(0) || header.last.0 == u64::MAX {
            return Ok(Err("the start of the log does not match its incarnation".to_string()));
        }
        Ok(Ok((header, header.read_checkpoints(version, input)?)))
    }

    fn read_checkpoints(&self, version: u16, input: &mut impl Read) -> io::Result<FlatCheckpoints> {
        let mut counts = [u8::from(version == VERSION_CHECKPOINT), 0];
        if version == VERSION_BOUNDARIES && !read_whole(input, &mut counts)? {
            return Ok(Err(TRUNCATED.to_string()));
        }
        let mut checkpoints = Vec::new();
        for _ in 0..u16::from(counts[0]) + u16::from(counts[1]) {
            match read_checkpoint(input)? {
                Ok(checkpoint) => checkpoints.push(checkpoint),
                Err(why) => return Ok(Err(why)),
            }
        }
        let boundaries = checkpoints.split_off(counts[0].into());
        let base = checkpoints.pop();
        let fits = |base: &Checkpoint| {
            base.seq.next() == self.first && base.hash == self.before && base.origin == self.origin
        };
        if !base.as_ref().is_none_or(fits) {
            return Ok(Err("it does not belong to the record before the file's first record".into()));
        }
        Ok(Ok((base, boundaries)))
    }
}

/// The checkpoint with which a flat file begins and its boundary checkpoints, or the reason why one of them is invalid.
pub(crate) type FlatCheckpoints = Result<(Option<Checkpoint>, Vec<Checkpoint>), String>;

const TRUNCATED: &str = "the file is truncated inside the checkpoint";

/// Fills `bytes`, and returns whether the input was long enough.
fn read_whole(input: &mut impl Read, bytes: &mut [u8]) -> io::Result<bool> {
    match input.read_exact(bytes) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

fn read_checkpoint(input: &mut impl Read) -> io::Result<Result<Checkpoint, String>> {
    let mut length = [0; 4];
    if !read_whole(input, &mut length)? {
        return Ok(Err(TRUNCATED.to_string()));
    }
    let length = u32::from_le_bytes(length) as usize;
    if length > 2 * CHECKPOINT_BYTES_MAX {
        return Ok(Err(format!("it declares an invalid size of {length} bytes")));
    }
    let mut sealed = vec![0; length];
    if !read_whole(input, &mut sealed)? {
        return Ok(Err(TRUNCATED.to_string()));
    }
    Ok(Checkpoint::open(&sealed))
}

/// The identity of the exported log, and the last record to export.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) origin: Incarnation,
    pub(crate) incarnation: Incarnation,
    pub(crate) last: Seq,
}

/// The range of records that was exported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exported {
    pub first: Seq,
    /// The last record; one less than the first if there are none.
    pub last: Seq,
    /// The hash of the last record.
    pub hash: Hash,
}

/// The reason why an export failed. The partial file lacks its trailer, so a reader detects it as truncated.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The log is damaged or missing.
    #[error("could not export the event log: {0}")]
    Damaged(#[from] Damage),
    /// The log could not be read.
    #[error("could not read the event log: {0}")]
    Unreadable(String),
    /// The file could not be written.
    #[error("could not write the export: {0}")]
    Io(#[from] io::Error),
}

/// Writes the records of `stream` as a flat file that begins with `base`, if there is one. It includes those of the
/// `boundaries` that precede one of its records.
pub(crate) fn export(
    stream: &mut FrameStream,
    extent: Extent,
    base: Option<&Checkpoint>,
    boundaries: &[Checkpoint],
    out: &mut impl Write,
) -> Result<Exported, ExportError> {
    let Extent { origin, incarnation, last } = extent;
    let Verifier { next: first, previous: before } = stream.verifier();
    let last = last.max(Seq(first.0 - 1));
    let header = FlatHeader { origin, incarnation, first, last, before };
    if let Some(base) = base.filter(|base| base.seq.next() != first || base.hash != before) {
        return Err(ExportError::Unreadable(format!(
            "the checkpoint of record {} does not immediately precede record {first}",
            base.seq
        )));
    }
    let boundaries: Vec<&Checkpoint> =
        boundaries.iter().filter(|boundary| (first..last).contains(&boundary.seq)).collect();
    // Each file has the lowest version that can hold it, so that the members of the previous release can read it.
    if boundaries.is_empty() {
        out.write_all(&header.encode(base.map_or(VERSION_PLAIN, |_| VERSION_CHECKPOINT)))?;
    } else {
        out.write_all(&header.encode(VERSION_BOUNDARIES))?;
        out.write_all(&[base.is_some().into(), u8::try_from(boundaries.len()).map_err(io::Error::other)?])?;
    }
    for checkpoint in base.into_iter().chain(boundaries) {
        let sealed = checkpoint.seal().map_err(ExportError::Unreadable)?;
        out.write_all(&u32::try_from(sealed.len()).map_err(io::Error::other)?.to_le_bytes())?;
        out.write_all(&sealed)?;
    }
    let mut frames = Vec::with_capacity(CHUNK_RAW_BYTES);
    let mut count = 0;
    let mut chunk_before = before;
    while stream.verifier().next <= last {
        let due = stream.verifier().next;
        let frame = stream.next_with(|frame| {
            frames.extend_from_slice(frame.hashed);
            frames.extend_from_slice(&frame.hash.0);
        });
        frame.ok_or(Damage { seq: due, what: DamageKind::Missing { until: last.next() } })??;
        count += 1;
        if frames.len() >= CHUNK_RAW_BYTES {
            write_chunk(&frames, count, chunk_before, out)?;
            frames.clear();
            count = 0;
            chunk_before = stream.verifier().previous;
        }
    }
    if count > 0 {
        write_chunk(&frames, count, chunk_before, out)?;
    }
    let hash = stream.verifier().previous;
    out.write_all(&trailer(first, last, hash))?;
    out.flush()?;
    Ok(Exported { first, last, hash })
}

fn write_chunk(frames: &[u8], count: u32, before: Hash, out: &mut impl Write) -> io::Result<()> {
    let value = pack(frames, count, before)?;
    let length = u32::try_from(value.len()).map_err(io::Error::other)?;
    out.write_all(&length.to_le_bytes())?;
    out.write_all(&digest(&[&value]).0[..CHECK_BYTES])?;
    out.write_all(&value)
}

fn trailer(first: Seq, last: Seq, hash: Hash) -> Vec<u8> {
    let mut bytes = vec![0; 4];
    bytes.extend_from_slice(&(last.0 + 1 - first.0).to_le_bytes());
    bytes.extend_from_slice(&hash.0);
    let check = digest(&[&bytes]);
    bytes.extend_from_slice(&check.0);
    bytes
}

/// The entries of a flat file whose header was read.
pub(crate) struct FlatFile<R> {
    input: R,
    header: FlatHeader,
}

impl<R: Read> FlatFile<R> {
    pub(crate) const fn new(input: R, header: FlatHeader) -> Self {
        Self { input, header }
    }

    fn read_chunk(&mut self, due: Verifier) -> Result<Option<Stored>, DamageKind> {
        let mut length = [0; 4];
        self.read(&mut length)?;
        let length = u32::from_le_bytes(length) as usize;
        if length == 0 {
            return self.read_trailer(due).map(|()| None);
        }
        if length > CHUNK_BYTES_MAX {
            return Err(DamageKind::Block(format!("a chunk declares an invalid size of {length} bytes")));
        }
        let mut check = [0; CHECK_BYTES];
        self.read(&mut check)?;
        let mut value = vec![0; length];
        self.read(&mut value)?;
        // If the chunk still decompresses, the walk identifies the exact record that was altered. An alteration that changes
        // no record must still be reported.
        if digest(&[&value]).0[..CHECK_BYTES] != check && !names_a_record(&value, due) {
            return Err(DamageKind::Block("checksum mismatch".to_string()));
        }
        Ok(Some(Stored { first: due.next, value, before: None }))
    }

    fn read_trailer(&mut self, due: Verifier) -> Result<(), DamageKind> {
        let mut rest = [0; TRAILER_BODY_BYTES + Hash::BYTES];
        self.read(&mut rest)?;
        let (last, hash) = due.last();
        let expected = trailer(self.header.first, last, hash);
        let mut beyond = [0; 1];
        let ends = matches!(self.input.read(&mut beyond), Ok(0));
        if last != self.header.last || expected[4..] != rest || !ends {
            return Err(DamageKind::Trailer);
        }
        Ok(())
    }

    fn read(&mut self, buffer: &mut [u8]) -> Result<(), DamageKind> {
        self.input.read_exact(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => DamageKind::Cut,
            _ => DamageKind::Store(error.to_string()),
        })
    }
}

/// Returns whether the walk over the altered chunk `value` would detect damage in some record.
fn names_a_record(value: &[u8], due: Verifier) -> bool {
    let Ok(Entry::Packed(packed)) = Entry::parse(value) else { return true };
    let Ok(mut unpacker) = zstd::bulk::Decompressor::new() else { return false };
    let mut raw = Vec::new();
    if packed.unpack(&mut unpacker, &mut raw).is_err() {
        return true;
    }
    let mut verifier = due;
    let mut rest = raw.as_slice();
    while !rest.is_empty() {
        match split_frame(rest) {
            Ok((frame, length)) if verifier.accept(&frame).is_ok() => rest = &rest[length..],
            _ => return true,
        }
    }
    false
}

impl<R: Read + Send> EntrySource for FlatFile<R> {
    fn next_entry(&mut self, due: Verifier) -> Option<Result<Stored, Damage>> {
        self.read_chunk(due).map_err(|what| Damage { seq: due.next, what }).transpose()
    }
}
