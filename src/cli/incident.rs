//! `pgfo incident`: lists the incident files that a daemon wrote, shows one, or exports one from an event log. It must never
//! change a log or overwrite a file.

mod chosen;
mod report;
mod summarize;

use crate::pipe;
use crate::replay::{self, ReplayArgs};
use anyhow::Context as _;
use clap::{Args, Subcommand};
use comfy_table::{Table, presets::NOTHING};
use pgfo_events::{Event, Observation};
use pgfo_host::exit::Exit;
use pgfo_log::analysis::incidents::Choice;
use pgfo_log::analysis::{Bound, Moment, excerpt, live};
use pgfo_log::retention::{INCIDENTS_DIR, IncidentFile, IncidentName, Span, cut, list, open_state, windows};
use pgfo_log::{Damage, LogReader};
use pgfo_replay::{Seq, WallNanos};
use pgfo_system::text::closest;
use serde_json::json;
use std::fs::OpenOptions;
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// Arguments of `pgfo incident`.
#[derive(Args, Debug)]
pub struct IncidentArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Lists the incident files that a member's daemon wrote.
    List(ListArgs),
    /// Prints the events of one incident and verifies its decisions.
    Show(ShowArgs),
    /// Exports an incident from an event log to a self-contained file that `pgfo replay` can read. The daemon may be running.
    Export(ExportArgs),
    /// Summarizes the incidents in logs, for the daemon.
    #[command(hide = true)]
    Summarize(summarize::SummarizeArgs),
    /// Prints the HTML report of an incident from the logs of all members, for the HTTP server.
    #[command(hide = true)]
    Report(report::ReportArgs),
}

#[derive(Args, Debug)]
struct IncidentSource {
    /// Configuration file of the member whose incidents to read.
    #[arg(long, short, value_name = "FILE", default_value_os_t = super::default_config())]
    config: PathBuf,
    /// Event log directory to use instead of the one in the configuration.
    #[arg(long, value_name = "DIR")]
    log: Option<PathBuf>,
}

