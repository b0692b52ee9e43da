//! Making the local data whole because an operator at another member wants it. What is done to the data is for `pgfo rejoin` to
//! judge, which stops PostgreSQL first.

use super::{Promoter, decided, heard};
use crate::core::{Plant, planted};
use crate::events::{Decision, Event, Message, Observation};

impl Promoter {
    /// R1: the operator spoke of a member that was to follow the primary of his term. By now it may have won.
    pub(super) fn decide_rejoin(&self, observation: &Observation, out: &mut Vec<Event>) {
        let Some((_, Message::RejoinWished(wish))) = heard(observation) else { return };
        let follows = self.view.tenure.is_none() && wish.term == self.view.announced_term();
        if follows || planted(Plant::RejoinsWhoLeads) {
            out.push(decided(Decision::RejoinOrdered(*wish)));
        }
    }
}
