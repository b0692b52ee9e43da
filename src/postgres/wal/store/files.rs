//! The files of a WAL store: one gapless line of WAL in segment files, and its description. All methods block. The reported end
//! must never lie after a record that is incomplete, damaged or not flushed.

use super::aside::SetAside;
use super::layout::WalLayout;
use super::records::{InvalidWal, RecordScanner, VerifiedRecord};
use crate::format::wal_files::{history_name, is_segment_name, segment_start};
use pgfo_events::{Lsn, Position, Term, Timeline};
use pgfo_system::os::{if_there, write_whole};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

const LAYOUT_NAME: &str = "store.json";
/// An earlier release has stored every history file whole, which takes 25 MB after 1,000 promotions.
const LAYOUT_BYTES_MAX: u64 = 256 << 20;
/// This file exists from a new beginning of the store until a standby is known to have reached that beginning.
const GAP_NAME: &str = "gap";
/// This file has the last term whose primary was seen to have all stored WAL.
const TERM_NAME: &str = "term";
const PROBE_NAME: &str = "probe";
/// A file grows by this many zeros at a time, so that most flushes do not have to change its metadata.
const GROWTH_BYTES: u64 = 256 << 10;
/// One flush covers less WAL than this.
const FLUSH_BYTES_MAX: u64 = 2 << 20;
/// The space that stays free on a file system that also has the event log, without which the witness could not vote.
const RESERVE_BYTES: u64 = 64 << 20;

/// Why the store did not take WAL.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Invalid(#[from] InvalidWal),
}

/// A WAL store.
#[derive(Debug)]
pub struct WalFiles {
    dir: PathBuf,
    /// The device and the inode of the directory that was loaded.
    inode: Option<(u64, u64)>,
    log_dir: PathBuf,
    layout: Option<WalLayout>,
    /// The path and the length of each file, by the position at which its segment starts.
    segments: BTreeMap<u64, (PathBuf, u64)>,
    /// The start of the first segment.
    begin: u64,
    /// The end of the last complete record that is flushed, or `begin`.
    end: u64,
    /// If the WAL is damaged at `end`, a position that the files reach. Otherwise 0.
    damaged_until: u64,
    term: Term,
    /// Has seen all flushed WAL. `None` while the files may contain something else after `end`.
    scanner: Option<RecordScanner>,
    last: Option<VerifiedRecord>,
    current: Option<(u64, File)>,
}

impl WalFiles {
    /// Returns the store in `dir`, which is empty until it is loaded.
    pub fn new(dir: &Path, log_dir: &Path) -> Self {
        let (dir, log_dir) = (dir.to_path_buf(), log_dir.to_path_buf());
        let segments = BTreeMap::new();
        let (begin, end, damaged_until, term) = (0, 0, 0, Term(0));
        Self {
            dir,
            log_dir,
            layout: None,
            segments,
            begin,
            end,
            damaged_until,
            term,
            inode: None,
            last: None,
            scanner: None,
            current: None,
        }
    }

