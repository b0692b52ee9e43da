//! `pgfo clone`: copies the primary's configuration and the cluster's data to this member, and prepares it as a standby,
//! without starting it.

use super::rejoin::output::ProgressPrinter;
use super::standby_configuration as configuration;
use super::{Target, load_to_act, owner, pipe, rejoin};
use anyhow::Context as _;
use pgfo_config::{ByteCount, Config, Conninfo, Postgres, read_copy_rate, read_duration};
use pgfo_core::Nanos;
use pgfo_events::rejoin::{Method, News, Outcome};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_host::local_postgres;
use pgfo_postgres::rejoin::{Lock, WalHeld, hold_wal, inspect, run as copy, set_settings, slot_name};
use pgfo_set_up::files::{self, Owner};
use pgfo_set_up::sources::{self, Sources};
use pgfo_system::program::{Limit, Run as _};
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;

const AS_OWNER: &str = "could not run this command as the owner of the data directory with setpriv";

/// Arguments of `pgfo clone`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the data was copied; 5 refused; 7 no primary is reachable; 70 failed, run the command again."
)]
pub struct CloneArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    copy: CopyArgs,
    /// Copies only the data, and leaves this member's configuration unchanged.
    #[arg(long)]
    keep_configuration: bool,
    /// Leaves pgfo.toml to the parent process.
    #[arg(long, hide = true)]
    keep_sections: bool,
    /// Shows what would be copied and what this host lacks, without copying anything.
    #[arg(long)]
    dry_run: bool,
    /// Prints one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// Options for the copy.
#[derive(clap::Args, Debug)]
pub struct CopyArgs {
    /// Member to copy the data from. The default is a standby, if there is one.
    #[arg(long, value_name = "NAME")]
    pub(super) from: Option<String>,
    /// Creates a delayed standby that replays WAL this much later (recovery_min_apply_delay).
    #[arg(long, value_name = "TIME", value_parser = read_duration)]
    pub(super) delay: Option<Nanos>,
    /// Command that copies the data instead of pg_basebackup; `%d` is the directory to fill. Put the command in double quotes.
    /// Examples: `pgbackrest --stanza=main --pg1-path=%d restore`, or `ssh barman@backup barman recover --remote-ssh-command
    /// \'ssh postgres@node2\' main latest %d`.
    #[arg(long, value_name = "COMMAND", conflicts_with = "from")]
    copy_command: Option<String>,
    /// Limits the bytes per second of pg_basebackup, such as `100MB`. The default is rejoin.copy_rate_max.
    #[arg(long, value_name = "SIZE", value_parser = read_copy_rate, conflicts_with = "copy_command")]
    max_rate: Option<ByteCount>,
    /// Continues although the primary's configuration refers to a directory, program or file that this host lacks.
    #[arg(long)]
    pub(super) allow_missing: bool,
}

impl CopyArgs {
    /// Returns the delay in the format of a PostgreSQL setting.
    pub(super) fn delay_ms(&self) -> Option<String> {
        self.delay.map(|delay| format!("{}ms", delay.as_millis()))
    }

    /// Returns the options as command-line arguments for another process.
    pub(super) fn words(&self) -> Vec<String> {
        let (delay, rate) = (self.delay_ms(), self.max_rate.map(|rate| rate.to_string()));
        let options = [
            ("--from", &self.from),
            ("--copy-command", &self.copy_command),
            ("--delay", &delay),
            ("--max-rate", &rate),
        ];
        let given =
            options.iter().filter_map(|(option, value)| Some([(*option).to_owned(), (*value).clone()?]));
        given.flatten().chain(self.allow_missing.then(|| "--allow-missing".to_owned())).collect()
    }
}

/// Runs the command.
pub fn run(args: &CloneArgs) -> anyhow::Result<Exit> {
    let config = load_to_act(&args.target.config)?;
    let Some(postgres) = &config.postgres else {
        anyhow::bail!("{}: this member is a witness; it has no PostgreSQL", args.target.config.display());
    };
    if let Some((mut command, _)) = owner::this_program(&postgres.data_directory)? {
        // systemd creates this directory only when the daemon first starts.
        let state = config.placement.state();
        if config.log.directory.starts_with(&state) && !args.dry_run {
            files::make_dir(
                &state,
                0o700,
                Owner::of(&postgres.data_directory).or_else(|_| Owner::named(files::USER))?,
            )?;
        }
        command.arg("clone").arg("--config").arg(std::path::absolute(&args.target.config)?).current_dir("/");
        command.args(args.copy.words());
        let options = [
            (args.dry_run, "--dry-run"),
            (args.json, "--json"),
            (args.keep_configuration, "--keep-configuration"),
        ];
        command.args(options.iter().filter(|(set, _)| *set).map(|(_, option)| option));
        if args.keep_configuration || args.dry_run || !is_roots(&args.target.config) {
            return Err(command.exec()).context(AS_OWNER);
        }
        // Only root can write pgfo.toml, so that step follows the copy.
        let status = command.arg("--keep-sections").run_attached(Limit::Delegated).context(AS_OWNER)?;
        let exit = status.code().and_then(|code| code.try_into().ok()).map_or(Exit::Internal, Exit::of_code);
        if exit == Exit::Ok {
            merge_sections_as_root(args, &config);
        }
        return Ok(exit);
    }
    let (mut printer, mut outcome) = (ProgressPrinter::new(args.json, &config.node.name), Outcome::default());
    let ended = clone(args, &config, postgres, &mut printer, &mut outcome);
    let exit = printer.end(outcome, ended);
    if exit == Exit::Ok && !args.json && !args.dry_run {
        writeln!(pipe::stdout(), "the data was copied; PostgreSQL can now be started")?;
    }
    Ok(exit)
}

