//! Loads the blocks that the primary has in memory into a standby's page cache. The standby only reads its files, so it takes no lock
//! that replay could wait for, and leaves its shared buffers to its own readers.

use crate::files::{DataFiles, Extent, FileId, Kind, Listed, PAGE_BYTES, SEGMENT_PAGES};
use crate::instance::{Encoded, Instance};
use crate::server::query;
use anyhow::ensure;
use pgfo_system::blocking::blocking;
use pgfo_system::os::if_there;
use pgfo_system::page_cache::cached_blocks;
use pgfo_system::{limited, proc};
use rustix::fs::{Advice, fadvise};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

/// Smaller files are skipped. Most are catalogs, and a few reads load them.
const FILE_PAGES_MIN: u32 = 9;
/// These limits keep a reply below the size limit of a call, and the work for it short.
const REPLY_BYTES_MAX: usize = 512 << 10;
const REPLY_FILES_MAX: usize = 20_000;
const REPLY_PAGES_MAX: usize = SEGMENT_PAGES as usize;
/// The limits of one batch of reads.
const READ_PAGES_MAX: u32 = 256;
const READ_EXTENTS_MAX: usize = 16;

/// A set of the pages of one file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Pages(Vec<u8>);

impl Pages {
    fn contains(&self, page: u32) -> bool {
        self.0.get(page as usize / 8).is_some_and(|byte| byte >> (page % 8) & 1 == 1)
    }

    fn iter(&self) -> impl Iterator<Item = u32> {
        (0..SEGMENT_PAGES.min(self.0.len() as u32 * 8)).filter(|page| self.contains(*page))
    }
}

impl FromIterator<u32> for Pages {
    fn from_iter<I: IntoIterator<Item = u32>>(pages: I) -> Self {
        let mut bytes = Vec::new();
        for page in pages {
            bytes.resize(bytes.len().max(page as usize / 8 + 1), 0);
            bytes[page as usize / 8] |= 1 << (page % 8);
        }
        Self(bytes)
    }
}

/// The position in a pass. The shared buffers come first, because they have the hottest blocks and the standby may not have room for all.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Cursor {
    SharedBuffers(Option<FileId>),
    PageCache(Option<FileId>),
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct HotBlocks {
    version_directory: String,
    files: Vec<(FileId, Pages)>,
    next: Option<Cursor>,
    /// The size of the files that this reply covers, in multiples of a thousandth of the host's memory. It is 0 if the shared buffers are known.
    unseen_permille: u64,
}

type Buffers = Arc<BTreeMap<FileId, Pages>>;

/// The primary's side. It remembers the shared buffers from the beginning of a pass, if `pg_buffercache` shows them.
#[derive(Default)]
pub struct HotBlockSource(Mutex<Option<Buffers>>);

impl HotBlockSource {
    pub async fn answer(&self, instance: &Instance, question: &Encoded) -> anyhow::Result<Encoded> {
        let (cursor, state) = (question.decode::<Cursor>()?, instance.state().await?);
        ensure!(state.has_usual_pages, "PostgreSQL was built with another block size or segment size");
        let remembered = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(cursor, Cursor::SharedBuffers(None)) {
            let buffers = shared_buffers(instance).await?;
            *remembered() = buffers;
        }
        let (files, buffers) = (instance.data_files(&state), remembered().clone());
        Encoded::of(&instance.on_thread(move || hot_blocks(&files, buffers, cursor)).await?)
    }
}

