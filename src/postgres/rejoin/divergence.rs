//! Detects and marks data whose history has diverged from the primary's (R3). A WAL receiver overwrites the WAL that proves the
//! divergence, so the result is stored in a file with the data. A rewind or a base backup from the primary
//! removes that file.

use super::Job;
use super::comparison::{HistoryRelation, by_timelines};
use super::copy;
use super::error::{RejoinError, at};
use super::histories::{self, History, file_name};
use super::own::Own;
use super::primary::Primary;
use super::tools::Tools;
use crate::format::wal::{LONG_HEADER_BYTES, PAGE_BYTES, PageHeader, SHORT_HEADER_BYTES};
use crate::last_whole_record;
use pgfo_events::{Announcement, Lsn, Timeline};
use pgfo_system::control_file::ControlFile;
use pgfo_system::os::if_there;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The mark file. It is in one of PostgreSQL's own directories, so that every way of moving, copying or deleting the data
/// includes it. `base` and `global` are unsuitable, because `pg_checksums` fails on unknown files there.
const MARK_FILE: &str = "pg_logical/pgfo.diverged";
/// Offsets in a checkpoint record: `xl_info`, `xl_rmid`, and the redo pointer after the record's two headers.
const INFO_AT: usize = 16;
const RESOURCE_MANAGER_AT: usize = 17;
const REDO_AT: usize = 26;
/// The `xl_info` of the records with which a promotion can begin its timeline: `XLOG_CHECKPOINT_SHUTDOWN`, `XLOG_FPW_CHANGE`,
/// `XLOG_END_OF_RECOVERY` and `XLOG_OVERWRITE_CONTRECORD`.
const FIRST_RECORDS: [u8; 4] = [0x00, 0x80, 0x90, 0xD0];
const SAME_NUMBER: &str = "another server wrote different WAL under the same timeline ID";

/// The stored finding that the data has a diverged history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DivergenceMark {
    pub why: String,
    /// The position up to which the data matches the cluster's history. If it is `None`, the position is unknown and only a
    /// base backup can repair the data.
    pub fork: Option<Lsn>,
}

impl DivergenceMark {
    /// Reads the mark of a data directory. A mark that cannot be parsed still counts as a mark.
    pub fn read(data_dir: &Path) -> std::io::Result<Option<Self>> {
        let unreadable =
            |_| Self { why: format!("its data directory contains the file {MARK_FILE}"), fork: None };
        let text = if_there(pgfo_system::limited::read(data_dir.join(MARK_FILE)))?;
        Ok(text.map(|text| serde_json::from_slice(&text).unwrap_or_else(unreadable)))
    }

    /// Marks a data directory.
    pub fn write(&self, data_dir: &Path) -> std::io::Result<()> {
        copy::write(&data_dir.join(MARK_FILE), &serde_json::to_vec_pretty(self)?)
    }

    /// Removes the mark from data that the operator has adopted as the cluster's data.
    pub fn remove(data_dir: &Path) -> std::io::Result<()> {
        copy::remove_file(&data_dir.join(MARK_FILE))
    }
}

/// Durably removes the mark from data that was just copied from the primary. A primary that was adopted a moment ago may still
/// have the mark of its time as a standby. The caller records the copy as complete only afterwards, so a resumed run can trust
/// any mark that it finds.
pub(super) fn remove_inherited_mark(data: &Path) -> Result<(), RejoinError> {
    DivergenceMark::remove(data)
        .and_then(|()| copy::flush_dir(&data.join("pg_logical")))
        .map_err(at("could not remove the divergence mark in", data))
}

/// The result of comparing a running standby with the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compared {
    /// The standby is on the primary's timeline, and the WAL that both have is the same.
    Matches,
    Diverged(DivergenceMark),
    /// The comparison adds nothing to what the event log already records.
    Inconclusive,
}

