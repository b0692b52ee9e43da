//! Converts events to text for the operator. This is the only module that does so, which keeps the text log and `pgfo replay`
//! identical. It must never decide or change anything.

mod adoption;
mod archive;
mod decisions;
mod dedup;
mod elections;
mod hooks;
mod losses;
pub mod membership;
mod memory;
mod messages;
mod observations;
mod pause;
mod poolers;
mod quorum_commit;
mod reach;
mod rejoin;
mod requests;
mod restart;
mod salvage;
mod settings;
mod standby;
mod switchover;
mod wording;

pub use adoption::no_adoption;
pub use losses::{lost_commits, lost_transactions, protection};
pub use memory::{Folded, StoryMemory};
pub use pause::{moment, planned};
pub use quorum_commit::{sync_obstacle, sync_proof, sync_rule, sync_state};
pub use rejoin::{rejoin_plan, rejoin_progress, rejoin_step};
pub use requests::request_refusal;
pub use settings::describe_settings_changes;
pub use standby::unblocked as replay_unblocked;
pub use switchover::{no_switchover, went_on};
pub use wording::{
    ability, electable, fence_reason, grouped, identity, lineage, listed, position, refusal, service,
    unelectable,
};

use pgfo_events::{Decision, Event, Message, Observation, Record, Settings, Term, printable};
use wording::Words;

/// How important a line is to an operator who was paged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum Level {
    /// The line contains no new information, and is shown only on request.
    Debug,
    /// Normal operation.
    Info,
    /// Something is wrong, or a request was refused.
    Warning,
    /// The service is or may be interrupted, or a guarantee is at risk.
    Critical,
}

/// The description of one event, in one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub level: Level,
    /// A short, stable, lower-case name for the kind of event, such as "vote granted".
    pub subject: &'static str,
    /// One sentence that states what happened, to which member and why. It has no line breaks or control characters.
    pub text: String,
    /// True for a decision of a role, false for an observation.
    pub decision: bool,
    /// The term that the event refers to, if any.
    pub term: Option<Term>,
}

/// The description of an event, before it becomes a [`Line`].
struct Description {
    level: Level,
    subject: &'static str,
    text: String,
}

const fn description(level: Level, subject: &'static str, text: String) -> Description {
    Description { level, subject, text }
}

/// The input for describing an event: the record, the settings in force at that record, and the memory of earlier lines.
struct Scene<'a> {
    record: &'a Record,
    words: Words<'a>,
    memory: &'a StoryMemory,
}

impl Scene<'_> {
    /// This member's name.
    fn me(&self) -> &str {
        self.words.me()
    }
}

/// Describes one record. Returns `None` if the record contains no new information, unless the memory is set to keep all
/// records.
///
/// `settings` are the settings in force at the record. A process start is described with the settings that it contains.
pub fn describe_record(record: &Record, settings: &Settings, memory: &mut StoryMemory) -> Option<Line> {
    let noise = dedup::noise(record, memory);
    if let Some(noise) = noise {
        memory.count_omitted(noise);
    }
    let folded = noise.is_some();
    let line = (!folded || memory.keeps_all()).then(|| {
        let mut line = describe(record, settings, memory);
        if folded {
            line.level = Level::Debug;
        }
        line
    });
    memory.remember(record);
    line
}

/// Describes one record even if it repeats an earlier one, and does not update the memory.
pub fn describe(record: &Record, settings: &Settings, memory: &StoryMemory) -> Line {
    let settings = match &record.event {
        Event::Observed(Observation::ProcessStarted(start)) => &start.settings,
        Event::Observed(_) | Event::Decided(_) => settings,
    };
    let scene = Scene { record, words: Words::new(settings, memory.primary()), memory };
    let (decision, Description { level, subject, text }) = match &record.event {
        Event::Observed(observation) => (false, observations::describe_record(&scene, observation)),
        Event::Decided(decision) => (true, decisions::describe_record(&scene, decision)),
    };
    Line { level, subject, text: printable(text), decision, term: term_of(&record.event) }
}

/// Returns the term that an event is about.
pub fn term_of(event: &Event) -> Option<Term> {
    match event {
        Event::Observed(observation) => observed_term(observation),
        Event::Decided(decision) => decided_term(decision),
    }
}

