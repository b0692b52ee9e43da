//! Packs old hot batches into compressed blocks, in small steps. Packing must never change a byte of a record. A block is
//! compressed on a thread of its own, because that can take seconds on an overloaded host, and a vote must not wait for it.
//! The log's thread waits for a block only if `force_records` is exceeded.

use super::entry::{
    BLOCK_RAW_BYTES_MAX, COLUMNS_RAW_BYTES_MAX, Entry, INLINE_BYTES_MAX, count_frames, pack, pack_columns,
};
use super::hash::Hash;
use super::store::{Store, StoreError};
use pgfo_replay::Seq;
use std::thread::{self, JoinHandle};

/// The limits for hot (unpacked) records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackOptions {
    /// The number of newest records that always stay hot.
    pub keep_records: u64,
    /// Packing starts when this many additional records are hot.
    pub start_records: u64,
    /// Above this many hot records, a step is taken even while batches are waiting.
    pub force_records: u64,
    /// The maximum number of batches in one block. This limits how long a flush can wait while they are read or replaced.
    pub step_batches_max: usize,
}

impl Default for PackOptions {
    /// A few minutes of heartbeats stay hot. A step takes tens of milliseconds and runs a few times in six minutes.
    fn default() -> Self {
        Self { keep_records: 1024, start_records: 4096, force_records: 65_536, step_batches_max: 1024 }
    }
}

/// The minimum size that a block should reach, close to the limit of a value.
const FILL_BYTES_MIN: usize = INLINE_BYTES_MAX * 7 / 8;
/// The initial size of the frames collected for one block, in bytes.
const TARGET_BYTES: usize = 96 * 1024;
/// The maximum size of the frames collected for one block. With one more batch, they stay below the limit of a block.
const TARGET_BYTES_MAX: usize = COLUMNS_RAW_BYTES_MAX / 2;

/// The packer's position in the log.
#[derive(Debug)]
pub(crate) struct Packer {
    options: PackOptions,
    /// The first record that is still hot.
    hot_first: Seq,
    /// The last block and its size, if there was too little data to fill it. The next step starts with that block.
    unfilled: Option<(Seq, u64)>,
    /// The total size of all packed blocks, in bytes.
    packed_bytes: u64,
    /// The size of the frames to collect for one block, in bytes. It adapts to the observed compression ratio.
    target_bytes: usize,
    /// Whether packing is in progress. It continues until only `keep_records` hot records are left.
    running: bool,
    compressing: Option<JoinHandle<Result<Block, StoreError>>>,
}

impl Packer {
    pub(crate) const fn new(options: PackOptions, hot_first: Seq) -> Self {
        Self {
            options,
            hot_first,
            unfilled: None,
            packed_bytes: 0,
            target_bytes: TARGET_BYTES,
            running: false,
            compressing: None,
        }
    }

    /// Returns the first record that is still hot.
    pub(crate) const fn hot_first(&self) -> Seq {
        self.hot_first
    }

    /// Returns the total size of all packed blocks, in bytes.
    pub(crate) const fn packed_bytes(&self) -> u64 {
        self.packed_bytes
    }

    /// Restarts at `hot_first`, the end of the records that are known to be packed on disk.
    pub(crate) fn restart(&mut self, hot_first: Seq) {
        self.hot_first = hot_first;
        self.unfilled = None;
        self.compressing = None;
    }

    const fn hot_records(&self, last: Seq) -> u64 {
        (last.0 + 1).saturating_sub(self.hot_first.0)
    }

    /// Returns whether there is something to pack while the log is idle.
    pub(crate) fn wants(&mut self, last: Seq) -> bool {
        let hot = self.hot_records(last);
        if hot >= self.options.keep_records + self.options.start_records {
            self.running = true;
        }
        if hot <= self.options.keep_records {
            self.running = false;
        }
        self.running
    }

    /// Returns whether packing cannot wait for the log to be idle.
    pub(crate) const fn must(&self, last: Seq) -> bool {
        self.hot_records(last) > self.options.force_records
    }

    /// Returns the next block once it is compressed, and begins to compress one if none is in progress. With `wait`, the block is
    /// compressed on the calling thread, or awaited.
    pub(crate) fn next_block(
        &mut self,
        store: &Store,
        last: Seq,
        wait: bool,
    ) -> Result<Option<Block>, StoreError> {
        if let Some(thread) = self.compressing.take_if(|thread| wait || thread.is_finished()) {
            let panicked = |_| StoreError::Environment("the thread that packs the log panicked".to_owned());
            return thread.join().map_err(panicked)?.map(Some);
        }
        if self.compressing.is_some() {
            return Ok(None);
        }
        let end = Seq((last.0 + 1).saturating_sub(self.options.keep_records));
        let (gathered, target_bytes) = (self.gather(store, end)?, self.target_bytes);
        if gathered.firsts.is_empty() {
            // Less than one batch is left to pack.
            self.running = false;
            return Ok(None);
        }
        if wait {
            return gathered.compress(target_bytes).map(Some);
        }
        match thread::Builder::new()
            .name("log-packer".to_owned())
            .spawn(move || gathered.compress(target_bytes))
        {
            Ok(thread) => self.compressing = Some(thread),
            // The process has reached its limit of threads.
            Err(_) => return self.next_block(store, last, true),
        }
        Ok(None)
    }

