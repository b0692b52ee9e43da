//! Owns the telling of observations: what this member saw, apart from what peers said.

use super::settings::{describe_settings_changes, fencing_word, mode};
use super::wording::{commands, identity, left, report, service};
use super::{Level, Scene, Told, members, messages, pauses, poolers, rejoins, switchovers, told};
use crate::events::{
    Deadline, FenceOutcome, FollowOutcome, FreezeOutcome, GuardReport, HistoryCheck, LogFound, Observation,
    OperatorRequest, PostgresIdentity, ProbeKind, ProbeReport, ProcessStart, PromotionOutcome, Service,
    StartOutcome, Term, preference_words,
};
use pgfo_replay::Nanos;

pub(super) fn tell(scene: &Scene<'_>, observation: &Observation) -> Told {
    let (me, w) = (scene.me(), &scene.words);
    match observation {
        Observation::ProcessStarted(start) => started(scene, start),
        Observation::HeartbeatDue { flushed } => {
            let text = format!("heartbeat due; the log is flushed up to {flushed}");
            told(Level::Debug, "heartbeat due", text)
        }
        Observation::DeadlinePassed(deadline) => {
            told(Level::Debug, "deadline passed", format!("deadline passed: {}", deadline_words(*deadline)))
        }
        Observation::ProbeCompleted { target, kind, report: seen, took, stalled } => {
            let probe = match kind {
                ProbeKind::Heartbeat => "probe".to_owned(),
                ProbeKind::Massage(n) => {
                    format!("heart massage {n} of {}", w.settings.escalation_attempts)
                }
            };
            let late = if stalled.0 > 0 {
                format!("; the prober itself ran {stalled} late, so this counts less")
            } else {
                String::new()
            };
            let level = match seen {
                ProbeReport::Answered(_) => Level::Info,
                ProbeReport::Alive(_) | ProbeReport::Failed(_) => Level::Warning,
            };
            let text = format!(
                "{me}'s {probe} of {}: {} after {took}{late}",
                w.itself(me, w.name(*target)),
                report(seen)
            );
            told(level, "probe completed", text)
        }
        Observation::ReceiverEnded => {
            let text = format!("the WAL receiver of {me} ended: {me} lost its stream from upstream");
            told(Level::Warning, "receiver ended", text)
        }
        Observation::PostmasterUnit { unit } => {
            let text = match unit {
                Some(unit) => format!("PostgreSQL of {me} is run by the unit {unit}, which starts it again"),
                None => format!("PostgreSQL of {me} is run by no unit of its own: pgfo starts it again"),
            };
            told(Level::Info, "postmaster unit", text)
        }
        Observation::PostgresLeft { in_order: true, .. } => {
            let text = format!(
                "PostgreSQL of {me} was stopped in order: pgfo starts it only after a switchover, or if no standby may take over"
            );
            told(Level::Info, "postgres left", text)
        }
        Observation::PostgresLeft { in_order: false, end } => {
            let end = end.map_or_else(String::new, |end| format!("; its WAL ends at {end}"));
            told(Level::Info, "postgres left", format!("PostgreSQL of {me} was killed, or crashed{end}"))
        }
        Observation::WalEndRead { end: Some(end) } => {
            told(Level::Info, "wal end read", format!("the WAL of {me} ends at {end}"))
        }
        Observation::WalEndRead { end: None } => {
            let text = format!("the data directory of {me} holds no data that could be started");
            told(Level::Warning, "wal end read", text)
        }
        Observation::StartCompleted { outcome: StartOutcome::Runs } => {
            told(Level::Info, "start completed", format!("PostgreSQL of {me} runs again"))
        }
        Observation::StartCompleted { outcome: StartOutcome::Touched { why } } => {
            told(Level::Warning, "start completed", format!("PostgreSQL of {me} is not started: {why}"))
        }
        Observation::StartCompleted { outcome: StartOutcome::Failed { why } } => {
            told(Level::Warning, "start completed", format!("PostgreSQL of {me} could not be started: {why}"))
        }
        Observation::HistoryChecked(check) => {
            let (level, finding) = match check {
                HistoryCheck::Foreign { why } => {
                    (Level::Warning, format!("belongs to another history: {why}"))
                }
                HistoryCheck::Replaced => {
                    (Level::Info, "was replaced by a rewind or a base backup".to_owned())
                }
                HistoryCheck::Matches { term } => {
                    (Level::Info, format!("matches the WAL of the primary of term {term}"))
                }
            };
            told(level, "history checked", format!("the data of {me} {finding}"))
        }
        Observation::ReceiverSeen { from } => {
            let from = from.map_or("no member that is known by that address", |m| w.name(m));
            told(Level::Info, "receiver seen", format!("the WAL receiver of {me} streams from {from}"))
        }
        Observation::ServiceSeen { service: seen, .. } => {
            let level = if *seen == Service::Given { Level::Info } else { Level::Warning };
            told(level, "service seen", format!("PostgreSQL on {me} {}", service(seen)))
        }
        Observation::PostmasterSeen { pid, sealed } => {
            let seal = if *sealed { ", standby.signal in place: read-only" } else { "" };
            told(Level::Info, "postmaster seen", format!("PostgreSQL runs on {me} (postmaster {pid}{seal})"))
        }
        Observation::PostgresIdentified { identity: found, .. } => {
            let level = if *found == PostgresIdentity::Own { Level::Info } else { Level::Critical };
            told(level, "postgres identified", identity(me, found))
        }
        Observation::PostmasterGone { sealed } => {
            let seal = if *sealed { "; it is sealed and can only come back read-only" } else { "" };
            let text = format!("the postmaster process of {me} is gone{seal}");
            told(Level::Warning, "postmaster gone", text)
        }
        Observation::Foreseen(foresight) => messages::foreseen(me, foresight),
        Observation::FenceDated(fence) => {
            let (took, ago) = (fence.took, Nanos(scene.record.boot.nanos_since(fence.ended())));
            let left = if fence.complete { "sealed, no process was left" } else { "it was not complete" };
            let text = format!("the guard of {me} had fenced its PostgreSQL {ago} before, in {took}: {left}");
            told(Level::Warning, "fence dated", text)
        }
        Observation::MessageReceived { from, message, .. } => messages::tell(scene, *from, message),
        Observation::PeerConnected { member, .. } => {
            told(Level::Info, "peer connected", format!("{me} is connected to {}", w.name(*member)))
        }
        Observation::PeerDisconnected { member, refused } => {
            let why =
                if *refused { "; its host answers that nobody listens: its daemon is down" } else { "" };
            let text = format!("{me} lost its connection to {}{why}", w.name(*member));
            told(Level::Warning, "peer disconnected", text)
        }
        Observation::FenceCompleted(outcome) => fenced(me, outcome),
        Observation::FreezeCompleted { term, outcome } => frozen(me, *term, outcome),
        Observation::PromotionCompleted { term, outcome, commands: runs } => {
            promoted(me, *term, outcome, &commands(runs))
        }
        Observation::FollowCompleted { term, outcome, commands: runs } => {
            followed(me, &format!("follow the primary of term {term}"), outcome, &commands(runs))
        }
        Observation::CatchUpCompleted { term, outcome } => {
            followed(me, &format!("fetch the missing WAL for term {term}"), outcome, "")
        }
        Observation::GuardReported(said) => guard(scene, said),
        Observation::OperatorRequested(OperatorRequest::Adopt { member }) => {
            let text = format!("the operator asked {me} to make {} the primary", w.name(*member));
            told(Level::Info, "operator request", text)
        }
        Observation::OperatorRequested(OperatorRequest::OthersAreGone { replace_history, .. }) => {
            super::adoptions::requested(scene, true, *replace_history)
        }
        Observation::OperatorRequested(OperatorRequest::ReplaceHistory) => {
            super::adoptions::requested(scene, false, true)
        }
        Observation::OperatorRequested(OperatorRequest::AdoptVouched { member }) => {
            let text = format!(
                "the operator asked {me} to make {} the primary, and vouches that nothing is left of the paused \
                 one",
                w.name(*member)
            );
            told(Level::Info, "operator request", text)
        }
        Observation::OperatorRequested(OperatorRequest::SwitchOver { to, .. }) => {
            switchovers::asked(scene, *to, None)
        }
        Observation::OperatorRequested(OperatorRequest::ChangeMembers(list)) => {
            members::wished(scene, list, None)
        }
        Observation::OperatorRequested(OperatorRequest::Pause(wish)) => pauses::wished(scene, wish, None),
        Observation::OperatorRequested(OperatorRequest::Resume { vouched }) => {
            pauses::resumed(scene, *vouched, None)
        }
        Observation::OperatorRequested(OperatorRequest::Restart { member, .. }) => {
            let text =
                format!("the operator asked {me} to have the PostgreSQL of {} started anew", w.name(*member));
            told(Level::Info, "restart requested", text)
        }
        Observation::RestartNoticed(notice) => super::restarts::noticed(scene, me, notice),
        Observation::SwitchoverPrepared => switchovers::prepared(scene),
        Observation::OperatorRequested(OperatorRequest::Rejoin { member, wish }) => {
            rejoins::asked(scene, *member, wish)
        }
        Observation::RejoinBegun => rejoins::begun(scene),
        Observation::DivergenceMeasured { found, .. } => super::losses::measured(scene, found),
        Observation::OperatorRequested(OperatorRequest::AcknowledgeLosses(losses)) => {
            super::losses::acknowledged(scene, losses)
        }
        Observation::RejoinEnded(end) => rejoins::ended(me, end),
        Observation::RejoinReported(report) => rejoins::reported(me, &report.news),
        Observation::PoolerReported(report) => poolers::seen(scene, report),
        Observation::MembersKept(list) => members::kept(scene, list),
        Observation::RefusedAsDuplicate { original } => {
            let text = format!(
                "this daemon is a copy of {me}, which runs at {original}: the other members refuse it"
            );
            told(Level::Critical, "duplicate member", text)
        }
        Observation::SwitchoverFailed(failure) => switchovers::failed(scene, failure),
        Observation::OperatorRequested(OperatorRequest::Stop) => {
            told(Level::Info, "operator request", format!("the daemon of {me} was asked to stop"))
        }
        Observation::LogStalled { why } => {
            let text = format!(
                "the event log of {me} can't be written ({why}): {me} neither votes nor runs for election until it can; \
                 free space on its disk"
            );
            told(Level::Critical, "log stalled", text)
        }
        Observation::LogRecovered => {
            told(Level::Info, "log recovered", format!("the event log of {me} can be written again"))
        }
        Observation::UpstreamRecorded { primary_conninfo } => {
            let text = format!("{me} saved its upstream before it stops receiving WAL: {primary_conninfo}");
            told(Level::Info, "upstream recorded", text)
        }
        Observation::SettingsChanged { settings, .. } => {
            let changes =
                scene.memory.settings().map_or(Vec::new(), |old| describe_settings_changes(old, settings));
            let what = if changes.is_empty() {
                "nothing that decisions depend on".to_owned()
            } else {
                changes.join(", ")
            };
            let text = format!("{me} read its configuration again; changed settings: {what}");
            told(Level::Info, "settings changed", text)
        }
    }
}

