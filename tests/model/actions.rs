//! The actions that are possible in a state.

use super::bounds::{Bounds, MOMENT};
use super::commits::SyncMishap;
use super::state::{Envelope, Host, State, Task};
use super::steps::ClusterModel;
use pgfo_events::{Deadline, MemberId, Term};
use std::sync::Arc;

/// How a promotion fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    /// The promotion succeeds, but its outcome is reported as unknown.
    DoneButUnknown,
    /// The promotion has no effect, and its outcome is reported as unknown.
    NotDoneButUnknown,
    /// The promotion succeeds, but no outcome is reported.
    DoneUnreported,
}

/// A possible transition of the model.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    Arrives(Arc<Envelope>),
    Deadline(MemberId, Deadline),
    /// A deadline fires early.
    Early(MemberId, Deadline),
    /// A member's heartbeat is due.
    Beats(MemberId),
    /// A member receives the current heartbeat of another member.
    Hears(MemberId, MemberId),
    /// All other members respond to a member's pre-vote.
    IsAnswered(MemberId),
    /// A member's probes of the primary fail, including the heart massages.
    LosesSight(MemberId),
    /// The probes fail for all members that may lose contact with the primary.
    AllLoseSight,
    /// A member's probe of the primary succeeds.
    Sees(MemberId),
    /// A daemon probes its own PostgreSQL instance.
    ProbesOwn(MemberId),
    /// An actor performs a pending task.
    Does(MemberId, Task),
    Fails(MemberId, Term, Mishap),
    /// A standby receives all WAL that its upstream has.
    Streams(MemberId),
    Writes(MemberId),
    PostmasterDies(MemberId),
    /// A PostgreSQL instance that is down is started, as far as the guard allows.
    PostgresStarts(MemberId),
    /// A daemon dies and restarts, with its whole log or with only the flushed records. The host either keeps running or
    /// reboots.
    Crashes {
        member: MemberId,
        /// Whether the unflushed records survive.
        keeps_all: bool,
        /// Whether the host crashes together with the daemon.
        host: bool,
    },
    /// A daemon dies and restarts with a new log. The daemon notices the loss.
    LosesLog(MemberId),
    /// A member reloads a configuration with half the lease duration.
    Reloads(MemberId),
    /// The operator asks a primary to change the voters.
    ChangesVoters(MemberId),
    /// The operator asks a primary to switch over to the best placed standby.
    SwitchesOver(MemberId),
    /// The operator asks a primary to pause the cluster.
    Pauses(MemberId),
    /// The operator asks the paused primary to resume.
    Resumes(MemberId),
    /// The operator asks one member to request the rejoin of another member.
    WantsRejoin {
        at: MemberId,
        member: MemberId,
    },
    /// A daemon changes `synchronous_standby_names` as it has ordered.
    Synchronizes(MemberId, Option<SyncMishap>),
    /// The operator begins or ends the exclusion of a member from the synchronous standbys.
    Excludes {
        at: MemberId,
        member: MemberId,
    },
    /// The host of a primary or a winner is lost for good.
    LosesHost(MemberId),
    TimePasses,
}

impl ClusterModel {
    /// Appends the actions that are possible in a state.
    pub fn actions(&self, s: &State, out: &mut Vec<Action>) {
        if s.ghosts.broken.is_some() {
            return;
        }
        let b = &self.bounds;
        let spent = &s.spent;
        out.extend(s.network.iter().cloned().map(Action::Arrives));
        for id in self.there(s) {
            let host = &s.hosts[usize::from(id.0)];
            self.of_daemon(s, id, host, out);
            self.of_postgres(s, id, host, out);
            self.of_quorum_commit(s, id, host, out);
            if Bounds::within(b.mortal, id) {
                if spent.crashes < b.crashes {
                    for host_too in [false, true].into_iter().filter(|h| b.hosts || !h) {
                        out.push(Action::Crashes { member: id, keeps_all: true, host: host_too });
                        if host.durable.is_some() {
                            out.push(Action::Crashes { member: id, keeps_all: false, host: host_too });
                        }
                    }
                }
                if spent.reloads < b.reloads {
                    out.push(Action::Reloads(id));
                }
                if spent.log_losses < b.log_losses {
                    out.push(Action::LosesLog(id));
                }
            }
        }
        if spent.outages < b.outages {
            out.push(Action::AllLoseSight);
        }
        if spent.ticks < b.ticks && self.next_moment(s).is_some() {
            out.push(Action::TimePasses);
        }
    }