    /// Verifies all stored WAL, and returns a description of any damage. The store ends before the first invalid record.
    pub fn load(&mut self) -> io::Result<Option<String>> {
        let began = self.layout.is_some().then_some(self.begin);
        *self = Self::new(&self.dir, &self.log_dir);
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        if self.dir.join("archive_status").exists() || self.dir.join("PG_VERSION").exists() {
            return Err(io::Error::other("the directory belongs to a PostgreSQL instance"));
        }
        self.inode = Some(self.find_inode()?);
        let text =
            if_there(pgfo_system::limited::read_at_most(self.dir.join(LAYOUT_NAME), LAYOUT_BYTES_MAX))?;
        let names = self.segment_files()?;
        // A damaged file counts as the earliest term, which proves least.
        let term = if_there(pgfo_system::limited::read(self.dir.join(TERM_NAME)))?;
        self.term = term.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or(Term(0));
        let Some(text) = text else {
            let foreign = format!(
                "the directory has WAL segments but no {LAYOUT_NAME}, so they may not be pgfo's; move them away"
            );
            return if names.is_empty() { Ok(None) } else { Err(io::Error::other(foreign)) };
        };
        let Some(mut layout) = serde_json::from_slice(&text).ok().filter(WalLayout::is_valid) else {
            return Ok(Some(format!("{LAYOUT_NAME} is damaged, so the stored WAL cannot be used")));
        };
        layout.histories = layout.histories.packed();
        for name in names {
            let path = self.dir.join(&name);
            let length = fs::metadata(&path)?.len();
            self.segments.extend(segment_start(&name, layout.segment_bytes).map(|at| (at.0, (path, length))));
        }
        let begin = self.segments.keys().next().copied().unwrap_or(0);
        // The oldest segments were removed, and a standby may need them.
        if began.is_some_and(|began| began < begin) {
            self.open_gap()?;
        }
        let mut scanner = RecordScanner::new(layout.segment_bytes, layout.page_bytes, begin, true);
        while self.segments.contains_key(&layout.segment_start(scanner.at())) {
            if scanner.feed(&self.read_file(&layout, scanner.at(), GROWTH_BYTES)?).is_err() {
                break;
            }
        }
        // One flush may have been under way in several segments.
        let (last, length) =
            self.segments.last_key_value().map_or((0, 0), |(at, (_, length))| (*at, *length));
        let written = last + length.saturating_sub(GROWTH_BYTES);
        let is_damaged =
            last >= scanner.at() + layout.segment_bytes || written > scanner.at() + FLUSH_BYTES_MAX;
        self.damaged_until = if is_damaged { written } else { 0 };
        // A disk that takes no more writes can still serve a candidate.
        (self.begin, self.end, self.layout) = (begin, scanner.end(), Some(layout));
        self.last = scanner.last;
        // The previous process may have exited between a write and its flush.
        for (path, _) in self.segments.values() {
            File::open(path)?.sync_data()?;
        }
        self.sync_directory()?;
        Ok(is_damaged.then(|| format!("the stored WAL is damaged after {}", Lsn(self.end))))
    }

    /// Returns whether the directory is the one that was loaded, all its files still exist, and none has become shorter.
    pub fn is_intact(&self) -> bool {
        let is_there =
            |(path, length): &(PathBuf, u64)| fs::metadata(path).is_ok_and(|it| it.len() >= *length);
        self.find_inode().is_ok_and(|it| Some(it) == self.inode)
            && self.segments.values().all(is_there)
            && (self.layout.is_none() || self.dir.join(LAYOUT_NAME).exists())
    }

    pub const fn layout(&self) -> Option<&WalLayout> {
        self.layout.as_ref()
    }

    /// Returns the first position and the end of the last complete record, unless the store is empty.
    pub fn range(&self) -> Option<(Lsn, Position)> {
        let end = self.layout.as_ref()?.position(Lsn(self.end))?;
        (end.lsn.0 > self.begin).then_some((Lsn(self.begin), end))
    }

    /// Returns the start of the first segment and the end of the last complete record, on whichever timeline it is.
    pub const fn bounds(&self) -> (Lsn, Lsn) {
        (Lsn(self.begin), Lsn(self.end))
    }

    /// Returns how much WAL the files have after `from`. Damaged WAL counts, and so does all WAL without a description.
    pub fn bytes_after(&self, from: Lsn) -> io::Result<u64> {
        if self.layout.is_some() {
            return Ok(self.end.max(self.damaged_until).saturating_sub(self.begin.max(from.0)));
        }
        self.segment_files()?.iter().map(|name| Ok(fs::metadata(self.dir.join(name))?.len())).sum()
    }

    /// Returns the last term whose primary is known to have had all stored WAL.
    pub fn term(&self) -> Term {
        let newest = self.layout.as_ref().and_then(WalLayout::newest);
        newest.map_or(self.term, |lineage| lineage.opened.max(self.term))
    }

    /// Records that the primary of this term has all stored WAL.
    pub fn note_term(&mut self, term: Term) -> io::Result<()> {
        if self.term != term {
            write_whole(&self.dir.join(TERM_NAME), &serde_json::to_vec(&term)?, 0o600)?;
            self.term = term;
        }
        Ok(())
    }

    /// Returns the WAL that was set aside and is still there.
    pub fn wal_set_aside(&self) -> io::Result<Vec<SetAside>> {
        SetAside::list(&self.dir)
    }

