//! Whether the local PostgreSQL instance serves as the primary, and whether another member could (I4). An instance that is
//! alive but does not serve has failed. If no other member can take over, it is stopped only for a restart that helps.

use super::MemberView;
use crate::{BootNanos, Nanos, Plant, Transition, planted};
use pgfo_events::{
    Decision, Event, Heartbeat, MemberId, Observation, PrimaryFault, ProbeReport, Service, SessionFailure,
    SignOfLife, Unelectable,
};
use serde::{Deserialize, Serialize};

/// The time between two automatic restarts. It doubles with each restart up to the maximum, and begins again after twice the
/// maximum without one.
const RESTART_INTERVAL_MIN: Nanos = Nanos::from_millis(60_000);
const RESTART_INTERVAL_MAX: Nanos = Nanos::from_millis(3_600_000);

/// Why an instance that accepts no new session is not restarted automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoRestart {
    /// Nothing shows that a restart would remove the cause, or PostgreSQL would not start.
    WouldNotHelp,
    /// The instance has accepted no session since its last automatic restart.
    DidNotHelp,
    /// The cluster is paused, the member is in manual mode, or the instance is not under pgfo's control.
    NotAutomatic,
    /// The instance is the primary, and another member takes over instead.
    Replaced,
    /// The instance is the primary, and could not be elected again.
    NotElectable,
}

/// A PostgreSQL instance that is alive but does not serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Unserved {
    pub since: BootNanos,
    /// The last observed state.
    pub service: Service,
    /// How long that state may last.
    pub allowed: Nanos,
    /// When the instance finished starting up during this period, and how long the startup was allowed to take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<(BootNanos, Nanos)>,
}

impl Unserved {
    /// Returns when the instance counts as failed.
    pub fn ends(&self) -> BootNanos {
        match self.started {
            // Recovery time does not count against the time allowed for a later failure. The total is still bounded, because
            // an instance that crashes repeatedly would otherwise never be replaced.
            Some((at, whole)) if !self.service.starts_up() => {
                at.plus_nanos(self.allowed.0).min(self.since.plus_nanos(whole.0.max(self.allowed.0)))
            }
            _ => self.since.plus_nanos(self.allowed.0),
        }
    }
}

impl MemberView {
    fn see_service(&mut self, service: Service, allowed: Nanos) {
        let since = self.instance.unserved.map_or(self.now, |u| u.since);
        let has_started = |u: &Unserved| u.service.starts_up() && !service.starts_up();
        let started = self.instance.unserved.and_then(|u| match has_started(&u) {
            true => Some((self.now, u.allowed)),
            false => u.started,
        });
        self.instance.unserved =
            (service != Service::Given).then_some(Unserved { since, service, allowed, started });
    }

    /// A daemon that has just started also watches a standby, whose start says nothing about the primary.
    pub(super) fn see_own_service(&mut self, service: Service, allowed: Nanos) {
        let follows =
            self.leadership.tenure.is_none() && self.primary().is_some_and(|primary| primary != self.me());
        if !follows {
            self.see_service(service, allowed);
        }
    }

    /// Records the sign of life that another member's primary gave instead of an answer. This is only for display, because only
    /// that primary's own daemon can determine more.
    pub(super) fn see_primary(&mut self, report: ProbeReport) {
        match report {
            ProbeReport::Alive(
                sign @ (SignOfLife::StartingUp | SignOfLife::ShuttingDown | SignOfLife::ServerError(_)),
            ) => self.see_service(Service::Refused(sign), self.settings.sign_of_life_max),
            ProbeReport::Answered(_) | ProbeReport::Alive(_) => self.instance.unserved = None,
            ProbeReport::Failed(_) => {}
        }
    }

    /// Returns the unserved state that decisions depend on, which is that of this member's own primary.
    pub(super) fn own_unserved(&self) -> Option<Unserved> {
        self.instance.unserved.filter(|_| self.leadership.tenure.is_some())
    }

    /// Returns whether the last record is the first to show that this member's PostgreSQL, the primary, does not serve.
    pub(crate) fn has_just_stopped_serving(&self) -> bool {
        self.own_unserved().is_some_and(|u| u.since == self.now)
    }