fn started(scene: &Scene<'_>, start: &ProcessStart) -> Told {
    let s = &start.settings;
    let kind = if s.has_postgres() { "data member" } else { "witness" };
    let (level, log) = match &start.log {
        LogFound::Fresh => (Level::Info, "a fresh log".to_owned()),
        LogFound::Intact => (Level::Info, "an intact log".to_owned()),
        LogFound::TailLost { head } => (
            Level::Critical,
            format!(
                "a log that lost its tail: records up to {head} were flushed; it may have forgotten votes"
            ),
        ),
        LogFound::PutAside { path, why } => (
            Level::Critical,
            format!(
                "a new log, for the old one can't be read ({why}) and is kept as {path}; it may have forgotten votes"
            ),
        ),
    };
    let changes = scene.memory.settings().map_or(Vec::new(), |old| describe_settings_changes(old, s));
    let changes = if changes.is_empty() {
        String::new()
    } else {
        format!("; changed settings: {}", changes.join(", "))
    };
    let text = format!(
        "pgfo {} started on {}, {kind} of cluster {} ({} members, mode {}, priority {}, fencing {}), with {log}{changes}",
        start.version,
        s.name(s.me),
        s.cluster,
        s.members.len(),
        mode(s.automatic),
        preference_words(s.priority),
        fencing_word(s.fencing),
    );
    told(level, "process started", text)
}

