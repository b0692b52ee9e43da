//! The progress of a candidate that fetches WAL.

use pgfo_api::status::{bytes, seconds};
use pgfo_core::{BootNanos, Nanos};
use pgfo_events::Lsn;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FetchProgress {
    done_bytes: u64,
    total_bytes: u64,
    /// `None` until the first WAL has arrived.
    left_ms: Option<u64>,
}

impl FetchProgress {
    /// Takes the time and the position at the start of the fetch and now.
    pub(crate) fn new(
        (began, first): (BootNanos, Lsn),
        (now, reached): (BootNanos, Lsn),
        until: Lsn,
    ) -> Self {
        let (done_bytes, total_bytes) = (reached.min(until).bytes_since(first), until.bytes_since(first));
        let elapsed_ms = Nanos(now.nanos_since(began)).as_millis();
        let left_ms = (total_bytes - done_bytes).saturating_mul(elapsed_ms).checked_div(done_bytes);
        Self { done_bytes, total_bytes, left_ms }
    }
}

impl fmt::Display for FetchProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "it has {} of {}", bytes(self.done_bytes), bytes(self.total_bytes))?;
        self.left_ms.map_or(Ok(()), |ms| write!(f, ", and needs about {} more", seconds(ms)))
    }
}
