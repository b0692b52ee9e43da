//! Decides which records contain no new information. It must never omit a vote, a flushed promise, or a record that stops or
//! starts PostgreSQL. Every record that is not named here is shown.

use super::memory::{Noise, StoryMemory};
use pgfo_events::rejoin::{News, RejoinReport};
use pgfo_events::{
    Capabilities, Decision, Event, FollowOutcome, GuardReport, Heartbeat, MemberId, Message, NoElection,
    Observation, PreVoteResponse, ProbeFailure, ProbeKind, ProbeReport, Record, Refusal, SyncMessage,
    Unelectable,
};
use std::mem::discriminant;

fn if_repeated(repeated: bool) -> Option<Noise> {
    repeated.then_some(Noise::Repeat)
}

/// Returns why a record is omitted, or `None` if the record is shown.
pub(super) fn noise(record: &Record, memory: &mut StoryMemory) -> Option<Noise> {
    match &record.event {
        Event::Observed(observation) => observed(observation, memory),
        Event::Decided(decision) => decided(decision, memory),
    }
}

fn observed(observation: &Observation, memory: &mut StoryMemory) -> Option<Noise> {
    /// The key for the local PostgreSQL instance and its guard.
    const LOCAL: MemberId = MemberId(u8::MAX);
    match observation {
        Observation::HeartbeatDue { .. } => Some(Noise::Heartbeat),
        Observation::DeadlinePassed(_) => Some(Noise::Step),
        Observation::ProbeCompleted { target, kind, report, .. } => {
            let same = memory.repeats("probe", *target, probe_key(report));
            let reported = matches!((kind, report), (ProbeKind::Massage(_), ProbeReport::Failed(_)));
            (same && !reported).then_some(Noise::Probe)
        }
        Observation::PostmasterSeen { pid, sealed } => {
            if_repeated(memory.repeats("postmaster", LOCAL, (pid, sealed)))
        }
        Observation::PostmasterGone { sealed } => {
            if_repeated(memory.repeats("postmaster", LOCAL, (0, sealed)))
        }
        Observation::MessageReceived { from, message, .. } => heard(*from, message, memory),
        Observation::FollowCompleted { term, outcome, .. } => {
            let kind = match outcome {
                FollowOutcome::Streaming { .. } => return None,
                FollowOutcome::Diverged { why } => (1, why),
                FollowOutcome::Failed { why } => (2, why),
                FollowOutcome::Unknown { why } => (3, why),
            };
            if_repeated(memory.repeats("follow outcome", LOCAL, (term, kind)))
        }
        Observation::ReadinessChecked(readiness) => {
            if_repeated(memory.repeats("foreseen", LOCAL, &readiness.found))
        }
        Observation::GuardReported(report) => match report {
            GuardReport::Present { armed } => {
                if_repeated(memory.repeats("guard", LOCAL, (0, armed.map(|a| a.0))))
            }
            GuardReport::Armed { term, .. } => {
                memory.repeats("guard", LOCAL, (1, Some(*term))).then_some(Noise::Renewal)
            }
            GuardReport::Refused { term } => if_repeated(memory.repeats("guard", LOCAL, (2, Some(*term)))),
            GuardReport::Lost => if_repeated(memory.repeats("guard", LOCAL, 3)),
            GuardReport::StoodDown => if_repeated(memory.repeats("guard", LOCAL, 4)),
            GuardReport::Fenced { term } => if_repeated(memory.repeats("guard", LOCAL, (5, Some(*term)))),
            GuardReport::FenceBegun { .. } | GuardReport::Suspended { .. } | GuardReport::Resumed { .. } => {
                None
            }
        },
        Observation::QuorumCommit(observation) => super::quorum_commit::noise_observed(observation, memory),
        Observation::RejoinChecked(check) => if_repeated(memory.repeats("rejoin check", LOCAL, check)),
        Observation::RepointCompleted { upstream, outcome } => {
            if_repeated(memory.repeats("repoint outcome", LOCAL, (upstream, outcome)))
        }
        Observation::PeerCapabilities { capabilities, .. } => {
            capabilities.includes(Capabilities::CURRENT).then_some(Noise::Step)
        }
        Observation::RejoinReported(report) => of_rejoin(LOCAL, report, memory),
        Observation::SessionChecked(failure) => if_repeated(memory.repeats("session", LOCAL, failure)),
        Observation::ServiceSeen { service, .. } => if_repeated(memory.repeats("service", LOCAL, service)),
        _ => None,
    }
}

