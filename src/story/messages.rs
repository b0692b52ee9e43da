//! Describes the messages from other members. This member's responses are decisions, which `decisions.rs` describes.

use super::wording::{electable, position};
use super::{Description, Level, Scene, description, membership, pause, rejoin, switchover};
use pgfo_events::{
    CandidacyKind, Heartbeat, MemberId, Message, PostgresState, PreVoteResponse, Preference, Readiness,
    Roster, Unelectable,
};

pub(super) fn describe_record(scene: &Scene<'_>, from: MemberId, message: &Message) -> Description {
    let (me, w) = (scene.me(), &scene.words);
    let peer = w.name(from);
    match message {
        Message::Heartbeat(h) => heartbeat(scene, peer, h),
        Message::LeaseRequested(ask) | Message::RenewalRequested(ask) => {
            let text =
                format!("{peer} asked {me} for the lease of term {} (request {})", ask.term, ask.number);
            description(Level::Debug, "lease request heard", text)
        }
        Message::LeaseGranted(ask) => {
            let text =
                format!("{peer} granted the lease of term {} to {me} (request {})", ask.term, ask.number);
            description(Level::Debug, "lease grant heard", text)
        }
        Message::LeaseRefused(ask, why) => {
            let text = format!(
                "{peer} refused to grant {me} the lease of term {}: {}",
                ask.term,
                w.refusal(peer, why)
            );
            description(Level::Warning, "lease refusal heard", text)
        }
        Message::LeaseReleased { term, .. } => {
            let text = format!(
                "{peer} released the lease of term {term}: the other members do not have to wait for it to expire"
            );
            description(Level::Info, "lease release heard", text)
        }
        Message::ConfirmedDown { term, .. } => {
            let text = format!(
                "{peer} confirms that its PostgreSQL, primary of term {term}, is down: no process is left"
            );
            description(Level::Warning, "down confirmation heard", text)
        }
        Message::PreVoteAsked { about, .. } => {
            let text = format!("{peer} asked {me} whether the primary of term {about} is down");
            description(Level::Debug, "question heard", text)
        }
        Message::PreVoteAnswered(t) => description(
            Level::Info,
            "testimony heard",
            format!("{peer} sent {me} its pre-vote response: {}", describe_pre_vote_response(scene, peer, t)),
        ),
        Message::FreezeRequested { term, .. } => {
            let text =
                format!("{peer} runs for election in term {term} and asks {me} to stop its WAL receiver");
            description(Level::Debug, "freeze request heard", text)
        }
        Message::FreezeReported { term, position: at, electable: can, priority, .. } => {
            let at = match at {
                Some(at) => format!(
                    "stopped its WAL receiver for the election in term {term} at {}, has priority {} and {}",
                    position(at),
                    Preference::new(*priority, 0),
                    electable(can)
                ),
                None => format!("receives no WAL during the election in term {term}; it has no WAL position"),
            };
            description(Level::Info, "freeze heard", format!("{peer} {at}"))
        }
        Message::FreezeRefused { term, why, .. } => {
            let text = format!(
                "{peer} did not stop its WAL receiver for the election in term {term}: {}",
                w.refusal(peer, why)
            );
            description(Level::Info, "freeze refusal heard", text)
        }
        Message::VoteRequested(ask) => {
            let at = ask.position.as_ref().map_or(String::new(), |p| format!(", {}", position(p)));
            let text = format!(
                "{peer} asked {me} for its vote in term {} ({}{at})",
                ask.ask.term,
                candidacy(ask.kind)
            );
            description(Level::Debug, "vote request heard", text)
        }
        Message::VoteGranted(ask) => {
            description(Level::Info, "vote heard", format!("{peer} voted for {me} in term {}", ask.term))
        }
        Message::VoteRefused(ask, why) => {
            let text =
                format!("{peer} refused to vote for {me} in term {}: {}", ask.term, w.refusal(peer, why));
            description(Level::Info, "vote refusal heard", text)
        }
        Message::CandidacyYielded { term } => {
            let text = format!(
                "{peer} withdrew from the election in term {term} in favor of {me}, which ranks higher"
            );
            description(Level::Info, "yielding heard", text)
        }
        Message::PrimaryAnnounced(winner) => {
            description(Level::Debug, "announcement heard", format!("{peer} announces: {}", w.winner(winner)))
        }
        Message::RosterCommitted(roster) => description(
            Level::Debug,
            "roster heard",
            format!("{peer} sent list {} of registered event logs", roster.number),
        ),
        Message::RosterProposed(roster) => description(
            Level::Debug,
            "roster proposal heard",
            format!("{peer} proposes list {} of registered event logs", roster.number),
        ),
        Message::RosterAccepted { number, voted }
        | Message::RosterAgreed { roster: Roster { number, .. }, voted } => {
            let text = format!(
                "{peer} accepts list {number} of registered event logs; the highest term it voted in is {voted}"
            );
            description(Level::Debug, "roster acceptance heard", text)
        }
        Message::MembersRequestRelayed(list) => membership::describe_request(scene, list, Some(from)),
        Message::MembersProposed(listed) => membership::proposed(peer, listed),
        Message::MembersAgreed { listed, .. } => membership::accepted(peer, me, listed),
        Message::MembersCommitted(listed) => membership::committed(peer, listed),
        Message::CandidacyEnded { term, .. } => {
            let text = format!(
                "{peer} withdrew from the election in term {term}: the votes for it no longer bind the voters"
            );
            description(Level::Info, "candidacy end heard", text)
        }
        Message::PauseRequested(pause) => {
            let text = format!("{peer} asks {me} to pause elections (term {})", pause.term);
            description(Level::Debug, "pause request heard", text)
        }
        Message::PauseAgreed(_) => {
            description(Level::Info, "pause agreement heard", format!("{peer} agreed to pause elections"))
        }
        Message::Resumed(_) => {
            description(Level::Debug, "resumption heard", format!("{peer} reports that its pause has ended"))
        }
        Message::AdoptionRequested => description(
            Level::Info,
            "adoption heard",
            format!("{peer} forwarded the operator's request to make {me} the primary"),
        ),
        Message::ReadinessChecked(readiness) => describe_readiness(peer, readiness),
        Message::PauseRequestRelayed { request, .. } => pause::describe_request(scene, request, Some(from)),
        Message::RestartNotice(notice) => super::restart::noticed(scene, peer, notice),
        Message::RestartRequestRelayed { .. } => description(
            Level::Info,
            "restart requested",
            format!("{peer} forwarded the operator's request to restart PostgreSQL on {me}"),
        ),
        Message::RejoinRequestRelayed(request) => rejoin::describe_request(scene, peer, request),
        Message::Request(request) => super::requests::received(scene, from, request),
        Message::RequestAnswered { id, answer } => super::requests::answered(scene, from, *id, answer),
        Message::RejoinReported(report) => rejoin::reported(peer, &report.news),
        Message::QuorumCommit(message) => super::quorum_commit::heard(scene, from, message),
        Message::RosterNumberTaken(number) => {
            let text =
                format!("{peer} has accepted list {number} already, so the proposal needs a higher number");
            description(Level::Debug, "roster number taken heard", text)
        }
        Message::Losses(losses) => super::losses::shared(peer, losses),
        Message::PausePlanned(planned) => pause::announced(scene, planned),
        Message::ResumeRequestRelayed(_) => pause::resumed(scene, false, Some(from)),
        Message::PauseDeclaredOver(pause) => pause::declared_over(scene, peer, pause.primary),
        Message::SwitchoverRequested { to, .. } => switchover::asked(scene, *to, Some(from)),
        Message::SwitchoverRefused(why) => switchover::refused(scene, peer, why),
        Message::SwitchoverBegun(switchover) => switchover::begun(scene, from, switchover),
        Message::SwitchoverGivenUp { term, why } => switchover::given_up(scene, peer, *term, why),
        Message::HistoryRequested => description(
            Level::Info,
            "history asked for",
            format!("{peer} requests the list of all earlier primaries"),
        ),
        Message::AdoptionConfirmed => description(
            Level::Info,
            "adoption heard",
            format!(
                "{peer} forwarded the operator's request to make {me} the primary, with the confirmation that no \
                 process of the paused primary is left"
            ),
        ),
    }
}

