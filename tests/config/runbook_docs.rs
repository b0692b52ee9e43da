//! `docs/runbook.md` against the program: a text of the product never points to a heading that isn't there.

use pgfo_system::runbook::{Heading, PAGE};
use std::path::Path;

const DOCS: &str = include_str!("../../docs/runbook.md");

#[test]
fn every_kind_of_fault_has_its_heading_and_no_other() {
    let on_page: Vec<&str> = DOCS.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let pointed_to: Vec<&str> = Heading::ALL.iter().map(|heading| heading.text()).collect();
    assert_eq!(on_page, pointed_to);
}

/// The Debian package installs the pages of `docs/` there, by their names.
#[test]
fn the_page_lies_where_the_package_installs_it() {
    let staging = include_str!("../../scripts/stage.sh");
    assert!(
        staging.contains("doc=$root/usr/share/doc/pgfo\n")
            && staging.contains("-t \"$doc\" README.md docs/*.md")
    );
    assert_eq!(PAGE, "/usr/share/doc/pgfo/runbook.md");
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.to_lowercase().replace(' ', "-");
    kept.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
}

#[test]
fn links_lead_to_headings_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let docs = std::fs::read_dir(root.join("docs")).unwrap().map(|entry| entry.unwrap().path());
    let docs = docs.filter(|path| path.extension().is_some_and(|ending| ending == "md"));
    let mut checked = 0;
    for source in docs.chain([root.join("README.md"), root.join("CHANGELOG.md")]) {
        let text = std::fs::read_to_string(&source).unwrap();
        let links = text.split("](").skip(1).map(|rest| rest.split(')').next().unwrap());
        for link in links.filter(|link| !link.contains("://")) {
            let (page, place) = link.split_once('#').unwrap_or((link, ""));
            let target = if page.is_empty() { source.clone() } else { source.parent().unwrap().join(page) };
            assert!(target.exists(), "{}: {link}", source.display());
            checked += 1;
            if place.is_empty() {
                continue;
            }
            let linked = std::fs::read_to_string(target).unwrap();
            let headings = linked.lines().filter(|line| line.starts_with('#'));
            let mut anchors = headings.map(|line| anchor(line.trim_start_matches('#').trim_start()));
            assert!(anchors.any(|anchor| anchor == place), "{}: {link}", source.display());
        }
    }
    assert!(checked > 100, "{checked}");
}

#[test]
fn the_index_lists_every_page() {
    let index = include_str!("../../docs/index.md");
    let docs = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs")).unwrap();
    for page in docs.map(|entry| entry.unwrap()).filter(|entry| entry.path().is_file()) {
        let link = format!("]({})", page.file_name().to_string_lossy());
        assert!(page.file_name() == "index.md" || index.contains(&link), "the index lacks {link}");
    }
}
