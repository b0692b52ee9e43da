//! Reads and writes the values of settings by PostgreSQL's rules. Each value has one canonical spelling, so that `1024MB` in a
//! file equals `131072` pages in `pg_settings`.

/// The settings that end recovery at some point, or keep it on one timeline.
pub const RECOVERY_TARGETS: [&str; 6] = [
    "recovery_target",
    "recovery_target_lsn",
    "recovery_target_name",
    "recovery_target_time",
    "recovery_target_xid",
    "recovery_target_timeline",
];

/// The units of memory and of time, each from the largest to the smallest.
const UNITS: [&[(&str, f64)]; 2] = [
    &[("TB", 1_099_511_627_776.0), ("GB", 1_073_741_824.0), ("MB", 1_048_576.0), ("kB", 1024.0), ("B", 1.0)],
    &[("d", 86_400e6), ("h", 3_600e6), ("min", 60e6), ("s", 1e6), ("ms", 1e3), ("us", 1.0)],
];
/// The lists of file names, whose letter case matters. `ALTER SYSTEM` quotes their elements one by one.
pub const LIBRARY_LISTS: [&str; 4] = [
    "shared_preload_libraries",
    "session_preload_libraries",
    "local_preload_libraries",
    "oauth_validator_libraries",
];
/// The lists of identifiers. `ALTER SYSTEM` quotes their elements one by one.
const IDENTIFIER_LISTS: [&str; 2] = ["search_path", "temp_tablespaces"];
/// The lists of keywords. They are read like lists of identifiers, but `ALTER SYSTEM` writes them as they are.
const KEYWORD_LISTS: [&str; 4] = [
    "log_destination",
    "createrole_self_grant",
    "restrict_nonsystem_relation_kind",
    "wal_consistency_checking",
];

/// The type of a setting, as `pg_settings` reports it.
#[derive(Clone, Copy, Debug)]
pub struct Type<'a> {
    /// The name of the setting, in lower case.
    pub name: &'a str,
    pub vartype: &'a str,
    pub unit: &'a str,
}

impl Type<'_> {
    /// Returns the canonical spelling. A value that PostgreSQL would reject stays as it is. A partial `DateStyle` takes its
    /// other half from `before`.
    pub fn canonical(self, value: &str, before: &str) -> String {
        let canonical = match (self.vartype, self.name) {
            ("bool", _) => switch(value).map(str::to_owned),
            ("enum", _) => Some(self.choice(value)),
            ("integer" | "real", _) => self.number(value.trim()),
            (_, "datestyle") => date_style(&format!("{before}, {value}"), value),
            (_, name) if has_quoted_elements(name) || KEYWORD_LISTS.contains(&name) => {
                canonical_list(name, value)
            }
            _ => None,
        };
        canonical.unwrap_or_else(|| value.to_owned())
    }

    /// Returns whether two spellings mean the same value.
    pub fn same(self, one: &str, other: &str) -> bool {
        let (one, other) = (self.canonical(one, ""), self.canonical(other, ""));
        one == other || self.name.ends_with("timezone") && one.eq_ignore_ascii_case(&other)
    }

    /// Returns a number in bytes or microseconds, or unchanged if the setting has no unit.
    pub fn quantity(self, value: &str) -> Option<f64> {
        let (number, suffix) = split_number(value.trim(), self.vartype == "integer")?;
        let size =
            if suffix.is_empty() { scale(self.unit).map_or(1.0, |(_, base)| base) } else { scale(suffix)?.1 };
        Some(number * size)
    }

    fn choice(self, value: &str) -> String {
        let value = value.to_ascii_lowercase();
        let word = match (self.name, switch(&value).unwrap_or(&value)) {
            ("wal_level", "archive" | "hot_standby") => "replica",
            ("wal_compression", "on") => "pglz",
            (_, "debug") => "debug2",
            (_, word) => word,
        };
        word.to_owned()
    }

    fn number(self, value: &str) -> Option<String> {
        let is_integer = self.vartype == "integer";
        let (mut number, suffix) = split_number(value, is_integer)?;
        let scale = scale(self.unit);
        if !suffix.is_empty() {
            let (units, base) = scale?;
            number = number * unit_size(units, suffix)? / base;
        }
        // PostgreSQL shows six significant digits of a real number.
        number = if is_integer { number.round_ties_even() } else { format!("{number:.5e}").parse().ok()? };
        if self.name == "unix_socket_permissions" || self.name == "log_file_mode" {
            return Some(format!("{:04o}", number.to_string().parse::<u32>().ok()?));
        }
        let whole = scale.filter(|_| number > 0.0).and_then(|(units, base)| {
            let (unit, size) = units.iter().find(|(_, size)| (number * base) % size == 0.0)?;
            Some(format!("{}{unit}", number * base / size))
        });
        Some(whole.unwrap_or_else(|| number.to_string()))
    }
}

