//! Presents an operator's request to the roles in one form, whether it was submitted here, was forwarded, or came from a member
//! of an earlier release.

use super::MemberView;
use crate::{Change, Plant, planted};
use pgfo_events::{
    Addressee, MemberId, Message, Observation, OperatorRequest, RequestEnvelope, RequestId, Term,
};

impl MemberView {
    /// Returns the request that an observation contains, unless it is outdated.
    pub(crate) fn request_in(&self, observation: &Observation) -> Option<RequestEnvelope> {
        self.any_request_in(observation).filter(|request| !self.is_outdated(request))
    }

    /// O6: returns whether a request waives a safety rule for a primary that has been replaced since.
    pub(crate) fn is_outdated(&self, request: &RequestEnvelope) -> bool {
        let waives_rule = matches!(
            request.command,
            OperatorRequest::AdoptConfirmed { .. }
                | OperatorRequest::AdoptWithLoss { .. }
                | OperatorRequest::Resume { confirmed: true }
                | OperatorRequest::OthersAreGone { .. }
                | OperatorRequest::ReplaceHistory
                | OperatorRequest::ForceWithLoss { .. }
        );
        waives_rule && self.rival_since(request.term, request.target).is_some()
    }

    /// O6: returns whether a candidate has missed the newest primary, so that the operator's confirmation refers to an earlier one.
    pub(crate) fn has_missed_primary(&self, candidate: MemberId) -> bool {
        let heartbeat = self.peer(candidate).and_then(|peer| peer.heartbeat.as_deref());
        let known = heartbeat.and_then(|heartbeat| heartbeat.announced).map(|winner| winner.term);
        candidate != self.me() && self.rival_since(known.unwrap_or_default(), candidate).is_some()
    }

    /// O6: returns the newest primary, if it was elected after `term` and is not the member that the operator has `named`.
    pub fn rival_since(&self, term: Term, named: MemberId) -> Option<MemberId> {
        if planted(Plant::ConfirmationOutlastsTerm) {
            return None;
        }
        let is_later = term < self.announced_term() && self.applies(Change::ConfirmationEndsWithTerm);
        self.primary().filter(|primary| is_later && *primary != named)
    }

    /// Returns the request that an observation contains. A request from another member always has this member as its target.
    pub(crate) fn any_request_in(&self, observation: &Observation) -> Option<RequestEnvelope> {
        let local = |id, command: &OperatorRequest| {
            Some(self.envelope(id, self.me(), self.target_of(command), command.clone()))
        };
        match observation {
            Observation::RequestSubmitted { id, command } => local(*id, command),
            Observation::RequestSubmittedInTerm { id, command, term } => {
                local(*id, command).map(|request| RequestEnvelope { term: *term, ..request })
            }
            Observation::OperatorRequested(command) => local(RequestId::NONE, command),
            Observation::MessageReceived { from, message: Message::Request(request), .. } => {
                self.request_from(*from, request)
            }
            _ => None,
        }
    }

    /// Returns the member that is to perform a command that is submitted here. If no primary is known, this member is the
    /// target, and refuses.
    fn target_of(&self, command: &OperatorRequest) -> MemberId {
        match command.addressee() {
            Addressee::Local => self.me(),
            Addressee::Primary => self.primary().unwrap_or(self.me()),
            Addressee::Member(member) => member,
        }
    }

    fn request_from(&self, origin: MemberId, request: &RequestEnvelope) -> Option<RequestEnvelope> {
        let may_come = [Addressee::Primary, Addressee::Member(self.me())];
        let is_for_me = request.target == self.me() && may_come.contains(&request.command.addressee());
        (is_for_me && request.origin == origin).then(|| request.clone())
    }

    fn envelope(
        &self,
        id: RequestId,
        origin: MemberId,
        target: MemberId,
        command: OperatorRequest,
    ) -> RequestEnvelope {
        let (term, pause, resumed) = (self.announced_term(), self.pause_known(), self.pauses.resumed);
        RequestEnvelope { id, origin, target, term, pause, resumed, command }
    }
}
