//! Generates the sections of `docs/commands.md` from the help texts, and checks the manual's examples against those texts.
//! `UPDATE_GOLDEN=1` rewrites the page.

use pgfo_events::MemberId;
use pgfo_host::exit::Exit;
use pgfo_operator::{Action, Adoption};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const DOCS: &str = include_str!("../../docs/commands.md");
/// The line that separates the page's introduction from its generated part.
const MARKER: &str = "<!-- The rest is generated from the help texts: UPDATE_GOLDEN=1 cargo test --test config command_docs -->\n";

/// Returns the help text of a command, with each paragraph on one line.
fn help(command: &[&str]) -> String {
    let mut pgfo = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    let said = pgfo.args(command).arg("--help").env("COLUMNS", "10000").output().unwrap();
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

/// Returns a text of the help as a Markdown sentence. clap omits the last period, and appends defaults in brackets.
fn sentence(text: &str) -> String {
    let bracket = ["[default: ", "[possible values: "].iter().filter_map(|start| text.find(start)).min();
    let (text, brackets) = text.split_at(bracket.unwrap_or(text.len()));
    let mut sentence = text.trim().to_owned();
    if !sentence.is_empty() && !sentence.ends_with(['.', ':']) {
        sentence.push('.');
    }
    for (label, value) in brackets.split_terminator(']').filter_map(|bracket| bracket.split_once(": ")) {
        let label = if label.ends_with("default") { "Default" } else { "Values" };
        sentence += &format!(" {label}: `{value}`.");
    }
    sentence.trim().to_owned()
}

/// Returns the section of a command, followed by those of its subcommands.
fn section(command: &[&str]) -> String {
    let help = help(command);
    let (about, rest) = help.split_once("\n\nUsage: ").unwrap();
    let (usage, rest) = rest.split_once("\n\n").unwrap();
    let mut rows: Vec<(&str, String)> = Vec::new();
    let (mut heading, mut notes) = ("", String::new());
    for line in rest.lines().filter(|line| !line.trim().is_empty()) {
        let text = line.trim();
        match line.len() - line.trim_start().len() {
            0 if text.ends_with(':') => heading = text,
            0 => notes += &format!("\n{text}\n"),
            _ if heading == "Commands:" => {}
            1..=6 => {
                let (name, meaning) = text.split_once("  ").unwrap_or((text, ""));
                rows.push((name, sentence(meaning)));
            }
            _ => {
                let more = match text.strip_prefix("- ").and_then(|value| value.split_once(':')) {
                    Some((value, meaning)) => format!("<br>`{value}`: {}", sentence(meaning)),
                    None => format!(" {}", sentence(text)),
                };
                rows.last_mut().unwrap().1 += &more;
            }
        }
    }
    let mut page = format!("\n{} pgfo {}\n", "#".repeat(command.len() + 2), command.join(" "));
    page += &format!("\n```text\n{usage}\n```\n");
    for paragraph in about.split("\n\n") {
        page += &format!("\n{}\n", sentence(paragraph));
    }
    // The introduction describes `--help`, `--cluster`, and `--config` where it has its usual default. Only development builds show `--plant`.
    rows.retain(|(name, meaning)| {
        !["-h, --help", "--plant <NAME>"].contains(name)
            && !meaning.ends_with("instead of a configuration file.")
            && !meaning.ends_with("`/etc/pgfo/pgfo.toml`.")
    });
    if !rows.is_empty() {
        page += "\n| Argument | Meaning |\n| --- | --- |\n";
    }
    for (name, meaning) in rows {
        page += &format!("| `{}` | {} |\n", name.replace('|', "\\|"), meaning.trim().replace('|', "\\|"));
    }
    page += &notes;
    for part in subcommands(&help) {
        page += &section(&[command, &[part]].concat());
    }
    page
}

#[test]
fn the_page_has_the_help_text_of_every_command() {
    let (introduction, _) = DOCS.split_once(MARKER).unwrap();
    let mut page =
        format!("{introduction}{MARKER}\n## Commands by task\n\n| Task | Commands |\n| --- | --- |\n");
    let mut sections = String::new();
    for (task, names) in groups(&help(&[])) {
        let links: Vec<String> = names.iter().map(|name| format!("[`{name}`](#pgfo-{name})")).collect();
        page += &format!("| {task} | {} |\n", links.join(", "));
        sections += &format!("\n## {task}\n");
        sections.extend(names.iter().map(|name| section(&[name])));
    }
    page += &sections;
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/commands.md"), page).unwrap();
        return;
    }
    for (stored, generated) in DOCS.lines().zip(page.lines()) {
        assert_eq!(stored, generated, "UPDATE_GOLDEN=1 rewrites docs/commands.md");
    }
    assert_eq!(DOCS.len(), page.len(), "UPDATE_GOLDEN=1 rewrites docs/commands.md");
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

#[test]
fn the_examples_of_the_manual_use_commands_and_options_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let docs = std::fs::read_dir(root.join("docs")).unwrap().map(|entry| entry.unwrap().path());
    let pages = docs.filter(|path| path.is_file()).chain([root.join("README.md")]);
    let mut checked = 0;
    for path in pages {
        let text = std::fs::read_to_string(&path).unwrap();
        let blocks = text.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
        for line in blocks.flat_map(str::lines) {
            // A command begins a line, or follows a prompt or `sudo`.
            let words = line.split_whitespace().skip_while(|word| word.ends_with('#') || *word == "sudo");
            let words: Vec<&str> = words.take_while(|word| !["#", "|", "&&"].contains(word)).collect();
            let ["pgfo", name, rest @ ..] = words.as_slice() else { continue };
            let mut known = help(&[name]);
            if let Some(part) = rest.first().filter(|part| subcommands(&known).contains(part)) {
                known = help(&[name, part]);
            }
            // The options in a quoted value are those of another program.
            let used = rest.join(" ").split('\'').step_by(2).collect::<String>();
            assert!(options(&used).is_subset(&options(&known)), "{}: {line}", path.display());
            checked += 1;
        }
    }
    assert!(checked > 50, "{checked}");
}

