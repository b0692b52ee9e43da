//! The faults that `pgfo status` reports. Each includes its remedy, because the reader may have just been paged. A cluster
//! without faults is healthy, so this module must never hide one.

use super::instances::{is_unidentified, takes_writes};
use super::local_status::StatusInputs;
use super::no_quorum::{alone_with_its_verdict, silent_for};
use super::renumbered::removed_primary;
use super::replication::faults::with_primary;
use super::replication::waiting;
use super::serving::{refusing_standby, unserved};
use super::{advice, ahead, readiness};
use pgfo_api::status::{HealthFault, Member, Role, State};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_core::instances::postgres_of;
use pgfo_events::{MemberId, Unelectable};
use pgfo_operator::members::{current, is_apart, working_primary};
use pgfo_operator::{Action, Facts, Problem, Remedy, being_promoted, diagnose, may_elect};
use pgfo_postgres::rejoin::RejoinState;
use pgfo_story::{identity, unelectable};
use pgfo_system::finding::Check;
use pgfo_system::runbook::Heading;

/// Returns the faults, the most severe first.
pub(crate) fn faults(
    view: &MemberView,
    config: &Config,
    facts: &Facts,
    members: &[Member],
    inputs: &StatusInputs,
) -> Vec<HealthFault> {
    let (primary, diagnoses) = (working_primary(view, facts), diagnose(view, facts));
    let diagnosed = |is_wanted: &dyn Fn(&Problem) -> bool| -> Vec<HealthFault> {
        let wanted = diagnoses.iter().filter(|diagnosis| is_wanted(&diagnosis.problem));
        wanted.map(|diagnosis| advice::fault(view, config, members, diagnosis)).collect()
    };
    let unidentified = view.settings.ids().filter_map(|id| describe_unidentified(view, id));
    let mut found: Vec<HealthFault> =
        unidentified.map(|why| HealthFault::new(Heading::Unidentified, why)).collect();
    found.extend(inputs.stale_lock.as_ref().map(|why| {
        HealthFault::new(
            Heading::StaleLock,
            format!("{why}; remove that file once no PostgreSQL instance runs there"),
        )
    }));
    let is_apart = is_apart(view);
    let winner = being_promoted(view);
    let obstacles = diagnosed(&Problem::prevents_election);
    match (view.announced(), primary) {
        (None, _) => found.extend(diagnosed(&|problem| *problem == Problem::NeverAdopted)),
        (Some(_), None) if is_apart => found.extend(removed_primary(view, &view.settings)),
        (Some(a), None) if !view.is_suspended(a.primary) => {
            let is_down = || {
                let then = match winner.map(|winner| view.settings.name(winner)) {
                    Some(name) => format!(
                        "; {name} has won the election, and accepts writes once it has replayed its WAL"
                    ),
                    None if may_elect(view, facts) && obstacles.is_empty() => {
                        "; the other members can elect a new primary automatically: check again in 10 seconds"
                            .to_owned()
                    }
                    None => inputs.fetch.map_or_else(String::new, |(candidate, source)| {
                        let (candidate, source) = (view.settings.name(candidate), view.settings.name(source));
                        let progress = inputs
                            .fetch_progress
                            .map_or_else(|| "check again in 10 seconds".to_owned(), |it| it.to_string());
                        format!(
                            "; {candidate} is fetching WAL from {source} in order to take over: {progress}"
                        )
                    }),
                };
                let state = if takes_writes(view, a.primary) { "has lost its lease" } else { "is down" };
                format!("the primary of term {}, {}, {state}{then}", a.term, view.settings.name(a.primary))
            };
            found.push(
                removed_primary(view, &view.settings)
                    .unwrap_or_else(|| HealthFault::new(Heading::PrimaryDown, is_down())),
            );
        }
        _ => {}
    }
    found.splice(..0, diagnosed(&|problem| *problem == Problem::OutOfTouch));
    found.splice(..0, super::disturbances::suspended(view));
    found.extend(alone_with_its_verdict(view).map(|why| HealthFault::new(Heading::PrimaryOutOfReach, why)));
    found.extend(diagnosed(&|problem| *problem == Problem::TakeoverUnfinished));
    found.extend(super::sites::unfinished_swap(view).filter(|_| !is_apart));
    found.extend(primary.and_then(|it| super::sites::only_passive_standbys(view, it)));
    found.extend(obstacles);
    found.extend(unserved(view).map(|why| HealthFault::new(Heading::PrimaryNotServing, why)));
    found.extend(super::vip::faults(view, config, facts, primary));
    let of_sync = primary.filter(|_| !is_apart).map(|it| with_primary(view, it, &inputs.sync.excluded));
    let (waits, of_sync): (Vec<HealthFault>, Vec<HealthFault>) =
        of_sync.into_iter().flatten().partition(|fault| fault.heading() == Some(Heading::CommitsWait));
    let seen = waiting::current(view, primary, inputs.commits_waiting.as_ref());
    found.extend(waiting::fault(view, seen, waits.into_iter().next()));
    found.extend(inputs.ahead.iter().map(|(standby, bytes)| ahead::fault(view, *standby, *bytes)));
    found.extend(diagnosed(&|problem| matches!(problem, Problem::PlannedPause | Problem::PausedByStop(_))));
    let me = view.settings.name(view.me());
    found.extend(
        inputs
            .unguarded
            .as_ref()
            .map(|one| HealthFault::new(Heading::Unguarded, format!("{me}: {one}")).about(me)),
    );
    if view.quorum().voters == 2 {
        let data_members = current(view).filter(|member| !view.settings.is_witness(*member)).count();
        let lacking = if data_members < 2 { "a standby with `pgfo invite NAME`" } else { "a witness" };
        let what =
            format!("there are only two voters: if one host fails, no standby can take over; add {lacking}");
        found.push(HealthFault::new(Heading::TwoVoters, what));
    }
    if view.has_left(view.me()) {
        let what = format!(
            "{me} was removed from the cluster and is inactive; to add it again, run `pgfo member add` on another member"
        );
        let heading = if view.has_former_data() { Heading::MajorityLost } else { Heading::MembersChanged };
        found.insert(0, HealthFault::new(heading, what));
    }
    found.extend(
        inputs.pending_change.as_ref().map(|what| HealthFault::new(Heading::ChangePending, what.as_str())),
    );
    let of_member = |(id, m)| {
        let of_data =
            diagnosed(&|problem| [Problem::OtherData(id), Problem::Diverged(id)].contains(problem)).pop();
        // Data that cannot start cannot be rewound either.
        let of_data = failed_start(view, config, facts, id, m, inputs).or(of_data);
        let rejoin = rejoin(view, config, facts, id, m, inputs);
        of_member(view, id, m, rejoin, of_data, inputs, primary.is_some())
    };
    // A member that has not joined yet has no state that could be a fault.
    let is_expected = |(id, m): &(MemberId, &Member)| {
        !view.has_left(*id) && (m.votes || !view.is_awaited(*id) || view.reaches(*id))
    };
    found.extend(view.settings.ids().zip(members).filter(is_expected).flat_map(of_member));
    found.extend(super::expected::faults(view, config, facts, inputs));
    found.extend(of_sync);
    found.extend(super::disturbances::faults(view, primary));
    found.extend(super::losses::faults(view));
    let (attempts, findings): (Vec<_>, Vec<_>) =
        readiness::faults(view).into_iter().partition(|it| it.check == Some(Check::LastAttempt));
    found.extend(findings);
    // The clients of a primary that is down have that fault instead.
    found.retain(|it| primary.is_some() || it.heading() != Some(Heading::ClientsRefused));
    if primary.is_some() {
        found.sort_by_key(|it| (!it.refuses_clients(), it.heading() != Some(Heading::ClientsRefused)));
    }
    found.splice(..0, attempts.into_iter().filter(|_| primary.is_none() && !is_apart));
    found.extend(inputs.certificate.clone().map(|why| HealthFault::new(Heading::CertificateExpires, why)));
    found.extend(inputs.notes.iter().map(|note| HealthFault::new(Heading::CommandFails, note.as_str())));
    if let Some(why) = &inputs.key_refusal {
        // The other members are running, so the advice for lost members would lead to a second primary.
        if is_apart {
            found.clear();
        }
        found.insert(0, HealthFault::new(Heading::KeyRefused, format!("this host is refused: {why}")));
    }
    found
}