/// Compares the running standby with the primary announced in `winner`. `logged` is the timeline that the event log records for
/// the standby's data. This function changes nothing.
pub fn compare_history(
    job: &Job,
    winner: &Announcement,
    logged: Option<Timeline>,
    probed: &pgfo_events::Answer,
) -> Result<Compared, RejoinError> {
    let tools = Tools::new(&job.bin_dir)?;
    let unreachable = |why| RejoinError::Unreachable(format!("could not query {}: {why}", job.member));
    // E21: without a session, the positions are those of the last probe.
    let sessionless =
        crate::Sessionless::of(&job.data_dir).filter(|it| it.name().0 == probed.postmaster_started);
    let link = sessionless.is_none().then(|| tools.open(&job.local)).transpose().map_err(unreachable)?;
    let primary = Primary::open(&tools, job)?;
    if (primary.system_id()?, primary.position()?.0) != (winner.system_id, winner.lineage.timeline) {
        return Ok(Compared::Inconclusive);
    }
    let theirs = primary.history(winner.lineage.timeline)?;
    let once = || {
        let mut own = Own::inspect(&tools, job, link.as_ref())?;
        if link.is_none() {
            if own.history.last().map(|line| line.timeline) != probed.timeline {
                return Err(RejoinError::Failed(
                    "the standby has changed its timeline since the last probe".to_owned(),
                ));
            }
            (own.replayed, own.streams) = (probed.replayed, probed.streaming);
            own.end = own.end.max(probed.lsn().unwrap_or_default());
        }
        compare_once(&own, &primary, job, &theirs, logged)
    };
    let mut compared = once()?;
    // PostgreSQL may have been writing the control file or recycling a segment while it was read.
    if matches!(compared, Compared::Diverged(_)) {
        compared = once()?;
    }
    // The result is invalid if PostgreSQL was stopped in the meantime, because a rejoin may have replaced the data.
    link.map(|link| tools.rows(&link, "SELECT 1")).transpose().map_err(unreachable)?;
    if sessionless.is_some_and(|it| !it.is_in_recovery()) {
        return Err(RejoinError::Failed("the recovery has ended during the comparison".to_owned()));
    }
    Ok(compared)
}

fn compare_once(
    own: &Own,
    primary: &Primary<'_>,
    job: &Job,
    theirs: &History,
    logged: Option<Timeline>,
) -> Result<Compared, RejoinError> {
    let Some(timeline) = own.history.last().map(|line| line.timeline) else {
        return Ok(Compared::Inconclusive);
    };
    // A standby that was restored from a backup gets its history file when it first streams.
    if own.control.system_id != primary.system_id()? || own.history.len() == 1 && timeline.0 > 1 {
        return Ok(Compared::Inconclusive);
    }
    let relation = by_timelines(own, primary, job, theirs)?;
    if let Some(why) = contradiction(&relation, own, primary, job, theirs)? {
        return Ok(Compared::Diverged(DivergenceMark { why, fork: None }));
    }
    Ok(match relation {
        HistoryRelation::Past { fork, same_timeline_id: true, .. } => {
            let why = format!("its timeline {timeline} differs from the primary's: {SAME_NUMBER}");
            Compared::Diverged(DivergenceMark { why, fork: Some(fork) })
        }
        HistoryRelation::Past { fork, .. } if own.replayed > Some(fork) => {
            let why = match theirs.starts_with(&own.history) {
                false => format!(
                    "starting at {fork}, it has replayed a timeline {timeline} that the cluster never had"
                ),
                true if logged > Some(timeline) => {
                    format!(
                        "its data was replaced by a copy that continues past the end of timeline {timeline} at {fork}"
                    )
                }
                // This is an ordinary former primary. PostgreSQL refuses to follow, and the event log already records the
                // reason.
                true => return Ok(Compared::Inconclusive),
            };
            Compared::Diverged(DivergenceMark { why, fork: Some(fork) })
        }
        HistoryRelation::Behind { .. } if own.history == *theirs => Compared::Matches,
        HistoryRelation::Behind { .. } | HistoryRelation::Past { .. } | HistoryRelation::Unknown { .. } => {
            Compared::Inconclusive
        }
    })
}

/// Compares the member's data with the primary's history.
pub(super) fn compare(
    own: &Own,
    primary: &Primary<'_>,
    job: &Job,
    theirs: &History,
) -> Result<HistoryRelation, RejoinError> {
    let relation = by_timelines(own, primary, job, theirs)?;
    Ok(overrules(&relation, own, primary, job, theirs)?
        .map_or(relation, |why| HistoryRelation::Unknown { why }))
}

