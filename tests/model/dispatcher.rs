//! Models the tasks that the I/O actors of a daemon perform, and the outcomes that they report.

use super::actions::Mishap;
use super::commits::Commit;
use super::judge::RESUMED;
use super::state::{Postgres, State, Task};
use super::steps::ClusterModel;
use pgfo_core::Nanos;
use pgfo_events::{
    FenceOutcome, FollowOutcome, FreezeOutcome, GuardReport, Lsn, MemberId, Observation, PromotionOutcome,
    SwitchoverFailure, Term,
};

impl ClusterModel {
    pub(super) fn work(&self, s: &mut State, id: MemberId, task: Task) {
        if let Task::Promote(term, _) = task {
            return self.promote(s, id, term, None);
        }
        let host = &mut s.hosts[usize::from(id.0)];
        host.tasks.remove(&task);
        s.touched = true;
        match task {
            Task::ReportGone => {
                let sealed = host.postgres.is_some_and(|p| p.sealed);
                self.observe(s, id, &Observation::PostmasterGone { sealed });
            }
            Task::Fence => {
                host.guard.begin_fence();
                host.guard.fencing = false;
                Self::go_down(s, id, true);
                s.hosts[usize::from(id.0)].tasks.remove(&Task::ReportGone);
                let outcome = FenceOutcome {
                    sealed: true,
                    nothing_left: true,
                    killed: 0,
                    took: Nanos(0),
                    trouble: None,
                };
                self.observe(s, id, &Observation::FenceCompleted(outcome));
            }
            Task::Freeze(term) if host.store().is_some() => self.stop_store(s, id, term),
            Task::Freeze(term) => {
                let has_quorum_commit = host.replication.is_some();
                let Some(p) = &mut host.postgres else { return };
                let outcome = if !p.up {
                    FreezeOutcome::NothingRuns
                } else if p.in_recovery {
                    p.receiver = None;
                    let answer = p.answer(&s.lines);
                    let (lsn, system_id) = (answer.lsn(), answer.system_id);
                    // WAL from a WAL store may have led to a later timeline (Q9).
                    match answer.timeline.filter(|_| has_quorum_commit) {
                        Some(timeline) => FreezeOutcome::FrozenOn { lsn, settled: true, system_id, timeline },
                        None => FreezeOutcome::Frozen { lsn, settled: true, system_id },
                    }
                } else {
                    FreezeOutcome::NotObserved { why: "the instance is not a standby".to_owned() }
                };
                if has_quorum_commit && !p.up {
                    let end = Some(Lsn(p.lsn));
                    self.observe(s, id, &Observation::WalEndRead { end });
                }
                self.observe(s, id, &Observation::FreezeCompleted { term, outcome });
            }
            Task::ReportSuspended(term, since) => {
                self.observe(s, id, &Observation::GuardReported(GuardReport::Suspended { term, since }));
            }
            Task::Resume(since, until) => {
                let resumed = host.guard.resume(since, host.boot(s.now), until);
                let Some((p, report)) = host.postgres.as_mut().zip(resumed) else { return };
                (p.suspended, p.sealed) = (false, false);
                let term = host.guard.armed().map(|(term, _)| term);
                if s.ghosts.winners.iter().any(|(won, winner)| *winner != id && Some(*won) > term) {
                    s.break_it("L14", format!("member {} was resumed after another member had won", id.0));
                }
                self.pass(RESUMED);
                self.observe(s, id, &Observation::GuardReported(report));
            }
            Task::Drain => self.observe(s, id, &Observation::SwitchoverPrepared),
            Task::StopCleanly => self.stop_cleanly(s, id),
            Task::Rejoin => Self::stop_to_rejoin(s, id),
            Task::PutBack(source) => self.put_back(s, id, source),
            Task::Promote(..) => {}
            Task::Follow(term, primary) => self.follow(s, id, term, primary),
            Task::CatchUp(term, from) => self.catch_up(s, id, term, from),
        }
    }

    pub(super) fn promote(&self, s: &mut State, id: MemberId, term: Term, mishap: Option<Mishap>) {
        let host = &mut s.hosts[usize::from(id.0)];
        let of_term = |t: &Task| matches!(t, Task::Promote(of, _) if *of == term);
        let named = host.tasks.iter().find(|t| of_term(t)).copied();
        host.tasks.retain(|t| !of_term(t));
        s.touched = true;
        s.spent.promotion_faults += u8::from(mishap.is_some());
        let Some(p) = &mut host.postgres else { return };
        if let Some(Task::Promote(_, Some(asked))) = named
            && p.up
            && asked != p.started
        {
            let outcome = PromotionOutcome::Refused { asked, found: p.started };
            return self.observe(s, id, &Observation::PromotionCompleted { term, outcome, commands: vec![] });
        }
        let happens = p.up && p.in_recovery && mishap != Some(Mishap::NotDoneButUnknown);
        if happens {
            p.line = s.lines.fork(p.line, Lsn(p.lsn));
            p.in_recovery = false;
            p.sealed = false;
            p.receiver = None;
            p.opened_at = if host.replication.is_some() { p.lsn } else { 0 };
        }
        let line = s.lines.get(p.line);
        let outcome = match mishap {
            Some(Mishap::DoneUnreported) => return,
            Some(_) => PromotionOutcome::Unknown { why: "PostgreSQL did not answer in time".to_owned() },
            None if p.writes() => PromotionOutcome::Promoted {
                timeline: line.timeline,
                switched_at: line.parent.map_or(Lsn(p.lsn), |(_, at)| at),
                system_id: p.answer(&s.lines).system_id,
            },
            None => PromotionOutcome::Failed { why: "PostgreSQL is not running".to_owned() },
        };
        self.observe(s, id, &Observation::PromotionCompleted { term, outcome, commands: vec![] });
    }