/// I2: describes why a member cannot verify the identity of its PostgreSQL, and what to change. Such a member neither becomes
/// the primary nor confirms the state of that instance.
fn describe_unidentified(view: &MemberView, member: MemberId) -> Option<String> {
    let name = view.settings.name(member);
    if let Some(unidentified) = view.unidentified().filter(|_| member == view.me()) {
        return Some(identity(name, unidentified));
    }
    is_unidentified(view, member).then(|| {
        format!(
            "{name} cannot verify that the PostgreSQL it connects to runs in `data_directory`, so it cannot be the \
             primary or report on that instance: run `pgfo status` on {name} for the cause and the remedy"
        )
    })
}

/// Describes why a member's PostgreSQL does not start, with the remedy.
fn failed_start(
    view: &MemberView,
    config: &Config,
    facts: &Facts,
    id: MemberId,
    m: &Member,
    inputs: &StatusInputs,
) -> Option<HealthFault> {
    let is_down = matches!(m.state, State::StoppedSealed | State::NotAnswering | State::NoAnswerYet);
    let found =
        readiness::finding_of(view, id, &[Check::StartFails, Check::RecoveryFails]).filter(|_| is_down)?;
    let fails =
        if inputs.start_failures.contains_key(&id) { "pgfo could not start it" } else { "it cannot start" };
    let what = format!("{} ({}): {}; {fails}: {found}", m.name, m.role.word(), m.state.label());
    if Check::of(found) == Check::StartFails {
        return Some(HealthFault::new(Heading::PostgresDown, what));
    }
    if working_primary(view, facts).is_none_or(|primary| primary == id) {
        let what = format!(
            "{what}: keep it and do not run pg_resetwal, but rebuild this member once another one is the primary"
        );
        return Some(HealthFault::new(Heading::PostgresDown, what));
    }
    let remedy = Remedy::run(view, facts, Action::Rejoin { member: id, rebuild: true });
    Some(advice::advising(view, config, &remedy, Heading::PostgresDown, |command| {
        format!("{what}: run {command}, which keeps the old data")
    }))
}