/// Returns the reason why a rejoin cannot rely on `relation`, the result of comparing the timeline histories, and needs a base
/// backup.
fn overrules(
    relation: &HistoryRelation,
    own: &Own,
    primary: &Primary<'_>,
    job: &Job,
    theirs: &History,
) -> Result<Option<String>, RejoinError> {
    let rewinds_to = match relation {
        HistoryRelation::Unknown { .. } => return Ok(None),
        HistoryRelation::Past { fork, .. } => Some(*fork),
        HistoryRelation::Behind { .. } => None,
    };
    let mark = DivergenceMark::read(&job.data_dir)
        .map_err(at("could not read the divergence mark in", &job.data_dir))?;
    match mark {
        Some(mark) if rewinds_to.zip(mark.fork).is_none_or(|(to, fork)| to > fork) => Ok(Some(mark.why)),
        _ => contradiction(relation, own, primary, job, theirs),
    }
}

/// Returns how the data contradicts the primary's WAL in a range that the timeline histories show as shared. A server that was
/// started without `standby.signal` writes WAL without changing its timeline.
fn contradiction(
    relation: &HistoryRelation,
    own: &Own,
    primary: &Primary<'_>,
    job: &Job,
    theirs: &History,
) -> Result<Option<String>, RejoinError> {
    let Some(fork) = histories::fork(&own.history, theirs) else { return Ok(None) };
    let fork = if let HistoryRelation::Past { fork, .. } = relation { Some(*fork) } else { fork.at };
    let shared = |at: Lsn| fork.is_none_or(|fork| at < fork);
    let found = |what: String| Ok(Some(format!("{what}: {SAME_NUMBER}")));
    // The received position may still be that of an earlier timeline.
    let end = own.replayed.unwrap_or(own.end);
    let written = primary.value("SELECT pg_current_wal_insert_lsn()")?.parse::<Lsn>().ok();
    if fork.is_none() && written.is_some_and(|written| end > written) {
        return found(format!("it is ahead of the primary, at {end}"));
    }
    let pages = Pages {
        data: &job.data_dir,
        own: &own.history,
        primary,
        theirs,
        segment_bytes: own.control.segment_bytes,
    };
    let control =
        ControlFile::read(&job.data_dir).map_err(at("could not read the control file in", &job.data_dir))?;
    if shared(control.checkpoint()) && pages.lack_checkpoint(&control)? {
        return found(format!("its checkpoint at {} is not in the primary's WAL", control.checkpoint()));
    }
    // A rewind would take the other server's WAL for this member's, and leave the member's own changes in place.
    for line in own.history.iter().filter(|line| !shared(line.begin) && line.begin < end) {
        if pages.lack_promotion(line.begin)? {
            return found(format!("the WAL of its timeline {} was overwritten", line.timeline));
        }
    }
    let until = fork.map_or(end, |fork| fork.min(end));
    if pages.equal_before(until)? == Some(false) {
        return found(format!("its WAL before {until} differs from the primary's"));
    }
    // The WAL receiver has written the primary's WAL over the records that were replayed.
    if let Some(replayed) = own.replayed.filter(|replayed| shared(*replayed)) {
        let whole = last_whole_record(&job.data_dir, Lsn(0), replayed)
            .map_err(at("could not read the WAL in", &job.data_dir))?;
        let ends_there = |end: Lsn| {
            end == replayed
                || end.0.is_multiple_of(PAGE_BYTES) && replayed.bytes_since(end) <= LONG_HEADER_BYTES
        };
        if whole.is_some_and(|end| !ends_there(end)) {
            return found(format!(
                "it has replayed up to {replayed}, which is not the end of a record in the primary's WAL"
            ));
        }
    }
    Ok(None)
}

/// Reads individual WAL pages from local data and from the primary.
pub(super) struct Pages<'p> {
    pub(super) data: &'p Path,
    pub(super) own: &'p History,
    pub(super) primary: &'p Primary<'p>,
    pub(super) theirs: &'p History,
    pub(super) segment_bytes: u64,
}

