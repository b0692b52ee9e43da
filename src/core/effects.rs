//! Maps each decision to its effects, and says whether the decision must be durable before they are performed.
//! The daemon and the simulator share this table.
//!
//! No match has a wildcard arm, so a new decision does not compile until it has an urgency and a list of effects.
#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use crate::{BootNanos, Nanos, Plant, planted};
use alloc::sync::Arc;
use pgfo_events::loss::DiscardVerdict;
use pgfo_events::prelude::*;
use pgfo_events::{
    Announcement, CandidacyKind, Decision, Event, FenceReason, GuardReport, ListedRoster, Lsn, MemberId,
    Message, Observation, Record, Settings, SyncDecision, SyncMessage, SyncOrder, Term, Unelectable, rejoin,
};

/// A switchover's shutdown must begin within this time. Later, the checks that allowed it may be outdated.
const STOP_BEGINS_WITHIN: Nanos = Nanos::from_millis(5_000);

/// An action that an actor must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    Send {
        to: MemberId,
        message: Message,
    },
    /// Probe immediately, over a fresh connection.
    Massage {
        target: MemberId,
        attempt: u8,
    },
    /// Probe this primary with every heartbeat from now on.
    WatchPrimary(Announcement),
    /// Stop the WAL receiver, and verify that it has stopped (E2).
    Freeze {
        term: Term,
    },
    /// Seal and stop PostgreSQL, and verify that it has stopped (L7).
    Fence {
        why: FenceReason,
    },
    /// Give the guard its deadline (L6).
    ArmGuard {
        term: Term,
        until: BootNanos,
    },
    /// Let the guard keep PostgreSQL suspended (L14).
    KeepSuspended {
        until: BootNanos,
    },
    /// Give the guard a new deadline, and have it end the suspension that began at `since` (L14).
    Resume {
        term: Term,
        since: BootNanos,
        until: BootNanos,
    },
    /// Notify the guard that the tenure is over (L8).
    ReleaseGuard {
        term: Term,
    },
    /// Disarm the guard (L6).
    StandDownGuard,
    /// Wait until the frozen standby has replayed its WAL up to this position, and remove what holds up that replay (E18).
    Replay {
        term: Term,
        until: Lsn,
    },
    /// Copy and replay the WAL that continues the local standby's (E20).
    Salvage(pgfo_events::SalvageOrder),
    /// Promote (E8).
    Promote {
        term: Term,
        /// The start time of the postmaster to promote, in microseconds since 1970. Any other postmaster is not promoted.
        /// `None` means any running postmaster, and occurs in logs of earlier revisions.
        postmaster_started: Option<i64>,
    },
    Follow {
        term: Term,
        primary: MemberId,
    },
    /// Stream the missing WAL from another standby, then freeze again (E7).
    CatchUp {
        /// The term whose candidacy was abandoned.
        term: Term,
        from: MemberId,
        until: Lsn,
    },
    /// Start PostgreSQL. It starts sealed unless the member has a valid lease (L9).
    Start {
        /// The systemd unit in which PostgreSQL ran.
        unit: Option<String>,
    },
    /// Stop PostgreSQL cleanly, unless another postmaster is running by now.
    Restart {
        postmaster_started: i64,
    },
    /// Wait up to `drain` for open transactions to end, and have PostgreSQL write out as much as possible before the shutdown
    /// (G2).
    PrepareSwitchover {
        to: MemberId,
        drain: Nanos,
    },
    /// Seal PostgreSQL and stop it cleanly (G3). Do not begin after `until`, which a slow log could otherwise cause.
    SwitchOver {
        to: MemberId,
        until: BootNanos,
    },
    Stop,
    /// Report to the operator that the daemon keeps running.
    StayRunning,
    /// Restart with a log of a new incarnation, because the current log was rolled back (M1).
    RestartWithNewLog,
    /// Connect to these members from now on (M6). `None` means the members in the configuration.
    ChangeMembers(Option<Arc<ListedRoster>>),
    /// Run `pgfo rejoin` (R1).
    Rejoin(rejoin::RejoinRequest),
    /// Give an automatic rejoin the verdict that it waits for (R4).
    AnswerRejoin {
        run: rejoin::RunId,
        verdict: DiscardVerdict,
    },
    /// Run a job that leads to an automatic rejoin or replaces one, and report its outcome.
    RunRejoinJob(RejoinJob),
    /// Point the standby at this member, unless it is frozen or another operation is in progress (M11).
    Repoint {
        upstream: MemberId,
    },
    /// Change or check `synchronous_standby_names`, and report the outcome within the freeze timeout. Orders are performed one at
    /// a time and in order, but beside all other operations (Q4).
    Synchronize(SyncOrder),
    /// Control the WAL store of this witness (Q9).
    WalStore(WalStoreOrder),
}

