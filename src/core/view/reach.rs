//! Whether clients and the other members can reach a member (E5), and which standby replaces a primary that clients cannot reach
//! (G6). Each member judges itself and announces the result in its heartbeats, so that all members use the same value.

use super::MemberView;
use crate::{BootNanos, Nanos, Plant, planted};
use core::cmp::Reverse;
use pgfo_events::prelude::*;
use pgfo_events::{
    ClientAccess, Decision, Event, Heartbeat, MemberId, NoSwitchover, Observation, Reach, ReachCheck,
};
use serde::{Deserialize, Serialize};

/// A network manager or a bond that reconfigures a link takes less time than this.
const LINK_SETTLES_MIN: Nanos = Nanos::from_millis(5_000);
/// The delay before the second attempt to switch over. It doubles with each attempt, because an attempt may end all sessions.
const RETRY_DELAY: Nanos = Nanos::from_millis(10_000);
const RETRY_DOUBLINGS_MAX: u32 = 5;
/// Replay backlogs that differ by less than one WAL segment count as equal.
const BACKLOG_STEP: u64 = 16 * 1024 * 1024;

/// The results of this process's own checks, and its attempts to switch over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LocalReach {
    clients: ClientAccess,
    missed: Vec<MemberId>,
    /// When the interface last went down or came up.
    link_changed_at: Option<BootNanos>,
    /// The number of switchovers that were ordered since then, and the earliest time for the next one.
    attempts: u32,
    retry_at: BootNanos,
    gives_way: bool,
    /// The value in this member's last heartbeat.
    announced: Reach,
}

impl LocalReach {
    fn is_down(&self) -> bool {
        self.clients == ClientAccess::InterfaceDown
    }
}

/// Why a primary that clients cannot reach keeps its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeepsRole {
    Paused,
    /// `failover.mode` is manual, or pgfo runs in shadow mode.
    Manual,
    /// Clients could not reach any standby either.
    NoneReachable,
    /// The other members cannot connect to the PostgreSQL of a standby that clients could reach.
    Missed(MemberId),
    /// A standby that clients could reach cannot take over.
    Forbidden(NoSwitchover),
}

impl MemberView {
    /// E5: returns whether a member's last heartbeat says that clients or the other members cannot reach it. The heartbeat may be
    /// of any age, and this member's own one counts for itself.
    pub fn is_hard_to_reach(&self, member: MemberId) -> bool {
        self.reach_of(member).is_some_and(Reach::is_hard)
    }

    /// Returns what a member announced in its last heartbeat.
    pub fn reach_of(&self, member: MemberId) -> Option<&Reach> {
        if member == self.me() {
            return Some(&self.reach.announced);
        }
        self.peer(member)?.heartbeat.as_ref().map(|heartbeat| &heartbeat.extensions.reach)
    }

    /// Returns the value for this member's next heartbeat.
    pub(crate) fn own_reach(&self) -> Reach {
        let own = &self.reach;
        let primary_has_address = || {
            let primary = self.primary().filter(|primary| *primary != self.me());
            primary.and_then(|it| self.reach_of(it)).is_some_and(|it| !it.clients.is_unknown())
        };
        let is_settling =
            own.link_changed_at.is_some_and(|at| self.now.nanos_since(at) < self.link_settles().0);
        let clients = match own.clients {
            ClientAccess::Unknown if self.settings.has_postgres() && primary_has_address() => {
                ClientAccess::NotReady
            }
            // G6: when a switch restarts, the links of the standbys may come up before that of the primary.
            clients if clients.can_serve() && is_settling => ClientAccess::NotReady,
            clients => clients,
        };
        // I4: no member can connect to an instance that fails every new session.
        let is_missed = self.is_missed() || self.refuses_sessions();
        Reach { clients, missed: own.missed.clone(), is_missed, gives_way: own.gives_way }
    }

    /// Returns whether all members that would remain after a failover cannot connect to the local PostgreSQL instance. The primary's
    /// report is left out, so that the result does not change when the primary fails.
    fn is_missed(&self) -> bool {
        let others = self.settings.others().filter(|m| self.primary() != Some(*m) && !self.has_left(*m));
        let misses = |heartbeat: &Heartbeat| heartbeat.extensions.reach.missed.contains(&self.me());
        let mut reports = others.filter_map(|m| self.heartbeat(m)).map(misses);
        reports.next() == Some(true) && reports.all(|misses| misses)
    }

    /// Returns how long an interface has to be down or up before the change counts (G6).
    pub fn link_settles(&self) -> Nanos {
        self.settings.lease_duration.max(LINK_SETTLES_MIN)
    }

    /// G6: returns for how long the local interface has been down, if an attempt to switch over is due.
    pub(crate) fn unreachable_for(&self) -> Option<Nanos> {
        let since = self.reach.link_changed_at.filter(|_| self.reach.is_down())?;
        let down_for = Nanos(self.now.nanos_since(since));
        let has_lasted = down_for >= self.link_settles() || planted(Plant::FlapSwitchesOver);
        (has_lasted && self.now >= self.reach.retry_at).then_some(down_for)
    }

