//! Reads the incident files and the tail of the event log, which holds the incidents that have no file yet. Everything here blocks,
//! so it runs on another thread than the actors.

use super::book::Found;
use crate::calls::Calls;
use anyhow::Context as _;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use pgfo_api::incidents::{ReadIncident, Summarized};
use pgfo_events::Event;
use pgfo_log::analysis::Moment;
use pgfo_log::retention::{INCIDENTS_DIR, IncidentFile, IncidentName, list};
use pgfo_log::{Checkpoint, EventLog};
use pgfo_replay::Seq;
use pgfo_system::control::ControlError;
use pgfo_system::program::{Limit, Run as _};
use rustix::fs::{MemfdFlags, memfd_create};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Arc;

/// How many of the newest incident files are summarized.
const FILES_MAX: usize = 100;
/// How much of its log a member sends for one report. In Base64, this fits into one reply.
const SENT_BYTES_MAX: usize = 700_000;
/// How far the members' times of one incident may be apart.
const APART_MS: u64 = 60_000;

/// Summarizes the files that are not `known`, and the tail if `reads_tail` is set or there is a new file.
pub(super) fn read(
    log: &EventLog<Event>,
    known: &BTreeSet<IncidentName>,
    reads_tail: bool,
) -> anyhow::Result<Found> {
    // A checkpoint is written only after the files of all earlier incidents, so in this order no incident is missed.
    let checkpoint = newest_checkpoint(log)?;
    let mut files = files(log)?;
    let skipped = files.drain(..files.len().saturating_sub(FILES_MAX)).count();
    let listed = files.iter().map(|file| file.name.clone()).collect();
    files.retain(|file| !known.contains(&file.name));
    if files.is_empty() && !reads_tail {
        return Ok(Found { listed, skipped, ..Found::default() });
    }
    // A file in memory works on a full disk, and disappears with the child process.
    let tail = File::from(memfd_create("pgfo-tail", MemfdFlags::CLOEXEC)?);
    export_tail(log, checkpoint.as_ref(), &mut BufWriter::new(&tail))?;
    // This path leads to the running program, even after an upgrade has replaced its file.
    let output = Command::new("/proc/self/exe")
        .arg0("pgfo")
        .args(["incident", "summarize", "--"])
        .args(files.iter().map(|file| &file.path))
        .arg("/proc/self/fd/0")
        .current_dir("/")
        .run_with_input(tail, Limit::DATABASE)
        .context("could not run `pgfo incident summarize`")?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(
        output.status.success(),
        "the analysis ended with {}: {}",
        output.status,
        complaint.trim()
    );
    let mut summarized: Vec<Summarized> = serde_json::from_slice(&output.stdout)?;
    let tail = summarized.pop();
    Ok(Found {
        listed,
        skipped,
        files: files.into_iter().map(|file| file.name).zip(summarized).collect(),
        tail,
    })
}

/// Serves this member's part of an incident, for `pgfo explain` and for the report that the live page links to.
pub(crate) fn serve(calls: &Calls, log: Arc<EventLog<Event>>) {
    calls.serve(move |_, incident: ReadIncident| {
        let log = Arc::clone(&log);
        async move {
            let parts = tokio::task::spawn_blocking(move || parts(&log, incident)).await;
            parts.map_err(anyhow::Error::from).flatten().map_err(|why| {
                ControlError::new("unreadable", format!("{why:#}"), "run `pgfo explain` on that member")
            })
        }
    });
}

fn parts(log: &EventLog<Event>, incident: ReadIncident) -> anyhow::Result<Vec<String>> {
    let checkpoint = newest_checkpoint(log)?;
    let export = || {
        let mut tail = Vec::new();
        export_tail(log, checkpoint.as_ref(), &mut tail)?;
        anyhow::Ok((tail.len() <= SENT_BYTES_MAX).then(|| BASE64_STANDARD.encode(tail)))
    };
    let began_ms = |file: &IncidentFile| Some(file.name.time.parse::<Moment>().ok()?.first.0 / 1_000_000);
    let is_of_term = |file: &IncidentFile| incident.new_term == Some(file.name.term.0);
    let mut files = files(log)?;
    // A member that was offline asks with the time at which it learned of the incident.
    let began =
        files.iter().filter(|file| is_of_term(file)).filter_map(began_ms).fold(incident.began_ms, i64::min);
    // The tail also shows what happened after the file was written, such as the count of the lost commits.
    let tail_begins_ms = checkpoint.as_ref().map_or(i64::MIN, |checkpoint| checkpoint.wall.0 / 1_000_000);
    if tail_begins_ms < began
        && let Some(tail) = export()?
    {
        return Ok(vec![tail]);
    }
    files.retain(|file| {
        is_of_term(file) || began_ms(file).is_some_and(|at| at.abs_diff(incident.began_ms) <= APART_MS)
    });
    files.sort_by_key(|file| !is_of_term(file));
    let (mut parts, mut room) = (Vec::new(), SENT_BYTES_MAX as u64);
    for file in files {
        let Some(left) = room.checked_sub(file.bytes) else { continue };
        room = left;
        let bytes = pgfo_system::limited::read(&file.path);
        parts.push(
            BASE64_STANDARD.encode(bytes.with_context(|| format!("could not read {}", file.path.display()))?),
        );
    }
    Ok(parts)
}

fn newest_checkpoint(log: &EventLog<Event>) -> anyhow::Result<Option<Checkpoint>> {
    Ok(log.idle_checkpoint()?)
}

fn files(log: &EventLog<Event>) -> anyhow::Result<Vec<IncidentFile>> {
    let dir = log.dir().join(INCIDENTS_DIR);
    list(&dir).with_context(|| format!("could not read {}", dir.display()))
}

/// Writes the records after the checkpoint as a flat file.
fn export_tail(
    log: &EventLog<Event>,
    checkpoint: Option<&Checkpoint>,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    log.export_to(checkpoint.map_or(Seq(1), |checkpoint| checkpoint.seq.next()), None, checkpoint, out)?;
    Ok(out.flush()?)
}
