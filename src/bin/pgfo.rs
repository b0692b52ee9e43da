//! The `pgfo` command: parses the command line and dispatches to one module per subcommand.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use pgfo_host::exit::Exit;
use pgfo_lab::{commands, what_if};
use pgfo_system::journal::{self, Priority};
use std::process::ExitCode;

/// Automatic failover for PostgreSQL streaming replication, with an event log that records the reason for every decision.
#[derive(Parser, Debug)]
#[command(name = "pgfo", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Creates a new cluster with this host's running PostgreSQL as its first member. Lists the changes before it makes them.
    ///
    /// The command must run as root. Without --from, it refuses to continue if another failover manager controls PostgreSQL, or if
    /// no systemd unit runs it. That unit must be able to run `pgfo guard`.
    /// It refuses a virtual address that another host answers for, or that is outside this host's subnets. The
    /// default port of --address is the first from 7654 on that no other cluster of this host has. If the command is interrupted, run it again.
    Init(Box<pgfo_cli::init::InitArgs>),
    /// Adds a member and prints the invitation file that its host needs for `pgfo join`.
    ///
    /// The command must run as root. The member has no vote until it has joined, and the default port of --address is 7654, or this member's on a host's further cluster. The
    /// file can be pasted into a terminal. If the member has already joined at that address, the command changes nothing and
    /// prints a file without a key, with which `pgfo join` can be repeated on that host.
    Invite(pgfo_cli::invite::InviteArgs),
    /// Joins this host to a cluster with an invitation file. It copies the data unless the host runs a standby, and starts pgfo.
    ///
    /// The command must run as root. It also copies the primary's configuration, checks PostgreSQL's systemd unit as `pgfo
    /// init` does, and gives the member its vote. It refuses an HTTP server whose port is in use, or whose files this host
    /// lacks. --copy-command runs as the user `postgres`, and cannot be combined with --from. A delayed standby is never
    /// promoted.
    Join(pgfo_cli::join::JoinArgs),
    /// Runs a whole member in the foreground, without root or systemd, as in a container.
    ///
    /// The command creates the cluster or joins it, and then runs PostgreSQL and the daemon. On SIGTERM or SIGINT, a primary
    /// switches over before it stops. The first member initializes its database with the variables and scripts of the official
    /// PostgreSQL image.
    Supervise(Box<pgfo_cli::supervise::SuperviseArgs>),
    /// Runs the pgfo daemon of a member, either next to PostgreSQL or as a witness.
    Daemon(pgfo_cli::daemon::DaemonArgs),
    /// Shows the state of the cluster. Exits with 0 if healthy, 1 if degraded, 2 without a primary, 7 if the daemon is
    /// unreachable.
    Status(pgfo_cli::status::StatusArgs),
    /// Checks whether the cluster could fail over, as a plugin for Nagios and similar monitors. Any user can run it.
    Check(pgfo_cli::check::CheckArgs),
    /// Prints this member's recent events, such as promotions, fences and the results of hooks.
    ///
    /// The oldest event comes first. If the daemon is stopped, the command reads the event log itself. It prints at most 10000
    /// past events. --follow leaves no gap and prints no duplicate, and at most 4 clients can follow at once.
    Events(pgfo_cli::events::EventsArgs),
    /// Tries a hook, repeats its failed run, or dismisses the failure.
    Hook(pgfo_cli::hook::HookArgs),
    /// Prints event logs as text and verifies every recorded decision by computing it again.
    Replay(pgfo_cli::replay::ReplayArgs),
    /// Lists, shows and exports incidents: the event log records of failovers and of failed failover attempts.
    Incident(pgfo_cli::incident::IncidentArgs),
    /// Explains a failover, or why none happened: what each member observed, how it voted, and why.
    Explain(pgfo_cli::explain::ExplainArgs),
    /// Makes the named member the primary for a new term and waits for the promotion.
    ///
    /// The first primary of a cluster can be adopted only while all members are reachable and none has a record of an earlier
    /// primary, because a lost event log looks like a new one. If a member has such a record, bring that member back instead.
    ///
    /// --others-are-gone and --replace-history end a pause, are recorded in the member's event log, and need --yes if there is
    /// no terminal. In quorum mode they usually need --accept-data-loss too, which asks for no confirmation by itself.
    /// --replace-history needs a quorum, unless you add --others-are-gone. After --others-are-gone, term numbers continue at
    /// the next million.
    Adopt(pgfo_cli::adopt::AdoptArgs),
    /// Switches the primary role to a standby and waits for the promotion.
    ///
    /// The command first runs its checks, prints those that need attention, and stops if one of them blocks the switchover. With quorum commit, it also
    /// waits until the new primary acknowledges commits.
    Switchover(pgfo_cli::switchover::SwitchoverArgs),
    /// Declares a member or this host away for a while, so that it can be rebooted without delaying commits or paging an operator.
    Maintenance(pgfo_cli::maintenance::MaintenanceArgs),
    /// Lists the scheduled jobs, schedules a switchover or a restart, or cancels one.
    ///
    /// A quorum stores each job, and the primary's daemon runs it with all checks when it is due. A job that is refused, or cannot begin
    /// within five minutes, is a fault in `pgfo status`.
    Schedule(pgfo_cli::schedule::ScheduleArgs),
    /// Pauses automatic failover for maintenance. PostgreSQL may be restarted, and no standby takes over even if the primary
    /// fails.
    ///
    /// If the primary is down when the pause ends, a standby takes over. The pause does not end while the primary's daemon is
    /// unreachable.
    Pause(pgfo_cli::pause::PauseArgs),
    /// Resumes automatic failover and waits until there is a primary. Start PostgreSQL first: if the primary is down, a standby
    /// takes over.
    Resume(pgfo_cli::pause::ResumeArgs),
    /// Restarts PostgreSQL on one member or on all members, to apply settings that require a restart.
    Restart(pgfo_cli::restart::RestartArgs),
    /// Upgrades all members to another major version of PostgreSQL, with hard links.
    ///
    /// Run the command as root on a data member. It checks every member while clients work, and asks before it stops them. If a step
    /// fails before the new version has started, the cluster returns to the old version. After an interruption, run the command
    /// again.
    Upgrade(Box<pgfo_cli::upgrade::UpgradeArgs>),
    /// Restores the cluster, or a copy of another one, from a backup. No client is served until `pgfo release`.
    ///
    /// Run the command on a data member. It stops PostgreSQL on all members, and restores the backup next to this member's data, where
    /// you can check it. Repeat it with another target, or without options to continue after an interruption.
    Restore(Box<pgfo_cli::restore::RestoreArgs>),
    /// Replaces the cluster's data with that of an outside primary, and follows it read-only until `pgfo release`.
    ///
    /// Without arguments, the command shows the lag, and includes the members that have been away.
    Follow(Box<pgfo_cli::restore::FollowArgs>),
    /// Makes this member the primary after `pgfo restore` or `pgfo follow`, and the others its standbys.
    Release(pgfo_cli::restore::ReleaseArgs),
    /// Compares and changes PostgreSQL's configuration on all members.
    Config(pgfo_cli::config::ConfigArgs),
    /// Reloads this member's pgfo.toml and certificates, and fails if the daemon refuses them.
    Reload(pgfo_cli::reload::ReloadArgs),
    /// Shows the replication mode, or switches the running cluster to quorum commit and back.
    ///
    /// Switching quorum commit on requires every voter. Any other change needs only the primary and enough voters to keep its
    /// lease. `reset` requires that the members' files agree. A missing standby does not cause exit code 1 if quorum commit was
    /// already on.
    Replication(pgfo_cli::overrides::replication::ReplicationArgs),
    /// Shows the timing preset, or changes it on all members while the cluster runs.
    ///
    /// Every active data member and a majority of the voters must be reachable. `reset` requires that the members' files agree.
    Timing(pgfo_cli::overrides::timing::TimingArgs),
    /// Sets the virtual address, the HTTP server, hooks, poolers and other keys of pgfo.toml for the whole cluster.
    ///
    /// The keys are those of the sections vip, http, hooks, failover, rejoin, verify and access, `config.may_differ`, and `pooler` with a
    /// list of addresses. They take precedence over the files. Every active data member and a majority of the voters must be reachable.
    /// A key that names a command needs `config.accept_changes` on every data member.
    Set(pgfo_cli::overrides::set::SetArgs),
    /// Reduces the privileges of a cluster that an earlier release has set up, while it runs.
    ///
    /// All members must be reachable. The command restricts pgfo's rules in pg_hba.conf, gives each witness a role of its own, changes
    /// the password, and withdraws the privileges that the members' role does not need.
    Harden(pgfo_cli::harden::HardenArgs),
    /// Takes pgfo off all members. The primary stays the same, and its standbys keep streaming.
    ///
    /// The command must run as root on a data member, and all members must be reachable. It ends quorum commit, and drops pgfo's
    /// replication slots.
    Leave(pgfo_cli::leave::LeaveArgs),
    /// Lists, adds, removes and changes members while the cluster runs.
    Member(pgfo_cli::member::MemberArgs),
    /// Lists the locations, and moves the cluster to a second site and back.
    Location(pgfo_cli::location::LocationArgs),
    /// Replaces the role's password, a certificate or the certificate authority while the cluster runs.
    Rotate(pgfo_cli::rotate::RotateArgs),
    /// Checks whether PostgreSQL may start as a primary, and otherwise makes it start read-only. Run it before each start.
    Guard(pgfo_cli::guard::GuardArgs),
    /// Runs the HTTP server for health checks, metrics and the live page.
    ///
    /// systemd or the daemon starts the server. On SIGHUP, it reads its configuration and its files again, and executes the
    /// installed program if that has changed.
    Http(pgfo_cli::http::HttpArgs),
    /// Holds the virtual address while this member is the primary.
    ///
    /// When the process is stopped, the address stays until its lifetime ends, so that a restart interrupts no client.
    Vip(pgfo_cli::vip::VipArgs),
    /// Starts, stops or reloads this member's PostgreSQL.
    Postgres(pgfo_cli::postgres::PostgresArgs),
    /// Rejoins a former primary as a standby: saves its diverged WAL, runs `pg_rewind` and starts replication.
    ///
    /// The command also repairs a standby that cannot follow the primary. It refuses the primary, a member from which other
    /// members stream, and a data directory that another process is using. Without --rebuild, it also refuses data of another
    /// cluster, and leaves a streaming standby unchanged. `rejoin.loss_max` does not limit a rejoin that you request.
    Rejoin(pgfo_cli::rejoin::RejoinArgs),
    /// Compares every page of the standbys with the primary's, while clients keep writing.
    ///
    /// The command names the database, relation and block of each difference, and changes no data. The daemons also make this
    /// comparison in the background. Interrupting the command ends its comparison.
    Verify(pgfo_cli::verify::VerifyArgs),
    /// Acknowledges the lost commits that `pgfo status` reports, which clears the report on all members.
    ///
    /// An unreachable member stops reporting them when it reconnects. The command changes neither the database nor a copy that
    /// a rejoin has kept.
    Acknowledge(pgfo_cli::acknowledge::AcknowledgeArgs),
    /// Copies the cluster's data into this member's empty data directory. `pgfo join` includes this step.
    ///
    /// The command also copies the primary's configuration. You need it only to set up a member by hand.
    Clone(pgfo_cli::clone::CloneArgs),
    /// Simulates failures in a cluster that runs pgfo's real failover logic.
    Simulate(commands::simulate::SimulateArgs),
    /// Compares timing settings in a simulated cluster, by false failovers and by recovery time.
    Sweep(commands::sweep::SweepArgs),
    /// Converts a repmgr.conf or a Patroni configuration file to a pgfo configuration and reports the differences.
    ///
    /// The settings that have no equivalent or behave differently are reported on standard error. The notes that affect safety
    /// come first, and begin with `warning:`. Passwords are never copied. To migrate a running cluster, use `pgfo init --from`.
    Import(pgfo_cli::import::ImportArgs),
    /// Creates and shows the cluster's TLS certificates.
    ///
    /// `pgfo init` and `pgfo invite` create certificates for you. You need this command to set up a cluster by hand, and to
    /// replace an expired certificate.
    Cert(pgfo_cli::cert::CertArgs),
    /// Prints a configuration for HAProxy that routes clients to the primary and to the standbys.
    ///
    /// The command asks the daemon of each data member for its HTTP server, so use --http-url for a member that is down. With
    /// --ca-file, HAProxy compares a host name with the certificate, but not an IP address.
    Haproxy(pgfo_cli::haproxy::HaproxyArgs),
    /// Prepares PgBouncer's configuration files, so that pgfo can point it at each data member.
    ///
    /// The command moves the settings to common.ini, writes one file with the databases for each data member, and adds pgfo's
    /// login. Run it again after you add or move a member.
    Pgbouncer(pgfo_cli::pgbouncer::PgbouncerArgs),
    /// Demonstrates failovers on temporary clusters on this machine.
    ///
    /// Five clusters run one after the other. For each, the command reports which members detected the failure, how they voted,
    /// which standby took over, how long clients could not write, and what was lost. The first four primaries are killed. The
    /// last cluster uses quorum commit, and its primary is isolated while clients keep writing to it, so it must lose nothing.
    /// As root, the demo cuts the links between network namespaces. Otherwise it freezes the primary's daemon and WAL senders.
    /// With --web, it serves the incident reports at the end, until you close the page.
    Demo(commands::demo::DemoArgs),
    /// Measures failover time, the cost of an idle cluster and event log performance on this machine.
    ///
    /// The benchmarks use temporary clusters, and `all` takes about half an hour. --timing and --replication do not apply to
    /// `rejoin`, `log`, `simulate` and `all`. --through needs the programs that it names. Without root, `durability` cuts no
    /// link, and its disks lose nothing in a power cut.
    Bench(commands::bench::BenchArgs),
    /// Writes man pages and shell completions for packaging.
    #[command(hide = true)]
    Generate(pgfo_cli::generate::GenerateArgs),
}

