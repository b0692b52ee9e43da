//! The `pgfo` command: parses the command line and dispatches to one module per subcommand.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use pgfo::cli;
use pgfo::exit::Exit;
use pgfo::journal::{self, Priority};
use pgfo::lab::{commands, what_if};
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
    Init(cli::init::InitArgs),
    /// Adds a member and prints the invitation file that its host needs for `pgfo join`.
    Invite(cli::invite::InviteArgs),
    /// Joins this host to a cluster with an invitation file: copies the data, then starts PostgreSQL and pgfo.
    Join(cli::join::JoinArgs),
    /// Runs the pgfo daemon of a member, either next to PostgreSQL or as a witness.
    Daemon(cli::daemon::DaemonArgs),
    /// Shows the state of the cluster. Exits with 0 if healthy, 1 if degraded, 2 without a primary, 7 if the daemon is
    /// unreachable.
    Status(cli::status::StatusArgs),
    /// Checks whether the cluster could fail over, as a plugin for Nagios and similar monitors. Any user can run it.
    Check(cli::check::CheckArgs),
    /// Prints this member's recent events, such as promotions, fences and the results of hooks.
    Events(cli::events::EventsArgs),
    /// Tries a hook, repeats its failed run, or dismisses the failure.
    Hook(cli::hook::HookArgs),
    /// Prints event logs as text and verifies every recorded decision by computing it again.
    Replay(cli::replay::ReplayArgs),
    /// Lists, shows and exports incidents: the event log records of failovers and of failed failover attempts.
    Incident(cli::incident::IncidentArgs),
    /// Explains a failover, or why none happened: what each member observed, how it voted, and why.
    Explain(cli::explain::ExplainArgs),
    /// Makes the named member the primary for a new term and waits for the promotion.
    ///
    /// The first primary of a cluster can be adopted only while all members are reachable and none has a record of an earlier
    /// primary, because a lost event log looks like a new one. If a member has such a record, bring that member back instead.
    Adopt(cli::adopt::AdoptArgs),
    /// Switches the primary role to a standby and waits for the promotion.
    Switchover(cli::switchover::SwitchoverArgs),
    /// Pauses automatic failover for maintenance. PostgreSQL may be restarted, and no standby takes over even if the primary
    /// fails.
    ///
    /// If the primary is down when the pause ends, a standby takes over. The pause does not end while the primary's daemon is
    /// unreachable.
    Pause(cli::pause::PauseArgs),
    /// Resumes automatic failover and waits until there is a primary. Start PostgreSQL first: if the primary is down, a standby
    /// takes over.
    Resume(cli::pause::ResumeArgs),
    /// Restarts PostgreSQL on one member or on all members, to apply settings that require a restart.
    Restart(cli::restart::RestartArgs),
    /// Compares and changes PostgreSQL's configuration on all members.
    Config(cli::config::ConfigArgs),
    /// Reloads this member's pgfo.toml and certificates, and fails if the daemon refuses them.
    Reload(cli::reload::ReloadArgs),
    /// Shows the replication mode, or switches the running cluster to quorum commit and back.
    Replication(cli::overrides::replication::ReplicationArgs),
    /// Shows the timing preset, or changes it on all members while the cluster runs.
    Timing(cli::overrides::timing::TimingArgs),
    /// Lists, adds, removes and changes members while the cluster runs.
    Member(cli::member::MemberArgs),
    /// Replaces the role's password, a certificate or the certificate authority while the cluster runs.
    Rotate(cli::rotate::RotateArgs),
    /// Checks whether PostgreSQL may start as a primary, and otherwise makes it start read-only. Run it before each start.
    Guard(cli::guard::GuardArgs),
    /// Runs the HTTP server for health checks, metrics and the live page.
    Http(cli::http::HttpArgs),
    /// Holds the virtual address while this member is the primary.
    Vip(cli::vip::VipArgs),
    /// Starts, stops or reloads this member's PostgreSQL.
    Postgres(cli::postgres::PostgresArgs),
    /// Rejoins a former primary as a standby: saves its diverged WAL, runs `pg_rewind` and starts replication.
    Rejoin(cli::rejoin::RejoinArgs),
    /// Acknowledges the lost commits that `pgfo status` reports, which clears the report on all members.
    Acknowledge(cli::acknowledge::AcknowledgeArgs),
    /// Copies the cluster's data into this member's empty data directory. `pgfo join` includes this step.
    Clone(cli::clone::CloneArgs),
    /// Simulates failures in a cluster that runs pgfo's real failover logic.
    Simulate(commands::simulate::SimulateArgs),
    /// Compares timing settings in a simulated cluster, by false failovers and by recovery time.
    Sweep(commands::sweep::SweepArgs),
    /// Converts a repmgr.conf or a Patroni configuration file to a pgfo configuration and reports the differences.
    Import(cli::import::ImportArgs),
    /// Creates and shows the cluster's TLS certificates.
    Cert(cli::cert::CertArgs),
    /// Prints a configuration for HAProxy that routes clients to the primary and to the standbys.
    Haproxy(cli::haproxy::HaproxyArgs),
    /// Demonstrates failovers on temporary clusters on this machine.
    Demo(commands::demo::DemoArgs),
    /// Measures failover time, the cost of an idle cluster and event log performance on this machine.
    Bench(commands::bench::BenchArgs),
    /// Writes man pages and shell completions for packaging.
    #[command(hide = true)]
    Generate(cli::generate::GenerateArgs),
}

