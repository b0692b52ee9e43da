//! `pgfo incident summarize`: the daemon's child process that analyzes logs for the incident history.

use pgfo_api::incidents::{IncidentSummary, Summarized};
use pgfo_host::exit::Exit;
use pgfo_log::analysis::Verdict;
use pgfo_log::analysis::incidents::{Page, gather, incidents};
use std::io::Write;
use std::path::PathBuf;

/// The nice value of an analysis in the background.
const NICE: i32 = 10;

#[derive(clap::Args, Debug)]
pub(super) struct SummarizeArgs {
    /// The logs, each of which is analyzed on its own.
    logs: Vec<PathBuf>,
}

/// Prints one result for each log, as a JSON array.
pub(super) fn run(args: &SummarizeArgs, out: &mut impl Write) -> anyhow::Result<Exit> {
    yield_to_failover();
    let summarized: Vec<Summarized> = args.logs.iter().map(summarize).collect();
    writeln!(out, "{}", serde_json::to_string(&summarized)?)?;
    Ok(Exit::Ok)
}

/// Lowers the priority of this process below that of the daemon and PostgreSQL.
pub(super) fn yield_to_failover() {
    // The call fails only if the priority is already lower.
    _ = rustix::process::setpriority_process(None, NICE);
}

fn summarize(path: &PathBuf) -> Summarized {
    let logs = gather(std::slice::from_ref(path))?;
    let found = incidents(&logs);
    if found.is_empty() && logs.iter().any(|log| log.audit().verdict() == Verdict::Unreadable) {
        return Err(format!("{} is damaged; `pgfo replay` shows where", path.display()));
    }
    let serious = found.iter().filter(|incident| incident.is_serious()).zip(1..);
    Ok(serious
        .map(|(incident, number)| IncidentSummary::of(incident, &Page::of(&logs, incident, number)))
        .collect())
}
