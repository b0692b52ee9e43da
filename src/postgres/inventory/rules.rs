//! Reads the rules of `pg_hba.conf` and `pg_ident.conf`, with everything that they include. PostgreSQL's views need a superuser,
//! and PostgreSQL 14 has no view of `pg_ident.conf`.

use super::property::{Kind, Property, Value, digest};
use crate::limited;
use crate::postgres::host_specific::is_secret_hba_option;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// PostgreSQL's limit for nested includes.
const DEPTH_MAX: usize = 10;
/// Includes can multiply, so the total is limited too.
const BYTES_MAX: usize = 4 << 20;
/// The words that lose their special meaning in quotes.
const KEYWORDS: [&str; 7] =
    ["all", "sameuser", "samerole", "samegroup", "replication", "samehost", "samenet"];

/// The comma-separated items of one column. An item has quotes only if they change its meaning.
type Field = Vec<String>;

/// The rules in one file and its includes.
pub(super) struct Rules {
    pub(super) list: Vec<Property>,
    /// When one of the files was last written.
    modified: SystemTime,
}

/// The rules that PostgreSQL loaded at a given time, if they were read before the next edit.
#[derive(Default)]
pub(super) struct LoadedRules(Option<(SystemTime, Vec<Property>)>);

impl LoadedRules {
    /// Returns whether `rules` are known to be in effect on a server that last loaded its configuration at `loaded_at`.
    pub(super) fn confirms(&mut self, rules: &Rules, loaded_at: SystemTime) -> bool {
        if let Some((_, loaded)) = self.0.as_ref().filter(|(at, _)| *at == loaded_at) {
            return *loaded == rules.list;
        }
        // A time in the future comes from another clock. No reload could get past it.
        let is_loaded = rules.modified <= loaded_at || rules.modified > SystemTime::now();
        self.0 = is_loaded.then(|| (loaded_at, rules.list.clone()));
        is_loaded
    }
}

/// Reads the rules of the given kind. As in PostgreSQL, a missing `pg_ident.conf` has no mappings.
pub(super) fn read(kind: Kind, path: &Path) -> Result<Rules, String> {
    let mut reader = Reader { modified: SystemTime::UNIX_EPOCH, bytes: 0 };
    let lines = reader.lines(path, kind == Kind::Ident, 0)?;
    let lines = lines.into_iter().filter(|fields| kind == Kind::Ident || !admits_members(fields));
    let mut list: Vec<Property> = lines.map(|fields| rule(kind, &fields)).collect();
    // A repeated rule never matches.
    let mut seen = BTreeSet::new();
    list.retain(|rule| seen.insert(rule.name.clone()));
    if kind == Kind::Ident {
        list.sort_by(|a, b| a.name.cmp(&b.name));
    }
    Ok(Rules { list, modified: reader.modified })
}

/// Returns whether `pg_hba.conf` or one of its includes has a `hostssl` rule. pgfo's own rules count too.
pub fn has_hostssl_rule(path: &Path) -> Result<bool, String> {
    let mut reader = Reader { modified: SystemTime::UNIX_EPOCH, bytes: 0 };
    let lines = reader.lines(path, false, 0)?;
    Ok(lines.iter().filter_map(|fields| fields.first()).any(|kind| *kind == ["hostssl"]))
}

/// Returns whether a rule concerns only pgfo's own connections, which the daemons and the readiness checks try out.
fn admits_members(fields: &[Field]) -> bool {
    let [kind, databases, users, ..] = fields else { return false };
    let is_between_members = databases.iter().all(|name| name == "postgres" || name == "replication");
    *users == ["pgfo"] && (*kind == ["local"] || is_between_members)
}

