//! The planned work in progress, the faults that each kind of work explains, and how long it may take.

use super::notices::{NoticeSeen, NoticesSeen};
use crate::health::local_status::StatusInputs;
use crate::health::plans::maintenance_of;
use crate::health::replication::election::would_await;
use crate::health::replication::faults::is_meant_to_confirm;
use pgfo_api::assessment::WorkKind;
use pgfo_api::status::{HealthFault, StatusReport};
use pgfo_core::instances::postgres_of;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{MemberId, Refusal, Service, SignOfLife};
use pgfo_operator::members::current;
use pgfo_replay::WallNanos;
use pgfo_system::runbook::Heading;
use std::time::Duration;

/// How long a pause may outlast its expiry. The primary needs a moment to end it.
const PAUSE_GRACE: Nanos = Nanos::from_millis(10_000);
/// How long a member in maintenance may be out of touch after the start of its daemon.
const BOOT_GRACE: Nanos = Nanos::from_millis(15_000);
/// How long a proposed member list may wait for its quorum.
const PENDING_MAX: Duration = Duration::from_secs(30);
/// How long a new member may take to copy the data and start its daemon.
const JOIN_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long a new member's daemon may run before the member is registered.
const REGISTRATION_MAX: Nanos = Nanos::from_millis(300_000);
/// A daemon that has just started has heard from every running member after this many heartbeats.
const START_INTERVALS: u64 = 3;

macro_rules! postgres_stopped_and {
    ($($more:ident),*) => {
        &[
            Heading::PostgresDown,
            Heading::NotStreaming,
            Heading::DataUnchecked,
            Heading::StandbysBehind,
            Heading::ReplayBacklog,
            Heading::PrimaryDown,
            Heading::PrimaryNotServing,
            Heading::PrimaryOutOfReach,
            Heading::NoFailover,
            $(Heading::$more,)*
        ]
    };
}

const POSTGRES_STOPPED: &[Heading] = postgres_stopped_and!();
/// The members differ until the last one is restarted.
const POSTGRES_RESTARTED: &[Heading] = postgres_stopped_and!(MembersDiffer);
const DAEMON_STOPPED: &[Heading] = postgres_stopped_and!(NoHeartbeat, CannotVote, Unguarded, Paused);
const REJOINING: &[Heading] = postgres_stopped_and!(CannotFollow);
/// Maintenance explains every fault of its member, except those that endanger the cluster's data.
const NEVER_EXPECTED: &[Heading] = &[
    Heading::UnelectedPrimary,
    Heading::DuplicateMember,
    Heading::StandbyAhead,
    Heading::CommitsLost,
    Heading::DataDiffers,
    Heading::PagesDamaged,
];
const JOINING: &[Heading] =
    &[Heading::PostgresDown, Heading::NotStreaming, Heading::DataUnchecked, Heading::CannotVote];

pub(super) struct Work {
    pub(super) kind: WorkKind,
    pub(super) what: String,
    /// The member whose faults the work explains. `None` stands for all members.
    member: Option<MemberId>,
    pub(super) explains: &'static [Heading],
    pub(super) is_overdue: bool,
}

impl Work {
    fn new(kind: WorkKind, what: String, member: Option<MemberId>, explains: &'static [Heading]) -> Self {
        Self { kind, what, member, explains, is_overdue: false }
    }

    pub(super) fn concerns(&self, member: MemberId) -> bool {
        self.member.is_none_or(|own| own == member)
    }

    /// Returns the section of the runbook for work that is overdue.
    pub(super) const fn runbook(&self) -> Heading {
        match self.kind {
            WorkKind::Pause => Heading::Paused,
            WorkKind::Switchover | WorkKind::Restart => Heading::PostgresDown,
            WorkKind::DaemonRestart | WorkKind::Join | WorkKind::Maintenance => Heading::NoHeartbeat,
            WorkKind::Rejoin => Heading::CannotFollow,
            WorkKind::MembershipChange => Heading::ChangePending,
            WorkKind::SyncChange => Heading::CopiesMissing,
        }
    }
}

