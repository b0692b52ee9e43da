//! Remembers the planned work that the view does not show: restarts, and the aftermath of a switchover or a membership change.
//!
//! A member announces its own restarts to the others with a call. A notice ends when the member's heartbeats are normal again. No
//! decision depends on it, and a notice that is lost only makes a monitor report the work as a fault.

use super::sync_watch::SyncWatch;
use crate::calls::Calls;
use crate::health::replay::ReplaySpeeds;
use crate::health::stalls::Stalls;
use pgfo_api::assessment::WorkKind;
use pgfo_api::call::{Access, Call};
use pgfo_core::MemberView;
use pgfo_events::{
    Decision, Event, Heartbeat, MemberId, Message, Observation, ProbeReport, Record, Refusal, Settings,
    Switchover, Term, Unelectable,
};
use serde::{Deserialize, Serialize};
use slog::{Logger, warn};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The default timeout of `pgfo restart`.
const RESTART_MAX: Duration = Duration::from_secs(600);
/// How long a daemon may be absent. The lease that it waits out after its start is added.
const DAEMON_RESTART_MAX: Duration = Duration::from_secs(20);
/// How long the members may take to follow the new primary after a switchover.
const FOLLOW_MAX: Duration = Duration::from_secs(60);
/// Work has shown its effect on a member's heartbeats after this time, or has none.
const TAKES_EFFECT_WITHIN: Duration = Duration::from_secs(5);
/// A notice outlasts its work by this many heartbeats, because the other members notice the end later.
const LINGER_INTERVALS: u32 = 2;
/// A running standby may miss its probes for this many heartbeats before that needs an operator.
const UNANSWERED_MAX: u32 = 2;
/// An overdue notice is dropped after this time. Its faults remain.
const OVERDUE_KEPT_FOR: Duration = Duration::from_secs(24 * 3600);
/// The timeout for announcing work. It delays a clean shutdown if a member hangs.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(200);
/// The file in the run directory that tells the next daemon why its predecessor ended.
const FILE_NAME: &str = "planned-restart";

/// Notifies a member that the caller has begun planned work on its own host.
#[derive(Serialize, Deserialize)]
struct WorkBegun {
    kind: WorkKind,
}

impl Call for WorkBegun {
    const NAME: &'static str = "work-begun";
    const ACCESS: Access = Access::Open;
    type Reply = ();
}

/// Work that concerns one member. The kind `Pause` means that the paused primary's PostgreSQL was stopped cleanly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NoticeSeen {
    pub(crate) member: MemberId,
    pub(crate) kind: WorkKind,
    pub(crate) is_late: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NoticesSeen {
    pub(crate) notices: Vec<NoticeSeen>,
    pub(crate) has_just_resumed: bool,
    /// The time since the last member list was proposed.
    pub(crate) proposed_for: Option<Duration>,
}

struct Notice {
    member: MemberId,
    kind: WorkKind,
    begun: Instant,
    due: Instant,
    /// The term that a switchover ends, unless it was aborted.
    term: Option<Term>,
    has_had_effect: bool,
    /// Since when the member's heartbeats have been normal again.
    normal_since: Option<Instant>,
    ended: Option<Instant>,
}

#[derive(Default)]
struct Known {
    notices: Vec<Notice>,
    /// The members whose last heartbeat was normal. Work on the whole cluster explains no fault that is older than the work.
    normal: BTreeSet<MemberId>,
    /// How many heartbeats in a row have reported that a member's PostgreSQL does not answer.
    unanswered: BTreeMap<MemberId, u32>,
    resumed: Option<Instant>,
    /// The edition of the proposed member list, and when it was first seen.
    proposed: Option<(u32, Instant)>,
}

#[derive(Clone, Default)]
pub(crate) struct Notices {
    known: Rc<RefCell<Known>>,
    /// The last work that this member has begun.
    own: watch::Sender<Option<WorkKind>>,
    /// The changes of the synchronous standbys.
    pub(crate) sync: SyncWatch,
    replay: Rc<RefCell<ReplaySpeeds>>,
    stalls: Rc<RefCell<Stalls>>,
}

