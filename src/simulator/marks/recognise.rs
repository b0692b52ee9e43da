//! Recognizes marks in the batches that members record, and in facts. Each batch is examined once, by the kinds of its records.
//! Only votes, wins and the latest process need to be remembered.

use super::{Mark, Marks};
use crate::fact::Fact;
use crate::node::Node;
use crate::queue::Run;
use crate::world::World;
use pgfo_core::{BootNanos, MemberView, Quorum};
use pgfo_events::{
    CandidacyKind, Deadline, Decision, Event, FenceReason, FollowOutcome, GuardReport, LeaseAsk, MemberId,
    Message, NoElection, Observation, PostgresIdentity, ProbeReport, PromotionOutcome, Record, Refusal,
    SwitchoverFailure, Term, Unelectable, Verdict,
};
use std::collections::BTreeMap;

/// The marks that a run has reached so far, and the state that is needed to recognize some of them.
#[derive(Debug, Default)]
pub(crate) struct Noted {
    /// The marks that were reached.
    pub(crate) reached: Marks,
    /// The last vote of each member.
    votes: BTreeMap<MemberId, LeaseAsk>,
    /// The last win of each member, and the process that won.
    wins: BTreeMap<MemberId, (Term, Run)>,
}

/// Returns the marks that a fact shows.
pub(crate) fn of_fact(world: &World, fact: &Fact) -> Marks {
    let mut reached = Marks::default();
    let Fact::FenceBegan { member, by_guard: true, was_writable } = fact else { return reached };
    let (node, now) = (world.node(*member), world.now());
    if *was_writable && node.daemon.as_ref().is_none_or(|d| now < d.frozen.until) {
        reached.add(Mark::GuardFencedAlone);
    }
    if *was_writable && node.guard.inherited {
        reached.add(Mark::GuardTookUp);
    }
    if node.thawed_at == now && node.guard.marked {
        reached.add(Mark::ThawedTooLate);
    }
    if *was_writable && activity(node) == "standing" {
        reached.add(Mark::IncumbentExpired);
    }
    let is_candidate = |n: &Node| matches!(activity(n), "waiting to stand" | "freezing" | "standing");
    if *was_writable && world.nodes.iter().any(|n| n.id != *member && is_candidate(n)) {
        reached.add(Mark::LeaseEndedMeanwhile);
    }
    reached
}

fn activity(node: &Node) -> &'static str {
    node.daemon.as_ref().map_or("", |d| d.roles.activity())
}

impl Noted {
    /// Examines a batch that a member has just recorded.
    pub(crate) fn examine(&mut self, node: &Node, batch: &[Record]) {
        for record in batch {
            if is_usual(record) {
                continue;
            }
            let Some(view) = node.view() else { return };
            match &record.event {
                Event::Observed(observation) => self.observed(node, view, observation, batch),
                Event::Decided(decision) => self.decided(node, view, decision, record.boot, batch),
            }
        }
    }

    fn observed(&mut self, node: &Node, view: &MemberView, observation: &Observation, batch: &[Record]) {
        let reached = match observation {
            Observation::ProbeCompleted { target, report, stalled, .. } => {
                let failed = !matches!(report, ProbeReport::Answered(_));
                Mark::ProbeDiscounted.when(stalled.0 > 0 && failed && view.primary() == Some(*target))
            }
            Observation::MessageReceived { message, .. } => match message {
                Message::ConfirmedDown { term, .. } => {
                    Mark::ConfirmationVoid.when(*term < view.announced_term())
                }
                Message::LeaseReleased { term, .. } => Mark::StaleRelease.when(*term < view.announced_term()),
                Message::CandidacyEnded { term, nonce } => {
                    let mine =
                        view.voting.voted.filter(|v| v.ask.term == *term && v.ask.process.nonce == *nonce);
                    Mark::VoteReturned.when(mine.is_some() && view.voting.promise.is_none())
                }
                Message::VoteGranted(ask) => Mark::VoteTooLate
                    .when(view.leadership.tenure != Some(ask.term) && activity(node) != "standing"),
                _ => None,
            },
            Observation::PostgresIdentified { identity, .. } => match identity {
                PostgresIdentity::Own => Some(Mark::ShownAgain),
                _ => Some(Mark::NotShown),
            },
            Observation::SwitchoverFailed(SwitchoverFailure::Hangs { .. }) => Some(Mark::StopHung),
            Observation::FenceCompleted(outcome) => Mark::FenceIncomplete.when(!outcome.nothing_left),
            Observation::CatchUpCompleted { outcome, .. } => match outcome {
                FollowOutcome::Streaming { .. } => Some(Mark::CaughtUp),
                _ => Some(Mark::CatchUpFailed),
            },
            Observation::PromotionCompleted { outcome, .. } => match outcome {
                PromotionOutcome::Unknown { .. } => Some(Mark::PromotionUnknown),
                PromotionOutcome::Failed { .. } | PromotionOutcome::Vetoed { .. } => {
                    Some(Mark::PromotionFailed)
                }
                PromotionOutcome::Promoted { .. } | PromotionOutcome::Refused { .. } => None,
            },
            Observation::GuardReported(GuardReport::Refused { .. }) => Some(Mark::GuardRefused),
            Observation::GuardReported(GuardReport::Present { armed: Some(_) }) => {
                let extends = |d: &Decision| matches!(d, Decision::LeaseExtended { .. });
                Mark::GuardOutlived.when(decides(batch, extends))
            }
            _ => None,
        };
        self.add(reached);
    }

