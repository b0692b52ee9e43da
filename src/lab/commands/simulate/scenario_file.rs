//! Reads a scenario file. For an invalid file, it reports the location, the problem and the likely correction. This module must
//! never run a scenario.

use crate::scenario_check::{ScenarioFinding, check};
use anyhow::{Context, bail};
use pgfo_simulator::{Fault, Scenario, ScenarioMember, TimedFault, Timings};
use pgfo_system::text::{closest, decode, odd_in_line};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::path::Path;

/// The maximum number of errors reported for one file.
const LISTED_MAX: usize = 20;
/// The size limit of a scenario file. Parsing needs many times as much memory.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Reads a scenario file, and returns the scenario with its warnings.
///
/// # Errors
/// Returns an error if the file cannot be read or is not a scenario, or if the scenario cannot be run or would test nothing.
pub(super) fn read(path: &Path) -> anyhow::Result<(Scenario, Vec<ScenarioFinding>)> {
    let bytes = pgfo_system::limited::read_argument(path, FILE_BYTES_MAX)
        .with_context(|| format!("could not read the scenario {}", path.display()))?;
    let text = decode(&bytes).with_context(|| format!("{} is not a valid scenario", path.display()))?;
    let scenario = match parse(&text) {
        Ok(scenario) => scenario,
        Err(found) => bail!("{} is not a valid scenario{}", path.display(), list(&found)),
    };
    match check(&scenario) {
        Ok(doubts) => Ok((scenario, doubts)),
        Err(found) => {
            let found: Vec<String> = found.iter().map(ToString::to_string).collect();
            bail!("{} cannot be simulated{}", path.display(), list(&found))
        }
    }
}

fn list(found: &[String]) -> String {
    let more = found.len().saturating_sub(LISTED_MAX);
    let reported: String = found.iter().take(LISTED_MAX).map(|line| format!("\n  {line}")).collect();
    if more > 0 { format!("{reported}\n  and {more} more") } else { reported }
}

fn parse(text: &str) -> Result<Scenario, Vec<String>> {
    // serde also accepts an array in place of an object, so check for the brace.
    let whole = match serde_json::from_str::<Scenario>(text) {
        Ok(scenario) if text.trim_start().starts_with('{') => return Ok(scenario),
        Ok(_) => String::new(),
        Err(error) => error.to_string(),
    };
    let found = match serde_json::from_str::<Value>(text) {
        Err(error) => {
            let remedy = match odd_in_line(text, error.line()) {
                Some(found) => format!("that line contains {found}: {}", found.remedy),
                None => "correct that line".to_owned(),
            };
            vec![format!("invalid JSON: {error}; {remedy}")]
        }
        Ok(Value::Object(scenario)) => {
            let mut found = Vec::new();
            for (key, value) in &scenario {
                top(key, value, &mut found);
            }
            found
        }
        Ok(_) => {
            vec![
                "the file is not a JSON object; `pgfo simulate --seed 6 --print-scenario` prints an example"
                    .to_owned(),
            ]
        }
    };
    // The checks above do not find a duplicate key, so fall back to serde's error.
    Err(if found.is_empty() { vec![whole] } else { found })
}

fn top(key: &str, value: &Value, found: &mut Vec<String>) {
    match (key, value) {
        ("faults", Value::Array(faults)) => {
            for (i, timed) in faults.iter().enumerate() {
                timed_fault(&format!("faults[{i}]"), timed, found);
            }
        }
        ("members", Value::Array(members)) => {
            for (i, member) in members.iter().enumerate() {
                keys::<ScenarioMember>(&format!("members[{i}]"), member, "{}", found);
            }
        }
        ("timings", timings) => keys::<Timings>("timings", timings, "{\"heartbeat_ms\": 1000}", found),
        _ => check_value::<Scenario>(key, key, &one(key, value), found),
    }
}

/// Checks an object in which all keys are optional.
fn keys<T: DeserializeOwned>(place: &str, value: &Value, example: &str, found: &mut Vec<String>) {
    let Value::Object(map) = value else {
        return found.push(format!("{place}: expected an object, such as {example}"));
    };
    for (key, value) in map {
        check_value::<T>(&format!("{place}.{key}"), key, &one(key, value), found);
    }
}