/// Returns whether any of the work explains a fault.
pub(super) fn explains(work: &[Work], fault: &HealthFault, view: &MemberView, status: &StatusReport) -> bool {
    let Some(heading) = fault.heading() else { return false };
    let named =
        |name: &str| view.settings.ids().find(|m| !view.has_left(*m) && view.settings.name(*m) == name);
    let covers = |member: Option<MemberId>, heading| {
        let concerns = |work: &Work| member.map_or(work.member.is_none(), |member| work.concerns(member));
        work.iter().any(|work| work.explains.contains(&heading) && concerns(work))
    };
    let is_any = |heading| work.iter().any(|work| work.explains.contains(&heading));
    let is_maintained =
        |member| work.iter().any(|work| work.kind == WorkKind::Maintenance && work.concerns(member));
    let is_of_maintained = fault.members().next().is_some()
        && fault.members().all(|name| named(name).is_some_and(is_maintained));
    // A member that has just booted has no connection to the others yet. Later, it may be the only one left to report an outage.
    let is_booting = is_maintained(view.me()) && view.now.nanos_since(view.started_at) < BOOT_GRACE.0;
    if is_of_maintained || status.out_of_touch && is_booting {
        return !NEVER_EXPECTED.contains(&heading);
    }
    let member = fault.member.as_deref().and_then(named);
    let is_away = |member: MemberId| {
        covers(Some(member), Heading::PostgresDown) || covers(Some(member), Heading::CopiesMissing)
    };
    match heading {
        Heading::CopiesMissing | Heading::FailoverWouldWait if covers(None, heading) => true,
        // The other standbys must provide the remaining copies.
        Heading::CopiesMissing => {
            let replication = &status.replication;
            let is_confirming =
                |m: MemberId| replication.confirming.iter().any(|it| it == view.settings.name(m));
            let away = view.settings.ids().filter(|m| is_away(*m) && !is_confirming(*m)).count();
            let has_failed = |m: MemberId| is_meant_to_confirm(view, m) && !is_away(m) && !is_confirming(m);
            if view.settings.ids().any(is_maintained) && view.settings.ids().any(has_failed) {
                return false;
            }
            view.primary().is_some_and(is_away)
                || away > 0
                    && replication.confirming.len() + away >= usize::from(replication.commits.standbys)
        }
        Heading::FailoverWouldWait => would_await(view, is_away).is_none(),
        Heading::MemberNeeded => covers(view.primary(), Heading::NoFailover),
        Heading::OutOfTouch => {
            // The cluster keeps its quorum without a member in maintenance, unless another one has failed.
            let returns = |m| covers(Some(m), Heading::NoHeartbeat) && !is_maintained(m);
            view.settings.ids().any(returns)
                && view.is_quorum(|m| m == view.me() || view.heartbeat(m).is_some() || returns(m))
        }
        Heading::PrimaryDown
        | Heading::PrimaryNotServing
        | Heading::PrimaryOutOfReach
        | Heading::NoFailover
        | Heading::Paused => covers(view.primary(), heading),
        Heading::StandbysBehind => {
            covers(status.failover_loss.as_ref().and_then(|loss| named(&loss.standby)), heading)
        }
        Heading::MembersDiffer => is_any(heading),
        // A member that does not hold the pause itself sees only its effect on the voters.
        Heading::CannotVote
            if member.and_then(|m| view.heartbeat(m)).is_some_and(|h| h.able == Err(Refusal::Paused)) =>
        {
            is_any(Heading::Paused)
        }
        _ => covers(member, heading),
    }
}

