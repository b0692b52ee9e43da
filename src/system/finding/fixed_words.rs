//! The words that are part of the protocol, and the only code that reads a message of another pgfo process.
//!
//! A reported finding has no field for the facts below. The producers take the words from here. The words must never change, and no
//! new ones are added: a new check gets a name of its own.

use super::checks::Check;
use pgfo_events::ReadinessFinding;

/// How [`Check::LocalUnreached`] begins.
pub const LOCAL_UNREACHED: &str = "PostgreSQL is running, but cannot be reached";
/// How [`Check::CommitsWait`] begins.
pub const COMMITS_WAIT: &str = "every commit waits";
/// How [`Check::VipUnanswered`] begins.
pub const VIP_UNANSWERED: &str = "no host answers for the virtual address";
/// What follows the hook's key in the finding about a failed run.
pub const HOOK_FAILED: &str = "failed";

/// Returns the special case of `check` that a finding with the text `what` describes, or else `check`.
pub(super) fn special_case(check: Check, what: &str) -> Check {
    let names = |any: [&str; 2]| any.iter().any(|name| what.contains(name));
    let has_failed = |hook: &str| what.starts_with(&format!("{hook} {HOOK_FAILED}"));
    match check {
        Check::Login if what.starts_with(LOCAL_UNREACHED) => Check::LocalUnreached,
        Check::Synchronous if what.starts_with(COMMITS_WAIT) => Check::CommitsWait,
        Check::Vip if what.starts_with(VIP_UNANSWERED) => Check::VipUnanswered,
        Check::Functions if names(["pg_promote", "pg_reload_conf"]) => Check::PromotionFunctions,
        Check::Command if names(["promote_command", "validation_command"]) => Check::PromotionCommand,
        Check::Hook if has_failed("hooks.health") || has_failed("hooks.all") => Check::HealthHook,
        _ => check,
    }
}

/// Returns a beginning with which any text describes the special case `check`. It is empty for the other checks.
pub fn of(check: Check) -> String {
    match check {
        Check::LocalUnreached => format!("{LOCAL_UNREACHED}: "),
        Check::CommitsWait => format!("{COMMITS_WAIT}: "),
        Check::PromotionCommand => "promote_command or validation_command cannot run: ".to_owned(),
        Check::HealthHook => format!("hooks.health {HOOK_FAILED}: "),
        _ => String::new(),
    }
}

/// Returns the text of a finding about a failed query on the member `name`.
pub fn cannot_query(name: &str, why: &str) -> String {
    format!("this member cannot query PostgreSQL on {name}: {why}")
}

/// Returns how [`Check::WrongInstance`] begins.
pub fn leads_to(name: &str, target: &str) -> String {
    format!("the conninfo of {name} leads to {target}")
}

/// Returns whether a finding says that the connection string of the member `name` does not lead to its PostgreSQL.
pub fn misses_postgres_of(name: &str, reported: &ReadinessFinding) -> bool {
    let begins =
        |check: Check, words: String| reported.check == check.name() && reported.what.starts_with(&words);
    begins(Check::Unreached, cannot_query(name, "")) || begins(Check::WrongInstance, leads_to(name, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_names_the_member_that_was_missed() {
        let misses = |name, check: &str, what: &str| {
            let remedy = String::new();
            misses_postgres_of(
                name,
                &ReadinessFinding { hint: false, check: check.into(), what: what.into(), remedy },
            )
        };
        let refused = "this member cannot query PostgreSQL on node10: Connection refused";
        assert!(misses("node10", "unreached", refused) && !misses("node1", "unreached", refused));
        assert!(!misses("node10", "login-elsewhere", refused));
        let wrong = "the conninfo of node1 leads to another instance";
        assert!(misses("node1", "wrong-instance", wrong) && !misses("node", "wrong-instance", wrong));
    }
}
