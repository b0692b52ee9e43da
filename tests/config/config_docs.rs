//! `docs/configuration.md` against the code: every key once, with its default, its words, its bounds and what a change needs.

use super::config_effective::EVERY_KEY;
use pgfo::config::{
    ATTEMPTS_MAX, Applies, Config, DURATION_MAX, Finding, INCIDENTS_MAX, LOG_SIZE_MIN, MEMBERS_MAX,
    PRIORITY_MAX, Preset, STANDBYS_MAX, diff, read_duration,
};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use toml::Table;

const DOCS: &str = include_str!("../../docs/configuration.md");

/// Nothing but what is required, in the cluster that the page calls `NAME`.
const REQUIRED: &str = r#"
cluster = { name = "NAME" }
node = { name = "x" }
tls = { ca = "/x", certificate = "/x", key = "/x" }
postgres = { conninfo = "host=x", data_directory = "/x", bin_directory = "/x" }
member = [{ name = "x", address = "x:1", conninfo = "host=x" }]
pooler = [{ address = "x:1" }]
vip = { address = "10.9.9.9/8" }
wal_store = {}
"#;

/// A row of a table of keys.
struct Row {
    needs: Applies,
    default: &'static str,
    says: &'static str,
}

/// All rows, by section and key.
fn rows() -> BTreeMap<(&'static str, &'static str), Row> {
    let mut rows = BTreeMap::new();
    for table in DOCS.split("| key | default | meaning |\n").skip(1) {
        for line in table.lines().skip(1).take_while(|line| line.starts_with('|')) {
            let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
            let &[key, default, says] = cells.as_slice() else { panic!("{line}") };
            let (key, mark) = key.trim_start_matches('`').split_once('`').unwrap();
            let needs = match mark {
                "" => Applies::Live,
                "¹" => Applies::NeedsRestart,
                "²" => Applies::NeedsAllStopped,
                _ => panic!("{line}"),
            };
            let before = rows.insert(key.split_once('.').unwrap(), Row { needs, default, says });
            assert!(before.is_none(), "{key} stands there twice");
        }
    }
    rows
}

fn parse(text: &str) -> Result<Config, Vec<Finding>> {
    let parsed = Config::parse(Path::new("pgfo.toml"), text).map(|(config, _)| config);
    parsed.map_err(|errors| errors.errors().iter().map(|error| error.0.clone()).collect())
}

/// Returns what the code says of a key that stands alone in its section, or in none.
fn said_of(section: &str, key: &str, value: &str) -> String {
    let header = match section {
        "" => String::new(),
        "member" | "pooler" => format!("[[{section}]]"),
        _ => format!("[{section}]"),
    };
    let findings = parse(&format!("{header}\n\"{key}\" = {value}")).unwrap_err();
    findings.into_iter().find(|found| found.key.ends_with(key)).unwrap().remedy
}

/// The keys that the code names when it meets one that it doesn't know.
fn known(section: &str) -> Vec<String> {
    let remedy = said_of(section, "?", "1");
    remedy.strip_prefix("remove it; valid keys here: ").unwrap().split(", ").map(str::to_owned).collect()
}

#[test]
fn every_key_is_documented_once_and_no_other() {
    let sections = known("");
    let keys: BTreeSet<_> = sections
        .iter()
        .flat_map(|name| known(name).into_iter().map(move |key| (name.clone(), key)))
        .collect();
    let documented: BTreeSet<_> =
        rows().into_keys().map(|(name, key)| (name.to_owned(), key.to_owned())).collect();
    assert_eq!(documented, keys);
}