const fn deadline_words(deadline: Deadline) -> &'static str {
    match deadline {
        Deadline::MassageDue => "the next heart massage is due",
        Deadline::TestimonyEnds => "no more waiting for answers",
        Deadline::StandDue => "time to run for election",
        Deadline::FreezeEnds => "no more waiting for the others' positions",
        Deadline::CandidacyEnds => "no more waiting for votes",
        Deadline::LeaseEnds => "the lease ends",
        Deadline::PromotionEnds => "the promotion takes too long",
        Deadline::FollowDue => "time to try again to follow",
        Deadline::PauseEnds => "no more waiting for the others to pause",
        Deadline::ElectionDue => "time to try again to be elected",
    }
}

fn fenced(me: &str, outcome: &FenceOutcome) -> Told {
    let FenceOutcome { sealed, nothing_left, killed, took, trouble } = outcome;
    let seal = if *sealed { "sealed" } else { "NOT sealed" };
    let rest = if *nothing_left { "no process is left" } else { "processes ARE LEFT" };
    let trouble = trouble.as_ref().map_or(String::new(), |why| format!("; trouble: {why}"));
    let text = format!("the fence of {me} ended after {took}: {seal}, {rest} ({killed} killed){trouble}");
    let level = if *nothing_left { Level::Warning } else { Level::Critical };
    told(level, "fence completed", text)
}

