//! Parses the syntax of `repmgr.conf`: `key = value` lines as in `postgresql.conf`, comments, and include directives.

use super::{SourceLocation, Unfit};
use pgfo_system::text::confusable;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::str::Chars;

/// Maximum nesting depth of included files. PostgreSQL has the same limit.
const DEPTH_MAX: usize = 10;
/// Maximum total number of files read. Two files that include each other twice would otherwise be read a thousand times.
const FILES_MAX: usize = 100;

/// Maximum number of settings read. repmgr has fewer than a hundred.
const SETTINGS_MAX: usize = 1000;

/// The kind of an include directive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Include {
    File,
    FileIfExists,
    /// All `*.conf` files in a directory, sorted by name.
    Directory,
}

/// Reads the target of an include directive. Returns the paths and contents of the files, or an error message.
pub type Included<'a> = dyn Fn(Include, &Path) -> Result<Vec<(PathBuf, String)>, String> + 'a;

/// One `key = value` setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) place: SourceLocation,
    pub(super) key: String,
    pub(super) value: String,
}

impl Setting {
    /// Reads the value in the same way as repmgr, which ignores whatever follows the digits.
    pub(super) fn integer(&self) -> Option<i64> {
        let text = self.value.trim_start();
        let end = text.char_indices().find(|(at, c)| !(c.is_ascii_digit() || *at == 0 && "+-".contains(*c)));
        if text.is_empty() { Some(0) } else { text[..end.map_or(text.len(), |(at, _)| at)].parse().ok() }
    }
}

/// Parses `text`, the contents of the file `path`, and the files that it includes.
pub(super) fn read(path: &Path, text: &str, included: &Included<'_>) -> Result<Vec<Setting>, Unfit> {
    let mut reader = Reader { included, files: 0, settings: Vec::new() };
    reader.read(path, text, 0)?;
    Ok(reader.settings)
}

struct Reader<'a> {
    included: &'a Included<'a>,
    files: usize,
    settings: Vec<Setting>,
}

impl Reader<'_> {
    fn read(&mut self, path: &Path, text: &str, depth: usize) -> Result<(), Unfit> {
        for (line, text) in (1..).zip(text.lines()) {
            let place = SourceLocation { file: (depth > 0).then(|| path.to_path_buf()), line: Some(line) };
            let (key, value) = match setting(text) {
                Ok(None) => continue,
                Ok(Some(read)) => read,
                Err(why) => return Err(Unfit::at(place, why)),
            };
            let include = match key.to_ascii_lowercase().as_str() {
                "include" => Include::File,
                "include_if_exists" => Include::FileIfExists,
                "include_dir" => Include::Directory,
                _ if self.settings.len() == SETTINGS_MAX => {
                    return Err(Unfit::at(
                        place,
                        format!("the file has more than {SETTINGS_MAX} settings, so it is not a repmgr.conf"),
                    ));
                }
                _ => {
                    self.settings.push(Setting { place, key, value });
                    continue;
                }
            };
            // As in PostgreSQL, a relative path is resolved from the directory of the including file.
            let target = path.parent().unwrap_or(Path::new("")).join(value);
            let files = (self.included)(include, &target).map_err(|why| Unfit::at(place.clone(), why))?;
            self.files += files.len();
            if depth == DEPTH_MAX || self.files > FILES_MAX {
                let why = format!(
                    "includes are nested more than {DEPTH_MAX} levels deep, or exceed {FILES_MAX} files in total: do \
                     the files include each other?"
                );
                return Err(Unfit::at(place, why));
            }
            for (path, text) in files {
                self.read(&path, &text, depth + 1)?;
            }
        }
        Ok(())
    }
}

/// Parses one line. Returns `None` for a blank line or a comment.
fn setting(line: &str) -> Result<Option<(String, String)>, String> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let end = line.find(|c: char| c == '=' || c.is_whitespace()).unwrap_or(line.len());
    let (key, rest) = line.split_at(end);
    if key.is_empty() || !key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        return Err("this line is not valid repmgr.conf syntax: write `key = 'value'`".to_owned());
    }
    let rest = rest.trim_start();
    let rest = rest.strip_prefix('=').unwrap_or(rest).trim_start();
    // Unlike PostgreSQL, repmgr distinguishes upper and lower case in the names of settings.
    Ok(Some((key.to_owned(), value(rest)?)))
}

