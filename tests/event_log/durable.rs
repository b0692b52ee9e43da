//! The part of a member's state that outlasts a restart, as named facts, and the differences that are safe when this release folds
//! the records of an earlier one.

use pgfo_core::{CORE_REVISION, States, assert_consistent};
use pgfo_events::{Actor, Event, LogFound, Observation, Position, ProcessStart, Record};
use pgfo_replay::{BootNanos, Seq, WallNanos};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Each fact as JSON, under the name that it has in a checkpoint. A fact that is empty, zero or false is omitted.
pub(crate) type Facts = BTreeMap<String, String>;

/// These parts of the view are split into their fields.
const GROUPS: [&str; 7] =
    ["adoption", "claim", "disturbances", "elections", "local", "quorum_commit", "reach"];
/// The next process start replaces these fields.
const REPLACED: [&str; 8] =
    ["awake_since", "flushed", "now", "process", "revision", "settings", "started_at", "unsent"];

/// Returns what the next process knows, if it runs this release in the same boot.
pub(crate) fn facts(states: &States) -> Facts {
    assert_eq!(assert_consistent(&states.view), Ok(()));
    let start = ProcessStart {
        core_revision: CORE_REVISION,
        log: LogFound::Intact,
        ..(**states.start.as_ref().expect("a process has started")).clone()
    };
    let mut restarted = states.clone();
    restarted.fold(&[Record {
        seq: Seq(1 << 40),
        boot: BootNanos(1 << 60),
        wall: WallNanos(1 << 62),
        actor: Actor::Daemon.number(),
        cause: None,
        event: Event::Observed(Observation::ProcessStarted(Box::new(start))),
    }]);
    // A `Value` takes a boot ID, which has 128 bits, only from text.
    let stored = serde_json::from_str(&serde_json::to_string(&restarted).unwrap()).unwrap();
    let mut facts = Vec::new();
    for (part, fields) in fields(stored) {
        match part.as_str() {
            "start" | "is_inherited" => {}
            "ledger" => add_view(fields, &mut facts),
            _ => add_group(&part, fields, &mut facts),
        }
    }
    let known = facts.into_iter().filter(|(_, value)| !is_empty(value));
    known.map(|(name, value)| (name, value.to_string())).collect()
}

fn fields(object: Value) -> impl Iterator<Item = (String, Value)> {
    let Value::Object(fields) = object else { panic!("{object} is not an object") };
    fields.into_iter()
}

fn add_view(view: Value, facts: &mut Vec<(String, Value)>) {
    for (name, value) in fields(view).filter(|(name, _)| !REPLACED.contains(&name.as_str())) {
        if GROUPS.contains(&name.as_str()) {
            add_group(&name, value, facts);
        } else {
            facts.push((name, value));
        }
    }
}

/// Each role has a copy of the view, which is left out.
fn add_group(group: &str, object: Value, facts: &mut Vec<(String, Value)>) {
    let own = fields(object).filter(|(name, _)| name != "ledger" && name != "view");
    facts.extend(own.map(|(name, value)| (format!("{group}.{name}"), value)));
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_empty),
        Value::Object(fields) => fields.values().all(is_empty),
    }
}

/// Returns the names of the facts that differ.
pub(crate) fn changed<'a>(one: &'a Facts, other: &'a Facts) -> impl Iterator<Item = &'a str> {
    let added = other.keys().filter(|name| !one.contains_key(*name));
    one.keys().filter(|name| one.get(*name) != other.get(*name)).chain(added).map(String::as_str)
}

/// Returns the differences between the state that an earlier release had and the recovered one, except those that are safe.
pub(crate) fn unsafe_differences(had: &Facts, recovered: &Facts) -> Vec<String> {
    let value = |facts: &Facts, name: &str| facts.get(name).map_or(Value::Null, |text| text.parse().unwrap());
    let mut found = Vec::new();
    for name in changed(had, recovered) {
        compare(name, &value(had, name), &value(recovered, name), &mut found);
    }
    found
}

fn compare(name: &str, had: &Value, recovered: &Value, found: &mut Vec<String>) {
    if had == recovered || is_empty(had) && is_empty(recovered) || is_safe(name, had, recovered) {
        return;
    }
    if !["quorum_commit.evidence", "promoter.automatic_rejoin"].contains(&name) {
        return found.push(format!("{name} was {had}, and is {recovered}"));
    }
    let fields: BTreeSet<&String> =
        [had, recovered].into_iter().filter_map(Value::as_object).flat_map(Map::keys).collect();
    for field in fields {
        compare(&format!("{name}.{field}"), &had[field], &recovered[field], found);
    }
}

/// Returns whether today's rules may recover another value than the earlier release had. Every other fact must be equal, which
/// includes the votes, the promises, the tenure, and each doubt about the data.
fn is_safe(name: &str, had: &Value, recovered: &Value) -> bool {
    let is_new = is_empty(had);
    match name {
        // E5, E7: these only rank the members or the sources of WAL.
        "elections.count" | "elections.failed_in" | "elections.last" | "elections.wins" => true,
        "quorum_commit.evidence.fetching"
        | "quorum_commit.evidence.lagging"
        | "quorum_commit.evidence.tried" => true,
        "voter.caught_up_to" => true,
        // E3, E11, E18: these are further conditions for a promotion or a vote.
        "claim.asked" | "claim.order" | "promoter.voted_postmaster" | "rewound" => is_new,
        // M7: the period that the restart would have kept is still known.
        "voter.isolation" => {
            let known = [recovered["earlier"].clone(), json!([recovered["from"], recovered["until"]])];
            is_empty(&had["earlier"]) || known.contains(&had["earlier"])
        }
        // Q9: a WAL store keeps more WAL.
        "quorum_commit.listed_in" => is_new,
        // Q5: data that ends before this position is doubted.
        "quorum_commit.evidence.high_water" => position(recovered) > position(had),
        // E3: the member has fetched from a standby on that winner's timeline.
        "attached" => is_new,
        // R3: a rejoin has completed, so the member confirms its timeline again, and has no position until then.
        "lineage" => recovered.is_null(),
        // R4: the recorded leases, streams and stalls show that a winner has written the commits of this time.
        "elected_until" => recovered.as_i64() > had.as_i64(),
        "elected_lsn" => is_new,
        "disturbances.frozen_host" => is_new,
        // R6: a rejoin that was interrupted is repeated, with a new verdict on what it discards.
        "promoter.automatic_rejoin.is_unfinished" => is_new,
        // R5: a loss may be found or reopened, but an open one stays as it is.
        "losses" => open_losses(had).all(|loss| open_losses(recovered).any(|kept| kept == loss)),
        _ => false,
    }
}

fn position(value: &Value) -> Option<Position> {
    serde_json::from_value(value.clone()).unwrap()
}

fn open_losses(losses: &Value) -> impl Iterator<Item = &Value> {
    losses.as_array().into_iter().flatten().filter(|loss| loss["acknowledged"] == false)
}
