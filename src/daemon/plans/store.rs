//! Reads and writes the plans on a quorum. Any two quorums share a member, so a later primary finds every change that was confirmed,
//! and no job runs twice.

use crate::calls::Calls;
use pgfo_api::call::Call;
use pgfo_api::overrides::{Inspect, Offer};
use pgfo_config::{Config, Overrides, Plans};
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_operator::members::current;
use pgfo_system::control::ControlError;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// It is cheap to clone.
#[derive(Clone)]
pub(crate) struct PlanStore {
    pub(super) calls: Calls,
    pub(super) view: watch::Receiver<MemberView>,
    pub(super) config: watch::Receiver<Config>,
    /// Keeps this daemon's changes in order.
    turn: Rc<Mutex<()>>,
}

impl PlanStore {
    pub(crate) fn new(
        calls: Calls,
        view: watch::Receiver<MemberView>,
        config: watch::Receiver<Config>,
    ) -> Self {
        Self { calls, view, config, turn: Rc::default() }
    }

    /// Applies `edit` to the newest plans, and stores the result.
    pub(super) async fn change<T>(
        &self,
        edit: impl FnOnce(&mut Plans) -> Result<T, ControlError>,
    ) -> Result<T, ControlError> {
        let _turn = self.turn.lock().await;
        let read = self.ask_all(Inspect { proposed: None }).await;
        if !self.is_quorum(read.iter().map(|(member, _)| *member)) {
            return Err(ControlError::new(
                "no-quorum",
                "too few members respond to change the planned work",
                "see `pgfo status`",
            ));
        }
        let own = self.config.borrow().overrides.plans.clone();
        let mut plans = read.iter().fold(own, |plans, (_, reply)| plans.merged(&reply.overrides.plans));
        let before = plans.clone();
        let result = edit(&mut plans)?;
        let plans = plans.merged(&Plans::default());
        if read.iter().all(|(_, reply)| reply.overrides.plans == plans) {
            return Ok(result);
        }
        self.ask_all(Offer { overrides: Overrides { plans: plans.clone(), ..Overrides::default() } }).await;
        // A member of release 0.6.0 accepts the offer, but drops the plans.
        let stored = self.ask_all(Inspect { proposed: None }).await;
        // A concurrent change of another daemon may have replaced this one.
        let own_changes = plans.changed_since(&before);
        let is_replaced = stored
            .iter()
            .any(|(_, reply)| !own_changes.changed_since(&plans.merged(&reply.overrides.plans)).is_empty());
        let holders =
            stored.iter().filter(|(_, reply)| reply.overrides.plans.merged(&plans) == reply.overrides.plans);
        if !is_replaced && self.is_quorum(holders.map(|(member, _)| *member)) {
            return Ok(result);
        }
        let remedy =
            "see `pgfo status` and `pgfo schedule`; a majority of the voters must run this release of pgfo";
        Err(ControlError::new(
            "unknown-outcome",
            "no quorum has confirmed the change, but it may still take effect",
            remedy,
        ))
    }

    fn is_quorum(&self, members: impl Iterator<Item = MemberId>) -> bool {
        let members = Vec::from_iter(members);
        self.view.borrow().is_quorum(|member| members.contains(&member))
    }

    /// Returns the replies of the reachable members. The others get the plans when they connect.
    async fn ask_all<C: Call>(&self, call: C) -> Vec<(MemberId, C::Reply)> {
        let (view, call) = (self.view.borrow().clone(), Rc::new(call));
        let ask = |member| {
            let (calls, call) = (self.calls.clone(), Rc::clone(&call));
            (member, actix::spawn(async move { calls.ask(member, &*call, CALL_TIMEOUT).await }))
        };
        let mut replies = Vec::new();
        for (member, asked) in Vec::from_iter(current(&view).filter(|member| view.reaches(*member)).map(ask))
        {
            if let Ok(Ok(reply)) = asked.await {
                replies.push((member, reply));
            }
        }
        replies
    }
}
