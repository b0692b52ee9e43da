//! A proven difference between two members. This type is stored and printed as JSON, so its keys must keep their meaning.

use crate::files::{Extent, Kind};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Further differences change nothing about the remedy.
pub const DIFFERENCES_MAX: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Problem {
    DatabaseMissing,
    FileMissing,
    /// The standby's file ends before these blocks.
    BlocksMissing,
    /// The primary's file ends before these blocks.
    BlocksExtra,
    Contents,
    Unreadable,
    InvalidHeader,
    Checksum,
    HintBit,
    VisibilityMap,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    pub standby: String,
    pub primary: String,
    /// The member whose copy is known to be the wrong one.
    pub wrong: Option<String>,
    pub problem: Problem,
    /// `None` for a file that all databases share.
    pub database: Option<String>,
    pub relation: Option<String>,
    /// The file's path within the data directory.
    pub path: String,
    pub first_block: u32,
    pub last_block: u32,
    /// The same place, for the next comparison.
    pub extent: Extent,
}

impl Difference {
    /// Returns whether `member` may have the wrong copy.
    pub fn may_be_fault_of(&self, member: &str) -> bool {
        self.wrong.as_deref().is_none_or(|wrong| wrong == member)
    }

    /// Takes in a difference that continues this one, or follows from it.
    fn absorbs(&mut self, next: &Self) -> bool {
        let (own, other) = (self.extent.file, next.extent.file);
        let is_absence =
            matches!(next.problem, Problem::FileMissing | Problem::BlocksMissing | Problem::BlocksExtra);
        match self.problem {
            Problem::DatabaseMissing => own.database == other.database && is_absence,
            Problem::FileMissing => {
                (own.database, own.filenode, own.kind) == (other.database, other.filenode, other.kind)
                    && is_absence
            }
            problem
                if (own, self.extent.end(), problem, &self.wrong)
                    == (other, next.extent.first, next.problem, &next.wrong) =>
            {
                self.extent.pages += next.extent.pages;
                self.last_block = next.last_block;
                true
            }
            _ => false,
        }
    }
}

/// Replaces the known differences in the extents that were `examined` with those that were `found` there. Returns whether
/// the limit has dropped one in which the standby may be wrong.
pub fn merge(known: &mut Vec<Difference>, examined: &[Extent], found: Vec<Difference>) -> bool {
    let replaced: Vec<Extent> = found.iter().map(|it| it.extent).chain(examined.iter().copied()).collect();
    let mut all = found;
    for earlier in known.drain(..) {
        let mut parts = vec![earlier.extent];
        for cut in replaced.iter().filter(|it| it.overlaps(&earlier.extent)) {
            let outside = |part: Extent| {
                let (end, first) = (part.end().min(cut.first), part.first.max(cut.end()));
                let before = Extent { pages: end.saturating_sub(part.first), ..part };
                [before, Extent { first, pages: part.end().saturating_sub(first), ..part }]
            };
            parts = parts.into_iter().flat_map(outside).filter(|part| part.pages > 0).collect();
        }
        all.extend(parts.into_iter().map(|extent| {
            let (first_block, last_block) =
                (extent.file.block(extent.first), extent.file.block(extent.end() - 1));
            Difference { first_block, last_block, extent, ..earlier.clone() }
        }));
    }
    all.sort_by_key(|it| it.extent);
    all.dedup_by(|next, before| before.absorbs(next));
    // A limit must not drop the evidence against the standby in favor of that against the primary.
    all.sort_by_key(|it| !it.may_be_fault_of(&it.standby));
    let has_dropped = all.get(DIFFERENCES_MAX).is_some_and(|it| it.may_be_fault_of(&it.standby));
    all.truncate(DIFFERENCES_MAX);
    *known = all;
    has_dropped
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { standby, primary, path, first_block, last_block, .. } = self;
        let wrong = self.wrong.as_ref().unwrap_or(standby);
        if let Some(database) = &self.database {
            write!(f, "database {database}, ")?;
        }
        if let Some(relation) = &self.relation {
            write!(f, "relation {relation}, ")?;
        }
        write!(f, "file {path}")?;
        match self.extent.file.kind {
            _ if matches!(self.problem, Problem::DatabaseMissing | Problem::FileMissing) => {}
            Kind::Version | Kind::Map => {}
            _ if first_block == last_block => write!(f, ", block {first_block}")?,
            _ => write!(f, ", blocks {first_block} to {last_block}")?,
        }
        match self.problem {
            Problem::DatabaseMissing => write!(f, ": the database is missing on {wrong}"),
            Problem::FileMissing => write!(f, ": the file is missing on {wrong}"),
            Problem::BlocksMissing => write!(f, ": missing on {standby}"),
            Problem::BlocksExtra => write!(f, ": missing on {primary}"),
            Problem::Contents => write!(f, ": the contents differ between {standby} and {primary}"),
            Problem::Unreadable => write!(f, ": {wrong} cannot read the file"),
            Problem::InvalidHeader => write!(f, ": the page header is invalid on {wrong}"),
            Problem::Checksum => write!(f, ": the checksum fails on {wrong}"),
            Problem::HintBit => write!(f, ": a hint bit contradicts the commit log on {wrong}"),
            Problem::VisibilityMap => write!(f, ": the visibility map contradicts the page on {wrong}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::FileId;

    fn extent(first: u32, pages: u32) -> Extent {
        Extent {
            file: FileId { tablespace: 1663, database: 5, kind: Kind::Main, filenode: 9, segment: 1 },
            first,
            pages,
        }
    }

    fn at(first: u32) -> Difference {
        let block = extent(first, 1).file.block(first);
        Difference {
            standby: "b".into(),
            primary: "a".into(),
            wrong: None,
            problem: Problem::Contents,
            database: Some("shop".into()),
            relation: Some("public.t".into()),
            path: "base/5/9.1".into(),
            first_block: block,
            last_block: block,
            extent: extent(first, 1),
        }
    }

    #[test]
    fn neighbors_are_joined_and_only_what_was_examined_is_forgotten() {
        let mut known = Vec::new();
        merge(&mut known, &[extent(0, 4)], vec![at(2), at(3)]);
        merge(&mut known, &[extent(4, 4)], vec![at(4), at(5)]);
        let text = "database shop, relation public.t, file base/5/9.1, blocks 131074 to 131077: the contents differ between b and a";
        assert_eq!(known.iter().map(ToString::to_string).collect::<Vec<_>>(), [text]);
        merge(&mut known, &[extent(3, 2)], Vec::new());
        assert_eq!(known, [at(2), at(5)]);
        assert!(!merge(&mut known, &[], (4..202).map(|page| at(2 * page)).collect()));
        assert!(merge(&mut known, &[], vec![at(0)]));
    }
}
