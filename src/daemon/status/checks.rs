//! The checks that query PostgreSQL or read a disk for the status. They run only for a refresh or for a monitor. A check that
//! fails or times out reports nothing.

use crate::health::ahead;
use crate::health::obstacles::Obstacles;
use pgfo_config::members_stored_at;
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::Obstacle;
use pgfo_postgres::guard::identity::stale_lock;
use pgfo_postgres::rejoin::{RejoinState, rejoin_state};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use tokio::time::timeout;

/// Timeout for all queries. Each query also has a shorter timeout of its own.
const QUERIES_TIMEOUT: Duration = Duration::from_millis(1500);
/// Timeout for reading from the data directory or the log directory.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// The results of the checks. `Beside` describes the fields.
#[derive(Clone, Debug, Default)]
pub(super) struct Checked {
    pub(super) obstacles: BTreeMap<MemberId, Obstacle>,
    pub(super) ahead: BTreeMap<MemberId, u64>,
    pub(super) stale_lock: Option<String>,
    pub(super) rejoin: Option<RejoinState>,
    pub(super) list_stored: Option<SystemTime>,
}

impl Checked {
    pub(super) fn has_problem(&self) -> bool {
        !self.obstacles.is_empty()
            || !self.ahead.is_empty()
            || self.stale_lock.is_some()
            || self.rejoin.is_some()
    }
}

/// Runs the checks. `data_dir` is `None` on a witness.
pub(super) async fn run(
    view: &MemberView,
    obstacles: &Obstacles,
    data_dir: Option<PathBuf>,
    log_dir: PathBuf,
) -> Checked {
    let connectors = obstacles.connectors();
    let (obstacles, ahead) = tokio::join!(
        timeout(QUERIES_TIMEOUT, obstacles.check(view)),
        timeout(QUERIES_TIMEOUT, ahead::standbys(view, &connectors)),
    );
    // The disks are read last, so that a slow query does not make their results out of date.
    let stopped = data_dir.filter(|_| view.local.runs == Some(false));
    let (list_stored, stale_lock, rejoin) = tokio::join!(
        read_disk(log_dir.clone(), |dir| members_stored_at(&dir)),
        async { read_disk(stopped?, |dir| stale_lock(&dir)).await },
        // If the state of a rejoin cannot be read, the next start of PostgreSQL reports the problem.
        read_disk(log_dir, |dir| rejoin_state(&dir).ok().filter(|state| *state != RejoinState::Free)),
    );
    Checked {
        obstacles: obstacles.unwrap_or_default(),
        ahead: ahead.unwrap_or_default(),
        stale_lock,
        rejoin,
        list_stored,
    }
}

/// Reads from a directory on another thread, because its disk may hang.
async fn read_disk<T: Send + 'static>(dir: PathBuf, read: fn(PathBuf) -> Option<T>) -> Option<T> {
    timeout(READ_TIMEOUT, tokio::task::spawn_blocking(move || read(dir))).await.ok()?.ok()?
}
