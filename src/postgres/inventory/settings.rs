//! Derives the server's settings, and the values that wait for a reload or a restart, from `pg_settings` and
//! `pg_file_settings`.

use super::observable::is_harmless;
use super::property::{Kind, Property, Value};
use super::{Row, cell};
use crate::commit_guard::without_library;
use crate::format::host_specific::{SettingScope, is_secret_setting};
use crate::format::values::Type;
use crate::readiness::synchronous_words;
use pgfo_system::restore_command::{is_pgfos, original};
use std::collections::BTreeMap;

/// The settings that describe a session, and one that pgfo changes during each failover.
const TRANSIENT: [&str; 5] = [
    "application_name",
    "transaction_deferrable",
    "transaction_isolation",
    "transaction_read_only",
    "wal_retrieve_retry_interval",
];
/// pgfo computes this limit from each host's free space, so only its presence is compared, and a difference is a hint.
const SLOT_LIMIT: &str = "max_slot_wal_keep_size";
/// The sources that hide the server's value from pgfo's session. Those of roles and databases are replicated.
const MASKING: [&str; 6] = ["client", "session", "user", "database", "database user", "global"];
/// The sources that a configuration file cannot override.
const FIXED: [&str; 2] = ["command line", "override"];

/// One setting, with its values in their canonical spelling. They may contain secrets.
struct Setting {
    /// The name as PostgreSQL spells it.
    name: String,
    running: String,
    /// The value after a restart.
    eventual: String,
    default: String,
    needs_restart: bool,
}

/// The settings by their names in lower case.
pub(super) struct Settings(BTreeMap<String, Setting>);

impl Settings {
    pub(super) fn new(running: &[Row], in_files: &[Row]) -> Self {
        // After a syntax error the list is incomplete, and a reload applies nothing. A readiness check reports that.
        let is_complete = in_files.iter().all(|row| row.contains_key("name"));
        // The last line for a setting wins.
        let mut lines: BTreeMap<&str, (&Row, String)> = in_files
            .iter()
            .filter_map(|row| Some((row.get("name")?.as_str(), (row, operators(cell(row, "setting"))?))))
            .collect();
        let mut settings = BTreeMap::new();
        for row in running {
            let (name, source) = (cell(row, "name").to_ascii_lowercase(), cell(row, "source"));
            let line = lines.remove(name.as_str());
            if cell(row, "context") == "internal" {
                continue;
            }
            let of = Type { name: &name, vartype: cell(row, "vartype"), unit: cell(row, "unit") };
            let default = of.canonical(cell(row, "boot_val"), "");
            let seen = operators(cell(row, "reset_val")).filter(|_| !MASKING.contains(&source));
            let seen = seen.map(|value| of.canonical(&value, ""));
            let in_file =
                line.as_ref().map(|(_, value)| of.canonical(value, seen.as_ref().unwrap_or(&default)));
            let running = seen.or_else(|| in_file.clone()).unwrap_or_else(|| default.clone());
            let needs_restart = cell(row, "context") == "postmaster";
            // PostgreSQL itself compares a setting that needs a restart, and knows what automatic values stand for.
            let is_applied = needs_restart && line.is_some_and(|(line, _)| cell(line, "applied") == "t");
            let eventual = match in_file {
                _ if !is_complete || is_applied || FIXED.contains(&source) => running.clone(),
                Some(value) => value,
                None if source == "configuration file" => default.clone(),
                None => running.clone(),
            };
            let spelled = if name.contains('.') { name.clone() } else { cell(row, "name").to_owned() };
            settings.insert(name, Setting { name: spelled, running, eventual, default, needs_restart });
        }
        for (name, (row, eventual)) in lines.into_iter().filter(|(name, _)| name.contains('.')) {
            let running =
                if cell(row, "masked") == "t" { &eventual } else { cell(row, "running") }.to_owned();
            let (name, default) = (name.to_owned(), String::new());
            settings.insert(name.clone(), Setting { name, running, eventual, default, needs_restart: false });
        }
        Self(settings)
    }

    /// Returns the value in effect, or an empty string if the server has no such setting.
    pub(super) fn running(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |setting| &setting.running)
    }

    /// Returns the value after a restart, or an empty string if the server has no such setting.
    pub(super) fn eventual(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |setting| &setting.eventual)
    }

    /// Returns whether a setting has no effect, because the feature that it configures is off and stays off.
    pub(super) fn is_unused(&self, name: &str) -> bool {
        let switch = match name {
            "archive_command" | "archive_library" | "archive_timeout" | "basic_archive.archive_directory" => {
                "archive_mode"
            }
            _ if name.starts_with("ssl_") => "ssl",
            _ => return false,
        };
        self.running(switch) == "off" && self.eventual(switch) == "off"
    }

    /// Returns the settings that the members share, unless they have their defaults.
    pub(super) fn properties(&self, members: &[String]) -> Vec<Property> {
        let is_shared = |name: &str| {
            name == SLOT_LIMIT || SettingScope::of(name) == SettingScope::Shared && !TRANSIENT.contains(&name)
        };
        let property = |(name, setting): (&String, &Setting)| {
            let of = |text: &str| value(name, text, members);
            let running = of(&setting.running);
            let pending = Some(of(&setting.eventual)).filter(|it| it.identity() != running.identity());
            Property {
                needs_restart: setting.needs_restart && pending.is_some(),
                pending,
                default: Some(of(&setting.default)),
                is_harmless: is_harmless(name) || name == SLOT_LIMIT || self.is_unused(name),
                ..Property::new(Kind::Setting, &setting.name, running)
            }
        };
        let is_set = |it: &Setting| it.running != it.default || it.eventual != it.default;
        self.0.iter().filter(|(name, setting)| is_shared(name) && is_set(setting)).map(property).collect()
    }
}

