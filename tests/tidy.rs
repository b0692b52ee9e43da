//! Checks the project conventions that the compiler cannot check: import cycles, module headers, citations, style and wording.

use pgfo_core::{BASELINE_REVISION, CORE_REVISION};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Returns every file below `dir` whose name ends with `ending`.
fn files(dir: &str, ending: &str) -> Vec<PathBuf> {
    fn walk(dir: &Path, ending: &str, out: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                walk(&path, ending, out);
            } else if path.to_string_lossy().ends_with(ending) {
                out.push(path);
            }
        }
    }
    let mut out = Vec::new();
    walk(&Path::new(env!("CARGO_MANIFEST_DIR")).join(dir), ending, &mut out);
    assert!(!out.is_empty(), "no files found below {dir}");
    out
}

/// Returns the numbered lines of a file, without its unit tests and comments.
fn code(path: &Path) -> Vec<(usize, String)> {
    let text = std::fs::read_to_string(path).unwrap();
    text.lines()
        .enumerate()
        .take_while(|(_, line)| !line.starts_with("#[cfg(test)]"))
        .filter(|(_, line)| !line.trim_start().starts_with("//"))
        .map(|(at, line)| (at + 1, line.to_owned()))
        .collect()
}

/// The directories below `src/` whose modules still import each other in a cycle.
const WITH_CYCLES: [&str; 2] = [
    // Candidacy, lease and promotion are parts of one state machine, and each reads the state of the others.
    "core/promoter",
    // `World` holds the state of every simulated component, and each component acts on the whole `World`.
    "simulator",
];

/// Files that import each other cannot be read one at a time.
#[test]
fn files_import_each_other_in_no_circle() {
    let mut cycles = cycles();
    for directory in WITH_CYCLES {
        assert!(cycles.remove(directory).is_some(), "{directory} has no cycle: remove it from WITH_CYCLES");
    }
    assert!(cycles.is_empty(), "in a cycle, or importing one: {cycles:?}");
    // The modules that read logs must not depend on the analysis of incidents.
    let reads = |path: &PathBuf| path.parent().unwrap().ends_with("analysis") && !path.ends_with("mod.rs");
    let names_one = |path: &PathBuf| code(path).iter().any(|(_, line)| line.contains("incidents::"));
    let found: Vec<PathBuf> =
        files("src/log/analysis", ".rs").into_iter().filter(reads).filter(names_one).collect();
    assert!(found.is_empty(), "these files must not import `incidents`: {found:?}");
}

/// Expands the path or `use` tree at the start of `text` into `paths`, and returns the remaining text.
fn expand<'a>(mut text: &'a str, mut path: Vec<&'a str>, paths: &mut Vec<Vec<&'a str>>) -> &'a str {
    loop {
        if text.starts_with('{') {
            while !text.starts_with('}') {
                text = expand(text[1..].trim_start(), path.clone(), paths);
                text = &text[text.find([',', '}']).unwrap()..];
            }
            return &text[1..];
        }
        let (name, rest) = text.split_at(text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap());
        path.push(name);
        let Some(next) = rest.strip_prefix("::") else {
            paths.push(path);
            return rest;
        };
        text = next;
    }
}

/// Returns, for each directory below `src/`, the modules that are in an import cycle or import one. A module includes its
/// submodules. Imports of a parent's items and re-exports are not followed.
fn cycles() -> BTreeMap<String, Vec<String>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut directories: BTreeMap<String, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for file in files("src", ".rs").into_iter().filter(|file| !file.ends_with("tests.rs")) {
        let name = file.strip_prefix(&root).unwrap().with_extension("");
        let module: Vec<&str> =
            name.to_str().unwrap().split('/').filter(|part| !["mod", "lib"].contains(part)).collect();
        let text: String = code(&file).into_iter().map(|(_, line)| line + "\n").collect();
        let mut paths = Vec::new();
        for (at, _) in text.match_indices("super::").chain(text.match_indices("crate::")) {
            if !text[..at].ends_with("::") && !text[..at].ends_with("(in ") {
                expand(&text[at..], Vec::new(), &mut paths);
            }
        }
        for path in paths {
            let mut target = module.clone();
            for part in path {
                match part {
                    "crate" => target.truncate(1),
                    "super" => _ = target.pop(),
                    _ => target.push(part),
                }
            }
            if let Some(at) = module.iter().zip(&target).position(|(a, b)| a != b) {
                let imports = directories.entry(module[..at].join("/")).or_default();
                imports.entry(module[at].to_owned()).or_default().insert(target[at].to_owned());
            }
        }
    }
    assert!(directories.len() > 20, "hardly any import was found");
    for imports in directories.values_mut() {
        // A module that imports none of the remaining modules is in no cycle.
        while let Some(free) = imports
            .keys()
            .find(|name| !imports[*name].iter().any(|other| imports.contains_key(other)))
            .cloned()
        {
            imports.remove(&free);
        }
    }
    directories.retain(|_, left| !left.is_empty());
    directories.into_iter().map(|(directory, left)| (directory, left.into_keys().collect())).collect()
}

