//! Measures how long the faults of quorum commit last, so that an ordinary change of the synchronous standbys alerts no operator. It
//! also shares what only one member knows: a setting that fails, a duplicate name, and the exclusions for planned work.
//!
//! The heartbeats drive the task, so it has no timer, and it never runs in a cluster that has not used quorum commit.

use crate::health::replication::commits::has_wrong_setting;
use crate::health::replication::faults::{SyncSeen, with_primary};
use crate::reports::Reports;
use crate::reports::fetch::FetchProgress;
use pgfo_core::instances::{is_primary, postgres_of};
use pgfo_core::{BootNanos, MemberView, Nanos};
use pgfo_events::{Decision, Event, Heartbeat, Lsn, MemberId, Message, Observation, Record, SyncObservation};
use pgfo_operator::Unproven;
use pgfo_system::finding::{Check, Finding, Findings};
use pgfo_system::runbook::Heading;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tokio::sync::{Notify, watch};

/// With the policy `available`, commits resume within one lease. After a promotion, a standby has at least this long to follow.
const WAIT_MIN: Nanos = Nanos::from_millis(3_000);
/// The time that the heartbeats need to report the end of a wait.
const REPORT_MAX: Nanos = Nanos::from_millis(2_000);

/// Returns for how long an ordinary change of the synchronous standbys may make commits wait.
pub(super) fn wait_max(lease: Nanos) -> Nanos {
    Nanos(lease.max(WAIT_MIN).0 + REPORT_MAX.0)
}

/// A handle to the measurements. It is cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct SyncWatch(Rc<Shared>);

#[derive(Default)]
struct Shared {
    /// Whether a heartbeat has mentioned quorum commit, or the membership may have changed, since this member sent its last one.
    is_used: Cell<bool>,
    due: Notify,
    durations: RefCell<Durations>,
    /// Why the last change of the local setting failed. The view forgets that with each new attempt.
    failure: RefCell<Option<String>>,
    unproven: RefCell<Option<Unproven>>,
    /// The member from which this one is fetching WAL, and the end of that WAL.
    fetching: Cell<Option<(MemberId, Lsn)>>,
    /// When that fetch began, and the local position then.
    fetch_start: Cell<Option<(BootNanos, Lsn)>>,
}

/// How long each kind of fault has been present. Short gaps do not reset that time, so a fault that comes and goes is reported too.
#[derive(Default)]
struct Durations {
    /// Each kind with its total time, and when it was last present.
    present: Vec<(Heading, u64, BootNanos)>,
    updated_at: Option<BootNanos>,
    /// The number of members that could receive WAL at the last update, and when that number last rose.
    receivers: (usize, Option<BootNanos>),
    lasting: Vec<Heading>,
}

impl Durations {
    fn update(&mut self, found: &[Heading], receivers: usize, now: BootNanos, lease: Nanos) {
        let wait = wait_max(lease).0;
        // A standby that has stalled must keep up for another lease before it counts again.
        let grace = |heading| if heading == Heading::CommitsWait { wait } else { 2 * wait };
        let before = self.updated_at.replace(now);
        self.present
            .retain(|(heading, _, at)| found.contains(heading) || now.nanos_since(*at) < grace(*heading));
        for heading in found {
            match self.present.iter_mut().find(|(known, ..)| known == heading) {
                Some((_, total, at)) => {
                    *total += before.map_or(0, |before| now.nanos_since(before.max(*at)));
                    *at = now;
                }
                None => self.present.push((*heading, 0, now)),
            }
        }
        let has_risen = before.is_some() && receivers > self.receivers.0;
        self.receivers = (receivers, if has_risen { Some(now) } else { self.receivers.1 });
        // Planned work may last long. It ends when the standby streams, which is a moment before the standby counts again.
        let is_returning = |heading| {
            matches!(heading, Heading::CopiesMissing | Heading::FailoverWouldWait)
                && self.receivers.1.is_some_and(|at| now.nanos_since(at) < wait)
        };
        let lasting = self.present.iter().filter(|(it, total, _)| *total >= grace(*it) && !is_returning(*it));
        self.lasting = lasting.map(|(heading, ..)| *heading).collect();
    }
}

