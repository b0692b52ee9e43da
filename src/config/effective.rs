//! The effective configuration: every key with its value, including defaults, in one canonical order.
//!
//! Secrets are masked in displayed values. This is the only list of keys: the text, the digest and the diff are all derived
//! from it.

use super::command_line::CommandLine;
use super::conninfo::Conninfo;
use super::hooks;
use super::schema::Config;
use super::units::{age_text, duration_text};
use super::words::{Preset, word_of};
use crate::core::Nanos;
use sha2::{Digest, Sha256};
use std::fmt::Write as _;
use std::path::Path;

/// When a changed key takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applies {
    Live,
    /// The change takes effect only when the daemon restarts.
    NeedsRestart,
    /// The change requires stopping the daemons of all members before starting any of them again, because members with
    /// different values reject each other.
    NeedsAllStopped,
}

/// One key of the effective configuration.
pub(super) struct Entry {
    /// The header of its section, such as `[lease]` or `[[member]]`.
    pub(super) section: &'static str,
    /// Dotted path of the key. The keys of a member include the member's name.
    pub(super) path: String,
    key: &'static str,
    /// The value as TOML, with secrets masked.
    pub(super) shown: String,
    /// The unmasked value as TOML. It is only compared, never displayed.
    pub(super) compared: String,
    pub(super) applies: Applies,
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
            let this_group = entry.path.trim_end_matches(entry.key).to_owned();
            if this_group != group {
                let _ = writeln!(text, "{}{}", if text.is_empty() { "" } else { "\n" }, entry.section);
                if let Some(comment) = self.override_comment(entry.section) {
                    let _ = writeln!(text, "{comment}");
                }
                group = this_group;
            }
            let _ = writeln!(text, "{} = {}", entry.key, entry.shown);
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

/// A list of entries under construction.
struct Entries {
    section: &'static str,
    prefix: String,
    applies: Applies,
    list: Vec<Entry>,
}

impl Entries {
    fn section(&mut self, section: &'static str, applies: Applies) {
        self.section = section;
        self.prefix = section.trim_matches(['[', ']']).to_owned();
        self.applies = applies;
    }

    fn put(&mut self, key: &'static str, shown: String, compared: String) {
        let path = format!("{}.{key}", self.prefix);
        self.list.push(Entry { section: self.section, path, key, shown, compared, applies: self.applies });
    }

    fn raw(&mut self, key: &'static str, value: &impl ToString) {
        self.put(key, value.to_string(), value.to_string());
    }

    fn text(&mut self, key: &'static str, value: &str) {
        self.raw(key, &quoted(value));
    }

    fn path(&mut self, key: &'static str, value: &Path) {
        self.text(key, &value.to_string_lossy());
    }

    fn duration(&mut self, key: &'static str, value: Nanos) {
        self.text(key, &duration_text(value));
    }

    fn command(&mut self, key: &'static str, value: Option<&CommandLine>) {
        if let Some(value) = value {
            self.put(key, quoted(&value.masked()), quoted(value.expose()));
        }
    }