    #[allow(clippy::too_many_lines, reason = "a table")]
    fn decided(
        &mut self,
        node: &Node,
        view: &MemberView,
        decision: &Decision,
        now: BootNanos,
        batch: &[Record],
    ) {
        let reached = match decision {
            Decision::LeaseGranted { ask, until, .. } => {
                Mark::PromiseKeptLonger.when(*until > now.plus_nanos(ask.duration.0))
            }
            Decision::VerdictChanged { from, to, evidence, .. } => match (from, to, evidence) {
                (_, Verdict::Unreachable, Some(ProbeReport::Failed(f))) => {
                    Mark::StandbyAnswered.when(*f == pgfo_events::ProbeFailure::InRecovery)
                }
                (_, Verdict::Unreachable, Some(ProbeReport::Alive(_))) => {
                    Mark::SignOfLifeRanOut.when(view.voting.released < view.announced_term())
                }
                (Verdict::Suspect, Verdict::Reachable, Some(ProbeReport::Alive(_))) => {
                    Some(Mark::SignOfLifeCleared)
                }
                (Verdict::Suspect, Verdict::Reachable, Some(ProbeReport::Answered(_))) => {
                    Some(Mark::MassageCleared)
                }
                _ => None,
            },
            Decision::LeaseRefused { why, .. } => refused_lease(view, why),
            Decision::FreezeRefused { why, .. } | Decision::VoteRefused { why, .. } => {
                refused_candidate(view, why)
            }
            Decision::VoteGranted { ask, loss_bytes, .. } => {
                let repeated = self.votes.insert(node.id, **ask) == Some(**ask);
                self.add(Mark::VoteRepeated.when(repeated));
                Mark::VotedAtALoss.when(*loss_bytes > 0)
            }
            Decision::LeaseExpired { term, .. } => {
                self.add(Mark::LeaseLostPromoting.when(*term > view.announced_term()));
                Some(Mark::LeaseRanOut)
            }
            Decision::FenceOrdered { why, .. } => match why {
                FenceReason::HungAndQuorumAgrees => Some(Mark::FencedByAgreement),
                FenceReason::Superseded { .. } => Some(Mark::FencedForSuccessor),
                FenceReason::NoLease => Some(Mark::FencedWithoutLease),
                FenceReason::PromotionUnknown => Mark::PromotionNotTold.when(begins(batch, |o| {
                    matches!(o, Observation::DeadlinePassed(Deadline::PromotionEnds))
                })),
                _ => None,
            },
            Decision::StopRefused { .. } => Some(Mark::StopRefused),
            Decision::ElectionAbandoned { term, why } => match why {
                NoElection::TooFewHoldItDown { seers, .. } if seers.is_empty() => Some(Mark::TooFewHeard),
                NoElection::TooFewHoldItDown { .. } => Some(Mark::VetoedInPreVote),
                NoElection::TooFewCanVote { .. } => Some(Mark::TooFewAble),
                NoElection::PrimaryBack(_) => Mark::PrimaryBack.when(term.is_some()),
                NoElection::TooFewVotes { refused, .. } => {
                    let same = |why: &Refusal| {
                        matches!(why, Refusal::VotedInTerm { term: t, candidate }
                            if Some(*t) == *term && *candidate != node.id)
                    };
                    Mark::VoteSplit.when(refused.iter().any(|(_, why)| same(why)))
                }
                NoElection::BetterStarts { .. } => Some(Mark::StandbyAwaited),
                NoElection::NotAllBack { .. } => Some(Mark::MissingAwaited),
                NoElection::NotFrozen
                | NoElection::NotElectable(_)
                | NoElection::MayLackCommits { .. }
                | NoElection::FaultFollowsPrimary { .. }
                | NoElection::SoundMemberAwaited { .. }
                | NoElection::OldPrimaryRestarts { .. } => None,
            },
            Decision::ElectionPlanned { free_at, .. } => Mark::PromisesAwaited.when(*free_at > now),
            Decision::CandidacyWithheld { why, .. } => match why {
                Unelectable::LogStalled => Some(Mark::LogStalled),
                Unelectable::Paused => Some(Mark::PausedRefused),
                Unelectable::Quarantined => Some(Mark::QuarantinedRefused),
                _ => None,
            },
            Decision::CandidacyYielded { .. } => Some(Mark::Yielded),
            Decision::FreezePromised { .. } => {
                Mark::FrozenAgain.when(begins(batch, |o| matches!(o, Observation::ProbeCompleted { .. })))
            }
            Decision::FollowRefused { past_fork_bytes, .. } => {
                Some(past_fork_bytes.map_or(Mark::DivergedRefused, |_| Mark::PastForkRefused))
            }
            Decision::AnnouncementAdopted(a) | Decision::PrimaryAnnounced(a) => {
                let collides = |b: &pgfo_events::Announcement| {
                    b.lineage.timeline == a.lineage.timeline && b.lineage.opened != a.lineage.opened
                };
                Mark::TimelinesCollided.when(view.winners.history.iter().any(collides))
            }
            Decision::ElectionWon { term, voters, kind, .. } => {
                self.wins.insert(node.id, (*term, node.daemon_run().unwrap_or_default()));
                let needed = Quorum::of(&node.settings).needed();
                let witness = voters.iter().any(|m| node.settings.is_witness(*m));
                self.add(Mark::SuccessorWon.when(view.successor() == Some(node.id)));
                self.add(Mark::WitnessDecided.when(witness && voters.len() == needed));
                match kind {
                    CandidacyKind::Incumbent => Some(Mark::IncumbentReelected),
                    CandidacyKind::OperatorAdoption
                    | CandidacyKind::OperatorConfirmed
                    | CandidacyKind::NewHistory => Some(Mark::NamedByOperator),
                    CandidacyKind::Failover | CandidacyKind::FirstAdoption => None,
                }
            }
            Decision::PromotionOrdered { term } | Decision::PromotionOrderedOf { term, .. } => {
                let run = node.daemon_run().unwrap_or_default();
                Mark::PromotionResumed
                    .when(self.wins.get(&node.id).is_some_and(|w| w.0 == *term && w.1 != run))
            }
            Decision::SwitchoverOrdered { .. } => Some(Mark::GaveOver),
            Decision::SwitchoverGivenUp { .. } => Some(Mark::WentOn),
            Decision::StartOrdered { .. } => Some(Mark::StartedAgain),
            Decision::HistoryShared { .. } => Some(Mark::WinnerMissed),
            Decision::AdoptionRefused { .. } => Some(Mark::AdoptionRefused),
            Decision::RosterCommitted(roster) => Mark::RegisteredAnew.when(roster.number > 1),
            Decision::MembersAdopted(listed) => {
                let settled = listed.list.voters_before.is_empty();
                Some(if settled { Mark::VotersSettled } else { Mark::VotersChanged })
            }
            Decision::RosterProposed(roster) => {
                Mark::RosterRenumbered.when(roster.number > view.membership.roster.number.saturating_add(1))
            }
            Decision::PauseConfirmed { .. } => Some(Mark::PausedByQuorum),
            Decision::PauseEnded(pause) => {
                let back =
                    begins(batch, |o| matches!(o, Observation::GuardReported(GuardReport::Armed { .. })));
                let dead =
                    |d: &Decision| matches!(d, Decision::VerdictChanged { to: Verdict::ConfirmedDown, .. });
                self.add(Mark::PauseEndedOnReturn.when(back && pause.primary == node.id));
                Mark::PauseEndedByDeath.when(decides(batch, dead))
            }
            Decision::PauseBegun(_) => Some(Mark::PausedByOperator),
            Decision::ResumeRepeated { .. } => Some(Mark::ResumeRepeated),
            Decision::RoleFailed { quarantined, .. } => {
                self.add(Mark::RoleQuarantined.when(*quarantined));
                Some(Mark::RoleRebuilt)
            }
            _ => None,
        };
        self.add(reached);
    }

