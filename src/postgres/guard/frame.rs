//! Frames on the guard's socket: a four-byte little-endian length, followed by bincode. The length is checked before anything
//! is allocated. This module never reads or writes a socket itself.

use bincode::Options;
pub use pgfo_guard::text::{TEXT_BYTES_MAX, cut_text};
use serde::{Serialize, de::DeserializeOwned};

/// The maximum size of a frame body, in bytes. The largest value is a status with two texts. Texts are truncated to
/// [`TEXT_BYTES_MAX`], so 2 KiB is enough.
pub const FRAME_BYTES_MAX: usize = 2048;
/// The size of the length prefix of each frame, in bytes.
pub const LENGTH_BYTES: usize = 4;

/// An invalid frame.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The length prefix is zero or exceeds the limit.
    #[error("invalid frame length {len}: it must be between 1 and {FRAME_BYTES_MAX} bytes")]
    Length { len: usize },
    /// The body cannot be decoded, or exceeds the limit when encoded.
    #[error("a frame's body is malformed or too long: {0}")]
    Body(#[from] bincode::Error),
}

fn codec() -> impl Options {
    bincode::DefaultOptions::new().with_fixint_encoding().with_limit(FRAME_BYTES_MAX as u64)
}

/// Appends one frame to `out`. On an error, `out` is unchanged.
pub fn encode<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), FrameError> {
    let body = codec().serialize(value)?;
    let len = u32::try_from(body.len()).map_err(|_| FrameError::Length { len: body.len() })?;
    out.extend_from_slice(&len.to_le_bytes());
    out.extend_from_slice(&body);
    Ok(())
}

/// Removes the first complete frame from `buf` and returns it. Returns `None` if it has not fully arrived yet.
///
/// # Errors
/// Returns an error if the data is not a valid frame. The connection is then unusable.
pub fn take<T: DeserializeOwned>(buf: &mut Vec<u8>) -> Result<Option<T>, FrameError> {
    let Some((head, rest)) = buf.split_first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let len = body_len(*head)?;
    if rest.len() < len {
        return Ok(None);
    }
    let value = decode(&rest[..len])?;
    buf.drain(..LENGTH_BYTES + len);
    Ok(Some(value))
}

/// Returns the length of the body that follows this length prefix, in bytes.
pub fn body_len(head: [u8; LENGTH_BYTES]) -> Result<usize, FrameError> {
    let len = u32::from_le_bytes(head) as usize;
    if len == 0 || len > FRAME_BYTES_MAX { Err(FrameError::Length { len }) } else { Ok(len) }
}

/// Decodes one body. Trailing bytes are an error.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, FrameError> {
    Ok(codec().reject_trailing_bytes().deserialize(body)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guard::protocol::{ClientFrame, Request, RequestNumber};

    fn frame() -> ClientFrame {
        ClientFrame { number: RequestNumber(7), request: Request::Fence { why: "test".into() } }
    }

    #[test]
    fn a_frame_survives_being_cut_anywhere() {
        let mut whole = Vec::new();
        encode(&frame(), &mut whole).unwrap();
        for cut in 0..whole.len() {
            let mut buf = whole[..cut].to_vec();
            assert!(take::<ClientFrame>(&mut buf).unwrap().is_none());
            buf.extend_from_slice(&whole[cut..]);
            assert_eq!(take::<ClientFrame>(&mut buf).unwrap(), Some(frame()));
            assert!(buf.is_empty());
        }
    }

    #[test]
    fn garbage_is_an_error_and_allocates_nothing() {
        assert!(take::<ClientFrame>(&mut vec![0xff; 64]).is_err());
        assert!(take::<ClientFrame>(&mut vec![0; 64]).is_err());
        let mut huge_text = 24_u32.to_le_bytes().to_vec();
        huge_text.extend_from_slice(&1_u64.to_le_bytes());
        huge_text.extend_from_slice(&4_u32.to_le_bytes());
        huge_text.extend_from_slice(&u64::MAX.to_le_bytes());
        huge_text.extend_from_slice(&[0; 4]);
        assert!(take::<ClientFrame>(&mut huge_text).is_err());
    }

    #[test]
    fn texts_are_cut_at_a_character() {
        let cut = cut_text("é".repeat(TEXT_BYTES_MAX));
        assert_eq!(cut.len(), TEXT_BYTES_MAX);
        let too_long = Request::Fence { why: "x".repeat(FRAME_BYTES_MAX) };
        assert!(
            encode(&ClientFrame { number: RequestNumber(1), request: too_long }, &mut Vec::new()).is_err()
        );
    }
}
