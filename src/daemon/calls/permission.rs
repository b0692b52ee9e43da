//! Which calls another member may make (K5). Each call declares its [`Access`].

use pgfo_api::call::Access;
use pgfo_config::Config;
use pgfo_config::Unit;
use pgfo_system::control::ControlError;
use serde_json::Value;
use slog::{Logger, info, warn};

/// Refuses a call that its caller may not make, and logs a change with its caller.
pub(super) fn admit(
    name: &str,
    access: Access,
    body: &Value,
    (caller, is_witness): (String, bool),
    logger: &Logger,
) -> Result<(), ControlError> {
    if is_witness && !matches!(access, Access::Open | Access::OpenChange) {
        warn!(logger, "refused the request of a witness"; "request" => name, "caller" => caller);
        return Err(not_from_witness());
    }
    if matches!(access, Access::OpenChange | Access::Change) && body["dry_run"] != true {
        info!(logger, "a member asks for a change"; "request" => name, "caller" => caller);
    }
    Ok(())
}

pub(crate) fn not_from_witness() -> ControlError {
    ControlError::new("witness", "a witness may not ask for that", "run the command on a data member")
}

/// Refuses unless this member's own file accepts configuration changes. A change is as powerful as a superuser.
pub(crate) fn require_accepted(config: &Config) -> Result<(), ControlError> {
    if !config.sharing.accept_changes {
        return Err(ControlError::new(
            "changes-not-accepted",
            "it does not accept configuration changes",
            format!(
                "set `accept_changes = true` in the section [config] of its pgfo.toml, and run {} there",
                config.placement.systemctl("reload", Unit::Daemon)
            ),
        ));
    }
    Ok(())
}
