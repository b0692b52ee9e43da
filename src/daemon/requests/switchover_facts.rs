//! Collects what the switchover checks evaluate. Every instance is asked about itself, once for all possible successors.

use super::switchover_checks::Seen;
use crate::calls::Calls;
use crate::settings;
use pgfo_actors::postgres_of;
use pgfo_api::restart::QueryLimits;
use pgfo_api::switchover::{Check, ListUnlogged, TryNextStart};
use pgfo_config::Config;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{MemberId, StartCheck};
use pgfo_postgres::{
    Connector, OBSERVED_MAX, Outcome, Primary, Prospects, ReplayProgress, Unlogged, before_switchover,
    prospects, replay_progress, unlogged,
};
use pgfo_system::control::ControlError;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Timeout for an answer that a switchover can do without.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the queries to the primary and the possible successors. A busy host must not make the switchover fail.
const REQUIRED_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the search for unlogged tables, which reads the directory of every database.
const UNLOGGED_TIMEOUT: Duration = Duration::from_secs(10);

/// The answer of each member, or why it has none.
type Answers<T> = BTreeMap<MemberId, Result<T, String>>;

/// The state of the cluster before a switchover.
pub(super) struct Facts {
    primary: MemberId,
    at_primary: Result<Primary, String>,
    unlogged: Result<Vec<Unlogged>, String>,
    /// The result of a trial start of the primary as a standby.
    next_start: Result<StartCheck, String>,
    /// A stopped instance has no entry. It reads its settings when it starts, and `pgfo status` reports any problem then.
    prospects: Answers<Prospects>,
    /// Only the possible successors have an entry.
    progress: Answers<ReplayProgress>,
    /// The configured upstream of each member that has one.
    upstreams: BTreeMap<MemberId, MemberId>,
}

impl Facts {
    pub(super) async fn gather(
        view: &MemberView,
        config: &Config,
        calls: &Calls,
        primary: MemberId,
        candidates: &[MemberId],
    ) -> Self {
        let (connectors, missing) = match settings::targets(config) {
            Ok(targets) => (targets.connectors, "no conninfo is configured for it".to_owned()),
            Err(why) => (BTreeMap::new(), format!("{why:#}")),
        };
        let begun = Instant::now();
        let deadline = |member| {
            let is_required = member == primary || candidates.contains(&member);
            begun + if is_required { REQUIRED_TIMEOUT } else { QUERY_TIMEOUT }
        };
        let mut may_lag = config.membership.passive_members();
        may_lag.retain(|_| !candidates.iter().any(|it| view.is_passive(*it)));
        may_lag.extend(settings::witnesses(config));
        let positions = async {
            let at_primary = match connectors.get(&primary) {
                Some(old) => before_switchover(old.clone(), &may_lag, deadline(primary))
                    .await
                    .map_err(|why| why.to_string()),
                None => Err(missing),
            };
            let Ok(Primary { written, .. }) = at_primary else { return (at_primary, Answers::new()) };
            let deadline = Instant::now() + OBSERVED_MAX + REQUIRED_TIMEOUT;
            let observe = |_, standby| replay_progress(standby, written, deadline);
            (at_primary, ask_each(&connectors, |member| candidates.contains(&member), observe).await)
        };
        let runs = |member| member == primary || postgres_of(view, member).is_some_and(|p| p.alive);
        let limits = QueryLimits { member: view.settings.name(primary).to_owned() };
        let ((at_primary, progress), mut prospects, unlogged, limits, next_start) = tokio::join!(
            positions,
            ask_each(&connectors, runs, |member, instance| prospects(instance, deadline(member))),
            calls.ask(primary, &ListUnlogged {}, UNLOGGED_TIMEOUT + QUERY_TIMEOUT),
            calls.ask(primary, &limits, REQUIRED_TIMEOUT),
            calls.ask(primary, &TryNextStart {}, UNLOGGED_TIMEOUT + QUERY_TIMEOUT),
        );
        // The restricted role cannot read the configuration files of another member.
        if let (Some(Ok(old)), Ok(limits)) = (prospects.get_mut(&primary), limits) {
            old.limits_after_restart = limits.after_restart;
        }
        let members = &config.membership;
        let upstreams = members.iter().filter_map(|(id, m)| Some((id, members.id_of(m.upstream.as_ref()?)?)));
        let unlogged = unlogged.map_err(|why| why.to_string());
        let next_start = next_start.map_err(|why| why.to_string());
        Self {
            primary,
            at_primary,
            unlogged,
            next_start,
            prospects,
            progress,
            upstreams: upstreams.collect(),
        }
    }

