//! `[wal_store]`: the WAL that a witness keeps for quorum commit. This module validates its keys.

use super::finding::{ConfigFault, Findings};
use super::keys::WalStore;
use super::units::ByteCount;

/// Four segments of the default size.
const SIZE_MIN: ByteCount = ByteCount(64 << 20);

pub(super) fn validate(store: &WalStore, findings: &mut Findings<'_>) {
    const KEY: &str = "wal_store.size_max";
    if findings.are_sound(&[KEY]) && store.size_max.0 < SIZE_MIN.0 {
        let problem = format!("{} is too small for a WAL store", store.size_max);
        findings.error(KEY, ConfigFault::new(problem, format!("write at least \"{SIZE_MIN}\"")));
    }
}
