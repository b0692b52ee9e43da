//! Runs real shell commands against an archive in a directory.

use super::*;
use pgfo_events::SystemId;

const SIZE: u64 = 1 << 20;
const SYSTEM: u64 = 7;
/// Timeline 3 was skipped.
const HISTORY: &str = "1\t0/500100\tno reason\n\n2\t0/700100\tno reason\n";
const SEGMENTS: [&str; 3] =
    ["000000010000000000000004", "000000020000000000000005", "000000020000000000000006"];

/// Returns a segment with one record of 1,000 bytes and a segment switch.
fn segment(name: &str, system_id: u64) -> Vec<u8> {
    let start = segment_start(name, SIZE).unwrap().0;
    let record = |info: u8, previous: u64, data: &[u8]| {
        let length = u32::try_from(24 + data.len()).unwrap().to_le_bytes();
        let header = [&length[..], &[0; 4], &previous.to_le_bytes(), &[info, 0, 0, 0]].concat();
        let checksum = crc32c::crc32c_append(crc32c::crc32c(data), &header);
        [&header, &checksum.to_le_bytes()[..], data].concat()
    };
    let timeline = u64::from(timeline_of_file(name).unwrap().0);
    let header = [0x0002_D110 | timeline << 32, start, 0, system_id, SIZE | 8192 << 32].map(u64::to_le_bytes);
    let mut bytes = [header.concat(), record(0x20, 0, &[1; 976]), record(0x40, start + 40, &[])].concat();
    bytes.resize(SIZE as usize, 0);
    bytes
}

/// Returns a primary on timeline 4. The commands find the archive in the directory `archive`.
fn primary(dir: &Path, archive_command: &str, restore_command: &str) -> Archive {
    for part in ["pg_wal/archive_status", "archive"] {
        fs::create_dir_all(dir.join(part)).unwrap();
    }
    for name in SEGMENTS {
        fs::write(dir.join("pg_wal").join(name), segment(name, SYSTEM)).unwrap();
    }
    fs::write(dir.join("pg_wal/00000004.history"), HISTORY).unwrap();
    let (archive_command, restore_command) = (archive_command.to_owned(), restore_command.to_owned());
    Archive {
        data_dir: dir.into(),
        archive_command,
        restore_command,
        system_id: SystemId(SYSTEM),
        timeline: Timeline(4),
    }
}

fn gap_of(names: &[&str]) -> ArchiveGap {
    ArchiveGap { missing: names.iter().map(|name| (*name).to_owned()).collect(), ..ArchiveGap::default() }
}

#[test]
fn a_gap_has_the_history_files_after_the_last_archived_segment() {
    let dir = tempfile::tempdir().unwrap();
    primary(dir.path(), "", "");
    let missing = |archived_before: u64| {
        let mut gap =
            ArchiveGap { archived_before: Some(Lsn(archived_before * SIZE)), ..ArchiveGap::default() };
        gap.open(dir.path(), Timeline(4), SIZE);
        gap.missing
    };
    assert_eq!(missing(5), ["00000002.history", SEGMENTS[1], SEGMENTS[2], "00000003.history"]);
    assert_eq!(missing(7), ["00000003.history"]);
}

#[test]
fn the_wal_before_a_backup_may_have_expired() {
    let mut gap = ArchiveGap { verified_before: Some(Lsn(SIZE)), ..ArchiveGap::default() };
    gap.skip_before_backup("", SIZE);
    assert_eq!(gap.verified_before, Some(Lsn(SIZE)));
    gap.skip_before_backup("000000020000000000000006", SIZE);
    assert_eq!((gap.verified_before, gap.archived_before), (Some(Lsn(6 * SIZE)), None));
}

#[tokio::test]
async fn an_incomplete_file_is_reported_and_replaced_only_after_the_operator_has_removed_it() {
    let (name, whole) = (SEGMENTS[0], segment(SEGMENTS[0], SYSTEM));
    let padded = |length: usize| [&whole[..length], &vec![0; whole.len() - length]].concat();
    let cases = [
        (name, whole[..8192].to_vec()),
        (name, padded(0)),
        (name, padded(500)),
        (name, padded(1040)),
        (name, segment(name, SYSTEM + 1)),
        (name, segment(SEGMENTS[1], SYSTEM)),
        ("00000004.history", HISTORY[..30].into()),
    ];
    for restore in ["", "cp archive/%f %p"] {
        for (name, bytes) in &cases {
            let dir = tempfile::tempdir().unwrap();
            let archive = primary(dir.path(), &format!("cp %p {}/archive/%f", dir.path().display()), restore);
            let (file, mut gap) = (dir.path().join("archive").join(name), gap_of(&[name]));
            fs::write(&file, bytes).unwrap();
            gap.fill(&archive).await;
            assert!(
                gap.failure.as_ref().is_some_and(|why| why.contains("is damaged in the archive")),
                "{gap:?}"
            );
            let is_own = bytes.len() < whole.len();
            assert_eq!(gap.failure.as_ref().unwrap().contains("move it out"), is_own, "{gap:?}");
            assert!(fs::read(&file).unwrap() == *bytes);
            fs::remove_file(&file).unwrap();
            gap.fill(&archive).await;
            assert_eq!((gap.missing.len(), gap.failure), (0, None));
            assert!(fs::read(&file).unwrap() == fs::read(dir.path().join("pg_wal").join(name)).unwrap());
        }
    }
}

