//! Tests of the store's files with generated WAL.

use super::{
    Continuation, Histories, ImportStart, Joint, LocalWal, Removal, StoreError, TimelineSpan, WalDamage,
    WalFiles, WalImport, WalLayout,
};
use pgfo_events::{Lineage, Lsn, Position, SystemId, Term, Timeline};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const SEGMENT: u64 = 1 << 16;
const IN_ARCHIVE_RECOVERY: u8 = 5;
const IN_PRODUCTION: u8 = 6;
const PAGE: u64 = 1 << 13;

/// WAL as a primary writes it, from the start of segment 1 on, with the start of its last record and its number of forks.
#[derive(Clone, Default)]
struct Wal(Vec<u8>, u64, u8);

impl Wal {
    fn end(&self) -> u64 {
        SEGMENT + self.0.len() as u64
    }

    fn between(&self, from: u64, to: u64) -> &[u8] {
        &self.0[(from - SEGMENT) as usize..(to - SEGMENT) as usize]
    }

    fn page_header(&mut self, flags: u8, left: usize) {
        let mut header = vec![0; if self.end().is_multiple_of(SEGMENT) { 40 } else { 24 }];
        (header[2], header[4]) = (flags, 1 + self.2);
        if header.len() == 40 {
            header[2] |= 0x02;
            header[24] = 7;
            header[32..].copy_from_slice(&(SEGMENT | PAGE << 32).to_le_bytes());
        }
        header[8..16].copy_from_slice(&self.end().to_le_bytes());
        header[16..20].copy_from_slice(&(left as u32).to_le_bytes());
        self.0.extend(header);
    }

    /// Appends a record, and returns its end.
    fn record(&mut self, total: usize, info: u8) -> u64 {
        let mut record = vec![0xEE; total];
        record[..4].copy_from_slice(&(total as u32).to_le_bytes());
        record[8..16].copy_from_slice(&self.1.to_le_bytes());
        record[16..18].copy_from_slice(&[info, 0]);
        let sum = crc32c::crc32c(&[&record[24..], &record[..20]].concat());
        record[20..24].copy_from_slice(&sum.to_le_bytes());
        for (index, byte) in record.into_iter().enumerate() {
            if self.end().is_multiple_of(PAGE) {
                self.page_header(u8::from(index > 0), total - index);
            }
            if index == 0 {
                self.1 = self.end();
            }
            self.0.push(byte);
        }
        let alignment = if info == 0x40 { SEGMENT as usize } else { 8 };
        self.0.resize(self.0.len().next_multiple_of(alignment), 0);
        self.end()
    }
}

fn lineage(number: u32) -> Lineage {
    Lineage { opened: Term(number.into()), timeline: Timeline(number) }
}

/// Returns the layout of the timeline that follows these forks. `known` has the ancestors whose terms are known.
fn layout(forks: &[u64], known: &[Lineage]) -> WalLayout {
    let lines = forks.iter().zip(1..).map(|(at, number)| format!("{number}\t{}\treason\n", Lsn(*at)));
    let (history, newest) = (lines.collect::<String>(), forks.len() as u32 + 1);
    let timelines = TimelineSpan::of_history(lineage(newest), &history, known);
    let histories = Histories::new((newest > 1).then_some((newest, history)));
    WalLayout { system_id: SystemId(7), segment_bytes: SEGMENT, page_bytes: PAGE, timelines, histories }
}

fn loaded(dir: &Path) -> (WalFiles, Option<String>) {
    let mut files = WalFiles::new(dir, "/proc".as_ref());
    let damage = files.load().unwrap();
    (files, damage)
}

fn started(dir: &Path) -> WalFiles {
    let mut files = loaded(dir).0;
    files.follow(layout(&[], &[])).unwrap();
    files.start_over(Lsn(SEGMENT + 5)).unwrap();
    assert_eq!(files.resume().unwrap(), Lsn(SEGMENT));
    files
}

fn end(files: &WalFiles) -> Option<u64> {
    files.range().map(|(_, end)| end.lsn.0)
}