/// Returns the operator's value. During a failover, pgfo wraps `restore_command` or hides it behind a command of its own. It also adds
/// the commit guard to `session_preload_libraries`.
fn operators(value: &str) -> Option<String> {
    if is_pgfos(value) { original(value) } else { Some(without_library(value)) }
}

/// Returns a value that equals the other values with the same effect on a primary.
fn value(name: &str, text: &str, members: &[String]) -> Value {
    match name {
        _ if is_secret_setting(name) => Value::of_secret_setting(name, text),
        "timezone" | "log_timezone" => Value::identified(text, text.to_ascii_lowercase()),
        "default_text_search_config" => Value::identified(text, text.trim_start_matches("pg_catalog.")),
        SLOT_LIMIT if text != "-1" => Value::identified(text, "limited"),
        "archive_mode" if text == "always" => Value::identified(text, "on"),
        "synchronous_standby_names" if !text.trim().is_empty() => {
            Value::identified(text, commit_rule(text, members))
        }
        _ => Value::plain(text),
    }
}

/// Each member may list the other members in `synchronous_standby_names`, so only the number of standbys and the names of other
/// receivers are compared. A readiness check verifies the members' names.
fn commit_rule(setting: &str, members: &[String]) -> String {
    let words = synchronous_words(&setting.to_lowercase());
    let (needed, listed) = match words.iter().position(|word| word == "(") {
        Some(at) => (words[..at].last().map_or("1", String::as_str), &words[at + 1..]),
        None => ("1", &words[..]),
    };
    let is_member = |word: &str| word == "*" || members.iter().any(|name| name.eq_ignore_ascii_case(word));
    let mut others: Vec<&str> =
        listed.iter().map(String::as_str).filter(|it| *it != ")" && !is_member(it)).collect();
    others.sort_unstable();
    format!("{needed} of the members and {others:?}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_system::restore_command::{frozen, sealed};

    fn row(columns: &[(&str, &str)]) -> Row {
        columns.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    /// Returns the running and the eventual value of a text setting whose default is `d`.
    fn values(name: &str, seen: &str, source: &str, lines: &[&str]) -> (String, String) {
        let running = [row(&[("name", name), ("reset_val", seen), ("boot_val", "d"), ("source", source)])];
        let lines: Vec<Row> = lines.iter().map(|value| row(&[("name", name), ("setting", value)])).collect();
        let settings = Settings::new(&running, &lines);
        (settings.running(name).to_owned(), settings.eventual(name).to_owned())
    }

    #[test]
    fn the_files_give_the_pending_value_and_the_value_that_a_role_hides() {
        for (seen, source, lines, expected) in [
            ("a", "configuration file", &["x", "a"][..], ("a", "a")),
            ("a", "configuration file", &["a", "b"], ("a", "b")),
            ("a", "configuration file", &[], ("a", "d")),
            ("a", "command line", &["b"], ("a", "a")),
            ("a", "environment variable", &[], ("a", "a")),
            ("a", "user", &["b"], ("b", "b")),
            ("a", "database", &[], ("d", "d")),
        ] {
            let (running, eventual) = values("x", seen, source, lines);
            assert_eq!((running.as_str(), eventual.as_str()), expected, "{source} {lines:?}");
        }
    }

    #[test]
    fn the_restore_command_of_a_failover_is_no_difference() {
        for own in [frozen("cp a b"), sealed(None)] {
            let found = values("restore_command", &own, "configuration file", &["cp a b", &own]);
            assert_eq!(found, ("cp a b".to_owned(), "cp a b".to_owned()));
        }
    }

    #[test]
    fn a_custom_setting_is_hidden_and_equals_that_of_an_earlier_release() {
        let hidden = value("app.webhook", "https://s3cret", &[]);
        assert_eq!((hidden.text.as_str(), hidden.identity()), ("(hidden)", "https://s3cret"));
        assert_eq!(value("app.api_key", "s3cret", &[]), Value::secret("s3cret"));
    }

    #[test]
    fn the_slot_limits_of_the_hosts_may_have_different_sizes() {
        let of = |text| value(SLOT_LIMIT, text, &[]).identity().to_owned();
        assert_eq!(of("20GB"), of("7GB"));
        assert_ne!(of("20GB"), of("-1"));
    }

    #[test]
    fn members_may_list_each_other_as_synchronous_standbys() {
        let members = ["a", "b", "c"].map(str::to_owned);
        let of = |text| value("synchronous_standby_names", text, &members).identity().to_owned();
        assert_eq!(of("ANY 1 (b, c)"), of("any 1 (\"A\",c)"));
        assert_eq!(of("b"), of("*"));
        for other in ["", "ANY 2 (a, c)", "ANY 1 (a, barman)"] {
            assert_ne!(of("ANY 1 (b, c)"), of(other));
        }
    }
}