#[tokio::test]
async fn neither_an_empty_file_nor_a_partial_segment_nor_a_damaged_copy_fills_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let archive = primary(dir.path(), "test -e archive/%f || cp %p archive/%f", "cp archive/%f %p");
    let write = |name: String, bytes: &[u8]| fs::write(dir.path().join(name), bytes).unwrap();
    write(format!("archive/{}", SEGMENTS[0]), b"");
    write(format!("archive/{}.partial", SEGMENTS[1]), &segment(SEGMENTS[1], SYSTEM));
    write(format!("pg_wal/{}", SEGMENTS[1]), &vec![0; SIZE as usize]);
    let mut gap = gap_of(&SEGMENTS);
    gap.fill(&archive).await;
    assert_eq!(gap.missing, SEGMENTS[..2]);
    assert!(gap.failure.unwrap().contains("cannot be restored"));
    assert!(!dir.path().join("archive").join(SEGMENTS[1]).exists());
}

#[tokio::test]
async fn every_timeline_number_needs_a_history_file_until_that_is_dismissed() {
    let dir = tempfile::tempdir().unwrap();
    let archive = primary(dir.path(), "test ! -e archive/%f && cp %p archive/%f", "cp archive/%f %p");
    let mut gap = ArchiveGap::default();
    let mut verify = async |is_dismissed: bool| {
        gap.audit(&archive, Vec::new(), 0).await.unwrap();
        gap.fill(&archive).await;
        if is_dismissed { gap.dismiss() } else { gap.missing.clone() }
    };
    // Only the file of an ancestor can be derived from the newest one.
    assert_eq!(verify(false).await, ["00000003.history"]);
    assert_eq!(
        fs::read_to_string(dir.path().join("archive/00000002.history")).unwrap(),
        "1\t0/500100\tno reason\n"
    );
    assert_eq!(verify(true).await, ["00000003.history"]);
    assert!(verify(false).await.is_empty());

    fs::write(dir.path().join("pg_wal/00000003.history"), "1\t0/400000\tanother server\n").unwrap();
    let mut gap = gap_of(&["00000003.history"]);
    gap.fill(&archive).await;
    assert!(gap.missing.is_empty() && dir.path().join("archive/00000003.history").exists());
}

#[tokio::test]
async fn a_refused_segment_counts_as_a_duplicate_only_on_the_timeline_of_an_accepted_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut gap = gap_of(&SEGMENTS);
    gap.fill(&primary(dir.path(), &format!("test %f = {}", SEGMENTS[2]), "")).await;
    assert_eq!(gap.missing, SEGMENTS[..1]);
    assert!(gap.failure.is_some());
}

#[tokio::test]
async fn the_older_history_files_are_read_in_turns() {
    let dir = tempfile::tempdir().unwrap();
    let archive = Archive { timeline: Timeline(100), ..primary(dir.path(), "", "echo %f >> read; false") };
    let (file, mut seen) = (dir.path().join("read"), std::collections::BTreeSet::new());
    for round in 0..3 {
        ArchiveGap::default().audit(&archive, Vec::new(), round).await.unwrap();
        let read = fs::read_to_string(&file).unwrap();
        fs::remove_file(&file).unwrap();
        assert!(read.lines().count() <= 64 && read.ends_with("00000064.history\n"), "{read}");
        seen.extend(read.lines().map(str::to_owned));
    }
    assert_eq!(seen.len(), 99);
}

#[tokio::test]
async fn each_archived_segment_is_read_back_once_across_timelines() {
    let dir = tempfile::tempdir().unwrap();
    let archive = primary(dir.path(), "cp %p archive/%f", "echo %f >> read; cp archive/%f %p");
    let [absent, damaged, intact] = SEGMENTS;
    fs::write(dir.path().join("pg_wal/00000002.history"), "1\t0/500100\tno reason\n").unwrap();
    fs::write(dir.path().join("archive").join(damaged), &segment(damaged, SYSTEM)[..8192]).unwrap();
    fs::write(dir.path().join("archive").join(intact), segment(intact, SYSTEM)).unwrap();
    let read = || fs::read_to_string(dir.path().join("read")).unwrap();
    let from_start = || ArchiveGap { verified_before: Some(Lsn(4 * SIZE)), ..ArchiveGap::default() };
    let mut gap = from_start();
    for until in [6, 7, 7] {
        gap.read_back(&archive, Lsn(until * SIZE), SIZE, false).await.unwrap();
    }
    assert_eq!(gap.missing, [absent, damaged]);
    assert!(read().lines().eq(SEGMENTS));
    gap.fill(&archive).await;
    assert_eq!(gap.missing, [damaged]);

    // A backlog is sampled up to its end, and `archive_cleanup_command` explains an absent segment.
    let (mut gap, before) = (from_start(), read().lines().count());
    gap.read_back(&archive, Lsn(132 * SIZE), SIZE, true).await.unwrap();
    assert_eq!(gap.missing, [damaged]);
    assert_eq!(read().lines().count() - before, ROUND_MAX);
    assert_eq!(read().lines().last(), Some("000000040000000000000083"));
}

#[tokio::test]
async fn an_attempt_does_not_undo_an_acknowledgement_that_it_overlaps() {
    let dir = tempfile::tempdir().unwrap();
    let archive = primary(dir.path(), "false", "");
    let mut attempted = gap_of(&SEGMENTS).save(dir.path()).unwrap();
    let mut acknowledged = attempted.clone();
    acknowledged.dismiss();
    let acknowledged = acknowledged.save(dir.path()).unwrap();
    attempted.fill(&archive).await;
    assert!(attempted.failure.is_some() && dir.path().join(COPIES).exists());
    assert_eq!(attempted.save(dir.path()).unwrap(), acknowledged);
    assert!(ArchiveGap::finding(dir.path()).is_none() && !dir.path().join(COPIES).exists());
}
