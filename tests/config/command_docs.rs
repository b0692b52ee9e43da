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

/// Returns each heading of a help text that lists commands, with these commands.
fn groups(help: &str) -> Vec<(&str, Vec<&str>)> {
    let lists = help.split("\n\n").filter_map(|paragraph| paragraph.split_once(":\n"));
    let groups = lists.map(|(heading, list)| {
        let names = list.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let is_command = |name: &&str| name.starts_with(char::is_lowercase) && *name != "help";
        (heading, names.filter(is_command).collect::<Vec<_>>())
    });
    groups.filter(|(_, names)| !names.is_empty()).collect()
}

/// Returns the commands that the top-level help text lists.
fn listed(help: &str) -> BTreeSet<&str> {
    groups(help).into_iter().flat_map(|(_, names)| names).collect()
}

/// Returns the subcommands that the help text of a command lists.
fn subcommands(help: &str) -> Vec<&str> {
    groups(help)
        .into_iter()
        .filter(|(heading, _)| *heading == "Commands")
        .flat_map(|(_, names)| names)
        .collect()
}

#[test]
fn the_help_groups_the_commands_as_the_page_does() {
    let (_, table) = DOCS.split_once("| task | commands |\n").unwrap();
    let rows = table.lines().skip(1).take_while(|line| line.starts_with('|'));
    let documented: Vec<(&str, Vec<&str>)> = rows
        .map(|row| (row.split(['[', ']']).nth(1).unwrap(), row.split('`').skip(1).step_by(2).collect()))
        .collect();
    assert_eq!(groups(&help(&[])), documented);
}

/// The man pages are generated from the definitions of the commands, without the groups.
#[test]
fn the_help_lists_every_command_that_has_a_man_page() {
    let prefix = tempfile::tempdir().unwrap();
    let generated = Command::new(env!("CARGO_BIN_EXE_pgfo")).arg("generate").arg(prefix.path()).status();
    assert!(generated.unwrap().success());
    let pages = std::fs::read_dir(prefix.path().join("share/man/man1")).unwrap();
    let pages: Vec<String> = pages.map(|page| page.unwrap().file_name().into_string().unwrap()).collect();
    let commands: BTreeSet<&str> =
        pages.iter().filter_map(|page| page.strip_prefix("pgfo-")?.split(['-', '.']).next()).collect();
    assert_eq!(listed(&help(&[])), commands, "add a new command to GROUPS in src/cli/help.rs");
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
        for part in subcommands(&help(&[name])) {
            assert!(text.contains(&format!("\n#### pgfo {name} {part}\n")), "pgfo {name} {part}");
        }
    }
}

#[test]
fn options_that_are_named_exist() {
    let mut named = 0;
    for (name, text) in sections() {
        let mut all = help(&[name]);
        for part in subcommands(&all.clone()) {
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