impl SyncWatch {
    /// Processes a record from this member's event log.
    pub(super) fn see(&self, record: &Record) {
        let shared = &*self.0;
        Unproven::see(&mut shared.unproven.borrow_mut(), record);
        let fetching = match &record.event {
            Event::Decided(Decision::CatchUpOrdered { from, until, .. }) => Some((*from, *until)),
            Event::Observed(Observation::CatchUpCompleted { .. })
            | Event::Decided(
                Decision::FreezePromised { .. }
                | Decision::PrimaryAnnounced(_)
                | Decision::AnnouncementAdopted(_),
            ) => None,
            _ => shared.fetching.get(),
        };
        if shared.fetching.replace(fetching) != fetching {
            shared.fetch_start.set(None);
            shared.due.notify_one();
        }
        let mentions =
            |it: &Heartbeat| it.extensions.sync.version.number > 0 || it.extensions.sync.policy.is_quorum();
        match &record.event {
            Event::Observed(Observation::MessageReceived { message: Message::Heartbeat(it), .. })
                if mentions(it) =>
            {
                shared.is_used.set(true);
            }
            // M9: a pending removal is also reported without quorum commit.
            Event::Observed(Observation::ProcessStarted(_))
            | Event::Decided(
                Decision::MembersAccepted { .. }
                | Decision::MembersAdopted(_)
                | Decision::RosterAccepted { .. }
                | Decision::RosterAdopted(_),
            ) => shared.is_used.set(true),
            Event::Decided(Decision::HeartbeatSent(it))
                if shared.is_used.take() || mentions(it) || fetching.is_some() =>
            {
                shared.due.notify_one();
            }
            Event::Observed(Observation::QuorumCommit(SyncObservation::Checked { outcome, .. })) => {
                match outcome {
                    Ok(report) if !report.verified => {}
                    _ => _ = shared.failure.replace(outcome.as_ref().err().cloned()),
                }
            }
            _ => {}
        }
    }

    pub(crate) fn unproven(&self) -> Option<Unproven> {
        self.0.unproven.borrow().clone()
    }

    pub(crate) fn seen(&self, excluded: Vec<MemberId>) -> SyncSeen {
        SyncSeen { lasting: self.0.durations.borrow().lasting.clone(), excluded, unproven: self.unproven() }
    }

    /// Evaluates the view after each heartbeat, for as long as the daemon runs.
    pub(crate) async fn run(self, reports: Reports, view: watch::Receiver<MemberView>, findings: Findings) {
        loop {
            self.0.due.notified().await;
            let view = view.borrow();
            reports.publish(|own| &mut own.fetching, self.0.fetching.get().map(|(source, _)| source));
            reports.publish(|own| &mut own.fetch_progress, self.fetch_progress(&view));
            findings.set("quorum commit", self.update(&view));
            let lasting = self.unproven().filter(|failed| failed.has_lasted(&view));
            reports.publish(|own| &mut own.needed, lasting.map(|failed| failed.needed));
            reports.publish(
                |own| &mut own.removal,
                view.settings.ids().find(|it| view.has_accepted_removal(*it) && !view.has_left(*it)),
            );
            let excluded =
                view.quorum_commit.standbys.excluded.iter().filter(|(_, until)| view.now < **until);
            reports.publish(|own| &mut own.excluded, excluded.map(|(member, _)| *member).collect());
        }
    }

    fn fetch_progress(&self, view: &MemberView) -> Option<FetchProgress> {
        let ((_, until), answer) = self.0.fetching.get().zip(view.answer())?;
        let now = (view.now, answer.received.max(answer.replayed)?);
        let start = self.0.fetch_start.get().unwrap_or(now);
        self.0.fetch_start.set(Some(start));
        Some(FetchProgress::new(start, now, until))
    }