fn main() -> ExitCode {
    journal::report_panics();
    let matches = match cli::help::grouped(Cli::command()).try_get_matches() {
        Ok(matches) => matches,
        Err(error) => return cli::check::usage_error(&error).unwrap_or_else(|| error.exit()).into(),
    };
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let serves = match &cli.command {
        Command::Daemon(args) => !args.check,
        Command::Guard(args) => args.serves(),
        _ => false,
    };
    match if serves { cli::first_process::run_as_first_process() } else { Ok(None) } {
        Ok(None) => {}
        Ok(Some(code)) => return code.into(),
        Err(error) => {
            journal::report(Priority::Error, format_args!("pgfo: {error:#}"));
            return Exit::of(&error).into();
        }
    }
    let done = match &cli.command {
        Command::Init(args) => cli::init::run(args),
        Command::Invite(args) => cli::invite::run(args),
        Command::Join(args) => cli::join::run(args),
        Command::Daemon(args) => cli::daemon::run(
            args,
            &cli::daemon::Service { check: pgfo::daemon::check, run: pgfo::daemon::run },
        ),
        Command::Status(args) => cli::status::run(args),
        Command::Check(args) => Ok(cli::check::run(args)),
        Command::Replay(args) => args.with_default_log().and_then(|args| {
            if args.what_if.is_asked() { what_if::run(&args) } else { cli::replay::run(&args) }
        }),
        Command::Events(args) => cli::events::run(args),
        Command::Hook(args) => cli::hook::run(args),
        Command::Incident(args) => cli::incident::run(args),
        Command::Explain(args) => cli::explain::run(args),
        Command::Adopt(args) => cli::adopt::run(args),
        Command::Switchover(args) => cli::switchover::run(args),
        Command::Pause(args) => cli::pause::pause(args),
        Command::Restart(args) => cli::restart::run(args),
        Command::Resume(args) => cli::pause::resume(args),
        Command::Config(args) => cli::config::run(args),
        Command::Reload(args) => cli::reload::run(args),
        Command::Replication(args) => cli::overrides::replication::run(args),
        Command::Timing(args) => cli::overrides::timing::run(args),
        Command::Member(args) => cli::member::run(args),
        Command::Rotate(args) => cli::rotate::run(args),
        Command::Guard(args) => cli::guard::run(args),
        Command::Http(args) => cli::http::run(args),
        Command::Vip(args) => cli::vip::run(args),
        Command::Postgres(args) => cli::postgres::run(args),
        Command::Rejoin(args) => cli::rejoin::run(args),
        Command::Acknowledge(args) => cli::acknowledge::run(args),
        Command::Clone(args) => cli::clone::run(args),
        Command::Simulate(args) => commands::simulate::run(args),
        Command::Sweep(args) => commands::sweep::run(args),
        Command::Import(args) => cli::import::run(args),
        Command::Cert(args) => cli::cert::run(args).map(|()| Exit::Ok),
        Command::Haproxy(args) => cli::haproxy::run(args),
        Command::Demo(args) => commands::demo::run(args),
        Command::Bench(args) => commands::bench::run(args),
        Command::Generate(args) => cli::generate::run(args, Cli::command()),
    };
    match done {
        Ok(exit) => exit.into(),
        Err(error) => {
            journal::report(Priority::Error, format_args!("pgfo: {error:#}"));
            Exit::of(&error).into()
        }
    }
}
