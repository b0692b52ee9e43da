//! Translates messages for members of earlier releases. A cluster is upgraded member by member, and an unknown enum variant ends
//! the connection. Such a variant is therefore replaced by the nearest older one, or the message is dropped; lost messages are normal.
//!
//! Each match is complete on purpose: the author of a new variant has to say here what earlier releases receive.

use super::capabilities::{Capabilities, Capability};
use super::facts::{
    Ability, NoSwitchover, PauseRequest, Refusal, RestartNotice, StartCheck, Unelectable, Verdict, WentOn,
};
use super::message::{
    CandidacyKind, Heartbeat, HeartbeatExtensions, Message, PreVoteResponse, VoteAsk, VoteExtensions,
};
use super::older_encodings::{RESTART_REASON, pack_priority};
use super::preference::Preference;
use super::quorum_commit::SyncMessage;
use super::request::{OperatorRequest, RequestEnvelope, RequestRefusal};
use crate::prelude::*;
use alloc::sync::Arc;

/// Returns `message` in a form that a member with the capabilities `to` can read, or `None` if there is no such form.
/// `location_rank` is the rank in the sender's last heartbeat.
pub fn for_peer(message: Message, to: Capabilities, location_rank: u32) -> Option<Message> {
    if to.includes(Capabilities::CURRENT) {
        return Some(message);
    }
    let requiring = |capability, message| to.has(capability).then_some(message);
    let message = if to.has(Capability::TypedRestarts) { message } else { in_words(message) };
    let message = if to.has(Capability::Locations) { message } else { without_locations(message)? };
    let message = if to.has(Capability::DataVerdicts) { message } else { without_data_verdicts(message) };
    Some(match message {
        Message::Heartbeat(heartbeat) => Message::Heartbeat(of_heartbeat(heartbeat, to)),
        Message::PreVoteAnswered(response) => {
            Message::PreVoteAnswered(Box::new(of_pre_vote_response(*response, to, location_rank)))
        }
        Message::LeaseRefused(ask, why) => Message::LeaseRefused(ask, of_refusal(why, to)),
        Message::VoteRefused(ask, why) => Message::VoteRefused(ask, of_refusal(why, to)),
        Message::FreezeRefused { term, nonce, why } => {
            Message::FreezeRefused { term, nonce, why: of_refusal(why, to) }
        }
        Message::FreezeReported { term, nonce, position, electable, priority } => {
            let electable = electable.map_err(|why| of_unelectable(why, to));
            let priority = of_priority(priority, to, location_rank);
            Message::FreezeReported { term, nonce, position, electable, priority }
        }
        Message::VoteRequested(ask) => {
            let kind = of_kind(ask.kind, to)?;
            let extensions = if to.has(Capability::QuorumCommit) {
                ask.extensions.clone()
            } else {
                VoteExtensions::default()
            };
            Message::VoteRequested(Box::new(VoteAsk { kind, extensions, ..*ask }))
        }
        added @ (Message::ReadinessChecked(_)
        | Message::SwitchoverRequested { .. }
        | Message::SwitchoverRefused(_)
        | Message::SwitchoverBegun(_)
        | Message::SwitchoverGivenUp { .. }
        | Message::PauseRequestRelayed { .. }
        | Message::PausePlanned(_)
        | Message::ResumeRequestRelayed(_)
        | Message::RestartRequestRelayed { .. }
        | Message::RejoinRequestRelayed(_)
        | Message::RejoinReported(_)
        | Message::PauseDeclaredOver(_)) => requiring(Capability::Maintenance, added)?,
        // The membership is not changed while the cluster has a member without this capability.
        added @ (Message::MembersRequestRelayed(_)
        | Message::MembersProposed(_)
        | Message::MembersAgreed { .. }
        | Message::MembersCommitted(_)) => requiring(Capability::MembershipChanges, added)?,
        // An earlier release cannot check its configuration, and `pgfo restart` reports that.
        added @ Message::RestartNotice(_) => requiring(Capability::RestartChecks, added)?,
        // Earlier releases do not show lost commits. A member receives the list when it connects after its upgrade.
        added @ Message::Losses(_) => requiring(Capability::LostCommits, added)?,
        // A primary of an earlier release raises the number of its proposal one at a time.
        added @ Message::RosterNumberTaken(_) => requiring(Capability::RosterNumbers, added)?,
        // Quorum commit is not switched on while a voter lacks this capability.
        added @ Message::QuorumCommit(_) => requiring(Capability::QuorumCommit, added)?,
        Message::Request(request) if !to.has(Capability::Requests) => {
            for_peer(of_request(&request)?, to, location_rank)?
        }
        // An earlier release sends no request ID, and therefore awaits no answer.
        added @ (Message::Request(_) | Message::RequestAnswered { .. }) => {
            requiring(Capability::Requests, added)?
        }
        known @ (Message::LeaseRequested(_)
        | Message::LeaseGranted(_)
        | Message::LeaseReleased { .. }
        | Message::ConfirmedDown { .. }
        | Message::PreVoteAsked { .. }
        | Message::FreezeRequested { .. }
        | Message::VoteGranted(_)
        | Message::CandidacyYielded { .. }
        | Message::PrimaryAnnounced(_)
        | Message::RosterCommitted(_)
        | Message::RosterProposed(_)
        | Message::RosterAccepted { .. }
        | Message::PauseRequested(_)
        | Message::PauseAgreed(_)
        | Message::Resumed(_)
        | Message::AdoptionRequested
        | Message::CandidacyEnded { .. }
        | Message::RenewalRequested(_)
        | Message::RosterAgreed { .. }
        | Message::AdoptionConfirmed
        | Message::HistoryRequested) => known,
    })
}

