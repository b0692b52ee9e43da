//! Answers the comparison's questions about one member's PostgreSQL instance and its files.

use crate::catalog::{self, Usage};
use crate::commit_log::XidRange;
use crate::digests::Digester;
use crate::files::{DataFiles, Extent, FileId, Kind, Listed};
use crate::page::{Flaw, PageDigest};
use crate::reader::Reading;
use crate::server::{self, ServerState};
use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bincode::Options as _;
use pgfo_events::{Lsn, SystemId, Timeline};
use pgfo_postgres::{ChangedBlock, Connector, Link, LocalWal};
use pgfo_system::blocking::blocking;
use pgfo_system::limited;
use pgfo_system::os::if_there;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;

/// These limits keep a reply below the size limit of a call.
pub(crate) const LISTED_MAX: usize = 20_000;
pub(crate) const PAGES_MAX: u32 = 8192;
pub(crate) const FILES_MAX: usize = 1000;
/// Limits the threads that a hung disk can hold.
const THREADS_MAX: usize = 8;
/// Reading yields the processor to PostgreSQL, and the disk too if its scheduler knows priorities.
const NICE: i32 = 10;
const SESSION_IDLE_MAX: Duration = Duration::from_secs(2);
/// Nearly every record that ends at a position begins at most this far before it.
const RECORD_BYTES_USUAL: u64 = 18 << 10;

/// A question or a reply in a form for JSON. A change of these types or of a digest needs a call with a new name.
#[derive(Debug, Serialize, Deserialize)]
pub struct Encoded(String);

impl Encoded {
    pub(crate) fn of(value: &impl Serialize) -> anyhow::Result<Self> {
        Ok(Self(BASE64_STANDARD.encode(bincode::options().serialize(value)?)))
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        Ok(bincode::options().deserialize(&BASE64_STANDARD.decode(&self.0)?)?)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    State,
    Files { from: Option<FileId> },
    Pages { extents: Vec<Extent>, xids: XidRange, reading: Reading },
    Usage { files: Vec<FileId> },
    Records { pages: Vec<(FileId, u32, u64)> },
    Changes { pages: Vec<(FileId, u32)>, from: u64, until: u64 },
    Origin,
    Flush,
}

/// A reply, with the server's state before the files were read.
pub(crate) type Stated<T> = (ServerState, T);

/// The last rewind or base backup that the data has started from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub is_rewind: bool,
    /// The seconds since 1970.
    pub at: i64,
}

/// What all requests to the local instance share.
#[derive(Clone)]
pub struct Shared {
    session: Arc<Mutex<Weak<Link>>>,
    threads: Arc<Semaphore>,
}

impl Default for Shared {
    fn default() -> Self {
        Self { session: Arc::default(), threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }
}

pub struct Instance {
    pub data_dir: PathBuf,
    pub connector: Connector,
    pub shared: Shared,
}

impl Instance {
    pub async fn answer(&self, question: &Encoded) -> anyhow::Result<Encoded> {
        let state = self.state().await?;
        match question.decode()? {
            Question::State => Encoded::of(&(&state, ())),
            Question::Files { from } => Encoded::of(&(&state, self.files(&state, from, None).await?)),
            Question::Pages { extents, xids, reading } => {
                let pages = self.pages(&state, extents, xids, reading).await?;
                Encoded::of(&(&state, (pages, self.state().await?.position)))
            }
            Question::Usage { files } => {
                let link = self.session().await?;
                let usage = catalog::usage(&self.connector, &link, &files).await?;
                if usage.iter().any(|it| matches!(it, Usage::Used(_))) {
                    catalog::flush_wal(&link).await?;
                }
                Encoded::of(&(&state, usage))
            }
            Question::Records { pages } => Encoded::of(&(&state, self.records(&state, pages).await?)),
            Question::Changes { pages, from, until } => {
                Encoded::of(&(&state, self.changes(&state, pages, from, until).await?))
            }
            Question::Flush => Encoded::of(&(&state, catalog::flush_wal(&*self.session().await?).await?)),
            Question::Origin => Encoded::of(&(&state, self.origin().await?)),
        }
    }

    pub async fn state(&self) -> anyhow::Result<ServerState> {
        server::state(&*self.session().await?).await
    }

    /// Recovery renames the label that `pg_rewind` or a backup has written.
    pub async fn origin(&self) -> anyhow::Result<Option<Origin>> {
        let label = self.data_dir.join("backup_label.old");
        self.on_thread(move || {
            let Some(text) = if_there(limited::read(&label))? else { return Ok(None) };
            let is_rewind = text.split(|byte| *byte == b'\n').any(|line| line == b"BACKUP METHOD: pg_rewind");
            Ok(Some(Origin { is_rewind, at: label.metadata()?.mtime() }))
        })
        .await
    }

    pub(crate) fn data_files(&self, state: &ServerState) -> DataFiles {
        DataFiles { root: self.data_dir.clone(), version_directory: state.version_directory.clone() }
    }

    /// Lists a limited number of files from `from` to `last`.
    pub(crate) async fn files(
        &self,
        state: &ServerState,
        from: Option<FileId>,
        last: Option<FileId>,
    ) -> anyhow::Result<Vec<Listed>> {
        let files = self.data_files(state);
        self.on_thread(move || {
            let mut listed = Vec::new();
            let listing = files.list(from, |file| {
                let is_wanted = last.is_none_or(|last| file.file <= last);
                listed.extend(is_wanted.then_some(file));
                is_wanted && listed.len() < LISTED_MAX
            });
            listing
                .with_context(|| format!("could not list the files in {}", files.root.display()))
                .map(|()| listed)
        })
        .await
    }

