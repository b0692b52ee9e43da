//! Parses durations and sizes as operators write them, and formats them in one canonical form.
//!
//! This module must never guess a unit. A number without a unit is an error that lists the units.

use super::finding::{ConfigFault, quote};
use pgfo_replay::Nanos;
use std::time::Duration;

/// Maximum accepted duration. A longer one is probably a mistake in the unit. The limit also keeps sums and products of
/// durations well within 64 bits.
pub const DURATION_MAX: Nanos = Nanos(24 * 3600 * 1_000_000_000);

/// A number of bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{}", in_largest_unit(*_0, &SIZE_UNITS))]
pub struct ByteCount(pub u64);

/// PostgreSQL's units for memory and WAL sizes, largest first. They are 1024-based and case-sensitive.
const SIZE_UNITS: [(&str, u64); 5] =
    [("TB", 1 << 40), ("GB", 1 << 30), ("MB", 1 << 20), ("kB", 1 << 10), ("B", 1)];

/// The units for formatting durations, largest first.
const DURATION_UNITS: [(&str, u64); 4] = [("s", 1_000_000_000), ("ms", 1_000_000), ("us", 1_000), ("ns", 1)];

/// Maximum accepted age. With this age, a log is effectively limited only by its size.
const AGE_MAX: Nanos = Nanos(36_525 * DAY_NANOS);
const DAY_NANOS: u64 = 24 * 3600 * 1_000_000_000;

/// The units for formatting ages, largest first.
const AGE_UNITS: [(&str, u64); 4] =
    [("d", DAY_NANOS), ("h", DAY_NANOS / 24), ("s", 1_000_000_000), ("ns", 1)];

/// Returns the canonical form of a duration, such as `300ms`, which [`parse_duration`] accepts.
pub(super) fn duration_text(length: Nanos) -> String {
    if length.0 == 0 { "0s".to_owned() } else { in_largest_unit(length.0, &DURATION_UNITS) }
}

fn in_largest_unit(amount: u64, units: &[(&str, u64)]) -> String {
    units
        .iter()
        .find(|(_, size)| amount >= *size && amount.is_multiple_of(*size))
        .or(units.last())
        .map_or_else(|| amount.to_string(), |(unit, size)| format!("{}{unit}", amount / size))
}

/// Parses a duration such as `300ms`, `5s` or `1m 30s`. It must be greater than zero and at most [`DURATION_MAX`].
pub(super) fn parse_duration(text: &str) -> Result<Nanos, ConfigFault> {
    let remedy = "write a number and a unit, such as \"300ms\", \"5s\" or \"1m 30s\"";
    let length = parse_span(text, bare_number, "a duration", remedy)?;
    if length.is_zero() {
        return Err(ConfigFault::new(
            "the duration is zero",
            "write a duration greater than zero, such as \"1s\"",
        ));
    }
    match u64::try_from(length.as_nanos()) {
        Ok(nanos) if nanos <= DURATION_MAX.0 => Ok(Nanos(nanos)),
        _ => Err(ConfigFault::new(format!("{} is longer than a day", quote(text)), "write at most \"24h\"")),
    }
}

/// Parses a time span that messages call `what`. `bare` builds the error for a number without a unit.
fn parse_span(
    text: &str,
    bare: fn(&str) -> ConfigFault,
    what: &str,
    remedy: &str,
) -> Result<Duration, ConfigFault> {
    if text.trim().parse::<f64>().is_ok() {
        return Err(bare(text.trim()));
    }
    humantime::parse_duration(text)
        .map_err(|_| ConfigFault::new(format!("{} is not {what}", quote(text)), remedy))
}

/// Returns the canonical form of an age, such as `30d`, which [`parse_age`] accepts.
pub(super) fn age_text(age: Nanos) -> String {
    in_largest_unit(age.0, &AGE_UNITS)
}

/// Parses an age such as `30d` or `12h`. It must be at most [`AGE_MAX`].
pub(super) fn parse_age(text: &str) -> Result<Nanos, ConfigFault> {
    let remedy = "write a number and a unit, such as \"30d\" or \"12h\"";
    let age = parse_span(text, bare_age, "an age", remedy)?;
    match u64::try_from(age.as_nanos()) {
        Ok(nanos) if nanos <= AGE_MAX.0 => Ok(Nanos(nanos)),
        _ => Err(ConfigFault::new(format!("{} is longer than a hundred years", quote(text)), remedy)),
    }
}

/// Returns the error for an age without a unit.
pub(super) fn bare_age(number: &str) -> ConfigFault {
    ConfigFault::new(
        format!("an age needs a unit, and {number} has none"),
        format!("write \"{number}d\" for days or \"{number}h\" for hours"),
    )
}

/// Returns the error for a duration without a unit.
pub(super) fn bare_number(number: &str) -> ConfigFault {
    ConfigFault::new(
        format!("a duration needs a unit, and {number} has none"),
        format!("write \"{number}s\" for seconds or \"{number}ms\" for milliseconds"),
    )
}

/// Parses a size such as `16MB`, in PostgreSQL's units.
pub(super) fn parse_size(text: &str) -> Result<ByteCount, ConfigFault> {
    let trimmed = text.trim();
    let digits = trimmed.len() - trimmed.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, unit) = trimmed.split_at(digits);
    let unit = unit.trim_start();
    let units = "the units are B, kB, MB, GB and TB, 1024-based and case-sensitive as in PostgreSQL";
    if number.is_empty() {
        return Err(ConfigFault::new(
            format!("{} is not a size", quote(text)),
            format!("write a whole number and a unit, such as \"16MB\"; {units}"),
        ));
    }
    if unit.is_empty() {
        return Err(bare_size(number));
    }
    let Some((_, factor)) = SIZE_UNITS.iter().find(|(name, _)| *name == unit) else {
        let meant = SIZE_UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit));
        let remedy =
            meant.map_or_else(|| units.to_owned(), |(name, _)| format!("write \"{number}{name}\"; {units}"));
        return Err(ConfigFault::new(format!("{} is not a valid size unit", quote(unit)), remedy));
    };
    let bytes = number.parse::<u64>().ok().and_then(|n| n.checked_mul(*factor));
    bytes.map(ByteCount).ok_or_else(|| {
        ConfigFault::new(
            format!("{} does not fit into 64 bits", quote(text)),
            "write a smaller size, or omit the key",
        )
    })
}

/// Returns the error for a size without a unit.
pub(super) fn bare_size(number: &str) -> ConfigFault {
    ConfigFault::new(
        format!("a size needs a unit, and {number} has none"),
        format!("write \"{number}MB\", or use one of the units B, kB, GB and TB"),
    )
}
