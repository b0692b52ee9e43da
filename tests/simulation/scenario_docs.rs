//! `docs/scenarios.md` against the code: every key with its default, every kind of fault with an example that is one.

use pgfo_lab::scenario_check::check;
use pgfo_simulator::{Fault, Scenario, ScenarioMember, TimedFault, Timings};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;

const DOCS: &str = include_str!("../../docs/scenarios.md");

/// The rows of all tables whose first column has this header: the first two cells, the first one's backticks left out.
fn rows(header: &str) -> Vec<(&'static str, &'static str)> {
    let header = format!("\n| {header} |");
    let tables = DOCS.split(&header).skip(1);
    let lines = tables.flat_map(|table| table.lines().skip(2).take_while(|line| line.starts_with('|')));
    let cells = |line: &'static str| line.trim_matches('|').trim().split_once(" | ").unwrap();
    lines.map(cells).map(|(first, rest)| (first.trim_matches('`'), rest)).collect()
}

/// Every kind of fault with its example and what is said of it.
fn faults() -> Vec<(String, &'static str, &'static str)> {
    let kind = |example| match serde_json::from_str(example) {
        Ok(Value::String(kind)) => kind,
        Ok(Value::Object(fault)) => fault.keys().next().unwrap().clone(),
        other => panic!("{example}: {other:?}"),
    };
    rows("fault").into_iter().map(|(example, says)| (kind(example), example, says)).collect()
}

/// The names that serde knows, as it lists them when it meets another.
fn known<T: DeserializeOwned>(wrong: &str) -> Vec<String> {
    let why = serde_json::from_str::<T>(wrong).err().unwrap().to_string();
    assert!(why.starts_with("unknown"), "{why}");
    why.split('`').skip(3).step_by(2).map(str::to_owned).collect()
}

/// Every key of `T` is in the table, in this order or another, with its default.
fn keys_are_documented<T: Default + Serialize + DeserializeOwned>(header: &str, left_out: &[(&str, &str)]) {
    let default = |rest: &str| rest.split(" | ").next().unwrap().trim_matches('`').to_owned();
    let documented: BTreeMap<String, String> =
        rows(header).into_iter().map(|(key, rest)| (key.to_owned(), default(rest))).collect();
    assert_eq!(documented.len(), rows(header).len(), "each once");
    let mut keys = known::<T>("{\"?\": 0}");
    keys.sort();
    assert_eq!(documented.keys().cloned().collect::<Vec<_>>(), keys);
    let defaults = serde_json::to_value(T::default()).unwrap();
    for (key, documented) in &documented {
        if let Some((_, words)) = left_out.iter().find(|(k, _)| k == key) {
            assert_eq!(documented, words, "{key}");
            continue;
        }
        let given: T = serde_json::from_str(&format!("{{\"{key}\": {documented}}}")).unwrap();
        assert_eq!(serde_json::to_value(given).unwrap(), defaults, "{key}: {documented}");
    }
}

#[test]
fn every_key_is_documented_with_its_default() {
    keys_are_documented::<Scenario>("key", &[("planted", "none")]);
    keys_are_documented::<ScenarioMember>(
        "key of a member",
        &[("lease_ms", "that of `timings"), ("upstream", "the primary"), ("location", "none")],
    );
    keys_are_documented::<Timings>("key of `timings`", &[]);
}

#[test]
fn every_kind_of_fault_has_an_example_that_is_one() {
    let faults = faults();
    let mut documented: Vec<&str> = faults.iter().map(|(kind, ..)| kind.as_str()).collect();
    let mut there = known::<Fault>("{\"?\": 0}");
    documented.sort_unstable();
    there.sort();
    assert_eq!(documented, there);
    for (kind, example, _) in &faults {
        let fault: Fault = serde_json::from_str(example).unwrap_or_else(|e| panic!("{kind}: {e}: {example}"));
        assert_eq!(&fault.kind(), kind);
        // It shows every field, and can be rehearsed.
        let whole = serde_json::to_value(&fault).unwrap();
        let shown: Value = serde_json::from_str(example).unwrap();
        let fields = |value: &Value| -> Vec<String> {
            let body = value.get(kind).and_then(Value::as_object);
            body.map(|body| body.keys().cloned().collect()).unwrap_or_default()
        };
        assert_eq!(fields(&whole), fields(&shown));
        let faults = vec![TimedFault { at_ms: 15_000, fault }];
        assert_eq!(check(&Scenario { faults, ..Scenario::default() }), Ok(vec![]), "{kind}");
    }
}

#[test]
fn every_word_of_a_fault_is_documented() {
    // A field of a few words: another word is refused with all of them.
    for (kind, example, says) in faults() {
        let mut value: Value = serde_json::from_str(example).unwrap();
        let Some(fields) = value.get_mut(&kind).and_then(Value::as_object_mut) else { continue };
        let words: Vec<String> =
            fields.iter().filter(|(_, v)| v.is_string()).map(|(k, _)| k.clone()).collect();
        for field in words.iter().filter(|field| *field != "on") {
            let before = fields.insert(field.clone(), "?".into()).unwrap();
            let wrong = serde_json::json!({ kind.as_str(): fields.clone() }).to_string();
            for word in known::<Fault>(&wrong) {
                assert!(says.contains(&format!("`{word}`")), "{kind}: {field} may be {word}");
            }
            fields.insert(field.clone(), before);
        }
    }
}

#[test]
fn what_it_says_of_a_whole_scenario_is_one() {
    let blocks: Vec<&str> = DOCS.split("```json\n").skip(1).map(|b| b.split("```").next().unwrap()).collect();
    assert_eq!(blocks.len(), 1);
    for block in blocks {
        let scenario: Scenario = serde_json::from_str(block).unwrap();
        assert_eq!(check(&scenario), Ok(vec![]), "{block}");
    }
}