#[test]
fn every_default_is_the_one_that_counts() {
    let required = parse(REQUIRED).unwrap().effective().text;
    for ((name, key), row) in rows() {
        let mut file: Table = REQUIRED.parse().unwrap();
        let section = file.entry(name).or_insert_with(|| Table::new().into());
        let section = if section.is_array() { &mut section[0] } else { section }.as_table_mut().unwrap();
        match row.default {
            "required" => {
                section.remove(key).unwrap();
                let findings = parse(&file.to_string()).unwrap_err();
                assert!(findings.iter().any(|found| found.key.ends_with(key)), "{name}.{key}: {findings:?}");
            }
            "none" | "`pg_ctl`" => {
                let effective: Table = required.parse().unwrap();
                let value = effective.get(name).and_then(|section| section.get(key));
                assert_eq!(value, None, "{name}.{key}");
            }
            default => {
                let mut documented: Table = format!("value = {}", default.trim_matches('`')).parse().unwrap();
                section.insert(key.to_owned(), documented.remove("value").unwrap());
                assert_eq!(parse(&file.to_string()).unwrap().effective().text, required, "{name}.{key}");
            }
        }
    }
}

#[test]
fn what_a_change_needs_is_what_a_reload_says() {
    let rows = rows();
    let mut changed = BTreeSet::new();
    for change in diff(&parse(REQUIRED).unwrap(), &parse(EVERY_KEY).unwrap()) {
        // A member's name stands between: `member.node1.votes`.
        let is_it = |key: &(&str, &str)| {
            change.key.starts_with(key.0) && change.key.ends_with(&format!(".{}", key.1))
        };
        let (key, row) = rows.iter().find(|(key, _)| is_it(key)).unwrap();
        assert_eq!(change.applies, row.needs, "{}", change.key);
        changed.insert(*key);
    }
    assert!(changed.iter().eq(rows.keys()), "{changed:?}");
}

#[test]
fn words_and_bounds_are_reported() {
    let rows = rows();
    let mut with_words = Vec::new();
    for ((name, key), row) in &rows {
        let remedy = said_of(name, key, "1979-05-27");
        let Some(words) = remedy.strip_prefix("write one of ") else { continue };
        with_words.push(format!("{name}.{key}"));
        for word in words.split(", ") {
            assert!(row.default.contains(word) || row.says.contains(word), "{name}.{key} may be {word}");
        }
    }
    let expected = [
        "failover.mode",
        "fencing.mode",
        "log.format",
        "log.level",
        "member.role",
        "rejoin.keep",
        "rejoin.mode",
        "replication.mode",
        "replication.policy",
        "timing.preset",
    ];
    assert_eq!(with_words, expected);
    for (key, bound) in [
        (("log", "incidents_max"), INCIDENTS_MAX.to_string()),
        (("log", "size_max"), LOG_SIZE_MIN.to_string()),
        (("failover", "priority"), PRIORITY_MAX.to_string()),
        (("replication", "standbys"), STANDBYS_MAX.to_string()),
        (("escalation", "attempts"), ATTEMPTS_MAX.to_string()),
    ] {
        assert!(rows[&key].says.contains(&bound), "{key:?}: {bound}");
    }
    let hours = DURATION_MAX.0 / 3_600_000_000_000;
    for bound in [format!("at most `\"{hours}h\"`"), format!("at most {MEMBERS_MAX}.")] {
        assert!(DOCS.contains(&bound), "{bound}");
    }
}

#[test]
fn the_page_on_timing_lists_every_value_in_which_the_presets_differ() {
    let (_, table) = include_str!("../../docs/timing.md")
        .split_once("| key | `fast` | `default` | `tolerant` |\n")
        .unwrap();
    let presets = [Preset::Fast, Preset::Default, Preset::Tolerant];
    let mut documented = BTreeSet::new();
    for row in table.lines().skip(1).take_while(|line| line.starts_with('|')) {
        let cells: Vec<&str> =
            row.trim_matches('|').split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let values: Vec<_> = cells[1..].iter().map(|cell| read_duration(cell).ok()).collect();
        assert_eq!(values, presets.map(|preset| preset.value(cells[0])), "{row}");
        documented.insert(cells[0].to_owned());
    }
    let with = |preset: Preset| parse(&format!("{REQUIRED}timing.preset = '{preset}'")).unwrap();
    let changes = presets.into_iter().flat_map(|preset| diff(&with(Preset::Default), &with(preset)));
    let differing: BTreeSet<String> =
        changes.map(|change| change.key).filter(|key| key != "timing.preset").collect();
    assert_eq!(documented, differing);
}
