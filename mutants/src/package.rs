//! Writes and compiles a package that contains the core with all mutants, the simulator and the tests. Mutants that do not compile are
//! omitted.

use crate::hash::hash;
use crate::places::{MutationSite, instrument};
use anyhow::{Context, bail};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The golden courses of the simulations.
const COURSES: &str = "tests/golden/courses";
/// The golden decisions of the simulations.
const DECISIONS: &str = "tests/golden/decisions";

/// Returns whether a file implements rules, and is therefore mutated.
fn keeps_rules(file: &str) -> bool {
    let reported = ["planted.rs", "shape.rs", "projection.rs", "stored.rs", "states.rs", "mod.rs"];
    let core =
        file.starts_with("src/core/") && !reported.iter().any(|name| file.ends_with(&format!("/{name}")));
    let apart = file.starts_with("src/core/guard/") || file == "src/core/admission.rs";
    core && !apart || file == "src/core/promoter/mod.rs" || file == "src/core/guard/state.rs"
}

/// A compiled package.
pub(crate) struct Package {
    /// The test executable.
    pub(crate) program: PathBuf,
    /// The package's directory.
    pub(crate) at: PathBuf,
    /// The possible mutants. A mutant's number is its index plus one.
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
opt-level = OPT
incremental = false
[profile.dev.package."*"]
opt-level = 1
debug = false
"#;

/// Writes the package below Cargo's target directory, and compiles it.
pub(crate) fn build(root: &Path, target: &Path, opt_level: &str) -> anyhow::Result<Package> {
    let at = &target.join("mutants").join(format!("opt-level-{opt_level}"));
    let kept = at.join("left_out");
    let mut left_out: Vec<String> =
        std::fs::read_to_string(&kept).unwrap_or_default().lines().map(str::to_owned).collect();
    loop {
        let (places, version) = source(root, at, opt_level, &left_out)?;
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

fn source(
    root: &Path,
    at: &Path,
    opt_level: &str,
    left_out: &[String],
) -> anyhow::Result<(Vec<MutationSite>, String)> {
    let mut list = vec!["src/planted.rs".to_owned()];
    for dir in ["src/core", "src/events", "src/story", "src/simulator", "tests/scenarios", COURSES, DECISIONS]
    {
        files(root, dir, &mut list)?;
    }
    let mut places = Vec::new();
    let mut tests = Vec::new();
    let mut top = Vec::new();
    for (group, support) in [("roles", "member_support"), ("simulation", "simulate_support")] {
        files(root, &format!("tests/{group}/{support}"), &mut list)?;
        tests.push((support.to_owned(), format!("{group}/{support}/mod.rs")));
        for entry in std::fs::read_dir(root.join("tests").join(group))? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if let Some(module) = name.strip_suffix(".rs")
                && (name.starts_with("core_") || name.starts_with("simulate_") || module == "planted_bugs")
            {
                let path = format!("{group}/{name}");
                let text = std::fs::read_to_string(root.join("tests").join(&path))?;
                // Tests that start the pgfo executable do not test the mutated core.
                if !text.contains("CARGO_BIN_EXE") && module != "simulate_courses" {
                    tests.push((module.to_owned(), path.clone()));
                    top.push(format!("tests/{path}"));
                }
            }
        }
    }
    tests.sort();
    list.extend(top);
    list.sort();
    let mut version = hash(include_bytes!("../inside/mutation.rs"));
    for file in list {
        let bytes = std::fs::read(root.join(&file))?;
        version = version.rotate_left(5) ^ hash(file.as_bytes()) ^ hash(&bytes);
        if keeps_rules(&file) {
            let text = instrument(&file, &String::from_utf8(bytes)?, &mut places, left_out)?;
            version = version.rotate_left(5) ^ hash(text.as_bytes());
            write(&at.join(&file), text.as_bytes())?;
        } else if file.starts_with("tests/roles/") {
            // In the workspace, these tests belong to a crate two levels below the root.
            write(&at.join(&file), String::from_utf8(bytes)?.replace("../../tests/", "tests/").as_bytes())?;
        } else {
            write(&at.join(&file), &bytes)?;
        }
    }
    let mut lib = String::from(
        "#![allow(warnings, clippy::all)]\nextern crate alloc;\nextern crate self as pgfo;\n\
         extern crate self as pgfo_core;\nextern crate self as pgfo_simulator;\nmod prelude {}\n\
         pub mod core;\npub mod events;\npub mod planted;\npub mod simulator;\npub mod story;\n\
         pub mod mutation;\n#[cfg(test)] mod plays;\n",
    );
    for (module, path) in &tests {
        lib += &format!("#[cfg(test)] #[path = \"../tests/{path}\"] mod {module};\n");
    }
    write(&at.join("src/lib.rs"), lib.as_bytes())?;
    write(&at.join("src/count"), (places.len() + 1).to_string().as_bytes())?;
    write(&at.join("src/mutation.rs"), include_bytes!("../inside/mutation.rs"))?;
    write(&at.join("src/plays.rs"), include_bytes!("../inside/plays.rs"))?;
    let replay = root.join("replay").display().to_string();
    write(&at.join("Cargo.toml"), MANIFEST.replace("REPLAY", &replay).replace("OPT", opt_level).as_bytes())?;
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
