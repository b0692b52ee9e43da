//! Describes decisions: what this member decided, and why.

use super::messages::{candidacy, describe_pre_vote_response};
use super::wording::{fence_reason, grouped, in_term, left, lineage, position, report, verdict};
use super::{
    Description, Level, Scene, description, elections, membership, pause, rejoin, standby, switchover,
};
use pgfo_events::{
    Actor, Decision, FenceReason, LeaseAsk, MemberId, NoResumption, ProbeReport, Term, Verdict,
};

pub(super) fn describe_record(scene: &Scene<'_>, decision: &Decision) -> Description {
    let (me, w) = (scene.me(), &scene.words);
    match decision {
        // EscalationTracker
        Decision::SuspicionRaised { primary, term, evidence } => {
            let whom = if *primary == w.settings.me { "its own PostgreSQL" } else { w.name(*primary) };
            let text = format!(
                "{me} suspects that {whom}, primary of term {term}, is down: {}; it will retry up to {} times",
                report(evidence),
                w.settings.escalation_attempts
            );
            description(Level::Warning, "suspicion raised", text)
        }
        Decision::MassageOrdered { target, attempt } => {
            let text = format!("{me} starts retry {attempt} of the probe of {}", w.name(*target));
            description(Level::Debug, "massage ordered", text)
        }
        Decision::VerdictChanged { primary, term: _, from, to, evidence } => {
            verdict_changed(scene, *primary, *from, *to, evidence.as_ref())
        }
        Decision::DownConfirmed { term, .. } => {
            let text = format!(
                "{me} confirms that its PostgreSQL, primary of term {term}, is down: no process is left"
            );
            description(Level::Warning, "down confirmed", text)
        }
        // Voter
        Decision::LeaseGranted { to, ask, until: _, first } => lease_granted(scene, *to, ask, *first),
        Decision::LeaseRefused { to, ask, why } => {
            let text = format!(
                "{me} refused to grant {} the lease of term {}: {}",
                w.name(*to),
                ask.term,
                w.refusal(me, why)
            );
            description(Level::Warning, "lease refused", text)
        }
        Decision::FreezePromised { term, candidate, .. } => {
            let text = format!(
                "{me} agreed to stop its WAL receiver for the election in term {term} (candidate: {}): it will \
                 follow only a winner of that term or a later one",
                w.itself(me, w.name(*candidate))
            );
            description(Level::Info, "freeze promised", text)
        }
        Decision::FreezeReported { to, term, position: at, .. } => {
            let at = at.as_ref().map_or("it has no WAL position".to_owned(), position);
            description(
                Level::Info,
                "freeze reported",
                format!(
                    "{me} stopped its WAL receiver for the election in term {term} and reported to {}: {at}",
                    w.name(*to)
                ),
            )
        }
        Decision::FreezeRefused { to, term, why, .. } => {
            let text = format!(
                "{me} did not stop its WAL receiver for the election in term {term} (candidate: {}): {}",
                w.name(*to),
                w.refusal(me, why)
            );
            description(Level::Info, "freeze refused", text)
        }
        Decision::VoteGranted { candidate, ask, position: theirs, own, verdict, loss_bytes, until: _ } => {
            let positions = (theirs.as_ref(), own.as_ref());
            elections::voted(scene, *candidate, ask.term, positions, *verdict, *loss_bytes)
        }
        Decision::VoteRefused { candidate, ask, why } => {
            let text = format!(
                "{me} refused to vote for {} in term {}: {}",
                w.name(*candidate),
                ask.term,
                w.refusal(me, why)
            );
            description(Level::Warning, "vote refused", text)
        }
        Decision::PauseAgreed(pause) => {
            let text = format!(
                "{me} agreed to the pause that {} requested: it will not vote until the pause ends",
                w.name(pause.primary)
            );
            description(Level::Info, "pause agreed", text)
        }
        Decision::PauseEnded(pause) => description(
            Level::Info,
            "pause ended",
            format!("{me} ended the pause that {} requested, and can vote again", w.name(pause.primary)),
        ),
        Decision::RosterAccepted { to, roster, voted } => {
            let text = format!(
                "{me} accepted list {} of registered event logs from {}; the highest term it has seen is {voted}",
                roster.number,
                w.name(*to)
            );
            description(Level::Info, "roster accepted", text)
        }
        Decision::RosterAdopted(roster) => {
            let registered = roster.incarnations.iter().flatten().count();
            let text = format!("{me} now knows {registered} registered event logs (list {})", roster.number);
            description(Level::Info, "roster adopted", text)
        }
        Decision::RollbackDetected { peer, remembered, own } => {
            let why = if remembered > own {
                format!(
                    "{} has seen record {remembered}, but the log is flushed only up to {own}",
                    w.name(*peer)
                )
            } else {
                "the rollback was detected earlier, and the log has not received a new identity since"
                    .to_owned()
            };
            let text = format!(
                "the event log of {me} was rolled back: {why}; {me} does not vote until its event log is registered again"
            );
            description(Level::Critical, "rollback detected", text)
        }
        // Promoter: holder of the lease
        Decision::LeaseRequested(ask) | Decision::RenewalRequested(ask) => {
            let text = format!("{me} requested the lease of term {} (request {})", ask.term, ask.number);
            description(Level::Debug, "lease requested", text)
        }
        Decision::LeaseExtended { term, until } => {
            let rest = left(scene.record, *until);
            description(
                Level::Info,
                "lease extended",
                format!("{me} holds the lease of term {term} for {rest}"),
            )
        }
        Decision::LeaseExpired { term, .. } => {
            let text = format!("the lease of {me} in term {term} ran out: too few voters renewed it in time");
            description(Level::Critical, "lease expired", text)
        }
        Decision::FenceOrdered { term, why } => fence_ordered(me, *term, why),
        Decision::LeaseReleased { term, .. } => {
            let text = format!(
                "{me} released the lease of term {term}: it is no longer the primary, and another member can take \
                 over immediately"
            );
            description(Level::Warning, "lease released", text)
        }
        Decision::PauseRequested(pause) => {
            let text = format!("{me} asks the other members to pause elections{}", in_term(pause.term));
            description(Level::Info, "pause requested", text)
        }
        Decision::PauseConfirmed { agreed, .. } => {
            let text = format!(
                "a quorum ({}) agreed to the pause: the guard of {me} can be disarmed",
                w.names(agreed)
            );
            description(Level::Info, "pause confirmed", text)
        }
        Decision::StopAllowed => {
            description(Level::Info, "stop allowed", format!("the daemon of {me} can stop now"))
        }
        Decision::StopRefused { agreed, needed } => {
            let text = format!(
                "the daemon of {me} keeps running, because stopping it would fence PostgreSQL: a pause needs \
                 {needed} voters, and only these agreed: {}",
                w.names(agreed)
            );
            description(Level::Warning, "stop refused", text)
        }
        Decision::RosterProposed(roster) => {
            let text = format!("{me} proposes to register a member's new event log (list {})", roster.number);
            description(Level::Info, "roster proposed", text)
        }
        Decision::RosterCommitted(roster) => {
            let text = format!(
                "list {} of registered event logs is committed: enough members have stored it, and {me} sends it to all members",
                roster.number
            );
            description(Level::Info, "roster committed", text)
        }
        // Promoter: election
        Decision::PreVoteAsked { about, .. } => {
            let text = match about.0 {
                0 => format!("{me} starts a pre-vote: no primary is known"),
                _ => {
                    format!(
                        "{me} starts a pre-vote and asks all members whether {}, primary of term {about}, is down",
                        w.primary()
                    )
                }
            };
            description(Level::Info, "testimony requested", text)
        }
        Decision::ElectionPlanned { at, rank, holders, placements, free_at } => {
            elections::planned(scene, *at, *free_at, *rank, holders, placements)
        }
        Decision::ElectionAbandoned { term, why } => elections::abandoned(scene, *term, why),
        Decision::CandidacyWithheld { why, holders, rank } => elections::withheld(scene, why, holders, *rank),
        Decision::CandidacyOpened { term, kind, .. } => description(
            Level::Info,
            "candidacy opened",
            format!("{me} runs for election in term {term}: {}", candidacy(*kind)),
        ),
        Decision::CandidacyYielded { term, to, position: at } => {
            let to = w.name(*to);
            let text = format!(
                "{me} withdrew from the election in term {term} in favor of {to}, which ranks higher and can be promoted: {}",
                position(at)
            );
            description(Level::Info, "candidacy yielded", text)
        }
        Decision::CatchUpOrdered { term, from, until } => {
            let from = w.name(*from);
            let text = format!(
                "{me} withdrew from the election in term {term} to first fetch WAL up to {until} from {from}, which \
                 has more WAL but will not take over"
            );
            description(Level::Info, "catch-up ordered", text)
        }
        Decision::SalvageOrdered(order) => super::salvage::ordered(w, me, order),
        Decision::ReplayOrdered { term, until } => {
            let text = format!("{me} replays its WAL up to {until} before it is promoted in term {term}");
            description(Level::Info, "replay ordered", text)
        }
        Decision::VoteRequested(ask) => {
            let at = ask.position.as_ref().map_or(String::new(), |p| format!(", {}", position(p)));
            let loss = if ask.accepts_loss && ask.extensions.proof.is_none() {
                "; it accepts a loss of WAL, because the member with more WAL cannot be promoted"
            } else {
                ""
            };
            description(
                Level::Info,
                "vote requested",
                format!("{me} requests votes in term {}{at}{loss}", ask.ask.term),
            )
        }
        Decision::ElectionWon { term, voters, until, kind, loss_bytes_max } => {
            elections::won(scene, *term, voters, *until, *kind, *loss_bytes_max)
        }
        Decision::PromotionOrdered { term } | Decision::PromotionOrderedOf { term, .. } => description(
            Level::Warning,
            "promotion ordered",
            format!("{me} starts the promotion because it won the election in term {term}"),
        ),
        Decision::StartOrdered { attempt, unit } => {
            let again = if *attempt > 1 { format!(", attempt {attempt}") } else { String::new() };
            let unit = unit
                .as_ref()
                .map_or_else(String::new, |unit| format!("; the service unit {unit} did not start it"));
            let text = format!(
                "{me} starts its PostgreSQL{again}: the instance was fenced, crashed, was shut down for a \
                 switchover, or has WAL that the standbys lack{unit}"
            );
            description(Level::Info, "start ordered", text)
        }
        Decision::PrimaryAnnounced(winner) => {
            description(Level::Info, "primary announced", format!("{me} announces: {}", w.winner(winner)))
        }
        Decision::AnnouncementAdopted(winner) => description(
            Level::Info,
            "announcement adopted",
            format!("{me} learned that {}", w.winner(winner)),
        ),
        // Promoter: following
        Decision::FollowOrdered { term, primary } => description(
            Level::Info,
            "follow ordered",
            format!("{me} starts to follow {}, primary of term {term}", w.name(*primary)),
        ),
        Decision::FollowRefused { term, past_fork_bytes } => {
            let why = match past_fork_bytes {
                Some(bytes) => format!("it has {} bytes of WAL after the fork point", grouped(*bytes)),
                None => "its timeline is not in the primary's timeline history".to_owned(),
            };
            let text = format!(
                "{me} cannot follow the primary of term {term} with its current data: {why}; it needs a rewind or a \
                 new base backup"
            );
            description(Level::Warning, "follow refused", text)
        }
        Decision::LineageConfirmed(line) => {
            description(Level::Info, "lineage confirmed", format!("{me} is on {}", lineage(line)))
        }
        // Witness
        Decision::HeartbeatSent(h) => description(
            Level::Debug,
            "heartbeat sent",
            format!("{me} sends a heartbeat: {}", w.holds(me, h.verdict)),
        ),
        Decision::PreVoteAnswered { to, response: t } => description(
            Level::Info,
            "testified",
            format!(
                "{me} sent {} its pre-vote response: {}",
                w.name(*to),
                describe_pre_vote_response(scene, me, t)
            ),
        ),
        Decision::AdoptionForwarded { to } => description(
            Level::Info,
            "adoption forwarded",
            format!("{me} forwards the operator's adoption request to {}", w.name(*to)),
        ),
        Decision::ReadinessSent { to, readiness } => {
            let whom = to.map_or("all members", |to| w.name(to));
            let found = readiness.found.len();
            let s = if found == 1 { "" } else { "s" };
            let text =
                format!("{me} sends the result of its readiness checks to {whom} ({found} finding{s})");
            description(Level::Debug, "foresight told", text)
        }
        Decision::HistoryRequested => description(
            Level::Info,
            "history requested",
            format!(
                "{me} requests the list of all earlier primaries, because it does not know the first one"
            ),
        ),
        Decision::ConfirmationForwarded { to } => description(
            Level::Info,
            "adoption forwarded",
            format!(
                "{me} forwards the operator's adoption request to {}, with the confirmation that no process of the \
                 paused primary is left",
                w.name(*to)
            ),
        ),
        Decision::ResumeRepeated { to, pause } => description(
            Level::Info,
            "resume repeated",
            format!("{me} notifies {} again that the pause of term {} has ended", w.name(*to), pause.term),
        ),
        Decision::CandidacyClosed { term, .. } => description(
            Level::Info,
            "candidacy closed",
            format!(
                "{me} withdrew from the election in term {term}: the votes for it no longer bind the voters"
            ),
        ),
        Decision::RosterNumberTaken { to, number } => description(
            Level::Info,
            "roster number taken",
            format!(
                "{me} has accepted list {number} already, so {} must propose a higher number",
                w.name(*to)
            ),
        ),
        Decision::RosterShared { to, roster } => description(
            Level::Info,
            "roster shared",
            format!(
                "{me} sends {} list {} of registered event logs, which that member missed",
                w.name(*to),
                roster.number
            ),
        ),
        Decision::MembersForwarded { primary, .. } => membership::forwarded(scene, *primary),
        Decision::MembersProposed(listed) => membership::proposed(me, listed),
        Decision::MembersAccepted { to, listed, .. } => membership::accepted(me, w.name(*to), listed),
        Decision::MembersCommitted(listed) => membership::committed(me, listed),
        Decision::MembersAdopted(listed) => membership::adopted(scene, listed),
        Decision::MembersShared { to, .. } => membership::shared(scene, *to),
        Decision::HistoryShared { to, history } => {
            let text = format!(
                "{me} sends {} the list of the {} primaries so far, which that member missed",
                w.name(*to),
                history.len()
            );
            description(Level::Info, "history shared", text)
        }
        Decision::AdoptionRefused { why } => description(
            Level::Warning,
            "adoption refused",
            format!("{me} refused the operator's adoption request: {}", w.refusal(me, why)),
        ),
        Decision::PauseForwarded { primary, .. } | Decision::ResumeForwarded { primary, .. } => {
            pause::forwarded(scene, *primary)
        }
        Decision::RestartForwarded { to, .. } => description(
            Level::Info,
            "restart request forwarded",
            format!("{me} forwards the restart request to {}", w.name(*to)),
        ),
        Decision::RestartNoticeSent(_) => super::restart::sent(scene),
        Decision::StopAnnounced => description(
            Level::Info,
            "stop announced",
            format!("{me} tells the primary that its daemon is about to stop"),
        ),
        Decision::StopApproved { member } => description(
            Level::Info,
            "stop approved",
            format!("{me} can keep running without the daemon of {}", w.name(*member)),
        ),
        Decision::SuspensionKept { until, .. } => description(
            Level::Warning,
            "suspension kept",
            format!(
                "{me} waits up to {} for a new lease before it kills its PostgreSQL",
                left(scene.record, *until)
            ),
        ),
        Decision::ResumptionOrdered { .. } => description(
            Level::Info,
            "resumption ordered",
            format!("{me} has new grants, which prove that no other member was elected"),
        ),
        Decision::SuspensionAbandoned { why, .. } => {
            let why = match why {
                NoResumption::TimeLimit => "fencing.suspend_max has passed",
                NoResumption::LaterTerm => "an election has begun in a later term",
                NoResumption::NotGranted => "the voters are reachable, but do not grant the lease",
                NoResumption::Unsettled => {
                    "its daemon is stopping, or a failure, a pause, a switchover or an election is in progress"
                }
                NoResumption::GuardLost => "the guard does not respond",
            };
            let text = format!("{me} does not resume its suspended PostgreSQL: {why}");
            description(Level::Warning, "suspension abandoned", text)
        }
        Decision::RestartAwaited(_) => description(
            Level::Info,
            "restart awaited",
            format!("{me} will end the pause if its PostgreSQL fails to start"),
        ),
        Decision::VotersAwaited(_) => description(
            Level::Warning,
            "voters awaited",
            format!("{me} keeps the cluster paused until enough voters can renew its lease"),
        ),
        Decision::AutomaticRestartOrdered { .. } => description(
            Level::Warning,
            "automatic restart ordered",
            format!("{me} restarts its PostgreSQL, which accepts no new session"),
        ),
        Decision::RestartOrdered { .. } => description(
            Level::Warning,
            "restart ordered",
            format!("{me} shuts down its PostgreSQL cleanly and restarts it at the operator's request"),
        ),
        Decision::OthersDeclaredGone { removed, above, missing_bytes } => {
            super::adoption::others_gone(scene, removed, *above, *missing_bytes)
        }
        Decision::ForcedAdoptionRefused { why } => super::adoption::refused(scene, *why),
        Decision::RejoinForwarded { to, .. } => rejoin::forwarded(scene, *to),
        Decision::RequestForwarded(request) => super::requests::forwarded(scene, request),
        Decision::RequestAnswered { id, answer, .. } => {
            super::requests::answered(scene, w.settings.me, *id, answer)
        }
        Decision::RejoinOrdered(request) => rejoin::ordered(scene, request),
        Decision::RejoinCheckOrdered => standby::check_ordered(scene),
        Decision::AutomaticRejoinOrdered { .. } => rejoin::begun(scene),
        Decision::LossCountOrdered { .. } => standby::count_ordered(scene),
        Decision::QuorumCommit(decision) => super::quorum_commit::decided(scene, decision),
        Decision::RepointOrdered { upstream, .. } => standby::repoint_ordered(scene, *upstream),
        Decision::RejoinReportSent(_) => rejoin::passed_on(scene),
        Decision::DiscardJudged { verdict, .. } => super::losses::judged(scene, *verdict),
        Decision::LossesShared { losses, .. } => super::losses::shared(scene.me(), losses),
        Decision::PausePlanned(planned) => pause::announced(scene, planned),
        Decision::PauseBegun(_) => pause::begun(scene),
        Decision::StandDownRepeated(_) => pause::stand_down_repeated(scene),
        Decision::PauseNotAgreed { agreed, needed, .. } => pause::not_agreed(scene, agreed, *needed),
        Decision::PauseNoticeSent { to, .. } => pause::notified_again(scene, *to),
        Decision::PauseOver(_) => pause::over(scene),
        Decision::PauseDeclaredOver(pause) => pause::declared_over(scene, me, pause.primary),
        Decision::SwitchoverForwarded { primary, to, .. } => switchover::forwarded(scene, *primary, *to),
        Decision::SwitchoverRefused { why, .. } => switchover::refused(scene, me, why),
        Decision::SwitchoverNeeded { to, down_for } => super::reach::switchover_needed(scene, *to, *down_for),
        Decision::SwitchoverOrdered { switchover, drain } => switchover::ordered(scene, switchover, *drain),
        Decision::SwitchoverConfirmed(switchover) => switchover::confirmed(scene, switchover),
        Decision::SwitchoverNoticeSent { to, switchover } => {
            switchover::notified_again(scene, *to, switchover)
        }
        Decision::SwitchoverGivenUp { term, why } => switchover::given_up(scene, me, *term, why),
        // Decided on behalf of any role
        Decision::RoleFailed { role, why, quarantined } => {
            let role = Actor::from_number(*role).map_or("unknown role", Actor::name);
            let then = if *quarantined {
                "the role is quarantined: this member does not vote and cannot be promoted until the daemon restarts"
            } else {
                "the role was rebuilt from the event log without the record that caused the failure"
            };
            let text = format!("the {role} of {me} failed ({why}); {then}");
            description(Level::Critical, "role failed", text)
        }
    }
}

