//! Compares and converts the values of settings, which PostgreSQL accepts in many spellings.

use serde::{Deserialize, Serialize};

/// The settings whose list elements `ALTER SYSTEM` quotes, so that it needs them one by one.
const QUOTED_LISTS: [&str; 7] = [
    "local_preload_libraries",
    "oauth_validator_libraries",
    "search_path",
    "session_preload_libraries",
    "shared_preload_libraries",
    "temp_tablespaces",
    "unix_socket_directories",
];
const UNITS: [(&str, f64); 11] = [
    ("B", 1.0),
    ("kB", 1024.0),
    ("MB", 1_048_576.0),
    ("GB", 1_073_741_824.0),
    ("TB", 1_099_511_627_776.0),
    ("us", 1.0),
    ("ms", 1e3),
    ("s", 1e6),
    ("min", 6e7),
    ("h", 3.6e9),
    ("d", 8.64e10),
];

/// The properties of a setting in `pg_settings`. They are empty for a setting that PostgreSQL does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kind {
    pub vartype: String,
    pub unit: String,
    /// Whether a change requires a restart.
    pub restart: bool,
}

impl Kind {
    /// Returns whether two spellings certainly mean the same value.
    pub fn same(&self, name: &str, one: &str, other: &str) -> bool {
        one == other
            || match self.vartype.as_str() {
                "integer" | "real" => {
                    let both = self.quantity(one).zip(self.quantity(other));
                    both.is_some_and(|(one, other)| (one - other).abs() <= one.abs() * 1e-12)
                }
                "bool" | "enum" => {
                    one.eq_ignore_ascii_case(other) || truth(one).is_some() && truth(one) == truth(other)
                }
                _ if name == "datestyle" || name.ends_with("timezone") => {
                    one.replace(' ', "").eq_ignore_ascii_case(&other.replace(' ', ""))
                }
                _ => QUOTED_LISTS.contains(&name) && list(one) == list(other),
            }
    }

    /// Returns a number in bytes or microseconds, or unchanged if the setting has no unit.
    pub fn quantity(&self, value: &str) -> Option<f64> {
        let split = |text: &str| {
            let number = text.trim().trim_end_matches(char::is_alphabetic);
            let unit = UNITS.iter().find(|(unit, _)| *unit == &text.trim()[number.len()..]);
            (number.trim().parse::<f64>().ok(), unit.map(|(_, factor)| *factor))
        };
        let (number, factor) = split(value);
        let (blocks, base) = split(&self.unit);
        let has_unit = value.trim().ends_with(char::is_alphabetic);
        Some(number? * if has_unit { factor? } else { blocks.unwrap_or(1.0) * base.unwrap_or(1.0) })
    }
}

/// Returns the meaning of a Boolean value.
pub(super) fn truth(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "on" | "true" | "t" | "yes" | "y" | "1" => Some(true),
        "off" | "false" | "f" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

/// Returns the elements of a comma-separated list without their double quotes.
pub(super) fn list(value: &str) -> Vec<String> {
    let mut quoted = false;
    let elements = value.split(|c| {
        quoted ^= c == '"';
        c == ',' && !quoted
    });
    let unquoted = |element: &str| {
        let inner = element.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        inner.map_or_else(|| element.to_owned(), |inner| inner.replace("\"\"", "\""))
    };
    elements.map(str::trim).filter(|element| !element.is_empty()).map(unquoted).collect()
}

/// Returns a value of `synchronous_standby_names` that lists `new` in place of `old`, unless it lists `new` already.
pub(super) fn with_standby_renamed(value: &str, old: &str, new: &str) -> String {
    let (rule, rest) = value.split_at(value.find('(').map_or(0, |at| at + 1));
    let (names, end) = rest.split_at(rest.rfind(')').unwrap_or(rest.len()));
    let is = |listed: &str, name: &str| listed.trim().trim_matches('"').eq_ignore_ascii_case(name);
    if names.split(',').any(|listed| is(listed, new)) {
        return value.to_owned();
    }
    let renamed = |listed: &str| match is(listed, old) && !old.is_empty() {
        true => listed.replacen(listed.trim(), &format!("\"{new}\""), 1),
        false => listed.to_owned(),
    };
    format!("{rule}{}{end}", names.split(',').map(renamed).collect::<Vec<_>>().join(","))
}

/// Returns an SQL literal that has the same meaning with `standard_conforming_strings` on or off.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

/// Returns the statement that writes a value to `postgresql.auto.conf`, or removes it. The name must be valid.
pub(super) fn alter_system(name: &str, value: Option<&str>) -> String {
    let Some(value) = value else { return format!("ALTER SYSTEM RESET \"{name}\"") };
    let elements = if QUOTED_LISTS.contains(&name) { list(value) } else { Vec::new() };
    let elements: Vec<String> = elements.iter().map(|element| literal(element)).collect();
    let value = if elements.is_empty() { literal(value) } else { elements.join(", ") };
    format!("ALTER SYSTEM SET \"{name}\" = {value}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_does_not_become_its_own_synchronous_standby() {
        for (value, expected) in [
            ("B", "\"a\""),
            ("ANY 1 (c, \"b\")", "ANY 1 (c, \"a\")"),
            ("1 (a,b)", "1 (a,b)"),
            ("", ""),
            ("bb", "bb"),
        ] {
            assert_eq!(with_standby_renamed(value, "b", "a"), expected);
        }
    }

    #[test]
    fn spellings_of_one_value_are_the_same() {
        let kind =
            |vartype: &str, unit: &str| Kind { vartype: vartype.into(), unit: unit.into(), restart: false };
        assert!(kind("integer", "8kB").same("x", "128MB", "16384"));
        assert!(kind("integer", "ms").same("x", "1 min", "60000"));
        assert!(!kind("integer", "kB").same("x", "64mb", "64"));
        assert!(kind("enum", "").same("x", "TRUE", "on") && !kind("enum", "").same("x", "local", "always"));
        assert!(kind("string", "").same("datestyle", "iso,dmy", "ISO, DMY"));
        assert!(!kind("string", "").same("archive_command", "cp a", "cp A"));
        assert_eq!(
            alter_system("search_path", Some(r#""$user", "a,""b", it's"#)),
            r#"ALTER SYSTEM SET "search_path" = E'$user', E'a,"b', E'it''s'"#
        );
    }
}
