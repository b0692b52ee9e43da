//! Names and lists the files that are compared.
//!
//! These are not: the free space map, which is not logged; the main forks of unlogged and temporary relations, which a standby lacks;
//! and the visibility map, whose bits are cleared without a change of its LSN. `digests.rs` checks that map against the table instead.

use pgfo_system::os::if_there;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// `BLCKSZ` and `RELSEG_SIZE` of every packaged PostgreSQL build.
pub const PAGE_BYTES: u64 = 8192;
pub(crate) const SEGMENT_PAGES: u32 = 131_072;
pub(crate) type PageBytes = [u8; PAGE_BYTES as usize];

const DEFAULT_TABLESPACE: u32 = 1663;
const GLOBAL_TABLESPACE: u32 = 1664;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// A segment of `pg_xact`.
    CommitLog,
    /// `PG_VERSION`, without which PostgreSQL refuses connections to a database.
    Version,
    /// `pg_filenode.map`, which names the files of the most basic catalogs.
    Map,
    Main,
    Init,
}

/// A file by the numbers in its path, which are the same on all members. Files are compared in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FileId {
    pub(crate) tablespace: u32,
    /// 0 for a file that all databases share.
    pub(crate) database: u32,
    pub(crate) kind: Kind,
    pub(crate) filenode: u32,
    pub(crate) segment: u32,
}

/// Consecutive pages of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Extent {
    pub(crate) file: FileId,
    /// The number of the first page within the file.
    pub(crate) first: u32,
    pub(crate) pages: u32,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) file: FileId,
    pub(crate) pages: u32,
    /// When the file was last written, created or linked, in seconds since 1970. Backup tools restore only the modification time.
    pub(crate) changed_at: i64,
}

impl FileId {
    pub(crate) const fn is_relation(self) -> bool {
        matches!(self.kind, Kind::Main | Kind::Init)
    }

    /// Returns the number that PostgreSQL gives a page of this file.
    pub(crate) const fn block(self, page: u32) -> u32 {
        if self.is_relation() { self.segment.wrapping_mul(SEGMENT_PAGES).wrapping_add(page) } else { page }
    }

    fn parse((tablespace, database): (u32, u32), name: &str) -> Option<Self> {
        let file = |kind, filenode, segment| Some(Self { tablespace, database, kind, filenode, segment });
        match name {
            _ if tablespace == 0 => file(Kind::CommitLog, 0, u32::from_str_radix(name, 16).ok()?),
            "PG_VERSION" => file(Kind::Version, 0, 0),
            "pg_filenode.map" => file(Kind::Map, 0, 0),
            _ => {
                let (fork, segment) = name.split_once('.').unwrap_or((name, "0"));
                let (filenode, kind) =
                    fork.strip_suffix("_init").map_or((fork, Kind::Main), |it| (it, Kind::Init));
                file(kind, filenode.parse().ok()?, segment.parse().ok()?)
            }
        }
    }

    fn name(self) -> String {
        let fork = match self.kind {
            Kind::CommitLog => return format!("{:04X}", self.segment),
            Kind::Version => return "PG_VERSION".to_owned(),
            Kind::Map => return "pg_filenode.map".to_owned(),
            Kind::Main => self.filenode.to_string(),
            Kind::Init => format!("{}_init", self.filenode),
        };
        if self.segment == 0 { fork } else { format!("{fork}.{}", self.segment) }
    }
}

impl Extent {
    pub(crate) const fn end(self) -> u32 {
        self.first.saturating_add(self.pages)
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        self.file == other.file && self.first < other.end() && other.first < self.end()
    }

    /// Returns the extents that consist of these pages, which are in ascending order.
    pub(crate) fn covering(pages: impl IntoIterator<Item = (FileId, u32)>) -> Vec<Self> {
        let mut extents: Vec<Self> = Vec::new();
        for (file, page) in pages {
            match extents.last_mut() {
                Some(last) if (last.file, last.end()) == (file, page) => last.pages += 1,
                _ => extents.push(Self { file, first: page, pages: 1 }),
            }
        }
        extents
    }

    /// Removes a limited number of pages from the front of a queue, and returns them.
    pub(crate) fn take(queue: &mut VecDeque<Self>, mut pages_max: u32, extents_max: usize) -> Vec<Self> {
        let mut taken = Vec::new();
        while pages_max > 0
            && taken.len() < extents_max
            && let Some(next) = queue.pop_front()
        {
            let pages = next.pages.min(pages_max);
            if pages < next.pages {
                queue.push_front(Self { first: next.first + pages, pages: next.pages - pages, ..next });
            }
            taken.push(Self { pages, ..next });
            pages_max -= pages;
        }
        taken
    }

    pub(crate) fn each_page(&self) -> impl Iterator<Item = (FileId, u32)> {
        (self.first..self.end()).map(|page| (self.file, page))
    }
}

