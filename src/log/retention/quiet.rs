//! The index of a log's quiet periods, which hold only routine records. Each period is a file with the checkpoint at its end, so
//! that a reader can continue there. The index is derived from the log, and a checkpoint must never be used before the log has
//! confirmed its hash. A missing or damaged file only costs time.

use crate::{CHECKPOINT_BYTES_MAX, Checkpoint, LogReader, ReadError, STORE_NAME};
use pgfo_events::Event;
use pgfo_replay::{Seq, WallNanos};
use pgfo_system::{limited, os};
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// The name of the index within the log's directory.
pub const QUIET_DIR: &str = "quiet";

/// A range of whole batches that are all routine. The fields make up the name of its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuietPeriod {
    pub first: Seq,
    pub last: Seq,
    /// The wall clock of the first record.
    pub began: WallNanos,
    /// The wall clock of the last record.
    pub ended: WallNanos,
}

/// Returns the index of the log at `path`, which is the log's directory or the store in it.
fn directory(path: &Path) -> PathBuf {
    match path.file_name() {
        Some(name) if name == STORE_NAME => path.with_file_name(QUIET_DIR),
        _ => path.join(QUIET_DIR),
    }
}

/// Returns the quiet periods of the log at `path`, oldest first. An exported file has none.
pub fn quiet_periods(path: &Path) -> io::Result<Vec<QuietPeriod>> {
    let dir = directory(path);
    let mut periods = Vec::new();
    if dir.is_dir() {
        for entry in std::fs::read_dir(dir)? {
            periods.extend(entry?.file_name().to_str().and_then(QuietPeriod::parse));
        }
    }
    periods.sort_unstable();
    Ok(periods)
}

/// Opens the log of a stopped daemon after the last of its leading quiet periods that are `unwanted`, or else at its beginning.
pub fn open_after(
    path: &Path,
    unwanted: impl Fn(&QuietPeriod) -> bool,
) -> Result<LogReader<Event>, ReadError> {
    let mut reader = LogReader::open(path)?;
    let last = quiet_periods(path).unwrap_or_default().into_iter().take_while(unwanted).last();
    if let Some(checkpoint) = last.and_then(|period| period.checkpoint(path)) {
        reader.skip_to(&checkpoint);
    }
    Ok(reader)
}

impl QuietPeriod {
    fn parse(name: &str) -> Option<Self> {
        let [first, last, began, ended] = name.split('_').collect::<Vec<_>>().try_into().ok()?;
        let period = Self {
            first: Seq(first.parse().ok()?),
            last: Seq(last.parse().ok()?),
            began: WallNanos(began.parse().ok()?),
            ended: WallNanos(ended.parse().ok()?),
        };
        (Seq(0) < period.first && period.first <= period.last && period.last.0 < u64::MAX).then_some(period)
    }

    fn file(&self, log: &Path) -> PathBuf {
        directory(log).join(format!("{}_{}_{}_{}", self.first.0, self.last.0, self.began.0, self.ended.0))
    }

    /// Returns the sealed checkpoint at the end of this period, if its file is intact.
    pub(crate) fn sealed(&self, log: &Path) -> Option<Vec<u8>> {
        let sealed = limited::read_at_most(self.file(log), 2 * CHECKPOINT_BYTES_MAX as u64).ok()?;
        Checkpoint::open(&sealed).is_ok_and(|checkpoint| checkpoint.seq == self.last).then_some(sealed)
    }

    /// Returns the checkpoint at the end of this period, if its file is intact.
    pub(crate) fn checkpoint(&self, log: &Path) -> Option<Checkpoint> {
        Checkpoint::open(&self.sealed(log)?).ok()
    }

    pub(super) fn write(&self, log: &Path, checkpoint: &Checkpoint) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory(log))?;
        os::write_whole(&self.file(log), &checkpoint.seal().map_err(io::Error::other)?, 0o600)
    }

    pub(super) fn remove(&self, log: &Path) -> io::Result<()> {
        os::if_there(std::fs::remove_file(self.file(log))).map(drop)
    }
}