    /// Counts the pages of the files that are wanted.
    pub(crate) async fn count(
        &self,
        is_wanted: impl Fn(&Listed) -> bool + Send + 'static,
    ) -> anyhow::Result<u64> {
        let files = self.data_files(&self.state().await?);
        self.on_thread(move || {
            let mut pages = 0;
            files.list(None, |file| {
                pages += if is_wanted(&file) { u64::from(file.pages.max(1)) } else { 0 };
                true
            })?;
            Ok(pages)
        })
        .await
    }

    pub(crate) async fn pages(
        &self,
        state: &ServerState,
        extents: Vec<Extent>,
        xids: XidRange,
        reading: Reading,
    ) -> anyhow::Result<Vec<PageDigest>> {
        ensure!(
            extents.iter().map(|it| u64::from(it.pages)).sum::<u64>() <= PAGES_MAX.into(),
            "too many pages were requested"
        );
        let (files, state) = (self.data_files(state), state.clone());
        let read = move || {
            // Raising the value fails only if it is higher already.
            _ = rustix::process::setpriority_process(None, NICE);
            Digester::new(&files, &state, reading).run(&extents, xids)
        };
        let mut digests = self.on_thread(read).await?;
        if !digests.unconfirmed.is_empty() {
            let xids = digests.unconfirmed.iter().map(|(_, hint)| hint.xid).collect();
            let outcomes = server::outcomes(&*self.session().await?, xids).await?;
            for (index, hint) in digests.unconfirmed {
                if outcomes.get(&hint.xid) == Some(&!hint.is_committed) {
                    digests.pages[index].flaw = Some(Flaw::HintBit);
                }
            }
        }
        Ok(digests.pages)
    }

    /// Returns for each page whether the record that ends at the given position is known to change it.
    async fn records(
        &self,
        state: &ServerState,
        pages: Vec<(FileId, u32, u64)>,
    ) -> anyhow::Result<Vec<bool>> {
        let position = state.position;
        self.with_wal(state, move |wal| {
            let is_changed = |(file, page, lsn): (FileId, u32, u64)| {
                if lsn > position {
                    return Ok(false);
                }
                let (wanted, mut is_found) = (block_of(file, page), false);
                let from = Lsn(lsn.saturating_sub(RECORD_BYTES_USUAL));
                wal.changed_blocks(from, Lsn(lsn), |end, block| {
                    is_found |= end.0 == lsn && Some(block) == wanted
                })?;
                Ok(is_found)
            };
            pages.into_iter().map(is_changed).collect()
        })
        .await
    }

    /// Returns for each page whether any record between two positions changes it.
    pub(crate) async fn changes(
        &self,
        state: &ServerState,
        pages: Vec<(FileId, u32)>,
        from: u64,
        until: u64,
    ) -> anyhow::Result<Vec<bool>> {
        self.with_wal(state, move |wal| {
            let blocks: Vec<_> = pages.into_iter().map(|(file, page)| block_of(file, page)).collect();
            let mut unchanged: BTreeSet<_> = blocks.iter().copied().collect();
            let read = wal.changed_blocks(Lsn(from), Lsn(until), |end, block| {
                if end.0 > from {
                    unchanged.remove(&Some(block));
                }
            })?;
            ensure!(read.0 >= until, "the WAL after {read} could not be read");
            Ok(blocks.iter().map(|block| !unchanged.contains(block)).collect())
        })
        .await
    }

    async fn with_wal<T: Send + 'static>(
        &self,
        state: &ServerState,
        work: impl FnOnce(&LocalWal) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let (data_dir, system_id) = (self.data_dir.clone(), SystemId(state.system_id.cast_unsigned()));
        let timeline = Timeline(state.timeline.context("the standby does not stream")?);
        self.on_thread(move || work(&LocalWal::open(&data_dir, system_id, timeline)?)).await
    }

    pub(crate) async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let permit = Arc::clone(&self.shared.threads).acquire_owned().await?;
        blocking(move || {
            let _held = permit;
            work().map_err(|why| format!("{why:#}"))
        })
        .await
    }

    /// Returns a session that is closed soon after its last use.
    pub(crate) async fn session(&self) -> anyhow::Result<Arc<Link>> {
        let session = || self.shared.session.lock().unwrap_or_else(PoisonError::into_inner);
        let open = session().upgrade().filter(|link| !link.is_closed());
        let link = match open {
            Some(link) => link,
            None => Arc::new(catalog::open(&self.connector).await?),
        };
        *session() = Arc::downgrade(&link);
        let kept = Arc::clone(&link);
        tokio::spawn(async move {
            tokio::time::sleep(SESSION_IDLE_MAX).await;
            drop(kept);
        });
        Ok(link)
    }
}

/// Returns the name of a page in the WAL. Only the pages of relations have one.
fn block_of(file: FileId, page: u32) -> Option<ChangedBlock> {
    const INIT_FORK: u8 = 3;
    let (relation, fork) = (
        [file.tablespace, file.database, file.filenode],
        if file.kind == Kind::Init { INIT_FORK } else { 0 },
    );
    file.is_relation().then(|| ChangedBlock { relation, fork, block: file.block(page) })
}