    /// G6: returns the standby that should replace a primary that clients cannot reach.
    ///
    /// # Errors
    /// Returns why the primary keeps its role, as far as this member knows.
    pub fn reachable_successor(&self) -> Result<MemberId, KeepsRole> {
        if self.pause_known().is_some() {
            return Err(KeepsRole::Paused);
        }
        if !self.settings.automatic || self.settings.is_shadow() {
            return Err(KeepsRole::Manual);
        }
        let clients = |m: MemberId| self.reach_of(m).map(|it| it.clients).unwrap_or_default();
        let is_reachable = |m: &MemberId| {
            if planted(Plant::SwitchesToUnreachable) {
                return true;
            }
            clients(*m).can_serve()
        };
        let standbys = self.settings.ids().filter(|m| self.primary() != Some(*m) && !self.has_left(*m));
        let able = standbys.clone().filter(|m| is_reachable(m) && self.may_replace_unreachable(*m).is_ok());
        if let Some(best) = self.forecast(able.map(|m| self.contender(m, None))).favorite() {
            return Ok(best);
        }
        let ranked = standbys.filter(is_reachable).map(|m| {
            let is_ready = clients(m) == ClientAccess::Ready;
            let rank = (is_ready, Reverse(self.backlog_steps(m)), self.preference_of(m), Reverse(m));
            (self.may_replace_unreachable(m).map(|()| m), rank)
        });
        let best = ranked.max_by_key(|(checked, rank)| (checked.is_ok(), *rank));
        best.map_or(Err(KeepsRole::NoneReachable), |(checked, _)| checked)
    }

    fn may_replace_unreachable(&self, member: MemberId) -> Result<(), KeepsRole> {
        self.can_take_over(member, false).map_err(KeepsRole::Forbidden)?;
        // G8: no operator has consented to this switchover.
        self.require_sound(member, false).map_err(KeepsRole::Forbidden)?;
        // An operator's switchover accepts a lagging standby, but that reason hides the standby's manual mode.
        if let Some(Err(why)) = self.heartbeat(member).map(|heartbeat| heartbeat.electable) {
            return Err(KeepsRole::Forbidden(NoSwitchover::NotElectable { member, why }));
        }
        match self.reach_of(member).is_some_and(|it| it.is_missed) {
            true => Err(KeepsRole::Missed(member)),
            false => Ok(()),
        }
    }

    fn backlog_steps(&self, member: MemberId) -> u64 {
        let postgres = super::instances::postgres_of(self, member);
        let positions = postgres.and_then(|it| it.received.zip(it.replayed));
        positions.map_or(0, |(received, replayed)| received.0.saturating_sub(replayed.0) / BACKLOG_STEP)
    }

    /// G6: returns why the switchover to `to` has lost its purpose, if no operator requested it.
    pub(crate) fn needless_switchover(&self, to: MemberId) -> Option<&'static str> {
        let can_serve = self.reach_of(to).is_some_and(|it| it.clients.can_serve());
        if !self.reach.gives_way || planted(Plant::SwitchesToUnreachable) {
            None
        } else if !self.reach.is_down() {
            Some("the interface of its virtual address is up again")
        } else {
            (!can_serve).then_some("clients could no longer reach the successor")
        }
    }

    pub(super) fn fold_reach(&mut self, event: &Event) {
        match event {
            Event::Observed(Observation::ProcessStarted(_)) => self.reach = LocalReach::default(),
            Event::Observed(Observation::ReachChecked(ReachCheck::Missed(members))) => {
                self.reach.missed.clone_from(members);
            }
            Event::Observed(Observation::ReachChecked(ReachCheck::Clients(clients))) => {
                let own = &mut self.reach;
                if own.is_down() != (*clients == ClientAccess::InterfaceDown) {
                    (own.link_changed_at, own.attempts, own.retry_at) = (Some(self.now), 0, BootNanos(0));
                }
                own.clients = *clients;
            }
            // A former primary keeps announcing the reason for its switchover until its interface is up.
            Event::Observed(Observation::HeartbeatDue { .. }) if self.reach.gives_way => {
                self.reach.gives_way =
                    self.successor().is_some() || self.reach.is_down() && self.leadership.tenure.is_none();
            }
            Event::Decided(Decision::SwitchoverNeeded { .. }) => {
                let own = &mut self.reach;
                own.retry_at = self.now.plus_nanos(RETRY_DELAY.0 << own.attempts.min(RETRY_DOUBLINGS_MAX));
                (own.attempts, own.gives_way) = (own.attempts.saturating_add(1), true);
            }
            Event::Decided(Decision::SwitchoverGivenUp { .. }) => self.reach.gives_way = false,
            Event::Decided(Decision::HeartbeatSent(heartbeat)) => {
                self.reach.announced.clone_from(&heartbeat.extensions.reach);
            }
            _ => {}
        }
    }
}
