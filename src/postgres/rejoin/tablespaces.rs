//! U8: protects the other files in the directories of the tablespaces from `pg_rewind`, which makes each directory equal to its source's.

use pgfo_system::limited;
use pgfo_system::os::{entries, if_there};
use std::collections::HashSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Returns an entry of a tablespace's directory that belongs neither to this instance nor to the version that it has replaced.
pub(crate) fn foreign_entry(data_dir: &Path, replaced_major: Option<u32>) -> io::Result<Option<PathBuf>> {
    let own: Vec<String> =
        [own_prefix(data_dir)?].into_iter().chain(replaced_major.map(|it| format!("PG_{it}_"))).collect();
    for tablespace in entries(&data_dir.join("pg_tblspc"))?.iter().filter(|it| it.is_dir()) {
        for entry in entries(&tablespace.canonicalize()?)? {
            let name = entry.file_name().unwrap_or_default().to_string_lossy();
            let is_empty = || fs::read_dir(&entry).is_ok_and(|mut it| it.next().is_none());
            if name != "lost+found" && !own.iter().any(|prefix| name.starts_with(prefix)) && !is_empty() {
                return Ok(Some(entry));
            }
        }
    }
    Ok(None)
}

/// Returns the OID of each tablespace, with the directory that contains its databases.
pub(super) fn database_parents(data_dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    const DEFAULT_TABLESPACE_OID: &str = "1663";
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut parents = vec![(DEFAULT_TABLESPACE_OID.to_owned(), data_dir.join("base"))];
    for tablespace in entries(&data_dir.join("pg_tblspc"))?.iter().filter(|it| it.is_dir()) {
        let prefix = own_prefix(data_dir)?;
        let own = entries(tablespace)?.into_iter().filter(|version| name(version).starts_with(&prefix));
        parents.extend(own.map(|version| (name(tablespace), version)));
    }
    Ok(parents)
}

fn own_prefix(data_dir: &Path) -> io::Result<String> {
    Ok(format!("PG_{}_", limited::read_to_string(data_dir.join("PG_VERSION"))?.trim()))
}

/// Removes the names that other versions' directories in the tablespaces have for the files of this instance. Each file keeps its
/// current name, so no data is deleted.
///
/// After `pg_upgrade --link`, a tablespace has each table under a second name. `pg_rewind` does not take that name for a table, and
/// overwrites the file in place with the source's version of it, which may be outdated.
pub fn remove_old_links(data_dir: &Path) -> io::Result<()> {
    let own_prefix = own_prefix(data_dir)?;
    for tablespace in entries(&data_dir.join("pg_tblspc"))?.iter().filter(|it| it.is_dir()) {
        let (mut own, mut others) = (Vec::new(), Vec::new());
        for version in entries(tablespace)? {
            let name = version.file_name().unwrap_or_default().to_string_lossy();
            if name.starts_with("PG_") {
                list_linked(&version, if name.starts_with(&own_prefix) { &mut own } else { &mut others })?;
            }
        }
        let own: HashSet<Inode> = own.into_iter().map(|(inode, _)| inode).collect();
        others
            .iter()
            .filter(|(inode, _)| own.contains(inode))
            .try_for_each(|(_, file)| fs::remove_file(file))?;
    }
    Ok(())
}

/// The numbers of a file's device and inode.
type Inode = (u64, u64);

/// Lists the files below `path` that have several names. It follows no symbolic link.
fn list_linked(path: &Path, found: &mut Vec<(Inode, PathBuf)>) -> io::Result<()> {
    let Some(meta) = if_there(path.symlink_metadata())? else { return Ok(()) };
    if meta.is_dir() {
        return entries(path)?.iter().try_for_each(|entry| list_linked(entry, found));
    }
    found.extend((meta.nlink() > 1).then(|| ((meta.dev(), meta.ino()), path.to_owned())));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_another_instance_or_of_the_operator_are_foreign() {
        let outer = tempfile::tempdir().unwrap();
        let [data, space] = ["data", "space"].map(|name| outer.path().canonicalize().unwrap().join(name));
        for directory in
            ["data/pg_tblspc", "space/PG_18_1/5", "space/PG_15_1/5", "space/lost+found/1", "space/empty"]
        {
            fs::create_dir_all(outer.path().join(directory)).unwrap();
        }
        fs::write(data.join("PG_VERSION"), "18\n").unwrap();
        std::os::unix::fs::symlink(&space, data.join("pg_tblspc/16384")).unwrap();
        assert_eq!(foreign_entry(&data, None).unwrap(), Some(space.join("PG_15_1")));
        assert_eq!(foreign_entry(&data, Some(15)).unwrap(), None);
        fs::write(space.join("my.dump"), "rows").unwrap();
        assert_eq!(foreign_entry(&data, Some(15)).unwrap(), Some(space.join("my.dump")));
    }

    #[test]
    fn only_a_second_name_of_a_current_file_is_removed() {
        let data = tempfile::tempdir().unwrap();
        let [old, new] = ["PG_15_1", "PG_18_2"].map(|it| data.path().join("pg_tblspc/9").join(it).join("5"));
        fs::create_dir_all(&old).and_then(|()| fs::create_dir_all(&new)).unwrap();
        fs::write(data.path().join("PG_VERSION"), "18\n").unwrap();
        ["1", "2", "3"].iter().for_each(|name| fs::write(old.join(name), name).unwrap());
        fs::hard_link(old.join("1"), new.join("7")).unwrap();
        fs::hard_link(old.join("2"), data.path().join("snapshot")).unwrap();
        remove_old_links(data.path()).unwrap();
        assert_eq!(["1", "2", "3"].map(|name| old.join(name).exists()), [false, true, true]);
        assert_eq!(fs::read_to_string(new.join("7")).unwrap(), "1");
    }
}
