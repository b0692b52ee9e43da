//! `pgfo replay`: reads logs, derives every decision again, and prints the events and the verdict. It must never change a log.
//! It must never call a log identical unless the whole log was read, and it must count every decision that it did not derive again.

pub(crate) mod args;
mod differing;
pub mod json;
pub mod text;

pub use args::{ReplayArgs, WhatIfArgs};

use crate::pipe;
use pgfo_host::exit::Exit;
use pgfo_log::analysis::{
    Audit, AuditOptions, Log, Seen, audit_path, in_order, merge, parted, same_past, sets,
};
use std::io::{self, Write};

/// Runs `pgfo replay`, writing to standard output. The laboratory handles `--what-if`.
///
/// # Errors
/// Returns an error if the output cannot be written. A problem with a log is printed and returned as [`Exit`].
pub fn run(args: &ReplayArgs) -> anyhow::Result<Exit> {
    run_to(args, &mut pipe::buffered(), &mut anstream::stderr())
}

/// Runs `pgfo replay`, writing the report to `out` and usage errors to `err`.
///
/// # Errors
/// Returns an error if `out` cannot be written. A closed pipe is not an error, because the reader needs no more output.
pub fn run_to(args: &ReplayArgs, out: &mut impl Write, err: &mut impl Write) -> anyhow::Result<Exit> {
    let logs = match open_all(args) {
        Ok(logs) => logs,
        Err(error) => {
            writeln!(err, "error: {error}")?;
            return Ok(Exit::Usage);
        }
    };
    let timeline = (logs.len() > 1).then(|| {
        let parts = parted(&logs);
        let audits: Vec<&Audit> = parts.iter().map(|(_, log)| &log.audit).collect();
        let mut timeline = merge(&audits, args.all);
        timeline.places.iter_mut().for_each(|place| place.log = parts[place.log].0);
        timeline
    });
    let exit = worst(&logs);
    let written = if args.json {
        json::write(&logs, timeline.as_ref(), exit, args, out)
    } else {
        text::write(&logs, timeline.as_ref(), args, out)
    };
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        Ok(()) | Err(_) => Ok(exit),
    }
}

fn open_all(args: &ReplayArgs) -> Result<Vec<Log>, String> {
    args.what_if.is_left_out()?;
    args.is_a_part()?;
    let paths = sets::paths(&args.logs)?;
    let options = AuditOptions { all: args.all, story: !args.quiet, receipts: paths.len() > 1 };
    let (mut logs, mut held) = (Vec::new(), Vec::new());
    for path in paths {
        let mut holds = args::Held::default();
        let see = |seen: Seen<'_>| {
            if let Seen::Record(record) = seen {
                holds.see(args, record.seq, record.wall);
            }
        };
        let audit = audit_path(&path, options, see).map_err(|error| error.to_string())?;
        logs.push(Log { path, audit });
        held.push(holds);
    }
    in_order(&mut logs);
    let parts = parted(&logs);
    same_past(&parts.iter().map(|(_, log)| &**log).collect::<Vec<_>>()).map_err(|error| error.to_string())?;
    args.holds_some(&held)?;
    Ok(logs)
}

/// Returns the exit code of the worst verdict. From worst to best: unreadable, diverged, diverged from another revision.
pub fn worst<'a>(logs: impl IntoIterator<Item = &'a Log>) -> Exit {
    let found: Vec<Exit> = logs.into_iter().map(|log| Exit::from(log.audit.verdict())).collect();
    [Exit::Unreadable, Exit::Degraded, Exit::OtherRevision]
        .into_iter()
        .find(|exit| found.contains(exit))
        .unwrap_or(Exit::Ok)
}
