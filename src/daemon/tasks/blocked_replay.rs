//! E23: reports a standby whose replay is blocked, and removes the obstacle while commits wait for this standby. A promotion does that
//! itself. The task opens a session only while the probes show a replay that stands still.

use super::runner::{Context, Task, deadline};
use crate::health::replication::waiting;
use pgfo_actors::{CommitWatch, Observer, record_measures};
use pgfo_core::MemberView;
use pgfo_events::{Lsn, SyncObstacle, printable};
use pgfo_postgres::{Awaited, Blockade, Measures, Session, StartupWait, receiver_name};
use pgfo_system::finding::{Check, Finding};
use std::time::Duration;

/// Most conflicts with queries end sooner.
const REPORTED_AFTER: Duration = Duration::from_secs(5);

pub(crate) struct BlockedReplay {
    commits: CommitWatch,
    measures: Measures,
    /// The position in the last round, unless replay was waiting for WAL.
    replayed: Option<Lsn>,
    session: Option<Session>,
}

impl BlockedReplay {
    pub(crate) fn new(context: &Context, commits: CommitWatch, observer: Observer) -> Self {
        let measures =
            record_measures(context.config.borrow().node.name.clone(), observer, context.logger.clone());
        Self { commits, measures, replayed: None, session: None }
    }
}

impl Task for BlockedReplay {
    const NAME: &'static str = "blocked replay";

    fn interval(&self) -> Duration {
        Duration::from_millis(if self.session.is_some() { 250 } else { 1_000 })
    }

    fn failed(why: &str) -> Finding {
        let what = format!("pgfo could not check why this standby's replay does not advance: {why}");
        Finding::new(Check::ReplayBlocked, what, "see PostgreSQL's log").hint_if(true)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let answer = context.view.borrow().answer().copied();
        let replayed = answer.filter(|it| it.in_recovery && !it.waits_for_wal).and_then(|it| it.replayed);
        let postgres = context.config.borrow().postgres.clone();
        let stands = std::mem::replace(&mut self.replayed, replayed) == replayed && replayed.is_some();
        let Some(postgres) = postgres.filter(|_| stands) else {
            self.session = None;
            return Ok(Vec::new());
        };
        let session = match &mut self.session {
            Some(session) => session,
            none => {
                let local = context.local()?;
                none.insert(Session::new(local, &postgres.data_directory).reporting_to(self.measures.clone()))
            }
        };
        let blockade = session.blockade(deadline()).await?;
        let awaited = awaited(&context.view.borrow(), &self.commits);
        if is_needed(awaited, session).await? {
            let state = session.replay_state(deadline()).await?;
            // PostgreSQL shuts down if it is resumed with a setting that is too low.
            if state.wait != StartupWait::Paused {
                session.end_conflicts(true, deadline()).await?;
            } else if session.obstacle(&postgres.bin_directory, deadline()).await?.is_none() {
                session.resume_replay(&state, deadline()).await?;
            }
        }
        Ok(Vec::from_iter(blockade.filter(|it| it.lasted >= REPORTED_AFTER).map(|it| finding(&it))))
    }
}

/// The standbys that commits wait for.
enum Wanted {
    NoMember,
    /// Quorum commit lists only standbys that stream, and this one could confirm commits if it did.
    Me,
    Named(Vec<String>),
}

fn awaited(view: &MemberView, commits: &CommitWatch) -> Wanted {
    let waiting = commits.waiting().filter(|_| view.settings.automatic && view.pause_known().is_none());
    let Some(Awaited::Standbys { absent, not_flushing, not_replaying }) =
        waiting::current(view, view.primary(), waiting.as_ref()).map(|it| &it.awaited)
    else {
        return Wanted::NoMember;
    };
    let may_confirm = view.sync_state().is_some()
        && view.votes(view.me())
        && view.sync_obstacle().is_none_or(|why| why == SyncObstacle::MayHaveGoneBack);
    match view.answer() {
        Some(own) if may_confirm && !own.streaming => Wanted::Me,
        // A standby that receives WAL confirms it, however far behind its replay is.
        Some(own) if own.streaming => Wanted::Named(not_replaying.clone()),
        _ => Wanted::Named([absent.as_slice(), not_flushing, not_replaying].concat()),
    }
}

async fn is_needed(wanted: Wanted, session: &mut Session) -> anyhow::Result<bool> {
    let Wanted::Named(names) = wanted else { return Ok(matches!(wanted, Wanted::Me)) };
    let upstream = session.read_upstream_settings(deadline()).await?.primary_conninfo.value;
    let own = receiver_name(&upstream, &session.naming(deadline()).await?.cluster_name);
    Ok(names.iter().any(|name| name.eq_ignore_ascii_case(&own)))
}

fn finding(blockade: &Blockade) -> Finding {
    let limit = blockade.limit.filter(|limit| blockade.lasted < *limit + REPORTED_AFTER);
    let until = match limit {
        Some(limit) => format!("for up to {} s (max_standby_streaming_delay)", limit.as_secs()),
        None => "without a time limit".to_owned(),
    };
    let (by, remedy) = match blockade.sessions.first() {
        Some((pid, _)) => {
            let sessions: Vec<_> = blockade.sessions.iter().map(|(_, session)| printable(session.clone())).collect();
            (sessions.join(" or "), format!("end that session, for example with SELECT pg_terminate_backend({pid}) on this standby"))
        }
        None => (
            "a process that pgfo cannot identify".to_owned(),
            "look for a stopped or hanging process in pg_stat_activity, or restart this standby with `pgfo restart`".to_owned(),
        ),
    };
    let what = format!(
        "this standby's replay is blocked {until} by {by}, so its data is stale, and a failover would be slower"
    );
    Finding::new(Check::ReplayBlocked, what, remedy).hint_if(limit.is_some())
}
