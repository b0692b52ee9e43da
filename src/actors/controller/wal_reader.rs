//! Reads a range of another member's WAL with several reads in flight, so that the distance to that member does not limit the speed.

use super::wal_source::{PART_BYTES_MAX, StoredWal, WalFetcher};
use pgfo_events::{Lineage, Lsn, MemberId};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// This many reads carry 300 MB/s at a round trip of 20 ms. A member joins the frames of at most 32 replies at once.
const WINDOW_MAX: usize = 24;
/// A heartbeat waits behind the replies on its connection, for at most as long as a read takes. A slower read halves the window.
const READ_TIME_MAX: Duration = Duration::from_millis(300);
/// The most WAL that is requested and not taken yet.
const AHEAD_BYTES_MAX: u64 = 16 << 20;

type Part = Result<Vec<u8>, String>;

/// Dropping the reader ends its reads.
pub(super) struct WalReader {
    fetcher: WalFetcher,
    source: (MemberId, Lineage),
    part_bytes: u64,
    /// The WAL before this position was returned.
    taken: Lsn,
    unrequested: Range<Lsn>,
    /// How many reads may be in flight.
    window: usize,
    reads: JoinSet<(Range<Lsn>, Duration, Part)>,
    arrived: BTreeMap<Lsn, Part>,
}

impl WalReader {
    pub(super) fn new(
        fetcher: &WalFetcher,
        (member, source): (MemberId, &StoredWal),
        range: Range<Lsn>,
    ) -> Self {
        Self {
            fetcher: fetcher.clone(),
            source: (member, source.end.lineage),
            part_bytes: PART_BYTES_MAX.min(source.layout.segment_bytes),
            taken: range.start,
            unrequested: range,
            window: 1,
            reads: JoinSet::new(),
            arrived: BTreeMap::new(),
        }
    }

    /// Waits for the next part, and returns it together with all that have arrived after it without a gap.
    pub(super) async fn next(&mut self) -> Part {
        let mut bytes = loop {
            if let Some(part) = self.arrived.remove(&self.taken) {
                break part?;
            }
            if !self.advance().await {
                return Err(format!("no WAL was read at {}", self.taken));
            }
        };
        self.taken.0 += bytes.len() as u64;
        while let Some(Ok(part)) = self.arrived.get_mut(&self.taken) {
            let begins = self.taken;
            self.taken.0 += part.len() as u64;
            bytes.append(part);
            self.arrived.remove(&begins);
        }
        Ok(bytes)
    }

    /// Keeps reading while the caller writes. Cancelling it loses nothing.
    pub(super) async fn read_ahead(&mut self) -> Infallible {
        while self.advance().await {}
        std::future::pending().await
    }

    /// Fills the window, and waits for one read. Returns false if none is in flight.
    async fn advance(&mut self) -> bool {
        while self.reads.len() < self.window
            && !self.unrequested.is_empty()
            && self.unrequested.start.bytes_since(self.taken) < AHEAD_BYTES_MAX
        {
            let begins = self.unrequested.start;
            // A source returns no WAL beyond the end of a segment.
            self.unrequested.start =
                Lsn((begins.0 + 1).next_multiple_of(self.part_bytes)).min(self.unrequested.end);
            self.request(begins..self.unrequested.start);
        }
        let (range, took, part) = match self.reads.join_next().await {
            Some(Ok(read)) => read,
            Some(Err(why)) => (self.taken..self.taken, Duration::MAX, Err(why.to_string())),
            None => return false,
        };
        self.window =
            if took < READ_TIME_MAX { self.window + 1 } else { self.window / 2 }.clamp(1, WINDOW_MAX);
        let part = part.and_then(|bytes| {
            let fits = (1..=range.end.bytes_since(range.start)).contains(&(bytes.len() as u64));
            fits.then_some(bytes)
                .ok_or_else(|| format!("the source sent a part of the wrong size at {}", range.start))
        });
        match part.as_ref().map(|bytes| Lsn(range.start.0 + bytes.len() as u64)) {
            Ok(ends) if ends < range.end => self.request(ends..range.end),
            Ok(_) => {}
            // The WAL before the failed part is still returned.
            Err(_) => self.unrequested.end = self.unrequested.start,
        }
        self.arrived.insert(range.start, part);
        true
    }

    fn request(&mut self, range: Range<Lsn>) {
        let (began, read) =
            (Instant::now(), (self.fetcher.read)(self.source.0, self.source.1, range.start, range.end));
        self.reads.spawn_local(async move {
            let part = read.await;
            (range, began.elapsed(), part)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_events::{Position, SystemId, Term, Timeline};
    use pgfo_postgres::{Histories, WalLayout};
    use std::cell::Cell;
    use std::rc::Rc;

    /// Reads from position 100 on, from a source whose replies overtake each other, take `delay`, and have at most `bytes_max`.
    /// Its WAL ends at `end`. Returns the position that was reached, and the most reads that were in flight.
    async fn read(until: u64, end: u64, bytes_max: u64, delay: Duration) -> (u64, usize) {
        let counts = Rc::new(Cell::new((0, 0)));
        let counted = Rc::clone(&counts);
        let byte = |at: u64| (at % 251) as u8;
        let fetcher = WalFetcher {
            sources: Rc::new(Vec::new),
            describe: Rc::new(|_| Box::pin(async { Err("unused".to_owned()) })),
            read: Rc::new(move |_, _, from, until| {
                let counts = Rc::clone(&counted);
                counts.update(|(now, most)| (now + 1, usize::max(most, now + 1)));
                Box::pin(async move {
                    tokio::time::sleep(delay + Duration::from_millis(from.0 % 7)).await;
                    counts.update(|(now, most)| (now - 1, most));
                    Ok((from.0..until.0.min(end).min(from.0 + bytes_max)).map(byte).collect())
                })
            }),
        };
        let (timelines, histories) = (Vec::new(), Histories::default());
        let layout = WalLayout {
            system_id: SystemId(7),
            segment_bytes: 1_024,
            page_bytes: 1_024,
            timelines,
            histories,
        };
        let end = Position { lineage: Lineage { opened: Term(1), timeline: Timeline(1) }, lsn: Lsn(end) };
        let source = StoredWal { layout, begin: Lsn(0), end, is_damaged: false };
        let (mut reader, mut at) =
            (WalReader::new(&fetcher, (MemberId(1), &source), Lsn(100)..Lsn(until)), 100);
        while let Ok(bytes) = reader.next().await {
            assert!(bytes.iter().copied().eq((at..at + bytes.len() as u64).map(byte)), "{at}");
            at += bytes.len() as u64;
        }
        (at, counts.get().1)
    }

    #[test]
    fn wal_arrives_in_order_and_only_a_fast_link_gets_several_reads() {
        actix::System::new().block_on(async {
            assert_eq!(read(200_000, 200_000, 1_024, Duration::ZERO).await, (200_000, WINDOW_MAX));
            assert_eq!(read(200_000, 50_001, 700, Duration::ZERO).await.0, 50_001);
            assert_eq!(read(3_000, 3_000, 1_024, READ_TIME_MAX).await, (3_000, 1));
        });
    }
}
