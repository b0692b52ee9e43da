//! The permission that every call needs before it changes PostgreSQL's configuration.

use crate::config::Config;
use crate::control::ControlError;

/// Refuses unless this member's own file accepts configuration changes. A change is as powerful as a superuser.
#[allow(dead_code)]
pub(crate) fn require_accepted(config: &Config) -> Result<(), ControlError> {
    let name = &config.node.name;
    if config.shadow {
        let why = format!("{name} runs in shadow mode, in which pgfo changes nothing");
        return Err(ControlError::new("shadow", why, "use the tool that manages this cluster"));
    }
    if !config.sharing.accept_changes {
        return Err(ControlError::new(
            "changes-not-accepted",
            format!("{name} does not accept configuration changes"),
            format!(
                "set `accept_changes = true` in the section [config] of pgfo.toml on {name}, and run `systemctl reload pgfo` there"
            ),
        ));
    }
    Ok(())
}
