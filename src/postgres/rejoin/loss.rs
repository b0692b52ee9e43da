//! Determines the lost transactions and rows after the fork point, by reading the WAL with `pg_waldump`. A row counts only if
//! its transaction committed in that WAL.

use super::controldata::ControlData;
use super::error::RejoinError;
use super::histories::{Stretch, file_name};
use super::tools::{STALL, Tools, last_words};
use crate::CommandEnd;
use crate::format::control_data::CHECKPOINT_BYTES_MAX;
use pgfo_events::loss::{Divergence, Interval};
use pgfo_events::rejoin::{Loss, Table};
use pgfo_events::{Lsn, Timeline};
use pgfo_replay::Nanos;
use pgfo_replay::WallNanos;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Relations with a lower file number belong to PostgreSQL itself.
const OWN_BELOW: u32 = 16_384;
const PAGE_BYTES: u64 = 8_192;
/// The part of a logical message's line that is examined. The line has three characters for each byte of the payload.
const MESSAGE_BYTES_MAX: usize = 4_096;
/// The OID of `pg_default`.
const DEFAULT_TABLESPACE: u32 = 1663;

/// Identifies a table's file: tablespace, database and file number.
pub(super) type Node = (u32, u32, u32);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Rows {
    pub(super) inserted: u64,
    pub(super) updated: u64,
    pub(super) deleted: u64,
}

/// The contents of the WAL, before table names are resolved.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    open: BTreeMap<u64, BTreeMap<Node, Rows>>,
    pub(super) tables: BTreeMap<Node, Rows>,
    /// The files that were created after the fork point, by database and file number. The new primary may have assigned the
    /// same number to a different table.
    made: BTreeSet<(u32, u32)>,
    /// The files that committed transactions deleted.
    deleted: BTreeSet<Node>,
    pub(super) dropped_databases: BTreeSet<u32>,
    /// The transactions with which pgfo tested that the primary can commit. They contain no data.
    proofs: BTreeSet<u64>,
    /// The size of all records read so far, and the size of the records up to the last commit.
    bytes: u64,
    committed_bytes: u64,
    commit_times: Option<(WallNanos, WallNanos)>,
    /// The longest interval between two commits.
    gap: Option<Interval>,
    /// The position up to which the WAL was read. A WAL switch record skips the rest of its segment.
    read_to: Lsn,
    switched: bool,
    /// The position of a shutdown checkpoint that no commit has followed yet. A start as a primary follows such a checkpoint, or writes
    /// one at the end of crash recovery.
    started_at: Option<Lsn>,
    /// The last such checkpoint that a commit has followed.
    pub(super) start: Option<Lsn>,
    transactions: u64,
    first_commit: Option<String>,
    last_commit: Option<String>,
    blocks: u64,
    missing: Option<String>,
    rest: Vec<u8>,
}

impl Reading {
    /// Reads all `stretches` from the WAL files in a directory.
    pub(super) fn of(
        tools: &Tools,
        wal: &Path,
        stretches: &[Stretch],
        segment_bytes: u64,
    ) -> Result<Self, RejoinError> {
        let mut reading = Self::default();
        for whole in stretches {
            let (stretch, missing) = whole.in_files(segment_bytes, |name| wal.join(name).exists());
            reading.missing = reading.missing.or(missing);
            let Some(stretch) = stretch else { continue };
            reading.read_to = stretch.from;
            reading.switched = false;
            reading.dump(tools, None, stretch, wal, segment_bytes)?;
            // `pg_waldump` also exits with 1 at a damaged record.
            let end = reading.read_to.0;
            let end = if reading.switched { end.next_multiple_of(segment_bytes) } else { end };
            if stretch.to.0 > end + PAGE_BYTES {
                reading.missing.get_or_insert_with(|| file_name(stretch.timeline, Lsn(end), segment_bytes));
            }
        }
        Ok(reading)
    }