/// An order for the WAL store. A new process receives nothing until it is ordered to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalStoreOrder {
    /// Receive WAL from this winner, for as long as it is a primary on the announced timeline.
    Receive(Announcement),
    /// Stop receiving and confirming WAL, and then report the end of the stored WAL for this term.
    Stop { term: Term },
    /// Stop receiving, and remove the stored WAL.
    Discard,
}

/// A job for the actor that runs `pgfo rejoin`. The core orders one job at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejoinJob {
    /// Read the replay delay and the state of the last rejoin (R6).
    Check,
    /// Rejoin within the configured limits (R4, R6).
    Rejoin { term: Term, run: rejoin::RunId },
    /// Count the lost commits (R5).
    CountLoss { term: Term },
}

/// When effects may be performed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// Immediately, ahead of effects that wait for the disk. This applies to heartbeats, to renewals (L5), and to a query that
    /// binds no member (E3).
    Overtakes,
    /// In order, without a flush of its own.
    InOrder,
    /// In order, after the decision is flushed, because the decision binds this node (S5).
    Durable,
}

/// Returns whether a record binds this node, so that the log must be flushed before its effects.
pub fn urgency(event: &Event) -> Urgency {
    match event {
        Event::Observed(observation) => observation_urgency(observation),
        Event::Decided(decision) => decision_urgency(decision),
    }
}

