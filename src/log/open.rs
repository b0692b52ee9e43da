//! Opens a log: determines its condition, and moves a damaged log aside. This module must never delete anything, or report a
//! log as intact if it may have lost a record.

use super::ballast::Ballast;
use super::entry::Header;
use super::evidence::Evidence;
use super::hash::Hash;
use super::head::{Head, HeadFile, HeadFound, read_head};
use super::packer::PackOptions;
use super::stand_in;
use super::store::{CACHE_BYTES_DEFAULT, Store, StoreError};
use super::verify::{CheckError, Checked, check};
use pgfo_events::Incarnation;
use pgfo_replay::Seq;
use pgfo_system::wait::Wait;
use std::fs::{DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The name of sled's directory within the log's directory.
pub const STORE_NAME: &str = "events.db";
/// The name of the head file in the log's directory.
pub const HEAD_NAME: &str = "head";
/// The name of a hard link to the head in sled's directory, so that a copy of only that directory includes the head.
pub(crate) const HEAD_INSIDE_NAME: &str = "flushed";

/// The options for opening a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// The maximum size of sled's cache, in bytes.
    pub cache_bytes: u64,
    pub pack: PackOptions,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { cache_bytes: CACHE_BYTES_DEFAULT, pack: PackOptions::default() }
    }
}

/// The condition in which a log was found.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Condition {
    /// There was no log, so a new one was created.
    #[display("new")]
    Fresh,
    /// All flushed records are present.
    #[display("intact")]
    Intact,
    /// Flushed records are missing at the end. The remaining records are kept, and the log continues under a new incarnation.
    #[display("records {} to {} are missing", last.0 + 1, head.0)]
    TailLost {
        /// The last record that was flushed.
        head: Seq,
        /// The last existing record, or 0 if the whole store was gone.
        last: Seq,
    },
    /// The head was missing or damaged, so records may be missing at the end. Treat this like [`Condition::TailLost`]. The log
    /// continues under a new incarnation.
    #[display("records after record {} may be missing", last.0)]
    HeadLost {
        /// The last existing record.
        last: Seq,
    },
    /// The log could not be opened, or its chain is broken. It was renamed, and a new log was created.
    #[display("new; the old log was moved to {}: {why}", path.display())]
    PutAside {
        /// The new location of the old log. An audit can read it there.
        path: PathBuf,
        why: String,
    },
}

/// [`is_open`] holds the lock briefly, which must not prevent a daemon from starting.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(50);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The reason why a log cannot be opened. The files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has the log open.
    #[error("event log {} is in use by another process; stop that process or choose another directory", dir.display())]
    Locked { dir: PathBuf },
    #[error("could not access event log {}: {source}; check the disk, the path and its permissions", dir.display())]
    Io { dir: PathBuf, source: io::Error },
    /// The store failed because of a system error, not because its files are damaged.
    #[error("could not open event log {}: {why}; check the disk and the permissions, then try again", dir.display())]
    Store { dir: PathBuf, why: String },
    #[error("{source}; the disk is full, and the log could not be read from a copy in /dev/shm: {why}")]
    Full { source: Box<Self>, why: io::Error },
}

/// A log that is ready to be written.
pub(crate) struct Started {
    pub(crate) store: Store,
    pub(crate) head_file: HeadFile,
    pub(crate) head: Head,
    pub(crate) header: Header,
    pub(crate) hot_first: Seq,
    pub(crate) condition: Condition,
    /// Held as long as the log is open.
    pub(crate) lock: File,
    /// Present if `store` is only a copy, because the disk accepts no writes.
    pub(crate) stand_in: Option<Evidence>,
}

/// Opens the log in `dir`, creating it if there is none.
pub(crate) fn start(dir: &Path, options: &LogOptions) -> Result<Started, OpenError> {
    let io_error = |source| OpenError::Io { dir: dir.to_path_buf(), source };
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(io_error)?;
    let lock = lock(dir)?;
    let ballast = Ballast::of(dir);
    let started = match begin(dir, options, &lock) {
        // Retry without the ballast after any disk error. If the disk is full, a healthy primary must not be fenced because
        // its daemon cannot start.
        Err(OpenError::Io { .. } | OpenError::Store { .. }) if ballast.release() => {
            begin(dir, options, &lock)
        }
        started => started,
    };
    match started {
        // Another process may have taken the ballast's space, or the file system may reserve that space for root.
        Err(error @ (OpenError::Io { .. } | OpenError::Store { .. })) if is_full(dir) => {
            begin_stalled(dir, options, lock).map_err(|why| OpenError::Full { source: Box::new(error), why })
        }
        started => started.inspect(|_| {
            ballast.restore();
            // A killed daemon may have left a copy, which only takes memory.
            let _left = stand_in::remove(&dir.join(STORE_NAME));
        }),
    }
}