/// `of_data` is the fault of data that cannot follow the primary, or of an instance that cannot start.
fn of_member(
    view: &MemberView,
    id: MemberId,
    m: &Member,
    rejoin: Option<HealthFault>,
    of_data: Option<HealthFault>,
    inputs: &StatusInputs,
    has_primary: bool,
) -> Vec<HealthFault> {
    let name = &m.name;
    let so = format!("{name} ({}): {}", m.role.word(), m.state.label());
    let down = |more: &str| Some(HealthFault::new(Heading::PostgresDown, format!("{so}{more}")));
    let own_trouble = view.instance.start_trouble.as_ref().filter(|_| id == view.me());
    let start_trouble = own_trouble.or_else(|| inputs.start_failures.get(&id));
    let of_its_state = match (m.state, start_trouble) {
        _ if rejoin.is_some() => rejoin,
        _ if of_data.is_some() => {
            of_data.map(|fault| HealthFault { what: with_last_rejoin(fault.what, id, inputs), ..fault })
        }
        (State::NoHeartbeat, _) => {
            let why = inputs.unconnected.get(&id).map_or_else(String::new, |why| format!(": {why}"));
            let since = silent_for(view, id).map_or_else(String::new, |length| format!(" for {length}"));
            Some(HealthFault::new(Heading::NoHeartbeat, format!("{so}{since}{why}")))
        }
        (State::StoppedSealed | State::NotAnswering, Some(why)) => {
            down(&format!("; pgfo could not start it: {why}"))
        }
        (State::StoppedSealed, None) => down(
            "; if PostgreSQL does not restart as a standby automatically, run `pgfo postgres start` there",
        ),
        // A separate fault explains this state, and the usual advice to rejoin would discard the newer data.
        (State::NotStreaming, _) if inputs.ahead.contains_key(&id) => None,
        // A readiness finding names the cause.
        (State::NotStreaming, _) if readiness::cannot_stream(view, id) => inputs
            .rejoins
            .stopped
            .contains_key(&id)
            .then(|| HealthFault::new(Heading::CannotFollow, with_last_rejoin(so, id, inputs))),
        // A hint names the delay. It is a fault only if no other standby receives the primary's WAL meanwhile.
        (State::NotStreaming, _) if readiness::awaits_its_delay(view, id) => {
            let streams = |other| postgres_of(view, other).is_some_and(|p| p.streaming);
            let what =
                format!("{so} until its recovery_min_apply_delay has passed, and no other standby streams");
            (has_primary && !view.settings.ids().any(streams))
                .then(|| HealthFault::new(Heading::NotStreaming, what))
        }
        // Without a primary there is nothing to stream from, and the missing primary is already reported.
        (State::NotStreaming, _) => has_primary.then(|| {
            inputs.stalls.fault(view, id).unwrap_or_else(|| HealthFault::new(Heading::NotStreaming, so))
        }),
        // A readiness finding already reports PostgreSQL's own error message.
        (State::NoAnswerYet, _) if readiness::refuses_pgfo(view, id) => None,
        (State::NotAnswering | State::NoAnswerYet, _) => down(""),
        // The successor of a switchover may send a heartbeat between its promotion and its announcement.
        (State::Running | State::Streaming, _)
            if m.role == Role::UnannouncedPrimary && view.successor() != Some(id) =>
        {
            let (heading, what) = match view.announced() {
                Some(_) => (Heading::UnelectedPrimary, "runs as a primary, but was not elected"),
                // This is the normal state during setup.
                None => (Heading::NeverAdopted, "runs as a primary, but has not been adopted yet"),
            };
            Some(HealthFault::new(heading, format!("{name} {what}")))
        }
        (State::Running, _) if m.role == Role::Witness && has_primary => inputs.stalls.fault(view, id),
        (State::Running | State::Streaming | State::Unidentified, _) => None,
    };
    let mut found: Vec<HealthFault> = of_its_state.into_iter().collect();
    if id == view.me() {
        found.extend(refusing_standby(view).map(|why| HealthFault::new(Heading::PostgresDown, why)));
    }
    if let Some(obstacle) = inputs.obstacles.get(&id) {
        let what = format!("{name} {}: {obstacle}", obstacle.prevents());
        let heading = match obstacle.prevents_promotion() {
            true => Heading::CannotBePromoted,
            false => Heading::FailoverWouldFail,
        };
        found.push(HealthFault::new(heading, what));
    }
    // A pause is reported once, not for each member.
    if m.able == Some(false) && m.votes && view.pauses.paused.is_none() && !inputs.is_settling(view, id) {
        let why = m.unable_because.as_deref().unwrap_or("unknown");
        found.push(HealthFault::new(Heading::CannotVote, format!("{name} cannot vote: {why}")));
    }
    found.extend(not_promoted(view, id).map(|why| HealthFault::new(Heading::CannotVote, why)));
    found.into_iter().map(|fault| fault.about(name)).collect()
}