    /// Moves the WAL after `from`, which is the end of a record, to a new directory in which `pg_waldump` can read it. After an
    /// error or a crash, each part of that WAL is in the store or in the directory.
    pub(super) fn set_aside(&mut self, from: Lsn, why: &str) -> io::Result<PathBuf> {
        let (dir, from) = (SetAside::create(&self.dir)?, from.0.max(self.begin));
        if let Err(why) = self.describe_aside(&dir, from, why) {
            return fs::remove_dir_all(&dir).and(Err(why));
        }
        let moves: Vec<(PathBuf, String)> = match &self.layout {
            Some(layout) => {
                let segments = self.segments.range(from..).rev();
                segments.map(|(start, (path, _))| (path.clone(), layout.segment_name(*start))).collect()
            }
            None => self.segment_files()?.into_iter().map(|name| (self.dir.join(&name), name)).collect(),
        };
        for (path, name) in moves {
            self.complete(&path)?;
            fs::rename(path, dir.join(name))?;
        }
        File::open(&dir)?.sync_all()?;
        if from == self.begin {
            self.start_over(Lsn(0))?;
        } else {
            (self.end, self.scanner) = (self.end.min(from), None);
            self.resume()?;
        }
        Ok(dir)
    }

    /// Writes the files that need space: a note, the timeline histories, and a copy of the segment that stays in the store.
    fn describe_aside(&self, dir: &Path, from: u64, why: &str) -> io::Result<()> {
        let mut note = format!("pgfo's WAL store set this WAL aside, because {why}.\n");
        note += "It may contain acknowledged commits that no data member has.\n";
        if let Some(layout) = &self.layout {
            let (end, first) = (self.end.max(self.damaged_until), layout.segment_start(from));
            note += &format!(
                "\nSystem identifier: {}\nTo read it, run in this directory:\n\n",
                layout.system_id.0
            );
            // One run of `pg_waldump` reads the files of one timeline.
            let starts: Vec<u64> =
                self.segments.range(first..end.max(first)).map(|(start, _)| *start).collect();
            for run in
                starts.chunk_by(|a, b| layout.timeline_of_segment(*a) == layout.timeline_of_segment(*b))
            {
                let (first, last) = (run[0], run[run.len() - 1]);
                let (from, to) = (Lsn(from.max(first)), Lsn(end.min(last + layout.segment_bytes)));
                let (first, last) = (layout.segment_name(first), layout.segment_name(last));
                note += &format!("pg_waldump -p . -s {from} -e {to} {first} {last}\n");
            }
            for (number, text) in layout.histories.whole() {
                write_whole(&dir.join(history_name(Timeline(*number))), text.as_bytes(), 0o600)?;
            }
            if let Some((path, _)) = self.segments.get(&first).filter(|_| first < from) {
                let copy = dir.join(layout.segment_name(first));
                fs::copy(path, &copy).and_then(|_| self.complete(&copy))?;
            }
        }
        write_whole(&dir.join(SetAside::NOTE_NAME), note.as_bytes(), 0o600)
    }

    /// Gives a file the length of a segment, as PostgreSQL's programs expect. The added part takes no space.
    fn complete(&self, path: &Path) -> io::Result<()> {
        let Some(layout) = &self.layout else { return Ok(()) };
        let file = OpenOptions::new().write(true).open(path)?;
        file.set_len(layout.segment_bytes).and_then(|()| file.sync_all())
    }

    /// Switches to another timeline history, and drops the WAL that is not part of it.
    pub(super) fn follow(&mut self, mut layout: WalLayout) -> io::Result<()> {
        let shared = self.layout.as_ref().map_or(0, |older| layout.continue_from(older));
        if self.layout.as_ref() == Some(&layout) {
            return Ok(());
        }
        // The WAL goes first, so that a crash leaves none under the wrong history.
        if shared <= self.begin {
            self.start_over(Lsn(0))?;
        } else if shared < self.scanner.as_ref().map_or(u64::MAX, RecordScanner::at) {
            (self.end, self.scanner) = (self.end.min(shared), None);
            self.resume()?;
        }
        write_whole(&self.dir.join(LAYOUT_NAME), &serde_json::to_vec(&layout)?, 0o600)?;
        for (start, (path, _)) in &mut self.segments {
            let named = self.dir.join(layout.segment_name(*start));
            if named != *path {
                fs::rename(&*path, &named)?;
                *path = named;
            }
        }
        self.layout = Some(layout);
        Ok(())
    }

    /// Removes all WAL. The store continues with the segment that contains `at`.
    pub(super) fn start_over(&mut self, at: Lsn) -> io::Result<()> {
        let begin = self.layout.as_ref().map_or(0, |layout| layout.segment_start(at.0));
        (self.begin, self.end, self.scanner, self.current) = (begin, begin, None, None);
        (self.damaged_until, self.last) = (0, None);
        self.segments.clear();
        // A crash must not leave a later beginning without a recorded gap.
        let mut names = self.segment_files()?;
        names.sort_unstable();
        for name in names.into_iter().rev() {
            if_there(fs::remove_file(self.dir.join(name)))?;
        }
        if self.layout.is_some() { self.open_gap() } else { self.sync_directory() }
    }

