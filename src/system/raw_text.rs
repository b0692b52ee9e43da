//! Carries bytes that are not UTF-8 through strings. PostgreSQL accepts any bytes in its configuration files, such as a path in
//! Latin-1, and returns them unchecked. Each such byte is represented by a private-use character, and becomes the same byte again
//! in a file, a path or a command line. No code page is guessed.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

/// A byte is represented by this code point plus its value, which is at least 0x80. The range is in the last private-use plane.
const BASE: u32 = 0x10_FE00;

/// Returns the text that represents these bytes.
pub fn decode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().filter_map(|byte| char::from_u32(BASE + u32::from(*byte))));
    }
    text
}

/// Returns the bytes that a text represents.
pub fn encode(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for c in text.chars() {
        match byte_of(c) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(c.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    bytes
}

/// Like [`encode`], for a path or an argument of a program.
pub fn os_string(text: &str) -> OsString {
    OsString::from_vec(encode(text))
}

/// Like [`encode`], for the contents of a file into which text was inserted.
pub fn encode_within(contents: &[u8]) -> Vec<u8> {
    encode(&decode(contents))
}

/// Returns whether a text represents bytes that are not UTF-8.
pub fn has_raw_bytes(text: &str) -> bool {
    text.chars().any(|c| byte_of(c).is_some())
}

fn byte_of(c: char) -> Option<u8> {
    u8::try_from(u32::from(c).checked_sub(BASE)?).ok().filter(|byte| !byte.is_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_come_back_unchanged() {
        for bytes in [&b"b\xfccher"[..], b"\xc3", b"\xe2\x82'\xff\x80", b"\xc3\xbc\xfc"] {
            let text = decode(bytes);
            assert!(has_raw_bytes(&text) && encode(&text) == bytes, "{bytes:?}");
            assert_eq!(
                encode_within(&[bytes, b" ", text.as_bytes()].concat()),
                [bytes, b" ", bytes].concat()
            );
        }
        assert!(decode("bücher".as_bytes()) == "bücher" && !has_raw_bytes("bücher"));
    }
}
