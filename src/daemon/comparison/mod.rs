//! Compares the members' configurations and installations. Each daemon collects all descriptions and compares them itself, so
//! that its status is never older than the request, and nothing is recorded in the event log.

mod differences;
pub(crate) mod sentences;

use crate::calls::Calls;
use crate::health::instances::{is_primary, is_unidentified};
use crate::reports::Reports;
use crate::reports::host::{Description, FindUsage, TEMPORARY};
use crate::reports::refresh::Refresh;
use pgfo_actors::{postgres_of, sleep_about};
use pgfo_api::call::CallError;
use pgfo_api::comparison::{Compare, Comparison, NotCompared, Severity};
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::inventory::Usage;
use slog::{Logger, info, warn};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The interval between the comparisons of an idle daemon.
const ROUND: Duration = Duration::from_secs(60);
/// How long a member may fail to describe itself for a temporary reason before that is a fault.
const GRACE: Duration = Duration::from_secs(10);

/// How current the descriptions must be, and how long a comparison waits for them.
#[derive(Clone, Copy)]
pub(crate) struct Patience {
    description_age_max: Duration,
    usage_age_max: Duration,
    /// The timeout for the descriptions. The usage gets half as much again.
    timeout: Duration,
}

impl Patience {
    /// For the status, which is due within three seconds.
    pub(crate) const BRIEF: Self = Self { timeout: Duration::from_millis(1600), ..Self::THOROUGH };
    /// For `pgfo check`. A search for the usage connects to every database, so a local user must not cause one at will.
    pub(crate) const CHECK: Self = Self { usage_age_max: Self::IDLE.usage_age_max, ..Self::BRIEF };
    /// For a command that depends on the result.
    pub(crate) const THOROUGH: Self = Self {
        description_age_max: Duration::ZERO,
        usage_age_max: Duration::ZERO,
        timeout: Duration::from_secs(6),
    };
    /// Each member queries its PostgreSQL once per round, however many members ask.
    const IDLE: Self = Self {
        description_age_max: Duration::from_secs(55),
        usage_age_max: Duration::from_secs(600),
        ..Self::THOROUGH
    };
}

/// A handle for comparisons. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Comparer(Rc<Shared>);

struct Shared {
    calls: Calls,
    reports: Reports,
    view: watch::Receiver<MemberView>,
    started: Instant,
    known: RefCell<BTreeMap<MemberId, Known>>,
    usage: RefCell<Option<Usage>>,
    /// The last comparison, and when it began.
    latest: RefCell<Option<(Instant, Rc<Comparison>)>>,
}

/// What is known about one member from earlier comparisons.
#[derive(Default)]
struct Known {
    description: Option<Rc<Description>>,
    failing_since: Option<Instant>,
}

/// A member's description, and why it is missing or outdated.
type Fetched = (Option<Rc<Description>>, Option<(Severity, String)>);

impl Comparer {
    pub(crate) fn new(calls: Calls, reports: Reports, view: watch::Receiver<MemberView>) -> Self {
        let (known, usage, latest) = Default::default();
        Self(Rc::new(Shared { calls, reports, view, started: Instant::now(), known, usage, latest }))
    }

    /// Registers the handler of [`Compare`].
    pub(crate) fn serve(&self) {
        let this = self.clone();
        self.0.calls.serve(move |_, Compare {}| {
            let this = this.clone();
            async move { Ok(Comparison::clone(&*this.compare(Patience::THOROUGH).await)) }
        });
    }

    /// Returns the last comparison from memory.
    pub(crate) fn latest(&self) -> Option<Rc<Comparison>> {
        self.0.latest.borrow().as_ref().map(|(_, comparison)| Rc::clone(comparison))
    }

    /// Compares the members once a minute, except during a failover, and logs the keys that differ whenever they change.
    pub(crate) async fn run(self, logger: Logger) {
        let (mut logged, mut pause) = (Vec::new(), GRACE);
        loop {
            sleep_about(std::mem::replace(&mut pause, ROUND)).await;
            let has_primary = {
                let view = self.0.view.borrow();
                view.primary().is_some_and(|primary| is_primary(&view, primary))
            };
            if !has_primary {
                continue;
            }
            let comparison = self.compare(Patience::IDLE).await;
            let faults = comparison.differences.iter().filter(|it| it.severity == Severity::Fault);
            let mut keys: Vec<String> = faults.map(|it| it.key.clone()).collect();
            keys.dedup();
            match keys.is_empty() {
                _ if keys == logged => {}
                true => info!(logger, "the compared members no longer differ"),
                false => {
                    warn!(logger, "the members are configured differently; see `pgfo config diff`"; "keys" => keys.join(", "))
                }
            }
            logged = keys;
        }
    }