impl Notices {
    /// Processes a record from this member's event log.
    pub(crate) fn see(&self, record: &Record, settings: &Settings) {
        self.sync.see(record);
        let known = || self.known.borrow_mut();
        let hear = |member, heartbeat: &Heartbeat| {
            known().hear(member, heartbeat, settings, Instant::now());
            self.replay.borrow_mut().hear(member, heartbeat.postgres.as_ref(), record.boot);
            self.stalls.borrow_mut().hear(member, heartbeat, record.boot);
        };
        match &record.event {
            Event::Observed(Observation::MessageReceived { from, message, .. }) => match message {
                Message::Heartbeat(heartbeat) => hear(*from, heartbeat),
                Message::SwitchoverBegun(switchover) => known().switch_over(switchover),
                Message::SwitchoverGivenUp { .. } => known().abort_switchover(),
                _ => {}
            },
            Event::Observed(Observation::PostgresLeft { clean_shutdown: true, .. }) => {
                self.own.send_replace(Some(WorkKind::Pause));
            }
            Event::Observed(Observation::ProbeCompleted {
                target,
                report: ProbeReport::Answered(answer),
                ..
            }) if !answer.in_recovery => {
                self.stalls.borrow_mut().see_primary(*target, answer.received);
            }
            Event::Observed(_) => {}
            Event::Decided(decision) => match decision {
                Decision::HeartbeatSent(heartbeat) => hear(settings.me, heartbeat),
                Decision::RestartOrdered { .. } => _ = self.own.send_replace(Some(WorkKind::Restart)),
                Decision::SwitchoverOrdered { switchover, .. } => known().switch_over(switchover),
                Decision::SwitchoverGivenUp { .. } => known().abort_switchover(),
                Decision::PauseEnded(_) => known().resumed = Some(Instant::now()),
                Decision::MembersProposed(listed) | Decision::MembersAccepted { listed, .. } => {
                    let (mut known, edition) = (known(), listed.list.edition);
                    known.proposed =
                        known.proposed.filter(|it| it.0 == edition).or(Some((edition, Instant::now())));
                }
                Decision::MembersCommitted(_) | Decision::MembersAdopted(_) => {
                    let mut known = known();
                    for member in known.normal.clone() {
                        known.begin(
                            member,
                            WorkKind::MembershipChange,
                            limit(WorkKind::MembershipChange, settings),
                        );
                    }
                }
                _ => {}
            },
        }
    }

    pub(crate) fn seen(&self, settings: &Settings, now: Instant) -> NoticesSeen {
        let known = self.known.borrow();
        let current = known.notices.iter().filter(|notice| !notice.is_over(settings, now));
        NoticesSeen {
            notices: current
                .map(|it| NoticeSeen { member: it.member, kind: it.kind, is_late: now > it.due })
                .collect(),
            has_just_resumed: known.resumed.is_some_and(|at| now - at < linger(settings)),
            proposed_for: known.proposed.map(|(_, at)| now - at),
        }
    }

    pub(crate) fn stalls(&self) -> Stalls {
        self.stalls.borrow().clone()
    }

    pub(crate) fn replay_speeds(&self) -> ReplaySpeeds {
        self.replay.borrow().clone()
    }

    /// Returns the members whose PostgreSQL has missed more than an occasional probe.
    pub(crate) fn long_silent(&self) -> Vec<MemberId> {
        let known = self.known.borrow();
        known
            .unanswered
            .iter()
            .filter(|(_, count)| **count > UNANSWERED_MAX)
            .map(|(member, _)| *member)
            .collect()
    }

    /// Accepts the announcements of all members, including this one.
    pub(crate) fn serve(&self, calls: &Calls, view: watch::Receiver<MemberView>) {
        let known = Rc::clone(&self.known);
        calls.serve(move |from, WorkBegun { kind }| {
            known.borrow_mut().begin(from, kind, limit(kind, &view.borrow().settings));
            async { Ok(()) }
        });
    }

    /// Announces each planned restart or stop of the local PostgreSQL instance, for as long as the daemon runs.
    pub(crate) async fn announce_own(self, calls: Calls, view: watch::Receiver<MemberView>) {
        let mut own = self.own.subscribe();
        own.mark_changed();
        while own.changed().await.is_ok() {
            let is_maintained = {
                let view = view.borrow();
                view.pauses.planned_pause.as_ref().is_some_and(|it| it.pause.primary == view.me())
            };
            let kind = own.borrow_and_update().filter(|kind| *kind != WorkKind::Pause || is_maintained);
            if let Some(kind) = kind {
                announce(&calls, &view, kind).await;
            }
        }
    }

    /// Continues the work for which the previous daemon ended, if it left a note.
    pub(crate) fn recall(&self, run_directory: &Path, settings: &Settings, logger: &Logger) {
        let path = run_directory.join(FILE_NAME);
        let read = pgfo_system::limited::read_to_string(&path)
            .and_then(|word| std::fs::remove_file(&path).map(|()| word));
        let word = pgfo_system::os::if_there(read).unwrap_or_else(|why| {
            warn!(logger, "could not read why the previous daemon ended"; "file" => %path.display(), "why" => %why);
            None
        });
        let Some(kind) = WorkKind::ALL.into_iter().find(|kind| word.as_deref() == Some(kind.word())) else {
            return;
        };
        let mut known = self.known.borrow_mut();
        for member in settings.ids().filter(|m| *m == settings.me || kind == WorkKind::MembershipChange) {
            known.begin(member, kind, limit(kind, settings));
        }
    }
}

/// Leaves a note that this daemon ends on purpose, so that the start of the next one counts as planned work.
pub(crate) fn leave_note(run_directory: &Path, kind: WorkKind, logger: &Logger) {
    if let Err(why) = std::fs::write(run_directory.join(FILE_NAME), kind.word()) {
        warn!(logger, "could not note that this restart is planned; monitors will report it as a fault"; "why" => %why);
    }
}

