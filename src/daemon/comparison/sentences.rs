//! Turns a comparison into the faults and hints of `pgfo status`, and into the checks of a switchover.

use super::differences::RULE_ORDER;
use pgfo_api::comparison::{Comparison, Difference, Kind, MemberValue, NotCompared, Severity};
use pgfo_api::status::HealthFault;
use pgfo_api::switchover::Check;
use pgfo_events::printable;
use pgfo_system::runbook::Heading;
use std::borrow::Cow;

/// How many differences get a sentence of their own. One more sentence names the others.
const SENTENCES_MAX: usize = 12;
/// How many keys one sentence names.
const NAMED_MAX: usize = 40;
/// The name of the switchover check.
const CHECK: &str = "configuration";

/// The setting that makes a primary reject writes. Its value on the primary is no model for a standby.
const READ_ONLY: &str = "default_transaction_read_only";

/// Removes the differences that may be why the primary refuses clients, if it does. They must neither be copied to the standbys nor
/// prevent a switchover.
pub(crate) fn without_refusals(comparison: &Comparison, refuses_clients: bool) -> Cow<'_, Comparison> {
    let mut comparison = Cow::Borrowed(comparison);
    if refuses_clients {
        let settings = [READ_ONLY, "session_preload_libraries", "local_preload_libraries"];
        comparison
            .to_mut()
            .differences
            .retain(|it| it.kind != Kind::Hba && !settings.contains(&it.name.as_str()));
    }
    comparison
}

pub(crate) fn faults(comparison: &Comparison) -> Vec<HealthFault> {
    let differences = sentences(&of_severity(comparison, Severity::Fault));
    let all = differences.into_iter().chain(not_compared(comparison, Severity::Fault));
    all.map(|what| HealthFault::new(Heading::MembersDiffer, what)).collect()
}

pub(crate) fn hints(comparison: &Comparison) -> Vec<String> {
    let (pending, harmless): (Vec<_>, Vec<_>) =
        of_severity(comparison, Severity::Hint).into_iter().partition(|it| it.is_only_pending());
    let (restart, reload): (Vec<_>, Vec<_>) = pending.into_iter().partition(|it| it.values[0].needs_restart);
    let (intended, harmless): (Vec<_>, Vec<_>) = harmless.into_iter().partition(|it| may_be_intended(it));
    let lists = [
        (
            intended,
            "the members differ in ways that may be intended, but can matter in a failover",
            "`pgfo config diff` shows the values",
        ),
        (
            harmless,
            "the members differ in ways that clients cannot observe",
            "`pgfo config diff` shows the values",
        ),
        (restart, "changed settings wait for a restart", "run `pgfo restart --all`"),
        (reload, "changed settings wait for a reload", "reload PostgreSQL on each member"),
    ];
    let lists = lists.into_iter().filter(|(list, ..)| !list.is_empty());
    let lists = lists.map(|(list, what, remedy)| format!("{what}: {}; {remedy}", keys(&list)));
    lists.chain(not_compared(comparison, Severity::Hint)).collect()
}

/// Returns whether a difference is a hint because correct clusters have it too, and not because no client can observe it.
fn may_be_intended(difference: &Difference) -> bool {
    difference.kind == Kind::Pgfo
        || difference.key == "max_slot_wal_keep_size"
        || difference.key.starts_with("file.ssl_cert_file.")
}