/// Appends the reason why the member's last rejoin stopped. If the rejoin waits for the operator, that reason lists the options
/// (R4).
fn with_last_rejoin(fault: String, id: MemberId, inputs: &StatusInputs) -> String {
    match inputs.rejoins.stopped.get(&id) {
        Some(why) => format!("{fault}. Its last rejoin stopped: {why}"),
        None => fault,
    }
}

/// Describes the progress of the rejoin of a member that does not stream yet.
fn rejoin(
    view: &MemberView,
    config: &Config,
    facts: &Facts,
    id: MemberId,
    m: &Member,
    inputs: &StatusInputs,
) -> Option<HealthFault> {
    let name = &m.name;
    let own = inputs.rejoin.as_ref().filter(|_| id == view.me());
    let is_down = matches!(m.state, State::StoppedSealed | State::NotAnswering | State::NoAnswerYet);
    let runs = |more: &str| {
        HealthFault::new(Heading::CannotFollow, format!("{name}: a rejoin is in progress{more}"))
    };
    let stopped = |what: String| {
        let remedy = Remedy::run(view, facts, Action::Rejoin { member: id, rebuild: false });
        advice::advising(view, config, &remedy, Heading::CannotFollow, |command| {
            with_last_rejoin(format!("{what}; run {command} to continue"), id, inputs)
        })
    };
    match (own, inputs.rejoins.under_way.get(&id)) {
        _ if !is_down && m.state != State::NotStreaming => None,
        (Some(RejoinState::Interrupted { doing }), _) if is_down => Some(stopped(format!(
            "PostgreSQL on {name} stays stopped: a rejoin was interrupted while {doing}"
        ))),
        (_, Some(rejoin)) => {
            let step = || pgfo_story::rejoin_step(rejoin.step).to_owned();
            let far = rejoin.progress.as_ref().map_or_else(step, pgfo_story::rejoin_progress);
            Some(runs(&format!(": {far}")))
        }
        (Some(RejoinState::UnderWay), None) => Some(runs("")),
        _ => {
            let step = inputs.rejoins.broken_off.get(&id).filter(|_| is_down)?;
            Some(stopped(format!("{name}: the rejoin was aborted ({})", pgfo_story::rejoin_step(*step))))
        }
    }
}

/// Describes a defect of a non-voting member. For a voting member, the fault "cannot vote" reports the same defect.
fn not_promoted(view: &MemberView, member: MemberId) -> Option<String> {
    let electable = if member == view.me() { view.electable() } else { view.heartbeat(member)?.electable };
    let why = electable.err().filter(|why| {
        matches!(why, Unelectable::LogStalled | Unelectable::Quarantined | Unelectable::NotRegistered)
    })?;
    let name = view.settings.name(member);
    (!view.settings.votes(member)).then(|| format!("{name} cannot be promoted: {}", unelectable(&why)))
}