/// Notifies all members that this member has begun planned work.
pub(crate) async fn announce(calls: &Calls, view: &watch::Receiver<MemberView>, kind: WorkKind) {
    let members: Vec<MemberId> = view.borrow().settings.ids().collect();
    let asking: Vec<_> = members
        .into_iter()
        .map(|member| {
            let calls = calls.clone();
            actix::spawn(async move { calls.ask(member, &WorkBegun { kind }, ANNOUNCE_TIMEOUT).await })
        })
        .collect();
    for asked in asking {
        // A member that misses the announcement reports the work as a fault, which is the safe side.
        let _missed = asked.await;
    }
}

fn limit(kind: WorkKind, settings: &Settings) -> Duration {
    match kind {
        WorkKind::DaemonRestart | WorkKind::MembershipChange => {
            DAEMON_RESTART_MAX + Duration::from_nanos(settings.lease_duration.0)
        }
        _ => RESTART_MAX,
    }
}

fn linger(settings: &Settings) -> Duration {
    Duration::from_nanos(settings.heartbeat_interval.0) * LINGER_INTERVALS
}

/// Returns whether a heartbeat shows none of the effects of a restart.
fn is_normal(heartbeat: &Heartbeat) -> bool {
    let serves =
        heartbeat.postgres.is_some_and(|it| it.alive && (it.streaming || it.in_recovery == Some(false)));
    let is_starting = matches!(heartbeat.able, Err(Refusal::SilentAfterRestart { .. }))
        || matches!(
            heartbeat.electable,
            Err(Unelectable::PostgresDown
                | Unelectable::Unsettled
                | Unelectable::LineageUnknown
                | Unelectable::Unguarded
                | Unelectable::PrimaryNotServing
                | Unelectable::Restarting { .. })
        );
    !is_starting && (serves || heartbeat.electable == Err(Unelectable::Witness))
}

impl Notice {
    fn is_over(&self, settings: &Settings, now: Instant) -> bool {
        self.ended.is_some_and(|at| now - at >= linger(settings)) || now - self.due > OVERDUE_KEPT_FOR
    }
}

impl Known {
    fn begin(&mut self, member: MemberId, kind: WorkKind, limit: Duration) {
        self.notices.retain(|notice| (notice.member, notice.kind) != (member, kind));
        let begun = Instant::now();
        let due = begun + limit;
        self.notices.push(Notice {
            member,
            kind,
            begun,
            due,
            term: None,
            has_had_effect: false,
            normal_since: None,
            ended: None,
        });
    }

    fn switch_over(&mut self, switchover: &Switchover) {
        let length = Duration::from_nanos(switchover.length_max.0) + FOLLOW_MAX;
        // The primary repeats its announcement while the switchover makes progress.
        let mut known = self.notices.iter_mut().filter(|it| it.term == Some(switchover.term)).peekable();
        if known.peek().is_some() {
            return known.for_each(|notice| notice.due = notice.due.max(Instant::now() + length));
        }
        for member in self.normal.clone() {
            self.begin(member, WorkKind::Switchover, length);
        }
        for notice in self.notices.iter_mut().filter(|notice| notice.kind == WorkKind::Switchover) {
            notice.term = Some(switchover.term);
        }
    }

    fn abort_switchover(&mut self) {
        for notice in &mut self.notices {
            notice.term = None;
        }
    }

    fn hear(&mut self, member: MemberId, heartbeat: &Heartbeat, settings: &Settings, now: Instant) {
        match heartbeat.postgres.is_some_and(|it| !it.alive) {
            true => {
                _ = self.unanswered.entry(member).and_modify(|it| *it = it.saturating_add(1)).or_insert(1)
            }
            false => _ = self.unanswered.remove(&member),
        }
        let is_normal = is_normal(heartbeat);
        _ = if is_normal { self.normal.insert(member) } else { self.normal.remove(&member) };
        for notice in
            self.notices.iter_mut().filter(|notice| notice.member == member && notice.ended.is_none())
        {
            notice.has_had_effect |= !is_normal;
            let is_done = match notice.term {
                Some(term) => {
                    heartbeat.announced.is_some_and(|winner| winner.term > term) || now > notice.due
                }
                None => notice.has_had_effect || now - notice.begun >= TAKES_EFFECT_WITHIN,
            };
            notice.normal_since = (is_normal && is_done).then(|| notice.normal_since.unwrap_or(now));
            // In a heartbeat, a pause hides the lease that a restarted daemon waits out (L4).
            let may_be_silent = heartbeat.able == Err(Refusal::Paused)
                && matches!(notice.kind, WorkKind::DaemonRestart | WorkKind::MembershipChange);
            let wait = Duration::from_nanos(if may_be_silent { settings.lease_duration.0 } else { 0 });
            notice.ended = notice.normal_since.filter(|since| now - *since >= wait).map(|_| now);
        }
        self.notices.retain(|notice| !notice.is_over(settings, now));
    }
}
