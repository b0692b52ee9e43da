//! Performs the operator's requests whose target is this member, and answers each one under its ID.

use super::{Promoter, decided};
use pgfo_events::prelude::*;
use pgfo_events::{
    Addressee, CandidacyKind, Decision, Event, OperatorRequest, Record, RequestAnswer, RequestEnvelope,
    RequestId, RequestRefusal,
};
use pgfo_replay::WallNanos;

impl Promoter {
    pub(super) fn decide_request(&self, record: &Record, out: &mut Vec<Event>) {
        let Event::Observed(observation) = &record.event else { return };
        let Some(request) = self.view.any_request_in(observation) else { return };
        if request.target != self.view.me() {
            return;
        }
        let answer = self.perform(&request, record.wall, out);
        if request.id != RequestId::NONE {
            out.push(decided(Decision::RequestAnswered { id: request.id, origin: request.origin, answer }));
        }
    }

    fn perform(&self, request: &RequestEnvelope, now: WallNanos, out: &mut Vec<Event>) -> RequestAnswer {
        if self.view.is_outdated(request) {
            return Err(RequestRefusal::Outdated);
        }
        match request.command.addressee() {
            Addressee::Primary if self.is_inactive() => return Err(RequestRefusal::NotPrimary),
            Addressee::Member(_) if self.is_inactive() => return Err(RequestRefusal::NoPostgres),
            _ => {}
        }
        match &request.command {
            OperatorRequest::Adopt { .. } => self.adopt_by_name(CandidacyKind::OperatorAdoption, out),
            OperatorRequest::AdoptConfirmed { .. } => {
                self.adopt_by_name(CandidacyKind::OperatorConfirmed, out)
            }
            OperatorRequest::AdoptWithLoss { confirmed, .. } => {
                let kind = if *confirmed {
                    CandidacyKind::OperatorConfirmed
                } else {
                    CandidacyKind::OperatorAdoption
                };
                self.adopt_by_name(kind, out)
            }
            OperatorRequest::ExcludeFromSync { member, lasts } => {
                self.exclude_from_sync(*member, *lasts, out)
            }
            OperatorRequest::SwitchOver { to, drain }
            | OperatorRequest::SwitchOverWithDifference { to, drain } => {
                self.switch_over(request, *to, *drain, out)
            }
            OperatorRequest::Pause(pause) => self.plan_pause(pause, request.resumed, now, out).map(drop),
            OperatorRequest::PauseForRestart(pause) => {
                let pause = self.plan_pause(pause, request.resumed, now, out)?;
                out.push(decided(Decision::RestartAwaited(pause)));
                Ok(())
            }
            OperatorRequest::Resume { confirmed } => match request.pause {
                Some(pause) if self.view.primary() == Some(self.view.me()) && !self.is_inactive() => {
                    self.resume_on_request(pause, now, out)
                }
                Some(_) if !confirmed => Err(RequestRefusal::NotPrimary),
                // There is no pause, or the Voter declares it over (M3).
                _ => Ok(()),
            },
            OperatorRequest::Restart { postmaster_started, .. } => self.restart(*postmaster_started, out),
            OperatorRequest::ChangeMembers(list) => self.change_members(list, out),
            OperatorRequest::Rejoin { request, .. } => self.rejoin_on_request(request, out),
            OperatorRequest::OthersAreGone { list, replace_history } => {
                self.continue_alone(list, *replace_history, false, out)
            }
            OperatorRequest::ForceWithLoss { list: Some(list), replace_history } => {
                self.continue_alone(list, *replace_history, true, out)
            }
            OperatorRequest::TakeOver(list) => self.take_over(list, out),
            OperatorRequest::ReplaceHistory => self.replace_history(false, out),
            OperatorRequest::ForceWithLoss { list: None, .. } => self.replace_history(true, out),
            // The view has folded the acknowledgement. A stop comes from a signal, has no ID, and is decided with the tenure.
            OperatorRequest::AcknowledgeLosses(_) | OperatorRequest::Stop => Ok(()),
        }
    }
}
