//! Text that users saved or typed. This module decodes files, identifies characters that only look like plain text, and suggests
//! the word that a user probably meant. It must never guess an encoding: other input is rejected, with its position and a remedy.

use encoding_rs::UTF_8;
use std::fmt;

/// A file that is not text, or text in an unknown encoding.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct NotText {
    /// The text before the error.
    pub before: String,
    /// The problem, without its position.
    pub problem: &'static str,
    pub remedy: &'static str,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.before.matches('\n').count() + 1;
        let column = self.before.chars().rev().take_while(|c| *c != '\n').count() + 1;
        write!(f, "line {line}, column {column}: the file {}; {}", self.problem, self.remedy)
    }
}

/// Returns the text of a file in UTF-8, or in UTF-16 with a byte order mark. The mark is not part of the result.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    const AS_UTF_8: &str = "save the file as UTF-8";
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    // With only carriage returns, the file would be one line, and a comment at its start would hide all settings.
    let is_one_line = !text.contains('\n');
    for (at, c) in text.char_indices() {
        let (problem, remedy) = match c {
            '\0' => {
                ("contains a NUL byte here, so it is binary, or UTF-16 without a byte order mark", AS_UTF_8)
            }
            '\r' if is_one_line => ("ends this line with only a carriage return", "save it with LF or CRLF"),
            '\u{fffd}' if is_malformed && encoding == UTF_8 => ("is not UTF-8 from here on", AS_UTF_8),
            '\u{fffd}' if is_malformed => ("is marked as UTF-16, but is not UTF-16 from here on", AS_UTF_8),
            _ => continue,
        };
        return Err(NotText { before: text[..at].to_owned(), problem, remedy });
    }
    Ok(text.into_owned())
}

/// The remedy for a file in which no PEM section was found.
pub const PEM_REMEDY: &str = "save it as PEM in UTF-8, with LF or CRLF";

/// Like [`decode`], for a file of which only the parts in ASCII matter, such as the sections of a PEM file.
pub fn decode_lossy(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

/// A character that a word processor, a mail program or a wiki substitutes for a plain one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{name} (U+{:04X})", u32::from(*found))]
pub struct Confusable {
    /// The character.
    pub found: char,
    pub name: &'static str,
    /// What the user should do about the character.
    pub remedy: &'static str,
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
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn an_encoding_is_never_guessed() {
        let refusal = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        let latin1 = b"a = 1\nb = \"n\xf6del\"\n";
        assert_eq!(
            refusal(latin1),
            "line 2, column 7: the file is not UTF-8 from here on; save the file as UTF-8"
        );
        assert!(decode_lossy(latin1).starts_with("a = 1\n"));
        assert!(refusal(b"a\0=\0\xf6\0").starts_with("line 1, column 2: the file contains a NUL byte"));
        assert!(
            refusal(b"\xff\xfea\0\n\0\x00\xd8").starts_with("line 2, column 1: the file is marked as UTF-16")
        );
        assert!(refusal(b"# a\rb = 2\r").starts_with("line 1, column 4: the file ends this line with only"));
        assert_eq!(decode("\u{fffd}".as_bytes()).as_deref(), Ok("\u{fffd}"));
    }

    #[test]
    fn confusable_characters_are_named() {
        assert_eq!(confusable('“').unwrap().remedy, "write a plain \" instead");
        assert_eq!(confusable('\u{a0}').unwrap().to_string(), "a non-breaking space (U+00A0)");
        assert_eq!(confusable('ö').or(confusable('"')), None);
        assert_eq!(invisible('“'), None, "a password may contain it");
    }
}
