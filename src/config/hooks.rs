//! `[hooks]`: the commands that run after events. This module reads their keys, and runs nothing.

use super::finding::ConfigFault;
use super::hook_command::{self, HookCommand};
use super::reader::{Parse, Section};
use super::values;
use crate::core::Nanos;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use toml::de::DeValue;

/// The default of `hooks.timeout`.
pub(super) const TIMEOUT: Nanos = Nanos::from_millis(30_000);

/// The events of repmgr that have an equivalent in pgfo.
pub const REPMGR_EVENTS: [&str; 11] = [
    "standby_promote",
    "repmgrd_failover_promote",
    "standby_switchover",
    "standby_follow",
    "repmgrd_failover_follow",
    "node_rejoin",
    "repmgrd_promote_error",
    "repmgrd_upstream_disconnect",
    "repmgrd_local_disconnect",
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
}

impl Hook {
    pub const ALL: [Self; 8] = [
        Self::Promote,
        Self::Follow,
        Self::Fence,
        Self::Switchover,
        Self::Rejoin,
        Self::Health,
        Self::All,
        Self::Repmgr,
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
        }
    }

    pub fn key(self) -> &'static str {
        self.path().trim_start_matches("hooks.")
    }

    /// Returns whether the hook's events occur only on a member with PostgreSQL.
    pub const fn needs_postgres(self) -> bool {
        !matches!(self, Self::Health | Self::All | Self::Repmgr)
    }
}

/// `[hooks]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hooks {
    pub commands: BTreeMap<Hook, HookCommand>,
    /// `shell`: whether a command that is written as a string runs with `sh -c`. Default: `false`.
    pub shell: bool,
    /// `timeout`: the time after which a command is killed. Default: 30 s.
    pub timeout: Nanos,
    /// `repmgr_events`: the events for which `repmgr` runs, by repmgr's names. Default: all.
    pub repmgr_events: Vec<String>,
    /// `repmgr_nodes`: repmgr's node ID of each member, as `NAME=ID`.
    pub repmgr_nodes: Vec<String>,
}

impl Hooks {
    /// Returns repmgr's node ID of the named member.
    pub fn repmgr_node(&self, member: &str) -> Option<&str> {
        self.repmgr_nodes.iter().find_map(|node| node.strip_prefix(member)?.strip_prefix('='))
    }
}

pub(super) fn read(mut section: Section<'_, '_>) -> Hooks {
    let shell = section.or("shell", values::boolean, false);
    let command = |hook: Hook| {
        let parse: Parse<HookCommand> = match hook {
            Hook::Repmgr => repmgr_command,
            _ if shell => hook_command::for_shell,
            _ => hook_command::direct,
        };
        Some((hook, section.optional(hook.key(), parse)?))
    };
    Hooks {
        commands: Hook::ALL.into_iter().filter_map(command).collect(),
        shell,
        timeout: section.or("timeout", timeout, TIMEOUT),
        repmgr_events: section.or("repmgr_events", repmgr_events, Vec::new()),
        repmgr_nodes: section.or("repmgr_nodes", repmgr_nodes, Vec::new()),
    }
}

fn timeout(value: &DeValue<'_>) -> Result<Nanos, ConfigFault> {
    match values::duration(value)? {
        Nanos(0) => Err(ConfigFault::new("every hook needs a deadline", "write a duration such as \"30s\"")),
        timeout => Ok(timeout),
    }
}

fn repmgr_command(value: &DeValue<'_>) -> Result<HookCommand, ConfigFault> {
    values::command(value).and_then(|_| hook_command::for_shell(value))
}

fn repmgr_events(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy =
        format!("write a list with some of these events, or omit the key: {}", REPMGR_EVENTS.join(", "));
    let refused = |name: &str| (!REPMGR_EVENTS.contains(&name)).then_some("has no equivalent in pgfo");
    let events = values::list(value, "events", &remedy, refused)?;
    if events.is_empty() { Err(ConfigFault::new("the list is empty", remedy)) } else { Ok(events) }
}

fn repmgr_nodes(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy = "write a list of members with their node IDs, such as [\"db1=1\", \"db2=2\"]";
    values::list(value, "nodes", remedy, |node| {
        let is_valid = |(name, id): (&str, &str)| values::is_name(name) && id.parse::<u32>().is_ok();
        (!node.split_once('=').is_some_and(is_valid)).then_some("is not of the form NAME=ID")
    })
}