    fn add(&mut self, mark: Option<Mark>) {
        if let Some(mark) = mark {
            self.reached.add(mark);
        }
    }
}

/// Returns the mark for a refused lease (L3 and related rules).
fn refused_lease(view: &MemberView, why: &Refusal) -> Option<Mark> {
    match why {
        Refusal::VotedInTerm { .. } => Some(Mark::RefusedVoter),
        Refusal::OtherWinner { .. } => Some(Mark::RefusedWinner),
        Refusal::PromiseValid { .. } => Some(Mark::RefusedPromise),
        Refusal::QuorumHoldsDown { .. } => Some(Mark::RefusedByQuorum),
        Refusal::WinnerUnknown => Some(Mark::WinnerUnknown),
        Refusal::Released(_) => Some(Mark::RefusedReleased),
        _ => refused_anybody(view, why),
    }
}

/// Returns the mark for a refused freeze or vote (E6 and related rules).
fn refused_candidate(view: &MemberView, why: &Refusal) -> Option<Mark> {
    match why {
        Refusal::SeesPrimary(_) => Some(Mark::SeerRefused),
        Refusal::FreezeNotObserved => Some(Mark::FreezeUnobserved),
        Refusal::LineageOlder { .. } => Some(Mark::OlderHistoryRefused),
        Refusal::Unsettled => Some(Mark::UnsettledRefused),
        Refusal::PositionBehind { .. } => Some(Mark::BehindRefused),
        Refusal::PromiseValid { .. } => Some(Mark::VoterPromised),
        Refusal::FrozenForTerm(_) => Some(Mark::HigherTermFrozen),
        Refusal::HistoryExists | Refusal::PostgresUnknown { .. } | Refusal::PostgresNotShown { .. } => {
            Some(Mark::AdoptionRefused)
        }
        Refusal::Paused => Some(Mark::PausedRefused),
        Refusal::CatchingUp => Some(Mark::StreamingRefused),
        _ => refused_anybody(view, why),
    }
}

