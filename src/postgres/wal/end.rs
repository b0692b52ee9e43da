//! Finds the end of the last complete record in `pg_wal`. A WAL receiver writes bytes as they arrive, so the received WAL may
//! end inside a record whose remainder no server has. Replay and promotion stop before that record, and so must every
//! comparison of positions (E3). The files show immediately what replay would show only when it has finished. This module only
//! reads.

use crate::format::version::refuse_unknown;
use crate::format::wal::{
    self, LONG_HEADER, LONG_HEADER_BYTES, PAGE_BYTES, PageHeader, RECORD_BYTES_MAX, RECORD_HEADER_BYTES,
    SHORT_HEADER_BYTES, SWITCH,
};
use crate::format::wal_files::{segment_name, timeline_of_file};
use pgfo_events::{Lsn, Timeline};
use pgfo_system::os::if_there;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Returns the end of the last complete record up to `received`. The result is at least `replayed`, which is the end of a
/// record. Returns `None` if the files do not show the end.
pub fn last_whole_record(data_dir: &Path, replayed: Lsn, received: Lsn) -> io::Result<Option<Lsn>> {
    if received <= replayed {
        return Ok(Some(replayed));
    }
    let Some(mut wal) = Wal::open(&data_dir.join("pg_wal"))? else { return Ok(None) };
    wal.whole_until(replayed.0, received.0).map(|end| end.map(Lsn))
}

/// Returns the end of the complete records on the disk of a stopped PostgreSQL instance, or `None` if the files do not show it.
/// `from` is the start of a record, such as the last checkpoint. Checksums are not verified, so recovery may end earlier.
pub fn end_of_wal(data_dir: &Path, from: Lsn) -> io::Result<Option<Lsn>> {
    let Some(mut wal) = Wal::open(&data_dir.join("pg_wal"))? else { return Ok(None) };
    wal.linked_from = from.0;
    let (mut end, mut known) = (from.0, None);
    while wal.page(wal.page_of(end))?.is_some() {
        let written = wal.written_from(wal.page_of(end))?;
        let Some(whole) = wal.whole_until(end, written)? else { break };
        known = Some(Lsn(whole));
        // After a segment switch, the rest of the segment is empty and WAL continues in the next segment.
        if whole <= end || whole % wal.segment_bytes != 0 {
            break;
        }
        end = whole;
    }
    Ok(known)
}

/// Returns the checksum in the header of a timeline's first record, or `None` if `pg_wal` does not have that position.
pub fn first_checksum(
    data_dir: &Path,
    timeline: pgfo_events::Timeline,
    begin: Lsn,
) -> io::Result<Option<u32>> {
    const CHECKSUM_OFFSET: u64 = RECORD_HEADER_BYTES - 4;
    let Some(mut wal) = Wal::open(&data_dir.join("pg_wal"))? else { return Ok(None) };
    wal.timelines = vec![timeline];
    let (mut at, mut skipped) = (begin.0, CHECKSUM_OFFSET);
    // The header may continue on the next page.
    while let Some(page) = wal.page(wal.page_of(at))? {
        let field = at.max(page.start + page.header()) + skipped;
        if field < page.end() {
            return Ok(page
                .number(field - page.start)
                .map(u32::from_ne_bytes)
                .filter(|checksum| *checksum != 0));
        }
        (at, skipped) = (page.end(), field - page.end());
    }
    Ok(None)
}

/// Returns the size of a segment and of a page, or `None` if the files in `pg_wal` do not show them.
pub(crate) fn wal_sizes(wal_dir: &Path) -> io::Result<Option<(u64, u64)>> {
    Ok(Wal::open(wal_dir)?.map(|wal| (wal.segment_bytes, wal.page_bytes)))
}

/// Returns the sizes that the first page of a segment states, if they are plausible.
pub(crate) fn sizes_in_header(segment: &Path) -> io::Result<Option<(u64, u64)>> {
    let mut header = [0; LONG_HEADER_BYTES as usize];
    File::open(segment)?.read_exact_at(&mut header, 0)?;
    let (segment_bytes, page_bytes): (u64, u64) = (wal::number(&header[32..36]), wal::number(&header[36..]));
    let fits = segment_bytes.is_power_of_two()
        && page_bytes.is_power_of_two()
        && (4_096..=segment_bytes).contains(&page_bytes);
    Ok(fits.then_some((segment_bytes, page_bytes)))
}

