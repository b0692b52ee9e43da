//! The command line of `pgfo replay`.

use crate::own_config;
use clap::Args;
use pgfo_log::analysis::{Bound, Moment, time};
use pgfo_replay::{Seq, WallNanos};
use std::path::{Path, PathBuf};

/// Arguments of `pgfo replay`.
///
/// Exit codes: 0 if no derived decision differs, 1 if a decision differs, 2 for a usage error, 3 if a log is unreadable from
/// some record on, 4 if a decision differs but another core revision recorded it.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Exit codes: 0 the logs are intact, and no decision differs; 1 a decision differs; 3 a log is damaged; 4 a decision differs, \
                  but another release recorded the log."
)]
pub struct ReplayArgs {
    /// Event logs to read. Each is a log directory, its events.db, an exported file, an incident file, or a directory that
    /// contains such logs. Several logs of one cluster are merged into one sequence. The default is this host's event log.
    #[arg(value_name = "LOG")]
    pub logs: Vec<PathBuf>,
    /// Prints the result as JSON.
    #[arg(long)]
    pub json: bool,
    /// Prints events starting at this record number or time (UTC). The whole log is still verified.
    #[arg(long, value_name = "N|TIME")]
    pub from: Option<Bound>,
    /// Prints events up to this record number or time (UTC).
    #[arg(long, value_name = "N|TIME")]
    pub to: Option<Bound>,
    /// Also prints routine events: heartbeats, lease renewals and repetitions.
    #[arg(long, conflicts_with = "quiet")]
    pub all: bool,
    /// Prints only the verdict.
    #[arg(long)]
    pub quiet: bool,
    /// The options that simulate a different configuration.
    #[command(flatten)]
    pub what_if: WhatIfArgs,
}

/// The changes to simulate, and the incident to apply them to.
#[derive(Clone, Debug, Default, Args)]
pub struct WhatIfArgs {
    /// Shows what would have happened with this change. Give a configuration key with another value (`node2.failover.priority=0`
    /// changes it for one member), `drop=NAME` (all messages from that member are lost), `delay=NAME:300ms` (its messages are
    /// delayed) or `remove=NAME`. The option can be repeated.
    ///
    /// The exit code is also 1 if an outcome would have been worse or is not known. An outcome is not known if the incident
    /// could not be modelled, or if the model does not reproduce the recorded outcome.
    #[arg(long = "what-if", value_name = "KEY=VALUE")]
    pub changes: Vec<String>,
    /// With LOG, shows what would have happened with this configuration file. Without LOG, reads the event log of the member
    /// that this file configures; the default is /etc/pgfo/pgfo.toml.
    #[arg(long, short, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Applies --what-if or --config to the incident at this time (UTC), or the last one before it.
    #[arg(long, value_name = "TIME", conflicts_with = "term")]
    pub at: Option<Moment>,
    /// Applies --what-if or --config to the incident that had an election in this term.
    #[arg(long, value_name = "N")]
    pub term: Option<u64>,
    /// Applies --what-if or --config to every incident. This is the default for exported files.
    #[arg(long, conflicts_with_all = ["at", "term"])]
    pub every_incident: bool,
    /// Number of simulation runs for the modelled part of the incident. The default is 40.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(2..=100_000))]
    pub runs: Option<u64>,
}

impl WhatIfArgs {
    /// Returns whether any change was requested.
    pub fn is_asked(&self) -> bool {
        !self.changes.is_empty() || self.config.is_some()
    }

    /// Rejects options that have no effect without `--what-if` or `--config`.
    pub(super) fn is_left_out(&self) -> Result<(), String> {
        let given = [
            (self.at.is_some(), "--at"),
            (self.term.is_some(), "--term"),
            (self.every_incident, "--every-incident"),
            (self.runs.is_some(), "--runs"),
        ];
        match given.iter().find(|(is_given, _)| *is_given && !self.is_asked()) {
            None => Ok(()),
            Some((_, option)) => Err(format!(
                "{option} requires --what-if or --config with a log; use `pgfo explain` to show one incident, or --from and \
                 --to to print a part of the log"
            )),
        }
    }
}

impl ReplayArgs {
    /// Returns whether a positional argument is a further change after `--what-if`. A path rarely has the form of a change.
    pub fn is_change(argument: &Path) -> bool {
        argument.to_str().is_some_and(|text| text.contains('=') && !text.contains('/')) && !argument.exists()
    }

    /// Returns these arguments, with this host's event log if they name no log. `--config` then selects the member, and is not a
    /// change to simulate.
    ///
    /// # Errors
    /// Returns an error if the member's configuration is needed and cannot be loaded.
    pub fn with_default_log(&self) -> anyhow::Result<Self> {
        let mut args = self.clone();
        let has_changes = !args.what_if.changes.is_empty();
        if args.logs.iter().all(|argument| has_changes && Self::is_change(argument)) {
            args.logs.push(own_config(args.what_if.config.take().as_deref())?.log.directory);
        }
        Ok(args)
    }

    /// Rejects a range that ends before it begins.
    pub(super) fn is_a_part(&self) -> Result<(), String> {
        let is_turned = match (self.from, self.to) {
            (Some(Bound::Record(from)), Some(Bound::Record(to))) => to < from,
            (Some(Bound::Time(from)), Some(Bound::Time(to))) => to.last < from.first,
            _ => false,
        };
        if is_turned {
            Err("--to is before --from, so the range contains no record".to_owned())
        } else {
            Ok(())
        }
    }

    /// Rejects a range that contains no record of these logs.
    pub(super) fn holds_some(&self, held: &[Held]) -> Result<(), String> {
        if held.iter().all(|held| held.records.is_none()) || held.iter().any(|held| held.printed_any) {
            return Ok(());
        }
        let there: Vec<String> = held.iter().filter_map(Held::words).collect();
        let part = match (self.from, self.to) {
            (Some(_), None) => "at or after --from",
            (None, Some(_)) => "at or before --to",
            _ => "between --from and --to",
        };
        Err(format!("there is no record {part}; the logs contain {}", there.join("; ")))
    }

    /// Returns whether a line with this record number and time lies in the range to print.
    pub fn includes(&self, seq: Seq, wall: WallNanos) -> bool {
        self.from.is_none_or(|from| from.is_reached_by(seq, wall))
            && self.to.is_none_or(|to| !to.is_passed_by(seq, wall))
    }
}

/// The range of records and times in a log. The clock may have been set, so the times need not be in record order.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Held {
    records: Option<(Seq, Seq)>,
    times: Option<(WallNanos, WallNanos)>,
    printed_any: bool,
}

impl Held {
    /// Adds one record to the range.
    pub(super) fn see(&mut self, args: &ReplayArgs, seq: Seq, wall: WallNanos) {
        self.records = Some((self.records.map_or(seq, |(first, _)| first), seq));
        let (earliest, latest) = self.times.unwrap_or((wall, wall));
        self.times = Some((earliest.min(wall), latest.max(wall)));
        self.printed_any |= args.includes(seq, wall);
    }

    fn words(&self) -> Option<String> {
        let ((first, last), (earliest, latest)) = self.records.zip(self.times)?;
        Some(format!("{first} to {last}, {} to {}", time(earliest), time(latest)))
    }
}