    /// Reads the records of one resource manager, or of all. Returns whether all WAL of the stretch was readable.
    fn dump(
        &mut self,
        tools: &Tools,
        manager: Option<&str>,
        stretch: Stretch,
        wal: &Path,
        segment_bytes: u64,
    ) -> Result<bool, RejoinError> {
        if stretch.from >= stretch.to {
            return Ok(true);
        }
        let range = stretch.dump_arguments(wal, segment_bytes);
        let filter = manager.into_iter().flat_map(|manager| ["--rmgr", manager]);
        let arguments = Vec::from_iter(filter.chain(range.iter().map(String::as_str)));
        let feed = &mut |bytes: &[u8]| self.feed(bytes);
        let report = tools.run(STALL, "pg_waldump", &arguments, &[("TZ", "UTC")], feed, &mut |_| {});
        // `pg_waldump` exits with 1 at the end of the WAL, which is expected here.
        if let CommandEnd::Exited(code @ (0 | 1)) = report.end {
            return Ok(code == 0);
        }
        Err(RejoinError::Failed(format!("pg_waldump did not finish: {}", last_words(&report.output_tail))))
    }

    /// The next primary may have received WAL from an instance that was started manually, so that the start precedes the fork point. This
    /// looks for such a start in the end of `common`, back to a commit that precedes the last one by more than `margin`.
    pub(super) fn find_earlier_start(
        &mut self,
        tools: &Tools,
        wal: &Path,
        common: Stretch,
        segment_bytes: u64,
        margin: Nanos,
    ) -> Result<(), RejoinError> {
        let (Some((_, last)), None) = (self.commit_times, self.start) else { return Ok(()) };
        let since = WallNanos(last.0.saturating_sub_unsigned(margin.0));
        // Without their messages, pgfo's own commits count too. They date the WAL of an idle cluster.
        let has_old_commit = |range: Stretch| {
            let mut commits = Self::default();
            commits.dump(tools, Some("Transaction"), range, wal, segment_bytes)?;
            Ok::<_, RejoinError>(commits.commit_times.is_some_and(|(first, _)| first < since))
        };
        let mut from = common.to;
        let mut checkpoints = Self::default();
        while from > common.from {
            let to = from;
            let begin = common.from.max(Lsn((to.0 - 1) / segment_bytes * segment_bytes));
            if !wal.join(file_name(common.timeline, begin, segment_bytes)).exists() {
                // The removed WAL may have ended with a start.
                checkpoints.started_at = Some(to);
                break;
            }
            from = begin;
            if has_old_commit(Stretch { from, to, ..common })? {
                break;
            }
        }
        if !checkpoints.dump(tools, Some("XLOG"), Stretch { from, ..common }, wal, segment_bytes)? {
            // The damaged WAL may have ended with a start.
            checkpoints.started_at = Some(common.to);
        }
        if let Some(start) = checkpoints.started_at
            && !has_old_commit(Stretch { from: start, ..common })?
        {
            self.start = Some(start);
        }
        Ok(())
    }

    /// Returns the tables that existed before the fork point, which the new primary may know.
    pub(super) fn common(&self) -> impl Iterator<Item = &Node> {
        self.tables.keys().filter(|(_, database, number)| !self.made.contains(&(*database, *number)))
    }

    /// Returns the deleted files that existed before the fork point.
    pub(super) fn deleted_files(&self) -> impl Iterator<Item = &Node> {
        self.deleted.iter().filter(|(_, database, number)| !self.made.contains(&(*database, *number)))
    }

    pub(super) const fn is_complete(&self) -> bool {
        self.missing.is_none()
    }

    /// Returns how much was committed, and when. The caller fills in the other fields.
    pub(super) fn extent(&self) -> Divergence {
        let Self { committed_bytes, transactions, commit_times, .. } = *self;
        Divergence { committed_bytes, transactions, commit_times, ..Divergence::default() }
    }

    /// Returns the longest interval between two commits, unless it is too short for a frozen host.
    pub(super) fn gap(&self) -> Option<Interval> {
        self.gap.filter(|gap| gap.length() >= Nanos::from_millis(2_000))
    }

