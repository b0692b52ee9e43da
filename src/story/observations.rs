//! Describes observations: the facts that this member saw itself. `messages.rs` describes the messages from other members.

use super::settings::{describe_settings_changes, fencing_word, mode};
use super::standby::followed;
use super::wording::{commands, identity, left, report, service};
use super::{
    Description, Level, Scene, description, membership, messages, pause, poolers, rejoin, standby, switchover,
};
use pgfo_events::{
    Capabilities, DataVerdict, Deadline, FenceOutcome, FreezeOutcome, GuardReport, HistoryCheck, LogFound,
    Observation, OperatorRequest, PostgresIdentity, Preference, ProbeKind, ProbeReport, ProcessStart,
    PromotionOutcome, ReplayOutcome, Service, StartOutcome, Term,
};
use pgfo_replay::Nanos;

pub(super) fn describe_record(scene: &Scene<'_>, observation: &Observation) -> Description {
    let (me, w) = (scene.me(), &scene.words);
    match observation {
        Observation::ProcessStarted(start) => started(scene, start),
        Observation::HeartbeatDue { flushed } => {
            let text = format!("heartbeat due; the log is flushed up to {flushed}");
            description(Level::Debug, "heartbeat due", text)
        }
        Observation::DeadlinePassed(deadline) => description(
            Level::Debug,
            "deadline passed",
            format!("deadline passed: {}", deadline_words(*deadline)),
        ),
        Observation::ProbeCompleted { target, kind, report: seen, took, stalled } => {
            let probe = match kind {
                ProbeKind::Heartbeat => "probe".to_owned(),
                ProbeKind::Massage(n) => {
                    format!("probe (retry {n} of {})", w.settings.escalation_attempts)
                }
            };
            let late = if stalled.0 > 0 {
                format!("; the prober itself was delayed by {stalled}, so this result is less reliable")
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
            description(level, "probe completed", text)
        }
        Observation::ReceiverEnded => {
            let text = format!(
                "the WAL receiver of {me} exited: {me} lost the replication connection to its upstream server"
            );
            description(Level::Warning, "receiver ended", text)
        }
        Observation::PostmasterUnit { unit } => {
            let text = match unit {
                Some(unit) => format!(
                    "PostgreSQL on {me} runs in the service unit {unit}, which is expected to restart it"
                ),
                None => format!(
                    "PostgreSQL on {me} has no service unit of its own, so pgfo restarts it when needed"
                ),
            };
            description(Level::Info, "postmaster unit", text)
        }
        Observation::PostgresLeft { clean_shutdown: true, .. } => {
            let text = format!(
                "PostgreSQL on {me} was shut down cleanly: pgfo restarts it only after a switchover, or if no \
                 standby can take over"
            );
            description(Level::Info, "postgres left", text)
        }
        Observation::PostgresLeft { clean_shutdown: false, end } => {
            let end = end.map_or_else(String::new, |end| format!("; its WAL ends at {end}"));
            description(
                Level::Info,
                "postgres left",
                format!("PostgreSQL on {me} was killed or crashed{end}"),
            )
        }
        Observation::WalEndRead { end: Some(end) } => {
            description(Level::Info, "wal end read", format!("the WAL of {me} ends at {end}"))
        }
        Observation::WalEndRead { end: None } => {
            let text =
                format!("the data directory of {me} contains no data that PostgreSQL could start with");
            description(Level::Warning, "wal end read", text)
        }
        Observation::StartCompleted { outcome: StartOutcome::Runs } => {
            description(Level::Info, "start completed", format!("PostgreSQL on {me} is running again"))
        }
        Observation::StartCompleted { outcome: StartOutcome::Touched { why } } => description(
            Level::Warning,
            "start completed",
            format!("pgfo did not start PostgreSQL on {me}: {why}"),
        ),
        Observation::StartCompleted { outcome: StartOutcome::Failed { why } } => description(
            Level::Warning,
            "start completed",
            format!("could not start PostgreSQL on {me}: {why}"),
        ),
        Observation::HistoryChecked(check) => {
            let (level, finding) = match check {
                HistoryCheck::Foreign { why } => {
                    (Level::Warning, format!("belongs to another timeline history: {why}"))
                }
                HistoryCheck::Replaced => {
                    (Level::Info, "was replaced by a rewind or a base backup".to_owned())
                }
                HistoryCheck::WalRemoved { replayed } => {
                    (Level::Warning, format!("needs the WAL after {replayed}, which the primary has removed"))
                }
                HistoryCheck::NoDifference { term } => {
                    (Level::Info, format!("shows no difference from that of the primary of term {}", term.0))
                }
                HistoryCheck::CommittedAfterStart | HistoryCheck::CommittedAfterStartAt(_) => (
                    Level::Info,
                    "has diverged commits that may follow a start of PostgreSQL as a primary".to_owned(),
                ),
                HistoryCheck::Reached(mark) => (
                    Level::Info,
                    format!(
                        "is on timeline {}, whose first record at {} has the checksum {:08X}",
                        mark.timeline.0, mark.begin, mark.checksum
                    ),
                ),
                HistoryCheck::Forked(fork) => {
                    let (timeline, base, at) = (fork.timeline.0, fork.left.lineage.timeline.0, fork.left.lsn);
                    (Level::Info, format!("is on timeline {timeline}, and left timeline {base} at {at}"))
                }
                HistoryCheck::Matches { term } => {
                    (Level::Info, format!("matches the WAL of the primary of term {term}"))
                }
            };
            description(level, "history checked", format!("the data of {me} {finding}"))
        }
        Observation::ReceiverSeen { from } => {
            let from = from.map_or("an address that belongs to no known member", |m| w.name(m));
            description(Level::Info, "receiver seen", format!("the WAL receiver of {me} streams from {from}"))
        }
        Observation::SessionChecked(None) => description(
            Level::Debug,
            "session checked",
            format!("PostgreSQL on {me} does not fail new sessions"),
        ),
        Observation::SessionsBegan { .. } => {
            description(Level::Info, "sessions began", format!("PostgreSQL on {me} grants sessions"))
        }
        Observation::SessionChecked(Some(failure)) if failure.is_of_recovery() => {
            let text = format!(
                "PostgreSQL on {me} grants no session in recovery, so pgfo inspects its files and processes"
            );
            description(Level::Warning, "session checked", text)
        }
        Observation::SessionChecked(Some(failure)) => {
            let state = String::from_utf8_lossy(&failure.sqlstate);
            let text = format!("PostgreSQL on {me} ends every new session with SQLSTATE {state}");
            description(Level::Warning, "session checked", text)
        }
        Observation::ServiceSeen { service: seen, .. } => {
            let level = if *seen == Service::Given { Level::Info } else { Level::Warning };
            description(level, "service seen", format!("PostgreSQL on {me} {}", service(seen)))
        }
        Observation::PostmasterSeen { pid, sealed } => {
            let seal = if *sealed { ", read-only because standby.signal exists" } else { "" };
            description(
                Level::Info,
                "postmaster seen",
                format!("PostgreSQL is running on {me} (postmaster {pid}{seal})"),
            )
        }
        Observation::PostgresIdentified { identity: found, .. } => {
            let level = if *found == PostgresIdentity::Own { Level::Info } else { Level::Critical };
            description(level, "postgres identified", identity(me, found))
        }
        Observation::PostmasterGone { sealed } => {
            let seal = if *sealed {
                "; PostgreSQL is sealed with standby.signal and can only restart read-only"
            } else {
                ""
            };
            let text = format!("the postmaster on {me} is not running{seal}");
            description(Level::Warning, "postmaster gone", text)
        }
        Observation::ReadinessChecked(readiness) => messages::describe_readiness(me, readiness),
        Observation::FenceDated(fence) => {
            let (took, ago) = (fence.took, Nanos(scene.record.boot.nanos_since(fence.ended())));
            let left = if fence.complete {
                "the instance was sealed, and no process was left"
            } else {
                "the fence was incomplete"
            };
            let text = format!("the guard of {me} fenced its PostgreSQL {ago} earlier, in {took}: {left}");
            description(Level::Warning, "fence dated", text)
        }
        Observation::MessageReceived { from, message, .. } => {
            messages::describe_record(scene, *from, message)
        }
        Observation::PeerCapabilities { member, capabilities } => {
            let (level, support) = match capabilities.includes(Capabilities::CURRENT) {
                true => (Level::Debug, "supports every feature of this release"),
                false => {
                    (Level::Info, "runs an earlier release, and does not support every feature of this one")
                }
            };
            description(level, "peer capabilities", format!("{} {support}", w.name(*member)))
        }
        Observation::PeerConnected { member, .. } => {
            description(Level::Info, "peer connected", format!("{me} is connected to {}", w.name(*member)))
        }
        Observation::PeerDisconnected { member, refused } => {
            let why = if *refused {
                "; the host refuses connections, so the daemon there is not running"
            } else {
                ""
            };
            let text = format!("{me} lost its connection to {}{why}", w.name(*member));
            description(Level::Warning, "peer disconnected", text)
        }
        Observation::FenceCompleted(outcome) => fenced(me, outcome),
        Observation::FreezeCompleted { term, outcome } => frozen(me, *term, outcome),
        Observation::PromotionCompleted { term, outcome, commands: runs } => {
            promoted(scene, *term, outcome, &commands(runs))
        }
        Observation::FollowCompleted { term, outcome, commands: runs } => {
            followed(me, &format!("follow the primary of term {term}"), outcome, &commands(runs))
        }
        Observation::CatchUpCompleted { term, outcome } => {
            followed(me, &format!("fetch the missing WAL for term {term}"), outcome, "")
        }
        Observation::GuardReported(said) => guard(scene, said),
        Observation::RequestSubmitted { id, command }
        | Observation::RequestSubmittedInTerm { id, command, .. } => {
            let asked = describe_record(scene, &Observation::OperatorRequested(command.clone()));
            Description { text: format!("{} (request {})", asked.text, id.0), ..asked }
        }
        Observation::OperatorRequested(OperatorRequest::Adopt { member }) => {
            let text = format!("the operator asked {me} to make {} the primary", w.name(*member));
            description(Level::Info, "operator request", text)
        }
        Observation::OperatorRequested(OperatorRequest::OthersAreGone { replace_history, .. }) => {
            super::adoption::requested(scene, true, *replace_history)
        }
        Observation::OperatorRequested(OperatorRequest::ForceWithLoss { list, replace_history }) => {
            let asked = super::adoption::requested(scene, list.is_some(), *replace_history);
            Description {
                text: format!("{}; the operator accepts the loss of acknowledged commits", asked.text),
                ..asked
            }
        }
        Observation::OperatorRequested(OperatorRequest::TakeOver(list)) => {
            let text = format!(
                "the operator declared a majority of the voters lost, accepted the loss of commits, and asked {me} to continue with {}",
                super::membership::named(list)
            );
            description(Level::Warning, "takeover requested", text)
        }
        Observation::OperatorRequested(OperatorRequest::ReplaceHistory) => {
            super::adoption::requested(scene, false, true)
        }
        Observation::OperatorRequested(OperatorRequest::AdoptConfirmed { member }) => {
            let text = format!(
                "the operator asked {me} to make {} the primary, and confirmed that no process of the former primary is left",
                w.name(*member)
            );
            description(Level::Info, "operator request", text)
        }
        Observation::OperatorRequested(OperatorRequest::SwitchOver { to, .. }) => {
            switchover::asked(scene, *to, None)
        }
        Observation::OperatorRequested(OperatorRequest::SwitchOverWithDifference { to, .. }) => {
            switchover::asked_with_difference(scene, *to, None)
        }
        Observation::OperatorRequested(OperatorRequest::ChangeMembers(list)) => {
            membership::describe_request(scene, list, None)
        }
        Observation::OperatorRequested(
            OperatorRequest::Pause(request) | OperatorRequest::PauseForRestart(request),
        ) => pause::describe_request(scene, request, None),
        Observation::OperatorRequested(OperatorRequest::Resume { confirmed }) => {
            pause::resumed(scene, *confirmed, None)
        }
        Observation::OperatorRequested(OperatorRequest::Restart { member, .. }) => {
            let text = format!("the operator asked {me} to restart PostgreSQL on {}", w.name(*member));
            description(Level::Info, "restart requested", text)
        }
        Observation::RestartNoticed(notice) => super::restart::noticed(scene, me, notice),
        Observation::ReachChecked(check) => super::reach::checked(scene, check),
        Observation::SalvageReported { report, .. } => super::salvage::reported(w, me, report),
        Observation::ReplayCompleted { term, outcome } => replayed(me, *term, outcome),
        Observation::SlotsCompared { missing } => {
            let text = match missing {
                0 => format!("{me} has a usable copy of every failover slot"),
                _ => format!("{me} has no usable copy of {missing} of the failover slots"),
            };
            description(Level::Info, "slots compared", text)
        }
        Observation::ReplayUnblocked { at, measure } => {
            description(Level::Warning, "replay unblocked", super::standby::unblocked(me, *at, *measure))
        }
        Observation::DataCompared { verdict } => {
            let (level, text) = match verdict {
                DataVerdict::Unrefuted => {
                    (Level::Info, format!("no difference is known in the data of {me}"))
                }
                DataVerdict::Unchecked => {
                    (Level::Info, format!("the data of {me} has yet to be compared with the primary's"))
                }
                DataVerdict::Differs => {
                    (Level::Warning, format!("a comparison has found a difference in the data of {me}"))
                }
            };
            description(level, "data compared", text)
        }
        Observation::StorageChecked { hangs: true } => description(
            Level::Warning,
            "storage checked",
            format!("a file system of PostgreSQL on {me} hangs"),
        ),
        Observation::StorageChecked { hangs: false } => description(
            Level::Info,
            "storage checked",
            format!("the file systems of PostgreSQL on {me} respond"),
        ),
        Observation::ShutdownChecked { clean_shutdown } => {
            let how = if *clean_shutdown { "with" } else { "without" };
            description(
                Level::Debug,
                "shutdown checked",
                format!("PostgreSQL on {me} has exited {how} a clean shutdown"),
            )
        }
        Observation::ArchiveHandled(action) => super::archive::handled(me, *action),
        Observation::SwitchoverPrepared => switchover::prepared(scene),
        Observation::SwitchoverProgressed => switchover::progressed(scene),
        Observation::OperatorRequested(OperatorRequest::Rejoin { member, request }) => {
            rejoin::asked(scene, *member, request)
        }
        Observation::RejoinBegun => rejoin::begun(scene),
        Observation::StandbyConfigured(settings) => standby::configured(scene, settings),
        Observation::RejoinChecked(check) => standby::checked(scene, check),
        Observation::AutomaticRejoinCompleted { succeeded, .. } => {
            standby::rejoin_completed(scene, *succeeded)
        }
        Observation::LossCountCompleted { succeeded, .. } => standby::count_completed(scene, *succeeded),
        Observation::QuorumCommit(observation) => super::quorum_commit::observed(scene, observation),
        Observation::OperatorRequested(OperatorRequest::AdoptWithLoss { member, .. }) => {
            super::quorum_commit::adoption_with_loss(scene, *member)
        }
        Observation::OperatorRequested(OperatorRequest::ExcludeFromSync { member, lasts }) => {
            super::quorum_commit::exclusion(scene, "the operator", *member, *lasts)
        }
        Observation::RepointCompleted { upstream, outcome } => standby::repointed(scene, *upstream, outcome),
        Observation::DivergenceMeasured { found, .. } => super::losses::measured(scene, found),
        Observation::CommitGapMeasured(gap) => super::losses::gap(scene, *gap),
        Observation::OperatorRequested(OperatorRequest::AcknowledgeLosses(losses)) => {
            super::losses::acknowledged(scene, losses)
        }
        Observation::RejoinEnded(end) => rejoin::ended(me, end),
        Observation::RejoinReported(report) => rejoin::reported(me, &report.news),
        Observation::PoolerReported(report) => poolers::seen(scene, report),
        Observation::HookCompleted(run) => super::hooks::completed(me, run),
        Observation::MembersKept(list) => membership::kept(scene, list),
        Observation::RefusedAsDuplicate { original } => {
            let text = format!(
                "this daemon is a clone of {me}, which runs at {original}: the other members reject its connections"
            );
            description(Level::Critical, "duplicate member", text)
        }
        Observation::SwitchoverFailed(failure) => switchover::failed(scene, failure),
        Observation::OperatorRequested(OperatorRequest::Stop) => {
            description(Level::Info, "operator request", format!("the daemon of {me} was asked to stop"))
        }
        Observation::LogStalled { why } => {
            let text = format!(
                "could not write the event log of {me} ({why}): until the log is writable, {me} does not vote or run \
                 for election; free up space on its disk"
            );
            description(Level::Critical, "log stalled", text)
        }
        Observation::LogRecovered => {
            description(Level::Info, "log recovered", format!("the event log of {me} is writable again"))
        }
        Observation::UpstreamRecorded { primary_conninfo } => {
            let value = if primary_conninfo.is_empty() { "it is empty" } else { primary_conninfo };
            let text = format!("{me} saved its primary_conninfo before stopping its WAL receiver: {value}");
            description(Level::Info, "upstream recorded", text)
        }
        Observation::SettingsChanged { settings, .. } => {
            let changes =
                scene.memory.settings().map_or(Vec::new(), |old| describe_settings_changes(old, settings));
            let what = if changes.is_empty() {
                "none that affect failover decisions".to_owned()
            } else {
                changes.join(", ")
            };
            let text = format!("{me} reloaded its configuration; changed settings: {what}");
            description(Level::Info, "settings changed", text)
        }
    }
}

fn started(scene: &Scene<'_>, start: &ProcessStart) -> Description {
    let s = &start.settings;
    let kind = if s.has_postgres() { "data member" } else { "witness" };
    let (level, log) = match &start.log {
        LogFound::Fresh => (Level::Info, "a new event log".to_owned()),
        LogFound::Intact => (Level::Info, "an intact event log".to_owned()),
        LogFound::TailLost { head } => (
            Level::Critical,
            format!(
                "an event log that lost its last records: records up to {head} had been flushed, so votes may be \
                 missing from it"
            ),
        ),
        LogFound::PutAside { path, why } => (
            Level::Critical,
            format!(
                "a new event log, because the old one could not be read ({why}) and was moved to {path}; earlier \
                 votes may be missing"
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
        s.cluster_title(),
        s.members.len(),
        mode(s.automatic),
        Preference::new(s.priority, 0),
        fencing_word(s.fencing),
    );
    description(level, "process started", text)
}

const fn deadline_words(deadline: Deadline) -> &'static str {
    match deadline {
        Deadline::MassageDue => "the next retry is due",
        Deadline::PreVoteEnds => "stop waiting for pre-vote responses",
        Deadline::CandidacyDue => "time to run for election",
        Deadline::FreezeEnds => "stop waiting for the WAL positions of the other members",
        Deadline::CandidacyEnds => "stop waiting for votes",
        Deadline::LeaseEnds => "the lease expires",
        Deadline::PromotionEnds => "the promotion timed out",
        Deadline::FollowDue => "time to retry following the primary",
        Deadline::PauseEnds => "stop waiting for the other members to agree to the pause",
        Deadline::ElectionDue => "time to retry the election",
    }
}

fn fenced(me: &str, outcome: &FenceOutcome) -> Description {
    let FenceOutcome { sealed, nothing_left, killed, took, trouble } = outcome;
    let seal = if *sealed { "sealed" } else { "NOT sealed" };
    let rest = if *nothing_left { "no process is left" } else { "processes are STILL RUNNING" };
    let trouble = trouble.as_ref().map_or(String::new(), |why| format!("; error: {why}"));
    let text = format!("fencing of {me} finished in {took}: {seal}, {rest} ({killed} killed){trouble}");
    let level = if *nothing_left { Level::Warning } else { Level::Critical };
    description(level, "fence completed", text)
}

fn replayed(me: &str, term: Term, outcome: &ReplayOutcome) -> Description {
    let (level, text) = match outcome {
        ReplayOutcome::Reached => {
            (Level::Info, format!("{me} has replayed all WAL with which it won term {term}"))
        }
        ReplayOutcome::Stopped { at } => (
            Level::Warning,
            format!("{me} is not promoted in term {term}, because its WAL is damaged after {at}"),
        ),
        ReplayOutcome::Unknown { why } => {
            (Level::Warning, format!("{me} could not verify the replay of its WAL in term {term}: {why}"))
        }
    };
    description(level, "replay completed", text)
}

fn frozen(me: &str, term: Term, outcome: &FreezeOutcome) -> Description {
    match outcome {
        FreezeOutcome::Frozen { lsn, settled, .. }
        | FreezeOutcome::FrozenOn { lsn, settled, .. }
        | FreezeOutcome::FrozenAt { lsn, settled, .. } => {
            let at = lsn.map_or("an unknown position".to_owned(), |lsn| lsn.to_string());
            // The position of a standby whose WAL receiver has run counts although it has a replay backlog (E4).
            let is_reliable = *settled || matches!(outcome, FreezeOutcome::FrozenAt { received: true, .. });
            let counts = if is_reliable {
                ""
            } else {
                "; this position is not reliable yet: PostgreSQL was restarted and has not replayed all of its WAL"
            };
            let level = if is_reliable { Level::Info } else { Level::Warning };
            description(
                level,
                "frozen",
                format!("{me} stopped its WAL receiver at {at} for the election in term {term}{counts}"),
            )
        }
        FreezeOutcome::Damaged { replayed, end, .. } => description(
            Level::Warning,
            "frozen",
            format!(
                "{me} stopped its WAL receiver at {end} for the election in term {term}, but its WAL is damaged and can be \
                 replayed only up to {replayed}"
            ),
        ),
        FreezeOutcome::NothingRuns => description(
            Level::Info,
            "frozen",
            format!(
                "{me} has no WAL receiver to stop for the election in term {term}: PostgreSQL is not running"
            ),
        ),
        FreezeOutcome::NotObserved { why } => {
            let text = format!(
                "{me} could not verify that its WAL receiver stopped for the election in term {term}: {why}"
            );
            description(Level::Warning, "not frozen", text)
        }
    }
}

fn promoted(scene: &Scene<'_>, term: Term, outcome: &PromotionOutcome, commands: &str) -> Description {
    let me = scene.me();
    match outcome {
        PromotionOutcome::Promoted { timeline, switched_at, system_id: _ } => {
            let text = format!(
                "{me} was promoted in term {term}: it writes timeline {timeline}, which starts at {switched_at}{commands}"
            );
            match scene.memory.position_in(term).filter(|elected| elected > switched_at) {
                Some(elected) => {
                    let text = format!(
                        "{text}; it was elected with WAL up to {elected}, and lacks the commits in between"
                    );
                    description(Level::Critical, "promoted", text)
                }
                None => description(Level::Info, "promoted", text),
            }
        }
        PromotionOutcome::Failed { why } => {
            let text = format!("the promotion of {me} in term {term} failed: {why}{commands}");
            description(Level::Critical, "promotion failed", text)
        }
        PromotionOutcome::Unknown { why } => {
            let text = format!(
                "the outcome of the promotion of {me} in term {term} is unknown, and it may have succeeded: {why}{commands}"
            );
            description(Level::Critical, "promotion unknown", text)
        }
        PromotionOutcome::Vetoed { why } => {
            let text = format!("the promotion of {me} in term {term} was vetoed: {why}{commands}");
            description(Level::Warning, "promotion vetoed", text)
        }
        PromotionOutcome::Refused { .. } => {
            let text = format!(
                "the promotion of {me} in term {term} was refused: PostgreSQL was restarted after the promotion was \
                 requested{commands}"
            );
            description(Level::Warning, "promotion refused", text)
        }
    }
}

fn guard(scene: &Scene<'_>, said: &GuardReport) -> Description {
    let me = scene.me();
    match said {
        GuardReport::Present { armed: None } => description(
            Level::Info,
            "guard present",
            format!("the guard of {me} is running and is not armed"),
        ),
        GuardReport::Present { armed: Some((term, until)) } => {
            let rest = left(scene.record, *until);
            let text = format!(
                "the guard of {me} is running and holds a deadline for term {term}, which expires in {rest}"
            );
            description(Level::Info, "guard present", text)
        }
        GuardReport::Armed { term, until } => {
            let rest = left(scene.record, *until);
            let text = format!(
                "the guard of {me} is armed for term {term}: it fences PostgreSQL in {rest} unless the lease is extended"
            );
            description(Level::Info, "guard armed", text)
        }
        GuardReport::Refused { term } => {
            let text = format!(
                "the guard of {me} refused the deadline of term {term}, so PostgreSQL is not promoted"
            );
            description(Level::Critical, "guard refused", text)
        }
        GuardReport::Lost => {
            let text = format!(
                "the guard of {me} does not respond; it will still fence PostgreSQL at its current deadline"
            );
            description(Level::Critical, "guard lost", text)
        }
        GuardReport::StoodDown => {
            description(Level::Info, "guard stood down", format!("the guard of {me} was disarmed"))
        }
        GuardReport::Fenced { term } => {
            let text = format!(
                "the guard of {me} is running, has fenced the primary of term {term}, and keeps it fenced"
            );
            description(Level::Info, "guard present", text)
        }
        GuardReport::Suspended { .. } => {
            let text =
                format!("the guard of {me} has suspended its PostgreSQL, because the lease may have ended");
            description(Level::Critical, "suspended", text)
        }
        GuardReport::Resumed { .. } => {
            let text = format!("the guard of {me} has resumed its PostgreSQL with its sessions");
            description(Level::Warning, "resumed", text)
        }
        GuardReport::FenceBegun { lease_over } => {
            let why = if *lease_over { ": the lease ran out" } else { "" };
            description(
                Level::Critical,
                "guard fences",
                format!("the guard of {me} is fencing its PostgreSQL{why}"),
            )
        }
    }
}

/// Returns the term that a report of the guard refers to.
pub(super) fn guard_term(said: &GuardReport) -> Option<Term> {
    match said {
        GuardReport::Present { armed } => armed.map(|(term, _)| term),
        GuardReport::Armed { term, .. }
        | GuardReport::Refused { term }
        | GuardReport::Fenced { term }
        | GuardReport::Suspended { term, .. }
        | GuardReport::Resumed { term, .. } => Some(*term),
        GuardReport::Lost | GuardReport::StoodDown | GuardReport::FenceBegun { .. } => None,
    }
}
