//! The new addresses that this member uses before the member list has them. Members that have all moved need each other to change
//! that list. A move changes no vote, and a member still proves its identity at its new address.

use super::near_log::{read_near_log, store_near_log};
use pgfo_events::ListedMember;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "moves.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Move {
    /// The move applies only while the member list has this address.
    from: String,
    address: String,
    conninfo: Option<String>,
}

/// The moves, by the names of their members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moves(BTreeMap<String, Move>);

impl Moves {
    pub(super) const NONE: Self = Self(BTreeMap::new());

    /// Reads the moves of the member whose event log is in this directory.
    pub fn read(directory: &Path) -> io::Result<Self> {
        read_near_log(directory, FILE).map(Option::unwrap_or_default).map_err(|why| {
            let file = format!("{}.{FILE}", directory.display());
            io::Error::new(why.kind(), format!("could not read {file}: {why}; delete it if it is damaged"))
        })
    }

    /// Stores the moves and returns their path. Without moves, the file is removed.
    pub fn store(&self, directory: &Path) -> io::Result<Option<PathBuf>> {
        store_near_log(directory, FILE, Some(self).filter(|it| !it.0.is_empty()))
    }

    /// Replaces the move of a member that is listed at `from`.
    pub fn insert(&mut self, from: &str, to: ListedMember) {
        self.0.insert(to.name, Move { from: from.to_owned(), address: to.address, conninfo: to.conninfo });
    }

    fn of(&self, listed: &ListedMember) -> Option<&Move> {
        self.0
            .get(&listed.name)
            .filter(|it| it.from == listed.address && it.from != it.address && !listed.removed)
    }

    /// Returns the moves that still apply to these members. The others must not apply again if a member moves back.
    #[must_use]
    pub fn pending(&self, members: &[ListedMember]) -> Self {
        Self(members.iter().filter_map(|it| Some((it.name.clone(), self.of(it)?.clone()))).collect())
    }

    /// Returns the members at their new addresses.
    pub fn applied(&self, members: &[ListedMember]) -> Vec<ListedMember> {
        let moved = |listed: &ListedMember| match self.of(listed).cloned() {
            Some(Move { address, conninfo, .. }) => ListedMember { address, conninfo, ..listed.clone() },
            None => listed.clone(),
        };
        members.iter().map(moved).collect()
    }

    /// Returns the command that records the moves in the member list, if there are any.
    pub fn command(&self) -> Option<String> {
        let words: Vec<_> = self.0.iter().map(|(name, it)| format!("{name}={}", it.address)).collect();
        (!words.is_empty()).then(|| format!("pgfo member move {}", words.join(" ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_move_ends_when_the_list_has_another_address() {
        let stored = r#"{"a": {"from": "old:1", "address": "new:1", "conninfo": "host=new"}}"#;
        let moves: Moves = serde_json::from_str(stored).unwrap();
        let at = |address| [crate::Config::example(address, "b:1", "").this_member().listed()];
        let moved = &moves.applied(&at("old:1"))[0];
        assert_eq!((moved.address.as_str(), moved.conninfo.as_deref()), ("new:1", Some("host=new")));
        assert_eq!(moves.pending(&at("old:1")), moves);
        for address in ["new:1", "third:1"] {
            assert_eq!(moves.applied(&at(address)), at(address));
            assert_eq!(moves.pending(&at(address)), Moves::NONE);
        }
    }
}
