//! Reads one timeline history in a data member's `pg_wal`, and distinguishes damaged WAL from the end of the WAL (E18). PostgreSQL
//! takes the first invalid record for the end. This module only reads.

use super::hazards::Hazards;
use super::histories::Histories;
use super::layout::{TimelineSpan, WalLayout};
use super::records::RecordScanner;
use crate::format::block_references::ChangedBlock;
use crate::format::wal::{
    LONG_HEADER_BYTES, PageHeader, RECORD_BYTES_MAX, RECORD_HEADER_BYTES, SHORT_HEADER_BYTES, number,
};
use crate::format::wal_files::{segment_name, segment_start};
use crate::wal::end::{last_whole_record, sizes_in_header, wal_sizes};
use crate::wal::timelines::read_history;
use pgfo_events::{Lineage, Lsn, SystemId, Term, Timeline};
use pgfo_system::os::if_there;
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const READ_BYTES: u64 = 256 << 10;
/// The longest damaged part of a segment after which WAL is still found.
const HOLE_BYTES_MAX: u64 = 16 << 20;

/// Local WAL that cannot be replayed to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalDamage {
    /// The end of the last record before the damage.
    pub at: Lsn,
    /// The end of the local WAL.
    pub end: Lsn,
}

/// The verified WAL from one record on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WalExtent {
    /// The position at which recovery would end.
    pub(crate) intact: Lsn,
    /// The end of the last valid record, which may lie beyond a hole.
    pub(crate) written: Lsn,
    /// Like `written`, without a torn end. PostgreSQL flushes each segment before it writes the next, so a power cut can leave a hole
    /// only in the last one.
    pub(crate) flushed: Lsn,
    /// Whether the intact WAL ends at a segment that is missing or truncated.
    pub(crate) lacks_segment: bool,
    /// Where the first checkpoint record after the first record begins.
    pub(crate) next_checkpoint: Option<Lsn>,
    pub(crate) hazards: Hazards,
}

/// The WAL of a timeline and its ancestors. All calls block.
#[derive(Clone, Debug)]
pub struct LocalWal {
    data_dir: PathBuf,
    layout: WalLayout,
}

impl LocalWal {
    pub fn open(data_dir: &Path, system_id: SystemId, timeline: Timeline) -> io::Result<Self> {
        Self::with_sizes(data_dir, system_id, timeline, wal_sizes(&data_dir.join("pg_wal"))?)
    }

    /// Opens the WAL in order to verify an archived segment. A restored backup has no segment yet, so the header of that one gives the sizes.
    pub(crate) fn open_to_verify(
        data_dir: &Path,
        system_id: SystemId,
        timeline: Timeline,
        segment: &Path,
    ) -> io::Result<Self> {
        let sizes = match wal_sizes(&data_dir.join("pg_wal"))? {
            None => sizes_in_header(segment)?,
            known => known,
        };
        Self::with_sizes(data_dir, system_id, timeline, sizes)
    }

    fn with_sizes(
        data_dir: &Path,
        system_id: SystemId,
        timeline: Timeline,
        sizes: Option<(u64, u64)>,
    ) -> io::Result<Self> {
        let (segment_bytes, page_bytes) =
            sizes.ok_or_else(|| io::Error::other("pg_wal contains no WAL segment"))?;
        // PostgreSQL also takes a timeline without a history file to have no ancestors.
        let history = read_history(data_dir, timeline).unwrap_or_default();
        let mut timelines = TimelineSpan::of_history(Lineage { opened: Term(0), timeline }, &history, &[]);
        timelines.iter_mut().for_each(|span| span.opened = None);
        let layout =
            WalLayout { system_id, segment_bytes, page_bytes, timelines, histories: Histories::default() };
        Ok(Self { data_dir: data_dir.to_path_buf(), layout })
    }

    pub const fn layout(&self) -> &WalLayout {
        &self.layout
    }

    pub(super) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns the layout with the history files that another member may need.
    pub fn describe(&self) -> WalLayout {
        let newest = self.layout.timelines.last().map_or(1, |span| span.timeline.0);
        let history = |number| Some((number, read_history(&self.data_dir, Timeline(number))?));
        let numbers = self.layout.skipped_after(Timeline(1)).into_iter().chain([newest]);
        WalLayout { histories: Histories::new(numbers.filter_map(history)), ..self.layout.clone() }
    }