fn observed_term(observation: &Observation) -> Option<Term> {
    match observation {
        Observation::FreezeCompleted { term, .. }
        | Observation::PromotionCompleted { term, .. }
        | Observation::FollowCompleted { term, .. }
        | Observation::AutomaticRejoinCompleted { term, .. }
        | Observation::LossCountCompleted { term, .. }
        | Observation::ReplayCompleted { term, .. }
        | Observation::SalvageReported { term, .. }
        | Observation::CatchUpCompleted { term, .. } => Some(*term),
        Observation::MessageReceived { message, .. } => heard_term(message),
        Observation::GuardReported(report) => observations::guard_term(report),
        Observation::ProcessStarted(_)
        | Observation::HeartbeatDue { .. }
        | Observation::DeadlinePassed(_)
        | Observation::ProbeCompleted { .. }
        | Observation::ReceiverEnded
        | Observation::ReceiverSeen { .. }
        | Observation::HistoryChecked(_)
        | Observation::FenceDated(_)
        | Observation::SwitchoverFailed(_)
        | Observation::SwitchoverPrepared
        | Observation::SwitchoverProgressed
        | Observation::RejoinBegun
        | Observation::StandbyConfigured(_)
        | Observation::RejoinChecked(_)
        | Observation::RepointCompleted { .. }
        | Observation::QuorumCommit(_)
        | Observation::DivergenceMeasured { .. }
        | Observation::CommitGapMeasured(_)
        | Observation::RejoinEnded(_)
        | Observation::RejoinReported(_)
        | Observation::PoolerReported(_)
        | Observation::HookCompleted(_)
        | Observation::MembersKept(_)
        | Observation::RestartNoticed(_)
        | Observation::RefusedAsDuplicate { .. }
        | Observation::ServiceSeen { .. }
        | Observation::SessionChecked(_)
        | Observation::SessionsBegan { .. }
        | Observation::PostgresIdentified { .. }
        | Observation::PostmasterUnit { .. }
        | Observation::PostgresLeft { .. }
        | Observation::WalEndRead { .. }
        | Observation::StartCompleted { .. }
        | Observation::PostmasterSeen { .. }
        | Observation::PostmasterGone { .. }
        | Observation::PeerCapabilities { .. }
        | Observation::PeerConnected { .. }
        | Observation::PeerDisconnected { .. }
        | Observation::FenceCompleted(_)
        | Observation::OperatorRequested(_)
        | Observation::RequestSubmitted { .. }
        | Observation::RequestSubmittedInTerm { .. }
        | Observation::LogStalled { .. }
        | Observation::LogRecovered
        | Observation::UpstreamRecorded { .. }
        | Observation::ReachChecked(_)
        | Observation::ArchiveHandled(_)
        | Observation::SlotsCompared { .. }
        | Observation::DataCompared { .. }
        | Observation::ReplayUnblocked { .. }
        | Observation::StorageChecked { .. }
        | Observation::ShutdownChecked { .. }
        | Observation::ReadinessChecked(_)
        | Observation::SettingsChanged { .. } => None,
    }
}

fn heard_term(message: &Message) -> Option<Term> {
    match message {
        Message::Heartbeat(h) => h.announced.map(|a| a.term),
        Message::LeaseRequested(ask)
        | Message::RenewalRequested(ask)
        | Message::LeaseGranted(ask)
        | Message::VoteGranted(ask) => Some(ask.term),
        Message::LeaseRefused(ask, _) | Message::VoteRefused(ask, _) => Some(ask.term),
        Message::LeaseReleased { term, .. }
        | Message::ConfirmedDown { term, .. }
        | Message::FreezeRequested { term, .. }
        | Message::FreezeReported { term, .. }
        | Message::FreezeRefused { term, .. }
        | Message::CandidacyYielded { term }
        | Message::SwitchoverGivenUp { term, .. }
        | Message::CandidacyEnded { term, .. } => Some(*term),
        Message::SwitchoverBegun(switchover) => Some(switchover.term),
        Message::PreVoteAsked { about, .. } => Some(*about),
        Message::PreVoteAnswered(response) => Some(response.about),
        Message::VoteRequested(ask) => Some(ask.ask.term),
        Message::PrimaryAnnounced(winner) => Some(winner.term),
        Message::PauseRequested(pause)
        | Message::PauseAgreed(pause)
        | Message::Resumed(pause)
        | Message::PauseDeclaredOver(pause)
        | Message::ResumeRequestRelayed(pause) => Some(pause.term),
        Message::RosterCommitted(_)
        | Message::RosterProposed(_)
        | Message::RosterAccepted { .. }
        | Message::RosterAgreed { .. }
        | Message::RosterNumberTaken(_)
        | Message::QuorumCommit(_)
        | Message::MembersRequestRelayed(_)
        | Message::MembersProposed(_)
        | Message::MembersAgreed { .. }
        | Message::MembersCommitted(_)
        | Message::AdoptionRequested
        | Message::AdoptionConfirmed
        | Message::HistoryRequested
        | Message::SwitchoverRequested { .. }
        | Message::SwitchoverRefused(_)
        | Message::PauseRequestRelayed { .. }
        | Message::RestartRequestRelayed { .. }
        | Message::RestartNotice(_)
        | Message::RejoinRequestRelayed(_)
        | Message::Request(_)
        | Message::RequestAnswered { .. }
        | Message::Losses(_)
        | Message::RejoinReported(_)
        | Message::ReadinessChecked(_) => None,
        Message::PausePlanned(planned) => Some(planned.pause.term),
    }
}