    fn conninfo(&mut self, value: &Conninfo) {
        self.put("conninfo", quoted(&value.masked()), quoted(value.expose()));
    }
}

fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

/// Returns every key that has a value, in the canonical order.
pub(super) fn entries(config: &Config) -> Vec<Entry> {
    let mut out =
        Entries { section: "", prefix: String::new(), applies: Applies::NeedsRestart, list: Vec::new() };
    place(config, &mut out);
    pace(config, &mut out);
    http(config, &mut out);
    sharing(config, &mut out);
    vip(config, &mut out);
    wal_store(config, &mut out);
    hook_entries(config, &mut out);
    membership(config, &mut out);
    poolers(config, &mut out);
    out.list
}

fn place(config: &Config, out: &mut Entries) {
    out.section("[cluster]", Applies::NeedsRestart);
    out.text("name", &config.cluster.name);
    out.section("[node]", Applies::NeedsRestart);
    out.text("name", &config.node.name);
    out.path("run_directory", &config.node.run_directory);
    if let Some(listen) = config.node.listen {
        out.text("listen", &listen.to_string());
    }
    if !config.node.tags.is_empty() {
        out.applies = Applies::Live;
        out.raw("tags", &super::tags::tags_table(&config.node.tags));
    }
    out.section("[log]", Applies::NeedsRestart);
    out.path("directory", &config.log.directory);
    out.text("format", word_of(config.log.format));
    out.applies = Applies::Live;
    out.text("level", word_of(config.log.level));
    out.text("age_max", &age_text(config.log.age_max));
    out.text("size_max", &config.log.size_max.to_string());
    out.raw("incidents_max", &config.log.incidents_max);
    out.text("incidents_size_max", &config.log.incidents_size_max.to_string());
    if let Some(postgres) = &config.postgres {
        out.section("[postgres]", Applies::NeedsRestart);
        out.conninfo(&postgres.conninfo);
        out.path("data_directory", &postgres.data_directory);
        out.path("bin_directory", &postgres.bin_directory);
        out.applies = Applies::Live;
        out.command("start_command", postgres.start_command.as_ref());
        out.command("stop_command", postgres.stop_command.as_ref());
        out.command("reload_command", postgres.reload_command.as_ref());
    }
}

fn pace(config: &Config, out: &mut Entries) {
    let failover = &config.failover;
    out.section("[failover]", Applies::Live);
    out.text("mode", word_of(failover.mode));
    out.raw("priority", &failover.priority);
    if !failover.locations.is_empty() {
        out.raw("locations", &toml::Value::from(failover.locations.clone()));
    }
    if let Some(lag_max) = failover.lag_max {
        out.text("lag_max", &lag_max.to_string());
    }
    out.command("promote_command", failover.promote_command.as_ref());
    out.command("follow_command", failover.follow_command.as_ref());
    out.command("validation_command", failover.validation_command.as_ref());
    out.duration("promote_timeout", failover.promote_timeout);
    out.duration("follow_timeout", failover.follow_timeout);
    out.duration("validation_timeout", failover.validation_timeout);
    out.section("[rejoin]", Applies::Live);
    out.text("mode", word_of(config.rejoin.mode));
    out.text("keep", word_of(config.rejoin.keep));
    out.text("loss_max", &config.rejoin.loss_max.to_string());
    out.duration("loss_span_max", config.rejoin.loss_span_max);
    // The default is left out, so that a file without this section keeps its digest.
    if config.timing.preset != Preset::Default || config.overrides.timing.value.is_some() {
        out.section("[timing]", Applies::Live);
        out.text("preset", word_of(config.timing.preset));
    }
    out.section("[heartbeat]", Applies::Live);
    out.duration("interval", config.heartbeat.interval);
    out.duration("timeout", config.heartbeat.timeout);
    out.duration("reconnect_interval", config.heartbeat.reconnect_interval);
    out.section("[escalation]", Applies::Live);
    out.raw("attempts", &config.escalation.attempts);
    out.duration("interval", config.escalation.interval);
    out.duration("timeout", config.escalation.timeout);
    out.duration("sign_of_life_max", config.escalation.sign_of_life_max);
    out.duration("not_serving_max", config.escalation.not_serving_max);
    out.duration("recovery_max", config.escalation.recovery_max);
    out.duration("proof_interval", config.escalation.proof_interval);
    out.section("[election]", Applies::Live);
    out.duration("testimony_timeout", config.election.testimony_timeout);
    out.duration("rank_delay", config.election.rank_delay);
    out.duration("retry_interval", config.election.retry_interval);
    out.duration("freeze_timeout", config.election.freeze_timeout);
    // The lease and the reserve change at run time only together with the preset: see `diff`.
    out.section("[lease]", Applies::NeedsRestart);
    out.duration("duration", config.lease.duration);
    out.section("[fencing]", Applies::NeedsRestart);
    out.text("mode", word_of(config.fencing.mode));
    out.duration("reserve", config.fencing.reserve);
    out.section("[replication]", Applies::Live);
    out.text("mode", word_of(config.replication.mode));
    if config.replication.is_quorum() {
        out.raw("standbys", &config.replication.standbys);
        out.text("policy", word_of(config.replication.policy));
    }
}

fn http(config: &Config, out: &mut Entries) {
    let Some(http) = &config.http else { return };
    out.section("[http]", Applies::Live);
    for (key, value) in http.keys() {
        out.text(key, &value);
    }
}

/// The defaults are left out, so that earlier releases can read the recorded text of a file that lacks this section.
fn sharing(config: &Config, out: &mut Entries) {
    out.section("[config]", Applies::Live);
    if config.sharing.accept_changes {
        out.raw("accept_changes", &true);
    }
    if !config.sharing.may_differ.is_empty() {
        out.raw("may_differ", &toml::Value::from(config.sharing.may_differ.clone()));
    }
}

fn wal_store(config: &Config, out: &mut Entries) {
    let Some(store) = &config.wal_store else { return };
    out.section("[wal_store]", Applies::NeedsRestart);
    out.path("directory", &store.directory);
    out.applies = Applies::Live;
    out.text("size_max", &store.size_max.to_string());
}

fn vip(config: &Config, out: &mut Entries) {
    let Some(vip) = &config.vip else { return };
    out.section("[vip]", Applies::Live);
    out.text("address", &vip.address.to_string());
    if let Some(interface) = &vip.interface {
        out.text("interface", interface);
    }
}

fn hook_entries(config: &Config, out: &mut Entries) {
    let configured = &config.hooks;
    out.section("[hooks]", Applies::Live);
    for (hook, command) in &configured.commands {
        out.put(hook.key(), quoted(&command.masked()), command.expose());
    }
    if configured.shell {
        out.raw("shell", &true);
    }
    if configured.timeout != hooks::TIMEOUT {
        out.duration("timeout", configured.timeout);
    }
    for (key, list) in
        [("repmgr_events", &configured.repmgr_events), ("repmgr_nodes", &configured.repmgr_nodes)]
    {
        if !list.is_empty() {
            out.raw(key, &toml::Value::from(list.clone()));
        }
    }
}

fn membership(config: &Config, out: &mut Entries) {
    if let Some(tls) = &config.tls {
        out.section("[tls]", Applies::NeedsRestart);
        out.path("ca", &tls.ca);
        out.path("certificate", &tls.certificate);
        out.path("key", &tls.key);
    }
    // Once the members are managed with commands, changes take effect immediately, regardless of the file.
    let applies = if config.membership.list().is_some() { Applies::Live } else { Applies::NeedsAllStopped };
    for member in config.membership.members().iter().filter(|m| !m.removed) {
        out.section("[[member]]", applies);
        out.prefix = format!("member.{}", member.name);
        out.text("name", &member.name);
        out.text("address", &member.address.to_string());
        if let Some(conninfo) = &member.conninfo {
            out.applies = Applies::NeedsRestart;
            out.conninfo(conninfo);
            out.applies = applies;
        }
        out.text("role", word_of(member.role));
        out.text("location", &member.location);
        out.raw("votes", &member.votes);
        if let Some(upstream) = &member.upstream {
            out.applies = Applies::Live;
            out.text("upstream", upstream);
            out.applies = applies;
        }
    }
}

fn poolers(config: &Config, out: &mut Entries) {
    for pooler in &config.poolers {
        let address = pooler.address.to_string();
        out.section("[[pooler]]", Applies::Live);
        out.prefix = format!("pooler.{address}");
        out.text("address", &address);
        out.conninfo(&pooler.conninfo);
        out.path("config_file", &pooler.config_file);
        if !pooler.databases.is_empty() {
            out.raw("databases", &toml::Value::from(pooler.databases.clone()));
        }
    }
}
