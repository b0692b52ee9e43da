//! Queries systemd, if the host uses it.

use anyhow::{Context as _, ensure};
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
    // systemctl would report its own exit status on the socket of the service that runs it.
    let output =
        Command::new("systemctl").args(arguments).env_remove("NOTIFY_SOCKET").output().with_context(said)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    ensure!(output.status.success(), "{}: {}: {}", said(), output.status, text(&output.stderr));
    Ok(text(&output.stdout))
}

/// Returns one property of a unit.
pub fn property(unit: &str, name: &str) -> anyhow::Result<String> {
    run(&["show", "--value", "-p", name, "--", unit])
}

pub fn is_active(unit: &str) -> bool {
    run(&["is-active", "--", unit]).is_ok()
}
