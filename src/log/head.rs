//! The head: a small synced file that names the last flushed record, so that a lost tail can be distinguished from the real
//! end. The head must never be written before the flush that it describes.
//!
//! Two slots in different pages are written alternately, each with a checksum. A write that is torn by a power failure destroys
//! only the older slot, and the other slot remains valid.

use super::hash::Hash;
use super::stamp::{self, BYTES as SLOT_BYTES};
use pgfo_events::Incarnation;
use pgfo_replay::Seq;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The distance between the slots, in bytes. It is one page, the largest unit that common disks tear.
const SLOT_STRIDE_BYTES: u64 = 4096;
const MAGIC: &[u8; 8] = b"pgfohead";
const VERSION: u16 = 1;

/// The contents of the head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// The log's current incarnation. It changes when a tail was lost.
    pub(crate) incarnation: Incarnation,
    /// The incarnation that the log began with. The chain starts from it.
    pub(crate) origin: Incarnation,
    /// The last flushed record, or 0 before the first flush.
    pub(crate) last: Seq,
    pub(crate) hash: Hash,
}

/// The result of reading the head file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeadFound {
    Absent,
    /// A file without a valid slot.
    Damaged,
    /// The newest valid slot, and its generation.
    Present(Head, u64),
}

impl HeadFound {
    /// Returns the head, if there is a usable one.
    pub(crate) const fn head(self) -> Option<Head> {
        match self {
            Self::Present(head, _) => Some(head),
            Self::Absent | Self::Damaged => None,
        }
    }
}

/// Reads the head at `path` without changing anything.
pub(crate) fn read_head(path: &Path) -> io::Result<HeadFound> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(HeadFound::Absent),
        Err(error) => return Err(error),
    };
    let mut best = None;
    for slot in 0..2 {
        let mut bytes = [0; SLOT_BYTES];
        match file.read_exact_at(&mut bytes, slot * SLOT_STRIDE_BYTES) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => continue,
            Err(error) => return Err(error),
        }
        if let Some((head, generation)) = decode(&bytes)
            && best.is_none_or(|(_, newest)| generation > newest)
        {
            best = Some((head, generation));
        }
    }
    Ok(best.map_or(HeadFound::Damaged, |(head, generation)| HeadFound::Present(head, generation)))
}

/// The head file of a live log.
#[derive(Debug)]
pub(crate) struct HeadFile {
    file: File,
    generation: u64,
}

impl HeadFile {
    /// Opens or creates the file at its full length, so that later writes change no metadata and their syncs need no journal
    /// commit. `after` is the generation that was found in the file. Also syncs the directory.
    pub(crate) fn open(path: &Path, after: u64) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let length = 2 * SLOT_STRIDE_BYTES;
        if file.metadata()?.len() < length {
            // Write real zeros. A sparse file would allocate blocks later, which writes metadata.
            let have = file.metadata()?.len();
            let zeroes = vec![0; usize::try_from(length - have).unwrap_or(0)];
            file.write_all_at(&zeroes, have)?;
        }
        file.sync_all()?;
        if let Some(parent) = path.parent() {
            File::open(parent)?.sync_all()?;
        }
        Ok(Self { file, generation: after })
    }

    /// Writes `head` over the older slot and syncs it.
    pub(crate) fn write(&mut self, head: &Head) -> io::Result<()> {
        // Store the new generation only after the write, so that a retry goes to the same slot and never overwrites the valid
        // one.
        let generation = self.generation + 1;
        let bytes = encode(head, generation);
        self.file.write_all_at(&bytes, (generation & 1) * SLOT_STRIDE_BYTES)?;
        self.file.sync_data()?;
        self.generation = generation;
        Ok(())
    }
}

fn encode(head: &Head, generation: u64) -> Vec<u8> {
    stamp::encode(*MAGIC, VERSION, [generation, head.incarnation.0, head.origin.0, head.last.0], head.hash)
}

fn decode(bytes: &[u8; SLOT_BYTES]) -> Option<(Head, u64)> {
    let (version, [generation, incarnation, origin, last], hash) = stamp::decode(*MAGIC, bytes)?;
    let (incarnation, origin) = (Incarnation(incarnation), Incarnation(origin));
    (version == VERSION).then_some((Head { incarnation, origin, last: Seq(last), hash }, generation))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(last: u64) -> Head {
        Head {
            incarnation: Incarnation(11),
            origin: Incarnation(12),
            last: Seq(last),
            hash: Hash([last as u8; 16]),
        }
    }

    #[test]
    fn the_newest_slot_wins_and_a_torn_one_falls_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("head");
        assert_eq!(read_head(&path).unwrap(), HeadFound::Absent);
        let mut file = HeadFile::open(&path, 0).unwrap();
        assert_eq!(read_head(&path).unwrap(), HeadFound::Damaged);
        for last in 1..=5 {
            file.write(&head(last)).unwrap();
            assert_eq!(read_head(&path).unwrap(), HeadFound::Present(head(last), last));
        }
        // Generation 5 is in slot 1. It survives every torn write of its successor, and any flipped byte in it makes
        // generation 4 the head.
        let whole = std::fs::read(&path).unwrap();
        let next = encode(&head(6), 6);
        for torn in 0..SLOT_BYTES {
            let mut bytes = whole.clone();
            bytes[..torn].copy_from_slice(&next[..torn]);
            std::fs::write(&path, &bytes).unwrap();
            assert_eq!(read_head(&path).unwrap().head(), Some(head(5)), "torn at {torn}");
            let mut bytes = whole.clone();
            bytes[SLOT_STRIDE_BYTES as usize + torn] ^= 1;
            std::fs::write(&path, &bytes).unwrap();
            assert_eq!(read_head(&path).unwrap().head(), Some(head(4)), "flipped at {torn}");
        }
    }
}