struct Page {
    start: u64,
    flags: u16,
    overwrites: bool,
    /// The remaining length of the record that began on an earlier page.
    left: u64,
    bytes: Vec<u8>,
}

impl Page {
    fn number<const N: usize>(&self, offset: u64) -> Option<[u8; N]> {
        let from = usize::try_from(offset).ok()?;
        self.bytes.get(from..from.checked_add(N)?)?.try_into().ok()
    }

    const fn header(&self) -> u64 {
        if self.flags & LONG_HEADER == 0 { SHORT_HEADER_BYTES } else { LONG_HEADER_BYTES }
    }

    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    /// Returns where the first record on this page begins, or `None` if a record spans the whole page or an incomplete record
    /// was abandoned.
    fn first_record(&self) -> Option<u64> {
        let begins = self.start + self.header() + aligned(self.left);
        (!self.overwrites && begins <= self.end()).then_some(begins)
    }
}

struct Wal {
    dir: PathBuf,
    /// The timelines of all files, highest first, because a WAL receiver writes the newest timeline that it knows.
    timelines: Vec<Timeline>,
    segment_bytes: u64,
    page_bytes: u64,
    page: Option<Page>,
    /// Each record after this position has to link back to one at or after it. A WAL receiver leaves the file's old contents in the
    /// rest of its last page. They are recycled WAL, or the copies of the page at the fork with which a promotion fills a segment.
    linked_from: u64,
}