    /// Returns the bytes that a candidate has yet to receive or replay. A momentary lag counts as none.
    pub(super) fn lag_of(&self, candidate: MemberId) -> u64 {
        match self.progress.get(&candidate) {
            Some(Ok(progress)) if progress.is_caught_up() => 0,
            Some(Ok(progress)) => progress.behind_bytes + progress.backlog_bytes,
            _ => u64::MAX,
        }
    }

    /// Returns the checks for a switchover to `to`.
    pub(super) fn checks(&self, view: &MemberView, to: MemberId, drain: Nanos) -> Vec<Check> {
        self.evaluate(view, to, drain).unwrap_or_else(|unanswered| vec![unanswered])
    }

    /// The error is the check for a required instance that does not answer.
    fn evaluate(&self, view: &MemberView, to: MemberId, drain: Nanos) -> Result<Vec<Check>, Check> {
        let name = |member: MemberId| view.settings.name(member);
        let unanswered = |member, why: &str| format!("could not query PostgreSQL on {}: {why}", name(member));
        let of_primary = |why: String| Check::forbids("primary", unanswered(self.primary, &why));
        let of_successor = |why: String| Check::forbids("successor", unanswered(to, &why));
        let mut seen = Seen {
            primary: self.at_primary.clone().map_err(of_primary)?,
            old: (name(self.primary), answer_of(&self.prospects, self.primary).map_err(of_primary)?),
            unlogged: self.unlogged.clone(),
            to: name(to),
            progress: answer_of(&self.progress, to).map_err(of_successor)?,
            successor: answer_of(&self.prospects, to).map_err(of_successor)?,
            others: Vec::new(),
            follower_slots: Vec::new(),
            drain,
        };
        let mut unseen = Vec::new();
        for (member, answer) in self.prospects.iter().filter(|(member, _)| **member != to) {
            match answer {
                Ok(other) => {
                    if self.upstreams.get(member).is_none_or(|upstream| *upstream == to) {
                        seen.follower_slots.push(other.primary_slot_name.clone());
                    }
                    seen.others.extend((*member != self.primary).then(|| (name(*member), other.clone())));
                }
                Err(why) => unseen.push(Check::note("settings", unanswered(*member, why))),
            }
        }
        let old = name(self.primary);
        let start = match &self.next_start {
            Ok(StartCheck::Passed) => Check::fine("start", format!("{old} can start again as a standby")),
            Ok(StartCheck::Failed(why) | StartCheck::BelowPrimary(why)) => Check::forbids(
                "start",
                format!("{old} would not start again: {why}; correct that there first"),
            ),
            Ok(StartCheck::Unknown(why)) | Err(why) => {
                Check::note("start", format!("it is unknown whether {old} can start again: {why}"))
            }
        };
        Ok([seen.checks(), vec![start], unseen].concat())
    }
}

fn answer_of<T: Clone>(answers: &Answers<T>, member: MemberId) -> Result<T, String> {
    answers.get(&member).cloned().unwrap_or_else(|| Err("it is not running".to_owned()))
}

/// Queries the wanted members concurrently, so that a hung instance does not use up the time of the others.
async fn ask_each<T: 'static, F: Future<Output = Outcome<T>> + 'static>(
    connectors: &BTreeMap<MemberId, Connector>,
    is_wanted: impl Fn(MemberId) -> bool,
    query: impl Fn(MemberId, Connector) -> F,
) -> Answers<T> {
    let wanted = connectors.iter().filter(|(member, _)| is_wanted(**member));
    let asked: Vec<_> =
        wanted.map(|(member, at)| (*member, actix::spawn(query(*member, at.clone())))).collect();
    let mut answers = Answers::new();
    for (member, task) in asked {
        let answer = task.await.map_err(|why| why.to_string());
        answers.insert(member, answer.and_then(|answer| answer.map_err(|why| why.to_string())));
    }
    answers
}

/// Registers the handlers that try the next start of the local instance, and search it for unlogged tables.
pub(crate) fn serve(calls: &Calls, config: watch::Receiver<Config>) {
    let configured = config.clone();
    calls.serve(move |_, TryNextStart {}| {
        let postgres = configured.borrow().postgres.clone();
        async move {
            let Some(postgres) = postgres else { return Ok(StartCheck::Passed) };
            Ok(pgfo_postgres::check_next_start(postgres.bin_directory, postgres.data_directory).await)
        }
    });
    calls.serve(move |_, ListUnlogged {}| {
        let config = config.borrow().clone();
        async move {
            let failed = |why: String| ControlError::new("unchecked", why, "check the databases manually");
            let local = settings::local(&config).map_err(|why| failed(format!("{why:#}")))?;
            let (Some(local), Some(postgres)) = (local, &config.postgres) else { return Ok(Vec::new()) };
            unlogged(&local, &postgres.data_directory, Instant::now() + UNLOGGED_TIMEOUT)
                .await
                .map_err(failed)
        }
    });
}