fn frozen(me: &str, term: Term, outcome: &FreezeOutcome) -> Told {
    match outcome {
        FreezeOutcome::Frozen { lsn, settled, .. }
        | FreezeOutcome::FrozenOn { lsn, settled, .. }
        | FreezeOutcome::FrozenAt { lsn, settled, .. } => {
            let at = lsn.map_or("an unknown position".to_owned(), |lsn| lsn.to_string());
            let counts = if *settled {
                ""
            } else {
                "; that does not count: PostgreSQL was restarted, and has not replayed all of its WAL"
            };
            let level = if *settled { Level::Info } else { Level::Warning };
            told(
                level,
                "frozen",
                format!("{me} stopped receiving WAL at {at}, for the election of term {term}{counts}"),
            )
        }
        FreezeOutcome::NothingRuns => told(
            Level::Info,
            "frozen",
            format!("{me} receives no WAL in term {term}: no PostgreSQL runs there"),
        ),
        FreezeOutcome::NotObserved { why } => {
            let text = format!("{me} could not be seen to have stopped receiving WAL for term {term}: {why}");
            told(Level::Warning, "not frozen", text)
        }
    }
}

fn promoted(me: &str, term: Term, outcome: &PromotionOutcome, commands: &str) -> Told {
    match outcome {
        PromotionOutcome::Promoted { timeline, switched_at, system_id: _ } => {
            let text = format!(
                "{me} was promoted in term {term}: it writes timeline {timeline}, forked off at {switched_at}{commands}"
            );
            told(Level::Info, "promoted", text)
        }
        PromotionOutcome::Failed { why } => {
            let text = format!("the promotion of {me} in term {term} failed: {why}{commands}");
            told(Level::Critical, "promotion failed", text)
        }
        PromotionOutcome::Unknown { why } => {
            let text = format!(
                "the promotion of {me} in term {term} has an unknown outcome, it may have happened: {why}{commands}"
            );
            told(Level::Critical, "promotion unknown", text)
        }
        PromotionOutcome::Vetoed { why } => {
            let text = format!("the promotion of {me} in term {term} was vetoed: {why}{commands}");
            told(Level::Warning, "promotion vetoed", text)
        }
        PromotionOutcome::Refused { .. } => {
            let text = format!(
                "the promotion of {me} in term {term} was refused: PostgreSQL was started anew since it was \
                 ordered{commands}"
            );
            told(Level::Warning, "promotion refused", text)
        }
    }
}

