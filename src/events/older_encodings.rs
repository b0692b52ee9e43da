//! Release 0.2 had no extensions, and stored the location rank and shadow mode inside other fields. Its logs still
//! contain these encodings. Up to release 0.3, the reason of a pause also stood for its purpose.

/// The reason of the pause that `pgfo restart` begins. Earlier core revisions recognize that pause by it.
pub const RESTART_REASON: &str = "pgfo restart";

/// The weight of one location rank in a priority of release 0.2. It exceeds every configured priority.
const RANK_WEIGHT: u32 = 1 << 21;

/// The suffix of the cluster name in the settings of a shadow daemon of release 0.2. A cluster name cannot contain a space.
const SHADOW_SUFFIX: &str = " (shadow)";

/// Returns the priority and the location rank in a priority of release 0.2. A priority of this release is returned with rank 0.
pub(super) const fn unpack_priority(packed: u32) -> (u32, u32) {
    (packed % RANK_WEIGHT, packed / RANK_WEIGHT)
}

/// Returns the cluster name without the suffix, if a shadow daemon of release 0.2 recorded it.
pub(super) fn strip_shadow_suffix(cluster: &str) -> Option<&str> {
    cluster.strip_suffix(SHADOW_SUFFIX)
}
