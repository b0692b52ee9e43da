//! Derives the forwarding decisions of core revisions 5 and 6, which had one decision for each command, so that their logs replay as
//! identical. A running member never makes these decisions, and a new command needs no entry here.

use crate::MemberView;
use alloc::sync::Arc;
use pgfo_events::{Decision, NoSwitchover, OperatorRequest, Refusal, RequestEnvelope};

/// Returns what an earlier revision decided about a request whose target is another member.
pub(super) fn decision(view: &MemberView, request: &RequestEnvelope) -> Option<Decision> {
    let target = request.target;
    let connected = view.peer(target).is_some_and(|peer| peer.connected);
    Some(match &request.command {
        OperatorRequest::Adopt { .. } | OperatorRequest::AdoptConfirmed { .. } if !connected => {
            Decision::AdoptionRefused { why: Refusal::NotRegistered }
        }
        OperatorRequest::Adopt { .. } => Decision::AdoptionForwarded { to: target },
        OperatorRequest::AdoptConfirmed { .. } => Decision::ConfirmationForwarded { to: target },
        OperatorRequest::SwitchOver { .. } if !connected => {
            Decision::SwitchoverRefused { why: NoSwitchover::NotPrimary, to: None }
        }
        OperatorRequest::SwitchOver { to, drain } => {
            Decision::SwitchoverForwarded { primary: target, term: request.term, to: *to, drain: *drain }
        }
        OperatorRequest::Restart { postmaster_started, .. } => {
            Decision::RestartForwarded { to: target, postmaster_started: *postmaster_started }
        }
        OperatorRequest::Rejoin { request, .. } => {
            Decision::RejoinForwarded { to: target, request: *request }
        }
        _ if !view.reaches(target) => return None,
        OperatorRequest::Pause(pause) => {
            Decision::PauseForwarded { primary: target, request: Arc::clone(pause), resumed: request.resumed }
        }
        OperatorRequest::Resume { confirmed: false } => {
            Decision::ResumeForwarded { primary: target, pause: request.pause? }
        }
        OperatorRequest::ChangeMembers(list) => {
            Decision::MembersForwarded { primary: target, list: Arc::clone(list) }
        }
        _ => return None,
    })
}
