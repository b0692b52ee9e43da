//! Readiness checks that need the data directory.

use crate::processes::process::postmaster_pid;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::proc::is_mount_point;
use std::path::Path;

/// At most this many entries are counted.
const ENTRIES_MAX: usize = 100_000;

/// Returns the gap that a former primary has left in the WAL archive: the files that it completed but did not archive. As a
/// standby it will never archive them. Its successor received them by streaming, which does not archive them either.
pub fn unarchived(data_dir: &Path) -> Option<Finding> {
    let entries = std::fs::read_dir(data_dir.join("pg_wal/archive_status")).ok()?;
    let names = entries.take(ENTRIES_MAX).filter_map(|e| e.ok()?.file_name().into_string().ok());
    let mut ready: Vec<String> = names.filter_map(|n| segment(&n)).collect();
    ready.sort();
    let (first, last) = (ready.first()?, ready.last()?);
    let what = format!(
        "{} WAL files, {first} to {last}, had not been archived when this PostgreSQL instance stopped being the \
         primary: point-in-time recovery stops before them",
        ready.len()
    );
    let remedy = format!(
        "copy them from {} into the archive before they are recycled, or take a new base backup of the primary",
        data_dir.join("pg_wal").display()
    );
    // The new primary archives these files, and reports a fault if it cannot.
    Some(Finding::new(Check::ArchiveGap, what, remedy).hint_if(true))
}

/// Returns a finding if a tablespace has no directory of any PostgreSQL version, as when its disk is not mounted.
pub fn missing_tablespace(data_dir: &Path) -> Option<Finding> {
    let has_files = |link: &Path| match std::fs::read_dir(link) {
        Ok(entries) => entries.flatten().any(|it| it.file_name().to_string_lossy().starts_with("PG_")),
        Err(why) => why.kind() != std::io::ErrorKind::NotFound,
    };
    let links = std::fs::read_dir(data_dir.join("pg_tblspc")).ok()?.flatten().map(|it| it.path());
    let place = links.filter(|link| !has_files(link)).find_map(|link| link.read_link().ok())?;
    let what = format!("the files of the tablespace in {} are missing", place.display());
    Some(Finding::new(
        Check::DataUnwritable,
        what,
        "mount its file system, and restart PostgreSQL; a rebuild before that would write to the disk below the mount point; if it held only temporary files, create its subdirectory PG_* again",
    ))
}

/// Returns a finding if `postgresql.auto.conf` is a mount point, as single files in containers can be. ALTER SYSTEM then fails,
/// because PostgreSQL replaces the file with a new one, which a mount point does not allow.
pub fn fixed_settings(data_dir: &Path) -> Option<Finding> {
    let pid = postmaster_pid(data_dir).ok()??;
    let file = data_dir.canonicalize().ok()?.join("postgresql.auto.conf");
    is_mount_point(pid, &file).ok()?.then(|| {
        let what = format!(
            "{} is a mount point, so ALTER SYSTEM cannot replace it: this member can neither be promoted nor follow \
             a new primary",
            file.display()
        );
        let remedy = "mount the whole data directory, and put fixed settings into postgresql.conf";
        Finding::new(Check::AutoConfMounted, what, remedy)
    })
}

/// Returns the name of a WAL segment that is waiting to be archived, or `None` for a history file or a partial segment.
fn segment(name: &str) -> Option<String> {
    let name = name.strip_suffix(".ready")?;
    let is_segment = name.len() == 24 && name.bytes().all(|b| b.is_ascii_hexdigit());
    is_segment.then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tablespace_whose_disk_is_not_mounted_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let (links, place) = (dir.path().join("pg_tblspc"), dir.path().join("fast"));
        std::fs::create_dir(&links).unwrap();
        std::os::unix::fs::symlink(&place, links.join("16384")).unwrap();
        assert!(missing_tablespace(dir.path()).unwrap().what.contains("/fast "));
        std::fs::create_dir(&place).unwrap();
        assert!(missing_tablespace(dir.path()).is_some());
        std::fs::create_dir(place.join("PG_15_202209061")).unwrap();
        assert_eq!(missing_tablespace(dir.path()), None);
    }

    #[test]
    fn only_whole_files_that_wait_are_a_gap() {
        let dir = tempfile::tempdir().unwrap();
        let status = dir.path().join("pg_wal/archive_status");
        assert_eq!(unarchived(dir.path()), None, "an unreadable directory is not a finding");
        std::fs::create_dir_all(&status).unwrap();
        let file = |name: &str| std::fs::write(status.join(name), "").unwrap();
        file("000000010000000000000003.done");
        file("00000002.history.ready");
        file("000000010000000000000006.partial.ready");
        assert_eq!(unarchived(dir.path()), None);
        file("000000010000000000000005.ready");
        file("000000010000000000000004.ready");
        let found = unarchived(dir.path()).unwrap();
        assert!(found.what.starts_with("2 WAL files, 000000010000000000000004 to 000000010000000000000005,"));
        assert!(found.is_hint());
    }
}
