//! Reads and edits files in the syntax of `postgresql.conf` without a running server. Edits preserve all other bytes.

use anyhow::{Context as _, ensure};
use pgfo_postgres::format::files::{DEPTH_MAX, Files as _, LocalFiles};
use pgfo_postgres::format::values::escaped;
use pgfo_postgres::included::is_included;
use pgfo_system::limited;
use pgfo_system::raw_text;
use std::path::{Path, PathBuf};

pub use pgfo_postgres::format::files::AUTO_CONF;

/// A line that sets a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub file: PathBuf,
    /// The line number, counted from 1.
    pub line: usize,
    /// The name in lower case.
    pub name: String,
    pub value: String,
}

/// Returns the assignments of a file and of the files that it includes, in the order in which PostgreSQL reads them. The files
/// that pgfo includes are left out, because their values are not the operator's.
pub fn assignments(file: &Path) -> anyhow::Result<Vec<Assignment>> {
    let mut found = Vec::new();
    collect(file, 0, &mut found)?;
    Ok(found)
}

fn collect(file: &Path, depth: usize, found: &mut Vec<Assignment>) -> anyhow::Result<()> {
    ensure!(depth <= DEPTH_MAX, "the includes that lead to {} are nested too deeply", file.display());
    let text = limited::read(file).with_context(|| format!("could not read {}", file.display()))?;
    for (index, line) in lines(&text).enumerate() {
        let Some((name, value)) = parse(line) else { continue };
        let named = file.with_file_name(raw_text::os_string(&value));
        let included = match name.as_str() {
            "include" => vec![named],
            "include_if_exists" if is_included(&named) => continue,
            "include_if_exists" => named.exists().then_some(named).into_iter().collect(),
            "include_dir" => LocalFiles.included(&named)?,
            _ => {
                found.push(Assignment { file: file.to_path_buf(), line: index + 1, name, value });
                continue;
            }
        };
        included.iter().try_for_each(|file| collect(file, depth + 1, found))?;
    }
    Ok(())
}

/// Returns the contents of a file, or `None` if it does not exist.
pub fn read_if_there(file: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    Ok(LocalFiles.read(file)?)
}

/// Returns the lines with their line ends.
pub fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split_inclusive(|byte| *byte == b'\n')
}

/// Returns whether `name` is a setting's name, and not a directive or other syntax.
pub fn is_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(is_name_character) && !is_include(name)
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '.' || !c.is_ascii()
}

fn is_include(name: &str) -> bool {
    ["include", "include_if_exists", "include_dir"].iter().any(|word| word.eq_ignore_ascii_case(name))
}

/// Returns the lower-case name and the unquoted value of a line, unless it is empty or a comment.
pub fn parse(line: &[u8]) -> Option<(String, String)> {
    // Nearly all of postgresql.conf is comments, and a daemon reads it repeatedly.
    if line.trim_ascii_start().starts_with(b"#") {
        return None;
    }
    let line = raw_text::decode(line);
    let line = line.trim();
    let (name, rest) = line.split_at(line.find(|c| !is_name_character(c))?);
    let rest = rest.trim_start();
    let rest = rest.strip_prefix('=').unwrap_or(rest).trim_start();
    let value = match rest.strip_prefix('\'') {
        Some(quoted) => unquoted(quoted.as_bytes()).0,
        None => rest.split(|c: char| c == '#' || c.is_whitespace()).next()?.to_owned(),
    };
    (!name.is_empty()).then(|| (name.to_ascii_lowercase(), value))
}

/// Returns the value of `text` if it is exactly one quoted string, which a comment or the semicolon of a statement may follow.
pub fn quoted_value(text: &str) -> Option<String> {
    let (value, rest) = unquoted(text.trim().strip_prefix('\'')?.as_bytes());
    matches!(rest?.trim_ascii(), [] | [b';'] | [b'#', ..]).then_some(value)
}

/// Returns the value up to the closing quote, and what follows that quote if there is one.
fn unquoted(text: &[u8]) -> (String, Option<Vec<u8>>) {
    let (mut value, mut bytes) = (Vec::new(), text.iter().copied().peekable());
    while let Some(byte) = bytes.next() {
        value.push(match byte {
            b'\'' if bytes.next_if_eq(&b'\'').is_none() => {
                return (raw_text::decode(&value), Some(bytes.collect()));
            }
            b'\\' => match bytes.next().unwrap_or(b'\\') {
                b'b' => 8,
                b'f' => 12,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                first @ b'0'..=b'7' => {
                    let more = std::iter::from_fn(|| bytes.next_if(|digit| matches!(digit, b'0'..=b'7')));
                    more.take(2).fold(first - b'0', |code, digit| code.wrapping_mul(8) | (digit - b'0'))
                }
                other => other,
            },
            other => other,
        });
    }
    (raw_text::decode(&value), None)
}

/// Returns the line that sets a setting, without a line end.
pub fn line(name: &str, value: &str) -> String {
    let value = escaped(value).replace('\n', r"\n").replace('\r', r"\r");
    format!("{name} = '{value}'")
}

/// Returns the offset of the first include directive. Lines before it cannot override an included file.
pub fn first_include(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    for line in lines(text) {
        if parse(line).is_some_and(|(name, _)| is_include(&name)) {
            return Some(at);
        }
        at += line.len();
    }
    None
}

/// Returns the text with `block` inserted before the first include directive, or at the end if there is none.
pub fn with_block(text: &[u8], block: &[u8]) -> Vec<u8> {
    let (before, after) = text.split_at(first_include(text).unwrap_or(text.len()));
    let ends: &[u8] = if before.is_empty() || before.ends_with(b"\n") { b"" } else { b"\n" };
    [before, ends, block, after].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_postgresql_reads_them() {
        for (text, name, value) in [
            ("TimeZone Europe/Berlin\r\n", "timezone", "Europe/Berlin"),
            ("\twork_mem=4MB# it's small", "work_mem", "4MB"),
            (r"app.x = 'a''b\'c # \\ \101\n' # 'd'", "app.x", "a'b'c # \\ A\n"),
            ("x = ''", "x", ""),
        ] {
            let parsed = Some((name.to_owned(), value.to_owned()));
            assert_eq!(parse(text.as_bytes()), parsed);
            assert_eq!(parse(line(name, value).as_bytes()), parsed);
        }
        assert_eq!([parse(b"#port = 1"), parse(b" \n")], [None, None]);
    }

    #[test]
    fn includes_are_followed_in_order_and_a_loop_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        std::fs::create_dir(dir.path().join("d")).unwrap();
        write("main", "a = 1\ninclude_if_exists 'none'\ninclude_dir = 'd'\na = 4");
        for (name, text) in [("d/b.conf", "a = 3"), ("d/B.conf", "a = 2"), ("d/c.conf~", "a = 0")] {
            write(name, text);
        }
        let found = assignments(&dir.path().join("main")).unwrap();
        assert_eq!(found.iter().map(|a| a.value.as_str()).collect::<String>(), "1234");
        write("main", "include 'main'");
        assert!(assignments(&dir.path().join("main")).unwrap_err().to_string().contains("too deeply"));
    }
}