fn followed(me: &str, what: &str, outcome: &FollowOutcome, commands: &str) -> Told {
    match outcome {
        FollowOutcome::Streaming { timeline, lsn } => {
            let at = lsn.map_or(String::new(), |lsn| format!(" and reached {lsn}"));
            let text = format!("{me} was able to {what}: it streams on timeline {timeline}{at}{commands}");
            told(Level::Info, "streaming", text)
        }
        FollowOutcome::Diverged { why } => {
            let text = format!(
                "{me} can't {what} as it is ({why}): it needs a rewind or a new base backup{commands}"
            );
            told(Level::Critical, "diverged", text)
        }
        FollowOutcome::Failed { why } => {
            told(Level::Warning, "following failed", format!("{me} could not {what}: {why}{commands}"))
        }
        FollowOutcome::Unknown { why } => {
            let text = format!("it is not known whether {me} could {what}: {why}{commands}");
            told(Level::Warning, "following unknown", text)
        }
    }
}

fn guard(scene: &Scene<'_>, said: &GuardReport) -> Told {
    let me = scene.me();
    match said {
        GuardReport::Present { armed: None } => {
            told(Level::Info, "guard present", format!("the guard of {me} runs and holds no deadline"))
        }
        GuardReport::Present { armed: Some((term, until)) } => {
            let rest = left(scene.record, *until);
            let text = format!("the guard of {me} runs and holds a deadline in {rest} for term {term}");
            told(Level::Info, "guard present", text)
        }
        GuardReport::Armed { term, until } => {
            let rest = left(scene.record, *until);
            let text =
                format!("the guard of {me} is armed for term {term}: it fences in {rest} unless extended");
            told(Level::Info, "guard armed", text)
        }
        GuardReport::Refused { term } => {
            let text =
                format!("the guard of {me} refused the deadline of term {term}, so nothing is promoted");
            told(Level::Critical, "guard refused", text)
        }
        GuardReport::Lost => {
            let text = format!("the guard of {me} does not answer; it still fences at the deadline it holds");
            told(Level::Critical, "guard lost", text)
        }
        GuardReport::StoodDown => {
            told(Level::Info, "guard stood down", format!("the guard of {me} stood down"))
        }
        GuardReport::Fenced { term } => {
            let text = format!("the guard of {me} runs, has fenced term {term}, and keeps it so");
            told(Level::Info, "guard present", text)
        }
        GuardReport::FenceBegun { lease_over } => {
            let why = if *lease_over { ": the lease ran out" } else { "" };
            told(Level::Critical, "guard fences", format!("the guard of {me} fences its PostgreSQL{why}"))
        }
    }
}

/// The term that the guard spoke of.
pub(super) fn guard_term(said: &GuardReport) -> Option<Term> {
    match said {
        GuardReport::Present { armed } => armed.map(|(term, _)| term),
        GuardReport::Armed { term, .. } | GuardReport::Refused { term } | GuardReport::Fenced { term } => {
            Some(*term)
        }
        GuardReport::Lost | GuardReport::StoodDown | GuardReport::FenceBegun { .. } => None,
    }
}
