//! `[hooks]`: the commands that run after events. This module reads their keys, and runs nothing.

use super::finding::ConfigFault;
use super::hook_command::{self, HookCommand};
use super::reader::{Parse, Section};
use super::values;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use toml::de::DeValue;

/// The events of repmgr that have an equivalent in pgfo.
pub const REPMGR_EVENTS: [&str; 12] = [
    "standby_promote",
    "repmgrd_failover_promote",
    "standby_switchover",
    "standby_follow",
    "repmgrd_failover_follow",
    "node_rejoin",
    "repmgrd_promote_error",
    "repmgrd_upstream_disconnect",
    "repmgrd_local_disconnect",
    "repmgrd_local_reconnect",
    "repmgrd_start",
    "primary_register",
];

/// A key of `[hooks]` that holds a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Hook {
    Promote,
    Follow,
    Fence,
    Switchover,
    Rejoin,
    Health,
    All,
    /// A command that was written for repmgr's `event_notification_command`.
    Repmgr,
    /// Runs on one member for the whole cluster.
    Incident,
}

impl Hook {
    pub const ALL: [Self; 9] = [
        Self::Promote,
        Self::Follow,
        Self::Fence,
        Self::Switchover,
        Self::Rejoin,
        Self::Health,
        Self::All,
        Self::Repmgr,
        Self::Incident,
    ];

    /// Returns the dotted path of the key.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Promote => "hooks.promote",
            Self::Follow => "hooks.follow",
            Self::Fence => "hooks.fence",
            Self::Switchover => "hooks.switchover",
            Self::Rejoin => "hooks.rejoin",
            Self::Health => "hooks.health",
            Self::All => "hooks.all",
            Self::Repmgr => "hooks.repmgr",
            Self::Incident => "hooks.incident",
        }
    }

    pub fn key(self) -> &'static str {
        self.path().trim_start_matches("hooks.")
    }

    /// Returns whether the hook's events occur only on a member with PostgreSQL.
    pub const fn needs_postgres(self) -> bool {
        !matches!(self, Self::Health | Self::All | Self::Repmgr | Self::Incident)
    }
}

/// Reads the keys that hold a command. `shell` is the value of `hooks.shell`.
pub(super) fn commands(section: &mut Section<'_, '_>, shell: bool) -> BTreeMap<Hook, HookCommand> {
    let command = |hook: Hook| {
        let parse: Parse<HookCommand> = match hook {
            Hook::Repmgr => repmgr_command,
            _ if shell => hook_command::for_shell,
            _ => hook_command::direct,
        };
        Some((hook, section.optional(hook.key(), parse)?))
    };
    Hook::ALL.into_iter().filter_map(command).collect()
}

pub(super) fn timeout(value: &DeValue<'_>) -> Result<Nanos, ConfigFault> {
    match values::duration(value)? {
        Nanos(0) => Err(ConfigFault::new("every hook needs a deadline", "write a duration such as \"30s\"")),
        timeout => Ok(timeout),
    }
}

fn repmgr_command(value: &DeValue<'_>) -> Result<HookCommand, ConfigFault> {
    values::command(value).and_then(|_| hook_command::for_shell(value))
}

pub(super) fn repmgr_events(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy =
        format!("write a list with some of these events, or omit the key: {}", REPMGR_EVENTS.join(", "));
    let refused = |name: &str| (!REPMGR_EVENTS.contains(&name)).then_some("has no equivalent in pgfo");
    let events = values::list_with_words(value, "events", &REPMGR_EVENTS, &remedy, refused)?;
    if events.is_empty() { Err(ConfigFault::new("the list is empty", remedy)) } else { Ok(events) }
}

pub(super) fn repmgr_nodes(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy = "write a list of members with their node IDs, such as [\"db1=1\", \"db2=2\"]";
    values::list(value, "nodes", remedy, |node| {
        let is_valid = |(name, id): (&str, &str)| values::is_name(name) && id.parse::<u32>().is_ok();
        (!node.split_once('=').is_some_and(is_valid)).then_some("is not of the form NAME=ID")
    })
}
