//! Describes decisions: what this member decided, and why.

use super::messages::{candidacy, testimony};
use super::wording::{fence_reason, grouped, in_term, left, lineage, position, report, verdict};
use super::{Level, Scene, Told, elections, membership, pause, rejoin, switchover, told};
use crate::events::{Actor, Decision, FenceReason, LeaseAsk, MemberId, ProbeReport, Term, Verdict};

pub(super) fn tell(scene: &Scene<'_>, decision: &Decision) -> Told {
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
            told(Level::Warning, "suspicion raised", text)
        }
        Decision::MassageOrdered { target, attempt } => {
            let text = format!("{me} starts retry {attempt} of the probe of {}", w.name(*target));
            told(Level::Debug, "massage ordered", text)
        }
        Decision::VerdictChanged { primary, term: _, from, to, evidence } => {
            verdict_changed(scene, *primary, *from, *to, evidence.as_ref())
        }
        Decision::DownConfirmed { term, .. } => {
            let text = format!(
                "{me} confirms that its PostgreSQL, primary of term {term}, is down: no process is left"
            );
            told(Level::Warning, "down confirmed", text)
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
            told(Level::Warning, "lease refused", text)
        }
        Decision::FreezePromised { term, candidate, .. } => {
            let text = format!(
                "{me} agreed to stop its WAL receiver for the election in term {term} (candidate: {}): it will \
                 follow only a winner of that term or a later one",
                w.itself(me, w.name(*candidate))
            );
            told(Level::Info, "freeze promised", text)
        }
        Decision::FreezeReported { to, term, position: at, .. } => {
            let at = at.as_ref().map_or("it has no WAL position".to_owned(), position);
            told(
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
            told(Level::Info, "freeze refused", text)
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
            told(Level::Warning, "vote refused", text)
        }
        Decision::PauseAgreed(pause) => {
            let text = format!(
                "{me} agreed to the pause that {} requested: it will not vote until the pause ends",
                w.name(pause.primary)
            );
            told(Level::Info, "pause agreed", text)
        }
        Decision::PauseEnded(pause) => told(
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
            told(Level::Info, "roster accepted", text)
        }
        Decision::RosterAdopted(roster) => {
            let registered = roster.incarnations.iter().flatten().count();
            let text = format!("{me} now knows {registered} registered event logs (list {})", roster.number);
            told(Level::Info, "roster adopted", text)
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
            told(Level::Critical, "rollback detected", text)
        }
        // Promoter: holder of the lease
        Decision::LeaseRequested(ask) | Decision::RenewalRequested(ask) => {
            let text = format!("{me} requested the lease of term {} (request {})", ask.term, ask.number);
            told(Level::Debug, "lease requested", text)
        }
        Decision::LeaseExtended { term, until } => {
            let rest = left(scene.record, *until);
            told(Level::Info, "lease extended", format!("{me} holds the lease of term {term} for {rest}"))
        }
        Decision::LeaseExpired { term, .. } => {
            let text = format!("the lease of {me} in term {term} ran out: too few voters renewed it in time");
            told(Level::Critical, "lease expired", text)
        }
        Decision::FenceOrdered { term, why } => fence_ordered(me, *term, why),
        Decision::LeaseReleased { term, .. } => {
            let text = format!(
                "{me} released the lease of term {term}: it is no longer the primary, and another member can take \
                 over immediately"
            );
            told(Level::Warning, "lease released", text)
        }
        Decision::PauseRequested(pause) => {
            let text = format!("{me} asks the other members to pause elections{}", in_term(pause.term));
            told(Level::Info, "pause requested", text)
        }
        Decision::PauseConfirmed { agreed, .. } => {
            let text = format!(
                "a quorum ({}) agreed to the pause: the guard of {me} can be disarmed",
                w.names(agreed)
            );
            told(Level::Info, "pause confirmed", text)
        }
        Decision::StopAllowed => {
            told(Level::Info, "stop allowed", format!("the daemon of {me} can stop now"))
        }
        Decision::StopRefused { agreed, needed } => {
            let text = format!(
                "the daemon of {me} keeps running, because stopping it would fence PostgreSQL: a pause needs \
                 {needed} voters, and only these agreed: {}",
                w.names(agreed)
            );
            told(Level::Warning, "stop refused", text)
        }
        Decision::RosterProposed(roster) => {
            let text = format!("{me} proposes to register a member's new event log (list {})", roster.number);
            told(Level::Info, "roster proposed", text)
        }
        Decision::RosterCommitted(roster) => {
            let text = format!(
                "list {} of registered event logs is committed: enough members have stored it, and {me} sends it to all members",
                roster.number
            );
            told(Level::Info, "roster committed", text)
        }
        // Promoter: election
        Decision::TestimonyRequested { about, .. } => {
            let text = match about.0 {
                0 => format!("{me} starts a pre-vote: no primary is known"),
                _ => {
                    format!(
                        "{me} starts a pre-vote and asks all members whether {}, primary of term {about}, is down",
                        w.primary()
                    )
                }
            };
            told(Level::Info, "testimony requested", text)
        }
        Decision::ElectionPlanned { at, rank, holders, placements, free_at } => {
            elections::planned(scene, *at, *free_at, *rank, holders, placements)
        }
        Decision::ElectionAbandoned { term, why } => elections::abandoned(scene, *term, why),
        Decision::CandidacyWithheld { why, holders, rank } => elections::withheld(scene, why, holders, *rank),
        Decision::CandidacyOpened { term, kind, .. } => told(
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
            told(Level::Info, "candidacy yielded", text)
        }
        Decision::CatchUpOrdered { term, from, until } => {
            let from = w.name(*from);
            let text = format!(
                "{me} withdrew from the election in term {term} to first fetch WAL up to {until} from {from}, which \
                 has more WAL but will not take over"
            );
            told(Level::Info, "catch-up ordered", text)
        }
        Decision::VoteRequested(ask) => {
            let at = ask.position.as_ref().map_or(String::new(), |p| format!(", {}", position(p)));
            let loss = if ask.accepts_loss {
                "; it accepts a loss of WAL, because the member with more WAL cannot be promoted"
            } else {
                ""
            };
            told(
                Level::Info,
                "vote requested",
                format!("{me} requests votes in term {}{at}{loss}", ask.ask.term),
            )
        }
        Decision::ElectionWon { term, voters, until, kind, loss_bytes_max } => {
            elections::won(scene, *term, voters, *until, *kind, *loss_bytes_max)
        }
        Decision::PromotionOrdered { term } | Decision::PromotionOrderedOf { term, .. } => told(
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
            told(Level::Info, "start ordered", text)
        }
        Decision::PrimaryAnnounced(winner) => {
            told(Level::Info, "primary announced", format!("{me} announces: {}", w.winner(winner)))
        }
        Decision::AnnouncementAdopted(winner) => {
            told(Level::Info, "announcement adopted", format!("{me} learned that {}", w.winner(winner)))
        }
        // Promoter: following
        Decision::FollowOrdered { term, primary } => told(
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
            told(Level::Warning, "follow refused", text)
        }
        Decision::LineageConfirmed(line) => {
            told(Level::Info, "lineage confirmed", format!("{me} is on {}", lineage(line)))
        }
        // Witness
        Decision::HeartbeatSent(h) => told(
            Level::Debug,
            "heartbeat sent",
            format!("{me} sends a heartbeat: {}", w.holds(me, h.verdict)),
        ),
        Decision::Testified { to, testimony: t } => told(
            Level::Info,
            "testified",
            format!("{me} sent {} its pre-vote response: {}", w.name(*to), testimony(scene, me, t)),
        ),
        Decision::AdoptionForwarded { to } => told(
            Level::Info,
            "adoption forwarded",
            format!("{me} forwards the operator's adoption request to {}", w.name(*to)),
        ),
        Decision::ForesightTold { to, foresight } => {
            let whom = to.map_or("all members", |to| w.name(to));
            let found = foresight.found.len();
            let text = format!("{me} sends the result of its readiness checks to {whom} ({found} findings)");
            told(Level::Debug, "foresight told", text)
        }
        Decision::HistoryRequested => told(
            Level::Info,
            "history requested",
            format!(
                "{me} requests the list of all earlier primaries, because it does not know the first one"
            ),
        ),
        Decision::VouchForwarded { to } => told(
            Level::Info,
            "adoption forwarded",
            format!(
                "{me} forwards the operator's adoption request to {}, with the confirmation that no process of the \
                 paused primary is left",
                w.name(*to)
            ),
        ),
        Decision::ResumeRepeated { to, pause } => told(
            Level::Info,
            "resume repeated",
            format!("{me} notifies {} again that the pause of term {} has ended", w.name(*to), pause.term),
        ),
        Decision::CandidacyClosed { term, .. } => told(
            Level::Info,
            "candidacy closed",
            format!(
                "{me} withdrew from the election in term {term}: the votes for it no longer bind the voters"
            ),
        ),
        Decision::RosterShared { to, roster } => told(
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
            told(Level::Info, "history shared", text)
        }
        Decision::AdoptionRefused { why } => told(
            Level::Warning,
            "adoption refused",
            format!("{me} refused the operator's adoption request: {}", w.refusal(me, why)),
        ),
        Decision::PauseForwarded { primary, .. } | Decision::ResumeForwarded { primary, .. } => {
            pause::forwarded(scene, *primary)
        }
        Decision::RestartForwarded { to, .. } => told(
            Level::Info,
            "restart request forwarded",
            format!("{me} forwards the restart request to {}", w.name(*to)),
        ),
        Decision::RestartNoticeSent(_) => super::restart::sent(scene),
        Decision::RestartOrdered { .. } => told(
            Level::Warning,
            "restart ordered",
            format!("{me} shuts down its PostgreSQL cleanly and restarts it at the operator's request"),
        ),
        Decision::OthersDeclaredGone { removed, above, missing_bytes } => {
            super::adoption::others_gone(scene, removed, *above, *missing_bytes)
        }
        Decision::ForcedAdoptionRefused { why } => super::adoption::refused(scene, *why),
        Decision::RejoinForwarded { to, .. } => rejoin::forwarded(scene, *to),
        Decision::RejoinOrdered(wish) => rejoin::ordered(scene, wish),
        Decision::RejoinTold(_) => rejoin::passed_on(scene),
        Decision::DiscardJudged { verdict, .. } => super::losses::judged(scene, *verdict),
        Decision::LossesShared { losses, .. } => super::losses::shared(scene.me(), losses),
        Decision::PausePlanned(planned) => pause::announced(scene, planned),
        Decision::PauseBegun(_) => pause::begun(scene),
        Decision::StandDownRepeated(_) => pause::stand_down_repeated(scene),
        Decision::PauseNotAgreed { agreed, needed, .. } => pause::not_agreed(scene, agreed, *needed),
        Decision::PauseTold { to, .. } => pause::told_anew(scene, *to),
        Decision::PauseOver(_) => pause::over(scene),
        Decision::PauseVouchedOver(pause) => pause::vouched_over(scene, me, pause.primary),
        Decision::SwitchoverForwarded { primary, to, .. } => switchover::forwarded(scene, *primary, *to),
        Decision::SwitchoverRefused { why, .. } => switchover::refused(scene, me, why),
        Decision::SwitchoverOrdered { switchover, drain } => switchover::ordered(scene, switchover, *drain),
        Decision::SwitchoverConfirmed(switchover) => switchover::confirmed(scene, switchover),
        Decision::SwitchoverTold { to, switchover } => switchover::told_anew(scene, *to, switchover),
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
            told(Level::Critical, "role failed", text)
        }
    }
}

fn verdict_changed(
    scene: &Scene<'_>,
    primary: MemberId,
    from: Verdict,
    to: Verdict,
    evidence: Option<&ProbeReport>,
) -> Told {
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
    told(level, "verdict changed", text)
}

fn lease_granted(scene: &Scene<'_>, to: MemberId, ask: &LeaseAsk, first: bool) -> Told {
    let me = scene.me();
    let to = scene.words.itself(me, scene.words.name(to));
    if first {
        let text = format!(
            "{me} granted the lease of term {} to {to}: it will not vote for another member for {}",
            ask.term, ask.duration
        );
        return told(Level::Info, "lease granted", text);
    }
    let text = format!("{me} renewed the lease of term {} for {to} (request {})", ask.term, ask.number);
    told(Level::Debug, "lease granted", text)
}

fn fence_ordered(me: &str, term: Term, why: &FenceReason) -> Told {
    let text =
        format!("{me} fences its PostgreSQL (seals and stops it){}: {}", in_term(term), fence_reason(why));
    told(Level::Critical, "fence ordered", text)
}
