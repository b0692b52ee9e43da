//! The promoter's layout in a checkpoint: the state of all its machines in one flat struct, with the order and the names of layout 1.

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
use crate::layout::layout;
use crate::{BootNanos, MemberView};
use alloc::collections::BTreeMap;
use pgfo_events::prelude::*;
use pgfo_events::{Incarnation, MemberId, Roster, Term, Unelectable};
use pgfo_replay::Seq;

layout! {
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
        freezing?: bool,
        ordered_at?: Option<BootNanos>,
        unattached_since?: Option<BootNanos>,
        doubt_since?: Option<BootNanos>,
        seen_writing?: Option<Term>,
        learned_in?: Seq,
        named: bool,
        accepts_data_loss?: bool,
        accepts_loss: bool,
        accepts_unknown?: bool,
        yields?: u8,
        patience?: u8,
        waited_since?: Option<BootNanos>,
        preferred: bool,
        withheld: Option<Unelectable>,
        leaving?: bool,
        opened?: Option<Term>,
        asked_in?: Option<Term>,
        #[serde(rename = "strangers")]
        unregistered?: BTreeMap<MemberId, (Incarnation, BootNanos)>,
        asked_roster?: Option<Box<Roster>>,
        starting?: Starting,
        apart_since?: Option<BootNanos>,
        reunited_at?: Option<BootNanos>,
        automatic_rejoin?: AutomaticRejoin,
        repoint?: Repoint,
        voted_postmaster?: Option<i64>,
    }
    is Promoter = (Promoter {
        view, number, starting, automatic_rejoin, repoint,
        lease: LeaseHolder { grants, extended, repeated, guard_present },
        orders: Orders { fencing, fence_again_at, freezing, ordered_at },
        candidate: Candidate {
            phase, retry_at, opened, asked_in, asked_roster, voted_postmaster,
            tries: Tries {
                named, accepts_data_loss, accepts_loss, accepts_unknown, yields, patience, waited_since, preferred, withheld,
            },
        },
        follower: Follower { following, unattached_since, doubt_since, seen_writing, learned_in },
        registrar: Registrar { proposal, unregistered },
        departure: Departure { pausing, leaving },
        reunion: Reunion { apart_since, reunited_at },
    })
}
