//! House rules that the compiler does not know: what decides is pure, and texts speak of the project.

use std::path::{Path, PathBuf};

/// Returns every file below `dir` whose name ends like that.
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
    assert!(!out.is_empty(), "nothing below {dir}");
    out
}

/// The code of a file without its unit tests and comments, line by line.
fn code(path: &Path) -> Vec<(usize, String)> {
    let text = std::fs::read_to_string(path).unwrap();
    text.lines()
        .enumerate()
        .take_while(|(_, line)| !line.starts_with("#[cfg(test)]"))
        .filter(|(_, line)| !line.trim_start().starts_with("//"))
        .map(|(at, line)| (at + 1, line.to_owned()))
        .collect()
}

/// A file that two others lean on in a circle can't be read without them.
#[test]
fn files_import_each_other_in_no_circle() {
    for room in ["src/actors", "src/analysis"] {
        no_circle(room);
    }
    // What reads logs knows nothing of the incidents that are found in them.
    let reads = |path: &PathBuf| path.parent().unwrap().ends_with("analysis") && !path.ends_with("mod.rs");
    let names_one = |path: &PathBuf| code(path).iter().any(|(_, line)| line.contains("incidents::"));
    let found: Vec<PathBuf> =
        files("src/analysis", ".rs").into_iter().filter(reads).filter(names_one).collect();
    assert!(found.is_empty(), "looks for incidents: {found:?}");
}

fn no_circle(room: &str) {
    let mut imports: std::collections::BTreeMap<String, Vec<String>> = std::collections::BTreeMap::new();
    for path in files(room, ".rs") {
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        let text: String = code(&path).into_iter().map(|(_, line)| line + "\n").collect();
        let is_name = |c: char| c.is_alphanumeric() || c == '_';
        let named = text.split("super::").skip(1).map(|rest| rest.split(|c| !is_name(c)).next().unwrap());
        let others = named.map(str::to_owned).filter(|other| *other != name);
        imports.insert(name.clone(), others.collect());
    }
    assert!(imports.values().map(Vec::len).sum::<usize>() > 50, "hardly any import was found");
    // Whoever imports none that is left is no part of a circle.
    while let Some(free) =
        imports.keys().find(|name| !imports[*name].iter().any(|other| imports.contains_key(other))).cloned()
    {
        imports.remove(&free);
    }
    let left: Vec<_> = imports.keys().collect();
    assert!(left.is_empty(), "in a circle, or importing one: {left:?}");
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
                found.push(format!("{}:{line}: panics there; write to `pipe::stdout()`", path.display()));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// A kept scenario says in one sentence what has to hold, not which seed it came from.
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
    assert!(unnamed.is_empty(), "say in \"name\" what has to hold: {unnamed:?}");
}

/// Whoever looks for a rule finds the file that keeps it.
#[test]
fn rules_name_files_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let rules = std::fs::read_to_string(root.join("docs/protocol.md")).unwrap();
    let named = rules.split('`').filter(|word| word.ends_with(".rs") && !word.contains(' '));
    let missing: Vec<&str> = named.filter(|file| !root.join("src").join(file).is_file()).collect();
    assert!(missing.is_empty(), "docs/protocol.md names what is not there: {missing:?}");
}

/// `cargo install --git` takes a repository only if one of its packages has a program.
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
