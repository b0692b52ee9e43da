//! Generates the tables of `docs/configuration.md` from the table of keys, and checks what they say against the behavior.
//! `UPDATE_GOLDEN=1` rewrites the page.

use super::config_effective::EVERY_KEY;
use pgfo_config::{
    ATTEMPTS_MAX, Applies, Config, DURATION_MAX, Finding, INCIDENTS_MAX, Key, LOG_SIZE_MIN, MEMBERS_MAX,
    Overrides, PRIORITY_MAX, Preset, Replication, STANDBYS_MAX, Sharing, Unset, diff, read_duration,
};
use std::collections::BTreeSet;
use std::path::Path;
use toml::Table;

const DOCS: &str = include_str!("../../docs/configuration.md");
/// Begins the comment that precedes a generated table and names its sections.
const MARKER: &str = "<!-- Generated from src/config/keys.rs: ";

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
http = { listen = "127.0.0.1:9" }
"#;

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

fn row(key: &Key) -> String {
    let mark = match key.applies {
        Applies::Live => "",
        Applies::NeedsRestart => "¹",
        Applies::NeedsAllStopped => "²",
    };
    let default = match key.unset {
        Unset::Required => "required".to_owned(),
        Unset::None => "none".to_owned(),
        Unset::Default(value) | Unset::Implicit(value) | Unset::Presets([value, ..]) => format!("`{value}`"),
    };
    format!("| `{}`{mark} | {default} | {} |\n", key.path, key.description)
}

#[test]
fn the_page_has_every_key_once() {
    let mut parts = DOCS.split(MARKER);
    let (mut page, mut documented) = (parts.next().unwrap().to_owned(), Vec::new());
    for part in parts {
        let (sections, rest) = part.split_once(" -->\n\n").unwrap();
        page += &format!("{MARKER}{sections} -->\n\n| key | default | meaning |\n| --- | --- | --- |\n");
        for key in sections.split(' ').flat_map(|name| Key::all().filter(move |key| key.section() == name)) {
            page += &row(key);
            documented.push(format!("{}.{}", key.section(), key.name()));
        }
        page.extend(rest.split_inclusive('\n').skip_while(|line| line.starts_with('|')));
    }
    let of_section =
        |name: &String| known(name).iter().map(|key| format!("{name}.{key}")).collect::<Vec<_>>();
    let mut accepted: Vec<String> = known("").iter().flat_map(of_section).collect();
    accepted.sort();
    documented.sort();
    assert_eq!(documented, accepted, "name each section in one comment of docs/configuration.md");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/configuration.md"), page).unwrap();
        return;
    }
    for (stored, generated) in DOCS.lines().zip(page.lines()) {
        assert_eq!(stored, generated, "UPDATE_GOLDEN=1 rewrites docs/configuration.md");
    }
    assert_eq!(DOCS.len(), page.len(), "UPDATE_GOLDEN=1 rewrites docs/configuration.md");
}

#[test]
fn every_default_is_the_one_that_counts() {
    let ready = Overrides { default_mode_applies: true, ..Overrides::default() };
    let parse = |text: &str| parse(text).map(|config| config.with_overrides(&ready));
    let config = parse(REQUIRED).unwrap();
    assert_eq!((config.replication, &config.sharing), (Replication::default(), &Sharing::default()));
    let required = config.effective().text;
    let effective: Table = required.parse().unwrap();
    for key in Key::all() {
        let (path, name) = (key.path, key.name());
        let mut file: Table = REQUIRED.parse().unwrap();
        let section = file.entry(key.section()).or_insert_with(|| Table::new().into());
        let section = if section.is_array() { &mut section[0] } else { section }.as_table_mut().unwrap();
        if matches!(key.unset, Unset::None | Unset::Implicit(_)) {
            assert_eq!(effective.get(key.section()).and_then(|section| section.get(name)), None, "{path}");
        }
        match key.unset {
            Unset::None => {}
            Unset::Required => {
                section.remove(name).unwrap();
                let findings = parse(&file.to_string()).unwrap_err();
                assert!(findings.iter().any(|found| found.key.ends_with(name)), "{path}: {findings:?}");
            }
            Unset::Default(value) | Unset::Implicit(value) | Unset::Presets([value, ..]) => {
                section.insert(name.to_owned(), value.parse().unwrap());
                assert_eq!(parse(&file.to_string()).unwrap().effective().text, required, "{path}");
            }
        }
    }
}

#[test]
fn what_a_change_needs_is_what_a_reload_says() {
    let changes = diff(&parse(REQUIRED).unwrap(), &parse(EVERY_KEY).unwrap());
    assert!(changes.len() > 80, "{changes:?}");
    for change in changes {
        // A member's name stands between: `member.node1.votes`.
        let (section, name) = (change.key.split('.').next().unwrap(), change.key.rsplit('.').next().unwrap());
        assert_eq!(
            change.applies,
            Key::named(&format!("{section}.{name}")).unwrap().applies,
            "{}",
            change.key
        );
    }
}

#[test]
fn words_and_bounds_are_reported() {
    let mut with_words = 0;
    for key in Key::all() {
        let remedy = said_of(key.section(), key.name(), "1979-05-27");
        let Some(words) = remedy.strip_prefix("write one of ") else { continue };
        with_words += 1;
        for word in words.split(", ") {
            assert!(row(key).contains(word), "{} may be {word}", key.path);
        }
    }
    assert!(with_words >= 9, "{with_words}");
    for (key, bound) in [
        ("log.incidents_max", INCIDENTS_MAX.to_string()),
        ("timing.preset", format!("{}s", pgfo_config::STALL_SECONDS.end())),
        ("log.size_max", LOG_SIZE_MIN.to_string()),
        ("failover.priority", PRIORITY_MAX.to_string()),
        ("replication.standbys", STANDBYS_MAX.to_string()),
        ("escalation.attempts", ATTEMPTS_MAX.to_string()),
    ] {
        assert!(Key::named(key).unwrap().description.contains(&bound), "{key}: {bound}");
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
