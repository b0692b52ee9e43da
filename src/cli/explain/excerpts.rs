//! Fetches the parts of the members' event logs that cover one incident. A member that sends nothing is named, and must never
//! prevent the report.

use crate::call::{call_at, concurrently};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use pgfo_api::incidents::ReadIncident;
use pgfo_log::analysis::Moment;
use pgfo_log::analysis::incidents::{Choice, Gathered, combine};
use pgfo_replay::WallNanos;
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::time::Duration;

/// How long a member may take to send its records.
const SENT_WITHIN: Duration = Duration::from_secs(4);

/// The records that the members sent.
pub(crate) struct Excerpts {
    logs: Vec<Gathered>,
    /// Why logs are missing, in one sentence each.
    pub(crate) notes: Vec<String>,
    /// Selects the incident in the combined logs.
    pub(crate) choice: Choice,
}

impl Excerpts {
    /// Asks the members at the same time, through the daemon at this control socket.
    pub(crate) fn fetch(socket: &Path, members: &[&str], incident: ReadIncident) -> Self {
        let first = incident.began_ms.saturating_mul(1_000_000);
        let at = Moment { first: WallNanos(first), last: WallNanos(first.saturating_add(999_999)) };
        let choice = Choice { at: Some(at), term: incident.new_term };
        let mut excerpts = Self { logs: Vec::new(), notes: Vec::new(), choice };
        for (name, sent) in concurrently(members, |name| (name, ask(socket, name, incident))) {
            match sent {
                Ok(logs) => excerpts.logs.extend(logs),
                Err(why) => excerpts.notes.push(format!("{name} did not send its event log: {why:#}.")),
            }
        }
        excerpts
    }

    /// Returns the excerpts of one member.
    pub(crate) fn of(&self, member: &str) -> Vec<Gathered> {
        self.logs.iter().filter(|log| log.audit().member() == Some(member)).cloned().collect()
    }

    /// Combines the excerpts with the `local` logs. Returns `None` and adds a note if they do not belong together.
    pub(crate) fn combine(&mut self, mut local: Vec<Gathered>) -> Option<Vec<Gathered>> {
        local.append(&mut self.logs);
        let note = |why| self.notes.push(format!("The members' event logs cannot be combined: {why}."));
        combine(local).map_err(note).ok()
    }
}

fn ask(socket: &Path, member: &str, incident: ReadIncident) -> anyhow::Result<Vec<Gathered>> {
    let parts =
        call_at(socket, member, &incident, SENT_WITHIN).map_err(|refusal| anyhow::anyhow!(refusal.why))??;
    anyhow::ensure!(!parts.is_empty(), "it has no records of this incident that fit into a reply");
    let read = |part: String| {
        // A file in memory needs no writable directory, and leaves nothing behind.
        let mut file = File::from(memfd_create("pgfo-incident", MemfdFlags::CLOEXEC)?);
        file.write_all(&BASE64_STANDARD.decode(part)?)?;
        let mut log = Gathered::read(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd())))?;
        log.log.path = format!("the excerpt from {member}").into();
        Ok(log)
    };
    parts.into_iter().map(read).collect()
}