/// Translates a message for a member that knows no rules about locations. It receives no member list that has a passive location,
/// and thus does not vote until it is upgraded (M2).
fn without_locations(mut message: Message) -> Option<Message> {
    let mut is_known = true;
    match &mut message {
        Message::Heartbeat(heartbeat) if heartbeat.extensions.sync.policy.other_location => {
            Arc::make_mut(heartbeat).extensions.sync.policy.other_location = false;
        }
        Message::QuorumCommit(SyncMessage::Proposed { state, .. } | SyncMessage::Shared(state)) => {
            Arc::make_mut(state).policy.other_location = false;
        }
        Message::MembersProposed(listed)
        | Message::MembersAgreed { listed, .. }
        | Message::MembersCommitted(listed) => {
            is_known = listed.list.extensions.is_empty();
        }
        Message::Request(request) => {
            is_known = !matches!(&request.command, OperatorRequest::ChangeMembers(list) if !list.extensions.is_empty());
        }
        _ => {}
    }
    is_known.then_some(message)
}

/// Translates a message for a member that knows no differences in data. As the primary, it needs no consent to a switchover (G8).
fn without_data_verdicts(mut message: Message) -> Message {
    match &mut message {
        // That member would record the verdict without acting on it, and a replay of its log would act on it.
        Message::Heartbeat(heartbeat) if !heartbeat.extensions.data_verdict.is_unrefuted() => {
            Arc::make_mut(heartbeat).extensions.data_verdict = super::DataVerdict::Unrefuted;
        }
        Message::Request(request) => {
            if let OperatorRequest::SwitchOverWithDifference { to, drain } = request.command {
                Arc::make_mut(request).command = OperatorRequest::SwitchOver { to, drain };
            }
        }
        Message::SwitchoverRefused(why @ NoSwitchover::DataDiffers { .. })
        | Message::SwitchoverGivenUp {
            why: WentOn::Forbidden(why @ NoSwitchover::DataDiffers { .. }), ..
        }
        | Message::RequestAnswered {
            answer: Err(RequestRefusal::Switchover(why @ NoSwitchover::DataDiffers { .. })),
            ..
        } => *why = NoSwitchover::NoOtherStandby,
        _ => {}
    }
    message
}

/// Translates a message for a member that recognizes the facts of a restart by their words (M8).
fn in_words(message: Message) -> Message {
    match message {
        Message::Request(request) => {
            let (pause, why) = match &request.command {
                OperatorRequest::PauseForRestart(pause) => (pause, RESTART_REASON.to_owned()),
                // The space keeps an operator's pause ordinary.
                OperatorRequest::Pause(pause) if pause.why == RESTART_REASON => {
                    (pause, format!("{RESTART_REASON} "))
                }
                _ => return Message::Request(request),
            };
            let command = OperatorRequest::Pause(Arc::new(PauseRequest { why, ..(**pause).clone() }));
            Message::Request(RequestEnvelope { command, ..*request }.into())
        }
        Message::RestartNotice(notice) => Message::RestartNotice(match &*notice {
            RestartNotice::Checked { request, result: StartCheck::BelowPrimary(why) } => {
                Arc::new(RestartNotice::Checked {
                    request: *request,
                    result: StartCheck::Failed(why.clone()),
                })
            }
            _ => notice,
        }),
        other => other,
    }
}

