//! Formats times as Patroni does.

use std::time::{Duration, UNIX_EPOCH};

/// The last microsecond of the year 9999, beyond which there is no such format.
const MICROS_MAX: i64 = 253_402_300_800_000_000 - 1;

/// Formats microseconds since 1970 as `2026-05-17T23:30:00.000000+00:00`.
pub(super) fn iso(micros: i64) -> String {
    let time = UNIX_EPOCH + Duration::from_micros(micros.clamp(0, MICROS_MAX).unsigned_abs());
    humantime::format_rfc3339_micros(time).to_string().replace('Z', "+00:00")
}

/// Like [`iso`], with a space before the time of day.
pub(super) fn spaced(micros: i64) -> String {
    iso(micros).replace('T', " ")
}
