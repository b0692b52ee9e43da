//! The status of the cluster as this member sees it. Reading it uses only memory. A refresh is a separate, bounded step.

mod checks;
mod public;
mod report;
mod snapshot;

use crate::assessment::assess;
use crate::assessment::notices::Notices;
use crate::certificate::{self, Peers};
use crate::claims::Claims;
use crate::comparison::{Comparer, Patience};
use crate::handle::StatusSource;
use crate::health::components::unguarded;
use crate::health::local_status::StatusInputs;
use crate::health::rejoin::Rejoins;
use crate::listen::Listening;
use crate::reports::Reports;
use crate::requests::membership::members;
use crate::tasks::start_checks::StartChecks;
use checks::Checked;
use pgfo_actors::{
    CommitWatch, CommitsWaiting, GuardSeen, Notes, Poolers, PoolersSeen, ReadinessConfig, sleep_about,
};
use pgfo_api::assessment::Assessment;
use pgfo_api::status::StatusReport;
use pgfo_api::verify::DataReport;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_peer::unix_now;
use pgfo_system::{advice, os};
use snapshot::Snapshot;
use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// How long the results of a refresh are reported. Only another refresh could show that a problem was fixed.
const CHECKED_VALID_FOR: Duration = Duration::from_secs(60);
/// How long a refresh waits for a stale view to be updated, as it is a moment after the process was suspended.
const UPDATE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the primary's report of waiting commits is used. `pgfo check` causes a refresh at most once in 5 s.
const COMMITS_VALID_FOR: Duration = Duration::from_secs(6);
/// The interval between the checks for monitors. It is well below the validity of their results.
const MONITORED_INTERVAL: Duration = Duration::from_secs(30);
/// The interval while those checks report a problem, or before the first heartbeats have named the standbys.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long the checks continue after a monitor has asked.
const MONITORED_FOR: Duration = Duration::from_secs(600);

/// The sources of the status.
pub(crate) struct Status {
    /// The view that the sequencer publishes.
    pub(crate) view: watch::Receiver<MemberView>,
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) guard: watch::Receiver<GuardSeen>,
    pub(crate) poolers: watch::Receiver<PoolersSeen>,
    pub(crate) pooler_drivers: Poolers,
    pub(crate) peers: Peers,
    pub(crate) listening: watch::Receiver<Listening>,
    pub(crate) notes: Notes,
    pub(crate) commits: CommitWatch,
    pub(crate) reports: Reports,
    pub(crate) claims: Claims,
    pub(crate) rejoins: Rejoins,
    pub(crate) start_checks: StartChecks,
    pub(crate) readiness: watch::Receiver<ReadinessConfig>,
    pub(crate) comparer: Comparer,
    /// Starts a round of readiness checks early.
    pub(crate) check_now: Arc<Notify>,
    pub(crate) last_refresh: LastRefresh,
    pub(crate) notices: Notices,
    /// Signals that a monitor has read the status.
    pub(crate) monitored: Notify,
}

/// The results of the last refresh, and when it ended.
#[derive(Default)]
pub(crate) struct LastRefresh(RefCell<Option<(Instant, Checked)>>);

impl LastRefresh {
    fn results(&self, now: Instant, age_max: Duration) -> Checked {
        match &*self.0.borrow() {
            Some((at, checked)) if now - *at < age_max => checked.clone(),
            _ => Checked::default(),
        }
    }
}

impl Status {
    fn snapshot(&self) -> Snapshot {
        Snapshot::new(self.view.borrow().clone(), os::boot_now())
    }

