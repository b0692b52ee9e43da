//! The call that changes the planned work, and how the status shows that work.

use super::call::{Access, Call};
use pgfo_config::{Job, JobAction, JobState, Maintenance};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

/// Makes the primary's daemon check a change, and store it on a quorum. A witness may change only its own maintenance (K5).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangePlans {
    pub change: PlanChange,
    /// The user who asks.
    pub by: String,
    pub dry_run: bool,
}

impl Call for ChangePlans {
    const NAME: &'static str = "change-plans";
    const ACCESS: Access = Access::OpenChange;
    type Reply = PlansChanged;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlanChange {
    /// With `returns`, the primary returns to the member afterwards.
    BeginMaintenance {
        member: String,
        lasts_s: u32,
        reason: String,
        returns: bool,
    },
    EndMaintenance {
        member: String,
    },
    Schedule {
        action: JobAction,
        at: i64,
    },
    /// Cancels or dismisses one job, or else all.
    Cancel {
        id: Option<u32>,
    },
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PlansChanged {
    pub changed: bool,
    /// The jobs that the change concerns.
    pub jobs: Vec<JobSeen>,
    pub maintenance: Option<MaintenanceSeen>,
    pub warnings: Vec<String>,
}

/// Formats seconds since 1970 in RFC 3339.
pub fn time(seconds: i64) -> String {
    // Another member's clock may be wrong, and the format ends with the year 9999.
    let time = UNIX_EPOCH + Duration::from_secs(seconds.clamp(0, 1 << 37).cast_unsigned());
    humantime::format_rfc3339_seconds(time).to_string()
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaintenanceSeen {
    pub until: String,
    pub by: String,
    pub reason: String,
}

impl MaintenanceSeen {
    pub fn of(maintenance: &Maintenance) -> Self {
        Self {
            until: time(maintenance.until),
            by: maintenance.by.clone(),
            reason: maintenance.reason.clone(),
        }
    }

    pub fn sentence(&self, member: &str) -> String {
        let reason = if self.reason.is_empty() { String::new() } else { format!(": {}", self.reason) };
        format!("{member} is in maintenance until {} (declared by {}{reason})", self.until, self.by)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSeen {
    pub id: u32,
    pub action: JobAction,
    pub state: JobState,
    /// The job begins between these two times, or is skipped.
    pub at: String,
    pub latest: String,
    pub by: String,
}

impl JobSeen {
    pub fn of(id: u32, job: &Job) -> Self {
        let Job { state, action, at, latest, by, .. } = job.clone();
        Self { id, action, state, at: time(at), latest: time(latest), by }
    }

    pub const fn is_open(&self) -> bool {
        matches!(self.state, JobState::Waiting | JobState::Running { .. })
    }
}

impl fmt::Display for JobSeen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "job {}, ", self.id)?;
        match &self.action {
            JobAction::Switchover { to: Some(to), .. } => write!(f, "a switchover to {to}"),
            JobAction::Switchover { from, .. } => write!(f, "a switchover away from {from}"),
            JobAction::Restart { member } => {
                write!(f, "a restart of {}", member.as_deref().unwrap_or("all members"))
            }
            JobAction::Maintenance { member, lasts_s, .. } => {
                write!(
                    f,
                    "maintenance of {member} for {}",
                    humantime::format_duration(Duration::from_secs((*lasts_s).into()))
                )
            }
            JobAction::Return { to } => write!(f, "the return of the primary to {to}"),
        }?;
        match (&self.state, &self.action) {
            (JobState::Waiting, JobAction::Return { .. }) => {
                f.write_str(", waits until that member is sound and all maintenance is over")
            }
            (JobState::Waiting, _) => write!(f, ", is due at {}", self.at),
            (JobState::Cancelled, _) => f.write_str(", was cancelled"),
            (JobState::Running { on }, _) => write!(f, ", is running on {on}"),
            (JobState::Skipped { why, at }, _) => write!(f, ", did not succeed at {}: {why}", time(*at)),
            (JobState::Done { result }, _) => write!(f, ", is done: {result}"),
        }
    }
}
