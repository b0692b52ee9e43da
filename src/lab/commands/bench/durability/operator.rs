//! The commands that an operator runs during the faults, and those that undo them afterwards.

use super::kinds::Kind;
use crate::testbed::Node;
use serde::Serialize;
use std::time::Duration;

/// Every command ends by itself once the faults are healed.
pub(super) const COMMAND_WITHIN: Duration = Duration::from_secs(180);
/// Ends a pause, also the one that an interrupted restart leaves.
pub(super) const RESUME: &str = "resume --timeout 20s";
/// Replaces the data of the member on which it runs. The runbook prescribes it for a member with restored data.
pub(super) const REBUILD: &str = "rejoin --rebuild --timeout 20s";

/// A command that has ended.
#[derive(Debug, Serialize)]
pub(super) struct Ran {
    member: String,
    command: String,
    /// `None` if the command was killed, or could not be started.
    exit_code: Option<i32>,
    output: String,
}

impl Ran {
    pub(super) fn has_succeeded(&self) -> bool {
        self.exit_code == Some(0)
    }
}

impl std::fmt::Display for Ran {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let code = self.exit_code.map_or_else(|| "none".to_owned(), |code| code.to_string());
        write!(f, "--- pgfo {} on {}, exit code {code} ---\n{}", self.command, self.member, self.output)
    }
}

/// Returns the command of a kind of fault, or `None` if the fault is no command. No command accepts a loss.
pub(super) fn command(kind: Kind, member: &str, lease: Duration, is_strict: bool) -> Option<String> {
    let preset = if lease < Duration::from_secs(1) { "default" } else { "fast" };
    let policy = if is_strict { "available" } else { "strict" };
    Some(match kind {
        Kind::Switchover => "switchover --timeout 20s".to_owned(),
        Kind::Restart => "restart --timeout 20s".to_owned(),
        Kind::Rebuild => REBUILD.to_owned(),
        Kind::Pause => "pause --for 1m".to_owned(),
        Kind::Adopt => format!("adopt {member} --timeout 10s"),
        Kind::TimingChanged => format!("timing {preset}"),
        Kind::PolicyChanged => format!("replication quorum --policy {policy} --timeout 10s"),
        _ => return None,
    })
}

/// Returns the command that removes the override which a kind of fault has set.
pub(super) const fn reset(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::TimingChanged => Some("timing reset"),
        Kind::PolicyChanged => Some("replication reset"),
        _ => None,
    }
}

/// Runs `pgfo` on a member. The words of `command` are separated by spaces.
pub(super) fn run(node: &Node, command: &str, within: Duration) -> Ran {
    let config = node.config_file().to_string_lossy().into_owned();
    let arguments: Vec<&str> = command.split(' ').chain(["--config", &config]).collect();
    let (exit_code, output) = match node.pgfo(&arguments, within) {
        Ok(ended) => (
            ended.status.code(),
            String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned(),
        ),
        Err(error) => (None, format!("{error}\n")),
    };
    Ran { member: node.name().to_owned(), command: command.to_owned(), exit_code, output }
}
