//! G6: a primary that clients cannot reach switches over to a standby that they can reach, but not for a short flap, and not to a
//! standby that they cannot reach either.
//!
//! The invariant is checked only in scenarios without other kinds of faults, because those can delay a report or prevent a switchover.

use super::{Fact, Fault, Hearing, Invariant, World};
use crate::healing::may_be_promoted;
use crate::node::Node;
use crate::time::SimNanos;
use pgfo_core::Nanos;
use pgfo_events::{Decision, MemberId};

/// An interface that is down for less time than this has only flapped.
const FLAP_MAX: Nanos = Nanos::from_millis(4_500);
/// The time allowed in addition to the lease. It covers three attempts that fail.
const SLACK: Nanos = Nanos::from_millis(90_000);
/// The primary learns of a standby's interface within this time.
const REPORT_MAX: Nanos = Nanos::from_millis(1_000);

pub(super) fn invariant() -> Invariant {
    let mut applies = None;
    // Since when clients could not reach the primary although a standby could take over.
    let mut stranded: Option<SimNanos> = None;
    let says = "a primary that clients cannot reach for more than a moment switches over, and only to a standby that they can reach";
    // Every primary requests a renewal with each heartbeat.
    Invariant::new("G6", &[Hearing::Renewal, Hearing::Rest], says, move |world, fact| {
        let is_of_link = |fault: &Fault| matches!(fault, Fault::ClientLinkDown { .. });
        let is_only_kind = || world.scenario.faults.iter().all(|timed| is_of_link(&timed.fault));
        if !*applies.get_or_insert_with(|| world.has_virtual_address() && is_only_kind()) {
            return Ok(());
        }
        if let Fact::Decided { member, decision: Decision::SwitchoverOrdered { switchover, .. } } = fact {
            return check_order(world, *member, switchover.to);
        }
        let now = world.now();
        let primary = world.writers().into_iter().find(|id| is_stranded(world, *id));
        stranded = primary.map(|_| stranded.unwrap_or(now));
        match primary.zip(stranded) {
            Some((id, since)) if now.since(since).0 > world.node(id).settings.lease_duration.0 + SLACK.0 => {
                Err(format!("m{} is still the primary, although clients could only reach a standby", id.0))
            }
            _ => Ok(()),
        }
    })
}

fn check_order(world: &World, primary: MemberId, to: MemberId) -> Result<(), String> {
    if world.client_link_down_for(primary).is_some_and(|lasted| lasted < FLAP_MAX) {
        return Err(format!("m{} switches over, although its interface has only just gone down", primary.0));
    }
    if world.client_link_down_for(to).is_some_and(|lasted| lasted > REPORT_MAX) {
        return Err(format!("m{} switches over to m{}, which clients cannot reach", primary.0, to.0));
    }
    Ok(())
}

fn is_stranded(world: &World, primary: MemberId) -> bool {
    let can_take_over = |node: &Node| {
        world.client_link_down_for(node.id).is_none()
            && may_be_promoted(node)
            && node.postgres.as_ref().is_some_and(|postgres| postgres.receiver.is_some())
    };
    world.client_link_down_for(primary).is_some()
        && world.node(primary).settings.automatic
        && world.nodes.iter().any(can_take_over)
}
