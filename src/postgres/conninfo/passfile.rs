//! The password file (`~/.pgpass`). This module rejects a file that other users can read, and never shows a line of the file.

use super::{ConnInfoError, Host, SOCKET_DIRS};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// A larger file is not a password file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Returns the password of the first matching line, or `None` if there is no file or no such line.
pub(super) fn lookup(
    path: &Path,
    host: &Host,
    dbname: &str,
    user: &str,
) -> Result<Option<String>, ConnInfoError> {
    let refuse =
        |what: String| ConnInfoError::File { key: "passfile", path: path.display().to_string(), what };
    let file = match std::fs::File::open(path) {
        Ok(file) => file,
        // As in libpq, a file that cannot even be examined counts as missing, for example one in root's home after `sudo -u
        // postgres`.
        Err(_) if path.metadata().is_err() => return Ok(None),
        Err(e) => return Err(refuse(e.to_string())),
    };
    let meta = file.metadata().map_err(|e| refuse(e.to_string()))?;
    if !meta.is_file() {
        return Err(refuse("is not a plain file".to_owned()));
    }
    if meta.mode() & 0o077 != 0 {
        return Err(refuse("has group or world access; run chmod 0600 on it".to_owned()));
    }
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(|e| refuse(e.to_string()))?;
    // PostgreSQL's WAL receiver also reads this file, through libpq, which supports neither byte order marks nor UTF-16.
    if bytes.starts_with(b"\xef\xbb\xbf") || bytes.contains(&0) {
        let what = "begins with a byte order mark or is UTF-16, which PostgreSQL does not support; save it as plain UTF-8";
        return Err(refuse(what.to_owned()));
    }
    // As in libpq, other lines may be in any encoding.
    let found = search(&String::from_utf8_lossy(&bytes), host, dbname, user);
    match found {
        Some(password) if password.contains(char::REPLACEMENT_CHARACTER) => {
            Err(refuse(format!("the password for {} is not UTF-8; save the file as UTF-8", host.name)))
        }
        found => Ok(found),
    }
}

fn search(text: &str, host: &Host, dbname: &str, user: &str) -> Option<String> {
    let port = host.port.to_string();
    let default_socket = host.is_socket() && SOCKET_DIRS.contains(&host.name.as_str());
    text.lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let fields = split(line);
        let [f_host, f_port, f_dbname, f_user, password] = fields.as_slice() else { return None };
        let host_fits = fits(f_host, &host.name) || (default_socket && f_host.text == "localhost");
        let found = host_fits && fits(f_port, &port) && fits(f_dbname, dbname) && fits(f_user, user);
        (found && !password.text.is_empty()).then(|| password.text.clone())
    })
}

struct Field {
    text: String,
    /// Whether the field was a bare `*`. An escaped `*` is a literal name.
    any: bool,
}

fn fits(field: &Field, value: &str) -> bool {
    field.any || field.text == value
}

/// Splits a line at unescaped colons into at most five fields; the last one keeps its colons.
fn split(line: &str) -> Vec<Field> {
    let mut fields = vec![];
    let (mut text, mut raw_len) = (String::new(), 0);
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        raw_len += 1;
        match c {
            '\\' => text.push(chars.next().inspect(|_| raw_len += 1).unwrap_or('\\')),
            ':' if fields.len() < 4 => {
                let any = text == "*" && raw_len == 2;
                fields.push(Field { text: std::mem::take(&mut text), any });
                raw_len = 0;
            }
            _ => text.push(c),
        }
    }
    fields.push(Field { text, any: false });
    fields
}