impl Wal {
    fn open(dir: &Path) -> io::Result<Option<Self>> {
        dir.parent().map_or(Ok(()), refuse_unknown)?;
        let mut timelines = Vec::new();
        let mut samples = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some(name) = name.to_str().filter(|n| n.len() == 24) else { continue };
            let Some(timeline) = timeline_of_file(name) else {
                continue;
            };
            timelines.push(timeline);
            // One file may be truncated.
            if samples.len() < 2
                && let Some(file) = if_there(File::open(entry.path()))?
            {
                samples.push((file.metadata()?.len(), file));
            }
        }
        let Some((segment_bytes, file)) = samples.into_iter().max_by_key(|(length, _)| *length) else {
            return Ok(None);
        };
        timelines.sort_unstable_by(|a, b| b.cmp(a));
        timelines.dedup();
        let mut header = [0; LONG_HEADER_BYTES as usize];
        file.read_exact_at(&mut header, 0)?;
        let page_bytes = wal::number(&header[36..]);
        // A preallocated file that was never written is empty.
        let page_bytes = if page_bytes.is_power_of_two() { page_bytes } else { PAGE_BYTES };
        let fits = segment_bytes.is_power_of_two() && (4_096..=segment_bytes).contains(&page_bytes);
        let dir = dir.to_path_buf();
        Ok(fits.then_some(Self {
            dir,
            timelines,
            segment_bytes,
            page_bytes,
            page: None,
            linked_from: u64::MAX,
        }))
    }

    /// Returns the page that begins at `start`, unless no file holds it. Files are recycled, so the data at that offset may be
    /// older.
    fn page(&mut self, start: u64) -> io::Result<Option<&Page>> {
        if self.page.as_ref().is_none_or(|p| p.start != start) {
            self.page = self.read(start)?;
        }
        Ok(self.page.as_ref())
    }

    fn read(&self, start: u64) -> io::Result<Option<Page>> {
        for timeline in &self.timelines {
            let path = self.dir.join(segment_name(*timeline, Lsn(start), self.segment_bytes));
            let Some(file) = if_there(File::open(path))? else { continue };
            let mut bytes = vec![0; usize::try_from(self.page_bytes).unwrap_or(8_192)];
            file.read_exact_at(&mut bytes, start % self.segment_bytes)?;
            if let Some(header @ PageHeader { flags, left, .. }) = PageHeader::parse(&bytes, start) {
                return Ok(Some(Page { start, flags, overwrites: header.overwrites(), left, bytes }));
            }
        }
        Ok(None)
    }

    /// Returns the end of the consecutively written pages. Files are preallocated and recycled, so the page after the end does
    /// not contain its own address.
    fn written_from(&mut self, first: u64) -> io::Result<u64> {
        let (mut written, mut step) = (0, 1);
        while self.page(first + (written + step) * self.page_bytes)?.is_some() {
            written += step;
            step *= 2;
        }
        while step > 1 {
            step /= 2;
            if self.page(first + (written + step) * self.page_bytes)?.is_some() {
                written += step;
            }
        }
        Ok(first + (written + 1) * self.page_bytes)
    }

    const fn page_of(&self, at: u64) -> u64 {
        at - at % self.page_bytes
    }

    /// Walks the records from the last page on which a record begins. The records before that one are complete.
    fn whole_until(&mut self, replayed: u64, received: u64) -> io::Result<Option<u64>> {
        let mut at = self.page_of(received - 1);
        let mut next = loop {
            if at <= self.page_of(replayed) {
                break replayed;
            }
            let Some(page) = self.page(at)? else { return Ok(None) };
            if let Some(begins) = page.first_record().filter(|begins| *begins <= received) {
                // The end of a record that fills its page is reported without the next page's header.
                break if page.left == 0 { at } else { begins };
            }
            at -= self.page_bytes;
        };
        let mut whole = next;
        while next < received {
            match self.record(next, received)? {
                Record::Whole { end } => (whole, next) = (end, end),
                Record::GivenUp { next: after } => next = after,
                Record::Cut => return Ok(Some(whole)),
                Record::Unknown => return Ok(None),
            }
        }
        Ok(Some(whole))
    }

    /// Classifies the record that starts at `begins`.
    fn record(&mut self, begins: u64, received: u64) -> io::Result<Record> {
        let (mut at, earlier) = (begins, self.linked_from..begins);
        let start = self.page_of(at);
        let Some(page) = self.page(start)? else { return Ok(Record::Unknown) };
        if at == start {
            at += page.header();
        }
        if at >= received {
            return Ok(Record::Cut);
        }
        let total = page.number(at - start).map_or(0, |n| u64::from(u32::from_le_bytes(n)));
        let previous = page
            .number(at - start + 8)
            .map(u64::from_le_bytes)
            .filter(|_| begins > start && !earlier.is_empty());
        if !(RECORD_HEADER_BYTES..=RECORD_BYTES_MAX).contains(&total)
            || previous.is_some_and(|it| {
                !earlier.contains(&it)
                    || it < start && page.first_record().is_some_and(|first| first < begins)
            })
        {
            return Ok(Record::Cut);
        }
        // The first record of a page links to the record that reaches this page.
        if let Some(previous) = previous.filter(|it| *it < start) {
            let linked_from = std::mem::replace(&mut self.linked_from, u64::MAX);
            let before = self.record(previous, received);
            self.linked_from = linked_from;
            if matches!(before?, Record::Whole { end } if end < start) {
                return Ok(Record::Cut);
            }
        }
        let (mut left, mut kind) = (total, None);
        loop {
            let start = self.page_of(at);
            let Some(page) = self.page(start)? else { return Ok(Record::Unknown) };
            // The two bytes are at offset 16 of the record, and an eight-byte part of a header is never split across pages.
            let kind_at = (at + 16).checked_sub(total - left).filter(|k| kind.is_none() && *k < page.end());
            kind = kind.or_else(|| page.number::<2>(kind_at? - start));
            if at + left <= page.end() {
                at += left;
                break;
            }
            left -= page.end() - at;
            let next = page.end();
            if next >= received {
                return Ok(Record::Cut);
            }
            let Some(page) = self.page(next)? else { return Ok(Record::Unknown) };
            if page.overwrites {
                // A primary crashed in the middle of this record and continued after it.
                return Ok(Record::GivenUp { next });
            }
            if page.left != left {
                return Ok(Record::Cut);
            }
            at = next + page.header();
        }
        if at > received {
            return Ok(Record::Cut);
        }
        let switches = total == RECORD_HEADER_BYTES && kind == Some(SWITCH);
        let end = if switches { at.next_multiple_of(self.segment_bytes) } else { aligned(at) };
        Ok(Record::Whole { end })
    }
}

enum Record {
    Whole {
        end: u64,
    },
    /// The record was never completed, and another record begins on the page `next`.
    GivenUp {
        next: u64,
    },
    /// The received WAL ends before the record does.
    Cut,
    /// A page is missing.
    Unknown,
}

/// Records begin at multiples of eight (`MAXALIGN`).
const fn aligned(at: u64) -> u64 {
    at.next_multiple_of(8)
}

#[cfg(test)]
mod tests {
    use super::wal::CONTINUES;
    use super::*;

    const SEGMENT: u64 = 1 << 20;
    const PAGE: u64 = 8_192;

