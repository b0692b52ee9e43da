//! Lengths of time of what no setting governs, as measured on PostgreSQL 15 or usual there.

use crate::core::Nanos;

/// A guard looks again at a fence that left something behind.
pub(super) const FENCE_RETRY: Nanos = Nanos::from_millis(200);
/// A guard that holds a deadline looks at the clocks this often at least.
pub(super) const GUARD_LOOKS: Nanos = Nanos::from_millis(200);
/// A promotion that is slow takes this much longer.
pub(super) const SLOW_PROMOTION: Nanos = Nanos::from_millis(3_000);
/// A WAL receiver tries again.
pub(super) const RECEIVER_RETRY: Nanos = Nanos::from_millis(2_000);
/// A WAL receiver gives a silent source up (`wal_receiver_timeout`, shortened).
pub(super) const RECEIVER_TIMEOUT: Nanos = Nanos::from_millis(10_000);
/// A peer link gives a silent peer up.
pub(super) const LINK_IDLE: Nanos = Nanos::from_millis(3_000);
/// systemd starts a killed guard again within so many microseconds.
pub(super) const GUARD_RESTART: (u64, u64) = (100_000, 1_000_000);
/// The daemon looks for a guard that it lost this often.
pub(super) const GUARD_LOOKED_FOR: Nanos = Nanos::from_millis(50);
/// It has found the next one so many microseconds after that is there.
pub(super) const GUARD_FOUND: (u64, u64) = (1_000, 550_000);
