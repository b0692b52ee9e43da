//! Parses times as an operator writes them, and the bounds of a range of records.

use pgfo_core::Nanos;
use pgfo_replay::{Seq, WallNanos};
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

/// One end of the range of records to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// A record number, which applies to each log.
    Record(Seq),
    Time(Moment),
}

impl FromStr for Bound {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(number) = text.strip_prefix('#').unwrap_or(text).parse() {
            return Ok(Self::Record(Seq(number)));
        }
        let wrong = || format!("{text:?} is not a record number or a time such as 2026-01-31T12:00:00Z");
        text.parse().map(Self::Time).map_err(|_| wrong())
    }
}

/// A time as the operator wrote it. It covers the whole second, millisecond or other unit of its last digit, because reports
/// truncate the digits that they omit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The first nanosecond of the interval.
    pub first: WallNanos,
    /// The last nanosecond of the interval.
    pub last: WallNanos,
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(first) = moment(text) else {
            return Err(format!(
                "{text:?} is not a valid time; write it as 2026-01-31T12:00:00Z, or as 20260131T120000Z like `pgfo \
                 incident list` does"
            ));
        };
        let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
        let digits = fraction.bytes().take_while(u8::is_ascii_digit).take(9).count();
        let rest = (digits..9).fold(1_i64, |nanos, _| nanos * 10) - 1;
        Ok(Self { first, last: WallNanos(first.0.saturating_add(rest)) })
    }
}

/// Parses RFC 3339, or the form `20260131T120000Z` that incident names use.
fn moment(text: &str) -> Option<WallNanos> {
    let time = match humantime::parse_rfc3339_weak(text) {
        Ok(time) => time,
        Err(_) => humantime::parse_rfc3339(&spread(text)?).ok()?,
    };
    let nanos = time.duration_since(UNIX_EPOCH).ok()?.as_nanos();
    i64::try_from(nanos).ok().map(WallNanos)
}

/// Converts `20260131T120000Z` to `2026-01-31T12:00:00Z`.
fn spread(text: &str) -> Option<String> {
    let (date, clock) = text.strip_suffix('Z')?.split_once('T')?;
    let is_plain =
        |part: &str, digits: usize| part.len() == digits && part.bytes().all(|b| b.is_ascii_digit());
    if !is_plain(date, 8) || !is_plain(clock, 6) {
        return None;
    }
    let (day, hour) = ((&date[..4], &date[4..6], &date[6..]), (&clock[..2], &clock[2..4], &clock[4..]));
    Some(format!("{}-{}-{}T{}:{}:{}Z", day.0, day.1, day.2, hour.0, hour.1, hour.2))
}

impl Bound {
    /// Returns whether a record with this number and time is at or after this bound.
    pub fn is_reached_by(self, seq: Seq, wall: WallNanos) -> bool {
        match self {
            Self::Record(bound) => bound <= seq,
            Self::Time(bound) => bound.first <= wall,
        }
    }

    /// Returns whether a record with this number and time is after this bound.
    pub fn is_passed_by(self, seq: Seq, wall: WallNanos) -> bool {
        match self {
            Self::Record(bound) => bound < seq,
            Self::Time(bound) => bound.last < wall,
        }
    }
}

/// Returns a wall-clock time as RFC 3339 in UTC, with milliseconds; times before 1970 become 1970.
pub fn time(wall: WallNanos) -> String {
    let since = Duration::from_nanos(u64::try_from(wall.0).unwrap_or(0));
    humantime::format_rfc3339_millis(UNIX_EPOCH + since).to_string()
}

/// Formats a duration as the text log does.
pub fn span(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    format!("{sign}{}", Nanos(nanos.unsigned_abs()))
}
