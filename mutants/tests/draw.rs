//! Tests that another seed selects other mutants.

#[path = "../src/hash.rs"]
mod hash;

#[test]
fn another_seed_draws_others() {
    let drawn = |seed| {
        let mut keys: Vec<String> = (0..4_000).map(|n| format!("src/core/voter.rs | {n}")).collect();
        keys.sort_by_cached_key(|key| hash::rank(seed, key));
        keys.truncate(200);
        keys
    };
    let (first, second) = (drawn(1), drawn(2));
    let both = first.iter().filter(|key| second.contains(key)).count();
    assert!(both < 30, "{both} of 200 are in both");
}