/// Returns the message that earlier releases have for this command, if any.
fn of_request(request: &RequestEnvelope) -> Option<Message> {
    Some(match &request.command {
        OperatorRequest::Adopt { .. } => Message::AdoptionRequested,
        OperatorRequest::AdoptConfirmed { .. } => Message::AdoptionConfirmed,
        OperatorRequest::SwitchOver { to, drain }
        | OperatorRequest::SwitchOverWithDifference { to, drain } => {
            Message::SwitchoverRequested { term: request.term, to: *to, drain: *drain }
        }
        OperatorRequest::Pause(pause) | OperatorRequest::PauseForRestart(pause) => {
            Message::PauseRequestRelayed { request: Arc::clone(pause), resumed: request.resumed }
        }
        OperatorRequest::Resume { .. } => Message::ResumeRequestRelayed(request.pause?),
        OperatorRequest::Restart { postmaster_started, .. } => {
            Message::RestartRequestRelayed { postmaster_started: *postmaster_started }
        }
        OperatorRequest::ChangeMembers(list) => Message::MembersRequestRelayed(Arc::clone(list)),
        OperatorRequest::Rejoin { request, .. } => Message::RejoinRequestRelayed(*request),
        OperatorRequest::Stop
        | OperatorRequest::AcknowledgeLosses(_)
        | OperatorRequest::OthersAreGone { .. }
        | OperatorRequest::TakeOver(_)
        | OperatorRequest::ForceWithLoss { .. }
        | OperatorRequest::AdoptWithLoss { .. }
        | OperatorRequest::ExcludeFromSync { .. }
        | OperatorRequest::ReplaceHistory => return None,
    })
}

/// Translates a heartbeat. All recipients share one heartbeat, so it is copied only if it needs a translation.
fn of_heartbeat(heartbeat: Arc<Heartbeat>, to: Capabilities) -> Arc<Heartbeat> {
    let (verdict, electable) =
        (of_verdict(heartbeat.verdict), heartbeat.electable.map_err(|why| of_unelectable(why, to)));
    let able = of_ability(heartbeat.able, to);
    let drops_extensions = !to.has(Capability::Extensions) && !heartbeat.extensions.is_empty();
    if !drops_extensions
        && (verdict, electable, able) == (heartbeat.verdict, heartbeat.electable, heartbeat.able)
    {
        return heartbeat;
    }
    let mut heartbeat = Heartbeat { verdict, electable, able, ..Arc::unwrap_or_clone(heartbeat) };
    if drops_extensions {
        heartbeat.priority = of_priority(heartbeat.priority, to, heartbeat.extensions.location_rank);
        heartbeat.extensions = HeartbeatExtensions::default();
    }
    Arc::new(heartbeat)
}

fn of_pre_vote_response(response: PreVoteResponse, to: Capabilities, location_rank: u32) -> PreVoteResponse {
    PreVoteResponse {
        verdict: of_verdict(response.verdict),
        able: of_ability(response.able, to),
        electable: response.electable.map_err(|why| of_unelectable(why, to)),
        priority: of_priority(response.priority, to, location_rank),
        ..response
    }
}

/// A member that receives no extensions expects the location rank in every priority.
fn of_priority(priority: u32, to: Capabilities, location_rank: u32) -> u32 {
    if to.has(Capability::Extensions) {
        return priority;
    }
    let Preference { location_rank, priority } = Preference::new(priority, location_rank);
    pack_priority(priority, location_rank)
}

fn of_ability(able: Ability, to: Capabilities) -> Ability {
    able.map_err(|why| of_refusal(why, to))
}

const fn of_verdict(verdict: Verdict) -> Verdict {
    match verdict {
        known @ (Verdict::Unknown
        | Verdict::Reachable
        | Verdict::Suspect
        | Verdict::Unreachable
        | Verdict::ConfirmedDown) => known,
    }
}