async fn shared_buffers(instance: &Instance) -> anyhow::Result<Option<Buffers>> {
    let link = instance.session().await?;
    let extension = query(
        &link,
        "SELECT extnamespace::regnamespace AS schema FROM pg_extension WHERE extname = 'pg_buffercache'",
    )
    .await?;
    let Some(extension) = extension.first() else { return Ok(None) };
    let sql = format!(
        "SELECT reltablespace, reldatabase, relfilenode, relblocknumber / {SEGMENT_PAGES} AS segment, \
         string_agg((relblocknumber % {SEGMENT_PAGES})::text, ',') AS pages FROM {}.pg_buffercache WHERE relforknumber = 0 GROUP BY 1, 2, 3, 4",
        extension.get::<String>("schema")?
    );
    let rows = query(&link, &sql).await?;
    let parsing = move || {
        let mut buffers = BTreeMap::new();
        for row in rows {
            let (tablespace, database) = (row.get("reltablespace")?, row.get("reldatabase")?);
            let file = FileId {
                tablespace,
                database,
                kind: Kind::Main,
                filenode: row.get("relfilenode")?,
                segment: row.get("segment")?,
            };
            buffers.insert(
                file,
                row.get::<String>("pages")?.split(',').map(str::parse).collect::<Result<_, _>>()?,
            );
        }
        Ok(Some(Arc::new(buffers)))
    };
    instance.on_thread(parsing).await
}

fn hot_blocks(files: &DataFiles, buffers: Option<Buffers>, cursor: Cursor) -> anyhow::Result<HotBlocks> {
    let (from, is_of_buffers) = match cursor {
        Cursor::SharedBuffers(from) if buffers.is_some() => (from, true),
        Cursor::SharedBuffers(_) => (None, false),
        Cursor::PageCache(from) => (from, false),
    };
    let mut reply = HotBlocks { version_directory: files.version_directory.clone(), ..HotBlocks::default() };
    reply.next = is_of_buffers.then_some(Cursor::PageCache(None));
    let (mut bytes, mut visited, mut hot, mut all, mut failure) = (0, 0, 0, 0, None);
    let none = Pages::default();
    files.list(from, |Listed { file, pages, .. }| {
        if bytes > REPLY_BYTES_MAX || visited >= REPLY_FILES_MAX || hot >= REPLY_PAGES_MAX {
            reply.next = Some(if is_of_buffers {
                Cursor::SharedBuffers(Some(file))
            } else {
                Cursor::PageCache(Some(file))
            });
            return false;
        }
        visited += 1;
        all += u64::from(pages);
        let shared = buffers.as_ref().and_then(|buffers| buffers.get(&file)).unwrap_or(&none);
        let found: Pages = match pages {
            ..FILE_PAGES_MIN => return true,
            _ if is_of_buffers => shared.iter().filter(|page| *page < pages).collect(),
            _ => match cached(files, file) {
                Ok(cached) => (0..)
                    .zip(cached)
                    .filter(|(page, is)| *is && !shared.contains(*page))
                    .map(|(page, _)| page)
                    .collect(),
                Err(why) => return failure.replace(why).is_some(),
            },
        };
        if !found.0.is_empty() {
            bytes += found.0.len() + size_of::<FileId>();
            hot += found.iter().count();
            reply.files.push((file, found));
        }
        true
    })?;
    if buffers.is_none() {
        reply.unseen_permille = all * PAGE_BYTES * 1000 / proc::memory()?.mem_total.max(1);
    }
    failure.map_or(Ok(reply), |why| Err(why.into()))
}

/// A file can be dropped at any time.
fn open(files: &DataFiles, file: FileId) -> io::Result<Option<(File, std::fs::Metadata)>> {
    if_there(limited::open(&files.path(file)))
}

/// Returns whether each page of a file is in the page cache.
fn cached(files: &DataFiles, file: FileId) -> io::Result<Vec<bool>> {
    let Some((opened, metadata)) = open(files, file)? else { return Ok(Vec::new()) };
    cached_blocks(
        &opened,
        (metadata.len() / PAGE_BYTES).min(SEGMENT_PAGES.into()) as usize,
        PAGE_BYTES as usize,
    )
}

/// One pass of a standby over the primary's hot blocks.
pub struct Warming {
    files: DataFiles,
    cursor: Option<Cursor>,
    missing: VecDeque<Extent>,
    /// The memory that the pass may still count on.
    room_bytes: u64,
    unseen_permille: u64,
    pub hot_bytes: u64,
    pub warm_bytes: u64,
    pub unfitting_bytes: u64,
}