/// The progress of a copy is shown in steps of 10 %.
fn of_rejoin(member: MemberId, report: &RejoinReport, memory: &mut StoryMemory) -> Option<Noise> {
    match &report.news {
        News::Busy(_) => Some(Noise::Repeat),
        News::Progress(p) => {
            if_repeated(memory.repeats("rejoin", member, (report.run, p.step, p.percent() / 10)))
        }
        _ => None,
    }
}

fn heard(from: MemberId, message: &Message, memory: &mut StoryMemory) -> Option<Noise> {
    match message {
        Message::Heartbeat(h) => {
            memory.repeats("heartbeat", from, heartbeat_key(h)).then_some(Noise::Heartbeat)
        }
        Message::LeaseRequested(_) | Message::RenewalRequested(_) | Message::LeaseGranted(_) => {
            Some(Noise::Renewal)
        }
        Message::LeaseRefused(ask, why) => {
            if_repeated(memory.repeats("lease refused to me", from, (ask.term, refusal_key(why))))
        }
        Message::ReadinessChecked(readiness) => {
            if_repeated(memory.repeats("foreseen", from, &readiness.found))
        }
        Message::RejoinReported(report) => of_rejoin(from, report, memory),
        Message::PreVoteAnswered(t) => if_repeated(memory.repeats("testimony heard", from, pre_vote_key(t))),
        // This member's response is shown instead.
        Message::PreVoteAsked { .. }
        | Message::FreezeRequested { .. }
        | Message::VoteRequested(_)
        | Message::PrimaryAnnounced(_)
        | Message::RosterCommitted(_)
        | Message::RosterProposed(_)
        | Message::RosterAccepted { .. }
        | Message::RosterAgreed { .. }
        | Message::RosterNumberTaken(_)
        | Message::QuorumCommit(SyncMessage::Proposed { .. } | SyncMessage::Shared(_))
        | Message::MembersProposed(_)
        | Message::MembersAgreed { .. }
        | Message::MembersCommitted(_)
        | Message::PauseRequested(_)
        | Message::PausePlanned(_)
        | Message::Resumed(_) => Some(Noise::Step),
        _ => None,
    }
}

fn decided(decision: &Decision, memory: &mut StoryMemory) -> Option<Noise> {
    let mut repeats = |kind, member, what: &dyn HashKey| if_repeated(what.repeats(memory, kind, member));
    let no_member = MemberId(u8::MAX);
    match decision {
        Decision::QuorumCommit(decision) => super::quorum_commit::noise_decided(decision, memory),
        Decision::MassageOrdered { .. } => Some(Noise::Probe),
        Decision::RejoinReportSent(_) | Decision::LossesShared { .. } | Decision::RejoinCheckOrdered => {
            Some(Noise::Step)
        }
        Decision::RepointOrdered { term, upstream } => repeats("repoint", no_member, &(*term, *upstream)),
        Decision::LeaseGranted { first: false, .. }
        | Decision::LeaseRequested(_)
        | Decision::RenewalRequested(_) => Some(Noise::Renewal),
        Decision::LeaseExtended { term, .. } => {
            memory.repeats("lease extended", no_member, term).then_some(Noise::Renewal)
        }
        Decision::LeaseRefused { to, ask, why } => {
            repeats("lease refused", *to, &(ask.term, refusal_key(why)))
        }
        Decision::RosterAccepted { to, roster, .. } => repeats("roster accepted", *to, roster),
        Decision::RosterProposed(roster) => repeats("roster proposed", no_member, roster),
        Decision::MembersAccepted { to, listed, .. } => repeats("members accepted", *to, listed),
        Decision::MembersProposed(listed) => repeats("members proposed", no_member, listed),
        Decision::MembersShared { to, listed } => repeats("members told", *to, listed),
        Decision::PauseNoticeSent { to, planned } => repeats("pause told", *to, planned),
        Decision::RosterNumberTaken { to, number } => repeats("roster number taken", *to, number),
        Decision::RosterShared { to, roster } => repeats("roster shared", *to, roster),
        Decision::ResumeRepeated { to, pause } => repeats("resume repeated", *to, pause),
        Decision::HistoryShared { to, history } => repeats("history shared", *to, history),
        Decision::PreVoteAsked { about, .. } => repeats("testimony asked", no_member, about),
        Decision::PreVoteAnswered { to, response } => repeats("testified", *to, &pre_vote_key(response)),
        Decision::ElectionAbandoned { term, why } => {
            repeats("abandoned", no_member, &(term.is_some(), abandonment_key(why)))
        }
        Decision::CandidacyWithheld { why, holders, rank } => {
            repeats("withheld", no_member, &(discriminant(why), holders, rank))
        }
        Decision::FollowOrdered { term, primary } => repeats("follow", *primary, term),
        Decision::FollowRefused { term, past_fork_bytes } => {
            repeats("follow refused", no_member, &(term, past_fork_bytes.is_some()))
        }
        Decision::AdoptionRefused { why } => repeats("adoption refused", no_member, &refusal_key(why)),
        Decision::HeartbeatSent(_) => Some(Noise::Heartbeat),
        // The findings are shown when they are observed.
        Decision::ReadinessSent { .. } => Some(Noise::Step),
        _ => None,
    }
}