    /// Records that the store may begin after the end of every standby's WAL.
    pub fn open_gap(&mut self) -> io::Result<()> {
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(self.dir.join(GAP_NAME))?;
        self.sync_directory()
    }

    /// Returns whether a gap was recorded and has not been closed.
    pub fn has_gap(&self) -> io::Result<bool> {
        self.dir.join(GAP_NAME).try_exists()
    }

    /// Records that a standby can catch up from the store.
    pub fn close_gap(&mut self) -> io::Result<()> {
        if_there(fs::remove_file(self.dir.join(GAP_NAME)))?;
        self.sync_directory()
    }

    /// Removes all WAL and its description.
    pub(super) fn discard(&mut self) -> io::Result<()> {
        self.layout = None;
        self.start_over(Lsn(0))?;
        self.close_gap()?;
        self.term = Term(0);
        if_there(fs::remove_file(self.dir.join(TERM_NAME)))?;
        if_there(fs::remove_file(self.dir.join(LAYOUT_NAME))).map(drop)
    }

    /// Drops everything after the last complete record, and returns the position at which the next WAL must begin.
    pub(super) fn resume(&mut self) -> io::Result<Lsn> {
        let layout = self.layout.as_ref().ok_or_else(no_layout)?;
        if self.scanner.as_ref().is_none_or(|scanner| scanner.at() != self.end) {
            (self.scanner, self.current) = (None, None);
            while let Some(last) = self.segments.last_entry().filter(|last| *last.key() >= self.end) {
                if_there(fs::remove_file(&last.get().0))?;
                last.remove();
                self.sync_directory()?;
            }
            if let Some((path, length)) = self.segments.get_mut(&layout.segment_start(self.end)) {
                *length = self.end % layout.segment_bytes;
                let file = OpenOptions::new().write(true).open(path)?;
                file.set_len(*length).and_then(|()| file.sync_data())?;
            }
            let is_empty = self.end == self.begin;
            self.damaged_until = 0;
            self.scanner =
                Some(RecordScanner::new(layout.segment_bytes, layout.page_bytes, self.end, is_empty));
        }
        self.last.take_if(|last| last.ends != self.end);
        self.scanner = self.scanner.take().map(|it| it.after(self.last.map(|last| last.begins)));
        Ok(Lsn(self.end))
    }

    /// Stores and flushes the next WAL. After an error, the store must be resumed.
    pub fn append(&mut self, mut bytes: &[u8]) -> Result<(), StoreError> {
        let (Some(mut scanner), Some(layout)) = (self.scanner.take(), &self.layout) else {
            return Err(no_layout().into());
        };
        let (segment_bytes, mut at) = (layout.segment_bytes, scanner.at());
        scanner.feed(bytes)?;
        while !bytes.is_empty() {
            let offset = at % segment_bytes;
            let (part, rest) = bytes.split_at(bytes.len().min((segment_bytes - offset) as usize));
            let (start, needed) = (at - offset, offset + part.len() as u64);
            let file = match self.current.take() {
                Some((current, file)) if current == start => file,
                _ => self.open_segment(start)?,
            };
            file.write_all_at(part, offset)?;
            if let Some((_, length)) = self.segments.get_mut(&start).filter(|(_, length)| *length < needed) {
                let grown = needed.next_multiple_of(GROWTH_BYTES).min(segment_bytes);
                file.write_all_at(&vec![0; (grown - needed) as usize], needed)?;
                *length = grown;
            }
            file.sync_data()?;
            (self.current, at, bytes) = (Some((start, file)), start + needed, rest);
        }
        self.last = scanner.last.or(self.last);
        (self.end, self.scanner) = (scanner.end(), Some(scanner));
        Ok(())
    }

    /// Like [`Self::prune`], but also keeps the WAL from `wanted` on, as far as `size_max` and the disk let the store grow to `ends`.
    pub(super) fn make_room(&mut self, needed: Lsn, wanted: Lsn, ends: Lsn, size_max: u64) -> io::Result<()> {
        let Some(segment_bytes) = self.layout.as_ref().map(|layout| layout.segment_bytes) else {
            return Ok(());
        };
        let fits = ends.0.max(self.end).saturating_sub(size_max).next_multiple_of(segment_bytes);
        let is_short = self.require_space(3 + ends.0.saturating_sub(self.end) / segment_bytes).is_err();
        self.prune(if is_short { needed } else { needed.min(wanted.max(Lsn(fits + 1))) })
    }

