//! The `pgfo` command: parses, and hands over to one file per subcommand.

use clap::{CommandFactory, Parser, Subcommand};
use pgfo::cli;
use pgfo::cli::exit::Exit;
use pgfo::lab::{commands, what_if};
use std::process::ExitCode;

/// Automatic failover for PostgreSQL streaming replication, with an event log that proves why.
#[derive(Parser, Debug)]
#[command(name = "pgfo", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Makes the host of a running PostgreSQL the first member of a new cluster, after saying what it changes.
    Init(cli::init::InitArgs),
    /// Adds a member, and writes the file by which its host joins.
    Invite(cli::invite::InviteArgs),
    /// Makes this host the member that an invitation names: copies the data, and starts PostgreSQL and pgfo.
    Join(cli::join::JoinArgs),
    /// Runs a member of a cluster, beside its PostgreSQL or as a witness.
    Daemon(cli::daemon::DaemonArgs),
    /// Shows the members: exit 0 healthy, 1 degraded, 2 no primary, 7 the daemon can't be asked.
    Status(cli::status::StatusArgs),
    /// Re-derives every decision from event logs, and tells their story.
    Replay(cli::replay::ReplayArgs),
    /// Lists, shows and cuts out incidents: failovers, and attempts that came to nothing.
    Incident(cli::incident::IncidentArgs),
    /// One page about a failover, or about one that did not happen: who saw what, who voted how, and why.
    Explain(cli::explain::ExplainArgs),
    /// Makes a member the primary of the next term, and waits until it is.
    ///
    /// The first primary is named only while every member is heard and none remembers one: a log that was lost looks
    /// like a new one. Bring back whoever remembers instead.
    Adopt(cli::adopt::AdoptArgs),
    /// Has the primary give over to a standby, and waits until that one leads.
    Switchover(cli::switchover::SwitchoverArgs),
    /// Pauses the cluster for planned work: PostgreSQL may be restarted, and nobody takes over, even if the primary is lost.
    ///
    /// A PostgreSQL that is down when the pause ends is replaced. The pause goes on for as long as the primary's daemon is not
    /// heard.
    Pause(cli::pause::PauseArgs),
    /// Ends a pause, and waits until a primary leads: another one, if the old one is down. Start PostgreSQL first.
    Resume(cli::pause::ResumeArgs),
    /// Starts PostgreSQL anew, on one member or on all, for settings that take effect only so.
    Restart(cli::restart::RestartArgs),
    /// Shows the members, and changes them while the cluster runs.
    Member(cli::member::MemberArgs),
    /// Decides, before PostgreSQL starts, whether it may start as a primary.
    Guard(cli::guard::GuardArgs),
    /// Starts, stops or reloads the PostgreSQL beside the daemon.
    Postgres(cli::postgres::PostgresArgs),
    /// Makes an old primary whole again after a failover: saves what only it has, rewinds it, and has it stream.
    Rejoin(cli::rejoin::RejoinArgs),
    /// Acknowledges the lost commits that `pgfo status` shows, on all members.
    Acknowledge(cli::acknowledge::AcknowledgeArgs),
    /// Copies the cluster's data into the empty data directory beside this member; `pgfo join` does that, too.
    Clone(cli::clone::CloneArgs),
    /// Rehearses failures: a simulated cluster over the very code that decides.
    Simulate(commands::simulate::SimulateArgs),
    /// Tries timings in a simulated cluster: false failovers against the time to recover.
    Sweep(commands::sweep::SweepArgs),
    /// Makes a configuration of this host's repmgr.conf, or of Patroni's file, and tells what differs.
    Import(cli::import::ImportArgs),
    /// Makes and shows the cluster's certificates.
    Cert(cli::cert::CertArgs),
    /// Kills throw-away clusters on this machine, and shows what happens.
    Demo(commands::demo::DemoArgs),
    /// Measures failovers, an idle cluster and the log on this machine.
    Bench(commands::bench::BenchArgs),
    /// Writes man pages and completions, for packages.
    #[command(hide = true)]
    Generate(cli::generate::GenerateArgs),
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let serves = match &cli.command {
        Command::Daemon(args) => !args.check,
        Command::Guard(args) => args.serves(),
        _ => false,
    };
    match if serves { cli::first_process::run_as_first_process() } else { Ok(None) } {
        Ok(None) => {}
        Ok(Some(code)) => return code.into(),
        Err(error) => {
            anstream::eprintln!("pgfo: {error:#}");
            return Exit::of(&error).into();
        }
    }
    let done = match &cli.command {
        Command::Init(args) => cli::init::run(args),
        Command::Invite(args) => cli::invite::run(args),
        Command::Join(args) => cli::join::run(args),
        Command::Daemon(args) => cli::daemon::run(args),
        Command::Status(args) => cli::status::run(args),
        Command::Replay(args) if args.what_if.is_asked() => what_if::run(args),
        Command::Replay(args) => cli::replay::run(args),
        Command::Incident(args) => cli::incident::run(args),
        Command::Explain(args) => cli::explain::run(args),
        Command::Adopt(args) => cli::adopt::run(args),
        Command::Switchover(args) => cli::switchover::run(args),
        Command::Pause(args) => cli::pause::pause(args),
        Command::Restart(args) => cli::restart::run(args),
        Command::Resume(args) => cli::pause::resume(args),
        Command::Member(args) => cli::member::run(args),
        Command::Guard(args) => cli::guard::run(args),
        Command::Postgres(args) => cli::postgres::run(args),
        Command::Rejoin(args) => cli::rejoin::run(args),
        Command::Acknowledge(args) => cli::acknowledge::run(args),
        Command::Clone(args) => cli::clone::run(args),
        Command::Simulate(args) => commands::simulate::run(args),
        Command::Sweep(args) => commands::sweep::run(args),
        Command::Import(args) => cli::import::run(args),
        Command::Cert(args) => cli::cert::run(args).map(|()| Exit::Ok),
        Command::Demo(args) => commands::demo::run(args),
        Command::Bench(args) => commands::bench::run(args),
        Command::Generate(args) => cli::generate::run(args, Cli::command()),
    };
    match done {
        Ok(exit) => exit.into(),
        Err(error) => {
            anstream::eprintln!("pgfo: {error:#}");
            Exit::of(&error).into()
        }
    }
}