/// A value that can be compared with the value of an earlier line.
trait HashKey {
    fn repeats(&self, memory: &mut StoryMemory, kind: &'static str, member: MemberId) -> bool;
}

impl<T: std::hash::Hash> HashKey for T {
    fn repeats(&self, memory: &mut StoryMemory, kind: &'static str, member: MemberId) -> bool {
        memory.repeats(kind, member, self)
    }
}

// ---- Keys that identify a repetition. They exclude positions and times, which always change. ----

fn probe_key(report: &ProbeReport) -> impl std::hash::Hash + use<> {
    match report {
        ProbeReport::Answered(a) => {
            let seen = (a.in_recovery, a.timeline, a.streaming, a.system_id, a.postmaster_started);
            (Some(seen), None, None::<ProbeFailure>)
        }
        ProbeReport::Alive(sign) => (None, Some(*sign), None),
        ProbeReport::Failed(failure) => (None, None, Some(*failure)),
    }
}

fn heartbeat_key(h: &Heartbeat) -> impl std::hash::Hash + use<> {
    let postgres = h.postgres.map(|p| (p.alive, p.in_recovery, p.sealed, p.streaming));
    let able = h.able.as_ref().err().map(discriminant);
    (h.verdict, able, unelectable_of(&h.electable), postgres, h.paused)
}

fn pre_vote_key(t: &PreVoteResponse) -> impl std::hash::Hash + use<> {
    let able = t.able.as_ref().err().map(discriminant);
    let promised = t.promise.map(|(holder, _)| holder);
    (t.about, t.verdict, able, unelectable_of(&t.electable), promised)
}

fn unelectable_of(electable: &Result<(), Unelectable>) -> impl std::hash::Hash + use<> {
    electable.as_ref().err().map(discriminant)
}

/// Returns the reason without the remaining time.
fn refusal_key(why: &Refusal) -> impl std::hash::Hash + use<> {
    match why {
        Refusal::PromiseValid { holder, .. } => (Some(*holder), None),
        Refusal::SilentAfterRestart { .. } => (None, None),
        other => (None, Some(*other)),
    }
}

fn abandonment_key(why: &NoElection) -> impl std::hash::Hash + use<> {
    match why {
        NoElection::TooFewHoldItDown { holders, seers, silent, needed } => {
            let who = (holders.clone(), seers.clone(), silent.clone(), *needed);
            (1, Some(who), Vec::new())
        }
        NoElection::TooFewCanVote { unable, .. } => {
            (2, None, unable.iter().map(|(m, why)| (*m, discriminant(why))).collect())
        }
        NoElection::PrimaryBack(_) => (3, None, Vec::new()),
        NoElection::NotElectable(_) => (4, None, Vec::new()),
        NoElection::FaultFollowsPrimary { .. } => (11, None, Vec::new()),
        NoElection::SoundMemberAwaited { .. } => (12, None, Vec::new()),
        NoElection::NotFrozen => (5, None, Vec::new()),
        NoElection::OldPrimaryRestarts { member, .. } => {
            (9, Some((vec![*member], Vec::new(), Vec::new(), 0)), Vec::new())
        }
        NoElection::MayLackCommits { needed } => {
            (10, Some((needed.clone(), Vec::new(), Vec::new(), 0)), Vec::new())
        }
        NoElection::NotAllBack { member } => {
            (8, Some((vec![*member], Vec::new(), Vec::new(), 0)), Vec::new())
        }
        NoElection::BetterStarts { member, .. } => {
            (7, Some((vec![*member], Vec::new(), Vec::new(), 0)), Vec::new())
        }
        NoElection::TooFewVotes { granted, refused, needed } => {
            let who = (granted.clone(), Vec::new(), Vec::new(), *needed);
            (6, Some(who), refused.iter().map(|(m, why)| (*m, discriminant(why))).collect())
        }
    }
}
