//! Reads a log as evidence: a log's directory, its store alone, or a flat file. The reader must never write to the log, panic
//! on its contents, or skip damage silently.

use super::chain::Verifier;
use super::checkpoint::Checkpoint;
use super::damage::{Damage, DamageKind};
use super::entry::{Entry, Header};
use super::evidence::Evidence;
use super::flat::{ExportError, Exported, Extent, FLAT_MAGIC, FlatCheckpoints, FlatFile, FlatHeader, export};
use super::hash::Hash;
use super::head::{Head, HeadFound, read_head};
use super::open::{HEAD_INSIDE_NAME, HEAD_NAME, STORE_NAME};
use super::segments::goes_on;
use super::source::{CopiedStore, EntrySource, FrameStream, Stored};
use super::store::{Slot, Store, StoreError};
use pgfo_events::Incarnation;
use pgfo_replay::{Record, Seq};
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The size of sled's cache for a copy that is read once, in bytes.
const CACHE_BYTES: u64 = 8 * 1024 * 1024;
/// The size of the read buffer for a flat file, in bytes.
const BUFFER_BYTES: usize = 256 * 1024;

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound => "check the path",
        io::ErrorKind::PermissionDenied => "run the command as root or as the owner of the log",
        _ => "check that TMPDIR has space for a copy of the log",
    }
}

/// The reason why a log cannot be read at all.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// There is no log of any kind.
    #[error("{} is not an event log; specify a log directory, its {STORE_NAME}, or an exported file", path.display())]
    NotALog { path: PathBuf },
    #[error("could not read {}: {error}; {}", path.display(), remedy(error))]
    Io { path: PathBuf, error: io::Error },
}

/// Reads the records of a log, verifying the chain from the first record to the last.
///
/// Yields each record. After the last verified record it yields at most one [`Damage`], which ends the iteration.
pub struct LogReader<E> {
    /// `None` once the end or damage was reached. This field is declared before `_evidence`, because it must be dropped first.
    stream: Option<FrameStream>,
    /// Damage found before the first record.
    damage: Option<Damage>,
    end: End,
    origin: Incarnation,
    incarnation: Incarnation,
    first: Seq,
    last_hint: Seq,
    base: Option<Checkpoint>,
    /// The states with which core revisions began.
    boundaries: Vec<Checkpoint>,
    /// The other checkpoints in the store.
    recent: Vec<Checkpoint>,
    /// `None` for a flat file. It must also be dropped before `_evidence`.
    store: Option<Arc<Store>>,
    _evidence: Option<Evidence>,
    _event: PhantomData<fn() -> E>,
}

/// The proof that the log is complete up to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Head(Head),
    /// The head should provide the proof, but it is missing.
    HeadMissing,
    Trailer,
    /// There is no proof, because the store was copied without its head.
    Unproven {
        /// Whether the store contains more data than can be read.
        goes_on: bool,
    },
}

/// An empty source, for a log that cannot be opened.
struct Nothing;

impl EntrySource for Nothing {
    fn next_entry(&mut self, _due: Verifier) -> Option<Result<Stored, Damage>> {
        None
    }
}

