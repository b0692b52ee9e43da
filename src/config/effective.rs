//! The effective configuration: every key with its value, including defaults, in one canonical order.
//!
//! Secrets are masked in displayed values. The text, the digest and the diff are all derived from these entries.

use super::command_line::CommandLine;
use super::schema::Config;
use super::shown::{Shown, Toml};
use super::table::Applies;
use super::table::{Key, Table, Unset};
use sha2::{Digest, Sha256};
use std::fmt::Write as _;

/// One key of the effective configuration.
pub(super) struct Entry {
    pub(super) key: &'static Key,
    /// Dotted path of the key. It includes the name of a member, or the address of a pooler.
    pub(super) path: String,
    pub(super) value: Toml,
    pub(super) applies: Applies,
}

impl Entry {
    fn new((key, value): (&'static Key, Toml)) -> Self {
        Self { key, path: key.path.to_owned(), value, applies: key.applies }
    }
}

/// The canonical text of a configuration, without secrets, and the digest of that text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effective {
    /// TOML with every key that has a value. Loading it yields the same configuration, except for masked secrets.
    pub text: String,
    /// SHA-256 of the text.
    pub digest: [u8; 32],
}

impl Config {
    /// Returns the canonical text of the configuration and its digest.
    pub fn effective(&self) -> Effective {
        let mut text = String::new();
        let mut group = String::new();
        for entry in entries(self) {
            let (section, name) = (entry.key.section(), entry.key.name());
            let this_group = entry.path.trim_end_matches(name).to_owned();
            if this_group != group {
                let is_repeated = entry.path != entry.key.path;
                let header = if is_repeated { format!("[[{section}]]") } else { format!("[{section}]") };
                let _ = writeln!(text, "{}{header}", if text.is_empty() { "" } else { "\n" });
                if let Some(comment) = self.override_comment(&header) {
                    let _ = writeln!(text, "{comment}");
                }
                group = this_group;
            }
            let _ = writeln!(text, "{name} = {}", entry.value.shown);
        }
        let digest = Sha256::digest(text.as_bytes()).into();
        Effective { text, digest }
    }

    /// Returns the configured commands with the paths of their keys.
    pub fn commands(&self) -> impl Iterator<Item = (&'static str, &CommandLine)> {
        let postgres = self.postgres.as_ref();
        let failover = &self.failover;
        [
            ("postgres.start_command", postgres.and_then(|p| p.start_command.as_ref())),
            ("postgres.stop_command", postgres.and_then(|p| p.stop_command.as_ref())),
            ("postgres.reload_command", postgres.and_then(|p| p.reload_command.as_ref())),
            ("failover.promote_command", failover.promote_command.as_ref()),
            ("failover.follow_command", failover.follow_command.as_ref()),
            ("failover.validation_command", failover.validation_command.as_ref()),
        ]
        .into_iter()
        .filter_map(|(key, command)| command.map(|command| (key, command)))
    }
}

/// Returns every key that has a value, in the canonical order.
pub(super) fn entries(config: &Config) -> Vec<Entry> {
    let hooks = config.hooks.commands.iter();
    let sections = [
        section([&config.cluster]),
        section([&config.node]),
        section([&config.log]),
        section(&config.postgres),
        section([&config.failover]),
        section([&config.rejoin]),
        section([&config.verify]),
        section([&config.timing]),
        section([&config.heartbeat]),
        section([&config.escalation]),
        section([&config.election]),
        section([&config.lease]),
        section([&config.fencing]),
        section([&config.replication]),
        section(&config.http),
        section([&config.sharing]),
        section(&config.access),
        section(&config.vip),
        section(&config.wal_store),
        hooks
            .filter_map(|(hook, command)| Key::named(hook.path()).zip(command.toml()))
            .map(Entry::new)
            .collect(),
        section([&config.hooks]),
        section(&config.tls),
    ];
    let mut all: Vec<Entry> = sections.into_iter().flatten().collect();
    for member in config.membership.members().iter().filter(|member| !member.removed) {
        all.extend(repeated(member, &member.name));
    }
    for pooler in &config.poolers {
        all.extend(repeated(pooler, &pooler.address.to_string()));
    }
    // Once the members are managed with commands, changes take effect immediately, regardless of the file.
    if config.membership.list().is_some() {
        for entry in all.iter_mut().filter(|entry| entry.applies == Applies::NeedsAllStopped) {
            entry.applies = Applies::Live;
        }
    }
    all.retain(|entry| match entry.key.path {
        "replication.standbys" | "replication.policy" => config.replication.is_quorum(),
        "timing.preset" if config.overrides.timing.value.is_some() => true,
        _ => !matches!(entry.key.unset, Unset::Implicit(default) if default == entry.value.shown),
    });
    all
}

/// Returns the entries of a section, which may be absent.
fn section<'a, T: Table + 'a>(section: impl IntoIterator<Item = &'a T>) -> Vec<Entry> {
    section.into_iter().flat_map(T::values).map(Entry::new).collect()
}

/// Returns the entries of one of several sections with the same header. `name` distinguishes it from the others.
fn repeated(table: &impl Table, name: &str) -> Vec<Entry> {
    let path = |key: &Key| format!("{}.{name}.{}", key.section(), key.name());
    table.values().map(Entry::new).map(|entry| Entry { path: path(entry.key), ..entry }).collect()
}
