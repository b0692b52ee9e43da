//! Splits a request or a reply into frames, and joins the frames again.

use pgfo_events::MemberId;
use pgfo_peer::{CALL_FRAME_BYTES, CallFrame};
use std::collections::VecDeque;

/// The maximum size of a request or a reply. Heartbeats share the connection, and wait for the bytes before them.
pub(super) const BODY_BYTES_MAX: usize = 1000 * 1000;
/// How many incomplete bodies are kept. A body stays incomplete if its connection ends.
const INCOMPLETE_MAX: usize = 32;

/// Returns the frames of a body of at most [`BODY_BYTES_MAX`] bytes.
pub(super) fn split(id: u64, is_reply: bool, body: &[u8]) -> impl Iterator<Item = CallFrame> {
    let length = body.len() as u32;
    body.chunks(CALL_FRAME_BYTES).zip((0..).step_by(CALL_FRAME_BYTES)).map(move |(bytes, offset)| CallFrame {
        id,
        is_reply,
        offset,
        length,
        bytes: bytes.to_vec(),
    })
}

/// The bodies of which only the first frames have arrived, the oldest first.
#[derive(Default)]
pub(super) struct Assembly(VecDeque<(MemberId, CallFrame)>);

impl Assembly {
    /// Adds a frame, and returns the body if it is complete. A body that lacks a frame is dropped.
    pub(super) fn add(&mut self, from: MemberId, frame: CallFrame) -> Option<Vec<u8>> {
        let key = |member: MemberId, frame: &CallFrame| (member, frame.id, frame.is_reply);
        let position = self.0.iter().position(|(member, first)| key(*member, first) == key(from, &frame));
        let whole = match position.and_then(|position| self.0.remove(position)) {
            _ if frame.offset == 0 => frame,
            Some((_, mut whole)) if whole.bytes.len() == frame.offset as usize => {
                whole.bytes.extend(frame.bytes);
                whole
            }
            _ => return None,
        };
        let length = whole.length as usize;
        if whole.bytes.len() == length {
            return Some(whole.bytes);
        }
        if whole.bytes.len() < length && length <= BODY_BYTES_MAX {
            if self.0.len() == INCOMPLETE_MAX {
                self.0.pop_front();
            }
            self.0.push_back((from, whole));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_arrives_whole_or_not_at_all() {
        let body: Vec<u8> = (0..=250).cycle().take(3 * CALL_FRAME_BYTES + 7).collect();
        let (mut assembly, mut complete) = (Assembly::default(), Vec::new());
        for (number, frame) in split(9, false, &body).enumerate() {
            complete.extend(assembly.add(MemberId(1), frame.clone()));
            if number != 1 {
                assert_eq!(assembly.add(MemberId(2), frame), None, "the second frame is lost");
            }
        }
        assert_eq!(complete, [body]);
        assert!(assembly.0.is_empty());
    }

    #[test]
    fn incomplete_bodies_take_bounded_memory() {
        let mut assembly = Assembly::default();
        let first = |id, length| CallFrame { id, is_reply: false, offset: 0, length, bytes: vec![1] };
        assert_eq!(assembly.add(MemberId(1), first(0, u32::MAX)), None);
        assert!(assembly.0.is_empty());
        (0..1000).for_each(|id| assert_eq!(assembly.add(MemberId(1), first(id, 2)), None));
        assert_eq!(assembly.0.len(), INCOMPLETE_MAX);
    }
}
