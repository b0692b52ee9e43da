//! Writes and compiles a package that contains the core with the selected mutants, and its checks. Mutants that do not compile are
//! omitted.

use crate::hash::hash;
use crate::places::{MutationSite, instrument};
use anyhow::{Context, bail};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The directories of the core.
const CORE: [&str; 2] = ["src/core", "src/events"];
/// The directories that simulations need in addition.
const SIMULATOR: [&str; 5] =
    ["src/story", "src/simulator", "tests/scenarios", "tests/golden/courses", "tests/golden/decisions"];

/// The checks that a package contains.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Only the core's tests. They take milliseconds, so the package is not optimized.
    Core,
    /// The simulator and its tests too. The package is optimized.
    Simulator,
}

impl Scope {
    const fn name(self) -> &'static str {
        match self {
            Self::Core => "core",
            Self::Simulator => "simulator",
        }
    }
}

/// Returns whether a file implements rules, and is therefore mutated.
fn keeps_rules(file: &str) -> bool {
    let reported = ["planted.rs", "shape.rs", "projection.rs", "stored.rs", "states.rs", "mod.rs", "lib.rs"];
    let core =
        file.starts_with("src/core/") && !reported.iter().any(|name| file.ends_with(&format!("/{name}")));
    let apart = file.starts_with("src/core/guard/") || file == "src/core/admission.rs";
    let others = ["src/core/promoter/mod.rs", "src/core/guard/state.rs", "src/events/quorum_commit.rs"];
    core && !apart || others.contains(&file)
}

/// A compiled package.
pub(crate) struct Package {
    /// The test executable.
    pub(crate) program: PathBuf,
    /// The package's directory.
    pub(crate) at: PathBuf,
    /// The mutants in the package. A mutant's number is its index plus one.
    pub(crate) places: Vec<MutationSite>,
    /// Identifies the version of the sources.
    pub(crate) version: String,
}

fn files(root: &Path, dir: &str, out: &mut Vec<String>) -> anyhow::Result<()> {
    let mut entries: Vec<_> = std::fs::read_dir(root.join(dir))?.collect::<Result<_, _>>()?;
    entries.sort_by_key(std::fs::DirEntry::file_name);
    for entry in entries {
        let path = format!("{dir}/{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            files(root, &path, out)?;
        } else {
            out.push(path);
        }
    }
    Ok(())
}

fn write(path: &Path, text: &[u8]) -> anyhow::Result<()> {
    // An unchanged file is not written, so that Cargo does not compile it again.
    if std::fs::read(path).ok().as_deref() != Some(text) {
        std::fs::create_dir_all(path.parent().context("the path has no parent directory")?)?;
        std::fs::write(path, text).with_context(|| format!("could not write {}", path.display()))?;
    }
    Ok(())
}

/// The manifest has the workspace's features and profile, so that Cargo reuses the compiled dependencies.
const MANIFEST: &str = r#"[workspace]
[package]
name = "pgfo-changed"
version = "0.0.0"
edition = "2024"
[lib]
name = "pgfo"
doctest = false
[dependencies]
bincode = "=1.3.3"
memchr = "2"
pgfo-replay = { path = "REPLAY" }
humantime = "2"
serde = { version = "1", features = ["alloc", "derive", "rc"] }
serde_json = "1"
thiserror = "2"
[profile.dev]
debug = false
PROFILE
[profile.dev.package."*"]
opt-level = 1
debug = false
"#;

/// Returns all possible mutants, including those that do not compile.
pub(crate) fn sites(root: &Path) -> anyhow::Result<Vec<MutationSite>> {
    let (mut list, mut places) = (Vec::new(), Vec::new());
    for dir in CORE {
        files(root, dir, &mut list)?;
    }
    for file in list.iter().filter(|file| keeps_rules(file)) {
        instrument(file, &std::fs::read_to_string(root.join(file))?, &mut places, &|_| true)?;
    }
    Ok(places)
}