    /// Removes the segments before the one with the last byte before `needed`, because an import compares the records there. The
    /// segment with the last record always stays.
    pub(super) fn prune(&mut self, needed: Lsn) -> io::Result<()> {
        let Some(layout) = &self.layout else { return Ok(()) };
        let keep = layout.segment_start(needed.0.min(self.end).saturating_sub(1));
        while let Some(first) = self.segments.first_entry().filter(|first| *first.key() < keep) {
            if_there(fs::remove_file(&first.get().0))?;
            self.begin = first.key() + layout.segment_bytes;
            first.remove();
            // A power cut must not bring back a segment without its successor, because the store would end there.
            self.sync_directory()?;
        }
        Ok(())
    }

    /// Returns at most `bytes_max` bytes of one segment's complete records.
    pub fn read(&self, from: Lsn, bytes_max: u64) -> io::Result<Vec<u8>> {
        let layout = self.layout.as_ref().ok_or_else(no_layout)?;
        if !(self.begin..self.end).contains(&from.0) {
            return Err(io::Error::other(format!("it has no WAL at {from}")));
        }
        self.read_file(layout, from.0, bytes_max.min(self.end - from.0))
    }

    /// Returns up to a page of the last WAL, from the segment that the store needs next. A primary may have removed earlier segments.
    pub fn tail(&self) -> io::Result<Vec<u8>> {
        let layout = self.layout.as_ref().ok_or_else(no_layout)?;
        match (self.end % layout.segment_bytes).min(layout.page_bytes) {
            0 => Ok(Vec::new()),
            bytes => self.read(Lsn(self.end - bytes), bytes),
        }
    }

    /// Checks that the disk can take more WAL.
    pub fn probe(&self) -> io::Result<()> {
        self.require_space(2)?;
        self.wal_set_aside()?;
        if let Some((_, (last, _))) = self.segments.last_key_value() {
            OpenOptions::new().write(true).open(last)?;
        }
        let path = self.dir.join(PROBE_NAME);
        write_whole(&path, b"pgfo", 0o600).and_then(|()| fs::remove_file(path))
    }

    /// Checks that the disk has room for this many segments.
    pub fn require_space(&self, segments: u64) -> io::Result<()> {
        let shares_disk = fs::metadata(&self.dir)?.dev() == fs::metadata(&self.log_dir)?.dev();
        let needed = segments * self.layout.as_ref().map_or(0, |layout| layout.segment_bytes)
            + if shares_disk { RESERVE_BYTES } else { 0 };
        let stats = rustix::fs::statvfs(&self.dir)?;
        let free = stats.f_bavail.saturating_mul(stats.f_frsize);
        if free < needed {
            let why =
                format!("the disk is full ({} MB are free, {} MB are needed)", free >> 20, needed >> 20);
            return Err(io::Error::new(ErrorKind::StorageFull, why));
        }
        Ok(())
    }

    fn open_segment(&mut self, start: u64) -> io::Result<File> {
        if let Some((path, _)) = self.segments.get(&start) {
            return OpenOptions::new().write(true).open(path);
        }
        self.require_space(1)?;
        let path = self.dir.join(self.layout.as_ref().ok_or_else(no_layout)?.segment_name(start));
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        self.segments.insert(start, (path, 0));
        self.sync_directory().map(|()| file)
    }

    /// Reads from one segment. The part after the end of its file consists of zeros.
    fn read_file(&self, layout: &WalLayout, from: u64, bytes_max: u64) -> io::Result<Vec<u8>> {
        let offset = from % layout.segment_bytes;
        let (path, length) = self.segments.get(&(from - offset)).ok_or(ErrorKind::NotFound)?;
        let mut bytes = vec![0; bytes_max.min(layout.segment_bytes - offset) as usize];
        let stored = bytes.len().min(length.saturating_sub(offset) as usize);
        File::open(path)?.read_exact_at(&mut bytes[..stored], offset)?;
        Ok(bytes)
    }

    fn find_inode(&self) -> io::Result<(u64, u64)> {
        fs::metadata(&self.dir).map(|it| (it.dev(), it.ino()))
    }

    fn segment_files(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            names.extend(entry?.file_name().into_string().ok().filter(|name| is_segment_name(name)));
        }
        Ok(names)
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(&self.dir)?.sync_all()
    }
}

fn no_layout() -> io::Error {
    io::Error::other("the store is not ready to take WAL")
}
