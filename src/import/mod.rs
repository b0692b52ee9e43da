//! What other tools' configuration is in pgfo's: reads it, and tells what of it has no counterpart. Functions over text: files and
//! databases are their callers' affair. They must never copy a password, nor a time that means something else here.

mod conf;
mod draft;
mod nodes;
mod patroni;
mod patroni_keys;
mod repmgr;
mod repmgr_keys;
mod server;
mod yaml;

pub use conf::{Include, Included};
pub use nodes::{Node, QUERY, REMEDY, nodes_of_rows, nodes_of_text};
pub use patroni::{Another, Patroni};
pub use repmgr::Repmgr;

use serde::Serialize;
use std::path::{Path, PathBuf};

/// The largest file that is read: a hundred times what people write by hand.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

/// What is told of both tools' settings for logs.
const JOURNAL: &str =
    "no counterpart: the text log goes to standard error, which systemd keeps in its journal";
/// And of those for password files.
const PASSFILE: &str =
    "not copied: pgfo and standbys find passwords in ~/.pgpass; `passfile=` in a conninfo names another file";

/// Whose configuration a file is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Repmgr,
    Patroni,
    Pgfo,
}

impl Format {
    /// Tells by the first line that says something: `key = value`, `key: value` or `[section]`.
    pub fn of(text: &str) -> Self {
        let says =
            |line: &&str| !line.is_empty() && !line.starts_with(['#', '%']) && !line.starts_with("---");
        let first = text.lines().map(str::trim).find(says).unwrap_or_default();
        match first.find([':', '=', '\'']).map(|at| &first[at..=at]) {
            _ if first.starts_with('[') => Self::Pgfo,
            Some(":") => Self::Patroni,
            _ => Self::Repmgr,
        }
    }
}

/// Where something stands.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Place {
    /// The file, if it is one that the imported file includes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<PathBuf>,
    /// From 1; `None`: no line says it.
    pub line: Option<usize>,
}

impl Place {
    const fn line(line: usize) -> Self {
        Self { file: None, line: Some(line) }
    }

    /// Returns it as `file:line`; `imported` is the file that the command was given.
    pub fn told(&self, imported: &Path) -> String {
        let file = self.file.as_deref().unwrap_or(imported).display();
        self.line.map_or_else(|| file.to_string(), |line| format!("{file}:{line}"))
    }
}

/// Something that a person has to know of the new configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Note {
    #[serde(flatten)]
    pub place: Place,
    /// The setting, as the other tool calls it.
    pub key: String,
    pub what: String,
}

impl Note {
    fn new(place: Place, key: &str, what: impl Into<String>) -> Self {
        Self { place, key: key.to_owned(), what: what.into() }
    }

    /// Makes one that is about no line.
    pub fn overall(key: &str, what: impl Into<String>) -> Self {
        Self::new(Place::default(), key, what)
    }
}

/// A configuration of this host, and what to know about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Imported {
    pub config: String,
    /// In the order of the file; at the end those about no line.
    pub notes: Vec<Note>,
}

/// Why a file gives no configuration, and what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfit {
    pub place: Place,
    pub why: String,
}

impl Unfit {
    fn at(place: Place, why: impl Into<String>) -> Self {
        Self { place, why: why.into() }
    }

    fn overall(why: impl Into<String>) -> Self {
        Self::at(Place::default(), why)
    }
}

/// What this host adds to a file.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    /// Finds PostgreSQL's programs for a data directory.
    pub programs: &'a dyn Fn(&Path) -> Option<PathBuf>,
    /// Where members listen.
    pub port: u16,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    impl Host<'_> {
        /// A host that has nothing to say.
        pub(super) const UNKNOWN: Self = Self { programs: &|_| None, port: 7654 };
    }

    impl Imported {
        pub(super) fn parsed(&self) -> Config {
            Config::parse(Path::new("pgfo.toml"), &self.config).unwrap().0
        }

        /// Returns what is told of a setting, each with its line.
        pub(super) fn said(&self, key: &str) -> String {
            let notes = self.notes.iter().filter(|note| note.key == key);
            notes.map(|note| format!("{:?} {}\n", note.place.line, note.what)).collect()
        }
    }

    #[test]
    fn a_file_is_told_by_what_it_says_first() {
        for (text, format) in [
            ("# repmgr\n\nnode_id=1\n", Format::Repmgr),
            ("conninfo 'host=a:1'", Format::Repmgr),
            ("include_if_exists '/etc/a'", Format::Repmgr),
            ("", Format::Repmgr),
            ("---\n# Patroni\nscope: main\n", Format::Patroni),
            ("name : a=b", Format::Patroni),
            ("\"scope\": main", Format::Patroni),
            ("{scope: main}", Format::Patroni),
            ("# pgfo\n[cluster]\n", Format::Pgfo),
        ] {
            assert_eq!(Format::of(text), format, "{text}");
        }
    }

    #[test]
    fn a_place_names_the_file_that_it_is_in() {
        let imported = Path::new("repmgr.conf");
        assert_eq!(Place::line(3).told(imported), "repmgr.conf:3");
        assert_eq!(Place::default().told(imported), "repmgr.conf");
        let included = Place { file: Some("more.conf".into()), line: Some(1) };
        assert_eq!(included.told(imported), "more.conf:1");
    }
}
