//! Decisions about rejoins: whether to run one that an operator requested at another member (R1), and whether an automatic one may
//! discard diverged WAL (R4).

use super::{Promoter, decided};
use crate::{Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::rejoin::RejoinRequest;
use pgfo_events::{Decision, Event, Observation, RequestAnswer, RequestRefusal};

impl Promoter {
    pub(super) fn decide_rejoin(&self, observation: &Observation, out: &mut Vec<Event>) {
        if let Observation::DivergenceMeasured { run, found, limit: Some(limit) } = observation {
            let verdict = self.view.discard_verdict(found, *limit);
            out.push(decided(Decision::DiscardJudged { run: *run, verdict }));
        }
    }

    /// R1: the operator's request was for a member that should follow the primary of the request's term. That member may have
    /// won an election since.
    pub(super) fn rejoin_on_request(&self, request: &RejoinRequest, out: &mut Vec<Event>) -> RequestAnswer {
        let follows = self.view.leadership.tenure.is_none() && request.term == self.view.announced_term();
        if !follows && !planted(Plant::RejoinsWhoLeads) {
            return Err(RequestRefusal::Outdated);
        }
        out.push(decided(Decision::RejoinOrdered(*request)));
        Ok(())
    }
}
