//! What the transfer needs to know about the values of settings.

use pgfo_postgres::format::values::Type;
use serde::{Deserialize, Serialize};

/// The properties of a setting in `pg_settings`. They are empty for a setting that PostgreSQL does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kind {
    pub vartype: String,
    pub unit: String,
    /// Whether a change requires a restart.
    pub restart: bool,
}

impl Kind {
    /// Returns the type of the setting with this name.
    pub fn of<'a>(&'a self, name: &'a str) -> Type<'a> {
        Type { name, vartype: &self.vartype, unit: &self.unit }
    }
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
}
