//! What a member of release 0.1.0 can read. A cluster is upgraded member by member, and an enum variant that such a member
//! does not know ends its connection: so what it is told is put into its words, or left out. A lost message is normal.
//!
//! Each match is complete on purpose: whoever adds a variant says here what it is called in older words.

use super::facts::{Ability, Refusal, Unelectable, Verdict};
use super::message::{CandidacyKind, Heartbeat, Message, Testimony, VoteAsk};
use std::sync::Arc;

/// Returns whether a member that names its software so, in its handshake, knows the words of release 0.1.0 only.
pub fn speaks_older_words(software: &str) -> bool {
    software.strip_prefix("pgfo ").is_some_and(|version| version.starts_with("0.1."))
}

/// Returns `message` in the words of release 0.1.0; `None`: it has none for it.
pub fn in_older_words(message: Message) -> Option<Message> {
    Some(match message {
        Message::Heartbeat(heartbeat) => Message::Heartbeat(of_heartbeat(heartbeat)),
        Message::Testified(testimony) => Message::Testified(Box::new(of_testimony(*testimony))),
        Message::LeaseRefused(ask, why) => Message::LeaseRefused(ask, of_refusal(why)),
        Message::VoteRefused(ask, why) => Message::VoteRefused(ask, of_refusal(why)),
        Message::FreezeRefused { term, nonce, why } => {
            Message::FreezeRefused { term, nonce, why: of_refusal(why) }
        }
        Message::FreezeReported { term, nonce, position, electable, priority } => {
            let electable = electable.map_err(of_unelectable);
            Message::FreezeReported { term, nonce, position, electable, priority }
        }
        Message::VoteRequested(ask) => {
            let kind = of_kind(ask.kind)?;
            Message::VoteRequested(Box::new(VoteAsk { kind, ..*ask }))
        }
        // Only good to know. The primary of a switchover or pause is not asked for it if it knows none.
        Message::Foreseen(_)
        | Message::SwitchoverRequested { .. }
        | Message::SwitchoverRefused(_)
        | Message::SwitchoverBegun(_)
        | Message::SwitchoverGivenUp { .. }
        | Message::PauseWished { .. }
        | Message::PausePlanned(_)
        | Message::ResumeWished(_)
        | Message::RestartWished { .. }
        | Message::RejoinWished(_)
        | Message::RejoinReported(_)
        | Message::PauseVouchedOver(_)
        // Members are not changed while one of them knows no other than its configuration's.
        | Message::MembersWished(_)
        | Message::MembersProposed(_)
        | Message::MembersAgreed { .. }
        | Message::MembersCommitted(_) => return None,
        known @ (Message::LeaseRequested(_)
        | Message::LeaseGranted(_)
        | Message::LeaseReleased { .. }
        | Message::ConfirmedDown { .. }
        | Message::TestimonyRequested { .. }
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
        | Message::AdoptionVouched
        | Message::HistoryRequested) => known,
    })
}

/// Heartbeats are shared by all that are told: one that is older words already is not copied.
fn of_heartbeat(heartbeat: Arc<Heartbeat>) -> Arc<Heartbeat> {
    let (verdict, electable) = (of_verdict(heartbeat.verdict), heartbeat.electable.map_err(of_unelectable));
    let able = of_ability(heartbeat.able);
    if (verdict, electable, able) == (heartbeat.verdict, heartbeat.electable, heartbeat.able) {
        return heartbeat;
    }
    Arc::new(Heartbeat { verdict, electable, able, ..Arc::unwrap_or_clone(heartbeat) })
}

fn of_testimony(testimony: Testimony) -> Testimony {
    Testimony {
        verdict: of_verdict(testimony.verdict),
        able: of_ability(testimony.able),
        electable: testimony.electable.map_err(of_unelectable),
        ..testimony
    }
}

fn of_ability(able: Ability) -> Ability {
    able.map_err(of_refusal)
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

/// A candidacy of a kind that the other does not know can't be put into other words: it would vote on something else.
const fn of_kind(kind: CandidacyKind) -> Option<CandidacyKind> {
    match kind {
        known @ (CandidacyKind::Failover
        | CandidacyKind::Incumbent
        | CandidacyKind::FirstAdoption
        | CandidacyKind::OperatorAdoption
        | CandidacyKind::OperatorVouched) => Some(known),
    }
}

/// The nearest older reason. What others do about it must be the same: wait, yield, or stream first (E5, E7).
const fn of_unelectable(why: Unelectable) -> Unelectable {
    match why {
        Unelectable::PostgresNotShown => Unelectable::PostgresDown,
        Unelectable::Unguarded => Unelectable::PromotionFailed,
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

/// The nearest older reason, which has the candidate or holder that hears it do the same.
const fn of_refusal(why: Refusal) -> Refusal {
    match why {
        Refusal::PostgresNotShown { member } => Refusal::PostgresUnknown { member },
        known @ (Refusal::NoVoter
        | Refusal::SeesPrimary(_)
        | Refusal::VotedInTerm { .. }
        | Refusal::PromiseStands { .. }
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
        | Refusal::NotHeardYet
        | Refusal::WinnerUnknown
        | Refusal::MemberUnheard { .. }
        | Refusal::PostgresUnknown { .. }
        | Refusal::CatchingUp
        | Refusal::Overtaken { .. }) => known,
    }
}

#[cfg(test)]
mod tests;