fn verdict_changed(
    scene: &Scene<'_>,
    primary: MemberId,
    from: Verdict,
    to: Verdict,
    evidence: Option<&ProbeReport>,
) -> Description {
    let me = scene.me();
    let primary = match scene.words.name(primary) {
        own if own == me => "its own PostgreSQL",
        other => other,
    };
    let seen = evidence.map(report);
    let text = match to {
        Verdict::ConfirmedDown => {
            format!(
                "{me} reports {primary} as confirmed down: the daemon on that host found no PostgreSQL process left"
            )
        }
        Verdict::Unreachable => format!(
            "{me} reports {primary} as unreachable: {}",
            seen.unwrap_or_else(|| "no response".to_owned())
        ),
        Verdict::Reachable | Verdict::Suspect | Verdict::Unknown => {
            let seen = seen.map_or(String::new(), |seen| format!(": {seen}"));
            format!("{me} reports {primary} as {} (previously {}){seen}", verdict(to), verdict(from))
        }
    };
    let level = if to.is_down() { Level::Warning } else { Level::Info };
    description(level, "verdict changed", text)
}

fn lease_granted(scene: &Scene<'_>, to: MemberId, ask: &LeaseAsk, first: bool) -> Description {
    let me = scene.me();
    let to = scene.words.itself(me, scene.words.name(to));
    if first {
        let text = format!(
            "{me} granted the lease of term {} to {to}: it will not vote for another member for {}",
            ask.term, ask.duration
        );
        return description(Level::Info, "lease granted", text);
    }
    let text = format!("{me} renewed the lease of term {} for {to} (request {})", ask.term, ask.number);
    description(Level::Debug, "lease granted", text)
}

fn fence_ordered(me: &str, term: Term, why: &FenceReason) -> Description {
    let text =
        format!("{me} fences its PostgreSQL (seals and stops it){}: {}", in_term(term), fence_reason(why));
    description(Level::Critical, "fence ordered", text)
}