fn observation_urgency(observation: &Observation) -> Urgency {
    match observation {
        Observation::ProcessStarted(_) | Observation::UpstreamRecorded { .. } => Urgency::Durable,
        // I2: this may be the primary's last heartbeat, which a restart must not forget.
        Observation::MessageReceived { from, message: Message::Heartbeat(heard), .. }
            if heard.electable == Err(Unelectable::PostgresNotShown)
                && heard.announced.is_some_and(|winner| winner.primary == *from) =>
        {
            Urgency::Durable
        }
        // L14: a hook starts only after its record is flushed. The orders to the guard do not wait for that.
        Observation::GuardReported(GuardReport::Suspended { .. } | GuardReport::Resumed { .. }) => {
            Urgency::Durable
        }
        Observation::HeartbeatDue { .. }
        | Observation::DeadlinePassed(_)
        | Observation::ProbeCompleted { .. }
        | Observation::ReceiverEnded
        | Observation::PostmasterSeen { .. }
        | Observation::PostmasterGone { .. }
        | Observation::MessageReceived { .. }
        | Observation::PeerCapabilities { .. }
        | Observation::PeerConnected { .. }
        | Observation::PeerDisconnected { .. }
        | Observation::FenceCompleted(_)
        | Observation::FreezeCompleted { .. }
        | Observation::PromotionCompleted { .. }
        | Observation::FollowCompleted { .. }
        | Observation::CatchUpCompleted { .. }
        | Observation::GuardReported(_)
        | Observation::OperatorRequested(_)
        | Observation::RequestSubmitted { .. }
        | Observation::RequestSubmittedInTerm { .. }
        | Observation::LogStalled { .. }
        | Observation::LogRecovered
        | Observation::SettingsChanged { .. }
        | Observation::ReceiverSeen { .. }
        | Observation::HistoryChecked(_)
        | Observation::ServiceSeen { .. }
        | Observation::SessionChecked(_)
        | Observation::ReachChecked(_)
        | Observation::ArchiveHandled(_)
        | Observation::ReplayCompleted { .. }
        | Observation::SalvageReported { .. }
        | Observation::SessionsBegan { .. }
        | Observation::SlotsCompared { .. }
        | Observation::DataCompared { .. }
        | Observation::ReplayUnblocked { .. }
        | Observation::StorageChecked { .. }
        | Observation::ShutdownChecked { .. }
        | Observation::ReadinessChecked(_)
        | Observation::PostgresIdentified { .. }
        | Observation::PostmasterUnit { .. }
        | Observation::PostgresLeft { .. }
        | Observation::WalEndRead { .. }
        | Observation::StartCompleted { .. }
        | Observation::FenceDated(_)
        | Observation::SwitchoverFailed(_)
        | Observation::SwitchoverPrepared
        | Observation::SwitchoverProgressed
        | Observation::RejoinBegun
        | Observation::StandbyConfigured(_)
        | Observation::RejoinChecked(_)
        | Observation::RepointCompleted { .. }
        | Observation::AutomaticRejoinCompleted { .. }
        | Observation::LossCountCompleted { .. }
        | Observation::DivergenceMeasured { .. }
        | Observation::CommitGapMeasured(_)
        | Observation::RejoinEnded(_)
        | Observation::PoolerReported(_)
        | Observation::HookCompleted(_)
        | Observation::QuorumCommit(_)
        | Observation::MembersKept(_)
        | Observation::RestartNoticed(_)
        | Observation::RefusedAsDuplicate { .. }
        | Observation::RejoinReported(_) => Urgency::InOrder,
    }
}