fn decided_term(decision: &Decision) -> Option<Term> {
    match decision {
        Decision::SalvageOrdered(order) => Some(order.term),
        Decision::SuspicionRaised { term, .. }
        | Decision::VerdictChanged { term, .. }
        | Decision::DownConfirmed { term, .. }
        | Decision::FreezePromised { term, .. }
        | Decision::FreezeReported { term, .. }
        | Decision::FreezeRefused { term, .. }
        | Decision::LeaseExtended { term, .. }
        | Decision::LeaseExpired { term, .. }
        | Decision::SuspensionKept { term, .. }
        | Decision::ResumptionOrdered { term, .. }
        | Decision::SuspensionAbandoned { term, .. }
        | Decision::LeaseReleased { term, .. }
        | Decision::CandidacyOpened { term, .. }
        | Decision::CandidacyYielded { term, .. }
        | Decision::CandidacyClosed { term, .. }
        | Decision::CatchUpOrdered { term, .. }
        | Decision::ReplayOrdered { term, .. }
        | Decision::ElectionWon { term, .. }
        | Decision::PromotionOrdered { term }
        | Decision::PromotionOrderedOf { term, .. }
        | Decision::FollowOrdered { term, .. }
        | Decision::AutomaticRejoinOrdered { term, .. }
        | Decision::LossCountOrdered { term }
        | Decision::RepointOrdered { term, .. }
        | Decision::SwitchoverGivenUp { term, .. }
        | Decision::FollowRefused { term, .. } => Some(*term),
        Decision::SwitchoverOrdered { switchover, .. }
        | Decision::SwitchoverNoticeSent { switchover, .. }
        | Decision::SwitchoverConfirmed(switchover) => Some(switchover.term),
        Decision::FenceOrdered { term, .. } => (term.0 > 0).then_some(*term),
        Decision::ElectionAbandoned { term, .. } => *term,
        Decision::LeaseGranted { ask, .. }
        | Decision::LeaseRequested(ask)
        | Decision::RenewalRequested(ask) => Some(ask.term),
        Decision::LeaseRefused { ask, .. }
        | Decision::VoteGranted { ask, .. }
        | Decision::VoteRefused { ask, .. } => Some(ask.term),
        Decision::VoteRequested(ask) => Some(ask.ask.term),
        Decision::PauseAgreed(pause)
        | Decision::PauseEnded(pause)
        | Decision::PauseRequested(pause)
        | Decision::ResumeRepeated { pause, .. }
        | Decision::PauseBegun(pause)
        | Decision::StandDownRepeated(pause)
        | Decision::PauseNotAgreed { pause, .. }
        | Decision::PauseOver(pause)
        | Decision::PauseDeclaredOver(pause)
        | Decision::PauseConfirmed { pause, .. } => Some(pause.term),
        Decision::PausePlanned(planned) | Decision::PauseNoticeSent { planned, .. } => {
            Some(planned.pause.term)
        }
        Decision::PreVoteAsked { about, .. } => Some(*about),
        Decision::PreVoteAnswered { response, .. } => Some(response.about),
        Decision::PrimaryAnnounced(winner) | Decision::AnnouncementAdopted(winner) => Some(winner.term),
        Decision::LineageConfirmed(lineage) => Some(lineage.opened),
        Decision::HeartbeatSent(heartbeat) => heartbeat.announced.map(|a| a.term),
        Decision::MassageOrdered { .. }
        | Decision::SwitchoverForwarded { .. }
        | Decision::PauseForwarded { .. }
        | Decision::ResumeForwarded { .. }
        | Decision::RestartForwarded { .. }
        | Decision::RestartOrdered { .. }
        | Decision::AutomaticRestartOrdered { .. }
        | Decision::RestartNoticeSent(_)
        | Decision::RejoinForwarded { .. }
        | Decision::RequestForwarded(_)
        | Decision::RequestAnswered { .. }
        | Decision::RejoinOrdered(_)
        | Decision::RejoinCheckOrdered
        | Decision::DiscardJudged { .. }
        | Decision::LossesShared { .. }
        | Decision::RejoinReportSent(_)
        | Decision::SwitchoverRefused { .. }
        | Decision::StartOrdered { .. }
        | Decision::RosterAccepted { .. }
        | Decision::RosterAdopted(_)
        | Decision::RollbackDetected { .. }
        | Decision::StopAllowed
        | Decision::StopRefused { .. }
        | Decision::RosterProposed(_)
        | Decision::RosterCommitted(_)
        | Decision::ElectionPlanned { .. }
        | Decision::CandidacyWithheld { .. }
        | Decision::AdoptionForwarded { .. }
        | Decision::ConfirmationForwarded { .. }
        | Decision::OthersDeclaredGone { .. }
        | Decision::ForcedAdoptionRefused { .. }
        | Decision::HistoryRequested
        | Decision::ReadinessSent { .. }
        | Decision::SwitchoverNeeded { .. }
        | Decision::StopAnnounced
        | Decision::StopApproved { .. }
        | Decision::VotersAwaited(_)
        | Decision::RestartAwaited(_)
        | Decision::RosterShared { .. }
        | Decision::RosterNumberTaken { .. }
        | Decision::QuorumCommit(_)
        | Decision::MembersForwarded { .. }
        | Decision::MembersProposed(_)
        | Decision::MembersAccepted { .. }
        | Decision::MembersCommitted(_)
        | Decision::MembersAdopted(_)
        | Decision::MembersShared { .. }
        | Decision::HistoryShared { .. }
        | Decision::AdoptionRefused { .. }
        | Decision::RoleFailed { .. } => None,
    }
}
