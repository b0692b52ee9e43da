//! The promoter's layout in a checkpoint: the state of all its machines in one flat struct, with the order and the names of
//! layout 1. The machines may change. This layout may change only by a field that is omitted while it has its default value.

use super::Promoter;
use super::automatic_rejoin::AutomaticRejoin;
use super::candidate::{Candidate, Phase, Tries};
use super::fence::Orders;
use super::follow::{Follower, Following};
use super::lease::LeaseHolder;
use super::repoint::Repoint;
use super::reunion::Reunion;
use super::roster::{Proposal, Registrar};
use super::shutdown::{Departure, Pausing};
use super::start::Starting;
use crate::{BootNanos, MemberView};
use alloc::collections::BTreeMap;
use pgfo_events::prelude::*;
use pgfo_events::{Incarnation, MemberId, Roster, Term, Unelectable};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) struct Stored {
    #[serde(rename = "ledger")]
    view: Box<MemberView>,
    phase: Phase,
    retry_at: BootNanos,
    number: u64,
    grants: Vec<BootNanos>,
    extended: bool,
    fencing: bool,
    fence_again_at: BootNanos,
    repeated: bool,
    guard_present: bool,
    pausing: Option<Pausing>,
    proposal: Option<Proposal>,
    following: Option<Following>,
    #[serde(default, skip_serializing_if = "is_default")]
    freezing: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    ordered_at: Option<BootNanos>,
    #[serde(default, skip_serializing_if = "is_default")]
    unattached_since: Option<BootNanos>,
    #[serde(default, skip_serializing_if = "is_default")]
    doubt_since: Option<BootNanos>,
    #[serde(default, skip_serializing_if = "is_default")]
    seen_writing: Option<Term>,
    #[serde(default, skip_serializing_if = "is_default")]
    learned_in: Seq,
    named: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    accepts_data_loss: bool,
    accepts_loss: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    accepts_unknown: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    yields: u8,
    #[serde(default, skip_serializing_if = "is_default")]
    patience: u8,
    #[serde(default, skip_serializing_if = "is_default")]
    waited_since: Option<BootNanos>,
    preferred: bool,
    withheld: Option<Unelectable>,
    #[serde(default, skip_serializing_if = "is_default")]
    leaving: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    opened: Option<Term>,
    #[serde(default, skip_serializing_if = "is_default")]
    asked_in: Option<Term>,
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(rename = "strangers")]
    unregistered: BTreeMap<MemberId, (Incarnation, BootNanos)>,
    #[serde(default, skip_serializing_if = "is_default")]
    asked_roster: Option<Box<Roster>>,
    #[serde(default, skip_serializing_if = "is_default")]
    starting: Starting,
    #[serde(default, skip_serializing_if = "is_default")]
    apart_since: Option<BootNanos>,
    #[serde(default, skip_serializing_if = "is_default")]
    reunited_at: Option<BootNanos>,
    #[serde(default, skip_serializing_if = "is_default")]
    automatic_rejoin: AutomaticRejoin,
    #[serde(default, skip_serializing_if = "is_default")]
    repoint: Repoint,
    #[serde(default, skip_serializing_if = "is_default")]
    voted_postmaster: Option<i64>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl From<Promoter> for Stored {
    fn from(p: Promoter) -> Self {
        let Tries {
            named,
            accepts_data_loss,
            accepts_loss,
            accepts_unknown,
            yields,
            patience,
            waited_since,
            preferred,
            withheld,
        } = p.candidate.tries;
        Self {
            view: p.view,
            phase: p.candidate.phase,
            retry_at: p.candidate.retry_at,
            number: p.number,
            grants: p.lease.grants,
            extended: p.lease.extended,
            fencing: p.orders.fencing,
            fence_again_at: p.orders.fence_again_at,
            repeated: p.lease.repeated,
            guard_present: p.lease.guard_present,
            pausing: p.departure.pausing,
            proposal: p.registrar.proposal,
            following: p.follower.following,
            freezing: p.orders.freezing,
            ordered_at: p.orders.ordered_at,
            unattached_since: p.follower.unattached_since,
            doubt_since: p.follower.doubt_since,
            seen_writing: p.follower.seen_writing,
            learned_in: p.follower.learned_in,
            named,
            accepts_data_loss,
            accepts_loss,
            accepts_unknown,
            yields,
            patience,
            waited_since,
            preferred,
            withheld,
            leaving: p.departure.leaving,
            opened: p.candidate.opened,
            asked_in: p.candidate.asked_in,
            unregistered: p.registrar.unregistered,
            asked_roster: p.candidate.asked_roster,
            voted_postmaster: p.candidate.voted_postmaster,
            starting: p.starting,
            apart_since: p.reunion.apart_since,
            reunited_at: p.reunion.reunited_at,
            automatic_rejoin: p.automatic_rejoin,
            repoint: p.repoint,
        }
    }
}

impl From<Stored> for Promoter {
    fn from(s: Stored) -> Self {
        Self {
            view: s.view,
            number: s.number,
            lease: LeaseHolder {
                grants: s.grants,
                extended: s.extended,
                repeated: s.repeated,
                guard_present: s.guard_present,
            },
            orders: Orders {
                fencing: s.fencing,
                fence_again_at: s.fence_again_at,
                freezing: s.freezing,
                ordered_at: s.ordered_at,
            },
            candidate: Candidate {
                phase: s.phase,
                retry_at: s.retry_at,
                opened: s.opened,
                asked_in: s.asked_in,
                asked_roster: s.asked_roster,
                voted_postmaster: s.voted_postmaster,
                tries: Tries {
                    named: s.named,
                    accepts_data_loss: s.accepts_data_loss,
                    accepts_loss: s.accepts_loss,
                    accepts_unknown: s.accepts_unknown,
                    yields: s.yields,
                    patience: s.patience,
                    waited_since: s.waited_since,
                    preferred: s.preferred,
                    withheld: s.withheld,
                },
            },
            follower: Follower {
                following: s.following,
                unattached_since: s.unattached_since,
                doubt_since: s.doubt_since,
                seen_writing: s.seen_writing,
                learned_in: s.learned_in,
            },
            registrar: Registrar { proposal: s.proposal, unregistered: s.unregistered },
            departure: Departure { pausing: s.pausing, leaving: s.leaving },
            starting: s.starting,
            reunion: Reunion { apart_since: s.apart_since, reunited_at: s.reunited_at },
            automatic_rejoin: s.automatic_rejoin,
            repoint: s.repoint,
        }
    }
}
