//! `pgfo incident report`: the HTTP server's child process that collects the members' records of one incident and prints the HTML
//! report.

use crate::call::call_at;
use crate::explain::html::{Origin, document};
use anyhow::Context as _;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use pgfo_api::incidents::ReadIncident;
use pgfo_api::monitoring::Monitoring;
use pgfo_host::exit::Exit;
use pgfo_log::analysis::Moment;
use pgfo_log::analysis::incidents::{Choice, Page, gather, incidents};
use pgfo_replay::WallNanos;
use pgfo_system::control::{Client, Request};
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::time::Duration;

/// How long a member may take to send its records.
const SENT_WITHIN: Duration = Duration::from_secs(4);

#[derive(clap::Args, Debug)]
pub(super) struct ReportArgs {
    /// The control socket of the local daemon.
    #[arg(long)]
    socket: PathBuf,
    /// The start of the incident, in milliseconds since 1970.
    #[arg(long)]
    began_ms: i64,
    /// The term that was won.
    #[arg(long)]
    term: Option<u64>,
}

pub(super) fn run(args: &ReportArgs, out: &mut impl Write) -> anyhow::Result<Exit> {
    super::summarize::yield_to_failover();
    let monitoring: Monitoring =
        serde_json::from_value(Client::connect(&args.socket)?.call(&Request::Monitoring)?)?;
    let asked = ReadIncident { began_ms: args.began_ms, new_term: args.term };
    let (mut files, mut notes) = (Vec::new(), Vec::new());
    for member in &monitoring.status.members {
        let name = &member.name;
        match call_at(&args.socket, name, &asked, SENT_WITHIN)
            .map_err(|refusal| anyhow::anyhow!(refusal.why))?
        {
            Ok(parts) => {
                for part in parts {
                    // A file in memory needs no writable directory, and disappears with this process.
                    let mut file = File::from(memfd_create("pgfo-incident", MemfdFlags::CLOEXEC)?);
                    file.write_all(&BASE64_STANDARD.decode(part)?)?;
                    files.push((name, file));
                }
            }
            Err(why) => notes.push(format!("{name} did not send its event log: {why}.")),
        }
    }
    let read = |only: Option<&String>| {
        let files = files.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
        let paths: Vec<PathBuf> =
            files.map(|(_, file)| format!("/proc/self/fd/{}", file.as_raw_fd()).into()).collect();
        gather(&paths)
    };
    let logs = read(None).or_else(|why| {
        notes.push(format!("The members' event logs cannot be combined: {why}."));
        read(Some(&monitoring.status.member))
    });
    let logs = logs.map_err(anyhow::Error::msg)?;
    let found = incidents(&logs);
    let first = args.began_ms.saturating_mul(1_000_000);
    let at = Moment { first: WallNanos(first), last: WallNanos(first.saturating_add(999_999)) };
    let at = Choice { at: Some(at), term: args.term }.pick(&found);
    let at = at.context("no reachable member has the records of this incident any more")?;
    let page = Page::of(&logs, &found[at], at + 1);
    out.write_all(document(&logs, &found, &[page], Origin::Excerpts { notes: &notes })?.as_bytes())?;
    Ok(Exit::Ok)
}
