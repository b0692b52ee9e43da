//! `pgfo incident report`: the HTTP server's child process that collects the members' records of one incident and prints the HTML
//! report.

use crate::explain::excerpts::Excerpts;
use crate::explain::{Origin, html::document};
use anyhow::Context as _;
use pgfo_api::incidents::ReadIncident;
use pgfo_api::monitoring::Monitoring;
use pgfo_host::exit::Exit;
use pgfo_log::analysis::incidents::{Page, combine, incidents};
use pgfo_system::control::{Client, Request};
use std::io::Write;
use std::path::PathBuf;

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
    let members: Vec<&str> = monitoring.status.members.iter().map(|member| member.name.as_str()).collect();
    let mut excerpts = Excerpts::fetch(&args.socket, &members, asked);
    let own = excerpts.of(&monitoring.status.member);
    let logs = excerpts.combine(Vec::new()).map_or_else(|| combine(own), Ok).map_err(anyhow::Error::msg)?;
    let found = incidents(&logs);
    let at = excerpts
        .choice
        .pick(&found)
        .context("no reachable member has the records of this incident any more")?;
    let page = Page::of(&logs, &found[at], at + 1);
    out.write_all(document(&logs, &found, &[page], Origin::Excerpts { notes: &excerpts.notes })?.as_bytes())?;
    Ok(Exit::Ok)
}
