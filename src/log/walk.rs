//! Walks over entries frame by frame and verifies the chain. The walk must never continue past damage.

use super::chain::Verifier;
use super::codec::{Frame, split_frame};
use super::damage::{Damage, DamageKind};
use super::entry::{Entry, count_frames};
use pgfo_replay::Seq;
use std::io;

/// Iterates over the frames of consecutive entries, and verifies the chain across all of them.
pub(crate) struct Walk {
    verifier: Verifier,
    raw: Vec<u8>,
    at: usize,
    /// Whether the frames of the current entry were already verified when it was unpacked.
    proven: bool,
    unpacker: zstd::bulk::Decompressor<'static>,
}

impl Walk {
    /// Begins a walk whose next record is `verifier.next`.
    pub(crate) fn new(verifier: Verifier) -> io::Result<Self> {
        Ok(Self {
            verifier,
            raw: Vec::new(),
            at: 0,
            proven: false,
            unpacker: zstd::bulk::Decompressor::new()?,
        })
    }

    pub(crate) const fn verifier(&self) -> Verifier {
        self.verifier
    }

    /// Moves to another position in the chain. An entry must be loaded next.
    pub(crate) fn reposition(&mut self, verifier: Verifier) {
        self.verifier = verifier;
        self.at = self.raw.len();
    }

    /// Loads the entry stored under `first`. The previous entry must have been fully read.
    pub(crate) fn load(&mut self, first: Seq, value: &[u8]) -> Result<(), Damage> {
        let due = self.verifier.next;
        let block = |why: String| Damage { seq: due, what: DamageKind::Block(why) };
        if first > due {
            return Err(Damage { seq: due, what: DamageKind::Missing { until: first } });
        }
        if first < due {
            return Err(Damage { seq: due, what: DamageKind::OutOfPlace { found: first } });
        }
        self.at = 0;
        self.proven = false;
        match Entry::parse(value).map_err(block)? {
            Entry::Hot(frames) => {
                self.raw.clear();
                self.raw.extend_from_slice(frames);
            }
            Entry::Packed(packed) => {
                if packed.columns && packed.before != self.verifier.previous {
                    return Err(block("it does not follow the previous record".to_string()));
                }
                packed.unpack(&mut self.unpacker, &mut self.raw).map_err(block)?;
                if packed.columns {
                    self.proven = true;
                    return if self.raw.is_empty() {
                        Err(block("it holds no records".to_string()))
                    } else {
                        Ok(())
                    };
                }
                let ends = self.raw.ends_with(&packed.last.0);
                // A truncated frame is left to the walk, which identifies the record.
                let counted = count_frames(&self.raw).map_or(true, |count| count == u64::from(packed.count));
                if packed.before != self.verifier.previous || !ends || !counted {
                    return Err(block("its header does not match its records".to_string()));
                }
            }
        }
        if self.raw.is_empty() {
            return Err(block("it holds no records".to_string()));
        }
        Ok(())
    }

    /// Returns whether the current entry has another frame.
    pub(crate) fn has_frame(&self) -> bool {
        self.at < self.raw.len()
    }

    /// Verifies the next frame and passes it to `read`. Returns `None` at the end of the entry.
    pub(crate) fn next_with<T>(&mut self, read: impl FnOnce(&Frame<'_>) -> T) -> Option<Result<T, Damage>> {
        if !self.has_frame() {
            return None;
        }
        let due = self.verifier.next;
        Some(match split_frame(&self.raw[self.at..]) {
            Ok((frame, length)) => {
                self.at += length;
                let accepted =
                    if self.proven { self.verifier.follow(&frame) } else { self.verifier.accept(&frame) };
                accepted.map(|_| read(&frame))
            }
            Err(error) => Err(Damage { seq: due, what: DamageKind::Undecodable(error.to_string()) }),
        })
    }

    /// Verifies frames of the current entry until `next` is the next record.
    pub(crate) fn skip_to(&mut self, next: Seq) -> Result<(), Damage> {
        while self.verifier.next < next {
            match self.next_with(|_| ()) {
                Some(result) => result?,
                None => break,
            }
        }
        Ok(())
    }
}