impl Warming {
    /// The pass leaves the active part of the page cache alone, which is what the standby's readers use repeatedly. Its own blocks stay
    /// inactive, so they count against the room too, and a later pass does not displace them.
    pub fn new(data_dir: PathBuf) -> io::Result<Self> {
        let memory = proc::memory()?;
        Ok(Self {
            files: DataFiles { root: data_dir, version_directory: String::new() },
            cursor: Some(Cursor::SharedBuffers(None)),
            missing: VecDeque::new(),
            room_bytes: (memory.mem_free + memory.inactive_file.unwrap_or(0)) / 4 * 3,
            unseen_permille: 0,
            hot_bytes: 0,
            warm_bytes: 0,
            unfitting_bytes: 0,
        })
    }

    /// Returns the next question for the primary, unless all have been asked.
    pub fn question(&self) -> anyhow::Result<Option<Encoded>> {
        self.cursor.as_ref().map(Encoded::of).transpose()
    }

    /// Returns whether the primary's page cache may have dropped blocks that its shared buffers keep, and that the pass does not know.
    pub const fn may_miss_shared_buffers(&self) -> bool {
        self.unseen_permille > 500
    }

    /// Compares the primary's reply with the local cache. With `reads`, the missing blocks are queued for [`Self::read`].
    pub async fn compare(&mut self, reply: &Encoded, reads: bool) -> anyhow::Result<()> {
        let HotBlocks { version_directory, files, next, unseen_permille } = reply.decode()?;
        ensure!(
            version_directory.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'),
            "the primary has named an invalid directory"
        );
        self.files.version_directory = version_directory;
        self.cursor = next;
        self.unseen_permille += unseen_permille;
        let local = self.files.clone();
        let comparing = move || {
            let compare = |(file, pages): (FileId, Pages)| {
                let cached = cached(&local, file)?;
                // The standby may not have replayed the newest blocks yet, and caches them when it does.
                Ok((
                    file,
                    Vec::from_iter(pages.iter().filter_map(|page| Some((page, *cached.get(page as usize)?)))),
                ))
            };
            files.into_iter().map(compare).collect::<io::Result<Vec<_>>>()
        };
        let mut missing = Vec::new();
        for (file, pages) in blocking(comparing).await? {
            for (page, is_cached) in pages {
                let fits = self.room_bytes >= PAGE_BYTES;
                self.room_bytes = self.room_bytes.saturating_sub(PAGE_BYTES);
                self.hot_bytes += PAGE_BYTES;
                match (is_cached, fits) {
                    (true, _) => self.warm_bytes += PAGE_BYTES,
                    (false, true) => missing.extend(reads.then_some((file, page))),
                    (false, false) => self.unfitting_bytes += PAGE_BYTES,
                }
            }
        }
        self.missing.extend(Extent::covering(missing));
        Ok(())
    }

    /// Reads about `bytes_max` of the queued blocks. Returns the number of bytes, which is 0 only if there are none.
    pub async fn read(&mut self, bytes_max: u64) -> anyhow::Result<u64> {
        let pages_max = (bytes_max / PAGE_BYTES).clamp(1, READ_PAGES_MAX.into()) as u32;
        let (files, extents) =
            (self.files.clone(), Extent::take(&mut self.missing, pages_max, READ_EXTENTS_MAX));
        let bytes = extents.iter().map(|extent| u64::from(extent.pages) * PAGE_BYTES).sum();
        if bytes > 0 {
            blocking(move || load(&files, &extents)).await?;
        }
        self.warm_bytes += bytes;
        Ok(bytes)
    }
}

/// Requests all extents at once, so that the disk can work on them in parallel, and then waits for each.
fn load(files: &DataFiles, extents: &[Extent]) -> io::Result<()> {
    let mut requested = Vec::new();
    for extent in extents {
        let Some((file, _)) = open(files, extent.file)? else { continue };
        let (offset, length) = (u64::from(extent.first) * PAGE_BYTES, u64::from(extent.pages) * PAGE_BYTES);
        fadvise(&file, 0, None, Advice::Random)?;
        fadvise(&file, offset, NonZeroU64::new(length), Advice::WillNeed)?;
        requested.push((file, offset, length));
    }
    // A file that was truncated meanwhile gives less.
    requested
        .into_iter()
        .try_for_each(|(file, offset, length)| file.read_at(&mut vec![0; length as usize], offset).map(drop))
}