/// Writes the package below Cargo's target directory, and compiles it with the first `count` of the mutants in `ranked` that compile.
pub(crate) fn build(
    root: &Path,
    target: &Path,
    scope: Scope,
    ranked: &[String],
    count: usize,
) -> anyhow::Result<Package> {
    let at = &target.join("mutants").join(scope.name());
    let kept = target.join("mutants/left_out");
    let mut left_out: Vec<String> =
        std::fs::read_to_string(&kept).unwrap_or_default().lines().map(str::to_owned).collect();
    loop {
        let selected = ranked.iter().filter(|key| !left_out.contains(key)).take(count).collect();
        let (places, version) = source(root, at, scope, &selected)?;
        match compile(at, target)? {
            Ok(program) => return Ok(Package { program, at: at.to_owned(), places, version }),
            Err((numbers, text)) => {
                if numbers.is_empty() {
                    bail!("the mutated copy of the core does not compile:\n{text}");
                }
                eprintln!("{} mutants do not compile and are omitted", numbers.len());
                if std::env::var_os("MUTANTS_ERRORS").is_some() {
                    eprintln!("{text}");
                }
                left_out.extend(numbers.iter().map(|n| places[n - 1].key()));
                std::fs::write(&kept, left_out.join("\n"))?;
            }
        }
    }
}

/// Returns the test modules of a package, each with its path below `tests`, and appends their files to `list`.
fn test_modules(root: &Path, scope: Scope, list: &mut Vec<String>) -> anyhow::Result<Vec<(String, String)>> {
    let groups = [("roles", "member_support"), ("simulation", "simulate_support")];
    let mut tests = Vec::new();
    for (group, support) in &groups[..if scope == Scope::Core { 1 } else { 2 }] {
        files(root, &format!("tests/{group}/{support}"), list)?;
        tests.push(((*support).to_owned(), format!("{group}/{support}/mod.rs")));
        for entry in std::fs::read_dir(root.join("tests").join(group))? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if let Some(module) = name.strip_suffix(".rs")
                && (name.starts_with("core_") || name.starts_with("simulate_") || module == "planted_bugs")
            {
                let path = format!("{group}/{name}");
                let text = std::fs::read_to_string(root.join("tests").join(&path))?;
                // Tests that start the pgfo executable do not test the mutated core.
                let tests_copy = !text.contains("CARGO_BIN_EXE") && module != "simulate_courses";
                if tests_copy && (scope == Scope::Simulator || !text.contains("pgfo_simulator")) {
                    list.push(format!("tests/{path}"));
                    tests.push((module.to_owned(), path));
                }
            }
        }
    }
    tests.sort();
    Ok(tests)
}

/// Rewrites the paths in a file for the package, in which each crate of the workspace is a module.
fn in_one_crate(file: &str, text: &str) -> String {
    let mut text = match file.strip_prefix("src/").and_then(|rest| rest.split_once('/')) {
        Some((own, _)) => text.replace("crate::", &format!("crate::{own}::")),
        // In the workspace, the tests of the roles belong to a crate two levels below the root.
        None => text.replace("../../tests/", "tests/"),
    };
    for name in ["core", "events", "simulator", "story"] {
        text = text.replace(&format!("pgfo_{name}::"), &format!("crate::{name}::"));
    }
    // An exported macro is always at the root.
    for name in ["extensions", "ruled"] {
        text = text.replace(&format!("crate::events::{name}"), &format!("crate::{name}"));
    }
    text
}

