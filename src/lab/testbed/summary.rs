//! Summarizes a takeover in four lines: the members that detected the fault, the voters, the new primary and the write outage.

use super::error::Result;
use super::report::{ActReport, WIDTH};
use super::styles::{BOLD, DIM};
use super::takeover_page::TakeoverPage;
use pgfo_cli::width::wrapped;
use pgfo_story::listed;

/// Returns the summary lines. Without a report from `pgfo explain`, they contain only the demo's own measurements.
pub(super) fn lines(report: &ActReport, page: &Result<TakeoverPage>) -> Vec<String> {
    let (outage, term) = (report.outage_ms.unwrap_or_default(), report.term.unwrap_or_default());
    let new = report.promoted.as_deref().unwrap_or("no member");
    let page = match page {
        Ok(page) => page,
        Err(error) => {
            let why = error.to_string();
            let why = format!(
                "could not determine which members detected the fault and voted: {}",
                why.lines().next().unwrap_or_default()
            );
            return vec![
                wrapped("  ", &why, WIDTH),
                format!("  {BOLD}{new} took over in term {term}; write outage {outage} ms{BOLD:#}"),
            ];
        }
    };
    let seen = page.seen.iter().map(|(member, after)| format!("{member} after {} ms", after.as_millis()));
    let (promotion, promoted) = page.promotion;
    let lease = match page.awaited_lease {
        true => format!("{DIM}, once the lease of {} had expired{DIM:#}", report.failed),
        false => String::new(),
    };
    vec![
        format!("  seen by {}", listed(&seen.collect::<Vec<_>>())),
        format!("  voted for {new}: {}", listed(&page.voters)),
        format!("  {BOLD}{new} took over in term {term} after {} ms{BOLD:#}{lease}", promoted.as_millis()),
        format!(
            "  {BOLD}write outage {outage} ms{BOLD:#}; PostgreSQL's promotion alone (the floor) took {} ms",
            promotion.as_millis()
        ),
    ]
}
