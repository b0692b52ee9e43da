//! Describes how an operator's request is forwarded and answered.

use super::adoption::no_adoption;
use super::switchover::no_switchover;
use super::wording::refusal;
use super::{Description, Level, Scene, description, membership, pause, quorum_commit, rejoin, switchover};
use pgfo_events::{
    MemberId, OperatorRequest, RequestAnswer, RequestEnvelope, RequestId, RequestRefusal, Settings,
};

/// Returns why the member `by` refused a request.
pub fn request_refusal(settings: &Settings, by: MemberId, why: &RequestRefusal) -> String {
    let name = settings.name(by);
    match why {
        RequestRefusal::Unreachable { member } => {
            format!("the daemon of {} is unreachable", settings.name(*member))
        }
        RequestRefusal::NotPrimary => format!("{name} cannot act as the primary"),
        RequestRefusal::NoPostgres => format!("{name} is a witness or was removed, and has no PostgreSQL"),
        RequestRefusal::Outdated => format!("the state of {name} has changed since the request was made"),
        RequestRefusal::Busy => format!("another operation is in progress on {name}"),
        RequestRefusal::PostgresDown => format!("PostgreSQL on {name} is not running"),
        RequestRefusal::NotPaused => format!("{name} accepts writes, and the cluster is not paused"),
        RequestRefusal::InvalidMembers => {
            "the member list would renumber a member, have no voter, or remove the primary".to_owned()
        }
        RequestRefusal::TooFewVoters => format!("{name} reaches too few of the members that would vote"),
        RequestRefusal::DataChanged => format!("the data of {name} was replaced during the pause"),
        RequestRefusal::NeededForCommits { member } => {
            format!(
                "commits would wait without {}, because replication.policy is strict",
                settings.name(*member)
            )
        }
        RequestRefusal::Switchover(why) => no_switchover(settings, why),
        RequestRefusal::Adoption(why) => refusal(settings, by, why),
        RequestRefusal::ForcedAdoption(why) => no_adoption(settings, *why),
    }
}

pub(super) fn forwarded(scene: &Scene<'_>, request: &RequestEnvelope) -> Description {
    let (me, target) = (scene.me(), scene.words.name(request.target));
    description(
        Level::Info,
        "request forwarded",
        format!("{me} forwards request {} to {target}", request.id.0),
    )
}

pub(super) fn received(scene: &Scene<'_>, from: MemberId, request: &RequestEnvelope) -> Description {
    let (me, peer) = (scene.me(), scene.words.name(from));
    let asks = |subject, what: String| {
        description(Level::Info, subject, format!("{peer} forwarded the operator's request to {what}"))
    };
    let asked = match &request.command {
        OperatorRequest::Adopt { .. } => asks("adoption heard", format!("make {me} the primary")),
        OperatorRequest::AdoptConfirmed { .. } => asks(
            "adoption heard",
            format!(
                "make {me} the primary, with the confirmation that no process of the former primary is left"
            ),
        ),
        OperatorRequest::AdoptWithLoss { member, .. } => quorum_commit::adoption_with_loss(scene, *member),
        OperatorRequest::ExcludeFromSync { member, lasts } => {
            quorum_commit::exclusion(scene, "the operator", *member, *lasts)
        }
        OperatorRequest::SwitchOver { to, .. } => switchover::asked(scene, *to, Some(from)),
        OperatorRequest::SwitchOverWithDifference { to, .. } => {
            switchover::asked_with_difference(scene, *to, Some(from))
        }
        OperatorRequest::Pause(request) | OperatorRequest::PauseForRestart(request) => {
            pause::describe_request(scene, request, Some(from))
        }
        OperatorRequest::Resume { confirmed } => pause::resumed(scene, *confirmed, Some(from)),
        OperatorRequest::Restart { .. } => asks("restart requested", format!("restart PostgreSQL on {me}")),
        OperatorRequest::ChangeMembers(list) => membership::describe_request(scene, list, Some(from)),
        OperatorRequest::Rejoin { request, .. } => rejoin::describe_request(scene, peer, request),
        OperatorRequest::Stop
        | OperatorRequest::AcknowledgeLosses(_)
        | OperatorRequest::OthersAreGone { .. }
        | OperatorRequest::TakeOver(_)
        | OperatorRequest::ForceWithLoss { .. }
        | OperatorRequest::ReplaceHistory => description(
            Level::Warning,
            "request ignored",
            format!("{peer} forwarded a command that {me} accepts only from its own operator"),
        ),
    };
    Description { text: format!("{} (request {})", asked.text, request.id.0), ..asked }
}

pub(super) fn answered(
    scene: &Scene<'_>,
    by: MemberId,
    id: RequestId,
    answer: &RequestAnswer,
) -> Description {
    let (name, id) = (scene.words.name(by), id.0);
    match answer {
        Ok(()) => description(Level::Debug, "request accepted", format!("{name} accepted request {id}")),
        Err(why) => {
            let why = request_refusal(scene.words.settings, by, why);
            // The origin repeats some requests while the target is still busy with the first one.
            description(Level::Info, "request refused", format!("{name} refused request {id}: {why}"))
        }
    }
}