    /// Writes WAL as a primary does, into segments 1 and 2 of timeline 1.
    struct Writer {
        at: u64,
        previous: u64,
        bytes: Vec<u8>,
    }

    impl Writer {
        fn new() -> Self {
            Self { at: SEGMENT, previous: 0, bytes: vec![0; 2 * SEGMENT as usize] }
        }

        fn put(&mut self, at: u64, bytes: &[u8]) {
            let from = usize::try_from(at - SEGMENT).unwrap();
            self.bytes[from..from + bytes.len()].copy_from_slice(bytes);
        }

        fn header(&mut self, left: u64, flags: u16) {
            let long = self.at.is_multiple_of(SEGMENT);
            let flags = flags | if left > 0 { CONTINUES } else { 0 } | if long { LONG_HEADER } else { 0 };
            self.put(self.at, &0xD110_u16.to_le_bytes());
            self.put(self.at + 2, &flags.to_le_bytes());
            self.put(self.at + 8, &self.at.to_le_bytes());
            self.put(self.at + 16, &u32::try_from(left).unwrap().to_le_bytes());
            if long {
                self.put(self.at + 32, &u32::try_from(SEGMENT).unwrap().to_le_bytes());
                self.put(self.at + 36, &u32::try_from(PAGE).unwrap().to_le_bytes());
            }
            self.at += if long { LONG_HEADER_BYTES } else { SHORT_HEADER_BYTES };
        }

        /// Writes a record and returns its end, as PostgreSQL reports it.
        fn record(&mut self, total: u64, kind: [u8; 2]) -> u64 {
            if self.at.is_multiple_of(PAGE) {
                self.header(0, 0);
            }
            let mut record = vec![0xEE; usize::try_from(total).unwrap()];
            record[..4].copy_from_slice(&u32::try_from(total).unwrap().to_le_bytes());
            record[8..16].copy_from_slice(&std::mem::replace(&mut self.previous, self.at).to_le_bytes());
            record[16..18].copy_from_slice(&kind);
            let mut rest = &record[..];
            while !rest.is_empty() {
                if self.at.is_multiple_of(PAGE) {
                    self.header(rest.len() as u64, 0);
                }
                let room = usize::try_from(PAGE - self.at % PAGE).unwrap().min(rest.len());
                self.put(self.at, &rest[..room]);
                self.at += room as u64;
                rest = &rest[room..];
            }
            self.at = aligned(self.at);
            self.at
        }

        fn saved(&self) -> tempfile::TempDir {
            let dir = tempfile::tempdir().unwrap();
            let wal = dir.path().join("pg_wal");
            std::fs::create_dir(&wal).unwrap();
            for (i, bytes) in self.bytes.chunks(SEGMENT as usize).enumerate() {
                std::fs::write(wal.join(format!("00000001{:08X}{:08X}", 0, i + 1)), bytes).unwrap();
            }
            dir
        }
    }

    fn whole(dir: &tempfile::TempDir, replayed: u64, received: u64) -> Option<u64> {
        last_whole_record(dir.path(), Lsn(replayed), Lsn(received)).unwrap().map(|l| l.0)
    }

    #[test]
    fn the_first_checksum_is_found_wherever_a_page_divides_the_header() {
        for (room, past_the_page) in [(0, 20), (8, 12), (16, 4)] {
            let mut w = Writer::new();
            let begin = w.record(PAGE - LONG_HEADER_BYTES - room, [0, 10]);
            w.record(100, [0, 10]);
            w.put(SEGMENT + PAGE + SHORT_HEADER_BYTES + past_the_page, &77_u32.to_ne_bytes());
            let on = |id| first_checksum(w.saved().path(), pgfo_events::Timeline(id), Lsn(begin)).unwrap();
            assert_eq!((on(1), on(2)), (Some(77), None), "{room}");
        }
    }

