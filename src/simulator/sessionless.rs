//! Simulates standbys that grant no session, and that their daemons inspect instead (E21).

use super::postgres::Postgres;
use super::world::World;
use pgfo_core::{MemberView, Nanos, Plant, planted};
use pgfo_events::{Actor, MemberId, Observation, ProbeReport, SessionFailure, SignOfLife};

/// The start time in `postmaster.pid` is this many microseconds earlier than the one that a session shows.
pub(super) const LOCK_FILE_EARLY: i64 = 400_000;

impl Postgres {
    /// Only the local daemon has an answer from an instance that grants no session.
    pub(super) fn unless_sessionless(&self, report: ProbeReport, is_local: bool) -> ProbeReport {
        let is_refused = self.sessionless.is_some() && (!is_local || planted(Plant::SessionlessIsDown));
        match report {
            ProbeReport::Answered(_) if is_refused => ProbeReport::Alive(SignOfLife::StartingUp),
            other => other,
        }
    }
}

impl World {
    pub(super) fn withhold_sessions(&mut self, running: bool, for_ms: u64) {
        let until = self.now().plus(Nanos::from_millis(for_ms));
        for p in self.nodes.iter_mut().filter_map(|node| node.postgres.as_mut()) {
            p.sessionless_until = until;
            p.sessionless = p.sessionless.or((running && p.in_recovery).then_some(0));
        }
    }

    /// Reports whether the local instance grants sessions, before an answer that names its postmaster as `answered`.
    pub(super) fn report_sessions(&mut self, id: MemberId, answered: Option<i64>) {
        let node = self.node(id);
        let Some(p) = node.postgres.as_ref().filter(|p| answered.is_none_or(|it| it == p.name())) else {
            return;
        };
        let named = node.view().and_then(MemberView::sessionless).map(|it| it.postmaster_started);
        let observation = match (p.sessionless, named) {
            (Some(early), _) => {
                Observation::SessionChecked(Some(SessionFailure::of_recovery(early == 0, p.name())))
            }
            (None, Some(named)) if p.started - named <= LOCK_FILE_EARLY => {
                Observation::SessionsBegan { named, postmaster_started: p.started }
            }
            (None, Some(_)) => Observation::SessionChecked(None),
            (None, None) => return,
        };
        self.observe(id, Actor::HeartbeatProber, observation);
    }
}
