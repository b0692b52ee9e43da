//! `[config]`: which differences between the members are intended, and whether other members may change this one.

use super::finding::ConfigFault;
use super::reader::Section;
use super::values;
use toml::de::DeValue;

/// `[config]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sharing {
    /// `accept_changes`: whether `pgfo config` may change this member's PostgreSQL configuration. Default: `false`.
    pub accept_changes: bool,
    /// `may_differ`: the keys that may differ between the members. `*` stands for any text. Default: none.
    pub may_differ: Vec<String>,
}

impl Sharing {
    /// Returns whether `key` may differ between the members. Like PostgreSQL, it ignores case.
    pub fn lets_differ(&self, key: &str) -> bool {
        let key = key.to_ascii_lowercase();
        self.may_differ.iter().any(|pattern| matches(&pattern.to_ascii_lowercase(), &key))
    }
}

fn matches(pattern: &str, key: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == key };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = key.strip_prefix(first).and_then(|key| key.strip_suffix(last));
    middle.split('*').fold(inner, |left, part| Some(left?.split_once(part)?.1)).is_some()
}

pub(super) fn read(mut section: Section<'_, '_>) -> Sharing {
    Sharing {
        accept_changes: section.or("accept_changes", values::boolean, false),
        may_differ: section.or("may_differ", patterns, Vec::new()),
    }
}

fn patterns(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy = "write a list of names or patterns, such as [\"shared_buffers\", \"log_*\"]";
    let is_odd = |c: char| c.is_control() || c == ',';
    values::list(value, "names", remedy, |name| {
        (name.is_empty() || name.trim() != name || name.contains(is_odd)).then_some("is not a valid name")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text_and_case_is_ignored() {
        let may_differ = ["TimeZone", "log_*", "*_mem", "a*b*c"].map(str::to_owned).to_vec();
        let sharing = Sharing { accept_changes: false, may_differ };
        for key in ["timezone", "log_", "LOG_statement", "work_mem", "abc", "a_b_c"] {
            assert!(sharing.lets_differ(key), "{key}");
        }
        for key in ["timezone_abbreviations", "syslog_ident", "work_memory", "ac", ""] {
            assert!(!sharing.lets_differ(key), "{key}");
        }
    }
}