/// Returns the units that are comparable with `unit`, and its size. A unit such as `8kB` has a factor.
fn scale(unit: &str) -> Option<(&'static [(&'static str, f64)], f64)> {
    let (factor, unit) = split_number(unit, false).unwrap_or((1.0, unit));
    UNITS.into_iter().find_map(|units| Some((units, unit_size(units, unit)? * factor)))
}

fn unit_size(units: &[(&str, f64)], unit: &str) -> Option<f64> {
    Some(units.iter().find(|(it, _)| *it == unit)?.1)
}

/// Splits a value into its number and its unit. An integer may be hexadecimal or octal.
fn split_number(value: &str, is_integer: bool) -> Option<(f64, &str)> {
    if let Some(hex) = value.strip_prefix("0x") {
        let (digits, unit) = hex.split_at(hex.find(|c: char| !c.is_ascii_hexdigit()).unwrap_or(hex.len()));
        return Some((f64::from(u32::from_str_radix(digits, 16).ok()?), unit.trim()));
    }
    let digits = value.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let (digits, unit) = (digits.trim(), &value[digits.len()..]);
    let octal =
        (is_integer && digits.starts_with('0')).then(|| u32::from_str_radix(digits, 8).ok()).flatten();
    Some((octal.map(f64::from).or_else(|| digits.parse().ok())?, unit))
}

/// Returns the meaning of a Boolean value. PostgreSQL accepts every unambiguous prefix of these words.
pub fn boolean(value: &str) -> Option<bool> {
    let value = value.to_ascii_lowercase();
    let is_one_of = |words: [&str; 4]| words.iter().any(|word| word.starts_with(&value));
    let is_on = is_one_of(["on", "true", "yes", "1"]);
    (is_on != is_one_of(["off", "false", "no", "0"])).then_some(is_on)
}

fn switch(value: &str) -> Option<&'static str> {
    boolean(value).map(|is_on| if is_on { "on" } else { "off" })
}

/// Returns whether a setting is a list that `ALTER SYSTEM` needs element by element, because `'a,b'` would become one element.
pub fn has_quoted_elements(name: &str) -> bool {
    LIBRARY_LISTS.contains(&name) || IDENTIFIER_LISTS.contains(&name)
}

/// Splits the value of a setting as PostgreSQL does, or returns `None` if it is not a list. Unquoted identifiers are folded to
/// lower case.
pub fn list(name: &str, value: &str) -> Option<Vec<String>> {
    if value.trim().is_empty() {
        return Some(Vec::new());
    }
    let are_identifiers = IDENTIFIER_LISTS.contains(&name) || KEYWORD_LISTS.contains(&name);
    let mut is_quoted = false;
    let parts = value.split(|c| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    });
    let element = |part: &str| match part.strip_prefix('"') {
        Some(rest) => {
            let inner = rest.strip_suffix('"').filter(|inner| !inner.replace("\"\"", "").contains('"'))?;
            (are_identifiers || !inner.is_empty()).then(|| inner.replace("\"\"", "\""))
        }
        None if part.is_empty() || part.contains('"') => None,
        None if are_identifiers => (!part.contains(char::is_whitespace)).then(|| part.to_ascii_lowercase()),
        None => Some(part.to_owned()),
    };
    parts.map(str::trim).map(element).collect()
}

/// An identifier has quotes unless it is a plain word in lower case. A file name has them only if it needs them.
fn canonical_list(name: &str, value: &str) -> Option<String> {
    let is_plain = |c: char| match LIBRARY_LISTS.contains(&name) {
        true => c != ',' && c != '"',
        false => c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_' || !c.is_ascii(),
    };
    let quoted =
        |it: String| if it.chars().all(is_plain) { it } else { format!("\"{}\"", it.replace('"', "\"\"")) };
    // `ALTER SYSTEM` writes an empty list as one empty element.
    let elements = list(name, value)?.into_iter().filter(|element| !element.is_empty());
    Some(elements.map(quoted).collect::<Vec<_>>().join(", "))
}

/// Returns an SQL literal that has the same meaning with `standard_conforming_strings` on or off.
pub fn literal(text: &str) -> String {
    format!("E'{}'", escaped(text))
}

/// Escapes a text for single quotes, in a configuration file or in [`literal`].
pub fn escaped(text: &str) -> String {
    text.replace('\\', r"\\").replace('\'', "''")
}