    /// Returns at most `bytes_max` unverified bytes of one segment. Bytes that are missing or on a bad sector are zeros.
    pub fn read(&self, from: Lsn, bytes_max: u64) -> io::Result<Vec<u8>> {
        self.read_file(&self.layout.segment_name(from.0), from.0, bytes_max)
    }

    fn read_file(&self, name: &str, from: u64, bytes_max: u64) -> io::Result<Vec<u8>> {
        let offset = from % self.layout.segment_bytes;
        let mut bytes = vec![0; bytes_max.min(self.layout.segment_bytes - offset) as usize];
        let file = if_there(File::open(self.data_dir.join("pg_wal").join(name)))?;
        let is_damage = |why: &io::Error| {
            why.kind() == ErrorKind::UnexpectedEof || Errno::from_io_error(why) == Some(Errno::IO)
        };
        match file.map(|file| file.read_exact_at(&mut bytes, offset)) {
            Some(Err(why)) if !is_damage(&why) => Err(why),
            _ => Ok(bytes),
        }
    }

    /// Returns the damage that keeps replay at `replayed`, if there is any.
    pub fn damage(&self, replayed: Lsn, received: Option<Lsn>) -> io::Result<Option<WalDamage>> {
        let end = self.end(replayed, received)?;
        Ok((end > replayed && !self.continues_at(replayed)?).then_some(WalDamage { at: replayed, end }))
    }

    /// Returns the end of the last complete record, even if that lies beyond damaged WAL.
    pub fn end(&self, replayed: Lsn, received: Option<Lsn>) -> io::Result<Lsn> {
        let claimed = received.map_or(Ok(replayed), |received| self.received_end(replayed, received))?;
        if let Some(received) = received.filter(|received| *received > replayed)
            && self.header(received.0 - 1)?.is_some()
            && (claimed == replayed || self.continues_at(replayed)?)
        {
            return Ok(claimed);
        }
        // After a restart, the receive position is unknown or too low.
        let found = self.last_record_end(replayed.0, self.written_end(claimed.0)?)?;
        let end = claimed.max(Lsn(found.unwrap_or(0)));
        // A record that spans the replay position belongs to a history from which this standby has diverged.
        let earlier = replayed.0.saturating_sub(self.layout.segment_bytes);
        let is_foreign = end > replayed && self.last_record_end(earlier, replayed.0)? > Some(replayed.0);
        Ok(if is_foreign { replayed } else { end })
    }

    /// Returns the end of the last record that was received completely, whether or not it is intact.
    pub fn received_end(&self, replayed: Lsn, received: Lsn) -> io::Result<Lsn> {
        if received <= replayed {
            return Ok(replayed);
        }
        // The padding after a segment switch looks abandoned too, so the records of the current history decide.
        if self.may_be_abandoned(received.0)? {
            return Ok(self.last_record_end(replayed.0, received.0)?.map_or(replayed, Lsn));
        }
        // A WAL sender splits a record only at a page boundary.
        if received.0 % self.layout.page_bytes > LONG_HEADER_BYTES {
            return Ok(received);
        }
        let by_lengths = match last_whole_record(&self.data_dir, replayed, received) {
            Err(why) if why.kind() == ErrorKind::UnexpectedEof => received,
            other => other?.unwrap_or(received),
        };
        // A damaged length looks like a split record, but valid records follow it.
        Ok(self.last_record_end(replayed.0, received.0)?.map_or(by_lengths, |end| by_lengths.max(Lsn(end))))
    }

    /// Returns whether replay can read the record that begins at `at`.
    pub fn continues_at(&self, at: Lsn) -> io::Result<bool> {
        Ok(self.has_headers_for(at)? && self.scan(at.0, at.0 + 1)?.first.is_some())
    }

    /// Returns whether the headers of the segment and of the page are intact, which PostgreSQL reads before a record.
    pub fn has_headers_for(&self, at: Lsn) -> io::Result<bool> {
        let (segment, page) = (self.header(self.layout.segment_start(at.0))?, self.header(at.0)?);
        Ok(segment.zip(page).is_some_and(|(segment, page)| segment.magic == page.magic))
    }

    /// Verifies the records after `from`, and returns where the intact ones end, or `until`.
    pub fn intact_until(&self, from: Lsn, until: Lsn) -> io::Result<Lsn> {
        Ok(Lsn(self.scan(from.0, until.0)?.end()).min(until))
    }

    /// Returns the hazards of the records from `from` to at least `until`, and whether all of those are intact.
    pub(crate) fn hazards(&self, from: Lsn, until: Lsn) -> io::Result<(Hazards, bool)> {
        let scanner = self.scan(from.0, until.0)?;
        let is_intact = scanner.end() >= until.0;
        Ok((scanner.hazards, is_intact))
    }