#[derive(Args, Debug)]
struct ListArgs {
    #[command(flatten)]
    place: IncidentSource,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
struct ShowArgs {
    /// Path of an incident file, or the name of one that the daemon wrote.
    incident: PathBuf,
    #[command(flatten)]
    place: IncidentSource,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    /// Also prints records that contain no new information.
    #[arg(long)]
    all: bool,
}

#[derive(Args, Debug)]
struct ExportArgs {
    /// An event log directory, its events.db, an exported file or an incident file.
    log: PathBuf,
    /// Exports the incident of this term, as selected by `pgfo explain --term`. Without any selection, the newest incident is
    /// exported.
    #[arg(long, value_name = "TERM", conflicts_with_all = ["from", "to"])]
    term: Option<u64>,
    /// Exports the incident at this time (UTC), or the last one before it.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["term", "from", "to"])]
    at: Option<Moment>,
    /// Starts the export at this record number or time (UTC).
    #[arg(long, value_name = "N|TIME")]
    from: Option<Bound>,
    /// Ends the export at this record number or time (UTC).
    #[arg(long, value_name = "N|TIME")]
    to: Option<Bound>,
    /// Output file, or a directory to create it in. The file must not exist yet.
    #[arg(long, short, value_name = "FILE", default_value = ".")]
    out: PathBuf,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

/// Runs `pgfo incident`.
pub fn run(args: &IncidentArgs) -> anyhow::Result<Exit> {
    match &args.command {
        Command::List(args) => list_all(args, &mut pipe::stdout()),
        Command::Summarize(args) => summarize::run(args, &mut pipe::stdout()),
        Command::Report(args) => report::run(args, &mut pipe::stdout()),
        Command::Show(args) => show(args, &mut pipe::stdout()),
        Command::Export(args) => export(args, &mut pipe::stdout(), &mut anstream::stderr()),
    }
}

fn directory(place: &IncidentSource) -> anyhow::Result<PathBuf> {
    let log = match &place.log {
        Some(log) => log.clone(),
        None => {
            let config = crate::load(&place.config).map(crate::with_own_log);
            let config =
                config.map_err(|e| anyhow::anyhow!("{e}; or specify the event log directory with --log"))?;
            config.log.directory
        }
    };
    Ok(log.join(INCIDENTS_DIR))
}

fn list_all(args: &ListArgs, out: &mut impl Write) -> anyhow::Result<Exit> {
    let dir = directory(&args.place)?;
    if let Some(log) = dir.parent().filter(|log| !log.is_dir()) {
        anyhow::bail!(
            "{} is not an event log directory; specify one with --log, or a configuration with --config",
            log.display()
        );
    }
    let found = list(&dir).with_context(|| format!("could not read {}", dir.display()))?;
    if let Some(log) = dir.parent().filter(|log| !dir.is_dir() && !pgfo_log::analysis::sets::is_log(log)) {
        anyhow::bail!(
            "{} contains no event log; specify the directory that contains events.db",
            log.display()
        );
    }
    if args.json {
        let items: Vec<_> = found.iter().map(describe).collect();
        writeln!(out, "{:#}", json!({ "directory": dir, "incidents": items }))?;
    } else if found.is_empty() {
        writeln!(
            out,
            "no incidents in {}; the daemon writes an incident when it has ended, and `pgfo incident export` can \
             export one earlier",
            dir.display()
        )?;
    } else {
        let mut table = Table::new();
        table.load_style(NOTHING).set_header(["time", "term", "outcome", "bytes", "file"]);
        for file in &found {
            let IncidentName { time, term, outcome } = &file.name;
            let name = file.name.file_name();
            table.add_row([
                readable(time),
                term.to_string(),
                outcome.to_string(),
                file.bytes.to_string(),
                name,
            ]);
        }
        writeln!(out, "{table}")?;
        writeln!(out, "in {}", dir.display())?;
    }
    Ok(Exit::Ok)
}

/// Converts `20260131T120000Z` to `2026-01-31T12:00:00Z`. `--at` accepts both forms.
fn readable(time: &str) -> String {
    let at = time.parse::<Moment>().ok().and_then(|at| u64::try_from(at.first.0).ok());
    at.map_or(time.to_owned(), |at| {
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_nanos(at)).to_string()
    })
}

fn describe(file: &IncidentFile) -> serde_json::Value {
    json!({
        "time": file.name.time, "term": file.name.term.0, "outcome": file.name.outcome.to_string(),
        "bytes": file.bytes, "path": file.path,
    })
}

fn show(args: &ShowArgs, out: &mut impl Write) -> anyhow::Result<Exit> {
    let path = find(args)?;
    let replay = ReplayArgs {
        logs: vec![path.clone()],
        json: args.json,
        from: None,
        to: None,
        all: args.all,
        quiet: false,
        what_if: Default::default(),
    };
    if !args.json {
        // The replay below reports any damage and its position.
        for window in windows(&path).map(|(found, _)| found).unwrap_or_default() {
            let name = IncidentName::of(&window);
            writeln!(
                out,
                "{} in term {}, starting with record {} at {}",
                window.outcome,
                window.term,
                window.began,
                readable(&name.time)
            )?;
        }
    }
    replay::run(&replay)
}

/// Resolves the argument to a file: an existing path, or the name of an incident that the daemon wrote, with or without its
/// extension.
fn find(args: &ShowArgs) -> anyhow::Result<PathBuf> {
    if args.incident.exists() {
        return Ok(args.incident.clone());
    }
    // An argument with a directory is only ever a path, never an incident name.
    if args.incident.components().count() > 1 {
        anyhow::bail!("file {} does not exist", args.incident.display());
    }
    let dir = directory(&args.place)?;
    let found = list(&dir).with_context(|| format!("could not read {}", dir.display()))?;
    let asked = args.incident.to_string_lossy();
    let is_meant = |file: &&IncidentFile| {
        let name = file.name.file_name();
        name == asked || name.strip_suffix(".pgfo") == Some(&asked)
    };
    if let Some(file) = found.iter().find(is_meant) {
        return Ok(file.path.clone());
    }
    let names: Vec<String> = found.iter().map(|file| file.name.file_name()).collect();
    let remedy = match closest(&asked, names.iter().map(String::as_str)) {
        _ if names.is_empty() => "the directory has no incidents".to_owned(),
        Some(name) => format!("did you mean {name}? Available incidents: {}", names.join(", ")),
        None => format!("available incidents: {}", names.join(", ")),
    };
    anyhow::bail!("no incident {asked} in {}; {remedy}", dir.display())
}

fn export(args: &ExportArgs, out: &mut impl Write, err: &mut impl Write) -> anyhow::Result<Exit> {
    let (bounds, name) = if args.from.is_some() || args.to.is_some() {
        ((args.from, args.to), None)
    } else {
        let chosen = chosen::choose(&args.log, Choice { at: args.at, term: args.term })?;
        if !chosen.others.is_empty() {
            let others = chosen.others.join("\n");
            writeln!(
                err,
                "note: other incidents also contain elections for this term; select one with --at:\n{others}"
            )?;
        }
        let Span { first, last } = chosen.span;
        ((Some(Bound::Record(first)), Some(Bound::Record(last))), Some(chosen.name.file_name()))
    };
    // A running daemon holds its log open, and provides a consistent copy.
    let copy = excerpt(&args.log, bounds.0, bounds.1).or_else(|| live::copy(&args.log));
    let log = copy.as_ref().map_or(args.log.as_path(), live::Copy::path);
    let (span, damage) = span(args, log, bounds)?;
    let name = name.unwrap_or_else(|| format!("records-{}-{}.pgfo", span.first.0, span.last.0));
    // The member's name keeps the files of several members apart in one directory.
    let name = member(log)?.map_or(name.clone(), |member| format!("{member}-{name}"));
    let path = if args.out.is_dir() { args.out.join(name) } else { args.out.clone() };
    // Only the owner can read the file, as with the files that the daemon writes.
    let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    let mut file = BufWriter::new(
        created.with_context(|| format!("could not write {}; choose another --out", path.display()))?,
    );
    let done = cut(log, span, &mut file).map_err(anyhow::Error::from).and_then(|exported| {
        file.flush()?;
        file.get_ref().sync_all()?;
        Ok(exported)
    });
    let exported = match done {
        Ok(exported) => exported,
        Err(error) => {
            // The partial file is useless, and harmless if it cannot be removed.
            let _ = std::fs::remove_file(&path);
            return Err(error.context(format!("could not export from {}", args.log.display())));
        }
    };
    let (first, last) = (exported.first, exported.last);
    if args.json {
        let damage = damage.as_ref().map(|d| json!({ "seq": d.seq.0, "what": d.what.to_string() }));
        writeln!(out, "{:#}", json!({ "file": path, "first": first.0, "last": last.0, "damage": damage }))?;
    } else {
        writeln!(out, "{}: records {first} to {last}", path.display())?;
    }
    let Some(damage) = damage else { return Ok(Exit::Ok) };
    writeln!(
        err,
        "warning: {}: {damage}; only the records before the damage can be exported",
        args.log.display()
    )?;
    Ok(Exit::Unreadable)
}

/// Returns the name of the member that wrote the log, if the log contains it.
fn member(log: &Path) -> anyhow::Result<Option<String>> {
    let reader = LogReader::<Event>::open(log)?;
    let states = reader.checkpoint().and_then(|checkpoint| open_state(checkpoint).ok());
    if let Some(states) = states {
        let settings = &states.view.settings;
        return Ok(Some(settings.name(settings.me).to_owned()));
    }
    for record in reader {
        if let Event::Observed(Observation::ProcessStarted(start)) = record?.event {
            return Ok(Some(start.settings.name(start.settings.me).to_owned()));
        }
    }
    Ok(None)
}

/// Returns the requested range of records, limited to the intact part of the log, and the damage if there is any.
fn span(
    args: &ExportArgs,
    log: &Path,
    (from, to): (Option<Bound>, Option<Bound>),
) -> anyhow::Result<(Span, Option<Damage>)> {
    let mut found: Option<Span> = None;
    // The range found before the current batch, which damage may truncate.
    let mut before: Option<Span> = None;
    for record in LogReader::<Event>::open(log)? {
        let record = match record {
            Ok(record) => record,
            Err(damage) => return Ok((before.with_context(|| nothing(args, Some(&damage)))?, Some(damage))),
        };
        let (seq, wall): (Seq, WallNanos) = (record.seq, record.wall);
        if record.cause.is_none() {
            before = found;
        }
        let wanted = from.is_none_or(|from| from.is_reached_by(seq, wall))
            && to.is_none_or(|to| !to.is_passed_by(seq, wall));
        // Decisions stay together with the observation that caused them.
        let of_the_last = record.cause.is_some() && found.is_some_and(|span| span.last.next() == seq);
        if wanted || of_the_last {
            found = Some(Span { first: found.map_or(seq, |span| span.first), last: seq });
        }
    }
    Ok((found.with_context(|| nothing(args, None))?, None))
}

fn nothing(args: &ExportArgs, damage: Option<&Damage>) -> String {
    let readable = damage.map_or(String::new(), |damage| format!(", as far as it can be read ({damage}),"));
    format!("no record of {}{readable} lies between --from and --to", args.log.display())
}
