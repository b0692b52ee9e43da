//! Checks that pgfo does not make a disturbance worse. The comparison applies single disturbances to a managed cluster and to plain
//! PostgreSQL. The rotation counts the failovers in a long series of brief disturbances.

mod inject;
mod kinds;
mod pair;
mod report;
mod rotation;
mod routes;

pub(super) use kinds::Kind;

use super::members::Replication;
use super::through::Through;
use super::{Bench, Measured, RUNS};
use crate::ordered_parallel::all_in_order;
use crate::testbed::networks_possible;
use anyhow::{Result, ensure};
use clap::ValueEnum as _;
use kinds::Target;
use pair::Pair;
use pgfo_core::Nanos;
use report::Row;
use serde_json::json;
use std::time::Duration;

const LENGTHS_SECS: [u64; 4] = [2, 6, 15, 30];
/// The duration of the rotation if no option selects a part of the benchmark.
const ROTATION: Duration = Duration::from_secs(60);
/// How many kinds of stalls are played at the same time. Their clusters mostly wait, so two cores are enough.
const STALLS_AT_ONCE: usize = 3;

/// The choices of the command line. An empty list stands for the default.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan<'a> {
    pub(super) rotation: Option<Duration>,
    pub(super) kinds: &'a [Kind],
    pub(super) lengths: &'a [Nanos],
    pub(super) ways: &'a [Through],
    pub(super) runs: Option<u32>,
    /// The replication mode in the comparison.
    pub(super) replication: Replication,
    pub(super) with: &'a [String],
}

pub(super) fn measure(bench: &Bench, plan: Plan<'_>) -> Result<Measured> {
    ensure!(
        networks_possible(),
        "could not create a network namespace; run the benchmark as root, with iproute2 installed"
    );
    let selects_comparison = !plan.kinds.is_empty() || !plan.lengths.is_empty() || !plan.ways.is_empty();
    let mut measured = match plan.rotation.or((!selects_comparison).then_some(ROTATION)) {
        Some(length) => rotation::measure(bench, length, plan.with)?,
        None => Measured { json: json!({}), text: String::new(), reached: true },
    };
    if selects_comparison || plan.rotation.is_none() {
        let (kinds, warnings) = possible_kinds(bench, plan.kinds)?;
        let rows = compare(bench, plan, &kinds)?;
        measured.reached &= rows.iter().all(|row| row.reached);
        measured.text = format!("{}\n{}", measured.text, report::tables(&rows)).trim_start().to_owned();
        measured.text.extend(warnings.iter().map(|warning| format!("warning: {warning}\n")));
        measured.json["comparison"] = json!(rows);
        measured.json["warnings"] = json!(warnings);
        measured.json["reached"] = json!(measured.reached);
    }
    Ok(measured)
}

/// Returns the disturbances to play, and a warning for each that is left out. Fails if a selected one is impossible.
fn possible_kinds(bench: &Bench, selected: &[Kind]) -> Result<(Vec<Kind>, Vec<String>)> {
    let (mut kinds, mut warnings) = (Vec::new(), Vec::new());
    for &kind in Kind::value_variants().iter().filter(|kind| selected.is_empty() || selected.contains(kind)) {
        match inject::check(kind, &bench.sandbox) {
            Ok(()) => kinds.push(kind),
            Err(error) => warnings.push(format!(
                "the disturbance \"{}\" is not possible on this machine: {error}",
                kind.name()
            )),
        }
    }
    ensure!(selected.is_empty() || warnings.is_empty(), "{}", warnings.join("\n"));
    Ok((kinds, warnings))
}

fn compare(bench: &Bench, plan: Plan<'_>, kinds: &[Kind]) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for with in plan.with.iter().map(String::as_str).chain(plan.with.is_empty().then_some("")) {
        for (is_load, at_once) in [(false, STALLS_AT_ONCE), (true, 1)] {
            let kinds = kinds.iter().filter(|kind| kind.is_load() == is_load);
            for played in all_in_order(at_once, kinds, |kind| play(bench, plan, *kind, with), || ()) {
                rows.extend(played?);
            }
        }
    }
    Ok(rows)
}

/// Plays all lengths and runs of one disturbance. The clusters are replaced unless they rode it out, because pgfo reacts
/// differently to a fault that has already moved the primary.
fn play(bench: &Bench, plan: Plan<'_>, kind: Kind, with: &str) -> Result<Vec<Row>> {
    let lengths: Vec<Duration> = match plan.lengths {
        [] => LENGTHS_SECS.map(Duration::from_secs).into(),
        given => given.iter().map(|length| Duration::from_nanos(length.0)).collect(),
    };
    let build = || Pair::build(bench, kind, with, plan.replication, plan.ways);
    let first = build()?;
    let (tolerance, mut unharmed, mut rows) = (first.tolerance, Some(first), Vec::new());
    for length in lengths {
        let target = kind.target(length, tolerance);
        let runs = plan.runs.unwrap_or(if target == Target::Tolerated { RUNS } else { 1 });
        let mut row = Row {
            disturbance: kind.name(),
            length_ms: length.as_millis() as u64,
            settings: with.to_owned(),
            target,
            runs: Vec::new(),
            beyond_plain_ms: None,
            failure: None,
            kept: Vec::new(),
            reached: true,
        };
        for number in 1..=runs {
            let pair = unharmed.take().map_or_else(build, Ok)?;
            let (pgfo, plain) = match pair.play(kind, length) {
                Ok(seen) => seen,
                Err(error) => {
                    (row.failure, row.reached) = (Some(format!("{error:#}")), false);
                    row.kept.push(pair.keep()?);
                    break;
                }
            };
            bench.say(&format!(
                "noise: {}, run {number} of {runs}: the sessions {}; outage {} ms, without pgfo {} ms",
                row.name(),
                if pgfo.sessions_survived { "survived" } else { "ended" },
                pgfo.outage_ms,
                plain.outage_ms
            ));
            row.add(pgfo, plain);
            // A later run of plain PostgreSQL can still justify the outage of a primary that survived.
            if !row.reached && row.kept.is_empty() && (number == runs || !pgfo.is_ridden_out()) {
                row.kept.push(pair.keep()?);
            } else if pgfo.is_ridden_out() {
                unharmed = Some(pair);
            }
        }
        rows.push(row);
    }
    Ok(rows)
}
