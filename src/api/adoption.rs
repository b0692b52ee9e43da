//! The response to `pgfo adopt`.

use super::call::{Access, Call};
use serde::{Deserialize, Serialize};

/// The consequences of an adoption, as the daemon reports them beforehand.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    pub system_identifier: Option<String>,
    /// The end of the member's WAL.
    pub lsn: Option<String>,
    /// The commit time of the last transaction that the member replayed.
    pub last_commit: Option<String>,
    /// How much WAL the member is known to lack. The primary may have written more since the last contact.
    pub missing_bytes: Option<u64>,
    /// The members that leave the cluster.
    pub removed: Vec<String>,
    /// The members that must rejoin.
    pub outdated: Vec<String>,
    /// Whether the adoption overrides quorum commit, and may therefore lose acknowledged commits.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_lose_commits: bool,
    /// The consequences, as text for the operator.
    pub warnings: Vec<String>,
}

/// The answer to an adoption request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Answer {
    /// The member that is to become the primary.
    #[serde(default)]
    pub asked: String,
    /// Whether that member is already the primary.
    pub primary: bool,
    /// Its term, if it is the primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// `None` while the member's position is unknown, and for a forced adoption that is already in progress.
    pub plan: Option<Plan>,
    /// The term to which the plan of a dry run refers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub given_in: Option<u64>,
}

/// Asks a member whether an election can prove that it has every acknowledged commit (Q3). A refusal gives the reason against.
#[derive(Debug, Serialize, Deserialize)]
pub struct CheckLossless {}

impl Call for CheckLossless {
    const NAME: &'static str = "check-lossless";
    const ACCESS: Access = Access::Open;
    type Reply = ();
}

/// Asks for the members of some locations that could become the primary, the best one first.
#[derive(Debug, Serialize, Deserialize)]
pub struct RankSuccessors {
    pub purpose: Succession,
    pub locations: Vec<String>,
    /// The standbys to which the WAL archive has delivered a file.
    pub archive_readers: Vec<String>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Succession {
    Swap,
    Takeover,
    Abandonment,
}

impl Call for RankSuccessors {
    const NAME: &'static str = "rank-successors";
    const ACCESS: Access = Access::Open;
    type Reply = Vec<String>;
}

/// Asks a standby which copies of further WAL it could use before a promotion (E20).
#[derive(Debug, Serialize, Deserialize)]
pub struct SurveyWal {}

impl Call for SurveyWal {
    const NAME: &'static str = "survey-wal";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Survey;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Survey {
    /// One sentence for each source that has more WAL, or could not be asked.
    pub lines: Vec<String>,
    /// Whether the WAL archive has delivered a file to this standby.
    pub reads_archive: bool,
    /// Whether the standby would archive its new timeline.
    pub writes_archive: bool,
}

/// The codes of the refusals that clear without intervention.
pub const TRANSIENT: [&str; 3] = ["postgres-unknown", "too-early", "postgres-not-ready"];