fn rule(kind: Kind, fields: &[Field]) -> Property {
    let mut columns: Vec<String> = fields.iter().map(|items| items.join(",")).collect();
    let mut value = Value::plain("present");
    if kind == Kind::Hba {
        if let Some(network) = columns.get(3..5).and_then(|pair| network(&pair[0], &pair[1])) {
            columns[3] = network;
            columns.remove(4);
        }
        // The rest of the line is hidden as well, because a misquoted password continues in the next column.
        if let Some((at, option)) =
            columns.iter().enumerate().find_map(|(at, it)| Some((at, secret_option(at, it)?)))
        {
            value = Value::identified("present", digest(columns[at..].join(" ").as_bytes()));
            columns.truncate(at);
            columns.push(format!("{option}=(hidden)"));
        }
    }
    Property::new(kind, columns.join(" "), value)
}

/// Returns the name of the option in this column if it can hold a secret, even if the name is misspelled.
fn secret_option(at: usize, column: &str) -> Option<String> {
    let name = column.trim_start_matches('"').split('=').next()?.to_ascii_lowercase();
    let is_option = at > 2 && column.contains('=') || at > 3 && name.starts_with("ldap");
    let is_suspect = is_option && ["pass", "secret"].iter().any(|word| name.contains(word));
    (is_secret_hba_option(&name) || is_suspect).then_some(name)
}

/// Returns an address and a netmask in CIDR notation.
fn network(address: &str, mask: &str) -> Option<String> {
    let bits = match mask.parse().ok()? {
        IpAddr::V4(mask) => mask.to_bits().leading_ones(),
        IpAddr::V6(mask) => mask.to_bits().leading_ones(),
    };
    Some(format!("{}/{bits}", address.parse::<IpAddr>().ok()?))
}

struct Reader {
    modified: SystemTime,
    bytes: usize,
}

impl Reader {
    fn lines(&mut self, path: &Path, is_optional: bool, depth: usize) -> Result<Vec<Vec<Field>>, String> {
        let text = match self.text(path, depth) {
            Err(why) if is_optional && why.kind() == ErrorKind::NotFound => String::new(),
            other => other.map_err(|why| format!("could not read {}: {why}", path.display()))?,
        };
        let beside = |name: &str| path.with_file_name("").join(name.trim_matches('"'));
        let mut lines = Vec::new();
        for fields in text.replace("\r\n", "\n").replace("\\\n", "").lines().map(fields) {
            let words: Vec<&str> = fields.iter().flatten().map(String::as_str).collect();
            match words[..] {
                [] => {}
                ["include", name] => lines.extend(self.lines(&beside(name), false, depth + 1)?),
                ["include_if_exists", name] => lines.extend(self.lines(&beside(name), true, depth + 1)?),
                ["include_dir", name] => {
                    let directory = beside(name);
                    let files = files_in(&directory);
                    for file in
                        files.map_err(|why| format!("could not read {}: {why}", directory.display()))?
                    {
                        lines.extend(self.lines(&file, false, depth + 1)?);
                    }
                }
                _ => {
                    let expanded = fields.iter().map(|field| self.expand(field, &beside, depth));
                    lines.push(expanded.collect::<Result<_, _>>()?);
                }
            }
        }
        Ok(lines)
    }

    /// Replaces each `@file` with the names in that file.
    fn expand(
        &mut self,
        field: &Field,
        beside: &dyn Fn(&str) -> PathBuf,
        depth: usize,
    ) -> Result<Field, String> {
        let mut items = Field::new();
        for item in field {
            match item.strip_prefix('@').filter(|name| !name.is_empty()) {
                Some(name) => {
                    items.extend(self.lines(&beside(name), false, depth + 1)?.into_iter().flatten().flatten())
                }
                None => items.push(item.clone()),
            }
        }
        Ok(items)
    }

    fn text(&mut self, path: &Path, depth: usize) -> io::Result<String> {
        if depth > DEPTH_MAX {
            return Err(io::Error::other("the includes are nested too deeply"));
        }
        let bytes = limited::read(path)?;
        self.modified = self.modified.max(path.metadata()?.modified()?);
        self.bytes += bytes.len();
        if self.bytes > BYTES_MAX {
            return Err(io::Error::other(format!("the rules have more than {BYTES_MAX} bytes")));
        }
        Ok(crate::raw_text::decode(&bytes))
    }
}

