//! The parts of a view that distinguish states. The hash establishes identity. It omits the settings, which do not change
//! within a run, and fields that only date or explain something. The shape determines future behavior. It also omits numbers
//! that are only identifiers, and treats all past instants as equal.

use super::{MemberView, Peer};
use crate::{Shape, request};
use core::hash::{Hash, Hasher};
use pgfo_events::{FreezeOutcome, ProbeReport};

impl Hash for MemberView {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.process.hash(state);
        self.started_at.hash(state);
        self.unflushed().hash(state);
        (self.health.log_stalled, self.health.quarantined, self.membership.forgetful, self.revision)
            .hash(state);
        (&self.membership.roster, &self.membership.roster_agreed, self.membership.silence_owed).hash(state);
        self.winners.history.hash(state);
        let primary = &self.primary_status;
        (primary.verdict, primary.unidentified_in, primary.confirmed_gone).hash(state);
        (&self.voting.voted, &self.voting.freeze, self.voting.term_frozen).hash(state);
        (self.voting.promised_boot, self.health.duplicate).hash(state);
        (&self.voting.promise, self.voting.released, self.voting.promise_longest, self.voting.silent_until)
            .hash(state);
        (&self.pauses.paused, &self.pauses.pause_confirmed, &self.pauses.resumed).hash(state);
        (&self.data.state, self.data.attached, &self.leadership.promotion_failed_at).hash(state);
        (&self.leadership.tenure, &self.leadership.lease).hash(state);
        (&self.local, &self.instance.last_answer, self.data.streamed_until_frozen.is_some()).hash(state);
        self.own_unserved().hash(state);
        (&self.instance.unit, self.leadership.cut_off_at, self.data.left_at, self.returning_wal_end())
            .hash(state);
        self.peers.hash(state);
        (
            &self.instance.unidentified,
            &self.leadership.begun_switchover,
            &self.leadership.refused_switchover,
            &self.pauses.planned_pause,
        )
            .hash(state);
        (&self.membership.listed, &self.membership.listed_agreed, self.membership.kept_edition).hash(state);
        self.adoption.hash(state);
        (self.data.claim, self.data.missing_slots, self.failed_in(self.me())).hash(state);
        if let Some(suspended) = self.suspended() {
            suspended.hash(state);
        }
        self.data.verdict.hash(state);
        if !crate::layout::is_default(&self.reach) {
            self.reach.hash(state);
        }
        if self.quorum_commit.state.is_some() {
            self.quorum_commit.hash(state);
        }
    }
}

impl Hash for Peer {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.connected.hash(state);
        self.verdict.hash(state);
        if let Some(h) = &self.heartbeat {
            (h.announced, h.verdict, h.term_seen).hash(state);
            (h.roster_number, h.incarnation).hash(state);
            h.postgres.is_some_and(|p| p.alive).hash(state);
        }
    }
}

impl MemberView {
    /// Returns which of these records are not flushed yet: a binding grant, a winner, and this member's own announcement.
    pub fn unflushed(&self) -> (bool, bool, bool) {
        let not = |at| at > self.flushed;
        (not(self.voting.bound_at), not(self.winners.winner_at), not(self.winners.announced_at))
    }