fn command() -> clap::Command {
    pgfo_cli::select::with_options(Cli::command())
}

fn main() -> ExitCode {
    journal::report_panics();
    let matches = match pgfo_cli::select::matches(pgfo_cli::help::grouped(command())) {
        Ok(matches) => matches,
        Err(error) => return pgfo_cli::check::usage_error(&error).unwrap_or_else(|| error.exit()).into(),
    };
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if let Err(refusal) = pgfo_cli::select::apply(&matches) {
        return refusal.report().into();
    }
    let serves = match &cli.command {
        Command::Daemon(args) => !args.check,
        Command::Guard(args) => args.serves(),
        Command::Supervise(_) => true,
        _ => false,
    };
    match if serves { pgfo_cli::first_process::run_as_first_process() } else { Ok(None) } {
        Ok(None) => {}
        Ok(Some(code)) => return code.into(),
        Err(error) => {
            journal::report(Priority::Error, format_args!("pgfo: {error:#}"));
            return Exit::of(&error).into();
        }
    }
    let done = match &cli.command {
        Command::Init(args) => pgfo_cli::init::run(args),
        Command::Invite(args) => pgfo_cli::invite::run(args),
        Command::Join(args) => pgfo_cli::join::run(args),
        Command::Daemon(args) => pgfo_cli::daemon::run(
            args,
            &pgfo_cli::daemon::Service { check: pgfo_daemon::check, run: pgfo_daemon::run },
        ),
        Command::Supervise(args) => Ok(pgfo_cli::supervise::run(args)),
        Command::Status(args) => pgfo_cli::status::run(args),
        Command::Check(args) => Ok(pgfo_cli::check::run(args)),
        Command::Replay(args) => args.with_default_log().and_then(|args| {
            if args.what_if.is_asked() { what_if::run(&args) } else { pgfo_cli::replay::run(&args) }
        }),
        Command::Events(args) => pgfo_cli::events::run(args),
        Command::Hook(args) => pgfo_cli::hook::run(args),
        Command::Incident(args) => pgfo_cli::incident::run(args),
        Command::Explain(args) => pgfo_cli::explain::run(args),
        Command::Adopt(args) => pgfo_cli::adopt::run(args),
        Command::Switchover(args) => pgfo_cli::switchover::run(args),
        Command::Maintenance(args) => pgfo_cli::maintenance::run(args),
        Command::Schedule(args) => pgfo_cli::schedule::run(args),
        Command::Pause(args) => pgfo_cli::pause::pause(args),
        Command::Restart(args) => pgfo_cli::restart::run(args),
        Command::Restore(args) => pgfo_cli::restore::restore(args, pgfo_actors::halt_if_requested),
        Command::Follow(args) => pgfo_cli::restore::follow(args),
        Command::Release(args) => pgfo_cli::restore::release(args),
        Command::Upgrade(args) => pgfo_cli::upgrade::run(args),
        Command::Resume(args) => pgfo_cli::pause::resume(args),
        Command::Config(args) => pgfo_cli::config::run(args),
        Command::Reload(args) => pgfo_cli::reload::run(args),
        Command::Replication(args) => pgfo_cli::overrides::replication::run(args),
        Command::Timing(args) => pgfo_cli::overrides::timing::run(args),
        Command::Set(args) => pgfo_cli::overrides::set::run(args),
        Command::Harden(args) => pgfo_cli::harden::run(args),
        Command::Leave(args) => pgfo_cli::leave::run(args),
        Command::Member(args) => pgfo_cli::member::run(args),
        Command::Location(args) => pgfo_cli::location::run(args),
        Command::Rotate(args) => pgfo_cli::rotate::run(args),
        Command::Guard(args) => pgfo_cli::guard::run(args),
        Command::Http(args) => pgfo_cli::http::run(args),
        Command::Vip(args) => pgfo_cli::vip::run(args),
        Command::Postgres(args) => pgfo_cli::postgres::run(args),
        Command::Rejoin(args) => pgfo_cli::rejoin::run(args, pgfo_actors::halt_if_requested),
        Command::Verify(args) => pgfo_cli::verify::run(args),
        Command::Acknowledge(args) => pgfo_cli::acknowledge::run(args),
        Command::Clone(args) => pgfo_cli::clone::run(args),
        Command::Simulate(args) => commands::simulate::run(args),
        Command::Sweep(args) => commands::sweep::run(args),
        Command::Import(args) => pgfo_cli::import::run(args),
        Command::Cert(args) => pgfo_cli::cert::run(args).map(|()| Exit::Ok),
        Command::Haproxy(args) => pgfo_cli::haproxy::run(args),
        Command::Pgbouncer(args) => pgfo_cli::pgbouncer::run(args),
        Command::Demo(args) => commands::demo::run(args),
        Command::Bench(args) => commands::bench::run(args),
        Command::Generate(args) => pgfo_cli::generate::run(args, command()),
    };
    match done {
        Ok(exit) => exit.into(),
        Err(error) => {
            journal::report(Priority::Error, format_args!("pgfo: {error:#}"));
            Exit::of(&error).into()
        }
    }
}