    /// Updates the durations, and returns this member's findings.
    fn update(&self, view: &MemberView) -> Vec<Finding> {
        let (me, own) = (view.me(), &view.quorum_commit);
        let primary = view.primary().filter(|primary| is_primary(view, *primary));
        self.0.unproven.borrow_mut().take_if(|_| primary.is_some());
        let faults = primary.map(|primary| with_primary(view, primary, &[])).unwrap_or_default();
        let mut found: Vec<Heading> = faults.iter().filter_map(|fault| fault.heading()).collect();
        found.retain(|heading| *heading != Heading::GuaranteeAtRisk);
        let is_managed = own.state.is_some() && !view.is_unidentified();
        let is_unset = is_managed && has_wrong_setting(view, me, own.applied());
        let report = own.setting.report.as_ref().filter(|it| !it.in_recovery && view.sync_state().is_some());
        let duplicates =
            report.iter().flat_map(|report| &report.senders).filter(|sender| sender.is_ambiguous);
        found.extend(is_unset.then_some(Heading::SyncSettingFails));
        found.extend(duplicates.clone().next().map(|_| Heading::GuaranteeAtRisk));
        let receives = |member: &MemberId| match view.settings.is_witness(*member) {
            true => view.sync_standing_of(*member).is_some_and(|it| it.obstacle.is_none()),
            false => postgres_of(view, *member).is_some_and(|it| it.streaming),
        };
        let mut durations = self.0.durations.borrow_mut();
        let receivers =
            view.settings.ids().filter(|it| receives(it) && !view.settings.is_in_maintenance(*it)).count();
        durations.update(&found, receivers, view.now, view.settings.lease_duration);
        let mut findings = Vec::new();
        if is_unset && durations.lasting.contains(&Heading::SyncSettingFails) {
            findings.push(setting_finding(view, self.0.failure.borrow().as_deref()));
        }
        if durations.lasting.contains(&Heading::GuaranteeAtRisk) {
            findings.extend(duplicates.map(|sender| name_finding(view.settings.name(sender.member))));
        }
        findings
    }
}

fn setting_finding(view: &MemberView, failure: Option<&str>) -> Finding {
    let consequence = match view.sync_state() {
        None => "commits may go on waiting for a standby, now or after a failover to this member",
        Some(_) if view.is_writable() => "the synchronous standbys cannot be changed",
        Some(state) if state.policy.strict => "a promotion of this member would not complete",
        Some(_) => "this member would begin with only one copy of each commit after a failover",
    };
    let why = failure.unwrap_or("PostgreSQL was not seen to use the new value");
    let what = format!("pgfo cannot set or verify synchronous_standby_names ({why}), so {consequence}");
    let remedy = "allow ALTER SYSTEM for that setting, remove it from PostgreSQL's command line, and check that the \
                 checkpointer is running";
    Finding::new(Check::SyncSetting, what, remedy)
}

fn name_finding(name: &str) -> Finding {
    let what =
        format!("several WAL receivers use the name {name}, so the confirmations of {name} do not count");
    let remedy =
        "find the other receiver in pg_stat_replication on the primary, and change its application_name";
    Finding::new(Check::SyncName, what, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one update per second. Each phase has its length, whether copies are missing, and the number of receivers. Returns the
    /// seconds in which the fault counts as lasting.
    fn lasting(phases: &[(usize, bool, usize)]) -> Vec<u64> {
        let mut durations = Durations::default();
        let seconds = (0..).zip(phases.iter().flat_map(|it| std::iter::repeat_n(it, it.0)));
        let lasts = seconds.filter(|(second, (_, is_missing, receivers))| {
            let found = Vec::from_iter(is_missing.then_some(Heading::CopiesMissing));
            durations.update(
                &found,
                *receivers,
                BootNanos(second * 1_000_000_000),
                Nanos::from_millis(3_000),
            );
            *is_missing && !durations.lasting.is_empty()
        });
        lasts.map(|(second, _)| second).collect()
    }

    #[test]
    fn only_a_lasting_or_recurring_fault_counts() {
        assert_eq!(lasting(&[(3, true, 1), (20, false, 1), (9, true, 1)]), [0_u64; 0]);
        assert_eq!(lasting(&[(12, true, 0)]), [10, 11]);
        assert_eq!(lasting(&[(6, true, 1), (2, false, 1), (6, true, 1)]), [12, 13]);
    }

    #[test]
    fn a_standby_that_returns_has_time_to_count_again() {
        assert_eq!(lasting(&[(11, true, 0), (7, true, 1)]), [10, 16, 17]);
    }
}
