//! Manages pgfo's lines in files that pgfo does not own. The lines are enclosed in two marker lines, so that they can be
//! replaced or removed. All other bytes are preserved.

use super::conf_file;
use pgfo_system::raw_text;

/// The marker that precedes pgfo's lines.
const BEGIN: &str = "# Written by pgfo: `pgfo init --undo` takes these lines back.";
const END: &str = "# End of what pgfo wrote.";

/// Where the lines go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockPosition {
    /// Before all other lines, for files in which the first matching line wins, such as `pg_hba.conf`.
    Top,
    /// Before the first include of `postgresql.conf`, in which the last line wins. An existing block stays where it is.
    BeforeIncludes,
}

/// Returns the text with `lines` replacing the lines that pgfo wrote earlier. If `lines` is empty, pgfo's block is removed.
pub fn renewed(text: &[u8], lines: &[String], place: BlockPosition) -> Vec<u8> {
    let others = match find(text) {
        Some((from, to)) => [&text[..from], &text[to..]].concat(),
        None => text.to_vec(),
    };
    if lines.is_empty() {
        return others;
    }
    let block = raw_text::encode(&format!("{BEGIN}\n{}\n{END}\n", lines.join("\n")));
    match place {
        BlockPosition::Top => [block, others].concat(),
        BlockPosition::BeforeIncludes => match find(text) {
            Some((from, to)) => [&text[..from], &block, &text[to..]].concat(),
            None => conf_file::with_block(text, &block),
        },
    }
}

/// Returns the numbers of the lines of pgfo's block, counted from 1. The range is empty if there is no block.
pub fn line_numbers(text: &[u8]) -> std::ops::Range<usize> {
    let number = |at: usize| conf_file::lines(&text[..at]).count() + 1;
    find(text).map_or(0..0, |(from, to)| number(from)..number(to))
}

/// Returns the lines that pgfo wrote, if any.
pub fn lines(text: &[u8]) -> Vec<String> {
    let Some((from, to)) = find(text) else { return Vec::new() };
    let text = raw_text::decode(&text[from..to]);
    text.lines().skip(1).take_while(|line| line.trim_end() != END).map(str::to_owned).collect()
}

/// Returns the byte range of pgfo's block, including both markers. An editor may have changed the line endings.
fn find(text: &[u8]) -> Option<(usize, usize)> {
    let mut from = None;
    let mut at = 0;
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        let is = |what: &str| line.trim_ascii_end() == what.as_bytes();
        if is(BEGIN) {
            from = from.or(Some(at));
        }
        at += line.len();
        if let Some(from) = from.filter(|_| is(END)) {
            return Some((from, at));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_come_once_and_leave_no_trace() {
        // The text is not UTF-8, and has CRLF line endings.
        let before = b"# L\xf6sung\r\nport = 5432\r\n".to_vec();
        for place in [BlockPosition::Top, BlockPosition::BeforeIncludes] {
            let one = renewed(&before, &["a = 1".to_owned()], place);
            let two = renewed(&one, &["a = 2".to_owned(), "b = 3".to_owned()], place);
            assert_eq!(lines(&two), ["a = 2", "b = 3"]);
            assert_eq!(two.len(), renewed(&two, &lines(&two), place).len());
            assert_eq!(two.starts_with(BEGIN.as_bytes()), place == BlockPosition::Top);
            assert_eq!(renewed(&two, &[], place), before);
            // Simulate an editor that saves with Windows line endings.
            let saved = String::from_utf8_lossy(&two).replace("\r\n", "\n").replace('\n', "\r\n");
            assert_eq!(lines(saved.as_bytes()), ["a = 2", "b = 3"]);
            assert!(!String::from_utf8_lossy(&renewed(saved.as_bytes(), &[], place)).contains("pgfo"));
        }
        let no_end = renewed(b"port = 1", &["a = 1".to_owned()], BlockPosition::BeforeIncludes);
        assert!(no_end.starts_with(b"port = 1\n# Written"));
    }
}