    fn of_daemon(&self, s: &State, id: MemberId, host: &Host, out: &mut Vec<Action>) {
        let b = &self.bounds;
        let view = host.mind.view();
        let soon = host.boot(s.now).0 + MOMENT / 2;
        let due = host.mind.deadlines.iter().filter(|d| d.1.0 < soon);
        out.extend(due.map(|d| Action::Deadline(id, d.0)));
        if b.early {
            let not_due = host.mind.deadlines.iter().filter(|d| d.1.0 >= soon);
            out.extend(not_due.map(|d| Action::Early(id, d.0)));
        }
        let may =
            Bounds::within(b.beating, id) && (b.beats == 0 || host.beats.0 < s.now || host.beats.1 < b.beats);
        if may && (!b.prompt || self.beat_matters(id, host)) {
            out.push(Action::Beats(id));
        }
        for from in self.there(s).filter(|f| *f != id) {
            if b.gossip || !view.heard_from(from) {
                out.push(Action::Hears(id, from));
            }
        }
        if host.asking.is_some() {
            out.push(Action::IsAnswered(id));
        }
        if view.leadership.tenure.is_some() && usize::from(s.spent.voter_requests) < b.voter_requests.len() {
            out.push(Action::ChangesVoters(id));
        }
        if view.leadership.tenure.is_some() && s.spent.switchovers < b.switchovers {
            out.push(Action::SwitchesOver(id));
        }
        if view.leadership.tenure.is_some() && s.spent.pauses < b.pauses {
            out.push(Action::Pauses(id));
        }
        if view.hands_off() {
            out.push(Action::Resumes(id));
        }
        if let Some(winner) = view.announced().filter(|_| s.spent.rejoins < b.rejoins) {
            let others = (0..b.data).map(MemberId).filter(|member| ![id, winner.primary].contains(member));
            out.extend(others.map(|member| Action::WantsRejoin { at: id, member }));
        }
        let target = view.primary().unwrap_or(MemberId(0));
        let blind = Bounds::within(b.blind, id) && b.outages == 0;
        if blind && target != id && !view.primary_status.verdict.is_down() {
            out.push(Action::LosesSight(id));
        }
        let there = s.hosts[usize::from(target.0)].postgres;
        if b.sight && target != id && there.is_some_and(|p| p.writes()) {
            out.push(Action::Sees(id));
        }
    }

    /// Returns whether a heartbeat does more than show that the member is alive. It does if it renews a lease, opens a
    /// pre-vote, or reports a flush of the log, which matters only for renewals.
    fn beat_matters(&self, id: MemberId, host: &Host) -> bool {
        let view = host.mind.view();
        let idle = host.mind.promoter().is_idle();
        let may_run =
            Bounds::within(self.bounds.candidates, id) && idle && view.primary_status.verdict.is_down();
        let unflushed = self.bounds.ticks > 0 && view.unflushed() != (false, false, false);
        view.leadership.tenure.is_some() || may_run || unflushed
    }

    fn of_quorum_commit(&self, s: &State, id: MemberId, host: &Host, out: &mut Vec<Action>) {
        let (b, view) = (&self.bounds, host.mind.view());
        let Some(own) = &host.replication else { return };
        if own.changes_next() == Some(true) {
            out.push(Action::Synchronizes(id, None));
            if s.spent.sync_faults < b.sync_faults {
                out.extend(
                    [SyncMishap::DoneButUnknown, SyncMishap::ShownOnly]
                        .map(|m| Action::Synchronizes(id, Some(m))),
                );
            }
        }
        if own.store.is_some() {
            out.push(Action::Streams(id));
        }
        let Some(term) = view.leadership.tenure else { return };
        if term == view.announced_term() && s.spent.exclusions < b.exclusions {
            let standbys = b.ids().filter(|m| *m != id && (m.0 < b.data || b.wal_store));
            out.extend(standbys.map(|member| Action::Excludes { at: id, member }));
        }
        if s.spent.lost_hosts.count_ones() < u32::from(b.host_losses) {
            out.push(Action::LosesHost(id));
        }
    }

    fn of_postgres(&self, s: &State, id: MemberId, host: &Host, out: &mut Vec<Action>) {
        let (b, spent) = (&self.bounds, &s.spent);
        for task in &host.tasks {
            out.push(Action::Does(id, *task));
            if let (Task::Promote(term, _), true) = (task, spent.promotion_faults < b.promotion_faults) {
                let all = [Mishap::DoneButUnknown, Mishap::NotDoneButUnknown, Mishap::DoneUnreported];
                out.extend(all.map(|m| Action::Fails(id, *term, m)));
            }
        }
        let Some(p) = host.postgres else { return };
        // A daemon need not probe again if the result would be the same as last time.
        if host.mind.view().local.answer != p.up.then(|| p.answer(&s.lines)) {
            out.push(Action::ProbesOwn(id));
        }
        if p.receiver.is_some() {
            out.push(Action::Streams(id));
        }
        if p.writes() && spent.writes < b.writes {
            out.push(Action::Writes(id));
        }
        if p.writes() && spent.deaths < b.deaths {
            out.push(Action::PostmasterDies(id));
        }
        // A rejoin prevents any other start of PostgreSQL.
        let is_rewound = host.tasks.iter().any(|task| matches!(task, Task::PutBack(_)));
        if !p.up && !is_rewound && spent.starts < b.starts {
            out.push(Action::PostgresStarts(id));
        }
    }
}
