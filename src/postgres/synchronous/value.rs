//! Converts between a [`SyncRule`] and the value of `synchronous_standby_names` that pgfo writes for it.

use crate::readiness::synchronous_words;
use pgfo_events::{MemberId, SyncRule};

/// The value on every standby in quorum mode. No standby has this name, so no commit is acknowledged (Q2).
pub const BLOCKED: &str = "ANY 1 (pgfo_awaits_promotion)";

/// The name in a primary's list while no standby may be listed. No standby has this name either (Q10).
const NO_STANDBY: &str = "pgfo_awaits_standby";

/// Returns the value for `rule`, or `None` if the rule has no value or names an unknown member. `members` has the names in the
/// order of the members' numbers.
pub(super) fn value_of(rule: &SyncRule, members: &[String]) -> Option<String> {
    match rule {
        SyncRule::Unmanaged => None,
        SyncRule::Blocked => Some(BLOCKED.to_owned()),
        SyncRule::Any { count: 0, .. } => Some(String::new()),
        SyncRule::Any { count, standbys } if standbys.is_empty() => {
            Some(format!("ANY {count} ({NO_STANDBY})"))
        }
        SyncRule::Any { count, standbys } => {
            let name = |member: &MemberId| members.get(usize::from(member.0)).map(|name| quoted(name));
            let names: Vec<String> = standbys.iter().map(name).collect::<Option<_>>()?;
            Some(format!("ANY {count} ({})", names.join(", ")))
        }
    }
}

/// Returns the rule for which [`value_of`] returns `value`, or else [`SyncRule::Unmanaged`].
pub(super) fn rule_of(value: &str, members: &[String]) -> SyncRule {
    let any = || {
        let words = synchronous_words(value);
        let [_, count, _, names @ .., _] = words.as_slice() else { return None };
        let names = names.iter().filter(|name| *name != NO_STANDBY);
        let standbys = names.map(|name| member_named(name, members)).collect::<Option<_>>()?;
        Some(SyncRule::any(count.parse().ok()?, standbys))
    };
    let rule = match value {
        "" => Some(SyncRule::ALONE),
        BLOCKED => Some(SyncRule::Blocked),
        _ => any(),
    };
    rule.filter(|rule| value_of(rule, members).as_deref() == Some(value)).unwrap_or(SyncRule::Unmanaged)
}

/// Returns the rule that a value of the operator or of another failover manager satisfies, if it names only members.
pub(super) fn inherited_rule(value: &str, members: &[String]) -> Option<SyncRule> {
    let words = synchronous_words(value);
    let (count, names) = match words.iter().position(|word| word == "(") {
        Some(open) => (words.get(open.checked_sub(1)?)?.parse().ok()?, words.get(open + 1..words.len() - 1)?),
        None => (1, words.as_slice()),
    };
    let names = if names.iter().any(|name| name == "*") { members } else { names };
    let standbys: Vec<MemberId> =
        names.iter().map(|name| member_named(name, members)).collect::<Option<_>>()?;
    (!standbys.is_empty()).then(|| SyncRule::any(count, standbys))
}

/// PostgreSQL ignores the case of a standby's name. A name that was removed and added again belongs to the later member.
pub(super) fn member_named(name: &str, members: &[String]) -> Option<MemberId> {
    let number = members.iter().rposition(|member| member.eq_ignore_ascii_case(name))?;
    u8::try_from(number).ok().map(MemberId)
}

fn quoted(name: &str) -> String {
    let is_identifier = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    match is_identifier && !matches!(name, "any" | "first") {
        true => name.to_owned(),
        false => format!("\"{}\"", name.replace('"', "\"\"")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_standbys_of_another_manager_are_recognized() {
        let members = ["a", "pg-2", "c"].map(str::to_owned);
        let any = |count, ids: &[u8]| Some(SyncRule::any(count, ids.iter().copied().map(MemberId).collect()));
        for (value, rule) in [
            ("\"pg-2\"", any(1, &[1])),
            ("2 (C,\"pg-2\")", any(2, &[1, 2])),
            ("ANY 1 (*)", any(1, &[0, 1, 2])),
            ("FIRST 1 (c, barman)", None),
            ("", None),
        ] {
            assert_eq!(inherited_rule(value, &members), rule, "{value}");
        }
    }

    #[test]
    fn a_rule_has_exactly_one_value() {
        let members = ["node1", "db-2.example", "first", "4th", "Five"].map(str::to_owned);
        let any =
            |count, numbers: &[u8]| SyncRule::any(count, numbers.iter().map(|n| MemberId(*n)).collect());
        for (rule, value) in [
            (SyncRule::ALONE, ""),
            (SyncRule::Blocked, BLOCKED),
            (any(1, &[0]), "ANY 1 (node1)"),
            (any(1, &[]), "ANY 1 (pgfo_awaits_standby)"),
            (any(2, &[0]), "ANY 2 (node1)"),
            (any(2, &[1, 2, 3, 4]), r#"ANY 2 ("db-2.example", "first", "4th", "Five")"#),
        ] {
            assert_eq!(value_of(&rule, &members).as_deref(), Some(value));
            assert_eq!(rule_of(value, &members), rule);
        }
        for value in
            ["node1", "*", "FIRST 1 (node1)", "ANY 1 (node1, other)", "ANY 0 (node1)", "ANY 1 (node1"]
        {
            assert_eq!(rule_of(value, &members), SyncRule::Unmanaged, "{value}");
        }
        assert_eq!(value_of(&any(1, &[9]), &members), None);
    }
}
