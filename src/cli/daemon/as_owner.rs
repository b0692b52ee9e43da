//! `pgfo daemon --check` when run as root. The daemon runs as PostgreSQL's user, who can read fewer files, so the check runs as
//! that user.

use super::DaemonArgs;
use crate::owner;
use pgfo_config::Config;
use pgfo_host::exit::Exit;
use pgfo_system::program::{Limit, Run as _};
use std::io::Write as _;

/// The exit codes of `setpriv` when it cannot run the program as that user.
const NOT_RUN: [i32; 3] = [1, 126, 127];

/// If this process is root, runs the check as the owner of the data directory and returns its exit code. Returns `None` if this
/// process has to run the check itself.
pub(super) fn check(args: &DaemonArgs, config: &Config) -> anyhow::Result<Option<Exit>> {
    let Some(postgres) = &config.postgres else { return Ok(None) };
    let Some((mut command, uid)) = owner::this_program(&postgres.data_directory)? else { return Ok(None) };
    command.args(["daemon", "--check", "--config"]);
    let out = command.arg(std::path::absolute(&args.config)?).run(Limit::Delegated);
    let Ok(out) = out else { return Ok(None) };
    let exit = match out.status.code() {
        Some(0) => Exit::Ok,
        Some(code) if !NOT_RUN.contains(&code) => Exit::Usage,
        _ => return Ok(None),
    };
    pgfo_system::eprint_line!(
        "pgfo: checked as user {uid}, because the daemon runs as the owner of the data directory"
    );
    std::io::stderr().write_all(&out.stderr)?;
    crate::pipe::stdout().write_all(&out.stdout)?;
    Ok(Some(exit))
}
