//! `pgfo replay --what-if`: shows what would have happened with another configuration. The output must always say which part is
//! recorded and which is modelled, and must never mix the two.

mod changes;
mod copies;
mod happened;
mod modelled;
mod outcome;
mod recorded;
mod sound;
mod struck;
mod text;
mod window;

use changes::Changes;
use outcome::Asked;
pub(crate) use sound::refused;

use pgfo_cli::explain::{lacking, reservations, settings_of, worst_of};
use pgfo_cli::pipe;
use pgfo_cli::replay::{ReplayArgs, json};
use pgfo_config::Config;
use pgfo_events::Settings;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_log::analysis::incidents::{Choice, Gathered, Page, gather, incidents, no_incident, usual_delay};
use pgfo_log::analysis::sets;
use serde::Serialize;
use serde_json::Value as Json;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use window::Window;

/// The default number of simulations for the modelled part.
const RUNS: u64 = 40;

/// The reason why incomplete logs cannot be evaluated.
const NO_INCIDENT_READ: &str = "unknown: the readable part of these logs contains no incident";

/// One incident of one set of logs.
#[derive(Debug, Serialize)]
pub(super) struct Case {
    set: String,
    #[serde(flatten)]
    asked: Asked,
}

/// Logs, or incidents in them, that are not evaluated.
#[derive(Debug, Serialize)]
pub(super) struct LeftOut {
    set: String,
    why: String,
    /// The exit status if nothing else was evaluated. Logs without an incident are not an error.
    #[serde(skip)]
    exit: Exit,
}

/// The results of one what-if query.
struct Answers {
    cases: Vec<Case>,
    left_out: Vec<LeftOut>,
    exit: Exit,
    asked: Vec<String>,
}

/// Evaluates the what-if query of `pgfo replay`, writing to standard output.
pub fn run(args: &ReplayArgs) -> anyhow::Result<Exit> {
    run_to(args, &mut pipe::buffered(), &mut anstream::stderr())
}

/// Like [`run`], but writes results to `out` and usage errors to `err`.
pub fn run_to(args: &ReplayArgs, out: &mut impl Write, err: &mut impl Write) -> anyhow::Result<Exit> {
    let mut audited = Audited::default();
    let found = match ask_all(args, &mut audited) {
        Ok(found) => found,
        Err(Refusal { exit, why }) => {
            if exit == Exit::Unreadable {
                err.write_all(&audited.reservations)?;
            }
            writeln!(err, "error: {why}")?;
            return Ok(exit);
        }
    };
    let Answers { cases, left_out, exit, asked } = found;
    let written = if args.json {
        // The logs as `pgfo replay` reports them.
        let (code, logs) = (exit.code(), audited.reports);
        let report = serde_json::json!({
            "exit": code, "what_if": asked, "logs": logs, "cases": cases, "left_out": left_out,
        });
        serde_json::to_writer_pretty(&mut *out, &report).map_err(io::Error::from).and_then(|()| writeln!(out))
    } else {
        out.write_all(&audited.reservations).and_then(|()| text::write(&cases, &left_out, &asked, out))
    };
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        Ok(()) | Err(_) => Ok(exit),
    }
}

/// The audit results, which do not depend on the query.
#[derive(Default)]
struct Audited {
    reports: Vec<Json>,
    /// Warnings about the logs, as text.
    reservations: Vec<u8>,
}

impl Audited {
    fn take(&mut self, logs: &[Gathered], args: &ReplayArgs) -> io::Result<()> {
        for file in logs.iter().flat_map(Gathered::files) {
            self.reports.push(json::log(file, args)?);
        }
        reservations(logs, &mut self.reservations)
    }
}

/// Separates the changes after the first one from the log paths.
fn changes_and_logs(args: &ReplayArgs) -> Result<(Vec<String>, Vec<PathBuf>), String> {
    let (more, logs): (Vec<&PathBuf>, Vec<&PathBuf>) =
        args.logs.iter().partition(|argument| ReplayArgs::is_change(argument));
    if logs.is_empty() {
        return Err("no event log was specified; add its path after the changes".to_owned());
    }
    let more = more.into_iter().map(|text| text.display().to_string());
    Ok((args.what_if.changes.iter().cloned().chain(more).collect(), logs.into_iter().cloned().collect()))
}