fn decision_urgency(decision: &Decision) -> Urgency {
    match decision {
        Decision::VoteGranted { .. } if planted(Plant::VoteUnflushed) => Urgency::Overtakes,
        Decision::QuorumCommit(decision) => match decision {
            SyncDecision::Proposed { .. } | SyncDecision::Adopted(_) | SyncDecision::Accepted { .. } => {
                Urgency::Durable
            }
            SyncDecision::Shared { .. }
            | SyncDecision::Ordered(_)
            | SyncDecision::PositionReported { .. }
            | SyncDecision::Proven(_)
            | SyncDecision::Excluded { .. }
            | SyncDecision::ReceivingOrdered(_)
            | SyncDecision::DiscardOrdered => Urgency::InOrder,
        },
        Decision::LeaseGranted { first: false, .. }
        | Decision::LeaseRefused { .. }
        | Decision::LeaseRequested(_)
        | Decision::RenewalRequested(_)
        | Decision::LeaseExtended { .. }
        | Decision::SuspensionKept { .. }
        | Decision::ResumptionOrdered { .. }
        | Decision::HeartbeatSent(_)
        | Decision::StandDownRepeated(_)
        | Decision::HistoryRequested => Urgency::Overtakes,
        // E6: a vote that a crash erased could be cast a second time.
        Decision::LeaseGranted { first: true, .. }
        | Decision::FreezePromised { .. }
        | Decision::VoteGranted { .. }
        | Decision::PauseAgreed(_)
        | Decision::PauseEnded(_)
        | Decision::PauseConfirmed { .. }
        | Decision::RosterAccepted { .. }
        | Decision::RosterCommitted(_)
        | Decision::RosterAdopted(_)
        | Decision::MembersAccepted { .. }
        | Decision::MembersCommitted(_)
        | Decision::MembersAdopted(_)
        | Decision::RollbackDetected { .. }
        | Decision::DownConfirmed { .. }
        | Decision::FenceOrdered { .. }
        | Decision::LeaseReleased { .. }
        | Decision::ElectionWon { .. }
        | Decision::PromotionOrdered { .. }
        | Decision::PromotionOrderedOf { .. }
        | Decision::PrimaryAnnounced(_)
        | Decision::AnnouncementAdopted(_)
        | Decision::FollowOrdered { .. }
        | Decision::FollowRefused { .. }
        | Decision::CatchUpOrdered { .. }
        | Decision::LineageConfirmed(_)
        | Decision::StartOrdered { .. }
        | Decision::SwitchoverOrdered { .. }
        | Decision::SwitchoverConfirmed(_)
        | Decision::SwitchoverNoticeSent { .. }
        | Decision::PausePlanned(_)
        | Decision::PauseBegun(_)
        | Decision::RestartOrdered { .. }
        | Decision::AutomaticRestartOrdered { .. }
        | Decision::RejoinOrdered(_)
        | Decision::AutomaticRejoinOrdered { .. }
        | Decision::DiscardJudged { .. }
        | Decision::LossesShared { to: None, .. }
        | Decision::PauseDeclaredOver(_)
        | Decision::OthersDeclaredGone { .. }
        | Decision::RoleFailed { .. } => Urgency::Durable,
        Decision::SuspicionRaised { .. }
        | Decision::MassageOrdered { .. }
        | Decision::VerdictChanged { .. }
        | Decision::FreezeReported { .. }
        | Decision::FreezeRefused { .. }
        | Decision::VoteRefused { .. }
        | Decision::LeaseExpired { .. }
        | Decision::PauseRequested(_)
        | Decision::StopAllowed
        | Decision::StopRefused { .. }
        | Decision::RosterProposed(_)
        | Decision::PreVoteAsked { .. }
        | Decision::ElectionPlanned { .. }
        | Decision::ElectionAbandoned { .. }
        | Decision::CandidacyWithheld { .. }
        | Decision::CandidacyOpened { .. }
        | Decision::CandidacyYielded { .. }
        | Decision::VoteRequested(_)
        | Decision::PreVoteAnswered { .. }
        | Decision::AdoptionForwarded { .. }
        | Decision::RosterShared { .. }
        | Decision::RosterNumberTaken { .. }
        | Decision::HistoryShared { .. }
        | Decision::AdoptionRefused { .. }
        | Decision::ForcedAdoptionRefused { .. }
        | Decision::ResumeRepeated { .. }
        | Decision::CandidacyClosed { .. }
        | Decision::ConfirmationForwarded { .. }
        | Decision::ReadinessSent { .. }
        | Decision::SwitchoverForwarded { .. }
        | Decision::SwitchoverNeeded { .. }
        | Decision::StopAnnounced
        | Decision::StopApproved { .. }
        | Decision::SuspensionAbandoned { .. }
        | Decision::VotersAwaited(_)
        | Decision::RestartAwaited(_)
        | Decision::ReplayOrdered { .. }
        | Decision::SalvageOrdered(_)
        | Decision::SwitchoverRefused { .. }
        | Decision::SwitchoverGivenUp { .. }
        | Decision::PauseForwarded { .. }
        | Decision::PauseNotAgreed { .. }
        | Decision::PauseNoticeSent { .. }
        | Decision::PauseOver(_)
        | Decision::ResumeForwarded { .. }
        | Decision::RestartForwarded { .. }
        | Decision::RestartNoticeSent(_)
        | Decision::MembersForwarded { .. }
        | Decision::MembersProposed(_)
        | Decision::MembersShared { .. }
        | Decision::RejoinForwarded { .. }
        | Decision::RejoinCheckOrdered
        | Decision::LossCountOrdered { .. }
        | Decision::RepointOrdered { .. }
        | Decision::RequestForwarded(_)
        | Decision::RequestAnswered { .. }
        | Decision::LossesShared { to: Some(_), .. }
        | Decision::RejoinReportSent(_) => Urgency::InOrder,
    }
}