/// Returns the checks for a switchover from `primary` to `successor`.
pub(crate) fn checks(comparison: &Comparison, primary: &str, successor: &str) -> Vec<Check> {
    let (mut blocking, mut warnings) = (Vec::new(), Vec::new());
    let changes_libraries = is_changing_libraries(comparison, primary, successor);
    for difference in of_severity(comparison, Severity::Fault) {
        let of = |member| difference.values.iter().find(|it| it.member == member);
        let Some((old, new)) = of(primary).zip(of(successor)) else { continue };
        let promoted = if new.needs_restart { new.variant } else { new.eventual_variant };
        if promoted != old.variant {
            let is_rolling = is_rolling_change(difference.kind, old, new)
                || difference.name == READ_ONLY && old.value.as_deref() == Some("on")
                || changes_libraries && difference.kind == Kind::Setting && difference.name.contains('.');
            if is_rolling { &mut warnings } else { &mut blocking }.push(difference);
        }
    }
    let blocking = sentences(&blocking).into_iter().map(|text| Check::forbids(CHECK, text));
    let warnings =
        warnings.into_iter().map(|it| format!("the switchover changes {}: {}", it.key, values(it)));
    let gaps = comparison.not_compared.iter().filter(|it| [primary, successor].contains(&it.member.as_str()));
    let mut checks: Vec<Check> =
        blocking.chain(warnings.chain(gaps.map(gap)).map(|it| Check::note(CHECK, it))).collect();
    if checks.is_empty() {
        checks.push(Check::fine(
            CHECK,
            format!("clients get the same configuration on {successor} as on {primary}"),
        ));
    }
    checks
}

/// Returns whether only one of the two members has restarted with new preloaded libraries. The other one knows neither the
/// defaults nor the types of those libraries' settings, so equal values can look different.
fn is_changing_libraries(comparison: &Comparison, primary: &str, successor: &str) -> bool {
    comparison.differences.iter().filter(|it| it.key == "shared_preload_libraries").any(|difference| {
        let of = |member: &str| difference.values.iter().find(|it| it.member == member);
        let both = of(primary).zip(of(successor));
        both.is_some_and(|(old, new)| {
            old.variant != new.variant && old.eventual_variant == new.eventual_variant
        })
    })
}

/// Returns whether a switchover is the normal way to complete the change: an upgrade, a setting that the primary's files already
/// have, or a key of pgfo that is changed member by member.
const fn is_rolling_change(kind: Kind, old: &MemberValue, new: &MemberValue) -> bool {
    match kind {
        Kind::Version | Kind::Pgfo => true,
        Kind::Setting => old.eventual_variant == new.eventual_variant,
        Kind::Extension => new.value.is_some(),
        Kind::Library | Kind::Locale => old.value.is_none(),
        // The successor has the files that the primary lacks.
        Kind::File => new.value.is_none() && old.value.is_some(),
        Kind::Collation | Kind::Hba | Kind::Ident | Kind::Hosts | Kind::Unknown => false,
    }
}

fn of_severity(comparison: &Comparison, severity: Severity) -> Vec<&Difference> {
    comparison.differences.iter().filter(|it| it.severity == severity).collect()
}

fn not_compared(comparison: &Comparison, severity: Severity) -> impl Iterator<Item = String> {
    comparison.not_compared.iter().filter(move |it| it.severity == severity).map(gap)
}

fn gap(gap: &NotCompared) -> String {
    printable(format!("{} could not be compared with the other members: {}", gap.member, gap.why))
}

/// Returns one sentence for each key. The rules of one file share a key.
fn sentences(differences: &[&Difference]) -> Vec<String> {
    let groups: Vec<&[&Difference]> = differences.chunk_by(|a, b| a.key == b.key).collect();
    let (shown, others) = groups.split_at(groups.len().min(SENTENCES_MAX));
    let others = (!others.is_empty()).then(|| {
        format!("the members also differ in {}; `pgfo config diff` shows the values", keys(&others.concat()))
    });
    shown.iter().map(|group| printable(sentence(group[0], group.len() - 1))).chain(others).collect()
}

fn keys(differences: &[&Difference]) -> String {
    let mut keys: Vec<&str> = differences.iter().map(|it| it.key.as_str()).collect();
    keys.dedup();
    let more = keys.split_off(keys.len().min(NAMED_MAX)).len();
    printable(keys.join(", ") + &if more > 0 { format!(" and {more} more") } else { String::new() })
}