#[test]
fn modules_say_what_they_own() {
    let missing: Vec<String> = files("src", ".rs")
        .into_iter()
        .chain(files("replay/src", ".rs"))
        .filter(|path| !std::fs::read_to_string(path).unwrap().starts_with("//!"))
        .map(|path| path.display().to_string())
        .collect();
    assert!(missing.is_empty(), "no module header: {missing:?}");
}

#[test]
fn a_closed_pipe_ends_no_command() {
    let mut found = Vec::new();
    for path in files("src/cli", ".rs") {
        for (line, text) in code(&path) {
            if text.replace("eprint", "").contains("print!(")
                || text.replace("eprint", "").contains("println!(")
            {
                found.push(format!(
                    "{}:{line}: printing panics on a closed pipe; write to `pipe::stdout()`",
                    path.display()
                ));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Returns the places of the lines in `src/` and `replay/src/` that match, without unit tests and comments.
fn places(matches: impl Fn(&str) -> bool) -> Vec<String> {
    let sources = files("src", ".rs").into_iter().chain(files("replay/src", ".rs"));
    let mut found = Vec::new();
    for path in sources.filter(|path| !path.ends_with("tests.rs")) {
        let lines = code(&path).into_iter().filter(|(_, line)| matches(line.trim()));
        found.extend(lines.map(|(at, _)| format!("{}:{at}", path.display())));
    }
    found
}

/// A form that is hard to read: what to write instead, the number of lines that still have it, and how to recognize such a line.
type HardForm = (&'static str, usize, fn(&str) -> bool);

const HARD_FORMS: [HardForm; 7] = [
    ("an early return with its reason instead of `.filter(|_| condition)`", 552, |line| {
        line.contains(".filter(|_|")
    }),
    ("`if` and `else` instead of a `match` on a Boolean", 214, |line| line.starts_with("true =>")),
    ("an enum or a `Refusal` instead of a `String` as an error", 290, |line| {
        line.split_once("Result<").is_some_and(|(_, types)| types.contains(", String>"))
    }),
    ("one statement each instead of an assignment to a tuple", 235, |line| {
        let target = line.split_once(") =").filter(|(_, value)| !value.starts_with(['>', '=']));
        target.is_some_and(|(target, _)| target.starts_with('(') && target.contains(", "))
    }),
    ("a noun instead of `it` in a nested closure", 200, |line| {
        line.contains("|it|") && line.matches("(|").count() > 1
    }),
    ("a name with its subject instead of `Shared`, `State` or `Progress`", 33, |line| {
        let words: Vec<&str> = line.split([' ', '<', '(']).collect();
        words.windows(2).any(|pair| matches!(pair, ["struct" | "enum", "Shared" | "State" | "Progress"]))
    }),
    ("a statement of its own for a planted bug", 117, |line| {
        line.contains("planted(") && (line.contains("&&") || line.contains("||"))
    }),
];

/// Each number may only fall.
#[test]
fn forms_that_are_hard_to_read_do_not_spread() {
    let mut wrong = Vec::new();
    for (instead, limit, matches) in HARD_FORMS {
        let count = places(matches).len();
        if count > limit {
            wrong.push(format!("{count} lines exceed the limit of {limit}: write {instead}"));
        } else if count < limit {
            wrong.push(format!("lower the limit from {limit} to {count} for {instead}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A reader of the rules has to consider only this release and the last one.
#[test]
fn the_rules_have_no_history_before_the_last_release() {
    let releases = include_str!("releases.txt").lines().filter(|line| !line.starts_with('#'));
    let revisions = releases.map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap());
    // This revision may have been released already. Its rows then stay until a rule changes again.
    let previous = revisions.filter(|revision| *revision < CORE_REVISION).max();
    assert_eq!(Some(BASELINE_REVISION), previous, "raise the baseline, and delete the rows up to it");

    let (_, table) = include_str!("../src/core/revision.rs").split_once("\nchanges! {").unwrap();
    for row in table.lines().filter(|line| !line.contains("///") && line.contains(" = ")) {
        assert!(
            row.ends_with(&format!(" = {CORE_REVISION},")),
            "delete this row and its old behavior: {row}"
        );
    }
    for (call, limit) in [(".applies(", 30), (".predates(", 10)] {
        let branches = places(|line| line.contains(call));
        assert!(branches.len() <= limit, "more than {limit} branches on the revision: {branches:#?}");
    }
}

/// The name of a stored scenario states the property that must hold, not the seed that it came from.
#[test]
fn kept_scenarios_say_what_they_show() {
    let unnamed: Vec<PathBuf> = files("tests/scenarios", ".json")
        .into_iter()
        .filter(|path| {
            let text = std::fs::read_to_string(path).unwrap();
            let scenario: serde_json::Value = serde_json::from_str(&text).unwrap();
            let name = scenario["name"].as_str().unwrap_or_default().trim().to_lowercase();
            name.is_empty() || name.starts_with("seed")
        })
        .collect();
    assert!(unnamed.is_empty(), "\"name\" must state the property that holds: {unnamed:?}");
}

/// Every source file that a rule or a step of the architecture page's walks names must exist.
#[test]
fn rules_and_walks_name_files_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |page: &str| std::fs::read_to_string(root.join("docs").join(page)).unwrap();
    let (rules, architecture) = (read("protocol.md"), read("architecture.md"));
    let walks = architecture.split("paths are relative to `src/`.").skip(1);
    let walks: Vec<&str> = walks.map(|walk| walk.split("\n#").next().unwrap()).collect();
    assert_eq!(walks.len(), 2);
    let words = walks.into_iter().chain([rules.as_str()]).flat_map(|text| text.split('`'));
    let named = words.filter(|word| word.ends_with(".rs") && !word.contains(' '));
    let missing: Vec<&str> = named.filter(|file| !root.join("src").join(file).is_file()).collect();
    assert!(missing.is_empty(), "the manual names files that do not exist: {missing:?}");
}

/// A reader who searches a file for a rule's number finds the code that implements the rule.
#[test]
fn files_cite_the_rules_that_name_them() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(root.join("docs/protocol.md")).unwrap();
    let (rules, _) = page.split_once("\n## Invariants").unwrap();
    let (mut checked, mut missing) = (0, Vec::new());
    for rule in rules.split("\n- **").skip(1) {
        let (number, text) = rule.split("\n## ").next().unwrap().split_once("**").unwrap();
        for file in text.split('`').filter(|word| word.ends_with(".rs") && !word.contains(' ')) {
            let code = std::fs::read_to_string(root.join("src").join(file)).unwrap_or_default();
            checked += 1;
            if !code.split(|c: char| !c.is_alphanumeric()).any(|word| word == number) {
                missing.push(format!("src/{file} does not mention {number}"));
            }
        }
    }
    assert!(checked > 100, "only {checked} file names were found");
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

/// Words that a DBA would not understand, each with the standard term. A word is listed only if it has no ordinary use here.
const PRIVATE_WORDS: [(&[&str], &str); 13] = [
    (&["give over", "gives over", "giving over", "given over", "gave over"], "switch over"),
    (&["make whole", "makes whole", "made whole"], "rejoin"),
    (&["foresight", "foreseen"], "readiness check"),
    (&["deed", "deeds"], "action"),
    (&["mend", "mends", "mended", "mending"], "fix"),
    (&["anew"], "again"),
    (&["wish", "wishes"], "request"),
    (&["testimony", "testimonies"], "pre-vote response"),
    (&["vouch", "vouches", "vouched"], "confirm"),
    (&["stranger", "strangers", "unshown"], "unidentified"),
    (&["not heard"], "unreachable"),
    (&["untold"], "suppressed"),
    (&["nobody", "somebody", "whoever"], "no member, a client or the operator"),
];

/// Identifiers that are also configuration keys, JSON keys, or names in scenario files and on the command line.
const STORED_NAMES: [&str; 12] = [
    "testimony_timeout",
    "testimony_ms",
    "AdoptVouched",
    "ResumeVouched",
    "BetweenDeeds",
    "GaveOver",
    "RegisteredAnew",
    "StrangerRefused",
    "StrangerLeads",
    "SupersededUntold",
    "PromotesWhoeverRuns",
    "\"vouched\":",
];

/// Returns a line without its stored names. In Rust, these include the string literals that consist of at most three plain words:
/// serde names, JSON values and keys. In Markdown, they include the words in backticks.
fn without_stored_names(line: &str, quote: char) -> String {
    let is_name = |part: &str| {
        part.split(' ').count() <= 3 && part.chars().all(|c| c.is_alphanumeric() || " -_".contains(c))
    };
    let line = STORED_NAMES.iter().fold(line.to_owned(), |line, name| line.replace(name, " "));
    let parts = line.split(quote).enumerate();
    parts
        .filter(|(at, part)| at % 2 == 0 || !is_name(part))
        .map(|(_, part)| part)
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn texts_and_identifiers_use_no_private_words() {
    let readme = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md");
    let pages = files("docs", ".md").into_iter().chain([readme]).map(|path| (path, '`'));
    let mut found = Vec::new();
    for (path, quote) in files("src", ".rs").into_iter().map(|path| (path, '"')).chain(pages) {
        let text = std::fs::read_to_string(&path).unwrap();
        // This quick search spares most files the slower search by lines.
        let letters = text.to_ascii_lowercase().replace([' ', '_', '-'], "");
        if !PRIVATE_WORDS
            .iter()
            .flat_map(|(words, _)| *words)
            .any(|word| letters.contains(&word.replace(' ', "")))
        {
            continue;
        }
        for (at, line) in text.lines().enumerate() {
            // Every word, also in snake case and camel case, is put between spaces.
            let (mut words, mut last) = (String::from(" "), ' ');
            for c in without_stored_names(line, quote).chars().chain([' ']) {
                if c.is_uppercase() && last.is_lowercase() {
                    words.push(' ');
                }
                words.push(if c.is_alphabetic() { c.to_ascii_lowercase() } else { ' ' });
                last = c;
            }
            for (private, standard) in PRIVATE_WORDS {
                let is_used = |word: &&&str| words.contains(**word) && words.contains(&format!(" {word} "));
                if let Some(word) = private.iter().find(is_used) {
                    found.push(format!("{}:{}: replace \"{word}\" with: {standard}", path.display(), at + 1));
                }
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// A path may name a huge file, a device or a FIFO. Only the kernel's files in /proc are known to end.
#[test]
fn files_are_read_with_a_size_limit() {
    let unbounded = ["fs::read(", "fs::read_to_string(", ".read_to_end(", ".read_to_string(", "pem_file"];
    let mut found = Vec::new();
    for path in files("src", ".rs").into_iter().filter(|path| !path.ends_with("tests.rs")) {
        let lines = code(&path);
        for pair in lines.windows(2) {
            let ((_, before), (at, line)) = (&pair[0], &pair[1]);
            let is_bounded = line.contains("/proc") || line.contains(".take(") || before.contains(".take(");
            if unbounded.iter().any(|call| line.contains(call)) && !is_bounded {
                found.push(format!("{}:{at}", path.display()));
            }
        }
    }
    assert!(found.is_empty(), "read these files with `pgfo_system::limited`: {found:#?}");
}

/// `cargo install --git` requires that exactly one package in the repository has an executable.
#[test]
fn there_is_one_program_to_install() {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    let args = ["metadata", "--no-deps", "--offline", "--format-version", "1"];
    let said = cargo.args(args).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    let said: serde_json::Value = serde_json::from_slice(&said.stdout).unwrap();
    let packages = said["packages"].as_array().unwrap();
    let is_program = |target: &serde_json::Value| target["kind"][0] == "bin";
    let with: Vec<_> =
        packages.iter().filter(|p| p["targets"].as_array().unwrap().iter().any(is_program)).collect();
    assert_eq!(with.iter().map(|p| p["name"].as_str().unwrap()).collect::<Vec<_>>(), ["pgfo"]);
}

/// The development dependencies enable these features, which must not reach the executable that `cargo build` makes.
#[test]
fn a_release_has_no_planted_bugs_and_no_fault_injection() {
    let features = |edges: &str| {
        let mut cargo = std::process::Command::new(env!("CARGO"));
        cargo.args(["tree", "--frozen", "--format", "{f}", "--edges", edges]);
        let output = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout).unwrap();
        ["planted-bugs", "fault-injection"].map(|feature| text.contains(feature))
    };
    assert_eq!(features("normal,build,dev"), [true, true]);
    assert_eq!(features("normal,build"), [false, false]);
}

/// `scripts/test` selects these tests by name, so one with another name would never run.
#[test]
fn a_test_that_needs_root_is_named_so() {
    for path in files("src", ".rs").into_iter().chain(files("tests", ".rs")) {
        let text = std::fs::read_to_string(&path).unwrap();
        for (line, next) in text.lines().zip(text.lines().skip(1)) {
            let needs_root = line.trim_start().starts_with("#[ignore = \"needs root");
            assert_eq!(
                needs_root,
                next.trim_start().trim_start_matches("async ").starts_with("fn as_root_"),
                "{}: {next}",
                path.display()
            );
        }
    }
}