    /// Verifies all records from the one that begins at `from`.
    pub(crate) fn extent(&self, from: Lsn) -> io::Result<WalExtent> {
        let scanner = self.scan(from.0, u64::MAX)?;
        let intact = scanner.end();
        let written = self.last_record_end(intact, self.written_end(intact)?)?.unwrap_or(intact);
        let segment = self.layout.segment_start(scanner.at() - 1);
        let file =
            if_there(fs::metadata(self.data_dir.join("pg_wal").join(self.layout.segment_name(segment))))?;
        Ok(WalExtent {
            intact: Lsn(intact),
            written: Lsn(written),
            flushed: Lsn(if written <= segment + self.layout.segment_bytes { intact } else { written }),
            lacks_segment: file.is_none_or(|file| file.len() < self.layout.segment_bytes),
            next_checkpoint: scanner.next_checkpoint.map(Lsn),
            hazards: scanner.hazards,
        })
    }

    /// Verifies all records from `from` on, and returns where the last one begins and ends. `passed` gets the end of one record in
    /// each further segment.
    pub(crate) fn follow_records(&self, from: Lsn, mut passed: impl FnMut(Lsn)) -> io::Result<(Lsn, Lsn)> {
        let (mut scanner, mut is_valid) = (RecordScanner::for_files(&self.layout, from.0, false), true);
        while is_valid {
            let segment = self.layout.segment_start(scanner.end());
            is_valid = scanner.feed(&self.read(Lsn(scanner.at()), READ_BYTES)?).is_ok();
            if self.layout.segment_start(scanner.end()) > segment {
                passed(Lsn(scanner.end()));
            }
        }
        Ok((scanner.last.map_or(from, |it| Lsn(it.begins)), Lsn(scanner.end())))
    }

    /// Passes `visit` the blocks that the records change, each with the end of its record. It reads from the start of the page that
    /// has `from` to at least `until`, and returns where the intact records that it has read end.
    pub fn changed_blocks(
        &self,
        from: Lsn,
        until: Lsn,
        mut visit: impl FnMut(Lsn, ChangedBlock),
    ) -> io::Result<Lsn> {
        let mut scanner =
            RecordScanner::for_files(&self.layout, from.0 - from.0 % self.layout.page_bytes, true);
        let mut is_valid = true;
        while is_valid && scanner.end() < until.0 {
            let step = until.0.saturating_sub(scanner.at()).clamp(self.layout.page_bytes, READ_BYTES);
            scanner.changed = Some(Vec::new());
            is_valid = scanner.feed(&self.read(Lsn(scanner.at()), step)?).is_ok();
            scanner.changed.iter().flatten().for_each(|(end, block)| visit(*end, *block));
        }
        Ok(Lsn(scanner.end()))
    }

    /// Flushes the segment in which the WAL ends. PostgreSQL has flushed the earlier ones.
    pub(crate) fn flush_before(&self, end: Lsn) -> io::Result<()> {
        File::open(self.data_dir.join("pg_wal").join(self.layout.segment_name(end.0 - 1)))?.sync_data()
    }

    /// Returns whether the file at `path` is the whole segment `name` of this history. It must have the full size, and valid records
    /// up to its end or to a segment switch.
    pub fn is_whole_segment(&self, name: &str, path: &Path) -> io::Result<bool> {
        let (file, size) = (File::open(path)?, self.layout.segment_bytes);
        let Some(Lsn(start)) = segment_start(name, size) else { return Ok(false) };
        if file.metadata()?.len() != size {
            return Ok(false);
        }
        let mut scanner = RecordScanner::for_files(&self.layout, start, true);
        let mut bytes = vec![0; READ_BYTES.min(size) as usize];
        while scanner.end().max(scanner.at()) < start + size {
            file.read_exact_at(&mut bytes, scanner.at() - start)?;
            if scanner.feed(&bytes).is_err() {
                // The record of a segment switch may have begun in the previous segment, and is not recognized then.
                return Ok((1..RECORD_HEADER_BYTES)
                    .contains(&(scanner.end() - start).saturating_sub(LONG_HEADER_BYTES)));
            }
        }
        Ok(true)
    }

