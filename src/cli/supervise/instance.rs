//! Runs PostgreSQL before it belongs to a cluster, when no client may connect.

use super::server::Server;
use super::supervisor::{LOG_PIPE, Supervisor};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_postgres::shell_quote;
use pgfo_set_up::files;
use std::process::Command;

/// A recovery takes as long as its WAL needs, and `pg_ctl` has no wait without a limit. It does notice a server that exits.
const WAIT_MAX_S: &str = "31536000";

/// Runs a step of the start that only the operator can correct.
pub(super) fn require(supervisor: &Supervisor, command: &mut Command, failure: &str) -> Result<(), Refusal> {
    if supervisor.processes.step(command)?.success() {
        return Ok(());
    }
    Err(Refusal { exit: Exit::Internal, why: format!("{failure}: correct the cause above, and start again") })
}

fn pg_ctl(supervisor: &Supervisor, server: &Server, action: &str) -> Command {
    let mut command = supervisor.home.command(&server.bin_dir.join("pg_ctl"));
    command.args([action, "-s", "-w", "-t", WAIT_MAX_S, "-D"]).arg(&server.data_dir);
    command
}

/// Starts PostgreSQL with only its socket, whose directory no other user can enter.
pub(super) fn start(
    supervisor: &Supervisor,
    server: &Server,
    settings: &[(&str, &str)],
) -> Result<(), Refusal> {
    let run = &supervisor.run_directory;
    let rules = run.join("setup.hba");
    files::write(&rules, "local all all trust\n", 0o600, supervisor.home.user()?)?;
    let (rules, sockets) = (rules.to_string_lossy(), run.to_string_lossy());
    let private = [
        ("listen_addresses", ""),
        ("unix_socket_directories", &*sockets),
        ("synchronous_standby_names", ""),
        ("hba_file", &*rules),
    ];
    let options =
        private.iter().chain(settings).map(|(name, value)| format!(" -c {name}={}", shell_quote(value)));
    let mut start = pg_ctl(supervisor, server, "start");
    start.arg("-l").arg(run.join(LOG_PIPE)).args(["-o", &options.collect::<String>()]);
    require(supervisor, &mut start, "PostgreSQL did not start")
}

pub(super) fn stop(supervisor: &Supervisor, server: &Server) -> Result<(), Refusal> {
    require(supervisor, pg_ctl(supervisor, server, "stop").arg("-mfast"), "PostgreSQL did not stop")?;
    // The next start would take over the options of this one.
    Ok(files::remove(&server.data_dir.join("postmaster.opts"))?)
}