/// Describes a difference and its remedy. `more` counts the other rules that differ in the same file.
fn sentence(difference: &Difference, more: usize) -> String {
    let Difference { key, name, kind, .. } = difference;
    let values = values(difference);
    let usage = difference.usage.as_ref().map_or_else(String::new, |usage| format!(", and {usage}"));
    let is_pending = difference.values.windows(2).all(|it| it[0].eventual_variant == it[1].eventual_variant);
    let waiting = || difference.values.iter().filter(|it| it.pending.is_some());
    let sync = "run `pgfo config sync` to copy the primary's configuration";
    let (what, remedy) = match kind {
        Kind::Setting if is_pending => {
            let members: Vec<&str> = waiting().map(|it| it.member.as_str()).collect();
            let step = if waiting().any(|it| it.needs_restart) {
                "run `pgfo restart --all`, which applies it on"
            } else {
                "reload PostgreSQL on"
            };
            return format!(
                "a change of {name} is not in effect yet: {values}; {step} {}",
                members.join(", ")
            );
        }
        Kind::Setting if name == READ_ONLY => {
            (format!("{name} differs: {values}"), "switch it off where it is on")
        }
        Kind::Setting | Kind::Unknown => (format!("{name} differs: {values}"), sync),
        Kind::Version => (
            format!("the PostgreSQL version differs: {values}"),
            "install the same version everywhere and restart PostgreSQL",
        ),
        Kind::Collation => (
            format!(
                "the {name} collation version differs{usage}: {values}; its indexes can return wrong results after a failover"
            ),
            "install the same version everywhere and restart PostgreSQL",
        ),
        Kind::Locale => (
            format!("the locale {name} differs{usage}: {values}"),
            "install it everywhere and restart PostgreSQL",
        ),
        Kind::Extension => {
            (format!("the extension {name} differs{usage}: {values}"), "install the same package everywhere")
        }
        Kind::Library => {
            (format!("the library {name} differs{usage}: {values}"), "install the same package everywhere")
        }
        Kind::File => {
            (format!("the files that {name} refers to differ: {values}"), "provide the same files everywhere")
        }
        Kind::Hba | Kind::Ident | Kind::Hosts => {
            let more =
                if more > 0 { format!(" (`pgfo config diff` shows {more} more)") } else { String::new() };
            let rule = if name == RULE_ORDER { "the rules have".to_owned() } else { format!("`{name}` is") };
            (format!("{key} differs: {rule} {values}{more}"), sync)
        }
        Kind::Pgfo if name == "http.listen" => (
            format!("pgfo's {name} differs: {values}; a load balancer may not find the next primary"),
            "set it to an address that other hosts reach in each member's pgfo.toml",
        ),
        Kind::Pgfo if name == "http.port" => (
            format!(
                "the port of the HTTP server differs: {values}; a load balancer that checks one port misses a member"
            ),
            "use one port in http.listen on all members",
        ),
        Kind::Pgfo => {
            (format!("pgfo's {name} differs: {values}"), "set the same value in each member's pgfo.toml")
        }
    };
    format!("{what}; {remedy}, or add \"{key}\" to config.may_differ")
}

/// Lists each value with the members that have it.
fn values(difference: &Difference) -> String {
    let absent = match difference.kind {
        Kind::Setting | Kind::Pgfo => "not set",
        _ => "missing",
    };
    let mut groups: Vec<(String, Vec<&str>)> = Vec::new();
    // A member lists the files of a setting only if there is something to say about them.
    for value in difference.values.iter().filter(|it| difference.kind != Kind::File || it.value.is_some()) {
        let text = value.text(absent);
        match groups.iter_mut().find(|(known, _)| *known == text) {
            Some((_, members)) => members.push(&value.member),
            None => groups.push((text, vec![&value.member])),
        }
    }
    let groups: Vec<String> =
        groups.iter().map(|(text, members)| format!("{text} on {}", members.join(", "))).collect();
    groups.join(", but ")
}
