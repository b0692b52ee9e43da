//! Gives each value of a setting one spelling, so that `1024MB` in a file equals `131072` pages in `pg_settings`.

/// The units of memory and of time, each from the largest to the smallest.
const UNITS: [&[(&str, f64)]; 2] = [
    &[("TB", 1_099_511_627_776.0), ("GB", 1_073_741_824.0), ("MB", 1_048_576.0), ("kB", 1024.0), ("B", 1.0)],
    &[("d", 86_400e6), ("h", 3_600e6), ("min", 60e6), ("s", 1e6), ("ms", 1e3), ("us", 1.0)],
];
/// The comma-separated lists, apart from the lists of libraries.
const LISTS: [&str; 6] = [
    "search_path",
    "temp_tablespaces",
    "log_destination",
    "createrole_self_grant",
    "restrict_nonsystem_relation_kind",
    "wal_consistency_checking",
];

/// The type of a setting, as `pg_settings` reports it.
#[derive(Clone, Copy)]
pub(super) struct Type<'a> {
    /// The name of the setting, in lower case.
    pub(super) name: &'a str,
    pub(super) vartype: &'a str,
    pub(super) unit: &'a str,
}

impl Type<'_> {
    /// Returns the canonical spelling. A value that PostgreSQL would reject stays as it is. A partial `DateStyle` takes its
    /// other half from `before`.
    pub(super) fn canonical(self, value: &str, before: &str) -> String {
        let canonical = match (self.vartype, self.name) {
            ("bool", _) => boolean(value).map(str::to_owned),
            ("enum", _) => Some(self.choice(value)),
            ("integer" | "real", _) => self.number(value.trim()),
            (_, "datestyle") => date_style(&format!("{before}, {value}"), value),
            (_, name) if name.ends_with("_libraries") => Some(list(&value.replace('"', ""))),
            (_, name) if LISTS.contains(&name) => Some(list(value)),
            _ => None,
        };
        canonical.unwrap_or_else(|| value.to_owned())
    }

    fn choice(self, value: &str) -> String {
        let value = value.to_ascii_lowercase();
        let word = match (self.name, boolean(&value).unwrap_or(&value)) {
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
        // A unit such as `8kB` has a factor.
        let (factor, unit) = split_number(self.unit, false).unwrap_or((1.0, self.unit));
        let size_of = |units: &[(&str, f64)], unit: &str| Some(units.iter().find(|(it, _)| *it == unit)?.1);
        let scale = UNITS.into_iter().find_map(|units| Some((units, size_of(units, unit)? * factor)));
        if !suffix.is_empty() {
            let (units, base) = scale?;
            number = number * size_of(units, suffix)? / base;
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

/// PostgreSQL accepts every unambiguous prefix of these words.
fn boolean(value: &str) -> Option<&'static str> {
    let value = value.to_ascii_lowercase();
    let is_one_of = |words: [&str; 4]| words.iter().any(|word| word.starts_with(&value));
    match (is_one_of(["on", "true", "yes", "1"]), is_one_of(["off", "false", "no", "0"])) {
        (true, false) => Some("on"),
        (false, true) => Some("off"),
        _ => None,
    }
}

fn list(value: &str) -> String {
    value.split(',').map(str::trim).collect::<Vec<_>>().join(", ")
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
        ] {
            let of = |value| Type { name, vartype, unit }.canonical(value, "ISO, MDY");
            assert_eq!((of(in_file).as_str(), of(in_view).as_str()), (expected, expected), "{name}");
        }
        let invalid = Type { name: "work_mem", vartype: "integer", unit: "kB" }.canonical("64mb", "");
        assert_eq!(invalid, "64mb");
    }
}
