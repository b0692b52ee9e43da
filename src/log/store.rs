//! Wraps sled: one tree of entries, durable flushes, and errors instead of panics. A store must never be opened directly on
//! evidence, because opening writes to it. A flush must never return before the data is on disk.
//!
//! The `flush` of sled 0.34 writes the bytes without committing the file's size or the drive's cache. Each flush is therefore
//! followed by an `fdatasync` on a separate descriptor.

use super::catch_panics::catch_panics;
use super::checkpoint::Checkpoint;
use super::entry::{Entry, Header};
use super::hash::Hash;
use pgfo_core::CORE_REVISION;
use pgfo_replay::Seq;
use pgfo_system::wait::Wait;
use sled::{Batch, Db, IVec, Tree};
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const TREE: &str = "events";
/// The header's key; records begin at 1.
const HEADER_KEY: u64 = 0;
/// The keys of checkpoints are one byte longer, so they sort after the header and before the first record.
const SIDE_KEY_BYTES: usize = 9;
/// The names of sled's file and of its directory of oversized items, within sled's directory.
pub(crate) const FILE_NAME: &str = "db";
const OVERSIZED_DIR: &str = "blobs";
/// The default size of sled's cache, in bytes. Writes touch only the newest leaf, and reads are sequential.
pub(crate) const CACHE_BYTES_DEFAULT: u64 = 1024 * 1024;

/// The reason why a store operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Another process holds sled's lock.
    #[error("the store is in use by another process")]
    Locked,
    /// A problem of the machine (full disk, permissions, I/O error). The files may be intact.
    #[error("{0}")]
    Environment(String),
    /// A problem of the files: an error or a panic that will recur on the next read.
    #[error("{0}")]
    Damaged(String),
}

impl StoreError {
    fn of_sled(error: &sled::Error) -> Self {
        let text = error.to_string();
        match error {
            sled::Error::Io(_) if text.contains("could not acquire lock") => Self::Locked,
            sled::Error::Io(io)
                if !matches!(
                    io.kind(),
                    io::ErrorKind::Other | io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                ) =>
            {
                Self::Environment(text)
            }
            _ => Self::of_text(text),
        }
    }

    /// sled wraps some system errors in text and panics on others. In both cases the text contains the error number.
    fn of_text(text: String) -> Self {
        if text.contains("os error") || text.contains("Os {") || text.contains("StorageFull") {
            Self::Environment(text)
        } else {
            Self::Damaged(text)
        }
    }
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> Self {
        Self::Environment(error.to_string())
    }
}

/// sled's pool threads may hold its file, and therefore its lock, for a moment after the store was closed in this process. The
/// caller holds a lock on the directory, so this never waits for another daemon.
const UNLOCK_TIME_MAX: Duration = Duration::from_secs(1);
const UNLOCK_PAUSE: Duration = Duration::from_millis(5);

/// An open store.
pub(crate) struct Store {
    db: Option<Db>,
    events: Option<Tree>,
    file: File,
    path: PathBuf,
    /// The total size of all entries' values, once they have been counted.
    value_bytes: AtomicU64,
}

/// The place where a checkpoint is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slot {
    /// The initial checkpoint of a log whose oldest records were removed.
    Base,
    /// One of the two newest checkpoints outside an incident, which are written alternately.
    Even,
    Odd,
    /// The last clean stop during an incident.
    Stop,
    /// The state with which this core revision began.
    Boundary(u8),
}

impl Slot {
    const fn key(self) -> [u8; SIDE_KEY_BYTES] {
        let number = match self {
            Self::Base => 1,
            Self::Even => 2,
            Self::Odd => 3,
            Self::Stop => 4,
            Self::Boundary(revision) => revision,
        };
        [0, 0, 0, 0, 0, 0, 0, 0, number]
    }

    /// Returns the slots of all boundaries that this release can find. The first boundary was that of core revision 20.
    pub(crate) fn boundaries() -> impl Iterator<Item = Self> {
        (20..=CORE_REVISION as u8).map(Self::Boundary)
    }

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        [Self::Base, Self::Even, Self::Odd, Self::Stop].into_iter().chain(Self::boundaries())
    }
}

