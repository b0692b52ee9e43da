//! The paths that the HTTP server answers, and their tables in `docs/http.md`.

use std::collections::BTreeSet;
use std::path::Path;

const DOCS: &str = include_str!("../../docs/http.md");

/// These files name paths that a member does not serve.
const WITHOUT_ENDPOINTS: [&str; 3] = ["demo.rs", "read_only.rs", "tests.rs"];

/// Collects the paths that begin a match arm or a row of a table. The live page's scripts and style sheets are omitted.
fn collect(dir: &Path, served: &mut BTreeSet<String>) {
    for file in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if file.is_dir() {
            collect(&file, served);
        } else if file.extension().is_some_and(|ending| ending == "rs")
            && !WITHOUT_ENDPOINTS.iter().any(|name| file.ends_with(name))
        {
            let text = std::fs::read_to_string(&file).unwrap();
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            let lines = code.lines().map(|line| line.trim_start_matches([' ', '(']));
            let patterns =
                lines.filter(|line| line.starts_with("\"/")).filter_map(|line| line.split("=>").next());
            let literals = patterns.flat_map(|pattern| pattern.split('"'));
            served.extend(literals.filter(|it| it.starts_with('/') && !it.contains('.')).map(str::to_owned));
        }
    }
}

#[test]
fn every_endpoint_is_documented_and_no_other() {
    let mut served = BTreeSet::new();
    collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/http"), &mut served);
    let tables = DOCS.split("\n\n").filter(|block| block.starts_with("| Path |"));
    let cells = tables.flat_map(str::lines).filter_map(|row| row.split('|').nth(1));
    let paths = cells.flat_map(|cell| cell.split('`')).filter(|it| it.starts_with('/'));
    assert!(served.contains("/primary") && served.contains("/ui/events"), "{served:?}");
    assert_eq!(served, paths.map(str::to_owned).collect::<BTreeSet<_>>());
}
