//! The list of mutants that are known to have no relevant effect.

use crate::places::MutationSite;
use anyhow::{Context, ensure};
use std::collections::BTreeMap;
use std::path::Path;

/// Reads the list. Each line has a mutant's key, and the reason after ` # `. A key that matches no mutant is an error.
pub(crate) fn read(root: &Path, places: &[MutationSite]) -> anyhow::Result<BTreeMap<String, String>> {
    let path = root.join("mutants/harmless.txt");
    let text =
        std::fs::read_to_string(&path).with_context(|| format!("could not read {}", path.display()))?;
    let mut list = BTreeMap::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (key, why) = line.rsplit_once(" # ").with_context(|| format!("no reason is given: {line}"))?;
        ensure!(
            places.iter().any(|place| place.key() == key),
            "no mutant matches this entry of harmless.txt: {key}"
        );
        list.insert(key.to_owned(), why.to_owned());
    }
    Ok(list)
}
