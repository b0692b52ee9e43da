//! Remembers how far a fetch of WAL has come (Q9).

use pgfo_events::{Lineage, Lsn};

/// The WAL that a fetch has written before it was interrupted. Replay does not advance within a WAL record, so a large record on a
/// slow link would otherwise be fetched from its beginning for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) lineage: Lineage,
    pub(super) from: Lsn,
    pub(super) until: Lsn,
}

impl Written {
    /// Returns what a fetch that needs the WAL from `first` on can keep. Replay may have advanced into the written WAL meanwhile.
    pub(super) fn resume(earlier: Option<Self>, lineage: Lineage, first: Lsn) -> Self {
        let is_usable = |it: &Self| it.lineage == lineage && (it.from..=it.until).contains(&first);
        earlier.filter(is_usable).unwrap_or(Self { lineage, from: first, until: first })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_events::{Term, Timeline};

    #[test]
    fn a_fetch_resumes_only_where_the_written_wal_continues_the_replayed_wal() {
        let lineage = Lineage { opened: Term(1), timeline: Timeline(1) };
        let earlier = Some(Written { lineage, from: Lsn(100), until: Lsn(900) });
        let begins = |lineage, first| Written::resume(earlier, lineage, Lsn(first)).until.0;
        assert_eq!(begins(lineage, 100), 900);
        assert_eq!(begins(lineage, 300), 900, "replay has reached the beginning of a large record");
        assert_eq!(begins(lineage, 950), 950, "the standby has streamed more");
        assert_eq!(begins(lineage, 50), 50, "the standby has restarted");
        assert_eq!(begins(Lineage { opened: Term(2), ..lineage }, 300), 300);
    }
}
