//! The faults that `pgfo status` reports. Each includes its remedy, because the reader may have just been paged. A cluster
//! without faults is healthy, so this module must never hide one.

use super::adoption::{advised_command, newest_timeline_awaited};
use super::ahead;
use super::exposure::old_primary_awaited;
use super::instances::{has_diverged, is_unidentified, takes_writes};
use super::local_status::StatusInputs;
use super::no_quorum::{alone_with_its_verdict, is_apart, last_known, silent_for};
use super::readiness;
use super::renumbered::removed_primary;
use super::replication::faults::{member_needed, with_primary};
use super::replication::waiting;
use super::serving::{refusing_standby, unserved};
use super::sites::rejoin_advice;
use pgfo_api::status::{HealthFault, Member, Role, State};
use pgfo_core::MemberView;
use pgfo_core::instances::{Diverged, divergence_of, postgres_of};
use pgfo_events::{MemberId, Unelectable};
use pgfo_postgres::rejoin::RejoinState;
use pgfo_story::{grouped, identity, unelectable};
use pgfo_system::runbook::Heading;

/// Returns the faults, the most severe first.
pub(crate) fn faults(
    view: &MemberView,
    primary: Option<MemberId>,
    members: &[Member],
    inputs: &StatusInputs,
) -> Vec<HealthFault> {
    let unidentified = view.settings.ids().filter_map(|id| describe_unidentified(view, id));
    let mut found: Vec<HealthFault> =
        unidentified.map(|why| HealthFault::new(Heading::Unidentified, why)).collect();
    let all_shown = found.is_empty();
    found.extend(inputs.stale_lock.as_ref().map(|why| {
        HealthFault::new(
            Heading::StaleLock,
            format!("{why}; remove that file once no PostgreSQL instance runs there"),
        )
    }));
    let is_apart = is_apart(view);
    let winner = member_being_promoted(view);
    let may_elect = primary.is_none()
        && winner.is_none()
        && inputs.fetch.is_none()
        && !is_apart
        && view.announced().is_some()
        && view.pauses.paused.is_none();
    let stuck = may_elect.then(|| failover_obstacle(view, members, inputs)).flatten();
    let needed = (may_elect && !view.lacks_registered_logs())
        .then(|| member_needed(view, inputs.sync.refused.as_deref()))
        .flatten();
    // A known obstacle explains the repetition, and has a better remedy.
    let repeated = repeated_elections(view).filter(|_| !is_apart && stuck.is_none() && needed.is_none());
    match (view.announced(), primary) {
        // An unidentified primary is not adopted. That fault is already reported above.
        (None, _) if !all_shown => {}
        (None, _) => found.push(HealthFault::new(Heading::NeverAdopted, never_adopted(view))),
        (Some(_), None) if is_apart => found.extend(removed_primary(view, &view.settings)),
        (Some(a), None) if !view.is_suspended(a.primary) => {
            let is_down = || {
                let then = match winner.map(|winner| view.settings.name(winner)) {
                    Some(name) => format!(
                        "; {name} has won the election, and accepts writes once it has replayed its WAL"
                    ),
                    None if may_elect && stuck.is_none() && needed.is_none() && repeated.is_none() => {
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
    if is_apart {
        found.insert(0, HealthFault::new(Heading::OutOfTouch, last_known(view)));
    }
    found.splice(..0, super::disturbances::suspended(view));
    found.extend(alone_with_its_verdict(view).map(|why| HealthFault::new(Heading::PrimaryOutOfReach, why)));
    found.extend(super::sites::unfinished(view).filter(|_| !is_apart));
    found.extend(primary.and_then(|it| super::sites::only_passive_standbys(view, it)));
    found.extend(needed.into_iter().chain(repeated));
    found.extend(stuck.map(|why| HealthFault::new(Heading::NoFailover, why)));
    found.extend(unserved(view).map(|why| HealthFault::new(Heading::PrimaryNotServing, why)));
    found.extend(super::vip::faults(view, primary));
    let of_sync = primary.filter(|_| !is_apart).map(|it| with_primary(view, it, &inputs.sync.excluded));
    let (waits, of_sync): (Vec<HealthFault>, Vec<HealthFault>) =
        of_sync.into_iter().flatten().partition(|fault| fault.heading() == Some(Heading::CommitsWait));
    let seen = waiting::current(view, primary, inputs.commits_waiting.as_ref());
    found.extend(waiting::fault(view, seen, waits.into_iter().next()));
    found.extend(inputs.ahead.iter().map(|(standby, bytes)| ahead::fault(view, *standby, *bytes)));
    found.extend(paused(view, primary).map(|why| HealthFault::new(Heading::Paused, why)));
    let me = view.settings.name(view.me());
    found.extend(
        inputs
            .unguarded
            .as_ref()
            .map(|one| HealthFault::new(Heading::Unguarded, format!("{me}: {one}")).about(me)),
    );
    if view.quorum().voters == 2 {
        found.push(HealthFault::new(
            Heading::TwoVoters,
            "there are only two voters: if one host fails, no standby can take over; add a witness",
        ));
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
    let of_member = |(id, m)| of_member(view, id, m, inputs, primary.is_some());
    // A member that has not joined yet has no state that could be a fault.
    let is_expected = |(id, m): &(MemberId, &Member)| {
        !view.has_left(*id) && (m.votes || !view.is_awaited(*id) || view.reaches(*id))
    };
    found.extend(view.settings.ids().zip(members).filter(is_expected).flat_map(of_member));
    found.extend(super::expected::faults(view, inputs));
    found.extend(of_sync);
    found.extend(super::disturbances::faults(view, primary));
    found.extend(super::losses::faults(view));
    let (attempts, findings): (Vec<_>, Vec<_>) = readiness::faults(view)
        .into_iter()
        .partition(|it| it.check == Some(pgfo_system::finding::Check::LastAttempt));
    found.extend(findings);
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

fn repeated_elections(view: &MemberView) -> Option<HealthFault> {
    let count = view.repeated_elections()?;
    let failed: Vec<&str> =
        view.settings.ids().filter(|m| view.failed_to_serve(*m)).map(|m| view.settings.name(m)).collect();
    let winners = match failed.is_empty() {
        true => String::new(),
        false => format!(", and {} failed to serve clients", pgfo_story::listed(&failed)),
    };
    let is_explained =
        readiness::faults(view).iter().any(|it| it.check == Some(pgfo_system::finding::Check::LastAttempt));
    let remedy =
        if is_explained { "" } else { "; check that the members reach each other's PostgreSQL port" };
    let what = format!(
        "elections repeat without success: {count} in a row have produced no lasting primary{winners}; `pgfo explain` shows \
         why{remedy}"
    );
    Some(HealthFault::new(Heading::ElectionsRepeat, what))
}

/// Returns the message and remedy for a cluster in which no member knows a primary.
fn never_adopted(view: &MemberView) -> String {
    if view.adoptable(false).is_some_and(|it| it.replaces_history) && !view.settings.is_shadow() {
        return format!(
            "no event log knows a primary, and some have lost records: start PostgreSQL on all members, and run {}",
            advised_command(view, false)
        );
    }
    let is_standby = |member| {
        pgfo_core::instances::postgres_of(view, member).is_some_and(|it| it.in_recovery == Some(true))
    };
    if !view.settings.is_shadow()
        && view.settings.ids().filter(|it| !view.settings.is_witness(*it)).all(is_standby)
    {
        return format!(
            "no primary was ever adopted, and every PostgreSQL instance is a standby: run {}",
            advised_command(view, false)
        );
    }
    match view.settings.is_shadow() {
        true => {
            "no primary is known yet: all shadow daemons must run, and one PostgreSQL instance must accept writes"
        }
        false => "no primary was ever adopted: all members must be reachable, or use `pgfo adopt`",
    }.to_owned()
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

/// Returns the winner of an election whose PostgreSQL is still in recovery.
fn member_being_promoted(view: &MemberView) -> Option<MemberId> {
    // A paused primary keeps its tenure when it restarts as a standby, and nothing promotes it.
    let paused = view.primary().filter(|_| view.pauses.paused.is_some());
    view.settings.ids().filter(|member| Some(*member) != paused).find(|member| {
        let electable = if *member == view.me() {
            Some(view.electable())
        } else {
            view.heartbeat(*member).map(|it| it.electable)
        };
        electable == Some(Err(Unelectable::Primary))
            && postgres_of(view, *member).is_some_and(|it| it.alive && it.in_recovery == Some(true))
    })
}

/// Describes what prevents the automatic election of a new primary, if anything does.
fn failover_obstacle(view: &MemberView, members: &[Member], inputs: &StatusInputs) -> Option<String> {
    if view.lacks_registered_logs() {
        let command = advised_command(view, true);
        return Some(format!(
            "no standby can take over: most event logs were lost or restored from snapshots, and their members cannot \
             vote; start PostgreSQL on all members, and run {command} for the one with the most WAL"
        ));
    }
    let quorum = view.quorum();
    let able = members.iter().filter(|m| m.votes && m.able == Some(true)).count();
    if able < quorum.needed() {
        return Some(format!(
            "no standby can take over: only {able} of {} voters can vote, and {} are needed; start the daemons of \
             the other members",
            quorum.voters,
            quorum.needed()
        ));
    }
    if let Some(why) = old_primary_awaited(view, members) {
        return Some(why);
    }
    if members.iter().any(|m| m.electable == Some(true)) {
        return newest_timeline_awaited(view, members);
    }
    let standbys = view.settings.ids().zip(members).filter(|(_, m)| m.role == Role::Standby);
    let reason = |m: &Member| Some(format!("{}: {}", m.name, m.unelectable_because.as_ref()?));
    let mut said: Vec<String> = standbys.clone().filter_map(|(_, m)| reason(m)).collect();
    // If every standby has an obstacle to promotion, `pgfo adopt` does not help.
    if said.is_empty()
        || standbys
            .into_iter()
            .any(|(id, _)| !inputs.obstacles.get(&id).is_some_and(|o| o.prevents_promotion()))
    {
        said.push("choose a primary with `pgfo adopt NAME`".to_owned());
        said.extend(
            view.adoptable(false).map(|_| format!("{} keeps the most WAL", advised_command(view, false))),
        );
    }
    Some(format!("no standby takes over automatically: {}", said.join("; ")))
}

fn paused(view: &MemberView, primary: Option<MemberId>) -> Option<String> {
    let pause = view.pauses.paused?;
    let whose = view.settings.name(pause.primary);
    if let Some(planned) = view.pauses.planned_pause.as_ref().filter(|_| view.holds_planned_pause()) {
        let heard = pause.primary == view.me() || view.heartbeat(pause.primary).is_some();
        let more = match heard {
            true => String::new(),
            false => {
                format!("; {whose} is unreachable, and the pause cannot expire until it is reachable again")
            }
        };
        let who = pgfo_story::planned(planned);
        let end = if view.awaits_voters() { "" } else { "; `pgfo resume` ends the pause" };
        return Some(format!("paused {who}: automatic failover is off{end}{more}"));
    }
    let lost = match primary {
        Some(_) => "",
        None if view.binding_sync_state().is_some() => {
            "; if that is not possible, make sure that no PostgreSQL process remains there, and choose another \
             primary with `pgfo adopt NAME --paused-primary-is-gone --accept-data-loss`"
        }
        None => {
            "; if that is not possible, make sure that no PostgreSQL process remains there, and choose another \
             primary with `pgfo adopt NAME --paused-primary-is-gone`"
        }
    };
    let best = view.adoptable(false).filter(|it| primary.is_none() && it.member != pause.primary);
    let best =
        best.map_or_else(String::new, |it| format!("; {} has the most WAL", view.settings.name(it.member)));
    Some(format!(
        "paused: automatic failover is off until the daemon of {whose} runs again: start that daemon{lost}{best}"
    ))
}

fn of_member(
    view: &MemberView,
    id: MemberId,
    m: &Member,
    inputs: &StatusInputs,
    has_primary: bool,
) -> Vec<HealthFault> {
    let name = &m.name;
    let so = format!("{name} ({}): {}", m.role.word(), m.state.label());
    let down = |more: &str| Some(HealthFault::new(Heading::PostgresDown, format!("{so}{more}")));
    let own_trouble = view.instance.start_trouble.as_ref().filter(|_| id == view.me());
    let start_trouble = own_trouble.or_else(|| inputs.start_failures.get(&id));
    let rejoin = rejoin(view, id, m, inputs);
    let other_data = crate::health::other_data::fault(view, id);
    let of_its_state = match (m.state, start_trouble) {
        _ if rejoin.is_some() => rejoin.map(|why| HealthFault::new(Heading::CannotFollow, why)),
        _ if other_data.is_some() => other_data,
        (State::NoHeartbeat, _) => {
            let why = inputs.unconnected.get(&id).map_or_else(String::new, |why| format!(": {why}"));
            let since = silent_for(view, id).map_or_else(String::new, |length| format!(" for {length}"));
            Some(HealthFault::new(Heading::NoHeartbeat, format!("{so}{since}{why}")))
        }
        (State::StoppedSealed | State::NotAnswering, Some(why)) => {
            down(&format!("; pgfo could not start it: {why}"))
        }
        (State::StoppedSealed, None) => down(
            "; if PostgreSQL does not restart as a standby automatically, start its unit there with `systemctl start`",
        ),
        // A separate fault explains this state, and the usual advice to rejoin would discard the newer data.
        (State::NotStreaming, _) if inputs.ahead.contains_key(&id) => None,
        // R3: a WAL receiver proves nothing about the data that it is applied to.
        (State::Streaming | State::NotStreaming, _) if other_history(view, id, m.state).is_some() => {
            other_history(view, id, m.state)
                .map(|why| HealthFault::new(Heading::CannotFollow, with_last_rejoin(why, id, inputs)))
        }
        (State::NotStreaming, _) => match cannot_follow(view, id) {
            Some(why) => Some(HealthFault::new(Heading::CannotFollow, with_last_rejoin(why, id, inputs))),
            // A readiness finding names the cause.
            None if readiness::cannot_stream(view, id) => inputs
                .rejoins
                .stopped
                .contains_key(&id)
                .then(|| HealthFault::new(Heading::CannotFollow, with_last_rejoin(so, id, inputs))),
            // A hint names the delay. It is a fault only if no other standby receives the primary's WAL meanwhile.
            None if readiness::awaits_its_delay(view, id) => {
                let streams = |other| postgres_of(view, other).is_some_and(|p| p.streaming);
                let what = format!(
                    "{so} until its recovery_min_apply_delay has passed, and no other standby streams"
                );
                (has_primary && !view.settings.ids().any(streams))
                    .then(|| HealthFault::new(Heading::NotStreaming, what))
            }
            // Without a primary there is nothing to stream from, and the missing primary is already reported.
            None => has_primary.then(|| {
                inputs.stalls.fault(view, id).unwrap_or_else(|| HealthFault::new(Heading::NotStreaming, so))
            }),
        },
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
fn rejoin(view: &MemberView, id: MemberId, m: &Member, inputs: &StatusInputs) -> Option<String> {
    let name = &m.name;
    let own = inputs.rejoin.as_ref().filter(|_| id == view.me());
    let is_down = matches!(m.state, State::StoppedSealed | State::NotAnswering | State::NoAnswerYet);
    match (own, inputs.rejoins.under_way.get(&id)) {
        _ if !is_down && m.state != State::NotStreaming => None,
        (Some(RejoinState::Interrupted { doing }), _) if is_down => Some(with_last_rejoin(
            format!(
                "PostgreSQL on {name} stays stopped: a rejoin was interrupted while {doing}; run `pgfo rejoin \
                 {name}` to continue"
            ),
            id,
            inputs,
        )),
        (_, Some(rejoin)) => {
            let step = || pgfo_story::rejoin_step(rejoin.step).to_owned();
            let far = rejoin.progress.as_ref().map_or_else(step, pgfo_story::rejoin_progress);
            Some(format!("{name}: a rejoin is in progress: {far}"))
        }
        (Some(RejoinState::UnderWay), None) => Some(format!("{name}: a rejoin is in progress")),
        _ => inputs.rejoins.broken_off.get(&id).filter(|_| is_down).map(|step| {
            let step = pgfo_story::rejoin_step(*step);
            let fault =
                format!("{name}: the rejoin was aborted ({step}); run `pgfo rejoin {name}` to continue");
            with_last_rejoin(fault, id, inputs)
        }),
    }
}

/// Describes a defect of a non-voting member. For a voting member, the fault "cannot vote" reports the same defect.
fn not_promoted(view: &MemberView, member: MemberId) -> Option<String> {
    let electable = match member == view.me() {
        true => view.electable(),
        false => view.heartbeat(member)?.electable,
    };
    let why = electable.err().filter(|why| {
        matches!(why, Unelectable::LogStalled | Unelectable::Quarantined | Unelectable::NotRegistered)
    })?;
    let name = view.settings.name(member);
    (!view.settings.votes(member)).then(|| format!("{name} cannot be promoted: {}", unelectable(&why)))
}

/// Reports that a standby's data belongs to another history, in the cases where [`cannot_follow`] reports nothing or gives no
/// reason.
fn other_history(view: &MemberView, member: MemberId, state: State) -> Option<String> {
    let why = match view.foreign_history().filter(|_| member == view.me()) {
        Some(why) => format!(" ({why})"),
        None if state == State::Streaming && has_diverged(view, member) => String::new(),
        None => return None,
    };
    let name = view.settings.name(member);
    Some(format!(
        "{name} cannot follow the primary: its data has diverged from the cluster's history{why}; {}",
        rejoin_advice(view, member)
    ))
}

/// Describes why a standby cannot follow the primary, if its data is the cause.
fn cannot_follow(view: &MemberView, member: MemberId) -> Option<String> {
    let winner = view.announced()?;
    let why = match divergence_of(view, member)? {
        Diverged::PastFork(bytes) => format!("it has {} bytes of WAL past the timeline fork", grouped(bytes)),
        Diverged::OtherTimeline => "its timeline is not part of the primary's timeline history".to_owned(),
    };
    let (name, primary) = (view.settings.name(member), view.settings.name(winner.primary));
    Some(format!("{name} cannot follow {primary}: {why}; {}", rejoin_advice(view, member)))
}
