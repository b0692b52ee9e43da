//! The incident history that the daemon returns to monitors. It rests on this member's event log alone, so only the member that
//! was elected knows the duration of every phase.

use super::call::{Access, Call};
use pgfo_log::analysis::incidents::{Incident, Page};
use pgfo_log::detection::Outcome;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The recent incidents, and the totals of all that the daemon knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IncidentHistory {
    /// The newest incident comes first.
    pub recent: Vec<IncidentSummary>,
    pub totals: IncidentTotals,
    /// Why the history may be incomplete.
    pub problem: Option<String>,
}

/// Sums over the incident files and the incidents since. No value decreases while the daemon runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IncidentTotals {
    pub failovers: u64,
    pub switchovers: u64,
    /// How often the primary lost its lease and was elected again.
    pub reelections: u64,
    /// The time that the failovers spent in each phase, by [`PhaseSummary::name`].
    pub phases: BTreeMap<String, PhaseTotal>,
    pub lost_transactions: u64,
}

/// The time that all failovers spent in one phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PhaseTotal {
    /// The number of failovers that had this phase.
    pub count: u64,
    pub took_ns: u64,
}

/// How an incident ended. The values are those in the names of the incident files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum IncidentOutcome {
    Failover,
    Switchover,
    Reelected,
    /// No member was elected, and no member reports the primary as down any more.
    Refused,
    /// No member was elected, and the primary is still reported as down.
    #[default]
    #[serde(other)]
    Unresolved,
}

/// One incident.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IncidentSummary {
    /// The position among the incidents that this member keeps, from 1.
    pub number: u64,
    pub outcome: IncidentOutcome,
    /// The first sign of failure, in RFC 3339 and UTC.
    pub began: String,
    /// The same time in milliseconds since 1970.
    pub began_ms: i64,
    /// Whether this member was down or cut off during the takeover. The incident then begins at its return, and its outage is unknown.
    pub noticed_late: bool,
    /// The first line of `pgfo explain`.
    pub headline: String,
    /// The value of `cause.kind` in `pgfo explain --json`, such as `killed`.
    pub cause: Option<String>,
    pub cause_words: Option<String>,
    pub cause_is_certain: bool,
    pub old_primary: String,
    pub old_term: u64,
    pub new_primary: Option<String>,
    pub new_term: Option<u64>,
    /// The phases in the order in which they began. They may overlap, and a name may occur more than once.
    pub phases: Vec<PhaseSummary>,
    /// The bounds of the write outage. An outage that is not over has no upper bound.
    pub outage_min_ns: Option<u64>,
    pub outage_max_ns: Option<u64>,
    /// The bounds of the WAL that was lost.
    pub lost_bytes_min: Option<u64>,
    pub lost_bytes_max: Option<u64>,
    /// The committed transactions that were lost, once a member has counted them.
    pub lost_transactions: Option<u64>,
    /// With quorum commit: why no acknowledged commit was lost or why one may have been, and for whom the election waited.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quorum_commit: Vec<String>,
}

/// One phase of an incident.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PhaseSummary {
    /// The name in `pgfo explain --json`.
    pub name: String,
    /// The name in the text of `pgfo explain`.
    pub label: String,
    pub took_ns: u64,
}

impl IncidentSummary {
    /// Summarizes an incident and its report.
    pub fn of(incident: &Incident, page: &Page) -> Self {
        let unsigned = |nanos: Option<i64>| nanos.and_then(|nanos| u64::try_from(nanos).ok());
        let (cause, outage, loss) = (page.cause.as_ref(), page.write_outage.as_ref(), page.loss.as_ref());
        let outage = if page.is_noticed_late { None } else { outage };
        let phases = page.phases.iter().map(|phase| PhaseSummary {
            name: phase.name.to_owned(),
            label: phase.label().to_owned(),
            took_ns: phase.took_ns.unsigned_abs(),
        });
        Self {
            number: page.number as u64,
            outcome: match incident.outcome() {
                Outcome::Failover => IncidentOutcome::Failover,
                Outcome::Switchover => IncidentOutcome::Switchover,
                Outcome::Reelected => IncidentOutcome::Reelected,
                Outcome::Refused => IncidentOutcome::Refused,
                Outcome::Unresolved => IncidentOutcome::Unresolved,
            },
            began: page.began.clone(),
            began_ms: page.began_ns / 1_000_000,
            noticed_late: page.is_noticed_late,
            headline: page.headline.clone(),
            cause: cause.and_then(|cause| serde_json::json!(cause.kind).as_str().map(str::to_owned)),
            cause_words: cause.map(|cause| cause.words.clone()),
            cause_is_certain: cause.is_some_and(|cause| cause.certain),
            old_primary: page.primary.clone().unwrap_or_default(),
            old_term: incident.about.1.0,
            new_primary: page.winner.clone(),
            new_term: page.won_term,
            phases: phases.collect(),
            outage_min_ns: unsigned(outage.and_then(|outage| outage.at_least_ns)),
            outage_max_ns: unsigned(outage.and_then(|outage| outage.ended_ns.and(outage.at_most_ns))),
            lost_bytes_min: loss.and_then(|loss| loss.bytes_min),
            lost_bytes_max: loss.and_then(|loss| loss.bytes_max),
            lost_transactions: page.lost_transactions,
            quorum_commit: {
                let verdict = page.quorum_commit.as_ref().and_then(|it| it.words.first());
                verdict.into_iter().chain(page.wait_words()).cloned().collect()
            },
        }
    }

    /// Returns the time in each phase, by name.
    pub fn time_by_phase(&self) -> BTreeMap<&str, u64> {
        let mut times = BTreeMap::new();
        for phase in &self.phases {
            *times.entry(phase.name.as_str()).or_default() += phase.took_ns;
        }
        times
    }
}

/// What `pgfo incident summarize` found in one log: the serious incidents, or why it could not read the log.
pub type Summarized = Result<Vec<IncidentSummary>, String>;

/// Returns the parts of a member's event log that cover an incident, each as a flat file in Base64.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReadIncident {
    pub began_ms: i64,
    pub new_term: Option<u64>,
}

impl Call for ReadIncident {
    const NAME: &'static str = "read-incident";
    const ACCESS: Access = Access::Open;
    type Reply = Vec<String>;
}
