//! Text files that users saved. This module decodes the encoding that a file itself indicates, identifies characters that only
//! look like plain text, and suggests the word that a user probably meant. It must never guess a code page: ambiguous input is
//! rejected, with its position and a remedy.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use std::fmt;

/// Bytes that are not text, or text in an unknown code page.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct NotText {
    /// The text that could be decoded before the error.
    pub before: String,
    found: InvalidContent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InvalidContent {
    Byte,
    Nul,
    BrokenUtf16,
}

impl NotText {
    /// Returns the line and column of the error, counted from 1.
    pub fn place(&self) -> (usize, usize) {
        let line = self.before.matches('\n').count() + 1;
        let column = self.before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        (line, column)
    }

    /// Returns the problem, without its position.
    pub const fn problem(&self) -> &'static str {
        match self.found {
            InvalidContent::Byte => "is not UTF-8 from here on",
            InvalidContent::Nul => "contains a NUL byte here, so it is not a text file",
            InvalidContent::BrokenUtf16 => "is marked as UTF-16, but is not valid UTF-16",
        }
    }

    /// Returns the remedy. Only the file's author knows which code page it uses.
    pub const fn remedy(&self) -> &'static str {
        "save the file as UTF-8"
    }
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (line, column) = self.place();
        write!(f, "line {line}, column {column}: the file {}; {}", self.problem(), self.remedy())
    }
}

/// Returns the text of a file in UTF-8 or UTF-16, with or without a byte order mark. The mark is not part of the result. Lines
/// end in a line feed, even if only a carriage return ended them in the file.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((unmarked(bytes), 0));
    let bytes = &bytes[mark..];
    let text = if encoding == UTF_8 {
        match std::str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(error) => {
                let before = String::from_utf8_lossy(&bytes[..error.valid_up_to()]).into_owned();
                return Err(NotText { before, found: InvalidContent::Byte });
            }
        }
    } else {
        let decoded = encoding.decode_without_bom_handling_and_without_replacement(bytes);
        let broken = || NotText { before: String::new(), found: InvalidContent::BrokenUtf16 };
        decoded.ok_or_else(broken)?.into_owned()
    };
    if let Some(at) = text.find('\0') {
        return Err(NotText { before: text[..at].to_owned(), found: InvalidContent::Nul });
    }
    Ok(if text.contains('\n') { text } else { text.replace('\r', "\n") })
}

/// Detects UTF-16 without a byte order mark. The files that pgfo reads begin with two ASCII characters, so the NUL bytes
/// between them identify UTF-16.
fn unmarked(bytes: &[u8]) -> &'static Encoding {
    match bytes {
        [first, 0, second, 0, ..] if *first != 0 && *second != 0 => UTF_16LE,
        [0, first, 0, second, ..] if *first != 0 && *second != 0 => UTF_16BE,
        _ => UTF_8,
    }
}

/// A character that a word processor, a mail program or a wiki substitutes for a plain one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confusable {
    /// The character.
    pub found: char,
    pub name: &'static str,
    /// What the user should do about the character.
    pub remedy: &'static str,
}

impl fmt::Display for Confusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (U+{:04X})", self.name, u32::from(self.found))
    }
}

/// Returns the look-alike for `c` if it is a character that cannot be told apart by sight: a special space or a zero-width
/// character.
pub fn invisible(c: char) -> Option<Confusable> {
    let (name, remedy) = match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a non-breaking space", "write a plain space instead"),
        '\u{2000}'..='\u{2006}' | '\u{2008}'..='\u{200a}' | '\u{3000}' => {
            ("a typographic space", "write a plain space instead")
        }
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            ("an invisible character", "delete it")
        }
        _ => return None,
    };
    Some(Confusable { found: c, name, remedy })
}

/// Returns the look-alike for `c`, including typographic quotes and dashes.
pub fn confusable(c: char) -> Option<Confusable> {
    let (name, remedy) = match c {
        '“' | '”' | '„' | '‟' | '«' | '»' => ("a typographic quote", "write a plain \" instead"),
        '‘' | '’' | '‚' | '‛' | '´' => ("a typographic quote", "write a plain ' instead"),
        '‐'..='―' | '−' => ("a typographic dash", "write a plain - instead"),
        _ => return invisible(c),
    };
    Some(Confusable { found: c, name, remedy })
}

/// Returns the first look-alike character in a line. Lines are counted from 1.
pub fn odd_in_line(text: &str, line: usize) -> Option<Confusable> {
    text.lines().nth(line.checked_sub(1)?)?.chars().find_map(confusable)
}

/// Returns a number followed by the singular or the plural of a noun.
pub fn counted(number: impl fmt::Display, singular: &str, plural: &str) -> String {
    let number = number.to_string();
    format!("{number} {}", if number == "1" { singular } else { plural })
}

/// Returns the candidate that `word` was probably meant to be, if one is close enough.
pub fn closest<'c>(word: &str, candidates: impl IntoIterator<Item = &'c str>) -> Option<&'c str> {
    /// Two edits in a long word, or a transposition, score above this limit. Unrelated words do not.
    const SIMILARITY_MIN: f64 = 0.7;
    let word = word.to_ascii_lowercase().replace('-', "_");
    candidates
        .into_iter()
        .map(|candidate| (strsim::normalized_damerau_levenshtein(&word, candidate), candidate))
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_file_marks_is_decoded() {
        let text = "name = \"nödel\"\r\n";
        let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Vec<u8>>();
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        let with = |mark: &[u8], rest: &[u8]| [mark, rest].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            with(b"\xef\xbb\xbf", text.as_bytes()),
            with(b"\xff\xfe", &little),
            with(b"\xfe\xff", &big),
            little.clone(),
            big.clone(),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(b"a = 1\rb = 2\r").as_deref(), Ok("a = 1\nb = 2\n"));
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn a_code_page_is_never_guessed() {
        let refused = decode(b"a = 1\nb = \"n\xf6del\"\n").unwrap_err();
        assert_eq!(refused.place(), (2, 7));
        assert_eq!(
            refused.to_string(),
            "line 2, column 7: the file is not UTF-8 from here on; save the file as UTF-8"
        );
        assert!(decode(b"ab\0").is_err());
        assert!(decode(b"\xff\xfe\x00\xd8").is_err());
    }

    #[test]
    fn confusable_characters_are_named() {
        assert_eq!(confusable('“').unwrap().remedy, "write a plain \" instead");
        assert_eq!(confusable('\u{a0}').unwrap().to_string(), "a non-breaking space (U+00A0)");
        assert_eq!(confusable('ö').or(confusable('"')), None);
        assert_eq!(invisible('“'), None, "a password may contain it");
    }
}