    fn inputs(&self, view: &MemberView, config: &Config) -> StatusInputs {
        // Advice is also pasted on the other members' hosts.
        if view.settings.ids().any(|m| self.reports.of(m).shares_host.get().is_some_and(|shares| **shares)) {
            advice::name_cluster(&config.cluster.name);
        }
        let now = Instant::now();
        let Checked { reports, ahead, stale_lock, rejoin, list_stored } =
            self.last_refresh.results(now, CHECKED_VALID_FOR);
        let obstacles = reports
            .iter()
            .filter_map(|(member, report)| Some((*member, Option::clone(report.obstacle.get()?)?)))
            .collect();
        let primary = view.primary().filter(|primary| view.reaches(*primary));
        let excluded =
            primary.and_then(|primary| self.reports.of(primary).excluded.get().map(|it| it.to_vec()));
        let reachable = || view.settings.ids().filter(|m| *m == view.me() || view.heartbeat(*m).is_some());
        let fetch =
            reachable().find_map(|member| Some((member, (**self.reports.of(member).fetching.get()?)?)));
        let unconnected = |m| Some((m, self.peers.status(m)?.last_error?));
        let keys = self.peers.keys();
        let expiry = |member: &MemberId| keys.borrow().invitation_of(view.settings.name(*member));
        StatusInputs {
            expected: crate::health::expected::of_supervisor(),
            expired: view
                .settings
                .others()
                .filter(|it| expiry(it).is_some_and(|at| at <= unix_now()))
                .collect(),
            certificate: certificate::complaint(&self.peers),
            key_refusal: self.peers.own_key_refusal().map(|refusal| refusal.to_string()),
            unguarded: unguarded(&self.guard.borrow(), config),
            unconnected: view.settings.others().filter_map(unconnected).collect(),
            obstacles,
            other_list: crate::health::facts::other_list(view, config, &self.peers),
            fetch,
            needed_by_other: reachable()
                .find_map(|member| Option::clone(self.reports.of(member).needed.get()?)),
            fetch_progress: fetch.and_then(|(member, _)| **self.reports.of(member).fetch_progress.get()?),
            ahead,
            notes: self.notes.borrow().values().cloned().collect(),
            listening: Some(self.listening.borrow().clone()),
            stale_lock: stale_lock.filter(|_| view.local.runs == Some(false)),
            pending_change: members(view, config).pending_with_remedy().or_else(|| {
                reachable().filter(|voter| *voter != view.me()).find_map(|voter| {
                    let member = (**self.reports.of(voter).removal.get()?).filter(|it| !view.has_left(*it))?;
                    let (voter, member) = (view.settings.name(voter), view.settings.name(member));
                    Some(format!(
                        "the removal of {member} is pending on {voter}, which would not vote for {member}; repeat the command, or cancel \
                         the change with `pgfo member withdraw --on {voter}` there"
                    ))
                })
            }),
            members_changed: list_stored.and_then(|at| at.elapsed().ok()),
            start_failures: self.start_checks.failures(),
            comparison: self.comparer.latest(),
            rejoin,
            rejoins: self.rejoins.seen(now),
            data: view.settings.ids().filter_map(|m| Some((m, DataReport::clone(self.reports.of(m).data.get()?)))).collect(),
            poolers: self.poolers.borrow().clone(),
            long_silent: self.notices.long_silent(),
            sync: self.notices.sync.seen(excluded.unwrap_or_default()),
            commits_waiting: self.commits_waiting(view, now),
            replay: self.notices.replay_speeds(),
            stalls: self.notices.stalls(),
            source_lags: self.claims.lags(view),
            claim: self.claims.most_urgent(view),
            plans: config.overrides.plans.clone(),
            unix_now: unix_now(),
            warmth: reachable().filter_map(|m| Some((m, (**self.reports.of(m).warmth.get()?)?))).collect(),
            authorities: reachable().filter_map(|m| Some((m, Option::clone(self.reports.of(m).authority.get()?)?))).collect(),
            shutdown: (view.settings.ids().filter(|m| *m == view.me() || view.heartbeat(*m).is_some()))
                .find_map(|member| Option::clone(self.reports.of(member).shutdown.get()?)),
            past_stalls: self.reports.stalls_of(view.me()),
        }
    }

