//! Durations that no setting controls. The values were measured on PostgreSQL 15 or are typical for it.

use pgfo_core::Nanos;

/// The delay before a guard retries a fence that left a process behind.
pub(super) const FENCE_RETRY: Nanos = Nanos::from_millis(200);
/// The maximum interval at which a guard that holds a deadline checks the clocks.
pub(super) const GUARD_CHECK_INTERVAL: Nanos = Nanos::from_millis(200);
/// The additional time that a slow promotion takes.
pub(super) const SLOW_PROMOTION: Nanos = Nanos::from_millis(3_000);
/// The delay before a WAL receiver tries to connect again.
pub(super) const RECEIVER_RETRY: Nanos = Nanos::from_millis(2_000);
/// The time after which a WAL receiver disconnects from a silent source (`wal_receiver_timeout`, shortened).
pub(super) const RECEIVER_TIMEOUT: Nanos = Nanos::from_millis(10_000);
/// The time after which a peer link disconnects from a silent peer.
pub(super) const LINK_IDLE: Nanos = Nanos::from_millis(3_000);
/// The range of delays, in microseconds, after which systemd restarts a killed guard.
pub(super) const GUARD_RESTART: (u64, u64) = (100_000, 1_000_000);
/// The interval at which the daemon tries to reconnect to a guard that it has lost.
pub(super) const GUARD_RECONNECT_INTERVAL: Nanos = Nanos::from_millis(50);
/// The range of delays, in microseconds, between the start of the new guard and the daemon's connection to it.
pub(super) const GUARD_FOUND: (u64, u64) = (1_000, 550_000);
