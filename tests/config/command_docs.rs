//! `docs/commands.md` against the program: every command, no option that it doesn't have, every exit code.

use pgfo::exit::Exit;
use std::collections::BTreeSet;
use std::process::Command;

const DOCS: &str = include_str!("../../docs/commands.md");

fn help(command: &[&str]) -> String {
    let said = Command::new(env!("CARGO_BIN_EXE_pgfo")).args(command).arg("--help").output().unwrap();
    assert!(said.status.success(), "{command:?}");
    String::from_utf8(said.stdout).unwrap()
}

/// The commands that a help lists.
fn listed(help: &str) -> BTreeSet<&str> {
    let list = help.split_once("\nCommands:\n").map_or("", |(_, list)| list.split("\n\n").next().unwrap());
    let names = list.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !name.is_empty() && *name != "help").collect()
}

fn options(text: &str) -> BTreeSet<&str> {
    let is_part = |c: char| c.is_ascii_lowercase() || c == '-';
    text.split(|c| !is_part(c))
        .filter(|word| word.starts_with("--") && !word.trim_matches('-').is_empty())
        .collect()
}

/// Returns the name and the text of each command's section, including the sections of its subcommands.
fn sections() -> Vec<(&'static str, &'static str)> {
    let sections = DOCS.split("\n### pgfo ").skip(1);
    sections.map(|text| text.split("\n## ").next().unwrap().split_once('\n').unwrap()).collect()
}

#[test]
fn every_command_is_documented_once_and_no_other() {
    let all = help(&[]);
    let documented: Vec<&str> = sections().into_iter().map(|(name, _)| name).collect();
    assert_eq!(documented.iter().copied().collect::<BTreeSet<_>>(), listed(&all));
    assert_eq!(documented.len(), listed(&all).len(), "{documented:?}");
    for (name, text) in sections() {
        for part in listed(&help(&[name])) {
            assert!(text.contains(&format!("\n#### pgfo {name} {part}\n")), "pgfo {name} {part}");
        }
    }
}

#[test]
fn options_that_are_named_exist() {
    let mut named = 0;
    for (name, text) in sections() {
        let mut all = help(&[name]);
        for part in listed(&all.clone()) {
            all += &help(&[name, part]);
        }
        let (documented, there) = (options(text), options(&all));
        assert!(documented.is_subset(&there), "pgfo {name}: {:?}", documented.difference(&there));
        named += documented.len();
    }
    assert!(named > 20, "{named}");
}

#[test]
fn every_exit_code_is_documented_once() {
    let (_, table) = DOCS.split_once("| code | meaning |\n").unwrap();
    let rows = table.lines().skip(1).take_while(|line| line.starts_with('|'));
    let documented: Vec<u8> =
        rows.map(|row| row.split('|').nth(1).unwrap().trim().parse().unwrap()).collect();
    assert_eq!(documented, Exit::ALL.map(Exit::code));
}