fn ask_all(args: &ReplayArgs, audited: &mut Audited) -> Result<Answers, Refusal> {
    if args.from.is_some() || args.to.is_some() {
        let why = "--from and --to select a part of the replay output; with --what-if, use --at or --term to select the incident";
        return Err(why.to_owned().into());
    }
    let (mut cases, mut left_out) = (Vec::new(), Vec::new());
    let mut exits = Vec::new();
    let (texts, named) = changes_and_logs(args)?;
    for set in sets::sets(&named)? {
        let logs = gather(&set.logs)?;
        audited.take(&logs, args).map_err(|error| error.to_string())?;
        let delay = usual_delay(&logs);
        exits.push(worst_of(&logs));
        let changes = settings_of(&logs)
            .and_then(|settings| Ok(changes_of(&texts, args.what_if.config.as_deref(), settings)?));
        let changes = match changes {
            Ok(changes) => changes,
            Err(Refusal { exit, why }) => {
                left_out.push(LeftOut { set: set.name, why, exit });
                continue;
            }
        };
        let found = incidents(&logs);
        let choice = Choice { at: args.what_if.at, term: args.what_if.term };
        // Each exported file holds its own incident.
        let is_exported = choice == Choice::default() && set.logs.iter().all(|log| log.is_file());
        let wanted: Vec<usize> = if args.what_if.every_incident || is_exported {
            (0..found.len()).collect()
        } else {
            choice.pick(&found).into_iter().collect()
        };
        if wanted.is_empty() {
            let is_quiet = found.is_empty() && choice == Choice::default();
            let (why, exit) = match (is_quiet, lacking(&logs)) {
                (true, Exit::Unreadable) => (NO_INCIDENT_READ.to_owned(), Exit::Ok),
                (true, _) => (no_incident(&logs), Exit::Ok),
                (false, exit) => {
                    ("no such incident; `pgfo explain --list` lists all incidents".to_owned(), exit)
                }
            };
            left_out.push(LeftOut { set: set.name, why, exit });
            continue;
        }
        let (others, is_one) = (found.len() - wanted.len(), wanted.len() == 1);
        for at in wanted {
            let (page, window) = (Page::of(&logs, &found[at], at + 1), Window::of(&logs, &found, at));
            let runs = args.what_if.runs.unwrap_or(RUNS);
            match outcome::ask(&logs, &found[at], window, &page, delay, &changes, runs) {
                Ok(asked) => cases.push(Case { set: set.name.clone(), asked }),
                // For example, an incident whose primary is to be removed.
                Err(why) => {
                    let why = if is_one { why } else { format!("incident {}: {why}", at + 1) };
                    left_out.push(LeftOut { set: set.name.clone(), why, exit: Exit::Usage });
                }
            }
        }
        if others > 0 && choice == Choice::default() {
            let s = if others == 1 { "" } else { "s" };
            left_out.push(LeftOut {
                set: set.name,
                why: format!("{others} more incident{s}; use --every-incident to evaluate all"),
                exit: Exit::Ok,
            });
        }
    }
    // One set may lack the requested incident, or have no incident at all. It is an error only if every set lacks it.
    if let Some(LeftOut { set, why, exit }) = left_out.iter().find(|set| set.exit != Exit::Ok)
        && cases.is_empty()
    {
        let why = if left_out.len() == 1 { why.clone() } else { format!("{set}: {why}") };
        return Err(Refusal { exit: *exit, why });
    }
    let unsound =
        [Exit::Unreadable, Exit::Degraded, Exit::OtherRevision].into_iter().find(|e| exits.contains(e));
    let worse = cases.iter().any(|case| !case.asked.worse.is_empty() || case.asked.is_unknown());
    let exit = unsound.unwrap_or(if worse { Exit::Degraded } else { Exit::Ok });
    let mut asked = texts;
    asked.extend(args.what_if.config.iter().map(|path| format!("--config {}", path.display())));
    Ok(Answers { cases, left_out, exit, asked })
}

fn changes_of(texts: &[String], config: Option<&Path>, settings: &Settings) -> Result<Changes, String> {
    let members: Vec<&str> = settings.members.iter().map(|m| m.name.as_str()).collect();
    let mut changes = Changes::default();
    if let Some(path) = config {
        let (config, _) = Config::load(path).map_err(|errors| errors.to_string())?;
        changes.take_config(&config, settings).map_err(|why| format!("{}: {why}", path.display()))?;
    }
    let more = Changes::parse(texts, &members)?;
    changes.keys.extend(more.keys);
    changes.removed.extend(more.removed);
    (changes.dropped, changes.delayed) = (more.dropped, more.delayed);
    changes.is_there()?;
    sound::would_be_taken(&changes, settings)?;
    Ok(changes)
}
