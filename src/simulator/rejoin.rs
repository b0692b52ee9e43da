//! Simulates `pgfo rejoin`: the data is replaced with that of the primary, while the daemon keeps running with its log. This
//! module makes no decisions.

use super::automatic_rejoin::{POLL, REJOIN_MAX};
use super::fact::Fact;
use super::fault::Moment;
use super::node::Node;
use super::postgres::{Fit, Postgres};
use super::time::SimNanos;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::rejoin::{News, Outcome, RejoinReport, RejoinRequest, RunId, Step};
use pgfo_events::{MemberId, Observation, OperatorRequest};
use std::sync::Arc;

/// The range of times, in microseconds, from the stop of PostgreSQL until it is started again.
const REWINDS_US: (u64, u64) = (300_000, 4_000_000);

impl World {
    /// Requests a rejoin through the daemon of `at`. Like the real daemon, it forwards no request that concerns itself or the
    /// primary.
    pub(super) fn ask_for_rejoin(&mut self, at: MemberId, member: MemberId) {
        let run = RunId(self.fresh());
        let announced = self.node(at).view().and_then(|view| view.announced());
        let Some(winner) = announced.filter(|winner| ![at, winner.primary].contains(&member)) else { return };
        let request =
            RejoinRequest { run, term: winner.term, dry_run: false, rebuild: true, timeout: Nanos(0) };
        self.asked(at, OperatorRequest::Rejoin { member, request });
    }

    /// Returns whether the standby streams from a primary, and has reached its timeline.
    pub(super) fn has_rejoined(&self, id: MemberId) -> bool {
        let streams = |p: &Postgres| {
            let is_on_timeline =
                |source| self.node(source).postgres.as_ref().is_some_and(|it| it.branch == p.branch);
            !p.spoilt
                && !p.of_other_system
                && p.receiver.is_some_and(|r| {
                    !r.loops && is_on_timeline(r.source) && self.writers().contains(&r.source)
                })
        };
        self.node(id).postgres.as_ref().is_some_and(streams)
    }

    /// Returns whether another standby has this member as its upstream. PostgreSQL would let that standby continue from its
    /// current data, whichever branch it is on (E3).
    pub(super) fn is_upstream(&self, id: MemberId) -> bool {
        let has_left = |other| self.node(id).view().is_some_and(|view| view.has_left(other));
        let returns = |n: &&Node| (n.powered || self.scenario.stays_down != Some(n.id)) && !has_left(n.id);
        let mut others =
            self.nodes.iter().filter(|n| n.id != id).filter(returns).filter_map(|n| n.postgres.as_ref());
        others.any(|p| !p.held && p.in_recovery && p.upstream == Some(id))
    }

    /// Returns the primary that the member's daemon names, unless the real command would refuse to follow it.
    pub(super) fn rejoin_source(&self, id: MemberId) -> Option<MemberId> {
        let view = self.node(id).view().filter(|view| !view.lease_is_valid())?;
        view.primary()
            .filter(|p| *p != id && self.writers().contains(p) && self.network.streams(self.now(), id, *p))
    }

    /// Runs the rejoin.
    pub(super) fn rejoin(&mut self, id: MemberId, run: RunId) {
        let Some(source) = self.rejoin_source(id) else { return };
        let of = |m: MemberId| self.node(m).postgres.as_ref();
        let Some((own, theirs)) = of(id).zip(of(source)) else { return };
        if self.has_rejoined(id) {
            return self.report_stream(id, run);
        }
        if self.is_upstream(id) {
            return;
        }
        let follows =
            !own.spoilt && self.histories.fit(own.branch, own.lsn, theirs.branch, theirs.lsn) == Fit::Streams;
        let (place, running) =
            (if follows { (own.branch, own.lsn) } else { (theirs.branch, theirs.lsn) }, own.run);
        self.log_line(|_| format!("-- m{} rejoins m{}", id.0, source.0));
        self.fact(Fact::MovedToTimeline { member: id });
        self.reach_moment(Moment::Rejoin, id);
        let until = self.now().plus(self.takes_us(id, REWINDS_US.0, REWINDS_US.1));
        let report = RejoinReport::new(run, News::Step(if follows { Step::PutBack } else { Step::Rewind }));
        self.deliver_when_running(id, Observation::RejoinReported(Arc::new(report)));
        self.at_postgres(id, |p| (p.signal, p.stopped_until) = (true, p.stopped_until.max(until)));
        self.postgres_killed(id, running);
        self.at_postgres(id, |p| {
            (p.branch, p.lsn, p.torn, p.damage) = (place.0, place.1, 0, None);
            (p.upstream, p.held, p.spoilt) = (Some(source), false, false);
        });
        if !follows {
            self.copy_setting(id, source);
            self.compare_data(id, pgfo_events::DataVerdict::Unrefuted);
        }
        self.node_mut(id).rebuilt_at = Some(until);
        self.queue.at(until, super::queue::Event::StartPostgres(id));
    }

    /// Runs the rejoin that the operator has requested.
    pub(super) fn rejoin_on_request(&mut self, id: MemberId, run: RunId) {
        let before = self.node(id).rebuilt_at;
        self.rejoin(id, run);
        if let Some(start) = self.node(id).rebuilt_at.filter(|at| Some(*at) != before) {
            self.queue.at(start, super::queue::Event::RejoinStarts(id, run));
        }
    }

    pub(super) fn report_start(&mut self, id: MemberId, run: RunId) {
        let report = RejoinReport::new(run, News::Step(Step::Start));
        self.deliver_when_running(id, Observation::RejoinReported(Arc::new(report)));
        self.await_stream(id, run, self.now().plus(REJOIN_MAX));
    }

    /// Reports the result of a requested rejoin once the standby streams. After `until`, the operator has to repeat the request.
    pub(super) fn await_stream(&mut self, id: MemberId, run: RunId, until: SimNanos) {
        if self.has_rejoined(id) {
            self.report_stream(id, run);
        } else if self.now() < until {
            self.queue.after(POLL, super::queue::Event::RejoinAwaits(id, run, until));
        }
    }

    fn report_stream(&mut self, id: MemberId, run: RunId) {
        let report = RejoinReport::new(run, News::Result(Outcome { streams: true, ..Outcome::default() }));
        self.deliver_when_running(id, Observation::RejoinReported(Arc::new(report)));
    }
}