/// Describes the findings of the readiness checks on the member `who`.
pub(super) fn describe_readiness(who: &str, readiness: &Readiness) -> Description {
    let all: Vec<String> = readiness.found.iter().map(ToString::to_string).collect();
    let level = match readiness.found.first() {
        None => Level::Debug,
        Some(first) if first.hint => Level::Info,
        Some(_) => Level::Warning,
    };
    let text = match all.len() {
        0 => format!("{who} passed all failover readiness checks"),
        _ => format!("the failover readiness checks on {who} found: {}", all.join(" | ")),
    };
    description(level, "foreseen", text)
}

fn heartbeat(scene: &Scene<'_>, peer: &str, h: &Heartbeat) -> Description {
    let w = &scene.words;
    let writes = h.postgres.is_some_and(|p| p.in_recovery == Some(false));
    let held = match h.announced {
        None => format!("{peer} does not know of a primary yet"),
        // A primary that accepts writes needs no verdict about itself.
        Some(a) if w.name(a.primary) == peer && writes && !h.verdict.is_down() => {
            format!("{peer} is the primary of term {}", a.term)
        }
        Some(a) if Some(a.primary) == scene.memory.primary() => w.holds(peer, h.verdict),
        Some(a) => format!("{peer} reports {} as the primary of term {}", w.name(a.primary), a.term),
    };
    let pause = if h.paused.is_some() { "; it is paused" } else { "" };
    let lease = h.lease_left.map_or(String::new(), |left| format!("; its lease is valid for {left}"));
    let is_announced = h.announced.is_some_and(|a| w.name(a.primary) == peer);
    let postgres = h.postgres.map_or(String::new(), |p| {
        // After a clause about another primary, or about none, "is a primary" would read as a contradiction.
        if writes && !is_announced {
            format!("; its own PostgreSQL {}", postgres(&p, "accepts writes"))
        } else {
            format!("; its PostgreSQL {}", postgres(&p, "is a primary"))
        }
    });
    let can = match &h.electable {
        _ if writes => String::new(),
        Err(Unelectable::Witness | Unelectable::Primary) => String::new(),
        can => format!("; it {}", electable(can)),
    };
    let able = h.able.as_ref().err().map_or(String::new(), |_| format!("; {}", w.ability(peer, &h.able)));
    let level = if h.verdict.is_down() { Level::Warning } else { Level::Info };
    description(level, "heartbeat heard", format!("{held}{postgres}{can}{able}{lease}{pause}"))
}