/// Returns whether a record orders the fence for a postmaster whose exit is the observation of the same batch. Such a fence
/// need not wait for the order to be flushed (L7). If a crash loses the order, the postmaster is still gone, which causes the
/// same order again.
pub fn is_sweep(batch: &[Record], record: &Record) -> bool {
    matches!(record.event, Event::Decided(Decision::FenceOrdered { why: FenceReason::PostmasterGone, .. }))
        && batch
            .first()
            .is_some_and(|first| matches!(first.event, Event::Observed(Observation::PostmasterGone { .. })))
}

/// Appends the effects that the I/O actors must perform for a record.
pub fn effects(record: &Record, settings: &Settings, process_nonce: u64, out: &mut Vec<Effect>) {
    let Event::Decided(decision) = &record.event else { return };
    let me = settings.me;
    let everybody = |message: Message, out: &mut Vec<Effect>| {
        out.reserve(settings.members.len());
        for to in settings.others() {
            out.push(Effect::Send { to, message: message.clone() });
        }
    };
    let unless_me = |to: MemberId, message: Message, out: &mut Vec<Effect>| {
        if to != me {
            out.push(Effect::Send { to, message });
        }
    };
    match decision {
        Decision::MassageOrdered { target, attempt } => {
            out.push(Effect::Massage { target: *target, attempt: *attempt });
        }
        Decision::DownConfirmed { term, boot_id, postmaster_started } => everybody(
            Message::ConfirmedDown {
                term: *term,
                boot_id: *boot_id,
                postmaster_started: *postmaster_started,
            },
            out,
        ),
        Decision::LeaseGranted { to, ask, .. } => unless_me(*to, Message::LeaseGranted(*ask), out),
        Decision::LeaseRefused { to, ask, why } => {
            unless_me(*to, Message::LeaseRefused(ask.clone(), *why), out)
        }
        Decision::FreezePromised { term, .. } if settings.has_postgres() => {
            out.push(Effect::Freeze { term: *term });
        }
        Decision::FreezePromised { term, .. } if settings.keeps_wal() => {
            out.push(Effect::WalStore(WalStoreOrder::Stop { term: *term }));
        }
        Decision::QuorumCommit(decision) => match decision {
            SyncDecision::Proposed { state, roster_number } => {
                let proposal =
                    SyncMessage::Proposed { state: Arc::clone(state), roster_number: *roster_number };
                everybody(Message::QuorumCommit(proposal), out);
            }
            SyncDecision::Accepted { to, version } => {
                unless_me(*to, Message::QuorumCommit(SyncMessage::Accepted(*version)), out);
            }
            SyncDecision::Shared { to, state } => {
                unless_me(*to, Message::QuorumCommit(SyncMessage::Shared(Arc::clone(state))), out);
            }
            SyncDecision::PositionReported { to, term, nonce, position } => {
                let report =
                    SyncMessage::PositionReported { term: *term, nonce: *nonce, position: *position };
                unless_me(*to, Message::QuorumCommit(report), out);
            }
            SyncDecision::Ordered(order) => out.push(Effect::Synchronize(order.clone())),
            SyncDecision::ReceivingOrdered(winner) => {
                out.push(Effect::WalStore(WalStoreOrder::Receive(*winner)))
            }
            SyncDecision::DiscardOrdered => out.push(Effect::WalStore(WalStoreOrder::Discard)),
            SyncDecision::Adopted(_) | SyncDecision::Proven(_) | SyncDecision::Excluded { .. } => {}
        },
        Decision::FreezeReported { to, nonce, term, position, electable } => unless_me(
            *to,
            Message::FreezeReported {
                term: *term,
                nonce: *nonce,
                position: *position,
                electable: *electable,
                priority: settings.priority,
            },
            out,
        ),
        Decision::FreezeRefused { to, nonce, term, why } => {
            unless_me(*to, Message::FreezeRefused { term: *term, nonce: *nonce, why: *why }, out);
        }
        Decision::VoteGranted { candidate, ask, .. } => {
            unless_me(*candidate, Message::VoteGranted(**ask), out)
        }
        Decision::VoteRefused { candidate, ask, why } => {
            unless_me(*candidate, Message::VoteRefused(ask.clone(), *why), out)
        }
        Decision::PauseAgreed(pause) => unless_me(pause.primary, Message::PauseAgreed(*pause), out),
        Decision::PauseEnded(pause) if pause.primary == me => everybody(Message::Resumed(*pause), out),
        Decision::RosterAccepted { to, roster, voted } => {
            // M1: the reply carries the roster's content and not just its number, because another proposer may use the same
            // number.
            unless_me(*to, Message::RosterAgreed { roster: roster.clone(), voted: *voted }, out);
        }
        Decision::LeaseRequested(ask) => everybody(Message::LeaseRequested(*ask), out),
        Decision::RenewalRequested(ask) => everybody(Message::RenewalRequested(*ask), out),
        Decision::LeaseExtended { term, until } | Decision::ElectionWon { term, until, .. } => {
            out.push(Effect::ArmGuard { term: *term, until: *until });
        }
        Decision::SuspensionKept { until, .. } => out.push(Effect::KeepSuspended { until: *until }),
        Decision::ResumptionOrdered { term, since, until } => {
            out.push(Effect::Resume { term: *term, since: *since, until: *until });
        }
        Decision::FenceOrdered { why, .. } => out.push(Effect::Fence { why: *why }),
        Decision::LeaseReleased { term, last_number } => {
            out.push(Effect::ReleaseGuard { term: *term });
            everybody(Message::LeaseReleased { term: *term, last_number: *last_number }, out);
        }
        Decision::PauseRequested(pause) => everybody(Message::PauseRequested(*pause), out),
        Decision::PauseConfirmed { .. } | Decision::PauseBegun(_) => out.push(Effect::StandDownGuard),
        Decision::StandDownRepeated(_) => out.push(Effect::StandDownGuard),
        Decision::RestartNoticeSent(notice) => everybody(Message::RestartNotice(Arc::clone(notice)), out),
        Decision::RestartOrdered { postmaster_started }
        | Decision::AutomaticRestartOrdered { postmaster_started } => {
            out.push(Effect::Restart { postmaster_started: *postmaster_started });
        }
        Decision::RejoinOrdered(request) => out.push(Effect::Rejoin(*request)),
        Decision::RejoinCheckOrdered => out.push(Effect::RunRejoinJob(RejoinJob::Check)),
        Decision::AutomaticRejoinOrdered { term, run } => {
            out.push(Effect::RunRejoinJob(RejoinJob::Rejoin { term: *term, run: *run }));
        }
        Decision::LossCountOrdered { term } => {
            out.push(Effect::RunRejoinJob(RejoinJob::CountLoss { term: *term }));
        }
        Decision::RepointOrdered { upstream, .. } => out.push(Effect::Repoint { upstream: *upstream }),
        Decision::DiscardJudged { run, verdict } => {
            out.push(Effect::AnswerRejoin { run: *run, verdict: *verdict });
        }
        Decision::LossesShared { to: None, losses } => everybody(Message::Losses(Arc::clone(losses)), out),
        Decision::LossesShared { to: Some(to), losses } => {
            unless_me(*to, Message::Losses(Arc::clone(losses)), out)
        }
        Decision::RejoinReportSent(report) => everybody(Message::RejoinReported(Arc::clone(report)), out),
        Decision::PausePlanned(planned) if planned.pause.primary == me => {
            everybody(Message::PausePlanned(Arc::clone(planned)), out);
        }
        Decision::PauseNoticeSent { to, planned } => {
            unless_me(*to, Message::PausePlanned(Arc::clone(planned)), out);
            unless_me(*to, Message::PauseRequested(planned.pause), out);
        }
        Decision::PauseDeclaredOver(pause) => everybody(Message::PauseDeclaredOver(*pause), out),
        Decision::StartOrdered { unit, .. } => out.push(Effect::Start { unit: unit.clone() }),
        Decision::StopAllowed => out.push(Effect::Stop),
        Decision::StopRefused { .. } => out.push(Effect::StayRunning),
        Decision::RollbackDetected { .. } => out.push(Effect::RestartWithNewLog),
        Decision::RosterProposed(roster) => everybody(Message::RosterProposed(roster.clone()), out),
        Decision::RosterCommitted(roster) => everybody(Message::RosterCommitted(roster.clone()), out),
        Decision::RosterNumberTaken { to, number } => {
            unless_me(*to, Message::RosterNumberTaken(*number), out)
        }
        Decision::RosterShared { to, roster } => {
            unless_me(*to, Message::RosterCommitted(roster.clone()), out)
        }
        Decision::MembersProposed(listed) => everybody(Message::MembersProposed(Arc::clone(listed)), out),
        Decision::MembersAccepted { to, listed, voted } => {
            unless_me(*to, Message::MembersAgreed { listed: Arc::clone(listed), voted: *voted }, out);
        }
        Decision::MembersCommitted(listed) => everybody(Message::MembersCommitted(Arc::clone(listed)), out),
        Decision::RosterAdopted(_) => out.push(Effect::ChangeMembers(None)),
        Decision::MembersAdopted(listed) => out.push(Effect::ChangeMembers(Some(Arc::clone(listed)))),
        Decision::MembersShared { to, listed } => {
            unless_me(*to, Message::MembersCommitted(Arc::clone(listed)), out);
        }
        Decision::PreVoteAsked { number, about } => {
            everybody(Message::PreVoteAsked { nonce: process_nonce, number: *number, about: *about }, out)
        }
        // All members begin to freeze immediately. The vote requires the freeze, and any delay extends the write outage.
        Decision::CandidacyOpened { term, kind: CandidacyKind::Failover, roster_number } => everybody(
            Message::FreezeRequested { term: *term, nonce: process_nonce, roster_number: *roster_number },
            out,
        ),
        Decision::CandidacyYielded { term, to, .. } => {
            unless_me(*to, Message::CandidacyYielded { term: *term }, out)
        }
        Decision::CatchUpOrdered { term, from, until } => {
            out.push(Effect::CatchUp { term: *term, from: *from, until: *until });
        }
        Decision::ReplayOrdered { term, until } => out.push(Effect::Replay { term: *term, until: *until }),
        Decision::SalvageOrdered(order) => out.push(Effect::Salvage((**order).clone())),
        Decision::VoteRequested(ask) => everybody(Message::VoteRequested(ask.clone()), out),
        Decision::CandidacyClosed { term, nonce } => {
            everybody(Message::CandidacyEnded { term: *term, nonce: *nonce }, out);
        }
        Decision::PromotionOrdered { term } => {
            out.push(Effect::Promote { term: *term, postmaster_started: None });
        }
        Decision::PromotionOrderedOf { term, postmaster_started } => {
            let named = (!planted(Plant::PromotesWhoeverRuns)).then_some(*postmaster_started);
            out.push(Effect::Promote { term: *term, postmaster_started: named });
        }
        Decision::PrimaryAnnounced(a) => {
            out.push(Effect::WatchPrimary(*a));
            everybody(Message::PrimaryAnnounced(*a), out);
        }
        Decision::AnnouncementAdopted(a) => out.push(Effect::WatchPrimary(*a)),
        Decision::HistoryShared { to, history } => {
            for a in history {
                unless_me(*to, Message::PrimaryAnnounced(*a), out);
            }
        }
        Decision::FollowOrdered { term, primary } => {
            out.push(Effect::Follow { term: *term, primary: *primary });
        }
        // E3: its current upstream may be rebuilt with another history under the same timeline number.
        Decision::FollowRefused { term, .. } => out.push(Effect::Freeze { term: *term }),
        Decision::HeartbeatSent(h) => everybody(Message::Heartbeat(h.clone()), out),
        Decision::PreVoteAnswered { to, response } => {
            unless_me(*to, Message::PreVoteAnswered(response.clone()), out)
        }
        Decision::ResumeRepeated { to, pause } => unless_me(*to, Message::Resumed(*pause), out),
        Decision::ReadinessSent { to: None, readiness } => {
            everybody(Message::ReadinessChecked(readiness.clone()), out)
        }
        Decision::ReadinessSent { to: Some(to), readiness } => {
            unless_me(*to, Message::ReadinessChecked(readiness.clone()), out)
        }
        Decision::HistoryRequested => everybody(Message::HistoryRequested, out),
        Decision::SwitchoverRefused { why, to: Some(to) } => {
            unless_me(*to, Message::SwitchoverRefused(*why), out);
        }
        Decision::SwitchoverOrdered { switchover, drain } => {
            everybody(Message::SwitchoverBegun(*switchover), out);
            out.push(Effect::PrepareSwitchover { to: switchover.to, drain: *drain });
        }
        Decision::SwitchoverConfirmed(switchover) => {
            everybody(Message::SwitchoverBegun(*switchover), out);
            out.push(Effect::SwitchOver {
                to: switchover.to,
                until: record.boot.plus_nanos(STOP_BEGINS_WITHIN.0),
            });
        }
        Decision::SwitchoverNoticeSent { to, switchover } => {
            unless_me(*to, Message::SwitchoverBegun(*switchover), out);
        }
        Decision::SwitchoverGivenUp { term, why } => {
            everybody(Message::SwitchoverGivenUp { term: *term, why: why.clone() }, out);
        }
        Decision::RequestForwarded(request) => {
            unless_me(request.target, Message::Request(Arc::clone(request)), out);
        }
        Decision::RequestAnswered { id, origin, answer } => {
            unless_me(*origin, Message::RequestAnswered { id: *id, answer: *answer }, out);
        }
        // Only older logs contain these decisions.
        Decision::AdoptionForwarded { .. }
        | Decision::ConfirmationForwarded { .. }
        | Decision::SwitchoverForwarded { .. }
        | Decision::PauseForwarded { .. }
        | Decision::ResumeForwarded { .. }
        | Decision::RestartForwarded { .. }
        | Decision::MembersForwarded { .. }
        | Decision::RejoinForwarded { .. } => {}
        // These decisions change only the state of the roles.
        Decision::SuspicionRaised { .. }
        | Decision::VerdictChanged { .. }
        | Decision::FreezePromised { .. }
        | Decision::PauseEnded(_)
        | Decision::LeaseExpired { .. }
        | Decision::ElectionPlanned { .. }
        | Decision::ElectionAbandoned { .. }
        | Decision::CandidacyWithheld { .. }
        | Decision::LineageConfirmed(_)
        | Decision::AdoptionRefused { .. }
        | Decision::ForcedAdoptionRefused { .. }
        | Decision::OthersDeclaredGone { .. }
        | Decision::RoleFailed { .. }
        | Decision::PausePlanned(_)
        | Decision::PauseNotAgreed { .. }
        | Decision::PauseOver(_)
        | Decision::CandidacyOpened {
            kind:
                CandidacyKind::Incumbent
                | CandidacyKind::FirstAdoption
                | CandidacyKind::OperatorAdoption
                | CandidacyKind::OperatorConfirmed
                | CandidacyKind::NewHistory,
            ..
        }
        | Decision::SwitchoverNeeded { .. }
        | Decision::StopAnnounced
        | Decision::StopApproved { .. }
        | Decision::SuspensionAbandoned { .. }
        | Decision::VotersAwaited(_)
        | Decision::RestartAwaited(_)
        | Decision::SwitchoverRefused { to: None, .. } => {}
    }
}
