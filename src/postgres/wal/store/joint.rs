//! Proves that a source continues a standby's WAL before any of it is imported. PostgreSQL checks only that a record names the position
//! of its predecessor (`ValidXLogRecordHeader`), so it replays another history whose records happen to have the same lengths.

use super::layout::WalLayout;
use super::local::LocalWal;
use super::records::RecordScanner;
use pgfo_events::Lsn;
use pgfo_system::control_file::ControlFile;
use std::io;
use std::ops::Range;
use std::path::PathBuf;

/// The records of this many pages are compared.
const COMPARED_PAGES: u64 = 4;

/// The end of a local record, at which an import is to begin.
#[derive(Debug)]
pub struct Joint {
    wal: LocalWal,
    at: Lsn,
    window: Range<Lsn>,
}

/// The proof that a source's WAL may be written after a [`Joint`].
#[derive(Debug)]
pub struct Continuation {
    joint: Joint,
    source: WalLayout,
    /// Where the record before the joint begins, if it is intact and within the window.
    predecessor: Option<u64>,
}

impl Joint {
    /// Finds the last written pages before `at`. A segment switch leaves empty pages after them. This call blocks.
    pub fn find(wal: LocalWal, at: Lsn) -> io::Result<Self> {
        let (page_bytes, last) = (wal.layout().page_bytes, at.0.saturating_sub(1));
        let (segment, mut page) = (wal.layout().segment_start(last), last - last % page_bytes);
        while page > segment && wal.header(page)?.is_none() {
            page -= page_bytes;
        }
        let first = (page + page_bytes).saturating_sub(COMPARED_PAGES * page_bytes).max(segment);
        Ok(Self { wal, at, window: Lsn(first)..at.min(Lsn(page + page_bytes)) })
    }

    /// Returns the part of one segment that [`Self::prove`] needs from the source.
    pub fn window(&self) -> Range<Lsn> {
        self.window.clone()
    }

    /// Compares the histories, and the records of the window that are intact on both sides. If there is no such record, the
    /// last page must be equal. `theirs` is empty if the source has removed that WAL, which allows no proof. This call blocks.
    pub fn prove(self, source: &WalLayout, theirs: &[u8]) -> io::Result<Continuation> {
        let (own, Range { start, end }) = (self.wal.layout(), self.window());
        let sizes = |it: &WalLayout| (it.system_id, it.segment_bytes, it.page_bytes);
        let span = |it: &WalLayout| it.timelines.iter().rfind(|span| span.begins < self.at).copied();
        // A timeline whose history file is missing seems to begin at 0.
        let is_same_timeline = span(own).zip(span(source)).is_some_and(|(a, b)| {
            a.timeline == b.timeline && (a.begins == b.begins || a.begins.min(b.begins) == Lsn(0))
        });
        let refusal =
            || io::Error::other(format!("the source has another timeline history before {}", self.at));
        if sizes(own) != sizes(source) || !is_same_timeline {
            return Err(refusal());
        }
        let ours = self.wal.read(start, end.bytes_since(start))?;
        let (records, others) =
            (RecordScanner::list(own, start.0, &ours), RecordScanner::list(source, start.0, theirs));
        if records.iter().zip(&others).any(|(own, theirs)| own != theirs) {
            return Err(refusal());
        }
        let last_page = ours.len().saturating_sub(1) / own.page_bytes as usize * own.page_bytes as usize;
        if (records.is_empty() || others.is_empty()) && ours.get(last_page..) != theirs.get(last_page..) {
            let why = format!("the source lacks the WAL before {}, so it may have another history", self.at);
            return Err(io::Error::other(why));
        }
        let predecessor = records.last().filter(|it| it.ends == self.at.0).map(|it| it.begins);
        let proof = Continuation { joint: self, source: source.clone(), predecessor };
        proof.require_standby().map(|()| proof)
    }
}

impl Continuation {
    pub(super) const fn at(&self) -> Lsn {
        self.joint.at
    }

    pub(super) const fn own(&self) -> &WalLayout {
        self.joint.wal.layout()
    }

    pub(super) const fn source(&self) -> &WalLayout {
        &self.source
    }

    pub(super) fn wal_dir(&self) -> PathBuf {
        self.joint.wal.data_dir().join("pg_wal")
    }

    /// Returns a scanner that accepts only a successor of the last local record.
    pub(super) fn scanner(&self, layout: &WalLayout) -> RecordScanner {
        RecordScanner::for_files(layout, self.at().0, false).after(self.predecessor)
    }

    /// Fails if the data was promoted or replaced. A promotion can create files with the names that the import writes.
    pub(super) fn require_standby(&self) -> io::Result<()> {
        let control = ControlFile::read(self.joint.wal.data_dir())?;
        if control.system_id() != self.source.system_id
            || control.is_in_production()
            || control.is_shut_down()
        {
            return Err(io::Error::other(
                "the data directory is no longer that of a standby of this cluster",
            ));
        }
        Ok(())
    }
}
