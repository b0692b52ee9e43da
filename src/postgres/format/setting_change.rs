//! One requested change of a PostgreSQL setting: its syntax, the changes that pgfo refuses on any server, and its forms as a
//! statement and as a line of `postgresql.auto.conf`. A value is always written as in `postgresql.conf`, without the quotes.

use super::host_specific::{SettingScope, is_secret_setting};
use super::values::{LIBRARY_LISTS, alter_system, boolean, escaped, has_quoted_elements, list};
use serde::{Deserialize, Serialize};

/// What stands for a value that can hold a secret.
const HIDDEN: &str = "(hidden)";
/// The longest part of a name. SQL truncates a longer identifier.
const NAME_BYTES_MAX: usize = 63;
const VALUE_BYTES_MAX: usize = 8192;

/// A new value for a setting, or its removal from `postgresql.auto.conf`. `Debug` hides a value that can hold a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("{name} = {:?}", value.as_deref().map(|value| self.shown(value)))]
pub struct SettingChange {
    /// The name in lower case.
    pub name: String,
    /// `None` resets the setting.
    pub value: Option<String>,
}

impl SettingChange {
    /// Returns a value of this setting as it may be shown or logged.
    pub fn shown<'a>(&self, value: &'a str) -> &'a str {
        if is_secret_setting(&self.name) && !value.is_empty() { HIDDEN } else { value }
    }

    /// Removes the value from one of PostgreSQL's messages, which quote it, if it can hold a secret.
    pub(crate) fn hidden_in(&self, message: &str) -> String {
        match &self.value {
            Some(value) => message.replace(&format!("\"{value}\""), &format!("\"{}\"", self.shown(value))),
            None => message.to_owned(),
        }
    }

    /// Checks the syntax of the name and the value. The error never repeats them, because they may be a misplaced secret.
    pub fn check_syntax(&self) -> Result<(), String> {
        // PostgreSQL's SQL accepts names with more dots or other characters, but it cannot read them from a file.
        let is_part = |part: &str| {
            part.len() <= NAME_BYTES_MAX
                && part.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
                && part.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
        };
        if !self.name.splitn(2, '.').all(is_part) {
            return Err(
                "the name of a setting consists of letters, digits and \"_\", with at most one \".\""
                    .to_owned(),
            );
        }
        let (name, Some(value)) = (&self.name, &self.value) else { return Ok(()) };
        if value.len() > VALUE_BYTES_MAX {
            return Err(format!("the value of {name} is longer than {VALUE_BYTES_MAX} bytes"));
        }
        if value.contains(|c: char| c.is_control() && c != '\t') {
            return Err(format!("the value of {name} contains a line break or another control character"));
        }
        self.elements().map(drop)
    }

    /// Returns why pgfo makes this change on no server, with the way out.
    pub fn refusal(&self) -> Option<String> {
        let name = self.name.as_str();
        let value = self.value.as_deref().unwrap_or_default().trim().to_ascii_lowercase();
        let in_file = "change it in postgresql.conf on each member, and reload PostgreSQL there";
        Some(match (SettingScope::of(name), name) {
            (SettingScope::Host(why), _) => format!(
                "{name} is specific to each host, because {why}; change it on that host, in postgresql.conf or with \
                 ALTER SYSTEM"
            ),
            (SettingScope::Managed(why), _) => {
                let way = match name.starts_with("primary_") {
                    true => {
                        "use `pgfo member set NAME conninfo=…` or `upstream=…` to change how a standby streams"
                    }
                    false => "to restore to a point in time, see /usr/share/doc/pgfo/maintenance.md",
                };
                format!("{name} is managed by pgfo, because {why}; {way}")
            }
            (_, "restore_command" | "wal_retrieve_retry_interval") => {
                format!(
                    "pgfo overrides {name} with ALTER SYSTEM on standbys and during a failover; {in_file}"
                )
            }
            (_, "allow_alter_system") => {
                format!("ALTER SYSTEM cannot change {name}, and pgfo needs it on; {in_file}")
            }
            (_, "all") => "pgfo keeps its own settings in postgresql.auto.conf; name each setting".to_owned(),
            (_, "transaction_isolation" | "transaction_read_only" | "transaction_deferrable") => {
                format!("{name} belongs to a single transaction; change default_{name} instead")
            }
            (_, "hot_standby") if boolean(&value) == Some(false) => {
                "with hot_standby off, pgfo cannot query a standby; use pg_hba.conf to keep clients out"
                    .to_owned()
            }
            (_, "wal_level") if value == "minimal" => {
                "with wal_level minimal, no standby can follow; use replica or logical".to_owned()
            }
            (_, "default_transaction_isolation") if value == "serializable" => format!(
                "a standby refuses every query if {name} is serializable; set it for the application \
                 with ALTER ROLE … SET"
            ),
            _ => return None,
        })
    }

    /// Returns the elements of the value, if the setting is a list whose elements `ALTER SYSTEM` quotes.
    pub(crate) fn elements(&self) -> Result<Option<Vec<String>>, String> {
        let name = self.name.as_str();
        let Some(value) = self.value.as_ref().filter(|_| has_quoted_elements(name)) else { return Ok(None) };
        // PostgreSQL would take single quotes as part of an element.
        let has_single_quotes = value.split('"').step_by(2).any(|unquoted| unquoted.contains('\''));
        let elements = list(name, value).filter(|_| !has_single_quotes);
        elements.map(Some).ok_or_else(|| {
            format!(
                "the value of {name} is not a list; write it as a,b without single quotes or empty elements"
            )
        })
    }

    /// Returns whether the change empties a list of libraries. `ALTER SYSTEM` would write one library with an empty name, with
    /// which PostgreSQL does not start.
    pub(crate) fn empties_libraries(&self) -> bool {
        LIBRARY_LISTS.contains(&self.name.as_str())
            && self.value.as_ref().is_some_and(|v| v.trim().is_empty())
    }

    /// Returns the statement that makes the change. The syntax must have been checked.
    pub(crate) fn statement(&self) -> String {
        alter_system(&self.name, self.value.as_deref().filter(|_| !self.empties_libraries()))
    }
}

