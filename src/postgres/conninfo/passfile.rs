//! The password file (`~/.pgpass`). This module rejects a file that other users can read, and never shows a line of the file.

use super::{ConnInfo, ConnInfoError, Host, SOCKET_DIRS};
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
    let meta = match pgfo_system::limited::open(path) {
        Ok((_, meta)) => meta,
        // As in libpq, a file that cannot even be examined counts as missing, for example one in root's home after `sudo -u
        // postgres`.
        Err(_) if path.metadata().is_err() => return Ok(None),
        Err(e) => return Err(refuse(e.to_string())),
    };
    if !meta.is_file() {
        return Err(refuse("is not a plain file".to_owned()));
    }
    if meta.mode() & 0o077 != 0 {
        return Err(refuse("has group or world access; run chmod 0600 on it".to_owned()));
    }
    let bytes =
        pgfo_system::limited::read_at_most(path, FILE_BYTES_MAX).map_err(|e| refuse(e.to_string()))?;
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
    text.lines().find_map(|line| matching(line, host, dbname, user)).map(|[.., password]| password.text)
}

/// Returns the fields of a line, if it has a password for this login.
fn matching(line: &str, host: &Host, dbname: &str, user: &str) -> Option<[Field; 5]> {
    let fields: [Field; 5] = split(line).try_into().ok().filter(|_| !line.starts_with('#'))?;
    let [f_host, f_port, f_dbname, f_user, password] = &fields;
    let default_socket = host.is_socket() && SOCKET_DIRS.contains(&host.name.as_str());
    let host_fits = fits(f_host, &host.name) || (default_socket && f_host.text == "localhost");
    let found =
        host_fits && fits(f_port, &host.port.to_string()) && fits(f_dbname, dbname) && fits(f_user, user);
    (found && !password.text.is_empty()).then_some(fields)
}

/// Returns the content of a password file in which `logins` have the new `password`, also for replication. The logins in `kept`
/// and those of other roles keep their passwords, and all other lines are unchanged.
pub fn with_password(content: &[u8], logins: &[&ConnInfo], kept: &[ConnInfo], password: &str) -> Vec<u8> {
    let escaped = |text: &str| text.replace('\\', r"\\").replace(':', r"\:");
    let line_for = |host: &Host, dbname: &str, user: &str, password: &str| {
        format!("{}:{}:{dbname}:{}:{}\n", escaped(&host.name), host.port, escaped(user), escaped(password))
            .into_bytes()
    };
    let mut lines: Vec<Vec<u8>> =
        content.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
    if let Some(last) = lines.last_mut().filter(|last| !last.ends_with(b"\n")) {
        last.push(b'\n');
    }
    for (login, host) in logins.iter().flat_map(|login| login.hosts().iter().map(move |host| (login, host))) {
        for dbname in [login.dbname(), "replication"] {
            let found = lines.iter().enumerate().find_map(|(at, line)| {
                let line = String::from_utf8_lossy(line);
                Some((at, matching(line.trim_end_matches(['\r', '\n']), host, dbname, login.user())?))
            });
            let Some((at, [f_host, f_port, f_dbname, f_user, _])) = found else {
                lines.extend((!host.is_socket()).then(|| line_for(host, "*", login.user(), password)));
                continue;
            };
            let place =
                [f_host, f_port, f_dbname].map(|f| if f.any { f.text } else { escaped(&f.text) }).join(":");
            let line = format!("{place}:{}:{}\n", escaped(login.user()), escaped(password)).into_bytes();
            // A line for all roles stays for the other roles.
            if f_user.any { lines.insert(at, line) } else { lines[at] = line }
        }
    }
    for (login, host) in kept.iter().flat_map(|login| login.hosts().iter().map(move |host| (login, host))) {
        let of =
            |content: &[u8]| search(&String::from_utf8_lossy(content), host, login.dbname(), login.user());
        if let Some(before) = of(content).filter(|before| of(&lines.concat()).as_ref() != Some(before)) {
            lines.insert(0, line_for(host, &escaped(login.dbname()), login.user(), &before));
        }
    }
    lines.concat()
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

#[cfg(test)]
mod tests {
    use super::super::Environment;
    use super::*;

    #[test]
    fn a_new_password_changes_only_the_logins_of_the_members() {
        let parse = |text| ConnInfo::parse(text, &Environment::of("u", None, &[])).unwrap();
        let (member, pooler) =
            (parse("host=a user=pgfo"), [parse("host=p port=6432 user=pgfo dbname=pgbouncer")]);
        let cases: [(&[u8], &[u8]); 4] = [
            (b"# caf\xe9\n*:*:*:pgfo:old\n", b"p:6432:pgbouncer:pgfo:old\n# caf\xe9\n*:*:*:pgfo:n\\:w\n"),
            (b"b:*:*:pgfo:old\r\na:*:*:*:old", b"b:*:*:pgfo:old\r\na:*:*:pgfo:n\\:w\na:*:*:*:old\n"),
            (b"a:5432:postgres:pgfo:old\r\n", b"a:5432:postgres:pgfo:n\\:w\na:5432:*:pgfo:n\\:w\n"),
            (b"", b"a:5432:*:pgfo:n\\:w\n"),
        ];
        for (before, after) in cases {
            assert_eq!(with_password(before, &[&member], &pooler, "n:w"), after);
            assert_eq!(with_password(after, &[&member], &pooler, "n:w"), after);
        }
    }
}