pub(super) fn in_progress(
    view: &MemberView,
    inputs: &StatusInputs,
    notices: &NoticesSeen,
    wall: WallNanos,
) -> Vec<Work> {
    let mut work = pause(view, notices, wall);
    let is_paused = view.pauses.planned_pause.is_some() && work.iter().any(|pause| !pause.is_overdue);
    let announced = notices.notices.iter().filter(|notice| !view.has_left(notice.member));
    work.extend(announced.flat_map(|notice| of_notice(notice, view, inputs, is_paused)));
    let name = |member: MemberId| view.settings.name(member);
    for (member, rejoin) in inputs.rejoins.under_way.iter().filter(|(member, _)| !view.has_left(**member)) {
        let what = format!("{} is rejoining ({})", name(*member), pgfo_story::rejoin_step(rejoin.step));
        let is_overdue = inputs.rejoins.stuck.contains(member);
        work.push(Work { is_overdue, ..Work::new(WorkKind::Rejoin, what, Some(*member), REJOINING) });
    }
    work.extend(view.settings.ids().filter_map(|member| join(view, inputs, member)));
    for member in current(view).filter(|member| view.primary() != Some(*member)) {
        let declared = maintenance_of(&inputs.plans, name(member), inputs.unix_now);
        work.extend(declared.map(|it| {
            Work::new(WorkKind::Maintenance, it.sentence(name(member)), Some(member), DAEMON_STOPPED)
        }));
    }
    let change =
        || Work::new(WorkKind::MembershipChange, "the member list is changing".to_owned(), None, &[]);
    if inputs.pending_change.is_some() {
        let is_overdue = notices.proposed_for.is_none_or(|age| age > PENDING_MAX);
        work.push(Work { is_overdue, explains: &[Heading::ChangePending], ..change() });
    }
    if view.settings.ids().any(|member| inputs.is_settling(view, member)) {
        work.push(change());
    }
    work
}

/// Returns the work that explains faults of quorum commit: the exclusions, and every change that has not taken too long. `known` is
/// the other work that is on time.
pub(super) fn sync_changes(
    known: &[Work],
    view: &MemberView,
    status: &StatusReport,
    inputs: &StatusInputs,
) -> Vec<Work> {
    const BRIEF: [&[Heading]; 4] = [
        &[Heading::CommitsWait],
        &[Heading::CopiesMissing],
        &[Heading::FailoverWouldWait],
        &[Heading::ModeNotInForce],
    ];
    // Under the policy `strict`, a switchover is expected to make commits wait until the former primary is back.
    let do_sessions_wait = inputs.commits_waiting.as_ref().is_some_and(|it| it.lasted.is_some())
        && !known.iter().any(|work| work.kind == WorkKind::Switchover);
    let is_brief = |kinds: &&[Heading]| {
        // In asynchronous mode, commits wait only because of the operator's setting, which pgfo does not change.
        if kinds[0] == Heading::CommitsWait && (view.sync_state().is_none() || do_sessions_wait) {
            return false;
        }
        let mut faults = status.faults.iter().filter(|fault| fault.heading() == Some(kinds[0]));
        !inputs.sync.lasting.contains(&kinds[0]) && faults.any(|fault| !explains(known, fault, view, status))
    };
    let changing = BRIEF.into_iter().filter(is_brief).map(|kinds| {
        Work::new(WorkKind::SyncChange, "the synchronous standbys are changing".to_owned(), None, kinds)
    });
    let excluded = inputs.sync.excluded.iter().map(|member| {
        let what = format!(
            "{} does not confirm commits, because work is planned on it",
            view.settings.name(*member)
        );
        Work::new(WorkKind::SyncChange, what, Some(*member), &[Heading::CopiesMissing])
    });
    changing.chain(excluded).collect()
}

/// A streaming standby that has just missed a probe is expected back like one that restarts. That is not shown as planned work.
pub(super) fn missed_probes(view: &MemberView, inputs: &StatusInputs) -> impl Iterator<Item = Work> {
    let has_missed = |member: &MemberId| {
        postgres_of(view, *member).is_some_and(|it| !it.alive && it.streaming)
            && !inputs.long_silent.contains(member)
    };
    let work = |member| Work::new(WorkKind::Restart, String::new(), Some(member), &[Heading::PostgresDown]);
    view.settings.ids().filter(has_missed).map(work)
}

