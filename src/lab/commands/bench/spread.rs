//! The minimum, median and maximum of a few measurements. No outliers are removed.

use serde::Serialize;
use std::time::Duration;

/// The spread of durations, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(super) struct Spread {
    pub(super) min_ms: f64,
    /// The median. For an even number of values, this is the upper of the two middle values.
    pub(super) median_ms: f64,
    pub(super) max_ms: f64,
}

impl Spread {
    /// Returns the spread, or zeros if there are no durations.
    pub(super) fn of(durations: impl IntoIterator<Item = Duration>) -> Self {
        let (min, median, max) = crate::testbed::floor::spread(durations.into_iter().collect());
        let ms = |d: Duration| (d.as_secs_f64() * 1e5).round() / 100.0;
        Self { min_ms: ms(min), median_ms: ms(median), max_ms: ms(max) }
    }
}