#[test]
fn every_exit_code_is_documented_once() {
    let (_, table) = DOCS.split_once("| Code | Meaning |\n").unwrap();
    let rows = table.lines().skip(1).take_while(|line| line.starts_with('|'));
    let documented: Vec<u8> =
        rows.map(|row| row.split('|').nth(1).unwrap().trim().parse().unwrap()).collect();
    assert_eq!(documented, Exit::ALL.map(Exit::code));
}

/// The status gives these arguments to scripts. A missing configuration file shows that the command line was accepted.
#[test]
fn every_advised_command_line_is_accepted() {
    let member = MemberId(1);
    let all_options = Adoption {
        member,
        is_primary_gone: true,
        are_others_gone: true,
        replaces_history: true,
        accepts_data_loss: true,
        accepts_difference: true,
    };
    let locations = || vec!["a".to_owned(), "b".to_owned()];
    let settings = pgfo_simulator::Scenario::default().settings(member);
    for action in [
        Action::Adopt(Adoption::of(member)),
        Action::Adopt(all_options),
        Action::Resume { is_primary_gone: true },
        Action::Rejoin { member, rebuild: true },
        Action::SwitchOver(None),
        Action::SwitchOver(Some(member)),
        Action::Remove(member),
        Action::TakeOver(locations()),
        Action::Abandon(locations()),
        Action::RejoinLocation("a".to_owned()),
    ] {
        let mut pgfo = Command::new(env!("CARGO_BIN_EXE_pgfo"));
        let said = pgfo
            .args(action.arguments(&settings))
            .args(["--config", "/nonexistent/pgfo.toml"])
            .output()
            .unwrap();
        let error = String::from_utf8(said.stderr).unwrap();
        assert!(error.contains("/nonexistent/pgfo.toml") && !error.contains("Usage:"), "{action:?}: {error}");
    }
}

/// The completion of advice knows the commands without asking clap.
#[test]
fn advice_gets_only_options_that_its_command_has() {
    let top = help(&[]);
    for name in listed(&top) {
        let own = help(&[name]);
        let actions = Vec::from_iter(subcommands(&own).into_iter().map(|action| vec![name, action]));
        for command in if actions.is_empty() { vec![vec![name]] } else { actions } {
            let advice = format!("`pgfo {} --option`", command.join(" "));
            let completed =
                pgfo_system::advice::for_hosts(&pgfo_system::advice::for_cluster(&advice, "shop"), "node1");
            let text = help(&command);
            let has = |option: &str| text.lines().any(|line| line.trim_start().starts_with(option));
            assert_eq!(completed.contains("--on "), has("--on "), "{command:?}");
            assert!(!completed.contains("--cluster ") || has("--cluster "), "{command:?}");
        }
    }
}