/// A data directory with its tablespaces. All calls block.
#[derive(Clone, Debug)]
pub(crate) struct DataFiles {
    pub(crate) root: PathBuf,
    /// The directory of this major version in each tablespace, such as `PG_17_202406281`.
    pub(crate) version_directory: String,
}

impl DataFiles {
    /// Returns the path of a file within the data directory.
    pub(crate) fn relative_path(&self, file: FileId) -> PathBuf {
        self.directory((file.tablespace, file.database)).join(file.name())
    }

    pub(crate) fn path(&self, file: FileId) -> PathBuf {
        self.root.join(self.relative_path(file))
    }

    pub(crate) fn visibility_map(&self, table: FileId) -> PathBuf {
        self.path(table).with_file_name(format!("{}_vm", table.filenode))
    }

    /// Passes the files from `from` on to `visit` in ascending order, for as long as it returns true.
    pub(crate) fn list(&self, from: Option<FileId>, mut visit: impl FnMut(Listed) -> bool) -> io::Result<()> {
        let first = from.map_or((0, 0), |file| (file.tablespace, file.database));
        for directory in self.directories()?.range(first..) {
            let path = self.root.join(self.directory(*directory));
            let parse = |name: &str| FileId::parse(*directory, name).filter(|file| file.name() == name);
            let files = entries(&path, parse)?;
            let is_unlogged = |file: &FileId| {
                file.kind == Kind::Main && files.contains(&FileId { kind: Kind::Init, segment: 0, ..*file })
            };
            for &file in files.iter().filter(|file| Some(**file) >= from && !is_unlogged(file)) {
                let Some(found) = if_there(fs::metadata(path.join(file.name())))? else { continue };
                let pages = (found.len() / PAGE_BYTES).min(SEGMENT_PAGES.into()) as u32;
                if !visit(Listed { file, pages, changed_at: found.ctime() }) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns the tablespace and the database of each directory.
    fn directories(&self) -> io::Result<BTreeSet<(u32, u32)>> {
        let numbers = |path: &Path| entries(&self.root.join(path), |name| name.parse::<u32>().ok());
        let mut directories = BTreeSet::from([(0, 0), (GLOBAL_TABLESPACE, 0)]);
        for tablespace in numbers("pg_tblspc".as_ref())?.into_iter().chain([DEFAULT_TABLESPACE]) {
            let databases = numbers(&self.directory((tablespace, 0)).with_file_name("."))?;
            directories.extend(databases.into_iter().map(|database| (tablespace, database)));
        }
        Ok(directories)
    }

    fn directory(&self, (tablespace, database): (u32, u32)) -> PathBuf {
        match tablespace {
            0 => "pg_xact".into(),
            GLOBAL_TABLESPACE => "global".into(),
            DEFAULT_TABLESPACE => format!("base/{database}").into(),
            _ => format!("pg_tblspc/{tablespace}/{}/{database}", self.version_directory).into(),
        }
    }
}

/// Returns the entries whose names can be parsed. A directory that does not exist has none.
fn entries<T: Ord>(directory: &Path, parse: impl Fn(&str) -> Option<T>) -> io::Result<BTreeSet<T>> {
    let listing = match fs::read_dir(directory) {
        Err(why) if why.kind() == io::ErrorKind::NotADirectory => None,
        listing => if_there(listing)?,
    };
    let parsed = |entry: io::Result<fs::DirEntry>| {
        entry.map(|it| it.file_name().to_str().and_then(&parse)).transpose()
    };
    listing.into_iter().flatten().filter_map(parsed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replicated_files_are_listed_and_a_listing_can_be_continued() {
        let dir = tempfile::tempdir().unwrap();
        let compared = [
            "pg_xact/00A0",
            "base/5/PG_VERSION",
            "base/5/pg_filenode.map",
            "base/5/900",
            "base/5/900.2",
            "base/5/1000",
            "base/5/77_init",
            "global/1262",
            "pg_tblspc/20000/PG_17_1/5/800",
        ];
        let others = "base/5/77 base/5/77.1 base/5/900_vm base/5/900_fsm base/5/t3_901 base/5/900.bak base/5/0900 base/5/pg_internal.init \
            base/6 base/pgsql_tmp/1 global/pg_control pg_tblspc/20000/PG_16_1/5/801 pg_tblspc/20000/lost+found/1";
        for name in compared.into_iter().chain(others.split(' ')) {
            fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
            fs::write(dir.path().join(name), "").unwrap();
        }
        let files = DataFiles { root: dir.path().into(), version_directory: "PG_17_1".into() };
        let next = |after| {
            let mut next = None;
            files
                .list(after, |listed| Some(listed.file) == after || next.replace(listed.file).is_some())
                .unwrap();
            next
        };
        let listed = std::iter::successors(next(None), |file| next(Some(*file)));
        assert_eq!(
            listed.map(|file| files.relative_path(file)).collect::<Vec<_>>(),
            compared.map(PathBuf::from)
        );
    }
}