/// Returns the key of the entry whose first record is `seq`.
pub(crate) fn key(seq: Seq) -> [u8; 8] {
    seq.0.to_be_bytes()
}

fn seq_of(key: &[u8]) -> Result<Seq, StoreError> {
    let bytes: [u8; 8] = key
        .try_into()
        .map_err(|_| StoreError::Damaged(format!("a key has an invalid length of {} bytes", key.len())))?;
    Ok(Seq(u64::from_be_bytes(bytes)))
}

fn entry_of(pair: (IVec, IVec)) -> Result<(Seq, IVec), StoreError> {
    Ok((seq_of(&pair.0)?, pair.1))
}

fn call<T>(work: impl FnOnce() -> sled::Result<T>) -> Result<T, StoreError> {
    match catch_panics(work) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(StoreError::of_sled(&error)),
        Err(panicked) => Err(StoreError::of_text(panicked.0)),
    }
}

/// Runs `work` on a thread whose timeouts the kernel may postpone by a minute, so `work` must not sleep.
///
/// sled starts seven threads at its first read or flush, and each wakes once a second to find that it has no work. Threads inherit the
/// timer slack of their creator, which suppresses those wake-ups. A thread that is given work still wakes at once.
fn with_lazy_timers<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    const SLACK_NANOS: Option<NonZeroU64> = NonZeroU64::new(60_000_000_000);
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || {
            // If a sandbox forbids this call, the only effect is that the threads keep waking.
            let _optional = rustix::thread::set_current_timer_slack(SLACK_NANOS);
            work()
        })?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Removes snapshots that sled could not finish because of a full disk or a power failure. sled treats such a snapshot as
