//! Builds a [`Config`] from a parsed file: reads every key, applies the defaults and runs the validation.
//!
//! The defaults are defined here, except for the durations that a preset provides (`timing.rs`). `schema.rs` documents them.

use super::finding::{ConfigErrors, Findings, Warning};
use super::membership::{Member, Membership};
use super::overrides::{FileChoices, Overrides};
use super::reader::Section;
use super::schema::{
    Cluster, Config, Election, Escalation, Failover, Fencing, Heartbeat, Lease, Log, Node, Postgres, Rejoin,
    Tls,
};
use super::units::ByteCount;
use super::words::{FailoverMode, FencingMode, Keep, LogFormat, LogLevel, MemberRole, RejoinMode};
use super::{hooks, http, pooler, replication, sharing, timing, validate, values, vip};
use crate::core::Nanos;
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use toml::de::DeTable;

/// The directory for the sockets of a running daemon. systemd's `RuntimeDirectory=` creates and removes it.
const RUN_DIRECTORY: &str = "/run/pgfo";
/// The directory for event logs. systemd's `StateDirectory=` creates it.
const STATE_DIRECTORY: &str = "/var/lib/pgfo";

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
    config.membership = Membership::new(members, &config.node.name);
    Ok((config, warnings))
}

/// Returns the configuration with an empty membership, and the members in file order.
fn read<'r>(table: &'r DeTable<'r>, findings: &'r RefCell<Findings<'_>>) -> (Config, Vec<Member>) {
    let mut root = Section::root(table, findings);
    let cluster = cluster(root.section("cluster"));
    let mut config = Config {
        shadow: false,
        overrides: Overrides::default(),
        file: FileChoices::default(),
        node: node(root.section("node"), &cluster.name),
        log: log(root.section("log"), &cluster.name),
        cluster,
        postgres: written(root.section("postgres"), postgres),
        failover: failover(root.section("failover")),
        rejoin: rejoin(root.section("rejoin")),
        timing: timing::read(root.section("timing")),
        heartbeat: heartbeat(root.section("heartbeat")),
        escalation: escalation(root.section("escalation")),
        election: election(root.section("election")),
        lease: lease(root.section("lease")),
        fencing: fencing(root.section("fencing")),
        replication: replication::read(root.section("replication")),
        tls: written(root.section("tls"), tls),
        http: http::read(root.section("http")),
        sharing: sharing::read(root.section("config")),
        vip: written(root.section("vip"), vip::read),
        wal_store: None,
        hooks: hooks::read(root.section("hooks")),
        membership: Membership::empty(),
        poolers: root.sections("pooler").into_iter().map(pooler::read).collect(),
    };
    config.file = FileChoices::new(table, config.replication, config.timing.preset, timing::keys());
    config.apply_preset(config.timing.preset);
    config.apply_replication(config.replication);
    config.wal_store = super::wal_store::read(root.section("wal_store"), &config.log.directory);
    let members = root.sections("member").into_iter().map(member).collect();
    (config, members)
}

fn written<'r, 'f, T>(section: Section<'r, 'f>, read: fn(Section<'r, 'f>) -> T) -> Option<T> {
    section.is_written().then(|| read(section))
}

fn cluster(mut section: Section<'_, '_>) -> Cluster {
    Cluster { name: section.required("name", values::name) }
}

fn below(directory: &str, cluster_name: &str) -> PathBuf {
    Path::new(directory).join(cluster_name)
}

fn node(mut section: Section<'_, '_>, cluster_name: &str) -> Node {
    Node {
        name: section.required("name", values::name),
        run_directory: section.or("run_directory", values::path, below(RUN_DIRECTORY, cluster_name)),
        listen: section.optional("listen", values::listen),
        tags: section.optional("tags", super::tags::read).unwrap_or_default(),
    }
}

fn log(mut section: Section<'_, '_>, cluster_name: &str) -> Log {
    Log {
        directory: section.or("directory", values::path, below(STATE_DIRECTORY, cluster_name)),
        level: section.or("level", values::word, LogLevel::Info),
        format: section.or("format", values::word, LogFormat::Terminal),
        age_max: section.or("age_max", values::age, Nanos(30 * 24 * 3600 * 1_000_000_000)),
        size_max: section.or("size_max", values::size, ByteCount(1 << 30)),
        incidents_max: section.or("incidents_max", values::incidents, 100),
        incidents_size_max: section.or("incidents_size_max", values::size, ByteCount(256 << 20)),
    }
}

