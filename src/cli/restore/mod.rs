//! `pgfo restore`, `pgfo follow` and `pgfo release`: the cluster takes its data from a backup or from an outside primary, and serves no
//! writer until the operator releases it.

mod follower;
mod worker;

pub use worker::Step;

use super::recovery;
use super::report::{Key, Report};
use super::{Target, load_to_act};
use pgfo_api::restore::{Backup, Purpose, Source};
use pgfo_config::{Config, read_duration};
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::dialog::Consent;
use pgfo_operations::restore::{self, Caller, Release, Request};
use pgfo_postgres::outside::Upstream;
use std::time::Duration;

const EXIT_CODES: &str =
    "Exit codes: 0 done; 5 refused; 6 unfinished, run the command again; 7 the daemon is unreachable.";

/// The options of all three commands.
#[derive(clap::Args, Debug)]
struct Common {
    /// Does not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Runs the checks and shows the plan without changing anything.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// The options that name a backup and its archive.
#[derive(clap::Args, Debug)]
struct BackupOptions {
    /// Restores a backup of this pgBackRest stanza.
    #[arg(long, value_name = "NAME")]
    stanza: Option<String>,
    /// Restores a base backup with this command instead. `%d` is the directory to fill, and `%t` one for tablespaces.
    #[arg(long, value_name = "COMMAND", conflicts_with = "stanza")]
    command: Option<String>,
    /// The restore_command of the backup's WAL archive, if the backup tool does not set it.
    #[arg(long, value_name = "COMMAND")]
    restore_command: Option<String>,
    /// Returns to the former data, and ends the pause.
    #[arg(long, conflicts_with_all = ["stanza", "command", "restore_command"])]
    abort: bool,
    /// With --abort: confirms that the former primary's host is lost, and that its PostgreSQL will not start again.
    #[arg(long, requires = "abort")]
    paused_primary_is_gone: bool,
}

/// Arguments of `pgfo restore`.
#[derive(clap::Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct RestoreArgs {
    /// Where the recovery ends: a time, a WAL position, `backup` for the end of the backup, or `gap` for the first missing file. The
    /// default is the end of the archive.
    #[arg(long, value_name = "TARGET", conflicts_with = "abort")]
    to: Option<String>,
    /// The timeline to recover along. The default is the cluster's, or for a copy the newest.
    #[arg(long, value_name = "ID", conflicts_with = "abort", value_parser = timeline)]
    timeline: Option<String>,
    /// Restores the backup of another cluster, and separates the copy from that cluster.
    #[arg(long, conflicts_with = "abort")]
    copy: bool,
    #[command(flatten)]
    backup: BackupOptions,
    /// Pursues the order that the daemon has stored.
    #[arg(long, hide = true)]
    work: bool,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `pgfo follow`.
#[derive(clap::Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct FollowArgs {
    /// Connection string with all servers of the source, and a role with REPLICATION. Its password may be in PGPASSWORD or ~/.pgpass.
    #[arg(conflicts_with = "abort")]
    conninfo: Option<String>,
    /// Takes a new copy of the source on every member.
    #[arg(long, conflicts_with = "abort")]
    rebuild: bool,
    #[command(flatten)]
    backup: BackupOptions,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `pgfo release`.
#[derive(clap::Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct ReleaseArgs {
    /// Waits this long for the followed source to stop, and then promotes at once.
    #[arg(long, value_name = "TIME", value_parser = read_duration, conflicts_with = "accept_data_loss")]
    wait: Option<Nanos>,
    /// Promotes although the followed source may still write, or has commits that have not arrived.
    #[arg(long)]
    accept_data_loss: bool,
    /// Confirms that the former primary's host is lost, and that its PostgreSQL will not start again.
    #[arg(long)]
    paused_primary_is_gone: bool,
    #[command(flatten)]
    common: Common,
}

fn timeline(text: &str) -> Result<String, std::num::ParseIntError> {
    if text == "latest" {
        Ok(text.to_owned())
    } else {
        text.parse::<std::num::NonZeroU32>().map(|id| id.to_string())
    }
}

impl BackupOptions {
    fn source(&self) -> Source {
        let stanza =
            self.stanza.as_ref().map(|name| vec!["pgbackrest".to_owned(), format!("--stanza={name}")]);
        let backup = stanza.map(Backup::Pgbackrest).or_else(|| self.command.clone().map(Backup::Command));
        Source { backup, restore_command: self.restore_command.clone(), ..Source::default() }
    }
}

impl Common {
    fn run(&self, act: impl FnOnce(Caller<'_>) -> Result<(), Refusal>) -> anyhow::Result<Exit> {
        let mut report = Report::interactive(self.json, self.dry_run, Key::ALL);
        let config: Config = load_to_act(&self.target.config)?;
        let consent = Consent { dry_run: self.dry_run, yes: self.yes };
        let done = act(Caller { config: &config, file: &self.target.config, consent, dialog: &mut report });
        report.finish(done.map(|()| Exit::Ok))
    }
}

/// Runs `pgfo restore`. `before_step` lets the tests inject a fault.
pub fn restore(args: &RestoreArgs, before_step: fn(&Step)) -> anyhow::Result<Exit> {
    if args.work {
        return worker::pursue(&load_to_act(&args.common.target.config)?, before_step).map(|()| Exit::Ok);
    }
    args.common.run(|caller| {
        if args.backup.abort {
            return restore::abort(caller, args.backup.paused_primary_is_gone);
        }
        let target = args.to.as_deref().map(|it| recovery::normalized(it, "--to")).transpose()?;
        let source = Source { target, timeline: args.timeline.clone(), ..args.backup.source() };
        let purpose = if args.copy { Purpose::Copy } else { Purpose::Restore };
        restore::take(caller, Request { purpose, source, rebuilds: false })
    })
}

/// Runs `pgfo follow`.
pub fn follow(args: &FollowArgs) -> anyhow::Result<Exit> {
    args.common.run(|caller| {
        if args.backup.abort {
            return restore::abort(caller, args.backup.paused_primary_is_gone);
        }
        let conninfo = args.conninfo.as_deref().map(Upstream::resolve).transpose();
        let conninfo =
            conninfo.map_err(|why| format!("the connection string is invalid: {why}; {}", why.remedy()))?;
        let source = Source { conninfo, ..args.backup.source() };
        restore::take(caller, Request { purpose: Purpose::Follow, source, rebuilds: args.rebuild })
    })
}

/// Runs `pgfo release`.
pub fn release(args: &ReleaseArgs) -> anyhow::Result<Exit> {
    let release = Release {
        waits: Duration::from_nanos(args.wait.map_or(0, |time| time.0)),
        accepts_data_loss: args.accept_data_loss,
        is_primary_gone: args.paused_primary_is_gone,
    };
    args.common.run(|caller| restore::release(caller, release))
}