/// damaged and refuses to open the store. Without it, sled uses the previous snapshot or reads its whole file.
fn remove_unfinished_snapshots(path: &Path) -> io::Result<()> {
    if !path.try_exists()? {
        return Ok(());
    }
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name();
        if name.as_encoded_bytes().starts_with(b"snap.") && name.as_encoded_bytes().ends_with(b".generating")
        {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

impl Store {
    /// Opens or creates the store in the directory `path`, and makes its existence durable.
    pub(crate) fn open(path: &Path, cache_bytes: u64) -> Result<Self, StoreError> {
        let open = || Self::open_copy(path, cache_bytes).and_then(|store| store.flush().map(|()| store));
        let mut wait = Wait::within(UNLOCK_TIME_MAX, UNLOCK_PAUSE);
        let store = loop {
            match with_lazy_timers(open)? {
                Err(StoreError::Locked) if wait.pause().is_ok() => {}
                opened => break opened?,
            }
        };
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                File::open(entry.path())?.sync_all()?;
            }
        }
        File::open(path)?.sync_all()?;
        if let Some(parent) = path.parent() {
            File::open(parent)?.sync_all()?;
        }
        Ok(store)
    }

    /// Opens a store that does not need to outlive the process, such as a copy that was made for reading.
    pub(crate) fn open_copy(path: &Path, cache_bytes: u64) -> Result<Self, StoreError> {
        remove_unfinished_snapshots(path)?;
        let (db, events) = call(|| {
            let db = sled::Config::new()
                .path(path)
                .cache_capacity(cache_bytes)
                .flush_every_ms(None)
                .mode(sled::Mode::LowSpace)
                .open()?;
            let events = db.open_tree(TREE)?;
            Ok((db, events))
        })?;
        let file = File::open(path.join(FILE_NAME))?;
        let value_bytes = AtomicU64::new(0);
        Ok(Self { db: Some(db), events: Some(events), file, path: path.to_path_buf(), value_bytes })
    }

    fn tree(&self) -> Result<&Tree, StoreError> {
        self.events.as_ref().ok_or_else(|| StoreError::Environment("the store is closed".to_string()))
    }

    /// Stores the value of the entry that begins at `first`.
    pub(crate) fn insert(&self, first: Seq, value: &[u8]) -> Result<(), StoreError> {
        let tree = self.tree()?;
        let old = call(|| tree.insert(key(first), value))?;
        if first.0 != HEADER_KEY {
            self.count(old.map_or(0, |old| old.len()), value.len());
        }
        Ok(())
    }

    fn count(&self, less: usize, more: usize) {
        self.value_bytes.fetch_add(more as u64, Ordering::Relaxed);
        self.value_bytes.fetch_sub(less as u64, Ordering::Relaxed);
    }

    /// Sets the total size of the entries' values, as counted by a caller that has read them all.
    pub(crate) fn set_value_bytes(&self, bytes: u64) {
        self.value_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns the total size of all entries' values.
    pub(crate) fn value_bytes(&self) -> u64 {
        self.value_bytes.load(Ordering::Relaxed)
    }

    /// Returns the entry that begins at `first`.
    pub(crate) fn entry_at(&self, first: Seq) -> Result<Option<IVec>, StoreError> {
        let tree = self.tree()?;
        call(|| tree.get(key(first)))
    }

    pub(crate) fn put_checkpoint(&self, slot: Slot, sealed: &[u8]) -> Result<(), StoreError> {
        let tree = self.tree()?;
        call(|| tree.insert(slot.key(), sealed)).map(|_| ())
    }

    /// Returns the decoded checkpoint in `slot`, or `None` if the slot is empty.
    pub(crate) fn checkpoint(&self, slot: Slot) -> Result<Option<Result<Checkpoint, String>>, StoreError> {
        let tree = self.tree()?;
        let sealed = call(|| tree.get(slot.key()))?;
        Ok(sealed.map(|sealed| Checkpoint::open(&sealed)))
    }

    /// Returns the checkpoints in `slots`, newest first. Damaged checkpoints, and those of records before `header`, are omitted.
    pub(crate) fn checkpoints(
        &self,
        slots: impl IntoIterator<Item = Slot>,
        header: &Header,
    ) -> Result<Vec<Checkpoint>, StoreError> {
        let mut found = Vec::new();
        for slot in slots {
            found.extend(self.checkpoint(slot)?.and_then(Result::ok));
        }
        found
            .retain(|checkpoint| checkpoint.origin == header.origin && checkpoint.seq.next() >= header.first);
        // The sort is stable, so a boundary precedes another checkpoint of the same record.
        found.sort_by_key(|checkpoint| checkpoint.seq);
        found.reverse();
        found.dedup();
        Ok(found)
    }

    /// Returns the initial checkpoint of a log that begins at `header`, or `None` if the log has all of its records. An inner
    /// error describes why the checkpoint is invalid.
    pub(crate) fn base(&self, header: &Header) -> Result<Option<Result<Checkpoint, String>>, StoreError> {
        if header.first == Seq(1) {
            return Ok(None);
        }
        let found = self.checkpoint(Slot::Base)?.unwrap_or_else(|| Err("it is missing".to_string()));
        Ok(Some(found.and_then(|base| {
            let fits =
                base.seq.next() == header.first && base.hash == header.before && base.origin == header.origin;
            if fits {
                Ok(base)
            } else {
                Err("it does not belong to the record before the log's first record".into())
            }
        })))
    }

    /// Atomically removes the entries before `header.first` and stores the header and its checkpoint.
    pub(crate) fn cut(&self, header: &Header, sealed: &[u8]) -> Result<(), StoreError> {
        let tree = self.tree()?;
        let mut batch = Batch::default();
        let mut less = 0;
        for entry in self.entries(Seq(1))? {
            let (first, value) = entry?;
            if first >= header.first {
                break;
            }
            batch.remove(&key(first));
            less += value.len();
        }
        for slot in Slot::boundaries() {
            if self.checkpoint(slot)?.and_then(Result::ok).is_some_and(|old| old.seq.next() < header.first) {
                batch.remove(&slot.key());
            }
        }
        batch.insert(&key(Seq(HEADER_KEY)), header.encode());
        batch.insert(&Slot::Base.key(), sealed);
        call(|| tree.apply_batch(batch))?;
        self.count(less, 0);
        Ok(())
    }

    pub(crate) fn put_header(&self, header: &Header) -> Result<(), StoreError> {
        self.insert(Seq(HEADER_KEY), &header.encode())
    }

    /// Returns the header's bytes, if there are any.
    pub(crate) fn header(&self) -> Result<Option<IVec>, StoreError> {
        let tree = self.tree()?;
        call(|| tree.get(key(Seq(HEADER_KEY))))
    }

    /// Atomically replaces the entries `old` with one entry that begins at the first of them.
    pub(crate) fn replace(&self, old: &[Seq], value: Vec<u8>) -> Result<(), StoreError> {
        let tree = self.tree()?;
        let Some((&first, rest)) = old.split_first() else { return Ok(()) };
        let mut batch = Batch::default();
        let mut less = 0;
        for &seq in old {
            less += call(|| tree.get(key(seq)))?.map_or(0, |value| value.len());
        }
        let more = value.len();
        rest.iter().for_each(|&seq| batch.remove(&key(seq)));
        batch.insert(&key(first), value);
        call(|| tree.apply_batch(batch))?;
        self.count(less, more);
        Ok(())
    }

    /// Returns when everything that was stored is on disk.
    pub(crate) fn flush(&self) -> Result<(), StoreError> {
        if let Some(db) = &self.db {
            call(|| db.flush())?;
        }
        self.sync_oversized()?;
        self.file.sync_data()?;
        Ok(())
    }

    /// Syncs sled's oversized items, which sled itself never does. Batches and blocks are kept small enough to avoid such
    /// items, but a series of unusually large ones may create some.
    fn sync_oversized(&self) -> io::Result<()> {
        let dir = self.path.join(OVERSIZED_DIR);
        let mut found = false;
        for entry in std::fs::read_dir(&dir)? {
            match File::open(entry?.path()) {
                Ok(file) => file.sync_all()?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
            found = true;
        }
        if found { File::open(&dir)?.sync_all() } else { Ok(()) }
    }

    /// Returns the last entry that begins at or before `seq`. If any entry holds `seq`, it is this one.
    pub(crate) fn entry_before(&self, seq: Seq) -> Result<Option<(Seq, IVec)>, StoreError> {
        let tree = self.tree()?;
        let range = key(Seq(HEADER_KEY + 1))..=key(Seq(seq.0.max(HEADER_KEY + 1)));
        call(|| tree.range(range).next_back().transpose())?.map(entry_of).transpose()
    }

    pub(crate) fn last_entry(&self) -> Result<Option<(Seq, IVec)>, StoreError> {
        self.entry_before(Seq(u64::MAX))
    }

    /// Returns the hash of the record before `first`, the first record of an entry.
    pub(crate) fn hash_before(&self, first: Seq) -> Result<Hash, StoreError> {
        if let Some((_, value)) = self.entry_before(Seq(first.0 - 1))?.filter(|_| first.0 > 1) {
            let hash = Entry::parse(&value).map_err(StoreError::Damaged)?.last_hash();
            return hash
                .ok_or_else(|| StoreError::Damaged(format!("the batch before record {first} is empty")));
        }
        let header =
            self.header()?.ok_or_else(|| StoreError::Damaged("the header is missing".to_string()))?;
        Header::parse(&header).map(|header| header.before).map_err(StoreError::Damaged)
    }

    /// Returns the entries that begin at or after `from`, in order. The result is correct only while nothing else writes.
    pub(crate) fn entries(&self, from: Seq) -> Result<Entries, StoreError> {
        let tree = self.tree()?;
        let range = key(Seq(from.0.max(HEADER_KEY + 1)))..;
        Ok(Entries { iter: call(|| Ok(tree.range(range)))? })
    }

    pub(crate) fn disk_bytes(&self) -> u64 {
        self.file.metadata().map_or(0, |metadata| metadata.len())
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let (db, events) = (self.db.take(), self.events.take());
        // sled syncs on drop and unwraps the result. A panic here loses nothing: acknowledged records are already durable, and
        // the writer keeps the others.
        let _ = catch_panics(move || {
            drop(events);
            drop(db);
        });
    }
}

/// Entries of a store, in order.
pub(crate) struct Entries {
    iter: sled::Iter,
}

impl Iterator for Entries {
    type Item = Result<(Seq, IVec), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let iter = &mut self.iter;
        match call(|| iter.next().transpose()) {
            Ok(None) => None,
            Ok(Some(pair)) => Some(entry_of(pair)),
            Err(error) => Some(Err(error)),
        }
    }
}
