//! Computes the changes of a reload, and whether they can be applied while the daemon runs.
//!
//! A reload is all or nothing: if one key needs a restart, the whole reload is refused.

use super::effective::{Entry, entries};
use super::membership::Membership;
use super::schema::Config;
use super::table::Applies;
use pgfo_events::MemberList;
use pgfo_system::runbook::Heading;
use std::collections::BTreeMap;
use std::fmt;

/// One key that differs between two configurations, with secrets masked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Dotted path, such as `lease.duration` or `member.node1.address`.
    pub key: String,
    /// The old value as TOML, or `None` if the key was not set.
    pub old: Option<String>,
    /// The new value as TOML, or `None` if the key is not set.
    pub new: Option<String>,
    pub applies: Applies,
}

impl Config {
    /// Adjusts a newly loaded file to the daemon that runs with `running`, so that only real changes remain between the two.
    #[must_use]
    pub fn replacing(self, running: &Self) -> Self {
        // An override that is in effect stays so, even if its file was lost.
        let new =
            self.with_overrides(&self.overrides.merged(&running.overrides)).keeping_default_lease(running);
        if running.shadow { new.into_shadow() } else { new }
    }

    /// Returns this configuration with the members of `list`, or with those of the file if `list` is `None`. No file is read.
    ///
    /// # Errors
    /// Returns a message if this member cannot use the list.
    pub fn with_members(&self, list: Option<&MemberList>) -> Result<Self, String> {
        let mut configured =
            Membership::new(self.file.members.clone(), &self.node.name, self.node.passfile.as_deref());
        configured.moves.clone_from(&self.membership.moves);
        let membership = match list {
            Some(list) => Membership::of_list(list.clone(), &configured)?.instead_of(&configured),
            None => configured,
        };
        let membership = membership.with_protection(self.membership.protected.clone());
        let mut config = Self { membership, ..self.clone() };
        config.failover.priority = config.this_member().priority.unwrap_or(self.file.priority);
        Ok(config)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let none = "(none)";
        let (old, new) = (self.old.as_deref().unwrap_or(none), self.new.as_deref().unwrap_or(none));
        if old == new && self.key.starts_with("hooks.") {
            write!(f, "{}: the command changed", self.key)?;
        } else if old == new {
            write!(f, "{}: the password changed", self.key)?;
        } else {
            write!(f, "{}: {old} -> {new}", self.key)?;
        }
        match self.applies {
            Applies::Live => Ok(()),
            Applies::NeedsRestart => f.write_str(" (needs a restart)"),
            Applies::NeedsAllStopped => {
                write!(f, " (use `pgfo member` to change it: see {})", Heading::MembersChanged)
            }
        }
    }
}

/// Returns the keys that differ, sorted by path.
pub fn diff(old: &Config, new: &Config) -> Vec<Change> {
    let comes_with_preset =
        |key: &str| old.timing != new.timing && new.timing.preset.value(key).is_some() && !new.file.sets(key);
    let (old, new) = (by_path(old), by_path(new));
    let mut changes = BTreeMap::new();
    for (path, entry) in old.iter().chain(&new) {
        let (before, after) = (old.get(path), new.get(path));
        if before.map(|e| &e.value.compared) == after.map(|e| &e.value.compared) {
            continue;
        }
        let change = Change {
            key: path.clone(),
            old: before.map(|e| e.value.shown.clone()),
            new: after.map(|e| e.value.shown.clone()),
            applies: if comes_with_preset(path) { Applies::Live } else { entry.applies },
        };
        changes.insert(path.clone(), change);
    }
    changes.into_values().collect()
}

/// A reload was refused because these keys need a restart. The list is never empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ReloadRefused(pub Vec<Change>);

impl fmt::Display for ReloadRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no changes were applied; restart the daemon, or revert these changes:")?;
        self.0.iter().try_for_each(|change| write!(f, "\n  {change}"))
    }
}

/// Returns the changes of a reload if all of them can be applied live.
pub fn reload_changes(old: &Config, new: &Config) -> Result<Vec<Change>, ReloadRefused> {
    let changes = diff(old, new);
    let refused: Vec<Change> = changes.iter().filter(|c| c.applies != Applies::Live).cloned().collect();
    if refused.is_empty() { Ok(changes) } else { Err(ReloadRefused(refused)) }
}

fn by_path(config: &Config) -> BTreeMap<String, Entry> {
    entries(config).into_iter().map(|entry| (entry.path.clone(), entry)).collect()
}
