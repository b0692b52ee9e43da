//! The frames of a call from one daemon to another. Unlike a message, a call is not recorded and may span many frames.

use serde::{Deserialize, Serialize};

/// The most bytes of a request or a reply that one frame carries.
pub const CALL_FRAME_BYTES: usize = 8 * 1024;

/// A part of a request or of its reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallFrame {
    /// The caller's ID of the call.
    pub id: u64,
    pub is_reply: bool,
    /// The position of `bytes` in the request or reply.
    pub offset: u32,
    /// The length of the whole request or reply.
    pub length: u32,
    pub bytes: Vec<u8>,
}
