//! `docs/testing.md` has to name the faults that no seed contains.

use pgfo_simulator::{Fault, swarm};
use std::collections::BTreeSet;

const MANUAL: &str = include_str!("../../docs/testing.md");

#[test]
fn each_kind_of_fault_is_generated_or_listed_in_the_manual() {
    let generated: BTreeSet<&str> =
        (0..5_000).flat_map(|seed| swarm(seed).faults).map(|timed| timed.fault.kind()).collect();
    let (_, table) = MANUAL.split_once("Seeds do not generate the following cases:").unwrap();
    let (table, _) = table.split_once("\n## ").unwrap();
    let kinds = Fault::KINDS.iter().map(|(kind, _)| *kind);
    let missing: Vec<&str> =
        kinds.filter(|kind| !generated.contains(kind) && !table.contains(&format!("`{kind}`"))).collect();
    assert!(missing.is_empty(), "no seed contains {missing:?}");
}
