//! Builds a [`Config`] from a parsed file: reads every section, adjusts the defaults that depend on other keys, and runs the
//! validation.

use super::finding::{ConfigErrors, Findings, Warning};
use super::hooks::{self, Hook};
use super::keys::{Hooks, Member};
use super::membership::Membership;
use super::overrides::{FileChoices, Overrides};
use super::placement::Placement;
use super::reader::{Section, is_set};
use super::schema::Config;
use super::table::Table;
use super::{timing, validate};
use pgfo_replay::Nanos;
use std::cell::RefCell;
use toml::de::DeTable;

/// Reads, resolves and validates a parsed file.
pub(super) fn resolve(
    table: &DeTable<'_>,
    findings: Findings<'_>,
) -> Result<(Config, Vec<Warning>), ConfigErrors> {
    let findings = RefCell::new(findings);
    let (mut config, members) = read(table, &findings);
    let mut findings = findings.into_inner();
    validate::validate(&config, &members, &mut findings);
    let warnings = findings.finish()?;
    (config.file.members, config.file.priority) = (members.clone(), config.failover.priority);
    config.membership = Membership::new(members, &config.node.name, config.node.passfile.as_deref());
    Ok((config, warnings))
}

/// Returns the configuration with an empty membership, and the members in file order.
fn read<'r>(table: &'r DeTable<'r>, findings: &'r RefCell<Findings<'_>>) -> (Config, Vec<Member>) {
    let mut root = Section::root(table, findings);
    let is_sound = |key: &str| findings.borrow().are_sound(&[key]);
    let mut config = Config {
        shadow: false,
        placement: Placement::First,
        unapplied: Vec::new(),
        overrides: Overrides::default(),
        file: FileChoices::default(),
        membership: Membership::empty(),
        cluster: keys(root.section("cluster")),
        node: keys(root.section("node")),
        log: keys(root.section("log").listing_first(["directory", "level"])),
        postgres: written(root.section("postgres")),
        failover: keys(root.section("failover").listing_first(["promote_timeout"])),
        rejoin: keys(root.section("rejoin")),
        verify: keys(root.section("verify")),
        timing: keys(root.section("timing")),
        heartbeat: keys(root.section("heartbeat")),
        escalation: keys(root.section("escalation")),
        election: keys(root.section("election")),
        lease: keys(root.section("lease")),
        fencing: keys(root.section("fencing")),
        replication: keys(root.section("replication")),
        tls: written(root.section("tls")),
        http: written(root.section("http")).filter(|_| is_sound("http.listen")),
        sharing: keys(root.section("config")),
        access: written(root.section("access")),
        vip: written(root.section("vip")),
        hooks: hook_keys(root.section("hooks")),
        poolers: root.sections("pooler").into_iter().map(keys).collect(),
        wal_store: written(root.section("wal_store")),
    };
    adjust_defaults(&mut config, |key| !is_set(table, key) || !is_sound(key));
    config.file = FileChoices::new(table, config.replication, config.timing.preset, timing::keys());
    config.apply_preset(config.timing.preset);
    config.apply_replication();
    let members = root.sections("member").into_iter().map(keys).collect();
    (config, members)
}

fn keys<T: Table>(mut section: Section<'_, '_>) -> T {
    T::read(&mut section)
}

fn written<T: Table>(section: Section<'_, '_>) -> Option<T> {
    section.is_written().then(|| keys(section))
}

fn hook_keys(section: Section<'_, '_>) -> Hooks {
    let mut section = section.listing_first(["shell"]).listing_first(Hook::ALL.map(Hook::key));
    let read = Hooks::read(&mut section);
    Hooks { commands: hooks::commands(&mut section, read.shell), ..read }
}

/// Adjusts the defaults that depend on another key. The cluster's name replaces `NAME` in the directories, whose parents systemd
/// creates.
fn adjust_defaults(config: &mut Config, has_default: impl Fn(&str) -> bool) {
    if has_default("node.run_directory") {
        config.node.run_directory.set_file_name(&config.cluster.name);
    }
    if has_default("log.directory") {
        config.log.directory.set_file_name(&config.cluster.name);
    }
    if let Some(store) = config.wal_store.as_mut().filter(|_| has_default("wal_store.directory")) {
        store.directory = config.log.directory.join("wal");
    }
    if has_default("failover.validation_timeout") {
        config.failover.validation_timeout = Nanos(config.failover.promote_timeout.0 / 2);
    }
}