fn postgres(mut section: Section<'_, '_>) -> Postgres {
    Postgres {
        conninfo: section.required("conninfo", values::conninfo),
        data_directory: section.required("data_directory", values::path),
        bin_directory: section.required("bin_directory", values::path),
        start_command: section.optional("start_command", values::command),
        stop_command: section.optional("stop_command", values::command),
        reload_command: section.optional("reload_command", values::command),
    }
}

fn failover(mut section: Section<'_, '_>) -> Failover {
    let minute = Nanos::from_millis(60_000);
    let promote_timeout = section.or("promote_timeout", values::duration, minute);
    Failover {
        mode: section.or("mode", values::word, FailoverMode::Automatic),
        priority: section.or("priority", values::priority, 100),
        locations: section.or("locations", values::locations, Vec::new()),
        lag_max: section.optional("lag_max", values::size),
        promote_command: section.optional("promote_command", values::command),
        follow_command: section.optional("follow_command", values::command),
        validation_command: section.optional("validation_command", values::command),
        promote_timeout,
        follow_timeout: section.or("follow_timeout", values::duration, minute),
        validation_timeout: section.or("validation_timeout", values::duration, Nanos(promote_timeout.0 / 2)),
    }
}

fn rejoin(mut section: Section<'_, '_>) -> Rejoin {
    Rejoin {
        mode: section.or("mode", values::word, RejoinMode::Manual),
        keep: section.or("keep", values::word, Keep::Wal),
        loss_max: section.or("loss_max", values::size, super::units::ByteCount(16 << 20)),
        loss_span_max: section.or("loss_span_max", values::duration, Nanos::from_millis(10_000)),
    }
}

/// Reads a timing key. If it is not set, the result is a placeholder that the preset replaces.
fn time(section: &mut Section<'_, '_>, key: &'static str) -> Nanos {
    section.or(key, values::duration, Nanos(0))
}

fn heartbeat(mut section: Section<'_, '_>) -> Heartbeat {
    Heartbeat {
        interval: time(&mut section, "interval"),
        timeout: time(&mut section, "timeout"),
        reconnect_interval: time(&mut section, "reconnect_interval"),
    }
}

fn escalation(mut section: Section<'_, '_>) -> Escalation {
    Escalation {
        attempts: section.or("attempts", values::attempts, timing::ATTEMPTS),
        interval: time(&mut section, "interval"),
        timeout: time(&mut section, "timeout"),
        sign_of_life_max: time(&mut section, "sign_of_life_max"),
        not_serving_max: time(&mut section, "not_serving_max"),
        recovery_max: time(&mut section, "recovery_max"),
        proof_interval: time(&mut section, "proof_interval"),
    }
}

fn election(mut section: Section<'_, '_>) -> Election {
    Election {
        testimony_timeout: time(&mut section, "testimony_timeout"),
        rank_delay: time(&mut section, "rank_delay"),
        retry_interval: time(&mut section, "retry_interval"),
        freeze_timeout: time(&mut section, "freeze_timeout"),
    }
}

fn lease(mut section: Section<'_, '_>) -> Lease {
    Lease { duration: time(&mut section, "duration") }
}

fn fencing(mut section: Section<'_, '_>) -> Fencing {
    Fencing {
        mode: section.or("mode", values::word, FencingMode::Guard),
        reserve: time(&mut section, "reserve"),
    }
}

fn tls(mut section: Section<'_, '_>) -> Tls {
    Tls {
        ca: section.required("ca", values::path),
        certificate: section.required("certificate", values::path),
        key: section.required("key", values::path),
    }
}

fn member(mut section: Section<'_, '_>) -> Member {
    Member {
        name: section.required("name", values::name),
        address: section.required("address", values::address),
        conninfo: section.optional("conninfo", values::conninfo),
        role: section.or("role", values::word, MemberRole::Data),
        location: section.or("location", values::name, "default".to_owned()),
        votes: section.or("votes", values::boolean, true),
        upstream: section.optional("upstream", values::name),
        priority: None,
        removed: false,
    }
}