fn timed_fault(place: &str, value: &Value, found: &mut Vec<String>) {
    let Value::Object(map) = value else {
        let example = "{\"at_ms\": 20000, \"fault\": {\"KillPostgres\": {\"member\": 0}}}";
        return found.push(format!("{place}: expected an object, such as {example}"));
    };
    for (key, value) in map {
        let path = format!("{place}.{key}");
        match key.as_str() {
            "fault" => fault(&path, value, found),
            _ => check_value::<TimedFault>(&path, key, &one(key, value), found),
        }
    }
    for (key, what) in [("at_ms", "the start time in milliseconds"), ("fault", "the fault to inject")] {
        if !map.contains_key(key) {
            found.push(format!("{place}: missing key \"{key}\" ({what})"));
        }
    }
}

fn fault(place: &str, value: &Value, found: &mut Vec<String>) {
    let (kind, body) = match value {
        Value::String(kind) => (kind, None),
        Value::Object(map) if map.len() == 1 => match map.iter().next() {
            Some((kind, body)) => (kind, Some(body)),
            None => return,
        },
        _ => {
            let remedy = "for example, {\"KillPostgres\": {\"member\": 0}}";
            return found.push(format!("{place}: expected exactly one kind of fault; {remedy}"));
        }
    };
    let Some((_, fields)) = Fault::KINDS.iter().find(|(known, _)| known == kind) else {
        return check_value::<Fault>(place, kind, &Value::String(kind.clone()), found);
    };
    if fields.is_empty() {
        found.extend(body.map(|_| format!("{place}: {kind} takes no parameters; write \"{kind}\"")));
        return;
    }
    let example = || {
        let fields: Vec<String> = fields.iter().map(|f| format!("\"{f}\": …")).collect();
        format!("{{\"{kind}\": {{{}}}}}", fields.join(", "))
    };
    let Some(Value::Object(body)) = body else {
        return found.push(format!("{place}: {kind} takes {}; write {}", fields.join(", "), example()));
    };
    for (field, value) in body {
        let path = format!("{place}.{kind}.{field}");
        match (kind.as_str(), field.as_str(), value) {
            ("Retime", "timings", Value::Object(_)) => keys::<Timings>(&path, value, "{}", found),
            _ => check_value::<Fault>(&path, field, &one(kind, &one(field, value)), found),
        }
    }
    for field in fields.iter().filter(|f| !body.contains_key(**f)) {
        found.push(format!("{place}.{kind}: missing key \"{field}\"; write {}", example()));
    }
}

fn one(key: &str, value: &Value) -> Value {
    Value::Object(Map::from_iter([(key.to_owned(), value.clone())]))
}

/// Reports why a value is not a `T`. Missing fields are reported separately, for the whole object.
fn check_value<T: DeserializeOwned>(place: &str, word: &str, value: &Value, found: &mut Vec<String>) {
    let why = T::deserialize(value).err().map(|error| error.to_string());
    found.extend(why.filter(|why| !why.starts_with("missing field")).map(|why| say(place, word, &why)));
}

/// Converts a serde error into one line about a location. For an unknown key or value, the line suggests a correction.
fn say(place: &str, word: &str, why: &str) -> String {
    if !why.starts_with("unknown ") {
        return format!("{place}: {why}");
    }
    let names = quoted(why);
    let (unknown, known) = names.split_first().map_or((word, &[][..]), |(u, known)| (u.as_str(), known));
    let what = if why.starts_with("unknown field") { "key" } else { "value" };
    let remedy = match nearest(unknown, known) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => format!("expected one of: {}", known.join(", ")),
    };
    format!("{place}: unknown {what} `{unknown}`; {remedy}")
}