    /// A member that gets no connection to the primary's PostgreSQL depends on the primary's report.
    fn commits_waiting(&self, view: &MemberView, now: Instant) -> Option<CommitsWaiting> {
        if self.commits.is_current() {
            return self.commits.waiting();
        }
        let reports = self.last_refresh.results(now, COMMITS_VALID_FOR).reports;
        Option::clone(reports.get(&view.primary()?)?.commits.get()?)
    }

    async fn run_checks(&self, patience: Patience) {
        // The findings arrive in time for the next request: an operator who fixes something asks again.
        self.check_now.notify_one();
        self.pooler_drivers.recheck();
        if self.snapshot().is_stale() {
            let mut updates = self.view.clone();
            updates.mark_unchanged();
            // Without an update, the status reports the stale view as a fault.
            let _updated = timeout(UPDATE_TIMEOUT, updates.changed()).await;
        }
        let snapshot = self.snapshot();
        // A failover in progress must not wait for the comparison's queries.
        let comparing = async {
            if snapshot.primary().is_some() {
                self.comparer.compare(patience).await;
            }
        };
        tokio::join!(self.query_and_read(&snapshot.view), comparing);
    }

    /// Runs the checks that have no schedule of their own, and returns whether they found a problem.
    async fn query_and_read(&self, view: &MemberView) -> bool {
        let (data_dir, log_dir) = {
            let config = self.config.borrow();
            (config.postgres.as_ref().map(|p| p.data_directory.clone()), config.log.directory.clone())
        };
        let connectors = self.readiness.borrow().targets.connectors.clone();
        let checked = checks::run(view, &self.reports, &connectors, data_dir, log_dir).await;
        let has_problem = checked.has_problem();
        self.last_refresh.0.replace(Some((Instant::now(), checked)));
        has_problem
    }

    /// Keeps the results of those checks current while the HTTP server is configured or a monitor reads the status. Otherwise a
    /// monitor would miss them on a host where no operator runs `pgfo status`.
    pub(crate) async fn check_for_monitors(self: Rc<Self>) {
        loop {
            if self.config.borrow().http.is_none() {
                self.monitored.notified().await;
            }
            let until = Instant::now() + MONITORED_FOR;
            while Instant::now() < until {
                let snapshot = self.snapshot();
                let is_unsettled = self.query_and_read(&snapshot.view).await || snapshot.primary().is_none();
                drop(snapshot);
                sleep_about(if is_unsettled { RECHECK_INTERVAL } else { MONITORED_INTERVAL }).await;
            }
        }
    }
}

impl StatusSource for Status {
    fn read(&self) -> StatusReport {
        let (snapshot, config) = (self.snapshot(), self.config.borrow());
        report::status(&snapshot, &config, &self.inputs(&snapshot.view, &config))
    }

    fn read_assessed(&self, is_public: bool) -> (StatusReport, Assessment) {
        let (mut snapshot, config) = (self.snapshot(), self.config.borrow());
        let mut inputs = self.inputs(&snapshot.view, &config);
        if is_public {
            public::conceal(&mut snapshot.view, &mut inputs);
        }
        let view = &snapshot.view;
        let status = report::status(&snapshot, &config, &inputs);
        let notices = self.notices.seen(&view.settings, Instant::now());
        let assessment = assess(view, &status, &inputs, &notices, os::wall_now());
        (status, assessment)
    }

    fn keep_checking(&self) {
        self.monitored.notify_one();
    }

    fn refresh(&self) -> Pin<Box<dyn Future<Output = ()> + '_>> {
        Box::pin(self.run_checks(Patience::BRIEF))
    }

    fn refresh_for_check(&self) -> Pin<Box<dyn Future<Output = ()> + '_>> {
        Box::pin(self.run_checks(Patience::CHECK))
    }
}

#[cfg(test)]
mod tests;