/// Returns `None` for a kind of candidacy that the earlier release does not know. A substitute would make that member vote on a
/// different question.
const fn of_kind(kind: CandidacyKind, to: Capabilities) -> Option<CandidacyKind> {
    match kind {
        known @ (CandidacyKind::Failover
        | CandidacyKind::Incumbent
        | CandidacyKind::FirstAdoption
        | CandidacyKind::OperatorAdoption
        | CandidacyKind::OperatorConfirmed) => Some(known),
        CandidacyKind::NewHistory if to.has(Capability::ForcedAdoption) => Some(kind),
        CandidacyKind::NewHistory => None,
    }
}

/// Returns the nearest older reason. It must cause the same reaction in the other members: wait, yield, or stream first (E5,
/// E7).
fn of_unelectable(why: Unelectable, to: Capabilities) -> Unelectable {
    match why {
        Unelectable::PostgresNotShown | Unelectable::Unguarded if to.has(Capability::Maintenance) => why,
        Unelectable::Restarting { .. } | Unelectable::BeingRemoved | Unelectable::PrimaryNotServing
            if to.has(Capability::DetailedReasons) =>
        {
            why
        }
        Unelectable::DataChanged | Unelectable::FormerData | Unelectable::AdoptionUnderWay
            if to.has(Capability::ForcedAdoption) =>
        {
            why
        }
        Unelectable::Passive if to.has(Capability::Locations) => why,
        Unelectable::Passive => Unelectable::PriorityZero,
        Unelectable::PostgresNotShown => Unelectable::PostgresDown,
        Unelectable::Unguarded => Unelectable::PromotionFailed,
        Unelectable::Restarting { .. } => Unelectable::PostgresDown,
        Unelectable::BeingRemoved => Unelectable::PromotionFailed,
        Unelectable::PrimaryNotServing => Unelectable::Primary,
        Unelectable::DataChanged | Unelectable::FormerData => Unelectable::Diverged,
        Unelectable::AdoptionUnderWay => Unelectable::Paused,
        known @ (Unelectable::Witness
        | Unelectable::PriorityZero
        | Unelectable::Manual
        | Unelectable::Paused
        | Unelectable::PostgresDown
        | Unelectable::OtherSystem
        | Unelectable::LineageUnknown
        | Unelectable::Diverged
        | Unelectable::Unsettled
        | Unelectable::Lagging { .. }
        | Unelectable::NotRegistered
        | Unelectable::LogStalled
        | Unelectable::Quarantined
        | Unelectable::Primary
        | Unelectable::PromotionFailed) => known,
    }
}

/// Returns the nearest older reason. It must cause the same reaction in the candidate or lease holder that receives it.
fn of_refusal(why: Refusal, to: Capabilities) -> Refusal {
    match why {
        Refusal::PostgresNotShown { .. } if to.has(Capability::Maintenance) => why,
        Refusal::MoreWalElsewhere { .. } | Refusal::CandidateBeingRemoved
            if to.has(Capability::DetailedReasons) =>
        {
            why
        }
        Refusal::SyncStateNewer | Refusal::MayLackCommits if to.has(Capability::QuorumCommit) => why,
        Refusal::SyncStateNewer | Refusal::MayLackCommits => Refusal::NotRegistered,
        Refusal::PostgresNotShown { member } => Refusal::PostgresUnknown { member },
        Refusal::MoreWalElsewhere { .. } => Refusal::CatchingUp,
        Refusal::CandidateBeingRemoved => Refusal::NotRegistered,
        known @ (Refusal::NoVoter
        | Refusal::SeesPrimary(_)
        | Refusal::VotedInTerm { .. }
        | Refusal::PromiseValid { .. }
        | Refusal::SilentAfterRestart { .. }
        | Refusal::FrozenForTerm(_)
        | Refusal::OtherWinner { .. }
        | Refusal::Released(_)
        | Refusal::LineageOlder { .. }
        | Refusal::PositionBehind { .. }
        | Refusal::Unsettled
        | Refusal::FreezeNotObserved
        | Refusal::OtherConfiguration { .. }
        | Refusal::NotRegistered
        | Refusal::Paused
        | Refusal::LogStalled
        | Refusal::Quarantined
        | Refusal::QuorumHoldsDown { .. }
        | Refusal::OtherSystem
        | Refusal::HistoryExists
        | Refusal::NoHeartbeatYet
        | Refusal::WinnerUnknown
        | Refusal::MemberUnreachable { .. }
        | Refusal::PostgresUnknown { .. }
        | Refusal::CatchingUp
        | Refusal::Overtaken { .. }) => known,
    }
}

#[cfg(test)]
mod tests;
