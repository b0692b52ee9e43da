//! The permission that every call needs before it changes PostgreSQL's configuration.

use pgfo_config::Config;
use pgfo_system::control::ControlError;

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
