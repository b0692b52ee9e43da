//! Queries systemd, if the host uses it.

use anyhow::Context as _;
use pgfo_system::program::{Limit, Run as _, if_successful};
use std::path::Path;
use std::process::Command;

/// Returns whether this host is running systemd.
pub fn is_there() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Returns whether systemd started this process for a system service. Every descendant inherits the variable.
pub fn runs_this_process() -> bool {
    std::env::var_os("INVOCATION_ID").is_some() && std::os::unix::process::parent_id() == 1
}

/// Runs `systemctl`. An error includes its message.
pub fn run(arguments: &[&str]) -> anyhow::Result<String> {
    // `systemctl show` may be given dozens of names.
    let said = || {
        format!(
            "systemctl {}",
            if arguments.first() == Some(&"show") { "show".to_owned() } else { arguments.join(" ") }
        )
    };
    Ok(systemctl(arguments).with_context(said)?.trim().to_owned())
}

fn systemctl(arguments: &[&str]) -> std::io::Result<String> {
    // A job may wait for PostgreSQL's recovery or shutdown checkpoint, also if it is that of another unit.
    let is_query = |verb: &&str| ["show", "is-", "list-"].iter().any(|prefix| verb.starts_with(prefix));
    let limit = if arguments.first().is_some_and(is_query) { Limit::BRIEF } else { Limit::DATABASE };
    // systemctl would report its own exit status on the socket of the service that runs it.
    Command::new("systemctl").args(arguments).env_remove("NOTIFY_SOCKET").run_for_text(limit)
}

/// Returns one property of a unit.
pub fn property(unit: &str, name: &str) -> anyhow::Result<String> {
    run(&["show", "--value", "-p", name, "--", unit])
}

pub fn is_active(unit: &str) -> anyhow::Result<bool> {
    let answer = if_successful(systemctl(&["is-active", "--", unit]));
    Ok(answer.with_context(|| format!("systemctl is-active {unit}"))?.is_some())
}
