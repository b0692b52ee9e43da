//! Which calls another member may make (K5). A call that is not listed here counts as a change that only a data member may ask for.

use pgfo_config::Config;
use pgfo_system::control::ControlError;
use serde_json::Value;
use slog::{Logger, info, warn};

/// The calls that change nothing, or only pass on the caller's own state. Their handlers give a witness no configuration.
const OPEN: [&str; 25] = [
    "check-commit",
    "check-lossless",
    "describe",
    "describe-failing-run",
    "describe-wal",
    "details",
    "exchange-keys",
    "fetch-password",
    "find-http",
    "find-usage",
    "history-file",
    "inspect-overrides",
    "list-poolers",
    "list-unlogged",
    "measure-matrix",
    "measure-row",
    "own-instance",
    "ping",
    "query-limits",
    "read-incident",
    "read-snapshot",
    "refresh-report",
    "share-report",
    "timeline-history",
    "work-begun",
];
/// The changes that a witness may ask for.
const OPEN_CHANGES: [&str; 1] = ["acknowledge-archive"];
/// The other calls that are not logged. They change nothing, or their handlers log what they change.
const UNLOGGED: [&str; 11] = [
    "begin-upgrade-step",
    "claim-upgrade",
    "compare",
    "inspect-credentials",
    "inspect-upgrade",
    "offer-overrides",
    "read-upgrade-bundle",
    "read-wal",
    "try-address",
    "try-conninfo",
    "update-access",
];

/// Refuses a call that its caller may not make, and logs a change with its caller.
pub(super) fn admit(
    name: &str,
    body: &Value,
    (caller, is_witness): (String, bool),
    logger: &Logger,
) -> Result<(), ControlError> {
    if OPEN.contains(&name) {
        return Ok(());
    }
    if is_witness && !OPEN_CHANGES.contains(&name) {
        warn!(logger, "refused the request of a witness"; "request" => name, "caller" => caller);
        return Err(not_from_witness());
    }
    if !UNLOGGED.contains(&name) && body["dry_run"] != true {
        info!(logger, "a member asks for a change"; "request" => name, "caller" => caller);
    }
    Ok(())
}

pub(crate) fn not_from_witness() -> ControlError {
    ControlError::new("witness", "a witness may not ask for that", "run the command on a data member")
}

/// Refuses unless this member's own file accepts configuration changes. A change is as powerful as a superuser.
pub(crate) fn require_accepted(config: &Config) -> Result<(), ControlError> {
    if config.shadow {
        let why = "it runs in shadow mode, in which pgfo changes nothing";
        return Err(ControlError::new("shadow", why, "use the tool that manages this cluster"));
    }
    if !config.sharing.accept_changes {
        return Err(ControlError::new(
            "changes-not-accepted",
            "it does not accept configuration changes",
            "set `accept_changes = true` in the section [config] of its pgfo.toml, and run `systemctl reload pgfo` there",
        ));
    }
    Ok(())
}
