//! `[config]`: which differences between the members are intended, and whether other members may change this one.

use super::keys::Sharing;

impl Sharing {
    /// Returns whether `key` may differ between the members. Like PostgreSQL, it ignores case.
    pub fn lets_differ(&self, key: &str) -> bool {
        let key = key.to_ascii_lowercase();
        self.may_differ.iter().any(|pattern| matches_pattern(&pattern.to_ascii_lowercase(), &key))
    }
}

/// Returns whether `key` matches a pattern in which `*` stands for any text.
pub fn matches_pattern(pattern: &str, key: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == key };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = key.strip_prefix(first).and_then(|key| key.strip_suffix(last));
    middle.split('*').fold(inner, |left, part| Some(left?.split_once(part)?.1)).is_some()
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
