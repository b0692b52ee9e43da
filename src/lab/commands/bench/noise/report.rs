//! The results of the comparison with plain PostgreSQL, as a table and as JSON.

use super::kinds::{BEYOND_PLAIN_MAX, Seen, Target};
use crate::commands::bench::word;
use serde::Serialize;
use std::path::PathBuf;

/// One disturbance of both clusters.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Run {
    pgfo: Seen,
    plain: Seen,
}

/// All runs of one disturbance, with one length and one set of settings.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    pub(super) disturbance: String,
    pub(super) length_ms: u64,
    pub(super) settings: String,
    pub(super) target: Target,
    pub(super) runs: Vec<Run>,
    /// The longest outage with pgfo, minus the longest outage without it.
    pub(super) beyond_plain_ms: Option<i64>,
    /// Why the last run has no result, for example because the cluster did not recover.
    pub(super) failure: Option<String>,
    /// The directories with the data and the logs of the first cluster that missed the target, and of one that failed.
    pub(super) kept: Vec<PathBuf>,
    pub(super) reached: bool,
}

impl Row {
    /// Adds a run, and judges all runs against the longest outage without pgfo. A single run of plain PostgreSQL is a poor
    /// measure, because its outage doubles if the network returns just after one of TCP's retransmissions.
    pub(super) fn add(&mut self, pgfo: Seen, plain: Seen) {
        self.runs.push(Run { pgfo, plain });
        let runs = || self.runs.iter();
        let plain = runs().map(|run| run.plain).max_by_key(|seen| seen.outage_ms).unwrap_or(plain);
        self.beyond_plain_ms =
            runs().map(|run| run.pgfo.outage_ms.cast_signed() - plain.outage_ms.cast_signed()).max();
        self.reached = runs().all(|run| self.target.is_reached(run.pgfo, plain));
    }

    pub(super) fn name(&self) -> String {
        format!("{} for {} s", self.disturbance, self.length_ms as f64 / 1e3)
    }

    fn line(&self) -> String {
        let runs = || self.runs.iter();
        let cell = |ms: Option<i64>| ms.map_or_else(|| "-".to_owned(), |ms| ms.to_string());
        let longest = |ms: fn(&Run) -> i64| cell(runs().map(ms).max());
        let survival = format!("survive, plain + {} ms", BEYOND_PLAIN_MAX.as_millis());
        let target = match self.target {
            Target::NoBetterSuccessor | Target::Tolerated => survival,
            Target::Failover { within_ms, may_survive: false } => format!("one failover, {within_ms} ms"),
            Target::Failover { within_ms, may_survive: true } => {
                format!("one failover, {within_ms} ms, or {survival}")
            }
        };
        format!(
            "{:<26}{:>10}{:>11}{:>10}{:>10}{:>11}   ({target}: {})\n",
            self.name(),
            format!("{} of {}", runs().filter(|run| run.pgfo.sessions_survived).count(), self.runs.len()),
            runs().map(|run| run.pgfo.failovers).sum::<u64>(),
            longest(|run| run.pgfo.outage_ms.cast_signed()),
            longest(|run| run.plain.outage_ms.cast_signed()),
            cell(self.beyond_plain_ms),
            word(self.reached)
        )
    }
}

/// Returns one table for each set of settings, followed by the failures.
pub(super) fn tables(rows: &[Row]) -> String {
    let mut text = String::new();
    for rows in rows.chunk_by(|one, other| one.settings == other.settings) {
        if !rows[0].settings.is_empty() {
            text += &format!("with {}\n", rows[0].settings);
        }
        text += &format!(
            "{:<26}{:>10}{:>11}{:>10}{:>10}{:>11}\n",
            "sessions, longest outages", "survived", "failovers", "pgfo ms", "plain ms", "beyond ms"
        );
        text.extend(rows.iter().map(Row::line));
        for row in rows {
            text.extend(row.failure.iter().map(|failure| format!("{}: {failure}\n", row.name())));
            text.extend(
                row.kept
                    .iter()
                    .map(|dir| format!("{}: the logs are kept in {}\n", row.name(), dir.display())),
            );
        }
    }
    text
}
