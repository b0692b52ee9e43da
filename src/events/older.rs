//! Translates messages for members of earlier releases. A cluster is upgraded member by member, and an unknown enum variant ends
//! the connection. Such a variant is therefore replaced by the nearest older one, or the message is dropped; lost messages are normal.
//!
//! Each match is complete on purpose: the author of a new variant has to say here what earlier releases receive.

use super::facts::{Ability, Refusal, Unelectable, Verdict};
use super::message::{CandidacyKind, Heartbeat, Message, PreVoteResponse, VoteAsk};
use crate::prelude::*;
use alloc::sync::Arc;

/// The release of another member, as far as it determines which messages that member can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    V0_1,
    V0_2,
    /// This release or a later one.
    Current,
}

impl Release {
    /// Returns the release of a member, given the software name from its handshake.
    pub fn of(software: &str) -> Self {
        match software.strip_prefix("pgfo ") {
            Some(version) if version.starts_with("0.1.") => Self::V0_1,
            Some(version) if version.starts_with("0.2.") => Self::V0_2,
            _ => Self::Current,
        }
    }
}

/// Returns `message` in a form that a member of release `to` can read, or `None` if there is no such form.
pub fn for_release(message: Message, to: Release) -> Option<Message> {
    if to == Release::Current {
        return Some(message);
    }
    Some(match message {
        Message::Heartbeat(heartbeat) => Message::Heartbeat(of_heartbeat(heartbeat, to)),
        Message::PreVoteAnswered(response) => {
            Message::PreVoteAnswered(Box::new(of_pre_vote_response(*response, to)))
        }
        Message::LeaseRefused(ask, why) => Message::LeaseRefused(ask, of_refusal(why, to)),
        Message::VoteRefused(ask, why) => Message::VoteRefused(ask, of_refusal(why, to)),
        Message::FreezeRefused { term, nonce, why } => {
            Message::FreezeRefused { term, nonce, why: of_refusal(why, to) }
        }
        Message::FreezeReported { term, nonce, position, electable, priority } => {
            let electable = electable.map_err(|why| of_unelectable(why, to));
            Message::FreezeReported { term, nonce, position, electable, priority }
        }
        Message::VoteRequested(ask) => {
            let kind = of_kind(ask.kind)?;
            Message::VoteRequested(Box::new(VoteAsk { kind, ..*ask }))
        }
        // Release 0.2 added these. A member of 0.1 is not asked for a switchover or a pause, and the membership is not changed
        // while the cluster has such a member.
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
        | Message::PauseDeclaredOver(_)
        | Message::MembersRequestRelayed(_)
        | Message::MembersProposed(_)
        | Message::MembersAgreed { .. }
        | Message::MembersCommitted(_)) => return (to >= Release::V0_2).then_some(added),
        // An earlier release cannot check its configuration, and `pgfo restart` reports that.
        Message::RestartNotice(_) => return None,
        // Earlier releases do not show lost commits. A member receives the list when it connects after its upgrade.
        Message::Losses(_) => return None,
        // A primary of an earlier release raises the number of its proposal one at a time.
        Message::RosterNumberTaken(_) => return None,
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

/// Translates a heartbeat. All recipients share one heartbeat, so it is copied only if it needs a translation.
fn of_heartbeat(heartbeat: Arc<Heartbeat>, to: Release) -> Arc<Heartbeat> {
    let (verdict, electable) =
        (of_verdict(heartbeat.verdict), heartbeat.electable.map_err(|why| of_unelectable(why, to)));
    let able = of_ability(heartbeat.able, to);
    if (verdict, electable, able) == (heartbeat.verdict, heartbeat.electable, heartbeat.able) {
        return heartbeat;
    }
    Arc::new(Heartbeat { verdict, electable, able, ..Arc::unwrap_or_clone(heartbeat) })
}

fn of_pre_vote_response(response: PreVoteResponse, to: Release) -> PreVoteResponse {
    PreVoteResponse {
        verdict: of_verdict(response.verdict),
        able: of_ability(response.able, to),
        electable: response.electable.map_err(|why| of_unelectable(why, to)),
        ..response
    }
}

fn of_ability(able: Ability, to: Release) -> Ability {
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
const fn of_kind(kind: CandidacyKind) -> Option<CandidacyKind> {
    match kind {
        known @ (CandidacyKind::Failover
        | CandidacyKind::Incumbent
        | CandidacyKind::FirstAdoption
        | CandidacyKind::OperatorAdoption
        | CandidacyKind::OperatorConfirmed) => Some(known),
        CandidacyKind::NewHistory => None,
    }
}

/// Returns the nearest older reason. It must cause the same reaction in the other members: wait, yield, or stream first (E5,
/// E7).
fn of_unelectable(why: Unelectable, to: Release) -> Unelectable {
    match why {
        Unelectable::PostgresNotShown | Unelectable::Unguarded if to >= Release::V0_2 => why,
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
fn of_refusal(why: Refusal, to: Release) -> Refusal {
    match why {
        Refusal::PostgresNotShown { .. } if to >= Release::V0_2 => why,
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