impl<E: DeserializeOwned> LogReader<E> {
    /// Opens the log at `path`: a log's directory, the `events.db` in it, or a flat file. A store is first copied to the
    /// temporary directory.
    ///
    /// # Errors
    /// Returns [`ReadError`] if there is no log or it cannot be copied. Damage is not an error: the iterator yields it.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, ReadError> {
        let path = path.as_ref();
        let io_error = |error| ReadError::Io { path: path.to_path_buf(), error };
        // `events.db/` names the same directory as `events.db`.
        let path = std::path::absolute(path).map_err(io_error)?;
        let metadata = std::fs::metadata(&path).map_err(io_error)?;
        if metadata.is_file() {
            return Self::open_flat(&path);
        }
        if path.join(STORE_NAME).is_dir() || path.join(HEAD_NAME).is_file() {
            return Self::open_store(&path.join(STORE_NAME), Some(&path.join(HEAD_NAME)), true);
        }
        let named = path.file_name().is_some_and(|name| name == STORE_NAME);
        if named || path.join("db").is_file() {
            let head = path.parent().filter(|_| named).map(|dir| dir.join(HEAD_NAME));
            return Self::open_store(&path, head.as_deref(), false);
        }
        Err(ReadError::NotALog { path })
    }

    fn open_flat(path: &Path) -> Result<Self, ReadError> {
        let io_error = |error| ReadError::Io { path: path.to_path_buf(), error };
        let mut magic = Vec::new();
        let (file, metadata) = pgfo_system::limited::open(path).map_err(io_error)?;
        if !metadata.is_file() {
            return Err(ReadError::NotALog { path: path.to_path_buf() });
        }
        (&file).take(FLAT_MAGIC.len() as u64).read_to_end(&mut magic).map_err(io_error)?;
        // A file that is truncated or altered within its magic is a damaged log. Any other file is not a log.
        let alike = magic.iter().zip(FLAT_MAGIC).filter(|(a, b)| a == b).count();
        if alike < magic.len().saturating_sub(1) {
            return Err(ReadError::NotALog { path: path.to_path_buf() });
        }
        let mut input = BufReader::with_capacity(BUFFER_BYTES, File::open(path).map_err(io_error)?);
        let reader = match FlatHeader::read(&mut input).map_err(io_error)? {
            Ok((header, checkpoints)) => {
                let at = Verifier { next: header.first, previous: header.before };
                let mut reader = Self::new(Box::new(FlatFile::new(input, header)), at, End::Trailer);
                if let Ok(reader) = &mut reader {
                    reader.origin = header.origin;
                    reader.incarnation = header.incarnation;
                    reader.last_hint = header.last;
                    reader.begin_with(checkpoints);
                }
                reader
            }
            Err(why) => Self::unreadable(DamageKind::Header(why)),
        };
        reader.map_err(io_error)
    }

    fn open_store(path: &Path, head: Option<&Path>, head_required: bool) -> Result<Self, ReadError> {
        let io_error = |error| ReadError::Io { path: path.to_path_buf(), error };
        // Read the head before making the copy. If the log is being written, the copy then has at least the records that the
        // head names.
        let mut found = match head {
            Some(head) => read_head(head).map_err(io_error)?,
            None => HeadFound::Absent,
        };
        if found == HeadFound::Absent && !head_required && path.is_dir() {
            found = read_head(&path.join(HEAD_INSIDE_NAME)).map_err(io_error)?;
        }
        let end = match found {
            HeadFound::Present(head, _) => End::Head(head),
            HeadFound::Damaged => End::HeadMissing,
            HeadFound::Absent if head_required => End::HeadMissing,
            HeadFound::Absent => End::Unproven { goes_on: false },
        };
        if !path.is_dir() {
            let what = DamageKind::Store(format!("{STORE_NAME} is missing"));
            return Self::unreadable(what).map_err(io_error);
        }
        let evidence = Evidence::copy(path).map_err(io_error)?;
        let end = match end {
            // Check this before sled opens the copy and discards what it cannot read.
            End::Unproven { .. } => End::Unproven { goes_on: goes_on(evidence.path()).map_err(io_error)? },
            proven => proven,
        };
        let reader = match Store::open_copy(evidence.path(), CACHE_BYTES) {
            Ok(store) => Self::of_copy(store, end),
            Err(error) => Self::of_error(error),
        };
        let mut reader = reader.map_err(io_error)?;
        reader._evidence = Some(evidence);
        Ok(reader)
    }

    fn of_error(error: StoreError) -> io::Result<Self> {
        match error {
            StoreError::Environment(why) => Err(io::Error::other(why)),
            StoreError::Damaged(_) | StoreError::Locked => {
                Self::unreadable(DamageKind::Store(error.to_string()))
            }
        }
    }

    fn of_copy(store: Store, end: End) -> io::Result<Self> {
        let header = match store.header() {
            Ok(Some(bytes)) => Header::parse(&bytes),
            Ok(None) => Err("it is missing".to_string()),
            Err(error) => return Self::of_error(error),
        };
        let header = match (header, end) {
            (Ok(header), _) => header,
            // Nothing was ever flushed: a crash occurred before the header was written.
            (Err(_), End::Head(head)) if head.last == Seq(0) => Header::begin(head.origin),
            (Err(why), _) => return Self::unreadable(DamageKind::Header(why)),
        };
        let last_hint = match store.last_entry() {
            Ok(Some((first, value))) => Entry::parse(&value)
                .map_or(first, |entry| Seq(first.0.saturating_add(entry.count().max(1) - 1))),
            Ok(None) | Err(_) => Seq(header.first.0 - 1),
        };
        let stored = store.base(&header).and_then(|base| {
            let recent = store.checkpoints([Slot::Even, Slot::Odd, Slot::Stop], &header)?;
            Ok((base, store.checkpoints(Slot::boundaries(), &header)?, recent))
        });
        let (base, boundaries, recent) = match stored {
            Ok(stored) => stored,
            Err(error) => return Self::of_error(error),
        };
        let store = Arc::new(store);
        let source = match CopiedStore::new(&store, Seq(1)) {
            Ok(source) => source,
            Err(error) => return Self::of_error(error),
        };
        let at = Verifier { next: header.first, previous: header.before };
        let mut reader = Self::new(Box::new(source), at, end)?;
        reader.origin = header.origin;
        reader.incarnation = header.origin;
        reader.last_hint = last_hint;
        reader.store = Some(store);
        reader.recent = recent;
        reader.begin_with(base.transpose().map(|base| (base, boundaries)));
        if let End::Head(head) = end {
            reader.incarnation = head.incarnation;
            if head.origin != header.origin {
                reader.damage = Some(Damage { seq: header.first, what: DamageKind::HeadForeign });
            }
        }
        Ok(reader)
    }

    fn begin_with(&mut self, checkpoints: FlatCheckpoints) {
        match checkpoints {
            Ok(checkpoints) => (self.base, self.boundaries) = checkpoints,
            Err(why) => self.damage = Some(Damage { seq: self.first, what: DamageKind::Checkpoint(why) }),
        }
    }

    /// Returns the stored checkpoint of the last record that was read, if it has one.
    pub fn checkpoint_here(&self) -> Option<&Checkpoint> {
        let position = self.position()?;
        self.boundaries.iter().chain(&self.recent).find(|stored| (stored.seq, stored.hash) == position)
    }

    /// Returns the initial checkpoint of a log whose oldest records were removed.
    pub const fn checkpoint(&self) -> Option<&Checkpoint> {
        self.base.as_ref()
    }

    /// Continues after a later checkpoint, as if the log began there. The records in between are not verified. Returns `false` and
    /// changes nothing if the checkpoint does not belong to this log, or if the log is a flat file.
    pub fn skip_to(&mut self, checkpoint: &Checkpoint) -> bool {
        let is_ahead =
            self.damage.is_none() && Self::position(self).is_some_and(|(seq, _)| seq <= checkpoint.seq);
        let store = self.store.as_ref().filter(|_| is_ahead);
        let Some(stream) = store.and_then(|store| FrameStream::after(store, checkpoint.seq)) else {
            return false;
        };
        let belongs = stream.verifier().last() == (checkpoint.seq, checkpoint.hash);
        if belongs {
            (self.stream, self.first, self.base) =
                (Some(stream), checkpoint.seq.next(), Some(checkpoint.clone()));
        }
        belongs
    }

    /// Returns the incarnation that the log began with.
    pub const fn origin(&self) -> Incarnation {
        self.origin
    }

    /// Returns the number and hash of the last record read. Initially, these belong to the record before the first.
    pub fn position(&self) -> Option<(Seq, Hash)> {
        self.stream.as_ref().map(|stream| stream.verifier().last())
    }

    fn new(source: Box<dyn EntrySource>, at: Verifier, end: End) -> io::Result<Self> {
        Ok(Self {
            stream: Some(FrameStream::new(source, at)?),
            damage: None,
            end,
            origin: Incarnation(0),
            incarnation: Incarnation(0),
            first: at.next,
            last_hint: Seq(at.next.0 - 1),
            base: None,
            boundaries: Vec::new(),
            recent: Vec::new(),
            store: None,
            _evidence: None,
            _event: PhantomData,
        })
    }

    fn unreadable(what: DamageKind) -> io::Result<Self> {
        let at = Verifier { next: Seq(1), previous: Hash([0; Hash::BYTES]) };
        let mut reader = Self::new(Box::new(Nothing), at, End::Unproven { goes_on: false })?;
        reader.damage = Some(Damage { seq: Seq(1), what });
        Ok(reader)
    }

    /// Returns the log's incarnation: the one in the head, or else the one that the log began with.
    pub const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Returns the first record's number.
    pub const fn first(&self) -> Seq {
        self.first
    }

    /// Returns the estimated number of records, for a progress bar.
    pub const fn count_hint(&self) -> u64 {
        (self.last_hint.0 + 1).saturating_sub(self.first.0)
    }

    /// Writes the remaining records, up to `to`, as a flat file. A file that does not start at the beginning of the log can
    /// only be audited with the `checkpoint` of the last record read.
    ///
    /// # Errors
    /// Returns [`ExportError::Damaged`] at the first damage. The file then lacks its trailer.
    pub fn export_to(
        mut self,
        to: Option<Seq>,
        checkpoint: Option<&Checkpoint>,
        out: &mut impl Write,
    ) -> Result<Exported, ExportError> {
        if let Some(damage) = self.damage.take() {
            return Err(damage.into());
        }
        let Some(mut stream) = self.stream.take() else {
            return Err(ExportError::Unreadable("the reader has already reached the end".to_string()));
        };
        let base = self.base.as_ref().filter(|base| base.seq.next() == stream.verifier().next);
        let last = to.map_or(self.last_hint, |to| to.min(self.last_hint));
        let extent = Extent { origin: self.origin, incarnation: self.incarnation, last };
        export(&mut stream, extent, checkpoint.or(base), &self.boundaries, out)
    }

    /// Returns the damage, if any, that is implied by the log ending after record `last`.
    fn end_damage(&self, last: Seq) -> Option<Damage> {
        let what = match self.end {
            End::Head(head) if head.last > last => DamageKind::TailLost { head: head.last },
            End::HeadMissing => DamageKind::HeadMissing,
            End::Unproven { goes_on: true } => DamageKind::MoreBehind,
            End::Unproven { goes_on: false } => DamageKind::HeadNotCopied,
            End::Head(_) | End::Trailer => return None,
        };
        Some(Damage { seq: last.next(), what })
    }

    fn read(&mut self) -> Option<Result<Record<E>, Damage>> {
        if let Some(damage) = self.damage.take() {
            return Some(Err(damage));
        }
        let stream = self.stream.as_mut()?;
        let due = stream.verifier().next;
        let found = stream.next_with(|frame| (frame.hash, frame.record::<E>()));
        let Some(found) = found else {
            let (last, _) = stream.verifier().last();
            return self.end_damage(last).map(Err);
        };
        Some(found.and_then(|(hash, record)| {
            if let End::Head(head) = self.end
                && head.last == due
                && head.hash != hash
            {
                let what = DamageKind::HeadMismatch { found: hash, flushed: head.hash };
                return Err(Damage { seq: due, what });
            }
            record.map_err(|error| Damage { seq: due, what: DamageKind::Undecodable(error.to_string()) })
        }))
    }
}

impl<E: DeserializeOwned> Iterator for LogReader<E> {
    type Item = Result<Record<E>, Damage>;

    fn next(&mut self) -> Option<Self::Item> {
        let item = self.read();
        if !matches!(item, Some(Ok(_))) {
            self.stream = None;
        }
        item
    }
}