    #[test]
    fn what_was_received_counts_up_to_the_last_whole_record() {
        let mut w = Writer::new();
        // Records of all lengths: within a page, across one page boundary, across many, up to a page's end, and across a
        // segment's end.
        let mut ends = vec![w.record(100, [0, 10])];
        for total in [24, 8_000, 30, 8_192, 61, 300_001, 25, 700_000, 77, 40_000] {
            ends.push(w.record(total, [0, 10]));
        }
        let fills = PAGE - w.at % PAGE;
        ends.push(w.record(fills, [0, 10]));
        assert_eq!(w.at % PAGE, 0);
        ends.push(w.record(50, [0, 10]));
        let dir = w.saved();
        for pair in ends.windows(2) {
            let [before, end] = pair else { unreachable!() };
            for received in [before + 1, before + 8, before + 30, (before + end) / 2, end - 8] {
                // A record's last bytes may be only padding to a multiple of eight.
                if (*before..=*end - 8).contains(&received) {
                    for replayed in [ends[0], *before] {
                        assert_eq!(whole(&dir, replayed, received), Some(*before), "{received:X} of {end:X}");
                    }
                }
            }
            assert_eq!(whole(&dir, ends[0], *end), Some(*end));
        }
    }

    #[test]
    fn behind_a_switch_the_next_segment_begins() {
        let mut w = Writer::new();
        let first = w.record(100, [0, 10]);
        let switched = w.record(24, SWITCH);
        let dir = w.saved();
        assert_eq!(whole(&dir, first, switched), Some(2 * SEGMENT));
    }

    #[test]
    fn a_record_that_a_crash_cut_short_is_skipped_where_the_primary_went_on() {
        let mut w = Writer::new();
        let first = w.record(100, [0, 10]);
        let begun = w.record(20_000, [0, 10]);
        w.at = SEGMENT + PAGE;
        w.header(0, crate::Version::of_wal(0xD110).overwrite_flag);
        let next = w.record(40, [0xD0, 0]);
        assert!(next < begun);
        let dir = w.saved();
        assert_eq!(whole(&dir, first, SEGMENT + PAGE), Some(first));
        assert_eq!(whole(&dir, first, next), Some(next));
    }

    #[test]
    fn the_end_on_the_disk_is_found_from_any_record() {
        let mut w = Writer::new();
        let first = w.record(100, [0, 10]);
        let mut last = first;
        for total in [24, 20_000, 8_192, 300_000, 77] {
            assert_eq!(end_of_wal(w.saved().path(), Lsn(first)).unwrap(), Some(Lsn(last)));
            last = w.record(total, [0, 10]);
        }
        assert_eq!(end_of_wal(w.saved().path(), Lsn(first)).unwrap(), Some(Lsn(last)));
        w.record(24, SWITCH);
        assert_eq!(end_of_wal(w.saved().path(), Lsn(first)).unwrap(), Some(Lsn(2 * SEGMENT)));
        w.at = 2 * SEGMENT;
        last = w.record(9_000, [0, 10]);
        assert_eq!(end_of_wal(w.saved().path(), Lsn(first)).unwrap(), Some(Lsn(last)));
        assert_eq!(end_of_wal(w.saved().path(), Lsn(9 * SEGMENT)).unwrap(), None);
    }

    #[test]
    fn the_first_record_of_a_page_follows_the_one_that_reaches_it() {
        for is_stale in [false, true] {
            let mut w = Writer::new();
            let [first, _, spanning] = [100, 100, 9_000].map(|total| w.record(total, [0, 10]));
            w.previous = if is_stale { first } else { w.previous };
            let last = w.record(1_280, [0, 10]);
            let end = if is_stale { spanning } else { last };
            assert_eq!(end_of_wal(w.saved().path(), Lsn(first)).unwrap(), Some(Lsn(end)));
        }
    }

    #[test]
    fn the_old_contents_of_a_recycled_file_are_no_record() {
        for (total, previous) in
            [(200, SEGMENT - 64), (9_000, SEGMENT - 64), (9_000, 0x700_0000_0030), (9_000, SEGMENT + 200)]
        {
            let mut w = Writer::new();
            let [first, _, last] = [100, total, 40].map(|total| w.record(total, [0, 10]));
            w.previous = previous;
            w.record(1_280, [0, 10]);
            assert_eq!(end_of_wal(w.saved().path(), Lsn(first)).unwrap(), Some(Lsn(last)));
        }
    }

    #[test]
    fn what_no_file_holds_is_not_known() {
        let mut w = Writer::new();
        let first = w.record(100, [0, 10]);
        let dir = w.saved();
        assert_eq!(whole(&dir, first, 5 * SEGMENT), None);
        std::fs::remove_dir_all(dir.path().join("pg_wal")).unwrap();
        assert!(last_whole_record(dir.path(), Lsn(first), Lsn(first + 1)).is_err());
    }
}