/// Returns the statement that writes a value to `postgresql.auto.conf`, or removes it. The name must be valid, and the value is
/// spelled as in `postgresql.conf`.
pub fn alter_system(name: &str, value: Option<&str>) -> String {
    let quoted = format!("\"{}\"", name.replace('.', "\".\""));
    let Some(value) = value else { return format!("ALTER SYSTEM RESET {quoted}") };
    let elements = list(name, value).filter(|elements| has_quoted_elements(name) && !elements.is_empty());
    let literals: Vec<String> =
        elements.unwrap_or_else(|| vec![value.to_owned()]).iter().map(|it| literal(it)).collect();
    format!("ALTER SYSTEM SET {quoted} = {}", literals.join(", "))
}

/// Applies the `words` in turn to the default style. `own` is their last part, in which an explicit order overrides `German`.
fn date_style(words: &str, own: &str) -> Option<String> {
    let order_of = |word: &str| match word {
        "ymd" => Some("YMD"),
        _ if word == "dmy" || word.starts_with("euro") => Some("DMY"),
        _ if word == "mdy" || word == "us" || word.starts_with("noneuro") => Some("MDY"),
        _ => None,
    };
    let (words, own) = (words.to_ascii_lowercase(), own.to_ascii_lowercase());
    let (mut style, mut order) = ("ISO", "MDY");
    for word in words.split(',').map(str::trim).filter(|word| !word.is_empty()) {
        match word {
            "iso" => style = "ISO",
            "sql" => style = "SQL",
            "german" => (style, order) = ("German", "DMY"),
            _ if word.starts_with("postgres") => style = "Postgres",
            _ => order = order_of(word)?,
        }
    }
    Some(format!("{style}, {}", own.split(',').find_map(|word| order_of(word.trim())).unwrap_or(order)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_and_pg_settings_spell_a_value_alike() {
        for (name, vartype, unit, in_file, in_view, expected) in [
            ("shared_buffers", "integer", "8kB", "1024 MB", "131072", "1GB"),
            ("work_mem", "integer", "kB", "1.5MB", "1536", "1536kB"),
            ("statement_timeout", "integer", "ms", "90s", "90000", "90s"),
            ("statement_timeout", "integer", "ms", "0s", "0", "0"),
            ("wal_keep_size", "integer", "MB", "-1", "-1", "-1"),
            ("max_connections", "integer", "", "0x1f", "31", "31"),
            ("log_file_mode", "integer", "", "0640", "416", "0640"),
            ("vacuum_cost_delay", "real", "ms", "500us", "0.5", "500us"),
            ("jit_above_cost", "real", "", "1234567", "1.23457e+06", "1234570"),
            ("fsync", "bool", "", "TRUE", "on", "on"),
            ("synchronous_commit", "enum", "", "no", "off", "off"),
            ("wal_level", "enum", "", "Hot_Standby", "replica", "replica"),
            ("log_statement", "enum", "", "NONE", "none", "none"),
            ("datestyle", "string", "", "european", "ISO, DMY", "ISO, DMY"),
            ("datestyle", "string", "", "ymd, german", "German, YMD", "German, YMD"),
            ("shared_preload_libraries", "string", "", "a,\"b\"", "a, b", "a, b"),
            (
                "search_path",
                "string",
                "",
                "$user,App,\"a,B\"",
                "\"$user\", \"app\", \"a,B\"",
                "\"$user\", app, \"a,B\"",
            ),
            ("search_path", "string", "", "", "\"\"", ""),
            ("log_destination", "string", "", "STDERR,csvlog", "stderr, csvlog", "stderr, csvlog"),
        ] {
            let of = |value| Type { name, vartype, unit }.canonical(value, "ISO, MDY");
            assert_eq!((of(in_file).as_str(), of(in_view).as_str()), (expected, expected), "{name}");
        }
        let invalid = Type { name: "work_mem", vartype: "integer", unit: "kB" }.canonical("64mb", "");
        assert_eq!(invalid, "64mb");
    }

    #[test]
    fn letter_case_matters_where_it_does_to_postgresql() {
        let same = |name, one, other| Type { name, vartype: "string", unit: "" }.same(one, other);
        assert!(same("search_path", "App", "\"app\"") && !same("search_path", "App", "\"App\""));
        assert!(same("timezone", "utc", "UTC") && same("datestyle", "iso,dmy", "ISO, DMY"));
        assert!(!same("archive_command", "cp a", "cp A") && !same("shared_preload_libraries", "a", "A"));
        let buffers = Type { name: "shared_buffers", vartype: "integer", unit: "8kB" };
        assert_eq!([buffers.quantity("1MB"), buffers.quantity("128")], [Some(1_048_576.0); 2]);
    }
}
