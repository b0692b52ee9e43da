//! The comparison of a standby's data with the primary's: its calls, and what the status shows of it.

use super::call::{Access, Call};
use super::plans::time;
use super::words::words;
use pgfo_verify::{Difference, Encoded, Extent, Origin};
use serde::{Deserialize, Serialize};

/// Asks a member about its files. The reply has names, lengths and digests, but no contents.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadDigests(pub Encoded);

impl Call for ReadDigests {
    const NAME: &'static str = "read-digests-1";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Encoded;
}

/// Has a standby compare all of its data now. The caller repeats the call for progress, and the comparison ends when it stops doing so.
#[derive(Debug, Serialize, Deserialize)]
pub struct Verify {
    pub id: u64,
    /// The limit on the bytes per second.
    pub rate_max: Option<u64>,
}

impl Call for Verify {
    const NAME: &'static str = "verify";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Verification;
}

words! {
    /// How a comparison has ended.
    Outcome {
        Equal = "equal",
        Differs = "differs",
        Unknown = "unknown",
    }
}

/// The progress or the result of `pgfo verify` for one standby.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verification {
    pub member: String,
    /// `None` until the comparison has ended.
    pub result: Option<Outcome>,
    /// Why the comparison ended before it had covered everything.
    pub incomplete_because: Option<String>,
    pub compared_bytes: u64,
    pub total_bytes: u64,
    /// The pages that were left out because the WAL since the last checkpoint changes them.
    pub changing_pages: u64,
    pub differences: Vec<Difference>,
    /// Where the data of the standby and of the primary came from, if they differ.
    pub origins: Vec<MemberOrigin>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberOrigin {
    pub member: String,
    pub origin: Option<Origin>,
}

/// What a data member says about the comparison of its data. The times are seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataReport {
    /// When the last complete comparison ended.
    pub compared_at: Option<i64>,
    /// The progress of the current comparison.
    pub percent: Option<u8>,
    /// Why the comparison cannot run.
    pub unknown_because: Option<String>,
    /// The first differences.
    pub differences: Vec<Difference>,
    /// The places of the other members' differences that this member has found equal to the primary of this term.
    pub cleared: Option<(u64, Vec<Extent>)>,
}

impl std::fmt::Display for MemberOrigin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.origin {
            Some(Origin { is_rewind: true, at }) => write!(f, "{} was rewound at {}", self.member, time(at)),
            Some(Origin { at, .. }) => {
                write!(f, "{} started from a base backup at {}", self.member, time(at))
            }
            None => write!(f, "{} shows no sign of a rewind or a base backup", self.member),
        }
    }
}

impl DataReport {
    /// Describes the state for the status.
    pub fn summary(&self) -> String {
        let last = self.compared_at.map_or_else(|| "never".to_owned(), |at| format!("at {}", time(at)));
        match (&self.unknown_because, self.percent) {
            (Some(why), _) => format!("{last} (now unknown: {why})"),
            (None, Some(percent)) => format!("{last} (the next comparison is at {percent}%)"),
            (None, None) => last,
        }
    }
}

/// Returns what to do about the differences of `standby`.
pub fn remedy(standby: &str, differences: &[Difference]) -> String {
    let other =
        differences.first().map_or("", |it| if it.standby == standby { &it.primary } else { &it.standby });
    let is_proven = |member: &&str| differences.iter().any(|it| it.wrong.as_deref() == Some(member));
    let damaged: Vec<&str> = [standby, other].into_iter().filter(is_proven).collect();
    let mount = match differences.iter().any(|it| it.path.starts_with("pg_tblspc/")) {
        true => "first check that the file systems of the tablespaces are mounted; ",
        false => "",
    };
    let remedy = match (&damaged[..], differences.iter().all(|it| it.wrong.is_some())) {
        ([], _) => "either copy may be the wrong one: find out which, as the runbook describes, before you rebuild that member".to_owned(),
        ([member], false) => format!(
            "{member} is damaged, and probably has the wrong copy in the other places too: confirm that, as the runbook describes, \
             before you rebuild it"
        ),
        ([member], true) if *member == standby => format!("run `pgfo rejoin {standby} --rebuild`, which keeps the old data"),
        ([_], true) => format!("run `pgfo switchover --to {standby}`; then run `pgfo rejoin {other} --rebuild`"),
        _ => "both members are damaged: save the rows of each, as the runbook describes, before you rebuild one".to_owned(),
    };
    format!("{mount}{remedy}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebuild_is_advised_only_if_every_difference_proves_the_same_member_wrong() {
        let advice = |wrong: &[Option<&str>]| {
            let file = serde_json::json!({ "tablespace": 1663, "database": 5, "kind": "main", "filenode": 9, "segment": 0 });
            let difference = |wrong| {
                serde_json::from_value(serde_json::json!({
                    "standby": "b", "primary": "a", "wrong": wrong, "problem": "checksum", "path": "base/5/9", "first_block": 0,
                    "last_block": 0, "extent": { "file": file, "first": 0, "pages": 1 },
                }))
            };
            remedy("b", &wrong.iter().map(difference).collect::<Result<Vec<_>, _>>().unwrap())
        };
        assert!(advice(&[Some("b"), Some("b")]).starts_with("run `pgfo rejoin b --rebuild`"));
        assert!(advice(&[Some("a")]).starts_with("run `pgfo switchover --to b`"));
        assert!(advice(&[None]).starts_with("either copy"));
        assert!(advice(&[None, Some("a")]).starts_with("a is damaged"));
        assert!(advice(&[Some("b"), None, Some("a")]).starts_with("both members"));
    }
}