    /// Adds the view to the shape. The view must have a history, because heartbeats carry more relevant information before the
    /// first primary. Every received heartbeat is treated as fresh.
    pub fn project(&self, s: &mut Shape<'_>) {
        s.put("process", self.process);
        s.put("unflushed", self.unflushed());
        s.put("ability", (self.health.log_stalled, self.health.quarantined, self.membership.forgetful));
        s.put(
            "roster",
            (&self.membership.roster, &self.membership.roster_agreed, self.membership.silence_owed),
        );
        s.put(
            "listed",
            (&self.membership.listed, &self.membership.listed_agreed, self.membership.kept_edition),
        );
        s.put("history", &self.winners.history);
        s.put("adoption", self.adoption);
        s.put("suspended", self.suspended());
        s.put("verdict", self.primary_status.verdict);
        s.put("voted", self.voting.voted.map(|v| (v.candidate, request(&v.ask))));
        s.put("term_frozen", self.voting.term_frozen);
        if let Some(f) = &self.voting.freeze {
            let outcome = f.outcome.as_ref().map(|o| {
                let seen = !matches!(o, FreezeOutcome::NotObserved { .. });
                (seen, o.frozen().map(|f| (f.lsn, f.settled, f.timeline, f.system_id)))
            });
            s.put("freeze", (f.term, outcome));
        }
        if let Some(p) = &self.voting.promise {
            // The end of a candidacy clears the promise that came with its vote, but not a later promise.
            let of_vote = self.voting.voted.is_some_and(|v| v.ask.number == p.number);
            s.put("promise", (p.holder, p.term, of_vote, self.may_be_clone(p.holder)));
        }
        s.maybe("promise_until", self.voting.promise.map(|p| p.until));
        s.put("released", self.voting.released);
        s.put("promise_longest", self.voting.promise_longest);
        s.instant("silent_until", self.voting.silent_until);
        s.put("paused", (&self.pauses.paused, &self.pauses.pause_confirmed, &self.pauses.resumed));
        s.put("planned_pause", self.pauses.planned_pause.as_ref().map(|p| (p.pause, p.until > p.since)));
        s.put(
            "giving_over",
            self.leadership.begun_switchover.as_ref().map(|g| (g.term, g.to, g.given_up.is_some(), g.stop)),
        );
        s.put("lineage", self.data.attached);
        self.data.state.project(s);
        let pause = self.pause_after_failed_promotion();
        s.maybe("promotion_failed_at", self.leadership.promotion_failed_at.map(|at| at.plus_nanos(pause)));
        s.put("tenure", self.leadership.tenure);
        s.put("lease", self.leadership.lease.map(|l| l.term));
        s.maybe("lease_until", self.leadership.lease.map(|l| l.until));
        let l = &self.local;
        let signs = matches!(l.report, Some(ProbeReport::Answered(_) | ProbeReport::Alive(_)));
        s.put("local", (l.runs, l.sealed, l.report.is_some(), signs, l.started_since_fence));
        s.put("answer", (l.answer, l.receiver_ran_in, l.last_started, l.sender));
        // The age of an answer matters only after several heartbeats, and no heartbeat interval elapses in the model.
        s.put("last_answer", self.instance.last_answer);
        let evidence = 2 * self.settings.freeze_timeout.0 + 1;
        s.maybe("last_answer", self.data.streamed_until_frozen.map(|at| at.plus_nanos(evidence)));
        s.put("unserved", self.own_unserved().map(|u| (u.service, u.allowed)));
        s.maybe("unserved", self.own_unserved().map(|u| u.ends()));
        s.put("stranger", &self.instance.unidentified);
        let waited = self.settings.lease_duration.0 + 1;
        s.maybe("cut_off", self.leadership.cut_off_at.map(|at| at.plus_nanos(waited)));
        s.put("left", (&self.instance.unit, self.data.left_at));
        s.maybe("left", self.data.left_at.map(|_| self.started_at.plus_nanos(waited)));
        s.put("failed_in", self.failed_in(self.me()));
        self.project_quorum_commit(s);
        for p in &self.peers {
            self.project_peer(p, s);
        }
    }

    fn project_peer(&self, p: &Peer, s: &mut Shape<'_>) {
        // A verdict about an older primary is irrelevant, and the newest primary's term only increases.
        let verdict = p.verdict.filter(|v| v.0 >= self.announced_term());
        s.put("peer_verdict", (p.connected, verdict.map(|(term, v)| (term, v.is_down()))));
        let h = p.heartbeat.as_ref();
        let above = h.map(|h| h.term_seen).filter(|t| *t > self.term_seen().max(self.voting.released));
        s.put("peer_term", above);
        s.put("peer", h.map(|h| (h.incarnation, h.postgres.is_some_and(|p| p.alive))));
        s.put("failed_in", h.map(|h| h.extensions.failed_in).unwrap_or_default());
        // The WAL of a model is too short for E14, so only the position of a member that has just reconnected matters.
        let until = p.connected_at.plus_nanos(self.settings.lease_duration.0);
        if p.connected_at.0 > 0 && self.now < until {
            let standby = h.filter(|h| h.electable.is_ok()).and_then(|h| h.postgres);
            s.put("peer_returned", standby.map(|p| (p.timeline, p.received.max(p.replayed))));
            s.instant("peer_returned", until);
        }
        // Only a primary checks which members could take over from it, and which hold its pause.
        let h = h.filter(|_| self.leadership.tenure.is_some());
        let streams = h.and_then(|h| h.postgres).map(|p| p.streaming);
        s.put("peer_offers", (streams, h.map(|h| (h.electable.is_ok(), h.able.is_ok(), h.paused))));
    }
}
