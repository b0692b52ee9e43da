//! Selects an incident in a log and determines its records. It must always select the same incident as `pgfo explain`.

use crate::replay::text::printable;
use pgfo_events::Term;
use pgfo_log::analysis::incidents::{
    Choice, Gathered, Incident, Page, gather_eventful, incidents, no_primary,
};
use pgfo_log::analysis::time;
use pgfo_log::detection::Outcome;
use pgfo_log::retention::{IncidentName, LEAD_NANOS, SETTLE_NANOS, Span, Window};
use pgfo_replay::{Seq, WallNanos};
use std::path::Path;

/// An incident to export.
pub(super) struct Chosen {
    pub(super) span: Span,
    /// The name of its file.
    pub(super) name: IncidentName,
    /// Other incidents that also match the selection, one line each.
    pub(super) others: Vec<String>,
}

/// Selects an incident in the same way as `pgfo explain`.
pub(super) fn choose(log: &Path, choice: Choice) -> anyhow::Result<Chosen> {
    let logs = gather_eventful(&[log.to_owned()]).map_err(anyhow::Error::msg)?;
    let found = incidents(&logs);
    let reported =
        |page: &Page| format!("  {}  {}", time(WallNanos(page.began_ns)), printable(&page.headline));
    let line = |at: usize| reported(&Page::of(&logs, &found[at], at + 1));
    let orphaned = no_primary(&logs, found.len() + 1);
    let meant = orphaned.as_ref().filter(|page| choice.means(page));
    if let Some(chosen) = meant.and_then(|page| without_primary(&logs, page)) {
        return Ok(chosen);
    }
    let Some(at) = choice.pick(&found) else {
        let there: Vec<String> = (0..found.len()).map(line).chain(orphaned.as_ref().map(reported)).collect();
        let damage = logs.iter().find_map(|log| log.audit().damage.as_ref());
        let readable = damage.map_or(String::new(), |damage| format!(" as far as it can be read ({damage})"));
        let (such, remedy) = match there.as_slice() {
            [] => ("", "; export a range of records with --from and --to".to_owned()),
            there => ("such ", format!("; available incidents:\n{}", there.join("\n"))),
        };
        anyhow::bail!("no {such}incident in {}{readable}{remedy}", log.display());
    };
    let incident = &found[at];
    // A term is won only once, but several incidents may contain an election for it.
    let is_won = incident.winner.map(|(_, term)| term.0) == choice.term;
    let is_meant = |other: &usize| choice.pick(std::slice::from_ref(&found[*other])).is_some();
    let others = match choice.term {
        Some(_) if !is_won => (0..found.len()).filter(|n| *n != at).filter(is_meant).map(line).collect(),
        _ => Vec::new(),
    };
    let span = records(&logs, incident);
    Ok(Chosen { span, name: name(incident, span), others })
}

/// Selects all records since a member was last seen to accept writes. Such an incident has no term.
fn without_primary(logs: &[Gathered], page: &Page) -> Option<Chosen> {
    let span = near(logs, page.began_ns, i64::MAX)?;
    let Span { first, last } = span;
    let (at, outcome) = (WallNanos(page.began_ns), Outcome::Unresolved);
    let name = IncidentName::of(&Window { first, last, began: first, at, term: Term(0), outcome });
    Some(Chosen { span, name, others: Vec::new() })
}

fn name(incident: &Incident, span: Span) -> IncidentName {
    let (term, outcome) = (incident.term(), incident.outcome());
    let Span { first, last } = span;
    IncidentName::of(&Window { first, last, began: first, at: WallNanos(incident.began), term, outcome })
}

/// Returns the incident's records, with a margin before the first and after the last.
fn records(logs: &[Gathered], incident: &Incident) -> Span {
    let seqs = || incident.records(logs).map(|(_, kept)| kept.record.seq);
    let first = seqs().min().unwrap_or(Seq(1));
    let last = seqs().max().unwrap_or(first);
    let begins = incident.marks.first().map_or(incident.began, |mark| mark.at);
    let near = near(logs, begins, incident.ended + SETTLE_NANOS).unwrap_or(Span { first, last });
    Span { first: near.first.min(first), last: near.last.max(last) }
}

/// Returns the records from shortly before `begins` up to `ends`, if there are any. Both are instants on the logs' common time
/// axis.
fn near(logs: &[Gathered], begins: i64, ends: i64) -> Option<Span> {
    let mut near = logs
        .iter()
        .flat_map(Gathered::times)
        .filter(|(_, at)| (begins - LEAD_NANOS..=ends).contains(at))
        .map(|(seq, _)| seq);
    let first = near.next()?;
    Some(Span { first, last: near.last().unwrap_or(first) })
}