    /// Like [`Self::electable`], but a primary also reports whether its PostgreSQL instance serves, which only its own daemon
    /// can determine.
    pub(super) fn electable_or_not_serving(&self) -> Result<(), Unelectable> {
        match self.electable() {
            Err(Unelectable::Primary) if self.own_unserved().is_some() => Err(Unelectable::PrimaryNotServing),
            other => other,
        }
    }

    /// Returns whether the local instance is the announced primary, is alive, has not served for longer than allowed, and can
    /// be replaced.
    pub fn fails_to_serve(&self) -> bool {
        // D5: the test commit may be waiting behind those of the clients.
        let is_slow = |u: Unserved| {
            u.service == Service::NoCommit
                && self.primary_commits(Nanos(u.allowed.0 / 2))
                && !self.storage_hangs()
        };
        // G3: the controller reports a shutdown that hangs, and the switchover expires if it reports nothing.
        let is_planned = |u: Unserved| {
            u.service == Service::Refused(SignOfLife::ShuttingDown) && self.is_stopping_for_switchover()
        };
        if planted(Plant::AliveIsServing) {
            return false;
        }
        self.own_unserved().is_some_and(|u| self.now >= u.ends() && !is_slow(u) && !is_planned(u))
            && self.leadership.tenure.is_some_and(|term| term == self.announced_term())
            && self.can_be_replaced()
    }

    /// Returns whether the other members would elect a new primary if the local instance stopped. That needs a standby that
    /// runs for election automatically, and a quorum that can vote. PostgreSQL is left alone in manual mode, during a pause,
    /// if either is missing, and for a stall that would follow the role (E19).
    pub fn can_be_replaced(&self) -> bool {
        self.can_be_replaced_by(|member| self.as_successor(member) == Some(Ok(())))
    }

    pub(super) fn can_be_replaced_by(&self, succeeds: impl Fn(MemberId) -> bool) -> bool {
        let stalls = self
            .own_unserved()
            .map_or(self.primary_unanswered_for().is_some(), |u| u.service == Service::NoCommit);
        // The other members' last heartbeats may be from before the pause.
        self.pauses.paused.is_none()
            && self.settings.others().any(succeeds)
            && self.is_quorum(|m| self.is_able(m))
            && !(stalls && self.follows_primary(PrimaryFault::Stall))
    }

    /// Returns a member's electability, unless it is unreachable or its storage would not let it serve.
    fn as_successor(&self, member: MemberId) -> Option<Result<(), Unelectable>> {
        let electable =
            if member == self.me() { self.electable() } else { self.heard_in_term(member)?.electable };
        (!self.has_stalled_storage(member)).then_some(electable)
    }

    /// Returns whether a member could take over, if need be at the operator's command. That command needs the lease to end.
    pub(crate) fn could_be_adopted(&self, member: MemberId) -> bool {
        use Unelectable::{Lagging, Manual, Passive, PriorityZero};
        matches!(
            self.as_successor(member),
            Some(Ok(()) | Err(Manual | Passive | PriorityZero | Lagging { .. }))
        )
    }

    /// Folds a record that the rest of the view has folded already.
    pub(super) fn fold_sessions(&mut self, event: &Event) {
        let (now, local) = (self.now, &mut self.local);
        match event {
            _ if local.runs == Some(false) => local.session_failure = None,
            Event::Observed(Observation::SessionChecked(failure)) => {
                let since = local.session_failure.map_or(now, |(since, _)| since);
                local.session_failure = failure.map(|failure| (since, failure));
            }
            Event::Observed(Observation::SessionsBegan { named, postmaster_started }) => {
                local.session_failure = None;
                if !planted(Plant::FirstSessionIsRestart) {
                    self.rename_postmaster(*named, *postmaster_started);
                }
            }
            Event::Decided(Decision::AutomaticRestartOrdered { .. }) => {
                let recent =
                    local.restarted.filter(|(at, _)| now.nanos_since(*at) < 2 * RESTART_INTERVAL_MAX.0);
                let interval = recent.map_or(RESTART_INTERVAL_MIN, |(_, last)| Nanos(2 * last.0));
                local.restarted = Some((now, interval.min(RESTART_INTERVAL_MAX)));
            }
            _ => {}
        }
    }