fn source(
    root: &Path,
    at: &Path,
    scope: Scope,
    selected: &BTreeSet<&String>,
) -> anyhow::Result<(Vec<MutationSite>, String)> {
    let mut list = Vec::new();
    for dir in CORE.iter().chain(SIMULATOR.iter().filter(|_| scope == Scope::Simulator)) {
        files(root, dir, &mut list)?;
    }
    let tests = test_modules(root, scope, &mut list)?;
    list.sort();
    let mut places = Vec::new();
    let mut version = hash(include_bytes!("../inside/mutation.rs"));
    for file in list {
        let bytes = std::fs::read(root.join(&file))?;
        version = version.rotate_left(5) ^ hash(file.as_bytes()) ^ hash(&bytes);
        if !file.ends_with(".rs") {
            write(&at.join(&file), &bytes)?;
            continue;
        }
        let mut text = in_one_crate(&file, &String::from_utf8(bytes)?);
        if keeps_rules(&file) {
            let is_selected = |place: &MutationSite| selected.contains(&place.key());
            text = instrument(&file, &text, &mut places, &is_selected)?;
            version = version.rotate_left(5) ^ hash(text.as_bytes());
        }
        write(&at.join(file.replace("/lib.rs", "/mod.rs")), text.as_bytes())?;
    }
    let mut lib = String::from(
        "#![allow(warnings, clippy::all)]\nextern crate alloc;\npub mod core;\npub mod events;\npub mod mutation;\n",
    );
    if scope == Scope::Simulator {
        lib += "pub mod simulator;\npub mod story;\n#[cfg(test)] mod plays;\n";
        write(&at.join("src/plays.rs"), include_bytes!("../inside/plays.rs"))?;
    }
    for (module, path) in &tests {
        lib += &format!("#[cfg(test)] #[path = \"../tests/{path}\"] mod {module};\n");
    }
    write(&at.join("src/lib.rs"), lib.as_bytes())?;
    write(&at.join("src/count"), (places.len() + 1).to_string().as_bytes())?;
    write(&at.join("src/mutation.rs"), include_bytes!("../inside/mutation.rs"))?;
    let replay = root.join("replay").display().to_string();
    let profile = if scope == Scope::Core { "opt-level = 0" } else { "opt-level = 1\nincremental = false" };
    write(
        &at.join("Cargo.toml"),
        MANIFEST.replace("REPLAY", &replay).replace("PROFILE", profile).as_bytes(),
    )?;
    if !at.join("Cargo.lock").exists() {
        std::fs::copy(root.join("Cargo.lock"), at.join("Cargo.lock"))?;
    }
    Ok((places, format!("{version:016x}")))
}

/// Returns the executable, or else the compiler's errors and the numbers of the mutants on the affected lines.
type Compiled = Result<PathBuf, (BTreeSet<usize>, String)>;

fn compile(at: &Path, target: &Path) -> anyhow::Result<Compiled> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let made = Command::new(cargo)
        .args(["test", "--lib", "--no-run", "--offline", "--message-format=json"])
        .current_dir(at)
        .env("CARGO_TARGET_DIR", target)
        .stderr(Stdio::inherit())
        .output()?;
    let (mut program, mut numbers, mut text) = (None, BTreeSet::new(), String::new());
    for line in String::from_utf8_lossy(&made.stdout).lines() {
        let Ok(said) = serde_json::from_str::<serde_json::Value>(line) else { continue };
        if said["target"]["name"] == "pgfo" && said["executable"].is_string() {
            program = said["executable"].as_str().map(PathBuf::from);
        }
        if said["message"]["level"] != "error" {
            continue;
        }
        text += said["message"]["rendered"].as_str().unwrap_or_default();
        for span in said["message"]["spans"].as_array().into_iter().flatten() {
            numbers.extend(changes_in(at, span));
        }
    }
    Ok(match program {
        Some(program) if made.status.success() => Ok(program),
        _ => Err((numbers, text)),
    })
}

fn changes_in(at: &Path, span: &serde_json::Value) -> Vec<usize> {
    let number = |name: &str| span[name].as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or(1);
    let text = std::fs::read_to_string(at.join(span["file_name"].as_str().unwrap_or_default()));
    let (from, to) = (number("line_start"), number("line_end"));
    let text = text.unwrap_or_default();
    text.lines()
        .skip(from - 1)
        .take(to + 1 - from)
        .flat_map(|line| line.split("crate::mutation::").skip(1))
        .filter_map(|call| call.split(['(', ',', ')']).nth(1)?.parse().ok())
        .collect()
}
