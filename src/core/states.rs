//! The state of every role of a member, plus the view, as one value. A checkpoint stores this value. It folds records and never
//! decides.

use crate::{EscalationTracker, MemberView, Promoter, Role, Voter, Witness};
use pgfo_events::prelude::*;
use pgfo_events::{Actor, Event, Observation, ProcessStart, Record, Settings};
use pgfo_replay::{Ensemble, Seat, fold_batch};
use serde::{Deserialize, Serialize};

/// Every role of a member, folded from its log up to the end of some batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct States {
    pub escalation_tracker: EscalationTracker,
    pub voter: Voter,
    pub promoter: Promoter,
    pub witness: Witness,
    /// The sequencer's view. It includes every record, because the sequencer fails on none.
    #[serde(rename = "ledger")]
    pub view: MemberView,
    /// The last process start, with the settings currently in force, or `None` if no start was recorded.
    pub start: Option<Box<ProcessStart>>,
    /// Whether records were folded without the rules of their revision. The daemon may then have had another state, so an audit
    /// cannot conclude from this one that a decision was wrong.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_inherited: bool,
}

impl States {
    /// Creates the state of a member with an empty log.
    pub fn new(settings: &Settings) -> Self {
        Self {
            escalation_tracker: EscalationTracker::new(settings.clone()),
            voter: Voter::new(settings.clone()),
            promoter: Promoter::new(settings.clone()),
            witness: Witness::new(settings.clone()),
            view: MemberView::new(settings.clone()),
            start: None,
            is_inherited: false,
        }
    }

    /// Folds one whole batch: an observation and all decisions on it. A role skips an observation on which the log says it
    /// failed, as it did when it was rebuilt.
    pub fn fold(&mut self, batch: &[Record]) {
        fold_batch(&mut self.escalation_tracker, Actor::EscalationTracker.number(), batch, &[]);
        fold_batch(&mut self.voter, Actor::Voter.number(), batch, &[]);
        fold_batch(&mut self.promoter, Actor::Promoter.number(), batch, &[]);
        fold_batch(&mut self.witness, Actor::Witness.number(), batch, &[]);
        for record in batch {
            self.view.evolve(record);
            self.is_inherited |= !self.view.revision.has_rules();
            match &record.event {
                Event::Observed(Observation::ProcessStarted(start)) => self.start = Some(start.clone()),
                Event::Observed(Observation::SettingsChanged { settings, configuration_digest }) => {
                    if let Some(start) = &mut self.start {
                        start.settings = (**settings).clone();
                        start.configuration_digest.clone_from(configuration_digest);
                    }
                }
                Event::Observed(_) | Event::Decided(_) => {}
            }
        }
    }

    /// Returns one role, or `None` if the actor is not a role.
    pub fn role(&self, actor: Actor) -> Option<Box<Role>> {
        let seat = Actor::ROLES.iter().position(|role| *role == actor)?;
        self.machines().into_iter().nth(seat)
    }

    /// Returns all roles, in the order of delivery.
    pub fn roles(&self) -> Ensemble<Role> {
        let seats = Actor::ROLES.into_iter().zip(self.machines());
        Ensemble::new(seats.map(|(actor, machine)| Seat { actor: actor.number(), machine }).collect())
    }

    /// In the order of [`Actor::ROLES`].
    fn machines(&self) -> [Box<Role>; 4] {
        [
            Box::new(self.escalation_tracker.clone()),
            Box::new(self.voter.clone()),
            Box::new(self.promoter.clone()),
            Box::new(self.witness.clone()),
        ]
    }
}
