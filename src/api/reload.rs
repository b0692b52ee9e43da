//! The request for a reload, and its result.

use crate::config::{Change, Config};
use crate::control::ControlError;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

/// The result of a reload that was applied. It contains no secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reloaded {
    /// The changed keys, each with its old and new value.
    pub changes: Vec<String>,
    pub warnings: Vec<String>,
}

/// A request for a reload: the channel for its result.
pub type ReloadRequest = oneshot::Sender<Result<Reloaded, ControlError>>;

/// The name of the readiness check that reports a refused reload.
pub const REFUSED_RELOAD: &str = "reload";

/// Returns the remedy for a reload that was refused for the reason `why`.
pub fn refusal_remedy(why: &str) -> &'static str {
    if why.contains(Change::NEEDS_RESTART) {
        "to apply the file, run `systemctl restart pgfo`"
    } else {
        "correct that, and run `systemctl reload pgfo`"
    }
}

/// Returns a warning if a reload moves the health checks of a data member. pgfo cannot see whether load balancers follow.
pub fn moved_checks_warning(old: &Config, new: &Config) -> Option<String> {
    let (before, after) = (old.http_address()?, new.http_address()?);
    (before != after && new.postgres.is_some()).then(|| {
        format!(
            "warning: the health checks moved from {before} to {after}; a load balancer that checks the old address will not \
             find this member as the primary, so update it (`pgfo haproxy` prints the new configuration)"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::reload_changes;

    fn config(rest: &str) -> Config {
        Config::example("a:1", "b:1", rest)
    }

    #[test]
    fn a_key_that_needs_a_restart_is_not_answered_with_a_reload() {
        let refused = reload_changes(&config(""), &config("log.directory = '/elsewhere'")).unwrap_err();
        assert!(refusal_remedy(&refused.to_string()).contains("systemctl restart"));
        assert!(refusal_remedy("invalid TOML").contains("systemctl reload"));
    }

    #[test]
    fn a_new_http_port_is_a_warning() {
        let (old, new) = (config("http.listen = '0.0.0.0:8008'"), config("http.listen = '0.0.0.0:8009'"));
        let warning = moved_checks_warning(&old, &new).unwrap();
        assert!(warning.contains("from a:8008 to a:8009") && warning.contains("pgfo haproxy"), "{warning}");
        assert_eq!((moved_checks_warning(&old, &old), moved_checks_warning(&config(""), &new)), (None, None));
    }
}