/// Describes a PostgreSQL instance, with `writable` as the phrase for one that is not in recovery.
fn postgres(p: &PostgresState, writable: &str) -> String {
    let at = p.received.max(p.replayed).map_or(String::new(), |lsn| format!(" at {lsn}"));
    let sealed = if p.sealed && !p.streaming { ", sealed" } else { "" };
    let state = match (p.alive, p.in_recovery, p.streaming) {
        (false, _, _) => "is down",
        (true, Some(false), _) => writable,
        (true, Some(true), true) => "is streaming",
        (true, Some(true), false) => "is a standby that is not streaming",
        (true, None, _) => "is running",
    };
    format!("{state}{at}{sealed}")
}

/// Returns the content of a pre-vote response, as clauses.
pub(super) fn describe_pre_vote_response(scene: &Scene<'_>, who: &str, t: &PreVoteResponse) -> String {
    let w = &scene.words;
    let promise = t.promise.map_or(String::new(), |(holder, left)| {
        format!(
            "; it granted a lease to {} and cannot vote for another member for the next {left}",
            w.name(holder)
        )
    });
    let at = t.position.as_ref().map_or(String::new(), |p| format!("; {}", position(p)));
    let can = match &t.electable {
        Err(Unelectable::Witness | Unelectable::Primary) => String::new(),
        can => format!("; it {}", electable(can)),
    };
    // The response may arrive late, when another member is already the primary.
    let whom = scene.memory.winner_of(t.about);
    let held = match whom {
        None if t.about.0 > 0 => w.holds_of(who, &format!("the primary of term {}", t.about), t.verdict),
        None => w.holds(who, t.verdict),
        Some(whom) => w.holds_of(who, w.name(whom), t.verdict),
    };
    format!("{held}; {}{promise}{at}{can}", w.ability(who, &t.able))
}

/// Returns why a member runs for election.
pub(super) const fn candidacy(kind: CandidacyKind) -> &'static str {
    match kind {
        CandidacyKind::Failover => "the primary is down",
        CandidacyKind::Incumbent => {
            "it holds the lease and must be re-elected because a later term was started"
        }
        CandidacyKind::FirstAdoption => "all members agree on the first primary",
        CandidacyKind::OperatorAdoption => "the operator chose it as the primary",
        CandidacyKind::NewHistory => "the operator declared its data to be the cluster's",
        CandidacyKind::OperatorConfirmed => {
            "the operator chose it as the primary, and confirmed that no process of the former primary is left"
        }
    }
}
