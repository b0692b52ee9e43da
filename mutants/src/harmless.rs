//! The list of changes that were shown to change nothing that matters.

use crate::places::MutationSite;
use anyhow::{Context, ensure};
use std::collections::BTreeMap;
use std::path::Path;

/// Reads the list: a change in each line, and after ` # ` why it is harmless. What names no change is an error.
pub(crate) fn read(root: &Path, places: &[MutationSite]) -> anyhow::Result<BTreeMap<String, String>> {
    let path = root.join("mutants/harmless.txt");
    let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    let mut list = BTreeMap::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (key, why) = line.rsplit_once(" # ").with_context(|| format!("no reason is given: {line}"))?;
        ensure!(places.iter().any(|place| place.key() == key), "there is no such change in the rules: {key}");
        list.insert(key.to_owned(), why.to_owned());
    }
    Ok(list)
}
