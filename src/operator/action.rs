//! The commands that the status can advise, and their command lines.

use alloc::vec;
use pgfo_events::prelude::*;
use pgfo_events::{MemberId, Settings};

/// A command of the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Adopt(Adoption),
    Resume {
        is_primary_gone: bool,
    },
    Rejoin {
        member: MemberId,
        rebuild: bool,
    },
    /// G1: switches over to this member, or else to the best one.
    SwitchOver(Option<MemberId>),
    /// M9: removes a member from the cluster.
    Remove(MemberId),
    /// O4: makes these locations active without a quorum.
    TakeOver(Vec<String>),
    /// O5: gives up the takeover by these locations.
    Abandon(Vec<String>),
    /// O5: discards the commits that only this passive location has.
    RejoinLocation(String),
}

/// The arguments of `pgfo adopt`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each field is an option of the command")]
pub struct Adoption {
    pub member: MemberId,
    /// M3: no process of the paused primary remains.
    pub is_primary_gone: bool,
    /// O1: the other members are lost permanently.
    pub are_others_gone: bool,
    /// O2: the member's data becomes the cluster's data.
    pub replaces_history: bool,
    /// Q3: the member may lack acknowledged commits.
    pub accepts_data_loss: bool,
    /// G8: a comparison may have found a difference in the member's data.
    pub accepts_difference: bool,
}

impl Adoption {
    /// Returns the adoption without any option.
    pub const fn of(member: MemberId) -> Self {
        Self {
            member,
            is_primary_gone: false,
            are_others_gone: false,
            replaces_history: false,
            accepts_data_loss: false,
            accepts_difference: false,
        }
    }

    /// Returns whether the adoption overrides the members (O1, O2).
    pub const fn is_forced(&self) -> bool {
        self.are_others_gone || self.replaces_history
    }
}

impl Action {
    /// Returns the arguments of `pgfo`.
    pub fn arguments(&self, settings: &Settings) -> Vec<String> {
        let name = |member: &MemberId| settings.name(*member).to_owned();
        let (command, subject, options): (&[&str], _, _) = match self {
            Self::Adopt(adoption) => {
                let options = vec![
                    ("--others-are-gone", adoption.are_others_gone),
                    ("--replace-history", adoption.replaces_history),
                    ("--paused-primary-is-gone", adoption.is_primary_gone),
                    ("--accept-data-loss", adoption.accepts_data_loss),
                    ("--accept-data-difference", adoption.accepts_difference),
                ];
                (&["adopt"], Some(name(&adoption.member)), options)
            }
            Self::Resume { is_primary_gone } => {
                (&["resume"], None, vec![("--paused-primary-is-gone", *is_primary_gone)])
            }
            Self::Rejoin { member, rebuild } => {
                (&["rejoin"], Some(name(member)), vec![("--rebuild", *rebuild)])
            }
            Self::SwitchOver(None) => (&["switchover"], None, Vec::new()),
            Self::SwitchOver(Some(member)) => (&["switchover", "--to"], Some(name(member)), Vec::new()),
            Self::Remove(member) => (&["member", "remove"], Some(name(member)), Vec::new()),
            Self::TakeOver(locations) => (&["location", "takeover"], Some(locations.join(",")), Vec::new()),
            Self::Abandon(locations) => (&["location", "abandon"], Some(locations.join(",")), Vec::new()),
            Self::RejoinLocation(location) => (&["location", "rejoin"], Some(location.clone()), Vec::new()),
        };
        let options = options.into_iter().filter(|(_, is_set)| *is_set).map(|(option, _)| option.to_owned());
        command.iter().map(|word| (*word).to_owned()).chain(subject).chain(options).collect()
    }
}
