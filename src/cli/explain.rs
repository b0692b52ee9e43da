//! Owns `pgfo explain`: one page about a failover, or about one that did not happen, from one member's log or
//! from all. It audits first, and must never tell a damaged or diverged log's story without saying so.

mod text;

pub use text::reservations;

use crate::analysis::Moment;
use crate::analysis::incidents::{
    Both, Choice, Gathered, Page, Stretch, both_wrote, gather, incidents, no_primary,
};
use crate::cli::exit::{Exit, Refusal};
use crate::cli::pipe;
use crate::cli::replay::worst;
use crate::events::Settings;
use clap::Args;
use serde::Serialize;
use std::io::{self, Write};
use std::path::PathBuf;

/// Arguments of `pgfo explain`.
///
/// Exit codes as of `pgfo replay`: 0 the logs are whole and their decisions derived again, 1 diverged, 2 wrong
/// usage or no such incident, 3 unreadable from some record on, 4 diverged, but recorded by another core revision.
#[derive(Clone, Debug, Args)]
pub struct ExplainArgs {
    /// A log's directory, its events.db, an exported file, or a folder of them; of one member or of several of one cluster.
    #[arg(required = true, value_name = "LOG")]
    pub logs: Vec<PathBuf>,
    /// Print JSON, for machines.
    #[arg(long)]
    pub json: bool,
    /// One page for every incident, not for the latest only.
    #[arg(long, conflicts_with_all = ["at", "term", "list"])]
    pub all: bool,
    /// The incident at this time in UTC, or the last one before it.
    #[arg(long, value_name = "TIME", conflicts_with = "term")]
    pub at: Option<Moment>,
    /// The incident that this term was won, or stood for, in.
    #[arg(long, value_name = "N")]
    pub term: Option<u64>,
    /// One line for each incident.
    #[arg(long)]
    pub list: bool,
}

/// Returns the exit code of the worst log.
pub fn worst_of(logs: &[Gathered]) -> Exit {
    worst(logs.iter().flat_map(Gathered::files))
}

/// Returns how a command ends that did not find in these logs what it needs: damage may have taken it.
pub fn lacking(logs: &[Gathered]) -> Exit {
    if worst_of(logs) == Exit::Unreadable { Exit::Unreadable } else { Exit::Usage }
}

/// Returns the settings that the first of these logs names.
pub fn settings_of(logs: &[Gathered]) -> Result<&Settings, Refusal> {
    let why = "no settings can be read in these logs, and nothing can be told without: copy them again, whole, or export them \
               anew";
    let found = logs.iter().find_map(Gathered::settings);
    found.ok_or_else(|| Refusal { exit: lacking(logs), why: why.to_owned() })
}

#[derive(Serialize)]
struct Report<'a> {
    exit: u8,
    logs: Vec<LogReport<'a>>,
    incidents: &'a [Page],
    /// PostgreSQLs that took writes at the same time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    both_wrote: Vec<Both>,
}

#[derive(Serialize)]
struct LogReport<'a> {
    /// As far as it is UTF-8.
    path: std::borrow::Cow<'a, str>,
    member: Option<&'a str>,
    records: u64,
    verdict: &'static str,
    /// How far this member's clock was found to be ahead of that of most at the end, nanoseconds.
    clock_ahead_ns: i64,
    clock_set: Vec<ClockSet>,
}

#[derive(Serialize)]
struct ClockSet {
    record: u64,
    /// Forward, nanoseconds; below 0: back.
    by_ns: i64,
}

fn clock_set(stretch: &Stretch) -> Option<ClockSet> {
    Some(ClockSet { record: stretch.from.0, by_ns: stretch.set_by_nanos? })
}

/// Runs `pgfo explain`, writing to standard output.
pub fn run(args: &ExplainArgs) -> anyhow::Result<Exit> {
    run_to(args, &mut pipe::buffered(), &mut anstream::stderr())
}

/// Runs `pgfo explain`, writing to `out`, and what is wrong with the command line to `err`.
///
/// # Errors
/// When `out` can't be written. A closed pipe is none: whoever reads has seen enough.
pub fn run_to(args: &ExplainArgs, out: &mut impl Write, err: &mut impl Write) -> anyhow::Result<Exit> {
    let logs = match gather(&args.logs) {
        Ok(gathered) => gathered,
        Err(error) => {
            writeln!(err, "error: {error}")?;
            return Ok(Exit::Usage);
        }
    };
    let found = incidents(&logs);
    let choice = Choice { at: args.at, term: args.term };
    let orphaned = no_primary(&logs, found.len() + 1);
    let count = found.len() + usize::from(orphaned.is_some());
    let page = |at: usize| Page::of(&logs, &found[at], at + 1);
    let pages: Vec<Page> = if args.all || args.list {
        (0..found.len()).map(page).chain(orphaned).collect()
    } else {
        orphaned
            .filter(|page| choice.means(page))
            .or_else(|| choice.pick(&found).map(page))
            .into_iter()
            .collect()
    };
    if pages.is_empty() && choice != Choice::default() {
        writeln!(err, "error: no such incident in these logs; --list tells all {count}")?;
        return Ok(Exit::Usage);
    }
    let exit = worst_of(&logs);
    let written =
        if args.json { json(&logs, &pages, exit, out) } else { print(args, &logs, &pages, count, out) };
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        Ok(()) | Err(_) => Ok(exit),
    }
}

fn print(
    args: &ExplainArgs,
    logs: &[Gathered],
    pages: &[Page],
    count: usize,
    out: &mut impl Write,
) -> io::Result<()> {
    text::reservations(logs, out)?;
    text::both_wrote(&both_wrote(logs), out)?;
    if args.list || pages.is_empty() {
        return text::list(logs, pages, out);
    }
    for (at, page) in pages.iter().enumerate() {
        if at > 0 {
            writeln!(out)?;
        }
        text::page(page, count - pages.len(), out)?;
    }
    Ok(())
}

fn json(logs: &[Gathered], pages: &[Page], exit: Exit, out: &mut impl Write) -> io::Result<()> {
    let reports = logs
        .iter()
        .flat_map(|log| log.files().map(move |file| (log, file)))
        .map(|(log, file)| LogReport {
            path: file.path.to_string_lossy(),
            member: file.audit.member(),
            records: file.audit.records,
            verdict: file.audit.verdict().word(),
            clock_ahead_ns: log.ahead_nanos(),
            clock_set: log.stretches.iter().filter_map(clock_set).collect(),
        })
        .collect();
    let report = Report { exit: exit.code(), logs: reports, incidents: pages, both_wrote: both_wrote(logs) };
    serde_json::to_writer_pretty(&mut *out, &report).map_err(io::Error::from)?;
    writeln!(out)
}