fn pause(view: &MemberView, notices: &NoticesSeen, wall: WallNanos) -> Vec<Work> {
    let Some(planned) = &view.pauses.planned_pause else {
        // The other members' last heartbeats still show the pause.
        let what = || "the pause has just ended".to_owned();
        let has_ended = notices.has_just_resumed && view.pauses.paused.is_none();
        return Vec::from_iter(
            has_ended.then(|| Work::new(WorkKind::Pause, what(), None, &[Heading::Paused])),
        );
    };
    let is_overdue = view.planned_pause_over_for(wall).is_some_and(|over| over > PAUSE_GRACE);
    let what = format!("the cluster is paused {}", pgfo_story::planned(planned));
    let of =
        |member, explains| Work { is_overdue, ..Work::new(WorkKind::Pause, what.clone(), member, explains) };
    let shuts_down =
        view.instance.unserved.is_some_and(|it| it.service == Service::Refused(SignOfLife::ShuttingDown));
    let mut work = vec![of(None, &[Heading::Paused])];
    work.extend(shuts_down.then(|| of(Some(planned.pause.primary), POSTGRES_STOPPED)));
    work
}

fn of_notice(notice: &NoticeSeen, view: &MemberView, inputs: &StatusInputs, is_paused: bool) -> Vec<Work> {
    let (member, name) = (notice.member, view.settings.name(notice.member));
    // The operator's pause is the time limit for work on the primary.
    let is_maintained = is_paused && view.primary() == Some(member);
    let (what, explains, is_overdue) = match notice.kind {
        WorkKind::Pause if is_maintained => {
            (format!("PostgreSQL was stopped on {name}"), POSTGRES_STOPPED, false)
        }
        WorkKind::Restart => {
            let has_failed = inputs.start_failures.contains_key(&member);
            (format!("PostgreSQL is restarting on {name}"), POSTGRES_RESTARTED, notice.is_late || has_failed)
        }
        WorkKind::Switchover => ("a switchover is in progress".to_owned(), POSTGRES_STOPPED, notice.is_late),
        WorkKind::DaemonRestart => {
            (format!("the daemon of {name} is restarting"), DAEMON_STOPPED, notice.is_late && !is_maintained)
        }
        WorkKind::MembershipChange => {
            ("the member list is changing".to_owned(), DAEMON_STOPPED, notice.is_late)
        }
        WorkKind::Pause
        | WorkKind::Rejoin
        | WorkKind::Join
        | WorkKind::SyncChange
        | WorkKind::Maintenance => return Vec::new(),
    };
    let is_starting = notice.kind == WorkKind::DaemonRestart
        && member == view.me()
        && view.now.nanos_since(view.started_at) < START_INTERVALS * view.settings.heartbeat_interval.0;
    let unheard = view.settings.others().filter(|other| is_starting && !view.heard_from(*other));
    let work = |member| Work { is_overdue, ..Work::new(notice.kind, what.clone(), Some(member), explains) };
    unheard.chain([member]).map(work).collect()
}

/// A member that is still copying the data has no vote and causes no fault, so that step explains none.
fn join(view: &MemberView, inputs: &StatusInputs, member: MemberId) -> Option<Work> {
    let is_new = view.membership.roster.incarnations.get(usize::from(member.0)).is_none_or(Option::is_none);
    if !is_new || !view.is_awaited(member) {
        return None;
    }
    let (explains, is_overdue): (&[Heading], bool) = if view.reaches(member) {
        let since = if member == view.me() { view.started_at } else { view.peer(member)?.connected_at };
        (JOINING, view.now.nanos_since(since) > REGISTRATION_MAX.0)
    } else {
        (&[], inputs.members_changed.is_some_and(|age| age > JOIN_MAX))
    };
    let what = format!("{} was added and has not joined yet", view.settings.name(member));
    Some(Work { is_overdue, ..Work::new(WorkKind::Join, what, Some(member), explains) })
}