impl Pages<'_> {
    /// Returns the file that holds the page at `start` in a history, and the page's offset in it.
    fn place(&self, history: &History, start: u64) -> (String, u64) {
        let segment_bytes = self.segment_bytes;
        let line = histories::timeline_of_segment(history, start / segment_bytes, segment_bytes);
        (file_name(line, Lsn(start), segment_bytes), start % segment_bytes)
    }

    fn of_primary(&self, start: u64) -> Result<Option<Vec<u8>>, RejoinError> {
        let (file, offset) = self.place(self.theirs, start);
        Ok(self.primary.read_segment(&file, offset, PAGE_BYTES)?.filter(|page| is_page(page, start)))
    }

    fn local(&self, start: u64) -> Result<Option<Vec<u8>>, RejoinError> {
        let (file, offset) = self.place(self.own, start);
        let (path, mut page) = (self.data.join("pg_wal").join(file), vec![0; PAGE_BYTES as usize]);
        let read = if_there(File::open(&path).and_then(|file| file.read_exact_at(&mut page, offset)));
        Ok(read.map_err(at("could not read", &path))?.map(|()| page).filter(|page| is_page(page, start)))
    }

    /// Returns whether the last page before `until` is the same as the primary's, or `None` if either side lacks it.
    fn equal_before(&self, until: Lsn) -> Result<Option<bool>, RejoinError> {
        let start = until.0.saturating_sub(1) / PAGE_BYTES * PAGE_BYTES;
        let length = usize::try_from(until.0 - start).unwrap_or_default();
        let both = self.local(start)?.zip(self.of_primary(start)?);
        Ok(both.map(|(ours, theirs)| ours[..length] == theirs[..length]))
    }

    /// Returns whether the primary has the last local records before `until`.
    pub(super) fn has_records_before(&self, mut until: Lsn) -> Result<bool, RejoinError> {
        // A page header alone proves nothing, and the pages after a WAL switch are empty.
        let partial = until.0 % PAGE_BYTES;
        until.0 -= if partial <= LONG_HEADER_BYTES { partial } else { 0 };
        if until.0 >= self.segment_bytes && until.0.is_multiple_of(self.segment_bytes) {
            let first = until.0 - self.segment_bytes + PAGE_BYTES;
            while until.0 > first && self.local(until.0 - PAGE_BYTES)?.is_none() {
                until.0 -= PAGE_BYTES;
            }
        }
        Ok(self.equal_before(until)? == Some(true))
    }

    /// Returns whether the local record at `begin` is not that of a promotion which the primary never had.
    fn lack_promotion(&self, Lsn(begin): Lsn) -> Result<bool, RejoinError> {
        // The eight bytes from `xl_info` through the record's checksum are never split across pages.
        let at = begin + INFO_AT as u64;
        let start = at / PAGE_BYTES * PAGE_BYTES;
        let header =
            if start.is_multiple_of(self.segment_bytes) { LONG_HEADER_BYTES } else { SHORT_HEADER_BYTES };
        let offset =
            usize::try_from(at - start + if start >= begin { header } else { 0 }).unwrap_or_default();
        let fields = |page: Vec<u8>| page.get(offset..)?.first_chunk::<8>().copied();
        let Some(ours) = self.local(start)?.and_then(fields) else { return Ok(false) };
        let [info, resource_manager, ..] = ours;
        let is_promotion = resource_manager == 0 && FIRST_RECORDS.contains(&(info & 0xF0));
        Ok(!is_promotion || self.of_primary(start)?.and_then(fields) == Some(ours))
    }

    /// Returns whether the WAL contains a different record at the control file's checkpoint location. If the primary has
    /// recycled that WAL, the local copy shows whether the WAL receiver has overwritten the record.
    fn lack_checkpoint(&self, control: &ControlFile) -> Result<bool, RejoinError> {
        let (start, offset) =
            (control.checkpoint().0 / PAGE_BYTES * PAGE_BYTES, control.checkpoint().0 % PAGE_BYTES);
        let page = match self.of_primary(start)? {
            None => self.local(start)?,
            page => page,
        };
        let record =
            page.as_ref().and_then(|page| page.get(usize::try_from(offset).ok()?..)?.get(..REDO_AT + 8));
        Ok(record.is_some_and(|record| {
            // `RM_XLOG_ID`, with `XLOG_CHECKPOINT_SHUTDOWN` or `XLOG_CHECKPOINT_ONLINE`.
            let is_checkpoint = record[RESOURCE_MANAGER_AT] == 0 && record[INFO_AT] & 0xE0 == 0;
            !is_checkpoint || record[REDO_AT..] != control.redo().0.to_ne_bytes()
        }))
    }
}

/// Returns whether these bytes are the WAL page at `start`, rather than old contents of a recycled file. With another
/// page size, no page has the expected address, and nothing is compared.
fn is_page(page: &[u8], start: u64) -> bool {
    page.len() as u64 == PAGE_BYTES && PageHeader::parse(page, start).is_some()
}