fn clone(
    args: &CloneArgs,
    config: &Config,
    postgres: &Postgres,
    printer: &mut ProgressPrinter,
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let sources = sources(config)?;
    let unreachable = |why| Refusal { exit: Exit::Unreachable, why };
    let primary = sources.primary().map_err(unreachable)?;
    let source = sources.copied(args.copy.from.as_deref()).map_err(unreachable)?;
    outcome.primary = Some(primary.name.clone());
    let mut job = local_postgres::job(config, postgres, &primary.name, true)?;
    job.source = (source.name != primary.name).then(|| source.connector.clone());
    job.copy_command.clone_from(&args.copy.copy_command);
    job.copy_rate_max = args.copy.max_rate.map(|rate| rate.0).or(job.copy_rate_max);
    let begun = rejoin::begun(&job, printer)?;
    let inspection = if begun { None } else { Some(inspect(&job)?) };
    if let Some(plan) = inspection.as_ref().map(|inspection| &inspection.plan) {
        if plan.method != Method::BaseBackup || job.data_dir.join("PG_VERSION").exists() {
            let why = format!(
                "{} already contains data: move it away, or run `pgfo rejoin`",
                job.data_dir.display()
            );
            return Err(Refusal::refused(why));
        }
        printer.report(&News::Plan(plan.clone()));
    }
    let lock = (!args.dry_run).then(|| Lock::take(&job.state_dir)).transpose()?;
    if !args.keep_configuration {
        let (member, snapshot) =
            (member(args, config), configuration::read(config, &primary.name, &primary.connector)?);
        let mut note = |note| printer.report(&News::Note(note));
        member.configure(postgres, &snapshot, &mut note)?;
        if !args.keep_sections
            && let Err(why) = member.merge_sections(&args.target.config, &snapshot, &mut note)
        {
            note(sections_not_copied(&why));
        }
    }
    let Some(lock) = lock else { return Ok(()) };
    let slot = slot_name("pgfo", &job.member);
    let delay = args.copy.delay_ms();
    let settings =
        [("primary_slot_name", Some(slot.as_str())), ("recovery_min_apply_delay", delay.as_deref())];
    set_settings(&job.data_dir, &settings)?;
    // The standby needs the WAL that is written during the copy when it starts.
    let held = hold_wal(&job);
    if let Err(why) = &held {
        printer.report(&News::Note(format!(
            "could not create a replication slot to retain WAL during the copy: {why}"
        )));
    }
    let from = if args.copy.copy_command.is_some() {
        "with the copy command"
    } else {
        &format!("from {}", source.name)
    };
    printer.report(&News::Note(format!("copying {from}")));
    let done = copy(&job, inspection.as_ref(), &lock, &mut |news| printer.report(&news));
    if let Some(lapse) = held.as_ref().ok().and_then(WalHeld::lapse) {
        printer.report(&News::Note(lapse));
    }
    super::rejoin::record_result(outcome, &done?);
    Ok(())
}

const fn member<'a>(args: &CloneArgs, config: &'a Config) -> configuration::Member<'a> {
    let (dry_run, allow_missing) = (args.dry_run, args.copy.allow_missing);
    configuration::Member { config, dry_run, allow_missing }
}

fn is_roots(file: &Path) -> bool {
    Owner::of(file).is_ok_and(|owner| owner.uid == 0)
}

fn merge_sections_as_root(args: &CloneArgs, config: &Config) {
    let mut note = |note| pgfo_system::eprint_line!("- {note}");
    let merged = sources(config).and_then(|sources| {
        let primary = sources.primary().map_err(anyhow::Error::msg)?;
        let snapshot = configuration::read(config, &primary.name, &primary.connector)
            .map_err(|why| anyhow::anyhow!(why.why))?;
        member(args, config).merge_sections(&args.target.config, &snapshot, &mut note)
    });
    if let Err(why) = merged {
        note(sections_not_copied(&why));
    }
}

fn sections_not_copied(why: &anyhow::Error) -> String {
    format!("pgfo's own sections were not copied ({why:#}): compare them with `pgfo config diff`")
}

/// Queries the PostgreSQL instances of the other members.
fn sources(config: &Config) -> anyhow::Result<Sources> {
    let members = config.membership.members().iter().filter(|member| !member.removed);
    let with_postgres =
        members.filter_map(|m| Some((m.name.clone(), m.conninfo.as_ref().map(Conninfo::expose)?.to_owned())));
    sources::inspect(&with_postgres.collect::<Vec<_>>(), &config.node.name)
}
