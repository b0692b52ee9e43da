//! A hash that is identical on all machines, and the sampling order.

/// FNV-1a.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |h, b| (h ^ u64::from(*b)).wrapping_mul(0x0100_0000_01b3))
}

/// Returns a mutant's position in the sampling order. The seed is hashed first, because the last bytes hardly affect the order.
pub(crate) fn rank(seed: u64, key: &str) -> u64 {
    hash(format!("{seed} {key}").as_bytes())
}
