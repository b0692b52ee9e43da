//! Checks that commits would continue after a failover: `synchronous_standby_names` must list the names under which the other
//! members stream.

/// The synchronous standbys that a primary with this setting would have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// How many standbys each commit waits for.
    pub needed: usize,
    /// How many of the other members are listed.
    pub listed: usize,
}

/// Returns how many standbys a primary with `setting` waits for, and how many of the standbys that stream under `names`
/// qualify. Returns `None` if the primary waits for no standby.
pub fn quorum(setting: &str, names: &[&str]) -> Option<Quorum> {
    let words = words(setting);
    let inner = words.iter().position(|w| w == "(");
    let (needed, listed) = match inner {
        Some(at) => (at.checked_sub(1).and_then(|n| words[n].parse().ok()).unwrap_or(1), &words[at + 1..]),
        None => (1, &words[..]),
    };
    let is_listed = |name: &&&str| listed.iter().any(|one| one == "*" || one.eq_ignore_ascii_case(name));
    (!words.is_empty()).then(|| Quorum { needed, listed: names.iter().filter(is_listed).count() })
}

/// Returns whether the setting lists this very name. A wildcard does not count.
pub(crate) fn lists(setting: &str, name: &str) -> bool {
    words(setting).iter().any(|word| word.eq_ignore_ascii_case(name))
}

/// Splits the setting into words. A quoted word may contain any character.
pub(crate) fn words(setting: &str) -> Vec<String> {
    let mut out = Vec::new();
    let mut rest = setting.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '(' | ')' => 1,
            '"' => rest[1..].find('"').map_or(rest.len(), |end| end + 2),
            _ => rest.find(|c: char| c.is_whitespace() || "(),\"".contains(c)).unwrap_or(rest.len()),
        };
        let (word, more) = rest.split_at(length);
        out.push(word.trim_matches('"').to_owned());
        rest = more.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_read_as_postgres_reads_it() {
        let names = ["node2", "Host-3"];
        for (setting, expected) in [
            ("", None),
            ("node2", Some((1, 1))),
            ("a, \"host-3\"", Some((1, 1))),
            ("*", Some((1, 2))),
            ("2 (node2, node3)", Some((2, 1))),
            ("FIRST 1 (node1,node4)", Some((1, 0))),
            ("ANY 2(\"node2\" , \"host-3\", x)", Some((2, 2))),
        ] {
            let found = quorum(setting, &names).map(|q| (q.needed, q.listed));
            assert_eq!(found, expected, "{setting}");
        }
    }
}