    /// Asks all members for their descriptions, and compares them.
    pub(crate) async fn compare(&self, patience: Patience) -> Rc<Comparison> {
        let (began, view) = (Instant::now(), self.0.view.borrow().clone());
        let name = |member: MemberId| view.settings.name(member);
        let is_expected = |it: &MemberId| !view.has_left(*it) && (!view.is_awaited(*it) || view.reaches(*it));
        let asking = view.settings.ids().filter(is_expected).map(|member| {
            let (this, absence) = (self.clone(), absence(&view, member));
            (member, actix::spawn(async move { this.fetch(member, absence, patience).await }))
        });
        let mut comparison =
            Comparison { primary: view.primary().map(|it| name(it).to_owned()), ..Comparison::default() };
        let mut descriptions = Vec::new();
        for (member, asked) in asking.collect::<Vec<_>>() {
            let (description, gap) =
                asked.await.unwrap_or_else(|why| (None, Some((Severity::Fault, why.to_string()))));
            descriptions.extend(description.map(|description| (member, description)));
            comparison.not_compared.extend(gap.map(|(severity, why)| NotCompared {
                member: name(member).to_owned(),
                severity,
                why,
            }));
        }
        let described: Vec<_> = descriptions.iter().map(|(member, it)| (name(*member), &**it)).collect();
        comparison.members = described.iter().map(|(name, _)| (*name).to_owned()).collect();
        comparison.differences = differences::find(&described);
        comparison.not_compared.extend(differences::problems(&described));

        // A standby can lack the locale that a session in a database needs, and it has none of the primary's slots.
        let with_data = descriptions.iter().filter(|(_, it)| !it.is_witness).map(|(member, _)| *member);
        if let Some(member) = with_data.min_by_key(|member| Some(*member) != view.primary())
            && comparison.differences.iter().any(differences::depends_on_usage)
        {
            let within = (patience.timeout * 3 / 2).saturating_sub(began.elapsed());
            let usage = self.usage(member, patience.usage_age_max, within).await;
            differences::weigh_by_usage(&mut comparison.differences, &usage);
        }

        let comparison = Rc::new(comparison);
        let mut latest = self.0.latest.borrow_mut();
        if latest.as_ref().is_none_or(|(other, _)| *other <= began) {
            *latest = Some((began, Rc::clone(&comparison)));
        }
        comparison
    }

    async fn fetch(&self, member: MemberId, absence: Option<&'static str>, patience: Patience) -> Fetched {
        if let Some(why) = absence {
            self.0.known.borrow_mut().remove(&member);
            return (None, Some((Severity::Ignored, why.to_owned())));
        }
        let sections = Refresh::Host { age_max: patience.description_age_max };
        let reply = self.0.reports.refresh(member, sections, patience.timeout).await;
        let mut all = self.0.known.borrow_mut();
        let known = all.entry(member).or_default();
        let (is_temporary, why) = match reply {
            Ok(report) => {
                *known = Known { description: report.host.get().cloned(), failing_since: None };
                return (known.description.clone(), None);
            }
            Err(CallError::Refused(why)) => (why.code == TEMPORARY, why.message),
            Err(why) => (true, why.to_string()),
        };
        // Daemons that have started together know nothing about each other.
        let is_bridged = known.description.is_some() || self.0.started.elapsed() < GRACE;
        if is_temporary
            && is_bridged
            && known.failing_since.get_or_insert_with(Instant::now).elapsed() < GRACE
        {
            return (known.description.clone(), Some((Severity::Hint, why)));
        }
        known.description = None;
        (
            None,
            Some((
                Severity::Fault,
                format!("{why}; until that is fixed, a failover may change what clients observe"),
            )),
        )
    }

    /// Returns what the databases use. If the member does not reply in time, its previous reply stands in.
    async fn usage(&self, member: MemberId, age_max: Duration, within: Duration) -> Usage {
        match self.0.calls.ask(member, &FindUsage { age_max }, within).await {
            Ok(usage) => self.0.usage.borrow_mut().insert(usage).clone(),
            Err(why) => self.0.usage.borrow().clone().unwrap_or_else(|| Usage {
                incomplete: Some(format!("the databases could not be searched ({why})")),
                ..Usage::default()
            }),
        }
    }
}

/// Returns why a member cannot describe itself, if the status already reports that as a fault.
fn absence(view: &MemberView, member: MemberId) -> Option<&'static str> {
    if member != view.me() && view.heartbeat(member).is_none() {
        return Some("its daemon is unreachable");
    }
    let is_down =
        postgres_of(view, member).is_some_and(|postgres| !postgres.alive) || is_unidentified(view, member);
    (is_down && !view.settings.is_witness(member)).then_some("its PostgreSQL is down or unidentified")
}

#[cfg(test)]
mod tests;
