//! Determines the width of text output and wraps text to fit. Text is never truncated: it continues on the next line.

use comfy_table::{Row, Table, presets};
use std::io;

const WIDTH: usize = 80;

/// Returns the line width: the value of `COLUMNS`, else the terminal's width, else 80.
pub(crate) fn width() -> usize {
    let said = std::env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok());
    let seen = || rustix::termios::tcgetwinsize(io::stdout()).ok().map(|size| usize::from(size.ws_col));
    said.filter(|width| *width > 0).or_else(|| seen().filter(|width| *width > 0)).unwrap_or(WIDTH)
}

/// Returns a table without borders, with two spaces between its columns.
pub(crate) fn plain_table(header: impl Into<Row>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);
    table.column_iter_mut().for_each(|column| _ = column.set_padding((0, 2)));
    table
}

/// Wraps the text into lines of at most `width` characters. The first line begins with `mark`, and the others are indented by
/// its length.
pub fn wrapped(mark: &str, text: &str, width: usize) -> String {
    let indent = mark.chars().count();
    let (mut lines, mut used) = (mark.to_owned(), indent);
    for unit in units(&pgfo_system::advice::completed(text)) {
        let length = unit.chars().count();
        if used > indent && used + 1 + length > width {
            lines.push('\n');
            lines.push_str(&" ".repeat(indent));
            used = indent;
        } else if used > indent {
            lines.push(' ');
            used += 1;
        }
        lines.push_str(&unit);
        used += length;
    }
    lines
}

/// Splits the text into unbreakable units: words, and commands in backticks. A command stays whole even if it is longer than a
/// line, because readers paste it.
fn units(text: &str) -> Vec<String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let has_one_tick = |word: &str| word.matches('`').count() % 2 == 1;
    let mut units = Vec::new();
    let mut rest = &words[..];
    while let Some(first) = rest.first() {
        let closes = || rest[1..].iter().position(|word| has_one_tick(word));
        let command = has_one_tick(first).then(closes).flatten().map(|at| rest[..at + 2].join(" "));
        rest = &rest[command.as_ref().map_or(1, |command| command.split(' ').count())..];
        units.push(command.unwrap_or_else(|| (*first).to_owned()));
    }
    units
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_between_words_and_not_within_commands() {
        let text = "stopped; start it by (`pgfo postgres start` there), or see why";
        let lines = wrapped("! ", text, 30);
        assert_eq!(lines, "! stopped; start it by\n  (`pgfo postgres start`\n  there), or see why");
        let lines = wrapped("- ", text, 18);
        assert_eq!(lines, "- stopped; start\n  it by\n  (`pgfo postgres start`\n  there), or see\n  why");
    }

    #[test]
    fn a_long_word_is_not_cut() {
        assert_eq!(wrapped("", "at node1.example.com:7654, up", 10), "at\nnode1.example.com:7654,\nup");
    }
}