#[test]
fn the_store_ends_at_its_last_complete_record_also_after_a_crash() {
    let (dir, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    let mut files = started(dir.path());
    let mut before = None;
    for (total, info) in [(100, 0), (8_040, 0), (24, 0), (150_001, 0), (24, 0x40), (30, 0)] {
        let (from, to) = (wal.end(), wal.record(total, info));
        files.append(wal.between(from, from + 13)).unwrap();
        assert_eq!(end(&files), before);
        files = loaded(dir.path()).0;
        assert_eq!(end(&files), before);
        assert_eq!(files.resume().unwrap(), Lsn(from));
        wal.between(from, to).chunks(4_099).for_each(|part| files.append(part).unwrap());
        before = Some(to);
        assert_eq!((end(&files), end(&loaded(dir.path()).0)), (before, before));
    }

    // A primary that crashed within a record continues on the next page.
    let from = wal.end();
    wal.record(20_000, 0);
    wal.0.truncate((from.next_multiple_of(PAGE) - SEGMENT) as usize);
    wal.page_header(0x08, 0);
    let last = wal.record(40, 0);
    files.append(wal.between(from, last)).unwrap();
    assert_eq!(end(&files), Some(last));
    assert!(matches!(files.append(&[0xFF; 32]), Err(StoreError::Invalid(_))));

    // The second segment begins within a record.
    files.prune(Lsn(2 * SEGMENT + 1)).unwrap();
    assert_eq!(
        loaded(dir.path()).0.range().map(|(begin, end)| (begin.0, end.lsn.0)),
        Some((2 * SEGMENT, last))
    );
    files.prune(Lsn(u64::MAX)).unwrap();
    assert_eq!(files.bounds(), (Lsn(4 * SEGMENT), Lsn(last)));
    assert!(files.read(Lsn(SEGMENT), 8).is_err());
}

#[test]
fn a_new_beginning_is_remembered_until_a_standby_has_reached_it() {
    let (dir, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    let mut files = started(dir.path());
    wal.record(200_000, 0);
    files.append(&wal.0).unwrap();
    assert!(loaded(dir.path()).0.has_gap().unwrap());
    files.close_gap().unwrap();
    files.load().unwrap();
    assert!(!files.has_gap().unwrap());
    fs::remove_file(dir.path().join(layout(&[], &[]).segment_name(SEGMENT))).unwrap();
    files.load().unwrap();
    assert!(files.has_gap().unwrap());
    files.discard().unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn a_damaged_store_reports_what_it_has() {
    let (dir, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    let mut files = started(dir.path());
    let ends = [100, 100, 200_000].map(|total| wal.record(total, 0));
    files.append(&wal.0).unwrap();
    let path = |segment: u64| dir.path().join(layout(&[], &[]).segment_name(segment * SEGMENT));
    fs::remove_file(path(2)).unwrap();
    assert!(!files.is_intact());
    assert_eq!(end(&loaded(dir.path()).0), Some(ends[1]));
    fs::File::options()
        .write(true)
        .open(path(1))
        .unwrap()
        .write_all_at(&[0], ends[0] - SEGMENT + 50)
        .unwrap();
    let (files, damage) = loaded(dir.path());
    assert_eq!((end(&files), damage.is_some()), (Some(ends[0]), true));
    assert!(files.bytes_after(Lsn(ends[1])).unwrap() > 0);
    fs::write(dir.path().join("store.json"), "{").unwrap();
    assert_eq!(end(&loaded(dir.path()).0), None);
    fs::remove_file(dir.path().join("store.json")).unwrap();
    let refusal = WalFiles::new(dir.path(), dir.path()).load().unwrap_err();
    assert!(refusal.to_string().contains("may not be pgfo's"), "{refusal}");
}

#[test]
fn a_new_timeline_replaces_the_wal_after_its_fork_in_the_store_and_reaches_a_standby() {
    let (dir, mut old) = (tempfile::tempdir().unwrap(), Wal::default());
    let mut files = started(dir.path());
    let [replayed, fork] = [100, 70_000].map(|total| old.record(total, 0));
    let mut new = old.clone();
    old.record(90_000, 0);
    files.append(&old.0).unwrap();
    files.follow(layout(&[fork], &[])).unwrap();
    let position = |files: &WalFiles| files.range().unwrap().1;
    assert_eq!(position(&loaded(dir.path()).0), Position { lineage: lineage(1), lsn: Lsn(fork) });
    assert_eq!(files.resume().unwrap(), Lsn(fork));
    let last = new.record(500, 0);
    files.append(new.between(fork, last)).unwrap();
    assert_eq!(position(&loaded(dir.path()).0), Position { lineage: lineage(2), lsn: Lsn(last) });

    let data = tempfile::tempdir().unwrap();
    let wal_dir = data.path().join("pg_wal");
    fs::create_dir_all(wal_dir.join("archive_status")).unwrap();
    let local = save(data.path(), &Wal(old.between(SEGMENT, replayed).to_vec(), 0, 0));
    let proof = prove(&local, replayed, files.layout().unwrap(), &new).unwrap();
    let mut import = WalImport::new(proof, start_at(replayed), Lsn(last));
    let mut at = import.needs();
    while at.0 < last {
        assert!(at.0 > fork || !wal_dir.join("00000002.history").exists());
        let bytes = files.read(at, 1_000).unwrap();
        assert!(import.append(&bytes).unwrap());
        at.0 += bytes.len() as u64;
    }
    let read = |name: &str| fs::read(wal_dir.join(name)).unwrap();
    let imported = [read("000000010000000000000001"), read("000000020000000000000002")].concat();
    assert!(imported.len() as u64 == 2 * SEGMENT && imported.starts_with(&new.0));
    assert!(read("00000002.history").starts_with(b"1\t"));
    assert!(read("archive_status/000000010000000000000001.done").is_empty());

    // Another promotion to the same number shares only the first timeline.
    let other = Lineage { opened: Term(9), timeline: Timeline(2) };
    files.follow(layout(&[fork, last], &[other])).unwrap();
    assert_eq!(position(&files), Position { lineage: lineage(1), lsn: Lsn(fork) });
}

#[test]
fn wal_that_is_set_aside_stays_whole_whatever_the_store_does_next() {
    let (dir, mut old) = (tempfile::tempdir().unwrap(), Wal::default());
    let mut files = started(dir.path());
    let fork = old.record(70_000, 0);
    let mut new = old.clone();
    let last = old.record(90_000, 0);
    files.append(&old.0).unwrap();
    files.note_term(Term(4)).unwrap();
    assert_eq!(fs::read(dir.path().join("term")).unwrap(), b"4");
    assert_eq!(loaded(dir.path()).0.term(), Term(4));
    assert_eq!(files.bytes_after(Lsn(fork)).unwrap(), last - fork);
    let kept = files.set_aside(Lsn(fork), "of a test").unwrap();
    assert_eq!((end(&files), end(&loaded(dir.path()).0)), (Some(fork), Some(fork)));
    files.follow(layout(&[fork], &[])).unwrap();
    let next = new.record(500, 0);
    files.append(new.between(fork, next)).unwrap();

    // WAL without a description is kept as it is.
    fs::write(dir.path().join("store.json"), "{").unwrap();
    files.load().unwrap();
    assert_eq!(files.bytes_after(Lsn(0)).unwrap(), 2 * SEGMENT);
    let unknown = files.set_aside(Lsn(0), "of a test").unwrap();
    files.discard().unwrap();
    let listed: Vec<_> = files.wal_set_aside().unwrap().into_iter().map(|it| it.dir).collect();
    assert_eq!(listed, [kept.clone(), unknown.clone()]);
    assert!(
        fs::read(unknown.join("000000020000000000000002"))
            .unwrap()
            .starts_with(new.between(2 * SEGMENT, next))
    );
    let names = ["000000010000000000000002", "000000010000000000000003"];
    let segments = names.map(|name| fs::read(kept.join(name)).unwrap()).concat();
    assert!(segments.len() as u64 == 2 * SEGMENT && segments.starts_with(old.between(2 * SEGMENT, last)));
    let command = format!("pg_waldump -p . -s {} -e {} {}", Lsn(fork), Lsn(last), names.join(" "));
    assert!(fs::read_to_string(kept.join("README")).unwrap().contains(&command));
}

#[test]
fn the_description_of_release_0_3_is_read() {
    let text = r#"{"system_id":7,"segment_bytes":65536,"page_bytes":8192,"timelines":[{"timeline":1,"begins":0,"opened":null},
        {"timeline":2,"begins":70000,"opened":2}],"histories":{"2":"1\t0/11170\treason\n"}}"#;
    assert_eq!(serde_json::from_str::<WalLayout>(text).unwrap(), layout(&[70_000], &[]));
}

fn save(data: &Path, wal: &Wal) -> LocalWal {
    let (dir, timeline) = (data.join("pg_wal"), Timeline(1 + u32::from(wal.2)));
    fs::create_dir_all(&dir).unwrap();
    for (bytes, number) in wal.0.chunks(SEGMENT as usize).zip(1..) {
        let file = fs::File::create(dir.join(format!("{:08X}{number:016X}", timeline.0))).unwrap();
        file.write_all_at(bytes, 0).and_then(|()| file.set_len(SEGMENT)).unwrap();
    }
    write_control_file(data, IN_ARCHIVE_RECOVERY);
    LocalWal::open(data, SystemId(7), timeline).unwrap()
}

fn write_control_file(data: &Path, state: u8) {
    let mut control = [0; 8192];
    (control[0], control[16]) = (7, state);
    fs::create_dir_all(data.join("global")).unwrap();
    fs::write(data.join("global/pg_control"), control).unwrap();
}

fn prove(local: &LocalWal, at: u64, layout: &WalLayout, source: &Wal) -> std::io::Result<Continuation> {
    let joint = Joint::find(local.clone(), Lsn(at)).unwrap();
    let window = joint.window();
    joint.prove(layout, source.between(window.start.0, window.end.0))
}

fn start_at(end: u64) -> ImportStart {
    ImportStart { end: Lsn(end), timeline: Timeline(1), archives: false }
}

#[test]
fn a_source_with_other_records_of_the_same_lengths_is_not_imported() {
    for last in [0, 0x40] {
        let (data, mut own) = (tempfile::tempdir().unwrap(), Wal::default());
        let fork = own.record(40_000, 0);
        let mut twin = own.clone();
        let [end, _] = [(&mut own, 0x10), (&mut twin, 0x20)].map(|(wal, info)| {
            wal.record(9_000, info);
            wal.record(24, last)
        });
        let (local, same) = (save(data.path(), &own), layout(&[], &[]));
        prove(&local, end, &same, &own).unwrap();
        prove(&local, end, &layout(&[end], &[]), &own).unwrap();
        prove(&local, end, &same, &twin).unwrap_err();
        prove(&local, end, &layout(&[fork], &[]), &own).unwrap_err();
        Joint::find(local.clone(), Lsn(end)).unwrap().prove(&same, &[]).unwrap_err();
        // Damage in WAL that the standby does not need is no difference.
        own.0[45_000] = 0;
        prove(&local, end, &same, &own).unwrap();
    }
}

#[test]
fn an_import_writes_only_the_successor_of_the_last_record_and_ends_with_a_promotion() {
    let (data, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    let at = wal.record(104, 0);
    let (local, mut unlinked) = (save(data.path(), &wal), Wal(wal.0.clone(), wal.1 + 8, 0));
    let (end, _) = (wal.record(64, 0), unlinked.record(64, 0));
    let import = || WalImport::new(prove(&local, at, local.layout(), &wal).unwrap(), start_at(at), Lsn(end));
    assert!(!import().append(unlinked.between(at, end)).unwrap());
    let mut overtaken = import();
    write_control_file(data.path(), IN_PRODUCTION);
    overtaken.append(wal.between(at, end)).unwrap_err();
    assert_eq!(local.read(Lsn(at), 64).unwrap(), [0; 64]);
}

#[test]
fn a_resumed_store_takes_only_the_successor_of_its_last_record() {
    let (dir, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    let at = wal.record(24, 0x40);
    started(dir.path()).append(&wal.0).unwrap();
    let mut files = loaded(dir.path()).0;
    for (mut next, is_taken) in [(Wal(wal.0.clone(), wal.1 + 8, 0), false), (wal, true)] {
        let end = next.record(64, 0);
        files.resume().unwrap();
        assert_eq!(files.append(next.between(at, end)).is_ok(), is_taken);
    }
}

#[test]
fn a_store_deletes_neither_needed_wal_nor_files_that_it_has_not_loaded() {
    let (outer, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    let [dir, disk] = ["store", "disk"].map(|name| outer.path().join(name));
    let [first, last] = [104, 64].map(|total| wal.record(total, 0));
    started(&disk).append(&wal.0).unwrap();
    // The store's disk appears after the daemon has found an empty directory.
    let mut files = loaded(&dir).0;
    fs::rename(disk, &dir).unwrap();
    Removal::prove(&mut files, Lsn(u64::MAX)).unwrap_err();
    files.load().unwrap();
    Removal::prove(&mut files, Lsn(first)).unwrap().start_over(Lsn(0)).unwrap_err();
    Removal::prove(&mut files, Lsn(first)).unwrap().follow(layout(&[first], &[])).unwrap_err();
    assert_eq!(end(&loaded(&dir).0), Some(last));
    Removal::prove(&mut files, Lsn(last)).unwrap().discard().unwrap();
    assert_eq!(end(&loaded(&dir).0), None);
}

#[test]
fn the_end_of_the_wal_is_found_behind_any_damaged_header_or_missing_segment() {
    let (data, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    let ends = [104, 9_000, 150_000, 64, 64].map(|total| wal.record(total, 0));
    let (first, end) = (Lsn(ends[0]), Lsn(ends[4]));
    // The beginning of this record was received, and does not count.
    wal.record(30_000, 0);
    let split = end.0.next_multiple_of(PAGE);
    wal.0.truncate((split - SEGMENT) as usize);
    let local = save(data.path(), &wal);
    let check = |what: &str| {
        let at = local.intact_until(first, end).unwrap();
        for received in [None, Some(Lsn(SEGMENT)), Some(end)] {
            assert_eq!(
                local.damage(at, received).unwrap(),
                Some(WalDamage { at, end }),
                "{what}, {received:?}"
            );
        }
        assert!(local.damage(at, Some(Lsn(split))).unwrap().is_some_and(|it| it.end >= end), "{what}");
        assert!(local.received_end(first, Lsn(split)).unwrap() >= end, "{what}");
    };
    let records = ends[..3].iter().flat_map(|at| *at..at + 26);
    let pages = [2 * SEGMENT, 2 * SEGMENT + PAGE, split - PAGE].into_iter().flat_map(|at| at..at + 20);
    for at in records.chain(pages) {
        let mut damaged = wal.clone();
        damaged.0[(at - SEGMENT) as usize] ^= 0x21;
        save(data.path(), &damaged);
        check(&format!("byte {at:X}"));
    }
    save(data.path(), &wal);
    for received in [None, Some(Lsn(split))] {
        assert_eq!(local.end(end, received).unwrap(), end);
        assert_eq!(local.damage(first, received).unwrap(), None);
    }
    let middle = data.path().join("pg_wal/000000010000000000000002");
    fs::write(&middle, "").unwrap();
    check("a truncated segment");
    fs::remove_file(middle).unwrap();
    check("a missing segment");
}

#[test]
fn recycled_abandoned_and_foreign_wal_is_no_damage() {
    let (data, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    while wal.record(64, 0) < 2 * SEGMENT + 500 {}
    let (fork, mut recycled) = (Lsn(wal.end()), wal.clone());
    recycled.0.extend_from_within((fork.0 % SEGMENT) as usize..SEGMENT as usize);
    recycled.0.extend_from_within(..SEGMENT as usize);
    assert_eq!(save(data.path(), &recycled).end(fork, None).unwrap(), fork);

    let mut new = Wal(wal.0.clone(), wal.1, 1);
    let diverged = Lsn(wal.record(64, 0));
    while wal.record(64, 0) < 3 * SEGMENT + 500 {}
    save(data.path(), &wal);
    let [_, end] = [200, 200].map(|total| Lsn(new.record(total, 0)));
    let path = |name: &str| data.path().join("pg_wal").join(name);
    fs::write(path("00000002.history"), format!("1\t{fork}\treason\n")).unwrap();
    fs::rename(path("000000010000000000000003"), path("000000020000000000000003")).unwrap();
    let local = save(data.path(), &new);
    for received in [None, Some(Lsn(3 * SEGMENT + PAGE))] {
        assert_eq!(local.end(end, received).unwrap(), end);
        assert_eq!(local.damage(diverged, received).unwrap(), None);
    }
}

#[test]
fn the_copies_of_the_page_at_a_fork_are_no_damage() {
    let (data, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    while wal.record(64, 0) % PAGE < 3_000 {}
    let (fork, page) = (Lsn(wal.end()), wal.0.clone());
    save(data.path(), &wal);
    fs::write(data.path().join("pg_wal/00000002.history"), format!("1\t{fork}\treason\n")).unwrap();
    wal.2 = 1;
    while wal.record(200, 0) < fork.0 + PAGE - 1_000 {}
    let end = Lsn(wal.end());
    wal.0.extend_from_slice(&page[(end.0 % PAGE) as usize..]);
    assert_eq!(save(data.path(), &wal).end(end, None).unwrap(), end);
}

#[test]
fn received_wal_that_ends_with_a_segment_switch_counts_after_a_fork() {
    let (data, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    let fork = Lsn(wal.record(24, 0x40));
    save(data.path(), &wal);
    fs::write(data.path().join("pg_wal/00000002.history"), format!("1\t{fork}\treason\n")).unwrap();
    wal.2 = 1;
    let [replayed, _, received] =
        [(200, 0), (200, 0), (24, 0x40)].map(|(total, info)| Lsn(wal.record(total, info)));
    let local = save(data.path(), &wal);
    assert_eq!(local.received_end(replayed, received).unwrap(), received);
    assert_eq!(local.end(replayed, Some(received)).unwrap(), received);
}

#[test]
fn a_damaged_source_repairs_what_it_can_and_overwrites_no_intact_wal() {
    let (data, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    let [at, repaired, end] = [104, 70_000, 30_000].map(|total| Lsn(wal.record(total, 0)));
    let (mut own, mut source) = (wal.clone(), wal);
    own.0[1_000] = 0;
    source.0[75_000] = 0;
    let local = save(data.path(), &own);
    let mut import = WalImport::in_place(prove(&local, at.0, local.layout(), &source).unwrap(), end);
    assert!(!source.between(at.0, end.0).chunks(1_000).all(|part| import.append(part).unwrap()));
    assert_eq!((import.verified(), local.intact_until(at, end).unwrap()), (repaired, end));
}

#[test]
fn wal_that_is_not_replayed_yet_stays_while_there_is_room() {
    let (dir, mut wal) = (tempfile::tempdir().unwrap(), Wal::default());
    let mut files = started(dir.path());
    let end = wal.record(200_000, 0);
    files.append(&wal.0).unwrap();
    // A standby whose WAL ends with a segment compares its last records with that segment.
    for (needed, growth, first) in [(8, 0, 1), (8, 1, 2), (0, 9, 2), (8, 9, 3)] {
        let (needed, ends) = (Lsn(3 * SEGMENT + needed), Lsn(end + growth * SEGMENT));
        files.make_room(needed, Lsn(SEGMENT), ends, 4 * SEGMENT).unwrap();
        assert_eq!(files.bounds().0, Lsn(first * SEGMENT));
    }
}
