//! G1: finds the standbys to which the primary may switch over. The daemon checks their hosts and their PostgreSQL afterwards.

use crate::members::obstacle;
use crate::{Facts, Purpose, Refusal, successors};
use pgfo_core::MemberView;
use pgfo_core::instances::is_primary;
use pgfo_events::prelude::*;
use pgfo_events::{MemberId, NoSwitchover, Unelectable};

/// The members that can take over from the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidates {
    /// The member that the core would choose.
    pub preferred: MemberId,
    /// The named member, or else those that may take over without being named.
    pub members: Vec<MemberId>,
}

impl Candidates {
    pub fn of(view: &MemberView, named: Option<MemberId>) -> Result<Self, NoSwitchover> {
        let preferred = view.successor_for(named)?;
        let is_automatic = |member: &MemberId| {
            view.successor_for(Some(*member)).is_ok()
                && obstacle(view, *member) != Some(Unelectable::Manual)
                && view.merit(*member).preference.priority > 0
                && !view.is_passive(*member)
        };
        let members = match named {
            Some(member) => [member].into(),
            None => view.settings.ids().filter(is_automatic).collect(),
        };
        Ok(Self { preferred, members })
    }

    /// Returns the members, the best one first.
    pub fn ranked(&self, view: &MemberView, facts: &Facts) -> Vec<MemberId> {
        successors(view, facts, Purpose::Switchover, self.members.iter().copied())
    }
}

/// Returns the primary that is to switch over.
pub fn primary_to_switch(view: &MemberView) -> Result<MemberId, Refusal> {
    view.primary().filter(|primary| is_primary(view, *primary)).ok_or(Refusal::NoPrimaryToSwitch)
}

/// Returns the best successor. G8: its data must not differ.
pub(crate) fn successor(
    view: &MemberView,
    facts: &Facts,
    named: Option<MemberId>,
) -> Result<MemberId, Refusal> {
    primary_to_switch(view)?;
    let candidates = Candidates::of(view, named).map_err(Refusal::NoSwitchover)?;
    let member = candidates.ranked(view, facts).first().copied().unwrap_or(candidates.preferred);
    if view.data_differs(member) {
        return Err(Refusal::NoSwitchover(NoSwitchover::DataDiffers { member }));
    }
    Ok(member)
}