/// Returns the names between backticks.
fn quoted(why: &str) -> Vec<String> {
    why.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Returns the closest known name, ignoring case and underscores.
fn nearest<'a>(word: &str, known: &'a [String]) -> Option<&'a str> {
    let plain = |word: &str| word.to_ascii_lowercase().replace(['_', '-', ' '], "");
    let plainly: Vec<String> = known.iter().map(|k| plain(k)).collect();
    let word = plain(word);
    let meant = closest(&word, plainly.iter().map(String::as_str))
        .or_else(|| plainly.iter().map(String::as_str).find(|k| k.starts_with(&word) && word.len() > 3))?;
    known.iter().find(|k| plain(k) == meant).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn problems_of(text: &str) -> String {
        parse(text).unwrap_err().join("\n")
    }

    #[test]
    fn what_was_meant_is_reported_at_its_place() {
        let kind = r#"{"faults": [{"at_ms": 1, "fault": "KillPrimary"}, {"at_ms": 1, "fault": {"KilPostgres": {"member": 0}}}]}"#;
        assert_eq!(
            problems_of(kind),
            "faults[1].fault: unknown value `KilPostgres`; did you mean `KillPostgres`?"
        );
        let key =
            r#"{"faults": [{"at_ms": 1, "fault": {"Split": {"group": [0], "other": [1], "for_ms": 1}}}]}"#;
        let said = problems_of(key);
        assert!(
            said.starts_with(
                "faults[0].fault.Split.group: unknown key `group`; expected one of: one, other, for_ms"
            ),
            "{said}"
        );
        assert!(
            said.contains("faults[0].fault.Split: missing key \"one\"; write {\"Split\": {\"one\": …"),
            "{said}"
        );
        assert_eq!(
            problems_of(r#"{"timings": {"heartbeat": 5}}"#),
            "timings.heartbeat: unknown key `heartbeat`; did you mean `heartbeat_ms`?"
        );
        assert_eq!(problems_of(r#"{"member": []}"#), "member: unknown key `member`; did you mean `members`?");
        assert_eq!(
            problems_of(r#"{"members": [{}, {"witnes": true}]}"#),
            "members[1].witnes: unknown key `witnes`; did you mean `witness`?"
        );
        let word = r#"{"faults": [{"at_ms": 1, "fault": {"Promotion": {"member": 0, "fault": "vetoed", "for_ms": 1}}}]}"#;
        assert_eq!(
            problems_of(word),
            "faults[0].fault.Promotion.fault: unknown value `vetoed`; did you mean `Vetoed`?"
        );
        let nested =
            r#"{"faults": [{"at_ms": 1, "fault": {"Retime": {"member": 0, "timings": {"leas_ms": 1}}}}]}"#;
        assert_eq!(
            problems_of(nested),
            "faults[0].fault.Retime.timings.leas_ms: unknown key `leas_ms`; did you mean `lease_ms`?"
        );
    }

    #[test]
    fn a_fault_that_is_no_object_is_informed_how_to_write_one() {
        let text = r#"{"faults": [{"at_ms": 1, "fault": "KillDaemon"}]}"#;
        let said = "faults[0].fault: KillDaemon takes member, for_ms; write {\"KillDaemon\": {\"member\": …, \"for_ms\": …}}";
        assert_eq!(problems_of(text), said);
        let alone = problems_of(r#"{"faults": [{"at_ms": 1, "fault": {"KillPrimary": {"member": 0}}}]}"#);
        assert_eq!(alone, "faults[0].fault: KillPrimary takes no parameters; write \"KillPrimary\"");
        assert!(
            problems_of(r#"{"faults": ["KillPrimary"]}"#)
                .starts_with("faults[0]: expected an object, such as")
        );
        let said = problems_of(r#"{"faults": [{"fault": "KillPrimary"}, {"at_ms": "1s"}]}"#);
        assert!(said.contains("faults[0]: missing key \"at_ms\""), "{said}");
        assert!(said.contains("faults[1].at_ms: invalid type: string"), "{said}");
        assert!(said.contains("faults[1]: missing key \"fault\""), "{said}");
    }

    #[test]
    fn what_is_no_json_is_reported_by_line() {
        assert!(problems_of("{\n\"seed\": }").contains("line 2"), "{}", problems_of("{\n\"seed\": }"));
        assert!(problems_of("[]").contains("--print-scenario"));
        assert!(problems_of(r#"{"seed": 1, "seed": 2}"#).contains("duplicate field `seed`"));
        assert!(problems_of(r#"{"seed": -1}"#).starts_with("seed: invalid value"));
    }
}
