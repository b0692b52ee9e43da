//! The checks that query PostgreSQL or read a disk for the status. They run only for a refresh or for a monitor. A check that
//! fails or times out reports nothing.

use crate::health::ahead;
use crate::reports::refresh::Refresh;
use crate::reports::{MemberReport, Reports};
use pgfo_config::members_stored_at;
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::Connector;
use pgfo_postgres::guard::identity::stale_lock;
use pgfo_postgres::rejoin::{RejoinState, rejoin_state};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use tokio::time::timeout;

/// Timeout for all queries. Each query also has a shorter timeout of its own.
const QUERIES_TIMEOUT: Duration = Duration::from_millis(1500);
/// Timeout for the refresh of a member's report.
const REPORT_TIMEOUT: Duration = Duration::from_millis(1000);
/// Timeout for reading from the data directory or the log directory.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// The results of the checks. `StatusInputs` describes the fields.
#[derive(Clone, Debug, Default)]
pub(super) struct Checked {
    /// The reports of the data members that have refreshed them in time.
    pub(super) reports: BTreeMap<MemberId, MemberReport>,
    pub(super) ahead: BTreeMap<MemberId, u64>,
    pub(super) stale_lock: Option<String>,
    pub(super) rejoin: Option<RejoinState>,
    pub(super) list_stored: Option<SystemTime>,
}

impl Checked {
    pub(super) fn has_problem(&self) -> bool {
        self.reports.values().any(|report| report.obstacle.get().is_some_and(|it| it.is_some()))
            || !self.ahead.is_empty()
            || self.stale_lock.is_some()
            || self.rejoin.is_some()
    }
}

/// Runs the checks. `data_dir` is `None` on a witness.
pub(super) async fn run(
    view: &MemberView,
    reports: &Reports,
    connectors: &BTreeMap<MemberId, Connector>,
    data_dir: Option<PathBuf>,
    log_dir: PathBuf,
) -> Checked {
    let (reports, ahead) =
        tokio::join!(refresh(view, reports), timeout(QUERIES_TIMEOUT, ahead::standbys(view, connectors)));
    // The disks are read last, so that a slow query does not make their results out of date.
    let stopped = data_dir.filter(|_| view.local.runs == Some(false));
    let (list_stored, stale_lock, rejoin) = tokio::join!(
        read_disk(log_dir.clone(), |dir| members_stored_at(&dir)),
        async { read_disk(stopped?, |dir| stale_lock(&dir)).await },
        // If the state of a rejoin cannot be read, the next start of PostgreSQL reports the problem.
        read_disk(log_dir, |dir| rejoin_state(&dir).ok().filter(|state| *state != RejoinState::Free)),
    );
    Checked { reports, ahead: ahead.unwrap_or_default(), stale_lock, rejoin, list_stored }
}

async fn refresh(view: &MemberView, reports: &Reports) -> BTreeMap<MemberId, MemberReport> {
    let has_data = |member: &MemberId| !view.settings.is_witness(*member) && !view.has_left(*member);
    let ask = |member| {
        let reports = reports.clone();
        (member, actix::spawn(async move { reports.refresh(member, Refresh::State, REPORT_TIMEOUT).await }))
    };
    let mut fresh = BTreeMap::new();
    for (member, asked) in view.settings.ids().filter(has_data).map(ask).collect::<Vec<_>>() {
        // An unreachable daemon is a fault of its own.
        if let Ok(Ok(report)) = asked.await {
            fresh.insert(member, report);
        }
    }
    fresh
}

/// Reads from a directory on another thread, because its disk may hang.
async fn read_disk<T: Send + 'static>(dir: PathBuf, read: fn(PathBuf) -> Option<T>) -> Option<T> {
    timeout(READ_TIMEOUT, tokio::task::spawn_blocking(move || read(dir))).await.ok()?.ok()?
}
