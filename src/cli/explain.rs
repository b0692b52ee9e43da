//! `pgfo explain`: prints a report about a failover, or about a failover that did not happen, from the log of one member or of
//! all members. It audits the records that it reads, and must always warn before it uses a damaged or diverged log.

pub(super) mod excerpts;
pub(super) mod html;
mod text;

pub(super) use text::Origin;
pub use text::reservations;

use crate::pipe;
use crate::replay::worst;
use clap::Args;
use excerpts::Excerpts;
use pgfo_api::incidents::ReadIncident;
use pgfo_events::Settings;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_log::analysis::Moment;
use pgfo_log::analysis::incidents::{
    Both, Choice, Gathered, Incident, Page, Stretch, both_wrote, gather_eventful, incidents, no_primary,
};
use pgfo_system::control::CONTROL_SOCKET;
use serde::Serialize;
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

/// Arguments of `pgfo explain`.
///
/// The exit codes are those of `pgfo replay`: 0 if the records read are intact and no derived decision differs, 1 if a decision
/// differs, 2 for a usage error or an incident that does not exist, 3 if a log is unreadable from some record on, 4 if a
/// decision differs but another core revision recorded it.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Exit codes: 0 done; 1 a recorded decision differs from the recomputed one; 3 a log is damaged; 4 a decision \
                  differs, but another release recorded the log."
)]
pub struct ExplainArgs {
    /// Event logs to read, from one or more members of the same cluster. Each is a log directory, its events.db, an exported
    /// file, or a directory that contains such logs. The default is this host's event log. The report on a single
    /// incident then also uses the records that the other members send.
    #[arg(value_name = "LOG")]
    pub logs: Vec<PathBuf>,
    /// Configuration file of the member whose event log to read if no LOG is given. The default is /etc/pgfo/pgfo.toml.
    #[arg(long, short, value_name = "FILE", conflicts_with = "logs")]
    pub config: Option<PathBuf>,
    /// Prints the report as JSON.
    #[arg(long)]
    pub json: bool,
    /// Writes the report as one self-contained HTML file, or to standard output if FILE is `-`. An existing file is replaced
    /// only if it is HTML.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["json", "list"])]
    pub html: Option<PathBuf>,
    /// Reports every incident instead of only the latest one.
    #[arg(long, conflicts_with_all = ["at", "term", "list"])]
    pub all: bool,
    /// Reports the incident at this time (UTC), or the last one before it.
    #[arg(long, value_name = "TIME", conflicts_with = "term")]
    pub at: Option<Moment>,
    /// Reports the incident that had an election in this term.
    #[arg(long, value_name = "N")]
    pub term: Option<u64>,
    /// Lists all incidents, one per line.
    #[arg(long)]
    pub list: bool,
}

/// Returns the exit code of the worst log.
pub fn worst_of(logs: &[Gathered]) -> Exit {
    worst(logs.iter().flat_map(Gathered::files))
}

/// Returns the exit code of a command that did not find the data it needs in these logs. Damage may be the reason.
pub fn lacking(logs: &[Gathered]) -> Exit {
    if worst_of(logs) == Exit::Unreadable { Exit::Unreadable } else { Exit::Usage }
}

/// Returns the settings of the first log that contains any.
pub fn settings_of(logs: &[Gathered]) -> Result<&Settings, Refusal> {
    let why = "could not read any settings from these logs, and they cannot be analyzed without settings; copy the complete \
         logs again, or export them again";
    let found = logs.iter().find_map(Gathered::settings);
    found.ok_or_else(|| Refusal { exit: lacking(logs), why: why.to_owned() })
}

#[derive(Serialize)]
struct ExplainReport<'a> {
    exit: u8,
    logs: Vec<LogReport<'a>>,
    incidents: &'a [Page],
    /// The PostgreSQL instances that accepted writes at the same time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    both_wrote: Vec<Both>,
    /// Why the records of other members could not be used.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    not_fetched: &'a [String],
}

#[derive(Serialize)]
struct LogReport<'a> {
    /// The path, with invalid UTF-8 replaced.
    path: std::borrow::Cow<'a, str>,
    member: Option<&'a str>,
    /// The number of records that were read. The verdict covers only these.
    records: u64,
    /// The number of records in the quiet periods that were not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    records_skipped: Option<NonZeroU64>,
    verdict: String,
    /// How far this member's clock was ahead of the majority's at the end of the log, in nanoseconds.
    clock_ahead_ns: i64,
    clock_set: Vec<ClockSet>,
}

#[derive(Serialize)]
struct ClockSet {
    record: u64,
    /// The step in nanoseconds. It is negative if the clock was set back.
    by_ns: i64,
}

fn clock_set(stretch: &Stretch) -> Option<ClockSet> {
    Some(ClockSet { record: stretch.from.0, by_ns: stretch.set_by_nanos? })
}

/// The reports that the arguments select from some logs.
struct Explanation {
    logs: Vec<Gathered>,
    incidents: Vec<Incident>,
    pages: Vec<Page>,
    /// The number of incidents, including those that were not selected.
    count: usize,
}

impl Explanation {
    fn of(logs: Vec<Gathered>, args: &ExplainArgs) -> Self {
        let incidents = incidents(&logs);
        let choice = Choice { at: args.at, term: args.term };
        let orphaned = no_primary(&logs, incidents.len() + 1);
        let count = incidents.len() + usize::from(orphaned.is_some());
        let page = |at: usize| Page::of(&logs, &incidents[at], at + 1);
        let pages = if args.all || args.list {
            (0..incidents.len()).map(page).chain(orphaned).collect()
        } else {
            let chosen = orphaned.filter(|page| choice.means(page));
            chosen.or_else(|| choice.pick(&incidents).map(page)).into_iter().collect()
        };
        Self { logs, incidents, pages, count }
    }

