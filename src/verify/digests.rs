//! Reads pages, and checks each against the checksum, the commit log and the visibility map of the same member. All calls block.

use crate::commit_log::{CommitLog, XidRange, precedes};
use crate::files::{DataFiles, Extent, FileId, Kind, PAGE_BYTES, PageBytes};
use crate::page::{self, Content, Flaw, Hint, Hints, PageDigest};
use crate::reader::{Buffer, READ_PAGES, Reader, Reading};
use crate::server::ServerState;
use anyhow::Context as _;
use pgfo_system::limited;
use pgfo_system::os::if_there;
use rustix::io::Errno;
use std::io;

/// The pages of a table that one page of its visibility map describes.
const MAPPED_PAGES: u32 = (PAGE_BYTES as u32 - 24) * 4;

#[derive(Default)]
pub(crate) struct Digests {
    pub(crate) pages: Vec<PageDigest>,
    /// The hints that only the running server can confirm, each with the index of its page.
    pub(crate) unconfirmed: Vec<(usize, Hint)>,
}

pub(crate) struct Digester<'d> {
    files: &'d DataFiles,
    state: &'d ServerState,
    reading: Reading,
    commit_log: CommitLog<'d>,
    hints: Hints,
    /// The last hint that the commit log has confirmed.
    confirmed: Option<Hint>,
    map: Buffer,
    /// The table and the number of the page in `map`, and whether that page can be relied on.
    mapped: Option<((FileId, u32), bool)>,
    digests: Digests,
}

impl<'d> Digester<'d> {
    /// `state` has to precede the reads.
    pub(crate) fn new(files: &'d DataFiles, state: &'d ServerState, reading: Reading) -> Self {
        let (commit_log, map) = (CommitLog::new(files), Buffer::new(1));
        let (hints, confirmed, mapped, digests) = Default::default();
        Self { files, state, reading, commit_log, hints, confirmed, map, mapped, digests }
    }

    /// Returns one digest for each page. Only the transactions in `xids` count for a page of the commit log.
    pub(crate) fn run(mut self, extents: &[Extent], xids: XidRange) -> anyhow::Result<Digests> {
        let mut buffer = Buffer::new(READ_PAGES);
        for extent in extents {
            let end = self.digests.pages.len() + extent.pages as usize;
            let read = self.add_extent(extent, xids, buffer.pages());
            read.with_context(|| format!("could not read {}", self.files.path(extent.file).display()))?;
            self.digests.pages.resize(end, PageDigest::default());
        }
        Ok(self.digests)
    }

    fn add_extent(&mut self, extent: &Extent, xids: XidRange, buffer: &mut [PageBytes]) -> io::Result<()> {
        let (file, path) = (extent.file, self.files.path(extent.file));
        match file.kind {
            Kind::CommitLog => {
                for page in extent.first..extent.end() {
                    let digest = self.commit_log.digest(file, page, xids)?;
                    self.add(Content::Digest(digest), None);
                }
            }
            Kind::Version | Kind::Map => {
                let bytes = if_there(limited::read(&path))?;
                self.add(bytes.map_or(Content::NoFile, |it| Content::Digest(crc32fast::hash(&it))), None);
            }
            Kind::Main | Kind::Init => match Reader::open(&path, self.reading) {
                // PostgreSQL runs as the same user.
                Err(why) if why.kind() == io::ErrorKind::PermissionDenied => {
                    extent.each_page().for_each(|_| self.add(Content::Empty, Some(Flaw::Unreadable)));
                }
                Err(why) => return Err(why),
                Ok(None) if file.block(extent.first) == 0 => self.add(Content::NoFile, None),
                Ok(None) => {}
                Ok(Some(reader)) => {
                    for first in (extent.first..extent.end()).step_by(buffer.len()) {
                        let pages = &mut buffer[..READ_PAGES.min(extent.end() - first) as usize];
                        self.add_pages(&reader, file, first, pages)?;
                    }
                }
            },
        }
        Ok(())
    }

    fn add(&mut self, content: Content, flaw: Option<Flaw>) {
        self.digests.pages.push(PageDigest { content, lsn: 0, flaw });
    }

    fn add_pages(
        &mut self,
        reader: &Reader,
        file: FileId,
        first: u32,
        pages: &mut [PageBytes],
    ) -> io::Result<()> {
        match reader.read(first, pages) {
            Ok(bytes) => {
                for (index, page) in (0..).zip(pages) {
                    match u64::from(index) < bytes as u64 / PAGE_BYTES {
                        true => self.add_page(file, file.block(first + index), page)?,
                        false => self.add(Content::Absent, None),
                    }
                }
            }
            Err(why) if Errno::from_io_error(&why) != Some(Errno::IO) => return Err(why),
            Err(_) if pages.len() == 1 => self.add(Content::Empty, Some(Flaw::Unreadable)),
            Err(_) => {
                for (number, page) in (first..).zip(pages.chunks_mut(1)) {
                    self.add_pages(reader, file, number, page)?;
                }
            }
        }
        Ok(())
    }

    fn add_page(&mut self, file: FileId, block: u32, page: &mut PageBytes) -> io::Result<()> {
        let mut digest = page::digest(page, block, self.state.has_checksums, &mut self.hints);
        // The commit log and the map on the disk may be older than a page that has changed since the checkpoint.
        if digest.flaw.is_none() && digest.lsn <= self.state.redo {
            if self.has_false_hint()? {
                digest.flaw = Some(Flaw::HintBit);
            } else if self.hints.may_hide_rows && self.is_mapped_as_visible(file, block)? {
                digest.flaw = Some(Flaw::Visibility);
            }
        }
        self.digests.pages.push(digest);
        Ok(())
    }

    fn has_false_hint(&mut self) -> io::Result<bool> {
        for &hint in &self.hints.of_rows {
            if self.confirmed == Some(hint) || hint.xid > 2 && precedes(hint.xid, self.state.oldest_xid) {
                continue;
            }
            match (self.commit_log.has_commit(hint.xid)?, hint.is_committed) {
                (true, false) => return Ok(true),
                (true, true) => self.confirmed = Some(hint),
                (false, _)
                    if hint.xid == 0 || self.state.settled_xid.is_some_and(|it| precedes(hint.xid, it)) =>
                {
                    if hint.is_committed {
                        return Ok(true);
                    }
                }
                (false, _) => self.digests.unconfirmed.push((self.digests.pages.len(), hint)),
            }
        }
        Ok(false)
    }

    /// An index-only scan trusts the map, and then returns the rows that such a page hides.
    fn is_mapped_as_visible(&mut self, table: FileId, block: u32) -> io::Result<bool> {
        let wanted = (table, block / MAPPED_PAGES);
        if self.mapped.is_none_or(|(loaded, _)| loaded != wanted) {
            let reader = Reader::open(&self.files.visibility_map(table), self.reading)?;
            let bytes = reader.map_or(Ok(0), |reader| reader.read(wanted.1, self.map.pages()))?;
            // Setting a bit changes the LSN of the map's page.
            let is_settled = bytes as u64 == PAGE_BYTES && page::lsn(&self.map.pages()[0]) <= self.state.redo;
            self.mapped = Some((wanted, is_settled));
        }
        Ok(self.mapped == Some((wanted, true))
            && page::is_all_visible(&self.map.pages()[0], block % MAPPED_PAGES))
    }
}