    /// G3: every standby that streams from the primary has all of its WAL before the primary exits.
    fn stop_cleanly(&self, s: &mut State, id: MemberId) {
        if !s.hosts[usize::from(id.0)].postgres.is_some_and(|p| p.writes()) {
            let failure = SwitchoverFailure::GoesOn { why: "PostgreSQL is no longer a primary".to_owned() };
            return self.observe(s, id, &Observation::SwitchoverFailed(failure));
        }
        self.there(s).for_each(|standby| self.stream(s, standby));
        s.judge_commits();
        Self::go_down(s, id, true);
    }

    /// R1: the command follows the primary that its daemon currently names, and does not touch a standby that already streams
    /// from that primary.
    fn stop_to_rejoin(s: &mut State, id: MemberId) {
        let host = &s.hosts[usize::from(id.0)];
        let view = host.mind.view();
        let writes = |m: &MemberId| s.hosts[usize::from(m.0)].postgres.is_some_and(|p| p.writes());
        let Some(source) = view.primary().filter(|m| *m != id && !view.lease_is_valid() && writes(m)) else {
            return;
        };
        if host.postgres.is_some_and(|p| p.receiver != Some(source)) {
            Self::go_down(s, id, true);
            s.hosts[usize::from(id.0)].tasks.insert(Task::PutBack(source));
        }
    }

    /// Completes a rejoin. If the source is lost before it was read, the data stays unchanged.
    fn put_back(&self, s: &mut State, id: MemberId, source: MemberId) {
        let theirs = s.hosts[usize::from(source.0)].postgres.filter(|q| q.writes());
        if let Some((p, q)) = s.hosts[usize::from(id.0)].postgres.as_mut().zip(theirs) {
            (p.line, p.lsn, p.receiver) = (q.line, q.lsn, Some(source));
        }
        self.start(s, id);
        self.observe(s, id, &Observation::ReceiverSeen { from: theirs.map(|_| source) });
        self.check_own_postgres(s, id);
    }

    fn follow(&self, s: &mut State, id: MemberId, term: Term, primary: MemberId) {
        let source = s.hosts[usize::from(primary.0)].postgres;
        let lines = &s.lines;
        let Some(p) = &mut s.hosts[usize::from(id.0)].postgres else { return };
        let outcome = match source.filter(|q| q.writes() && p.up && p.in_recovery) {
            None => FollowOutcome::Failed { why: "the primary or the standby is not available".to_owned() },
            Some(q) => {
                let fork = lines.get(q.line).parent.filter(|(line, _)| *line == p.line);
                if q.line == p.line || fork.is_some_and(|(_, at)| p.lsn <= at.0) {
                    p.line = q.line;
                    p.receiver = Some(primary);
                    let timeline = lines.get(q.line).timeline;
                    FollowOutcome::Streaming { timeline, lsn: Some(Lsn(p.lsn)) }
                } else {
                    FollowOutcome::Diverged { why: "the standby has WAL past the fork point".to_owned() }
                }
            }
        };
        self.observe(s, id, &Observation::FollowCompleted { term, outcome, commands: vec![] });
    }

    fn catch_up(&self, s: &mut State, id: MemberId, term: Term, from: MemberId) {
        let source = s.hosts[usize::from(from.0)].postgres;
        let Some(p) = s.hosts[usize::from(id.0)].postgres else { return };
        let streamed =
            source.filter(|q| q.up && q.line == p.line).map(|q| Commit { line: q.line, lsn: q.lsn });
        // Q9: a WAL store also serves the later timelines that continue the standby's WAL.
        let stored = s.hosts[usize::from(from.0)].store().and_then(|store| store.end).map(|(end, _)| end);
        let stored = stored.filter(|end| s.lines.shared(p.line, end.line) >= Some(Lsn(p.lsn)));
        let outcome = match streamed.or(stored).filter(|_| p.up) {
            Some(end) => {
                s.hosts[usize::from(id.0)].postgres =
                    Some(Postgres { line: end.line, lsn: p.lsn.max(end.lsn), ..p });
                FollowOutcome::Streaming { timeline: s.lines.get(end.line).timeline, lsn: Some(Lsn(end.lsn)) }
            }
            None => FollowOutcome::Failed { why: "the source has another history".to_owned() },
        };
        self.observe(s, id, &Observation::CatchUpCompleted { term, outcome });
    }

    pub(super) fn stream(&self, s: &mut State, id: MemberId) {
        let at = usize::from(id.0);
        let Some(p) = s.hosts[at].postgres else { return self.fill_store(s, id) };
        let source = p.receiver.and_then(|r| s.hosts[usize::from(r.0)].postgres);
        let sent = |q: &Postgres| q.up || self.bounds.late_wal;
        if let Some(q) = source.filter(|q| sent(q) && q.line == p.line && q.lsn > p.lsn && p.up)
            && let Some(p) = &mut s.hosts[at].postgres
        {
            p.lsn = q.lsn;
            s.touched = true;
        }
    }
}
