//! Decides whether a process that connects under a member's name is that member (I5).
//!
//! A clone of a host has the member's certificate and event log. A clone of its memory also has the boot ID and the process nonce.
//! Only the network tells them apart, so the member is the process that answers at the member's address.
//! This file does no I/O; the simulator uses it, too.

use core::net::IpAddr;
use pgfo_events::BootId;
use pgfo_events::planted::{Plant, planted};
use serde::{Deserialize, Serialize};

/// A random number drawn when a process starts. It distinguishes two runs of the same member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProcessNonce(pub u64);

/// A process that has connected and claims to be a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    pub process: ProcessNonce,
    pub boot: BootId,
    /// The address that its connection comes from.
    pub source: IpAddr,
}

/// Where a member was last seen. This survives a restart of the daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub process: ProcessNonce,
    pub boot: BootId,
    /// The IP address at which it last answered; `None` if it has never answered at its configured address.
    pub reached: Option<IpAddr>,
    /// The IP address that its last connection came from. It differs from `reached` behind NAT.
    pub source: Option<IpAddr>,
}

/// What the link knows about the member whose name is claimed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Known {
    pub origin: Option<Origin>,
    /// The process that is connected, in either direction.
    pub connected: Option<ProcessNonce>,
    /// The source of the open connection that this process made.
    pub accepted_from: Option<IpAddr>,
}

/// The result of connecting to the member's configured address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtAddress {
    /// This process answered under the member's name.
    Process(ProcessNonce),
    /// The connection was accepted, but no hello arrived. A suspended daemon behaves like this.
    Silent,
    /// The host is up, but the member does not listen there.
    Closed,
    /// The host did not respond.
    Unreachable,
}

/// Why a claim is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Objection {
    /// Another process answers at the member's address.
    OtherProcess,
    /// The same process is connected from the member's address. If that connection stays open, the claim comes from a memory clone.
    ConnectedFromAddress,
    /// The member is connected, and the address does not show which process is the original.
    Connected,
    /// A known process comes from a new source. Either its route has changed or it is a memory clone.
    NewSource,
    /// A new process on the member's host does not listen at the member's address.
    NotListening,
    /// The member used to answer at its address, and the claim comes from elsewhere.
    NotAtAddress,
}

impl Objection {
    /// Returns after how many idle timeouts the objection lapses, if it does. The original has that time to reconnect.
    pub const fn lapses_after(self) -> Option<u32> {
        match self {
            Self::NewSource => Some(1),
            Self::NotListening => Some(5),
            Self::OtherProcess | Self::ConnectedFromAddress | Self::Connected | Self::NotAtAddress => None,
        }
    }
}

/// The decision about a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Accept the connection, unless another one has taken its place in the meantime.
    Admit,
    /// Accept the connection, and close those that conflict with it.
    Replace,
    Refuse(Objection),
}

impl Known {
    /// Decides about `claim` if that is possible without connecting to the member's address.
    pub fn judge_at_once(&self, claim: &Claim) -> Option<Admission> {
        if planted(Plant::CloneDisplaces) {
            return Some(Admission::Replace);
        }
        match self.connected {
            Some(process) if process == claim.process => Some(self.judge_same_process(claim)),
            Some(_) => None,
            None => {
                let origin = self.origin?;
                let reconnects = origin.process == claim.process && self.is_usual_source(claim);
                let only_dials = origin.reached.is_none() && origin.source == Some(claim.source);
                (reconnects || only_dials).then_some(Admission::Admit)
            }
        }
    }

    /// Decides about `claim`, given what was `found` at the member's address after the claim arrived.
    pub fn judge(&self, claim: &Claim, found: AtAddress) -> Admission {
        if let Some(admission) = self.judge_at_once(claim) {
            return admission;
        }
        let is_known = self.origin.is_some_and(|origin| origin.process == claim.process);
        match found {
            AtAddress::Process(process) if process != claim.process => {
                Admission::Refuse(Objection::OtherProcess)
            }
            AtAddress::Process(_) if is_known && !self.is_usual_source(claim) => {
                Admission::Refuse(Objection::NewSource)
            }
            AtAddress::Process(_) => Admission::Replace,
            _ if self.connected.is_some() => Admission::Refuse(Objection::Connected),
            AtAddress::Silent | AtAddress::Closed | AtAddress::Unreachable => self.judge_in_gap(claim, found),
        }
    }

    /// A process has one outgoing connection to each member, so a second one is either early or from a memory clone.
    fn judge_same_process(&self, claim: &Claim) -> Admission {
        match self.accepted_from.map(|open| (self.is_address(open), self.is_address(claim.source))) {
            Some((false, true)) => Admission::Replace,
            Some((true, false)) => Admission::Refuse(Objection::ConnectedFromAddress),
            Some(_) => Admission::Refuse(Objection::Connected),
            None if self.is_usual_source(claim) => Admission::Admit,
            None => Admission::Refuse(Objection::NewSource),
        }
    }

    /// The member is not connected and does not answer. Its daemon may be restarting, stopped or cut off.
    fn judge_in_gap(&self, claim: &Claim, found: AtAddress) -> Admission {
        // The address says nothing about a member that has never answered there.
        let Some(origin) = self.origin.filter(|origin| origin.reached.is_some()) else {
            return Admission::Admit;
        };
        let same_host = origin.boot == claim.boot && self.is_usual_source(claim);
        match found {
            AtAddress::Unreachable if same_host || self.is_address(claim.source) => Admission::Admit,
            AtAddress::Closed if same_host || self.is_address(claim.source) => {
                Admission::Refuse(Objection::NotListening)
            }
            _ => Admission::Refuse(Objection::NotAtAddress),
        }
    }

    fn is_address(&self, source: IpAddr) -> bool {
        self.origin.is_some_and(|origin| origin.reached == Some(source))
    }

    fn is_usual_source(&self, claim: &Claim) -> bool {
        let last = self.origin.and_then(|origin| origin.source);
        self.is_address(claim.source) || last.is_none_or(|last| last == claim.source)
    }
}
