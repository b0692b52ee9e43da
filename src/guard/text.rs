//! Limits the length of the texts in the guard's messages, so that every message fits into a frame.

use pgfo_events::prelude::*;

/// The maximum length of a text in a message.
pub const TEXT_BYTES_MAX: usize = 400;

/// Truncates a text to [`TEXT_BYTES_MAX`], at a character boundary.
pub fn cut_text(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}