    /// Adds the other members' records of the selected incident. Also returns why records are missing.
    fn with_excerpts(self, args: &ExplainArgs, socket: &Path) -> anyhow::Result<(Self, Vec<String>)> {
        let (Some(page), Some(settings)) =
            (self.pages.first(), self.logs.iter().find_map(Gathered::settings))
        else {
            return Ok((self, Vec::new()));
        };
        let others: Vec<&str> =
            settings.ids().filter(|m| *m != settings.me).map(|m| settings.name(m)).collect();
        let asked = ReadIncident { began_ms: page.began_ns / 1_000_000, new_term: page.won_term };
        let mut excerpts = Excerpts::fetch(socket, &others, asked);
        let Choice { at, term } = excerpts.choice;
        let combined =
            excerpts.combine(self.logs).map(|logs| Self::of(logs, &ExplainArgs { at, term, ..args.clone() }));
        let Some(mut combined) = combined.filter(|combined| !combined.pages.is_empty()) else {
            excerpts.notes.push("This report uses only the event log of this host.".to_owned());
            return Ok((
                Self::of(gather_eventful(&args.logs).map_err(anyhow::Error::msg)?, args),
                excerpts.notes,
            ));
        };
        // The numbers are those that `--list` shows.
        (combined.pages[0].number, combined.count) = (page.number, self.count);
        Ok((combined, excerpts.notes))
    }
}

/// Runs `pgfo explain`, writing to standard output.
pub fn run(args: &ExplainArgs) -> anyhow::Result<Exit> {
    run_to(args, &mut pipe::buffered(), &mut anstream::stderr())
}

/// Runs `pgfo explain`, writing the report to `out` and usage errors to `err`.
///
/// # Errors
/// Returns an error if `out` cannot be written. A closed pipe is not an error, because the reader needs no more output.
pub fn run_to(args: &ExplainArgs, out: &mut impl Write, err: &mut impl Write) -> anyhow::Result<Exit> {
    let own = args.logs.is_empty().then(|| super::own_config(args.config.as_deref())).transpose()?;
    let logs = own.as_ref().map_or_else(|| args.logs.clone(), |config| vec![config.log.directory.clone()]);
    let args = &ExplainArgs { logs, ..args.clone() };
    let mut found = match gather_eventful(&args.logs) {
        Ok(logs) => Explanation::of(logs, args),
        Err(error) => {
            writeln!(err, "error: {error}")?;
            return Ok(Exit::Usage);
        }
    };
    if found.pages.is_empty() && (args.at.is_some() || args.term.is_some()) {
        writeln!(err, "error: no such incident in these logs; --list shows all incidents ({})", found.count)?;
        return Ok(Exit::Usage);
    }
    // Another member's release or damaged log is reported, but does not change the exit code on this host.
    let exit = worst_of(&found.logs);
    let notes;
    let mut origin = Origin::Named;
    if let Some(config) = own.filter(|_| !args.all && !args.list) {
        (found, notes) = found.with_excerpts(args, &config.node.run_directory.join(CONTROL_SOCKET))?;
        origin = Origin::Excerpts { notes: &notes };
    }
    let Explanation { logs, incidents, pages, .. } = &found;
    let written = match &args.html {
        Some(path) if path.as_os_str() == "-" => {
            out.write_all(html::document(logs, incidents, pages, origin)?.as_bytes())
        }
        Some(path) => {
            html::write(path, &html::document(logs, incidents, pages, origin)?)?;
            if origin.needs_reservations(logs) {
                text::reservations(logs, err)?;
            }
            writeln!(err, "wrote {}", path.display())
        }
        None if args.json => json(logs, pages, origin, exit, out),
        None => print(args, &found, origin, out),
    };
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        Ok(()) if !args.json && args.html.is_none() => Ok(text::skipped(logs, err).map(|()| exit)?),
        Ok(()) | Err(_) => Ok(exit),
    }
}

fn print(
    args: &ExplainArgs,
    found: &Explanation,
    origin: Origin<'_>,
    out: &mut impl Write,
) -> io::Result<()> {
    let Explanation { logs, pages, count, .. } = found;
    if origin.needs_reservations(logs) {
        text::reservations(logs, out)?;
    }
    text::both_wrote(&both_wrote(logs), out)?;
    if args.list || pages.is_empty() {
        return text::list(logs, pages, out);
    }
    for (at, page) in pages.iter().enumerate() {
        if at > 0 {
            writeln!(out)?;
        }
        text::page(page, count - pages.len(), origin, out)?;
    }
    Ok(())
}

fn json(
    logs: &[Gathered],
    pages: &[Page],
    origin: Origin<'_>,
    exit: Exit,
    out: &mut impl Write,
) -> io::Result<()> {
    let reports = logs
        .iter()
        .flat_map(|log| log.files().map(move |file| (log, file)))
        .map(|(log, file)| LogReport {
            path: file.path.to_string_lossy(),
            member: file.audit.member(),
            records: file.audit.records,
            records_skipped: NonZeroU64::new(file.audit.records_skipped()),
            verdict: file.audit.verdict().to_string(),
            clock_ahead_ns: log.ahead_nanos(),
            clock_set: log.stretches.iter().filter_map(clock_set).collect(),
        })
        .collect();
    let report = ExplainReport {
        exit: exit.code(),
        logs: reports,
        incidents: pages,
        both_wrote: both_wrote(logs),
        not_fetched: origin.notes(),
    };
    serde_json::to_writer_pretty(&mut *out, &report).map_err(io::Error::from)?;
    writeln!(out)
}