    fn scan(&self, from: u64, until: u64) -> io::Result<RecordScanner> {
        let mut scanner = RecordScanner::for_files(&self.layout, from, false);
        let step = until.saturating_sub(from).max(self.layout.page_bytes).min(READ_BYTES);
        while scanner.end() < until && scanner.feed(&self.read(Lsn(scanner.at()), step)?).is_ok() {}
        Ok(scanner)
    }

    pub(super) fn header(&self, at: u64) -> io::Result<Option<PageHeader>> {
        let start = at - at % self.layout.page_bytes;
        Ok(self.layout.page_header(&self.read(Lsn(start), LONG_HEADER_BYTES)?, start))
    }

    /// Returns whether the receive position may lie past the fork on an earlier timeline. PostgreSQL keeps that position when it
    /// reaches the next timeline without a WAL receiver.
    fn may_be_abandoned(&self, received: u64) -> io::Result<bool> {
        if self.header(received - 1)?.is_some() {
            return Ok(false);
        }
        for pair in self.layout.timelines.windows(2) {
            let page = pair[1].begins.0.next_multiple_of(self.layout.page_bytes);
            if !(1..=RECORD_BYTES_MAX).contains(&received.saturating_sub(page)) {
                continue;
            }
            let name = segment_name(pair[0].timeline, Lsn(page), self.layout.segment_bytes);
            let is_written =
                PageHeader::parse(&self.read_file(&name, page, LONG_HEADER_BYTES)?, page).is_some();
            // PostgreSQL removes the earlier timeline's segments after the fork.
            if is_written || page == self.layout.segment_start(page) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a position after the last written page, which is not before `known`. That page's own header may be damaged.
    fn written_end(&self, known: u64) -> io::Result<u64> {
        let WalLayout { segment_bytes, page_bytes, .. } = self.layout;
        let mut last = known - known % page_bytes;
        for entry in fs::read_dir(self.data_dir.join("pg_wal"))? {
            let start = entry?.file_name().to_str().and_then(|name| segment_start(name, segment_bytes));
            if let Some(Lsn(start)) = start.filter(|start| start.0 > last)
                && (self.header(start)?.is_some() || self.header(start + page_bytes)?.is_some())
            {
                last = start;
            }
        }
        let mut at = last;
        // The search enters the next segment only if the WAL reaches it.
        while at < (last + HOLE_BYTES_MAX).min((last + page_bytes + 1).next_multiple_of(segment_bytes)) {
            for page in self.read(Lsn(at), READ_BYTES)?.chunks(page_bytes as usize) {
                if self.layout.page_header(page, at).is_some() {
                    last = at;
                }
                at += page_bytes;
            }
        }
        Ok(last + 2 * page_bytes)
    }

    /// Returns the end of the last valid record that begins at or after `from`, and before `before`. The search tries every
    /// position, because a damaged record does not show where the next one begins.
    fn last_record_end(&self, from: u64, before: u64) -> io::Result<Option<u64>> {
        let WalLayout { segment_bytes, page_bytes, .. } = self.layout;
        for (tried, index) in (from / page_bytes..before.div_ceil(page_bytes)).rev().enumerate() {
            let start = index * page_bytes;
            let page = self.read(Lsn(start), page_bytes)?;
            // No later page would reveal a damaged header of the last pages.
            let may_have_records =
                tried < 2 || self.layout.page_header(&page, start).is_some_and(|it| it.left < page_bytes);
            if !may_have_records || self.layout.has_ended(number(&page[4..8]), start) {
                continue;
            }
            // A promotion can fill the rest of the new segment with copies of the page at the fork, whose records have valid checksums.
            let fork = self
                .layout
                .timelines
                .iter()
                .map(|span| span.begins.0)
                .rfind(|begins| *begins < start)
                .unwrap_or(0);
            for at in (from.max(start + SHORT_HEADER_BYTES).div_ceil(8)..before.min(start + page_bytes) / 8)
                .rev()
                .map(|word| 8 * word)
            {
                // The predecessor of a record in a recycled file lies more than a segment back.
                let is_linked = |previous: u64| {
                    (from.min(at.saturating_sub(segment_bytes)).max(fork)..at).contains(&previous)
                };
                let header = &page[(at - start) as usize..];
                if (RECORD_HEADER_BYTES..=RECORD_BYTES_MAX).contains(&number(&header[..4]))
                    && header.get(8..16).map(number).is_none_or(is_linked)
                    && let Some((previous, end)) = self.scan(at, at + 1)?.first
                    && is_linked(previous)
                {
                    return Ok(Some(end));
                }
            }
        }
        Ok(None)
    }
}