    /// Replaces batches with their block. The caller flushes before, so that only durable records are moved. It also flushes
    /// afterwards, so that the freed space is not reused before the block is durable.
    pub(crate) fn store(&mut self, store: &Store, block: Block) -> Result<(), StoreError> {
        let Block { firsts, next, value, target_bytes } = block;
        self.target_bytes = target_bytes;
        // Either nothing can be added to the unfilled block, or retention has removed it during the compression.
        if next <= self.hot_first || store.entry_at(firsts[0])?.is_none() {
            self.unfilled = None;
            return Ok(());
        }
        let bytes = value.len();
        store.replace(&firsts, value)?;
        // An unfilled block is the first entry that was collected, so it has just been replaced.
        self.packed_bytes -= self.unfilled.map_or(0, |(_, bytes)| bytes);
        self.packed_bytes += bytes as u64;
        self.unfilled = (bytes < FILL_BYTES_MIN / 2).then_some((firsts[0], bytes as u64));
        self.hot_first = next;
        Ok(())
    }

    fn gather(&self, store: &Store, end: Seq) -> Result<Gathered, StoreError> {
        let begin = match self.unfilled {
            // Retention may have removed the unfilled block meanwhile.
            Some((first, _)) if store.entry_before(first)?.is_some_and(|(found, _)| found == first) => first,
            _ => self.hot_first,
        };
        let mut gathered = Gathered::new(store.hash_before(begin)?);
        for entry in store.entries(begin)? {
            let (first, value) = entry?;
            let parsed = Entry::parse(&value).map_err(StoreError::Damaged)?;
            let mut raw = Vec::new();
            let frames = match &parsed {
                Entry::Hot(frames) => *frames,
                Entry::Packed(packed) => {
                    let mut unpacker = zstd::bulk::Decompressor::new()?;
                    packed.unpack(&mut unpacker, &mut raw).map_err(StoreError::Damaged)?;
                    &raw
                }
            };
            let count = count_frames(frames).map_err(|whole| {
                StoreError::Damaged(format!("batch {first} is truncated after {whole} records"))
            })?;
            if first.0 + count > end.0 {
                break;
            }
            let bytes = gathered.frames.len() + frames.len();
            let full = bytes > self.target_bytes || gathered.firsts.len() >= self.options.step_batches_max;
            if full && !gathered.firsts.is_empty() {
                break;
            }
            gathered.push(first, frames, count);
        }
        Ok(gathered)
    }
}

/// A compressed block that is not stored yet.
#[derive(Debug)]
pub(crate) struct Block {
    /// The first record of each entry that the block replaces.
    firsts: Vec<Seq>,
    /// The first record after the block.
    next: Seq,
    value: Vec<u8>,
    /// The size of the frames to collect for the next block, in bytes.
    target_bytes: usize,
}

/// The batches collected for one block.
struct Gathered {
    before: Hash,
    firsts: Vec<Seq>,
    /// For each batch, the offset at which its frames end and the number of records up to that offset.
    ends: Vec<(usize, u32)>,
    frames: Vec<u8>,
    count: u32,
}

impl Gathered {
    const fn new(before: Hash) -> Self {
        Self { before, firsts: Vec::new(), ends: Vec::new(), frames: Vec::new(), count: 0 }
    }

    fn push(&mut self, first: Seq, frames: &[u8], count: u64) {
        self.firsts.push(first);
        self.frames.extend_from_slice(frames);
        self.count += u32::try_from(count).unwrap_or(u32::MAX);
        self.ends.push((self.frames.len(), self.count));
    }

    /// Keeps the batches whose frames end within `bytes`. At least one batch is kept, and at least one is dropped if there are
    /// several.
    fn truncate_to(&mut self, bytes: usize) {
        let fit = self.ends.partition_point(|(end, _)| *end <= bytes);
        let batches = fit.min(self.firsts.len() - 1).max(1);
        let (bytes, count) = self.ends[batches - 1];
        self.firsts.truncate(batches);
        self.ends.truncate(batches);
        self.frames.truncate(bytes);
        self.count = count;
    }

    /// Compresses as many of the batches as fit into a block. There must be at least one batch.
    fn compress(mut self, mut target_bytes: usize) -> Result<Block, StoreError> {
        let first = self.firsts[0];
        let value = loop {
            match self.pack(first)? {
                Some(value) if value.len() <= INLINE_BYTES_MAX || self.firsts.len() == 1 => break value,
                too_large => {
                    let fits = |value: Vec<u8>| self.frames.len() * INLINE_BYTES_MAX / value.len();
                    let bytes = too_large.map_or(BLOCK_RAW_BYTES_MAX, fits) / 16 * 15;
                    target_bytes = bytes.clamp(INLINE_BYTES_MAX, TARGET_BYTES_MAX);
                    self.truncate_to(target_bytes);
                }
            }
        };
        if value.len() < FILL_BYTES_MIN && self.frames.len() >= target_bytes * 7 / 8 {
            target_bytes = (target_bytes * 9 / 8).min(TARGET_BYTES_MAX);
        }
        Ok(Block { next: Seq(first.0 + u64::from(self.count)), firsts: self.firsts, value, target_bytes })
    }

    /// Returns the value of a block that begins at `first`, or `None` if the frames are too large for any kind of block.
    fn pack(&self, first: Seq) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some(value) = pack_columns(&self.frames, first, self.count, self.before) {
            return Ok(Some(value));
        }
        if self.frames.len() > BLOCK_RAW_BYTES_MAX {
            return Ok(None);
        }
        let value = pack(&self.frames, self.count, self.before);
        value.map(Some).map_err(|error| StoreError::Environment(error.to_string()))
    }
}
