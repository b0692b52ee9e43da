//! Logs each command that another member forwards, and drops those that an operator on a witness may not give (K5).

use pgfo_core::MemberView;
use pgfo_events::{MemberId, MemberList, Message, OperatorRequest};
use slog::{Logger, info, warn};

/// Returns whether a list differs from the one in force only by giving `witness` its vote. That is the last step of `pgfo join`.
fn gives_only_own_vote(view: &MemberView, witness: MemberId, list: &MemberList) -> bool {
    let Some(mut expected) = view.membership.listed.as_ref().map(|listed| listed.list.clone()) else {
        return false;
    };
    expected.members.get_mut(usize::from(witness.0)).into_iter().for_each(|own| own.votes = !own.removed);
    (&expected.members, expected.origin, &expected.first) == (&list.members, list.origin, &list.first)
}

/// Returns whether an operator on `witness` may give a command. The others change the members, or discard data.
pub fn is_allowed_on_witness(view: &MemberView, witness: MemberId, command: &OperatorRequest) -> bool {
    match command {
        OperatorRequest::Rejoin { request, .. } => request.dry_run,
        OperatorRequest::ChangeMembers(list) => gives_only_own_vote(view, witness, list),
        OperatorRequest::AdoptWithLoss { .. }
        | OperatorRequest::SwitchOverWithDifference { .. }
        | OperatorRequest::OthersAreGone { .. }
        | OperatorRequest::TakeOver(_)
        | OperatorRequest::ReplaceHistory
        | OperatorRequest::ForceWithLoss { .. } => false,
        OperatorRequest::Adopt { .. }
        | OperatorRequest::AdoptConfirmed { .. }
        | OperatorRequest::Stop
        | OperatorRequest::SwitchOver { .. }
        | OperatorRequest::Pause(_)
        | OperatorRequest::PauseForRestart(_)
        | OperatorRequest::Resume { .. }
        | OperatorRequest::Restart { .. }
        | OperatorRequest::AcknowledgeLosses(_)
        | OperatorRequest::ExcludeFromSync { .. } => true,
    }
}

/// Returns the command that a message carries, and whether a witness may give it.
fn order_in(view: &MemberView, from: MemberId, message: &Message) -> Option<(&'static str, bool)> {
    Some(match message {
        Message::Request(envelope) => {
            let name = match envelope.command {
                OperatorRequest::SwitchOver { .. } | OperatorRequest::SwitchOverWithDifference { .. } => {
                    "switchover"
                }
                OperatorRequest::Pause(_) | OperatorRequest::PauseForRestart(_) => "pause",
                OperatorRequest::Resume { .. } => "resume",
                OperatorRequest::Restart { .. } => "restart",
                OperatorRequest::ChangeMembers(_) => "change-members",
                OperatorRequest::Rejoin { .. } => "rejoin",
                OperatorRequest::ExcludeFromSync { .. } => "exclude-from-quorum-commit",
                OperatorRequest::AcknowledgeLosses(_) => "acknowledge",
                OperatorRequest::Stop => "stop",
                _ => "adopt",
            };
            (name, is_allowed_on_witness(view, from, &envelope.command))
        }
        Message::PauseDeclaredOver(_) => ("resume", true),
        _ => return None,
    })
}

/// Returns whether a message carries an operator's command, or a part of one.
pub(crate) fn is_order(view: &MemberView, from: MemberId, message: &Message) -> bool {
    order_in(view, from, message).is_some()
        || matches!(message, Message::RestartNotice(_) | Message::Losses(_))
}

/// Returns whether the roles may see a message.
pub(crate) fn admits(view: &MemberView, from: MemberId, message: &Message, logger: &Logger) -> bool {
    let Some((request, is_open)) = order_in(view, from, message) else { return true };
    let (caller, is_admitted) = (view.settings.name(from), is_open || !view.settings.is_witness(from));
    if is_admitted {
        info!(logger, "a member asks for a change"; "request" => request, "caller" => caller);
    } else {
        warn!(logger, "refused the request of a witness"; "request" => request, "caller" => caller);
    }
    is_admitted
}
