//! The hash chain. Each record's hash covers the previous record's hash, so a changed, missing or reordered record is detected
//! at its sequence number. This module must never repair the damage that it finds.

use super::codec::{CodecError, Frame};
use super::damage::{Damage, DamageKind};
use super::hash::{Hash, link};
use pgfo_replay::Seq;

/// The position in the chain up to which records have been verified.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Verifier {
    /// The sequence number that must come next.
    pub(crate) next: Seq,
    /// The hash of the preceding record.
    pub(crate) previous: Hash,
}

impl Verifier {
    /// Verifies that `frame` is the next record, and advances past it.
    pub(crate) fn accept(&mut self, frame: &Frame<'_>) -> Result<Seq, Damage> {
        let due = self.next;
        // Read the number first, so that a misplaced record is reported as misplaced rather than altered.
        let found = frame.seq();
        if link(self.previous, frame.hashed) != frame.hash {
            let what = match found {
                Ok(found) if found != due => DamageKind::OutOfPlace { found },
                _ => DamageKind::Altered,
            };
            return Err(Damage { seq: due, what });
        }
        let found =
            found.map_err(|error| Damage { seq: due, what: DamageKind::Undecodable(error.to_string()) })?;
        if found != due {
            return Err(Damage { seq: due, what: DamageKind::OutOfPlace { found } });
        }
        self.previous = frame.hash;
        self.next = due.next();
        Ok(due)
    }

    /// Advances past `frame` and checks only its sequence number. The frame's hash was computed from the preceding record and
    /// has been verified through a later record.
    pub(crate) fn follow(&mut self, frame: &Frame<'_>) -> Result<Seq, Damage> {
        let due = self.next;
        let undecodable = |error: CodecError| DamageKind::Undecodable(error.to_string());
        match frame.seq().map_err(undecodable) {
            Ok(found) if found == due => {
                self.previous = frame.hash;
                self.next = due.next();
                Ok(due)
            }
            Ok(found) => Err(Damage { seq: due, what: DamageKind::OutOfPlace { found } }),
            Err(what) => Err(Damage { seq: due, what }),
        }
    }

    /// Returns the last verified number and its hash.
    pub(crate) const fn last(&self) -> (Seq, Hash) {
        (Seq(self.next.0.saturating_sub(1)), self.previous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{encode_frame, split_frame};
    use pgfo_events::Incarnation;
    use pgfo_replay::{BootNanos, Record, WallNanos};

    #[test]
    fn the_chain_depends_on_incarnation_order_and_content() {
        let genesis = Hash::genesis(Incarnation(1));
        assert_ne!(genesis, Hash::genesis(Incarnation(2)));
        assert_ne!(link(genesis, b"a"), link(genesis, b"b"));
        assert_ne!(link(link(genesis, b"a"), b"b"), link(link(genesis, b"b"), b"a"));
    }

    #[test]
    fn any_flipped_byte_is_found_at_its_record() {
        let genesis = Hash::genesis(Incarnation(1));
        let record = Record {
            seq: Seq(1),
            boot: BootNanos(5),
            wall: WallNanos(5),
            actor: 1,
            cause: None,
            event: "probe failed".to_string(),
        };
        let mut bytes = Vec::new();
        encode_frame(&record, genesis, &mut bytes).unwrap();
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1 << bit;
                let mut verifier = Verifier { next: Seq(1), previous: genesis };
                let found = split_frame(&flipped).map(|(frame, _)| verifier.accept(&frame));
                assert!(!matches!(found, Ok(Ok(_))), "byte {at} bit {bit}");
            }
        }
    }
}