fn is_full(dir: &Path) -> bool {
    super::writer::probe(dir)
        .is_err_and(|why| matches!(why.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
}

/// Reads an intact log from a copy in memory. Any other log would need a new incarnation, which only the disk can keep.
fn begin_stalled(dir: &Path, options: &LogOptions, lock: File) -> io::Result<Started> {
    let not_intact = || io::Error::other("it is new or not intact");
    let HeadFound::Present(head, generation) = read_head(&dir.join(HEAD_NAME))? else {
        return Err(not_intact());
    };
    let stand_in = stand_in::copy(&dir.join(STORE_NAME))?;
    let store =
        Store::open(stand_in.path(), options.cache_bytes).map_err(|why| io::Error::other(why.to_string()))?;
    let is_intact = |checked: &Checked| {
        checked.header.origin == head.origin
            && head.last <= checked.last
            && (head.last < checked.header.first || checked.met == Some(head.hash))
    };
    let checked = check(&store, Some(head.last)).ok().flatten().filter(is_intact).ok_or_else(not_intact)?;
    Ok(Started {
        store,
        head_file: HeadFile::open(&dir.join(HEAD_NAME), generation)?,
        head: Head { last: checked.last, hash: checked.hash, ..head },
        header: checked.header,
        hot_first: checked.hot_first,
        condition: Condition::Intact,
        lock,
        stand_in: Some(stand_in),
    })
}

fn begin(dir: &Path, options: &LogOptions, lock: &File) -> Result<Started, OpenError> {
    let io_error = |source| OpenError::Io { dir: dir.to_path_buf(), source };
    let lock = lock.try_clone().map_err(io_error)?;
    let opening = Opening { dir, options };
    let found = read_head(&dir.join(HEAD_NAME)).map_err(io_error)?;
    let generation = match found {
        HeadFound::Present(_, generation) => generation,
        HeadFound::Absent | HeadFound::Damaged => 0,
    };
    let (store, checked, incarnation, condition) = opening.store(found.head())?;
    let head = Head { incarnation, origin: checked.header.origin, last: checked.last, hash: checked.hash };
    // The old head may have been moved aside with its log. Its generation is continued anyway.
    let mut head_file = HeadFile::open(&dir.join(HEAD_NAME), generation).map_err(io_error)?;
    head_file.write(&head).map_err(io_error)?;
    // A file system without hard links does not harm the log. An audit of the store alone then reports that its end cannot be
    // verified.
    let _ = link_head(dir);
    let hot_first = checked.hot_first;
    Ok(Started { store, head_file, head, header: checked.header, hot_first, condition, lock, stand_in: None })
}

/// Links the head into the store's directory, replacing any file left there by an older log or a copy.
fn link_head(dir: &Path) -> io::Result<()> {
    let (head, inside) = (dir.join(HEAD_NAME), dir.join(STORE_NAME).join(HEAD_INSIDE_NAME));
    match std::fs::symlink_metadata(&inside) {
        Ok(found) if found.ino() == head.metadata()?.ino() => return Ok(()),
        Ok(_) => std::fs::remove_file(&inside)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    std::fs::hard_link(head, inside)
}

/// Locks the directory itself, so that the lock remains while its files are renamed and reopened.
fn lock(dir: &Path) -> Result<File, OpenError> {
    let io_error = |source| OpenError::Io { dir: dir.to_path_buf(), source };
    let lock = File::open(dir).map_err(io_error)?;
    let mut wait = Wait::within(LOCK_WAIT_MAX, LOCK_POLL_INTERVAL);
    loop {
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(TryLockError::WouldBlock) if wait.pause().is_ok() => {}
            Err(TryLockError::WouldBlock) => return Err(OpenError::Locked { dir: dir.to_path_buf() }),
            Err(TryLockError::Error(source)) => return Err(io_error(source)),
        }
    }
}

/// Returns whether a process has the log in `dir` open for writing. A copy of the log, or a log that was moved away, counts as
/// a separate log.
pub fn is_open(dir: &Path) -> bool {
    // Use a shared lock, so that concurrent checks do not mistake each other for a writer.
    let lock = File::open(dir).map(|dir| dir.try_lock_shared());
    matches!(lock, Ok(Err(TryLockError::WouldBlock)))
}

/// Moves the store and the head in `dir` into a new directory that an audit can read, and returns that directory. The log must
/// not be open.
pub fn put_aside(dir: &Path) -> Result<PathBuf, OpenError> {
    let aside = dir.join(format!("aside-{:016x}", rand::random::<u64>()));
    let work = || -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(&aside)?;
        for name in [STORE_NAME, HEAD_NAME] {
            match std::fs::rename(dir.join(name), aside.join(name)) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        File::open(&aside)?.sync_all()?;
        File::open(dir)?.sync_all()
    };
    work().map_err(|source| OpenError::Io { dir: dir.to_path_buf(), source })?;
    Ok(aside)
}

struct Opening<'a> {
    dir: &'a Path,
    options: &'a LogOptions,
}

type OpenStore = (Store, Checked, Incarnation, Condition);

impl Opening<'_> {
    fn path(&self) -> PathBuf {
        self.dir.join(STORE_NAME)
    }

    fn store(&self, head: Option<Head>) -> Result<OpenStore, OpenError> {
        let flushed = head.map_or(Seq(0), |head| head.last);
        if !self.path().try_exists().map_err(|source| self.io(source))? {
            if flushed == Seq(0) {
                return self.begin(None, Condition::Fresh);
            }
            self.put_aside()?;
            return self.begin(None, Condition::TailLost { head: flushed, last: Seq(0) });
        }
        let opened = match Store::open(&self.path(), self.options.cache_bytes) {
            Ok(store) => check(&store, head.map(|head| head.last)).map(|checked| (store, checked)),
            Err(StoreError::Locked) => return Err(OpenError::Locked { dir: self.dir.to_path_buf() }),
            Err(StoreError::Environment(why)) => return Err(self.environment(why)),
            Err(StoreError::Damaged(why)) => return self.replace(why),
        };
        match opened {
            Err(CheckError::Environment(why)) => Err(self.environment(why)),
            Err(CheckError::Damaged(damage)) => self.replace(damage.to_string()),
            Ok((store, None)) => {
                let empty = store.last_entry().map_err(|error| self.environment(error.to_string()))?;
                if empty.is_none() && flushed == Seq(0) {
                    // A crash occurred after the store was created but before its header was written.
                    return self.begin(Some(store), Condition::Fresh);
                }
                drop(store);
                self.replace(format!("the store has no header, although record {flushed} was flushed"))
            }
            Ok((store, Some(checked))) => self.resume(store, checked, head),
        }
    }

    /// Continues an undamaged store, provided that the head agrees with it.
    fn resume(&self, store: Store, checked: Checked, head: Option<Head>) -> Result<OpenStore, OpenError> {
        let last = checked.last;
        let fresh = Incarnation(rand::random());
        let Some(head) = head else {
            let condition = if last == Seq(0) { Condition::Fresh } else { Condition::HeadLost { last } };
            return Ok((store, checked, fresh, condition));
        };
        if head.origin != checked.header.origin {
            drop(store);
            return self.replace("the head file belongs to another log".to_string());
        }
        if head.last > last {
            return Ok((store, checked, fresh, Condition::TailLost { head: head.last, last }));
        }
        if head.last >= checked.header.first && checked.met != Some(head.hash) {
            drop(store);
            return self.replace(format!("record {} differs from the record that was flushed", head.last));
        }
        Ok((store, checked, head.incarnation, Condition::Intact))
    }

    fn replace(&self, why: String) -> Result<OpenStore, OpenError> {
        let path = self.put_aside()?;
        self.begin(None, Condition::PutAside { path, why })
    }

    fn put_aside(&self) -> Result<PathBuf, OpenError> {
        put_aside(self.dir)
    }

    /// Creates an empty log, in `store` if one is given.
    fn begin(&self, store: Option<Store>, condition: Condition) -> Result<OpenStore, OpenError> {
        let origin = Incarnation(rand::random());
        let header = Header::begin(origin);
        let made = match store {
            Some(store) => Ok(store),
            None => Store::open(&self.path(), self.options.cache_bytes),
        };
        let made = made.and_then(|store| {
            store.put_header(&header)?;
            store.flush()?;
            Ok(store)
        });
        let store = made.map_err(|error| self.environment(error.to_string()))?;
        let hash: Hash = header.before;
        let checked = Checked { header, last: Seq(0), hash, hot_first: header.first, met: None };
        Ok((store, checked, origin, condition))
    }

    fn io(&self, source: io::Error) -> OpenError {
        OpenError::Io { dir: self.dir.to_path_buf(), source }
    }

    fn environment(&self, why: String) -> OpenError {
        OpenError::Store { dir: self.dir.to_path_buf(), why }
    }
}