    /// Returns an upper bound on the amount of changed data.
    pub(super) const fn changed_bytes(&self) -> u64 {
        self.blocks * PAGE_BYTES
    }

    fn feed(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            if self.rest.len() < MESSAGE_BYTES_MAX || !self.rest.starts_with(b"rmgr: LogicalMessage") {
                self.rest.extend_from_slice(part);
            }
            if part.ends_with(b"\n") {
                let line = std::mem::take(&mut self.rest);
                self.record(String::from_utf8_lossy(&line).trim_end());
            }
        }
    }

    fn record(&mut self, line: &str) {
        let Some((head, description)) = line.split_once(", desc: ") else { return };
        let manager = head.strip_prefix("rmgr: ").and_then(|rest| rest.split(' ').next()).unwrap_or_default();
        let field = |name: &str| Some(head.split_once(name)?.1.split(',').next()?.trim());
        let Some(transaction) = field("tx:").and_then(|number| number.parse().ok()) else { return };
        let length =
            field("len (rec/tot):").and_then(|both| both.split('/').nth(1)?.trim().parse::<u64>().ok());
        let (length, begin) = (length.unwrap_or(0), field("lsn:").and_then(|lsn| lsn.parse::<Lsn>().ok()));
        match (manager, description.split(' ').next()) {
            ("XLOG", Some("CHECKPOINT_SHUTDOWN")) => self.started_at = begin,
            // The log has to explain a promotion by its timeline.
            ("XLOG", Some("END_OF_RECOVERY")) => self.started_at = None,
            _ => {}
        }
        self.bytes += length;
        if let Some(begin) = begin {
            // Each page that the record continues on has a header of up to 40 bytes.
            self.read_to = Lsn(begin.0 + length + length / PAGE_BYTES * 40);
        }
        self.switched = manager == "XLOG" && description.starts_with("SWITCH");
        self.blocks += description.matches("blkref #").count() as u64;
        match manager {
            "Heap" | "Heap2" => {
                let Some(node) = node(description).filter(|(.., number)| *number >= OWN_BELOW) else {
                    return;
                };
                let rows = self.open.entry(transaction).or_default().entry(node).or_default();
                let what = description.split([' ', '+']).next().unwrap_or_default();
                match what {
                    "INSERT" => rows.inserted += 1,
                    "MULTI_INSERT" => rows.inserted += tuples(description),
                    "UPDATE" | "HOT_UPDATE" => rows.updated += 1,
                    "DELETE" => rows.deleted += 1,
                    _ => {}
                }
            }
            "Transaction" => self.transaction(transaction, description),
            "Storage" => self.made.extend(made(description)),
            "Database" => self.dropped_databases.extend(dropped_database(description)),
            // A message outside a transaction has the ID 0, as `COMMIT PREPARED` does.
            "LogicalMessage" if transaction != 0 && description.contains("prefix \"pgfo\"") => {
                self.proofs.insert(transaction);
            }
            _ => {}
        }
    }

    fn transaction(&mut self, transaction: u64, description: &str) {
        // A prepared transaction is a promise to its coordinator, so it is protected like a commit.
        if description.starts_with("PREPARE") {
            let time = description.split(';').next().and_then(|first| first.rsplit(": ").next());
            return self.acknowledged(time.unwrap_or_default());
        }
        let Some(committed) = description.strip_prefix("COMMIT") else { return };
        if self.proofs.remove(&transaction) && !self.open.contains_key(&transaction) {
            return;
        }
        // `COMMIT_PREPARED 766: ` contains the ID of the prepared transaction.
        let (prepared, committed) =
            match committed.strip_prefix("_PREPARED ").and_then(|rest| rest.split_once(": ")) {
                Some((number, rest)) => (number.parse().ok(), rest),
                None => (None, committed),
            };
        let files =
            description.split_once("; rels: ").map_or("", |(_, rest)| rest.split(';').next().unwrap_or(""));
        self.deleted.extend(files.split(' ').filter_map(file_node));
        let below =
            description.split_once("subxacts: ").map_or("", |(_, rest)| rest.split(';').next().unwrap_or(""));
        let all = below.split(' ').filter_map(|number| number.parse().ok());
        for number in all.chain([prepared.unwrap_or(transaction)]) {
            for (node, rows) in self.open.remove(&number).unwrap_or_default() {
                let sum = self.tables.entry(node).or_default();
                sum.inserted += rows.inserted;
                sum.updated += rows.updated;
                sum.deleted += rows.deleted;
            }
        }
        self.transactions += 1;
        let time = committed.trim_start().split(';').next().unwrap_or_default().trim().to_owned();
        self.acknowledged(&time);
        self.first_commit.get_or_insert_with(|| time.clone());
        self.last_commit = Some(time);
    }

    /// Records that a client may rely on all WAL read so far. A time that cannot be parsed counts as later than any election.
    fn acknowledged(&mut self, time: &str) {
        let time = humantime::parse_rfc3339_weak(time.trim().trim_end_matches(" UTC")).ok();
        let nanos = time.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        let at = WallNanos(nanos.and_then(|nanos| i64::try_from(nanos.as_nanos()).ok()).unwrap_or(i64::MAX));
        let (first, last) = self.commit_times.unwrap_or((at, at));
        // A backend reads the clock before it writes its record, so the times are not in order, and one may split the gap.
        let (before, after) = (Interval { from: first, to: at }, Interval { from: at, to: last });
        let parts = self.gap.into_iter().flat_map(|gap| [gap.overlap(before), gap.overlap(after)]);
        let new = [Interval { from: at, to: first }, Interval { from: last, to: at }];
        self.gap = parts.chain(new).max_by_key(|gap| gap.length());
        self.commit_times = Some((first.min(at), last.max(at)));
        self.committed_bytes = self.bytes;
        self.start = self.started_at.take().or(self.start);
    }

    /// Returns the loss, with the table names that are known. PostgreSQL's own tables are omitted.
    pub(super) fn named(self, from: Lsn, to: Lsn, names: &BTreeMap<Node, (String, String)>) -> Loss {
        let mut tables: Vec<Table> = Vec::new();
        for (node, rows) in self.tables.iter().filter(|(_, rows)| **rows != Rows::default()) {
            let (database, name) = names.get(node).cloned().unwrap_or_else(|| {
                (format!("database {}", node.1), format!("table with filenode {}", node.2))
            });
            if !name.starts_with("pg_toast.") && !name.starts_with("pg_catalog.") && !name.starts_with("pg_")
            {
                let Rows { inserted, updated, deleted } = *rows;
                tables.push(Table { database, name, inserted, updated, deleted });
            }
        }
        tables.sort_by(|a, b| (&a.database, &a.name).cmp(&(&b.database, &b.name)));
        Loss {
            tables_left_out: 0,
            from: from.to_string(),
            to: to.to_string(),
            bytes: to.bytes_since(from),
            transactions: self.transactions,
            first_commit: self.first_commit,
            last_commit: self.last_commit,
            tables,
            missing: self.missing,
        }
    }
}