    /// E21: another start time would otherwise be taken for a restart, which voids what is known about the instance.
    fn rename_postmaster(&mut self, from: i64, to: i64) {
        let local = &mut self.local;
        let names = [
            Some(&mut local.last_started),
            local.answer.as_mut().map(|it| &mut it.postmaster_started),
            local.receiver_ran_in.as_mut(),
            local.superseded.as_mut(),
            Some(&mut self.quorum_commit.setting.postmaster),
        ];
        names.into_iter().flatten().filter(|name| **name == from).for_each(|name| *name = to);
        self.data.state.apply(Transition::PostmasterRenamed { from, to });
    }

    /// E21: returns why the local standby grants no session, if its answers come from its files and processes.
    pub fn sessionless(&self) -> Option<SessionFailure> {
        self.local.session_failure.map(|(_, failure)| failure).filter(SessionFailure::is_of_recovery)
    }

    /// Returns whether the local instance, also as a standby, is known to accept no new session.
    pub fn refuses_sessions(&self) -> bool {
        self.local.session_failure.is_some()
    }

    /// Returns the start time that names the running postmaster, and whether it is in recovery. An instance that has refused
    /// every session of this process is judged by its files.
    pub fn local_run(&self) -> Option<(i64, bool)> {
        let answered = self.answer().map(|a| (a.postmaster_started, a.in_recovery));
        let refused = self.local.session_failure.map(|(_, f)| (f.postmaster_started, self.local.sealed));
        answered.or(refused).filter(|_| !self.is_unidentified())
    }

    /// Returns when the local instance is due for a restart because it accepts no new session.
    pub fn restart_due(&self) -> Result<BootNanos, NoRestart> {
        let is_primary = self.leadership.tenure.is_some();
        if is_primary && self.can_be_replaced() {
            return Err(NoRestart::Replaced);
        }
        let curable = self.local.session_failure.filter(|(_, failure)| failure.restart_helps);
        let (since, failure) = curable.ok_or(NoRestart::WouldNotHelp)?;
        let is_managed = self.announced().is_some()
            && !self.settings.is_shadow()
            && !self.has_left(self.me())
            && self.local_run().is_some_and(|(_, in_recovery)| in_recovery || is_primary);
        if !is_managed || !self.settings.automatic || self.pause_known().is_some() {
            return Err(NoRestart::NotAutomatic);
        }
        // L9: a primary comes back sealed. Until then, its open sessions can still write.
        let is_electable = self.needs_naming().is_none()
            && !self.is_unguarded()
            && !self.health.log_stalled
            && !self.health.quarantined
            && self.is_quorum(|m| self.is_able(m));
        if is_primary && !is_electable {
            return Err(NoRestart::NotElectable);
        }
        let due = since.plus_nanos(failure.allowed.0);
        match self.local.restarted {
            Some(_) if self.answer().is_none() => Err(NoRestart::DidNotHelp),
            Some((at, interval)) => Ok(due.max(at.plus_nanos(interval.0))),
            None => Ok(due),
        }
    }

    /// Returns how many voters could vote now, as far as this member knows.
    pub fn able_voters(&self) -> usize {
        self.settings.ids().filter(|m| self.votes(*m) && self.is_able(*m)).count()
    }

    /// Returns whether `member` could vote now, as far as this member knows.
    pub fn is_able(&self, member: MemberId) -> bool {
        if member == self.me() {
            self.ability().is_ok()
        } else {
            self.heard_in_term(member).is_some_and(|h| h.able.is_ok())
        }
    }

    /// Returns a member's heartbeat, if that member knows the newest primary.
    fn heard_in_term(&self, member: MemberId) -> Option<&Heartbeat> {
        self.heartbeat(member).filter(|h| h.announced.map(|a| a.term) == Some(self.announced_term()))
    }
}