fn value(text: &str) -> Result<String, String> {
    let Some(quoted) = text.strip_prefix('\'') else {
        if let Some(found) = text.chars().next().and_then(confusable) {
            return Err(format!("the value begins with {found}: {}", found.remedy));
        }
        // Old repmgr releases read everything up to the comment, including spaces.
        let plain = text.split('#').next().unwrap_or_default().trim_end();
        let inner = plain.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        return Ok(inner.unwrap_or(plain).to_owned());
    };
    let mut value = String::new();
    let mut chars = quoted.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' => value.extend(escaped(&mut chars)),
            '\'' if chars.next_if_eq(&'\'').is_none() => {
                let behind: String = chars.collect();
                return match behind.trim_start() {
                    "" => Ok(value),
                    rest if rest.starts_with('#') => Ok(value),
                    _ => {
                        Err("unexpected text follows the closing quote: to include a quote in a value, write it twice".to_owned())
                    }
                };
            }
            _ => value.push(c),
        }
    }
    Err("the quote is not closed".to_owned())
}

/// Reads what follows a backslash in a quoted value.
fn escaped(chars: &mut Peekable<Chars<'_>>) -> Option<char> {
    let digits = std::iter::from_fn(|| chars.next_if(|c| c.is_digit(8))?.to_digit(8));
    if let Some(code) = digits.take(3).reduce(|code, digit| code * 8 + digit) {
        return char::from_u32(code);
    }
    Some(match chars.next()? {
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(text: &str, included: &Included<'_>) -> Result<Vec<(String, String)>, Unfit> {
        let settings = read(Path::new("/etc/repmgr.conf"), text, included)?;
        Ok(settings
            .into_iter()
            .map(|s| (s.place.describe(Path::new("top")) + " " + &s.key, s.value))
            .collect())
    }

    #[test]
    fn values_are_read_as_people_write_them() {
        for (line, read) in [
            ("node_id=1", "1"),
            ("  node_id =  1   # the first", "1"),
            ("node_id 1\r", "1"),
            ("node_id = 'it''s' # its", "it's"),
            (r"node_id = 'it\'s'", "it's"),
            (r"node_id = 'a\tb\0401\\'", "a\tb 1\\"),
            ("node_id='a # b'", "a # b"),
            ("node_id = repmgr standby follow -W", "repmgr standby follow -W"),
            ("node_id = \"a b\"", "a b"),
            ("node_id =", ""),
        ] {
            assert_eq!(setting(line), Ok(Some(("node_id".to_owned(), read.to_owned()))), "{line}");
        }
        assert_eq!((setting("\u{a0}"), setting(" # a = b")), (Ok(None), Ok(None)));
        for (line, why) in [
            ("[repmgr]", "not valid repmgr.conf syntax"),
            ("= 1", "not valid repmgr.conf syntax"),
            ("a = 'b", "not closed"),
            ("a = 'b' c", "follows the closing quote"),
            ("a = ‘b’", "write a plain ' instead"),
        ] {
            assert!(setting(line).unwrap_err().contains(why), "{line}");
        }
    }

    #[test]
    fn files_are_included_in_their_place() {
        let included = |how: Include, path: &Path| match (how, path.to_str().unwrap()) {
            (Include::FileIfExists, "/etc/none") => Ok(Vec::new()),
            (Include::File, "/etc/d/one") => {
                Ok(vec![(path.to_path_buf(), "\nb = 2\ninclude 'two'".to_owned())])
            }
            (Include::File, "/etc/d/two") => Ok(vec![(path.to_path_buf(), "c = 3".to_owned())]),
            _ => Err(format!("could not read {}", path.display())),
        };
        let text = "a = 1\ninclude_if_exists 'none'\ninclude 'd/one'\nd = 4\n";
        let read = read_all(text, &included).unwrap();
        let keys: Vec<&str> = read.iter().map(|(key, _)| key.as_str()).collect();
        assert_eq!(keys, ["top:1 a", "/etc/d/one:2 b", "/etc/d/two:1 c", "top:4 d"]);
        let unfit = read_all("\ninclude 'none'", &included).unwrap_err();
        assert_eq!((unfit.place, unfit.why.as_str()), (SourceLocation::line(2), "could not read /etc/none"));
    }

    #[test]
    fn files_that_include_each_other_come_to_an_end() {
        let itself =
            |_: Include, path: &Path| Ok(vec![(path.to_path_buf(), "include 'a'\ninclude 'a'\n".to_owned())]);
        assert!(read_all("include 'a'", &itself).unwrap_err().why.contains("include each other"));
        let many = |_: Include, path: &Path| Ok(vec![(path.to_path_buf(), String::new()); FILES_MAX + 1]);
        assert!(read_all("include_dir 'a'", &many).is_err());
        let long = read_all(&"a = 1\n".repeat(SETTINGS_MAX + 1), &many).unwrap_err();
        assert_eq!(long.place, SourceLocation::line(SETTINGS_MAX + 1));
    }
}
