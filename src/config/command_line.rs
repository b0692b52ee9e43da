//! A configured shell command whose passwords are masked for display.
//!
//! This module must never run the command, and must only display it in masked form.

use super::conninfo::mask_ranges;

/// A command line for the shell.
#[derive(Clone, PartialEq, Eq, derive_more::Debug, derive_more::Display)]
#[debug("CommandLine({:?})", self.masked())]
#[display("{}", self.masked())]
pub struct CommandLine(String);

impl CommandLine {
    pub(crate) fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// Returns the unmasked text, including secrets. Use it to run the command, never to display it.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns the text with anything that looks like a password masked.
    pub fn masked(&self) -> String {
        mask(&self.0)
    }

    /// Returns whether the command contains something that looks like a password.
    pub fn has_secret(&self) -> bool {
        self.masked() != self.0
    }
}

/// Returns `command` with the value after `password=` masked (as in `PGPASSWORD=…`). The value ends at the next space outside
/// quotes.
fn mask(command: &str) -> String {
    const WORD: &str = "password";
    let lower = command.to_ascii_lowercase();
    let mut ranges = Vec::new();
    let mut from = 0;
    while let Some(found) = lower[from..].find(WORD) {
        from += found + WORD.len();
        if command[from..].trim_start().starts_with('=') {
            let equals = from + command[from..].find('=').unwrap_or(0) + 1;
            let start = equals + (command[equals..].len() - command[equals..].trim_start().len());
            let end = shell_word_end(command, start);
            ranges.push(start..end);
            from = end;
        }
    }
    mask_ranges(command, &ranges)
}

fn shell_word_end(command: &str, start: usize) -> usize {
    let mut quote = None;
    for (offset, c) in command[start..].char_indices() {
        match quote {
            None if c.is_whitespace() => return start + offset,
            None if c == '\'' || c == '"' => quote = Some(c),
            Some(open) if c == open => quote = None,
            _ => {}
        }
    }
    command.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_in_commands_are_masked() {
        assert_eq!(mask("PGPASSWORD='a b' pg_ctl start"), "PGPASSWORD=******** pg_ctl start");
        assert_eq!(mask("x --password=s3cret y"), "x --password=******** y");
        assert_eq!(mask("x --no-password"), "x --no-password");
        assert_eq!(mask("password = é"), "password = ********");
        assert!(!CommandLine::new("x --no-password").has_secret());
    }
}
