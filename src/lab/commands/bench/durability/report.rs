//! The verdict of a durability run, as text and as JSON.

use super::history::{Findings, Outcome};
use super::rounds::Round;
use super::workload::{Impatience, Workload};
use crate::commands::bench::spread::Spread;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of values that a failure names.
const EXAMPLES_MAX: usize = 5;

/// Returns what the findings show to be wrong. `forces_loss` says whether the run had a failover that loses unprotected commits.
pub(super) fn failures(findings: &Findings, is_protected: bool, forces_loss: bool) -> Vec<String> {
    let mut violations = vec![(&findings.never_written, "values were never written, or are in a list twice")];
    violations.push((&findings.reordered, "values changed their place in a list"));
    if is_protected {
        violations.push((&findings.lost, "acknowledged commits were lost"));
        violations.push((&findings.disappeared, "values disappeared after they were read on a primary"));
    }
    let describe = |(values, what): (&BTreeSet<u64>, &str)| {
        let examples: Vec<String> = values.iter().take(EXAMPLES_MAX).map(u64::to_string).collect();
        format!("{} {what}, beginning with {}", values.len(), examples.join(", "))
    };
    let mut failures: Vec<String> =
        violations.into_iter().filter(|(values, _)| !values.is_empty()).map(describe).collect();
    if !is_protected && forces_loss && findings.lost.is_empty() {
        failures.push(
            "no loss was found although commits were unprotected, so this run does not show that the check works".into(),
        );
    }
    failures
}

/// Returns a line that describes a round.
pub(super) fn line(number: usize, round: &Round) -> String {
    let faults: Vec<String> = round.faults.iter().map(ToString::to_string).collect();
    let outage = round.longest_outage_ms as f64 / 1e3;
    let result = match round.recovered_after_ms {
        Some(ms) => {
            format!("healthy after {:.1} s in term {}, {} lost", ms as f64 / 1e3, round.term, round.lost)
        }
        None => "not recovered".to_owned(),
    };
    format!("round {number}: {}: outage {outage:.1} s, {result}", faults.join(", "))
}

/// Returns the times of a round's faults, and the output of its commands.
pub(super) fn details(round: &Round) -> String {
    let faults = round.faults.iter().map(|fault| {
        format!("{fault}: from {} to {}\n", fault.at, fault.healed_at.as_deref().unwrap_or("the end"))
    });
    faults.chain(round.commands.iter().map(ToString::to_string)).collect()
}

/// Returns the tables of a run, and the same figures as a JSON object. `findings` is `None` if no primary was left to check.
pub(super) fn tables(rounds: &[Round], workload: &Workload, findings: Option<&Findings>) -> (String, Value) {
    let history = workload.history();
    let mut kinds: BTreeMap<String, (usize, usize, usize)> = BTreeMap::new();
    for fault in rounds.iter().flat_map(|round| &round.faults) {
        let result = if fault.succeeded == Some(false) { ", refused or failed" } else { "" };
        let (all, to_primary, bounded) = kinds.entry(format!("{}{result}", fault.what)).or_default();
        *bounded += usize::from(fault.bounded);
        (*all, *to_primary) = (*all + 1, *to_primary + usize::from(fault.to_primary));
    }
    let mut text = format!("{:<44}{:>8}{:>16}{:>16}\n", "fault", "count", "on the primary", "bound applied");
    for (name, (all, to_primary, bounded)) in kinds {
        text += &format!("{name:<44}{all:>8}{to_primary:>16}{bounded:>16}\n");
    }
    let recovery =
        Spread::of(rounds.iter().filter_map(|round| round.recovered_after_ms).map(Duration::from_millis));
    let found = |values: fn(&Findings) -> &BTreeSet<u64>| findings.map(|findings| values(findings).len());
    let one_copy = history.commits().iter().filter(|commit| commit.has_one_copy).count();
    let counts = [
        ("acknowledged", "commits acknowledged", Some(history.count(Outcome::Acknowledged))),
        ("one_copy", "commits acknowledged with one copy", Some(one_copy)),
        ("unknown", "commits with an unknown outcome", Some(history.count(Outcome::Unknown))),
        ("cancelled", "late commits that were cancelled", Some(workload.interrupted(Impatience::Cancels))),
        (
            "timed_out",
            "late commits with a statement_timeout",
            Some(workload.interrupted(Impatience::TimesOut)),
        ),
        (
            "terminated",
            "late commits terminated and retried",
            Some(workload.interrupted(Impatience::Terminates)),
        ),
        ("reads", "lists read on a primary", Some(history.reads())),
        ("lost", "acknowledged commits lost", found(|f| &f.lost)),
        ("disappeared", "values that were read and disappeared", found(|f| &f.disappeared)),
        ("never_written", "values that were never written", found(|f| &f.never_written)),
        ("reordered", "values that changed their place", found(|f| &f.reordered)),
    ];
    let outage = rounds.iter().map(|round| round.longest_outage_ms).max().unwrap_or(0);
    let mut json = json!({ "rounds": rounds, "recovery": recovery, "longest_outage_ms": outage });
    text.push('\n');
    for (key, name, count) in counts {
        json[key] = json!(count);
        text += &format!("{name:<44}{:>8}\n", count.map_or_else(|| "unknown".to_owned(), |n| n.to_string()));
    }
    let (median, max) = (recovery.median_ms / 1e3, recovery.max_ms / 1e3);
    text += &format!("\nrecovery after the healing: median {median:.1} s, longest {max:.1} s\n");
    text += &format!("longest outage while the bound applied: {:.1} s\n", outage as f64 / 1e3);
    (text, json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_mode_must_lose_nothing_and_asynchronous_mode_must_lose_something() {
        let lost = Findings { lost: [1, 2].into(), disappeared: [1].into(), ..Findings::default() };
        assert_eq!(failures(&Findings::default(), true, true), [""; 0]);
        assert_eq!(failures(&lost, true, true)[0], "2 acknowledged commits were lost, beginning with 1, 2");
        assert_eq!(failures(&lost, true, true).len(), 2);
        assert_eq!(failures(&lost, false, true), [""; 0]);
        assert_eq!(failures(&Findings::default(), false, true).len(), 1);
        assert_eq!(failures(&Findings { never_written: [3].into(), ..lost }, false, true).len(), 1);
    }
}