fn refused_anybody(view: &MemberView, why: &Refusal) -> Option<Mark> {
    match why {
        Refusal::NotRegistered if view.membership.roster.number == 0 && !view.membership.forgetful => {
            Some(Mark::AdoptionRefused)
        }
        Refusal::NotRegistered if !view.registered() => Some(Mark::ForgetfulRefused),
        Refusal::NotRegistered => Some(Mark::StrangerRefused),
        Refusal::SilentAfterRestart { .. } => Some(Mark::SilentAfterRestart),
        Refusal::NoHeartbeatYet => Some(Mark::UnheardRefused),
        Refusal::OtherConfiguration { .. } => Some(Mark::OtherConfiguration),
        Refusal::LogStalled => Some(Mark::LogStalled),
        Refusal::Quarantined => Some(Mark::QuarantinedRefused),
        Refusal::Overtaken { .. } => Some(Mark::LateRefused),
        _ => None,
    }
}

/// Returns whether a record is routine and therefore shows no mark. This is checked first, because most records of a run are
/// routine.
#[inline]
pub(crate) fn is_usual(record: &Record) -> bool {
    match &record.event {
        Event::Observed(observation) => match observation {
            Observation::HeartbeatDue { .. } => true,
            Observation::ProbeCompleted { stalled, .. } => stalled.0 == 0,
            Observation::MessageReceived { message, .. } => matches!(
                message,
                Message::Heartbeat(_)
                    | Message::LeaseRequested(_)
                    | Message::RenewalRequested(_)
                    | Message::LeaseGranted(_)
            ),
            _ => false,
        },
        Event::Decided(decision) => match decision {
            Decision::HeartbeatSent(_)
            | Decision::LeaseRequested(_)
            | Decision::RenewalRequested(_)
            | Decision::LeaseExtended { .. } => true,
            Decision::LeaseGranted { ask, until, .. } => *until <= record.boot.plus_nanos(ask.duration.0),
            _ => false,
        },
    }
}

fn begins(batch: &[Record], with: impl Fn(&Observation) -> bool) -> bool {
    batch.first().is_some_and(|r| matches!(&r.event, Event::Observed(o) if with(o)))
}

fn decides(batch: &[Record], what: impl Fn(&Decision) -> bool) -> bool {
    batch.iter().any(|r| matches!(&r.event, Event::Decided(d) if what(d)))
}

impl Mark {
    fn when(self, reached: bool) -> Option<Self> {
        reached.then_some(self)
    }
}