/// Returns the files that `include_dir` reads, in their order.
fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in directory.read_dir()? {
        let path = entry?.path();
        let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        if !is_hidden && path.extension().is_some_and(|it| it == "conf") && !path.is_dir() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Splits a line into columns. A comma directly after an item continues the column, even across white space.
fn fields(line: &str) -> Vec<Field> {
    let is_separator = |c: &char| matches!(c, ' ' | '\t' | '\r' | ',');
    let mut fields: Vec<Field> = Vec::new();
    let mut characters = line.chars().peekable();
    let mut continues = false;
    loop {
        while characters.next_if(is_separator).is_some() {}
        let Some(first) = characters.peek().copied().filter(|c| *c != '#') else { return fields };
        let (mut item, mut in_quotes) = (String::new(), false);
        while let Some(c) = characters.next_if(|c| in_quotes || !is_separator(c) && *c != '#') {
            match c {
                '"' if in_quotes && characters.next_if_eq(&'"').is_some() => item.push('"'),
                '"' => in_quotes = !in_quotes,
                _ => item.push(c),
            }
        }
        let is_special = KEYWORDS.contains(&item.as_str()) || item.starts_with(['+', '@']);
        if first == '"' && is_special || !item.starts_with('@') && item.contains([' ', ',']) {
            item = format!("\"{item}\"");
        }
        match fields.last_mut().filter(|_| continues) {
            Some(field) => field.push(item),
            None => fields.push(vec![item]),
        }
        continues = characters.peek() == Some(&',');
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn read_from(files: &[(&str, &str)]) -> Result<Rules, String> {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("d")).unwrap();
        for (name, text) in files {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        read(Kind::Hba, &directory.path().join(files[0].0))
    }

    fn rules(text: &str) -> Vec<Property> {
        read_from(&[("hba", text)]).unwrap().list
    }

    #[test]
    fn the_layout_of_the_files_does_not_matter() {
        let main = "# c\r\nhost postgres,replication pgfo all md5\ninclude_if_exists no\ninclude_dir d\r\n\
                    host  \"a\", b\t@users 10.0.0.0 \\\r\n 255.0.0.0 md5# c";
        let files = [
            ("hba", main),
            ("users", "x # c\ny,z"),
            ("d/2.conf", "local all all reject"),
            ("d/1.conf", "local \"all\" all peer map=\"m\""),
            ("d/3.conf.old", "local all all trust"),
        ];
        let plain = "local \"all\" all peer map=m\nlocal all all reject\nhost a,b x,y,z 10.0.0.0/8 md5\n";
        assert_eq!(read_from(&files).unwrap().list, rules(plain));
        assert_ne!(rules("local \"all\" all peer"), rules("local all all peer"));
        assert!(rules("local all pgfo scram-sha-256").is_empty());
        assert!(read_from(&[("hba", "include hba")]).is_err_and(|why| why.contains("nested too deeply")));
    }

    #[test]
    fn passwords_are_compared_and_not_shown() {
        for option in [
            "ldapbindpasswd=X",
            "\"ldapbindpasswd=a X\"",
            "ldapbindpasswd = X",
            "ldapbindpassword=a X",
            "radiussecrets=a,X",
        ] {
            let of = |password| rules(&format!("host all all all ldap {}", option.replace('X', password)));
            assert_ne!(of("hunter2"), of("hunter3"), "{option}");
            assert!(!format!("{:?}", of("hunter2")).contains("hunter"), "{option}");
        }
        assert_eq!(rules("host all all all password")[0].name, "host all all all password");
    }

    #[test]
    fn an_edit_is_in_effect_only_after_a_reload() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let edit = |text, seconds| Rules { list: rules(text), modified: at(seconds) };
        let mut loaded = LoadedRules::default();
        assert!(!loaded.confirms(&edit("local all all peer", 3), at(2)));
        assert!(loaded.confirms(&edit("local all all peer", 3), at(4)));
        assert!(loaded.confirms(&edit("local all all peer # comment", 5), at(4)));
        assert!(!loaded.confirms(&edit("local all all trust", 1), at(4)));
        assert!(loaded.confirms(&edit("local all all trust", 5), at(6)));
    }
}
