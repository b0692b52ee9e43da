//! Serves the call of `pgfo leave`. The daemon may not change systemd's units, so it asks systemd to run that part as root.

use super::health_checks::last_checked;
use pgfo_api::leave::{Leave, Leaving};
use pgfo_config::Config;
use pgfo_set_up::files;
use pgfo_set_up::migration::Migration;
use pgfo_set_up::systemd;
use pgfo_system::control::ControlError;
use pgfo_system::os::write_whole;
use std::time::Duration;

/// `pgfo.service` sets this variable to a file. `pgfo-leave.path` starts its unit whenever that file is written.
const TRIGGER_VARIABLE: &str = "PGFO_LEAVE_TRIGGER";
/// A load balancer checks a member far more often than this.
const CHECKED_WITHIN: Duration = Duration::from_secs(60);

pub(crate) fn serve(call: &Leave, config: &Config) -> Result<Leaving, ControlError> {
    let refusal =
        |why: String| ControlError::new("cannot-leave", why, "see \"Remove pgfo\" in installation.md");
    let trigger = std::env::var_os(TRIGGER_VARIABLE).filter(|_| systemd::runs_this_process());
    let trigger =
        trigger.ok_or_else(|| refusal("the packaged pgfo.service does not run its daemon".to_owned()))?;
    let path = config.placement.config();
    if !files::is_generated(config.file_text()) {
        return Err(refusal(format!("its {} was not written by pgfo", path.display())));
    }
    // Root does not use the last valid configuration.
    Config::load(&path).map_err(|_| {
        ControlError::new("cannot-leave", format!("its {} is invalid", path.display()), "correct that file")
    })?;
    let has_former_manager = Migration::exists(&config.placement);
    if !call.dry_run {
        // systemd starts the unit as soon as the file exists, so the file must appear with its contents.
        let word = if call.hands_back && has_former_manager { "hand-back" } else { "" };
        write_whole(trigger.as_ref(), word.as_bytes(), 0o600)
            .map_err(|why| refusal(format!("it could not ask systemd: {why}")))?;
    }
    let age = last_checked(config).and_then(|at| at.elapsed().ok());
    Ok(Leaving { has_former_manager, gets_health_checks: age.is_some_and(|age| age < CHECKED_WITHIN) })
}