/// Returns the contents that `postgresql.auto.conf` would have after the changes.
pub(crate) fn auto_conf_after(before: &[u8], changes: &[SettingChange]) -> Vec<u8> {
    let mut after = Vec::new();
    for line in before.split(|byte| *byte == b'\n') {
        let mut words = line.trim_ascii_start().split(|byte| *byte == b'=' || byte.is_ascii_whitespace());
        let name = words.next().unwrap_or_default();
        if !changes.iter().any(|change| name.eq_ignore_ascii_case(change.name.as_bytes())) {
            after.extend([line, b"\n"].concat());
        }
    }
    for SettingChange { name, value } in changes {
        after.extend(value.iter().flat_map(|value| format!("{name} = '{}'\n", escaped(value)).into_bytes()));
    }
    after
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(name: &str, value: &str) -> SettingChange {
        SettingChange { name: name.to_owned(), value: Some(value.to_owned()) }
    }

    #[test]
    fn a_list_is_passed_element_by_element_and_other_text_as_it_is() {
        let statement = |name, value| set(name, value).statement().replace("ALTER SYSTEM ", "");
        assert_eq!(
            statement("shared_preload_libraries", "a, $libdir/B ,\"c,d\""),
            r#"SET "shared_preload_libraries" = E'a', E'$libdir/B', E'c,d'"#
        );
        assert_eq!(
            statement("search_path", r#""$user", App,"A""b""#),
            r#"SET "search_path" = E'$user', E'app', E'A"b'"#
        );
        assert_eq!(statement("shared_preload_libraries", ""), r#"RESET "shared_preload_libraries""#);
        assert_eq!(statement("app.user", r"a,b'; --\"), r#"SET "app"."user" = E'a,b''; --\\'"#);
    }

    #[test]
    fn what_a_file_cannot_hold_is_a_syntax_error() {
        for name in ["", "a.b.c", "a.", "1a", "a b", "a\"", "a$", "ä", &"a".repeat(64)] {
            assert!(set(name, "1").check_syntax().is_err(), "{name}");
        }
        for value in ["'a,b'", "a,,b", "a,", "\"a", "\"a\"b\"", "\"\"", "a\nb"] {
            assert!(set("shared_preload_libraries", value).check_syntax().is_err(), "{value}");
        }
        assert_eq!(set("app.x_1", "it's\t\"so\"").check_syntax(), Ok(()));
    }

    #[test]
    fn changes_that_would_break_the_cluster_are_refused() {
        let refused =
            [("port", "1"), ("primary_conninfo", ""), ("restore_command", "x"), ("hot_standby", "F")];
        for (name, value) in refused {
            assert!(set(name, value).refusal().is_some(), "{name}");
        }
        for (name, value) in [("hot_standby", "on"), ("wal_level", "logical"), ("ssl_cert_file", "a")] {
            assert_eq!(set(name, value).refusal(), None);
        }
    }

    #[test]
    fn the_proposed_file_replaces_every_line_of_a_name() {
        let changes = [set("a", "it's"), SettingChange { name: "datestyle".to_owned(), value: None }];
        let after = auto_conf_after(b"a=1\r\nab = 2\n DateStyle 'x'\na = 3", &changes);
        assert_eq!(String::from_utf8(after).unwrap(), "ab = 2\na = 'it''s'\n");
    }

    #[test]
    fn a_secret_is_never_shown() {
        let change = set("archive_command", "s3cret");
        assert!(!format!("{change:?} {}", change.hidden_in("invalid value \"s3cret\"")).contains("s3cret"));
    }
}