/// Returns whether the last record before `end` is the checkpoint of a clean shutdown.
pub fn ends_with_shutdown(
    bin_dir: &Path,
    data: &Path,
    timeline: Timeline,
    end: Lsn,
) -> Result<bool, RejoinError> {
    let tools = Tools::new(bin_dir)?;
    let bytes = ControlData::read(&tools, data)?.segment_bytes;
    let (earliest, segment) = (end.0.saturating_sub(CHECKPOINT_BYTES_MAX), end.0 / bytes * bytes);
    // With archiving, the record is the first of its segment, and the end of the previous one is unused.
    for from in [earliest.max(segment), earliest] {
        let mut reading = Reading::default();
        reading.dump(
            &tools,
            None,
            Stretch { timeline, from: Lsn(from), to: end },
            &data.join("pg_wal"),
            bytes,
        )?;
        if reading.started_at.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Parses the table that a record refers to: `blkref #0: rel 1663/5/16384 blk 0`.
fn node(description: &str) -> Option<Node> {
    let (_, rest) = description.split_once("blkref #0: rel ")?;
    let mut parts = rest.split(' ').next()?.split('/').map(str::parse);
    Some((parts.next()?.ok()?, parts.next()?.ok()?, parts.next()?.ok()?))
}

/// Parses the file that a record creates: `CREATE base/5/16390`.
fn made(description: &str) -> Option<(u32, u32)> {
    let (_, database, number) = file_node(description.strip_prefix("CREATE ")?.split(' ').next()?)?;
    Some((database, number))
}

/// Reads `base/5/16390` or `pg_tblspc/16400/PG_15_202209061/5/16390`.
fn file_node(path: &str) -> Option<Node> {
    let (tablespace, database, number) = match path.split('/').collect::<Vec<_>>()[..] {
        ["base", database, number] => (DEFAULT_TABLESPACE, database, number),
        ["pg_tblspc", tablespace, _, database, number] => (tablespace.parse().ok()?, database, number),
        _ => return None,
    };
    Some((tablespace, database.parse().ok()?, number.parse().ok()?))
}

/// Parses the database that a record drops: `DROP dir 1663/16384`.
fn dropped_database(description: &str) -> Option<u32> {
    description.strip_prefix("DROP dir ")?.split(' ').next()?.rsplit('/').next()?.parse().ok()
}

/// Parses the number of rows that a record inserts: `3 tuples` up to PostgreSQL 15, `ntuples: 3` since 16.
fn tuples(description: &str) -> u64 {
    let newer =
        description.split_once("ntuples: ").map(|(_, rest)| rest.split(',').next().unwrap_or_default());
    let older = || description.split_once(" tuples").and_then(|(before, _)| before.rsplit(' ').next());
    newer.or_else(older).and_then(|number| number.parse().ok()).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_record_is_read_once_and_a_message_is_not_kept() {
        let head = |manager: &str| {
            format!("rmgr: {manager} len (rec/tot): 59/ 59, tx: 7, lsn: 0/10, prev 0/8, desc: ")
        };
        let mut reading = Reading::default();
        reading.feed((head("LogicalMessage") + "MESSAGE transactional, prefix \"a\"; payload: ").as_bytes());
        (0..1_000).for_each(|_| reading.feed("00 ".repeat(1_000).as_bytes()));
        assert!(reading.rest.len() < 2 * MESSAGE_BYTES_MAX);
        reading.feed(format!("\n{}COMMIT 2026-12-21 13:11:11.1 UTC; rels:", head("Transaction")).as_bytes());
        // Searching the whole line again for each part would take many minutes.
        (0..200_000).for_each(|number| reading.feed(format!(" base/5/{number}").as_bytes()));
        reading.feed(b"\n");
        assert_eq!((reading.transactions, reading.bytes, reading.deleted.len()), (1, 118, 200_000));
    }

    #[test]
    fn a_message_outside_a_transaction_hides_no_prepared_commit() {
        let mut reading = Reading::default();
        for (manager, what) in [
            ("LogicalMessage", "MESSAGE non-transactional, prefix \"pgfo\""),
            ("Transaction", "COMMIT_PREPARED 766: 2026-12-21 13:11:11.1 UTC"),
        ] {
            reading.record(&format!(
                "rmgr: {manager} len (rec/tot): 59/ 59, tx: 0, lsn: 0/10, prev 0/8, desc: {what}"
            ));
        }
        assert_eq!(reading.transactions, 1);
    }

    #[test]
    fn only_a_commit_after_a_shutdown_checkpoint_shows_a_start() {
        let mut reading = Reading::default();
        for (lsn, (manager, what, expected)) in (0..).zip([
            ("Transaction", "COMMIT 1970-01-01 00:00:01 UTC", None),
            ("XLOG", "CHECKPOINT_SHUTDOWN redo 0/10; tli 2", None),
            ("Transaction", "COMMIT 1970-01-01 00:00:02 UTC", Some(1)),
            ("Transaction", "COMMIT 1970-01-01 00:00:03 UTC", Some(1)),
            ("XLOG", "CHECKPOINT_SHUTDOWN redo 0/10; tli 2", Some(1)),
            ("Transaction", "COMMIT 1970-01-01 00:00:04 UTC", Some(4)),
            ("XLOG", "CHECKPOINT_SHUTDOWN redo 0/10; tli 2", Some(4)),
            ("XLOG", "END_OF_RECOVERY tli 3; prev tli 2", Some(4)),
            ("Transaction", "COMMIT 1970-01-01 00:00:05 UTC", Some(4)),
        ]) {
            reading.record(&format!(
                "rmgr: {manager} len (rec/tot): 59/ 59, tx: 7, lsn: 0/{lsn}, prev 0/0, desc: {what}"
            ));
            assert_eq!(reading.start, expected.map(Lsn), "{what}");
        }
    }

    #[test]
    fn the_gap_contains_no_commit_in_any_order_of_the_times() {
        for (seconds, expected) in [
            (&[10, 11, 41, 42][..], Some(30)),
            (&[41, 11, 10, 42], Some(30)),
            (&[10, 50, 15, 40], Some(25)),
            (&[10, 11], None),
        ] {
            let mut reading = Reading::default();
            for second in seconds {
                reading.acknowledged(&format!("2026-12-21 13:11:{second} UTC"));
            }
            let gap = reading.gap();
            assert_eq!(gap.map(|gap| gap.length().0 / 1_000_000_000), expected, "{seconds:?}");
        }
    }

    #[test]
    fn rows_count_once_their_transaction_commits() {
        let line = |manager: &str, tx: u32, what: &str| {
            format!(
                "rmgr: {manager:<11} len (rec/tot):     59/    59, tx: {tx:>10}, lsn: 0/01530B50, prev 0/01530B18, desc: {what}\n"
            )
        };
        let block = "blkref #0: rel 1663/5/16390 blk 0";
        let text = [
            line("Heap", 7, &format!("INSERT+INIT off 1 flags 0x00, {block}")),
            line("Heap", 8, &format!("HOT_UPDATE off 1 xmax 8 flags 0x00 ; new off 2 xmax 0, {block} FPW")),
            line("Heap2", 9, &format!("MULTI_INSERT 3 tuples flags 0x02, {block}")),
            line("Heap2", 9, &format!("MULTI_INSERT+INIT ntuples: 4, flags: 0x02, offsets: [1, 2], {block}")),
            line("Heap", 9, "INSERT off 1 flags 0x00, blkref #0: rel 1663/5/1259 blk 0"),
            line(
                "Transaction",
                10,
                "COMMIT 2026-12-21 13:11:11.1 UTC; subxacts: 7 9; inval msgs: catcache 7",
            ),
            line("Storage", 7, "CREATE base/5/16390"),
            line("Transaction", 8, "ABORT 2026-12-21 13:11:12.1 UTC"),
        ]
        .concat();
        let mut reading = Reading::default();
        text.as_bytes().chunks(50).for_each(|piece| reading.feed(piece));
        assert_eq!((reading.tables.len(), reading.common().count()), (1, 0));
        let names = BTreeMap::from([((1663, 5, 16390), ("app".to_owned(), "public.t".to_owned()))]);
        let loss = reading.named(Lsn(100), Lsn(300), &names);
        assert_eq!((loss.bytes, loss.transactions), (200, 1));
        assert_eq!(loss.first_commit.as_deref(), Some("2026-12-21 13:11:11.1 UTC"));
        let table =
            Table { database: "app".into(), name: "public.t".into(), inserted: 8, ..Table::default() };
        assert_eq!(loss.tables, [table]);
    }
}
