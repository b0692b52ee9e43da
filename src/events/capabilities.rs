//! Capabilities are the features of the protocol that a member supports. A member announces them in its handshake.
//!
//! A cluster is upgraded member by member, and an unknown enum variant ends the connection. A member of the previous release
//! therefore receives the nearest variant that it knows.

use super::DataVerdict;
use super::extension::Field;
use super::facts::{NoSwitchover, WentOn};
use super::message::Message;
use super::request::{OperatorRequest, RequestRefusal};
use crate::prelude::*;
use alloc::sync::Arc;
use serde::{Deserialize, Serialize};

/// A feature of the protocol that the previous release lacks. Its number is sent and stored, and must never be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// The readiness findings say if the commit guard is not in force.
    CommitGuard = 14,
    /// The refusal of a switchover to a member whose data differs, and the consent to one (G8).
    DataVerdicts = 15,
}

/// A set of capabilities. It may contain capabilities of later releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Capabilities(u64);

impl Capabilities {
    /// The capabilities 0 to 13, which every supported release has. Release 0.6.0 still checks them.
    pub const BASELINE: Self = Self((1 << 14) - 1);
    /// The capabilities of this release.
    pub const CURRENT: Self = Self::BASELINE.with(Capability::CommitGuard).with(Capability::DataVerdicts);

    #[must_use]
    pub const fn with(self, capability: Capability) -> Self {
        Self(self.0 | 1 << capability as u8)
    }

    pub const fn has(self, capability: Capability) -> bool {
        self.0 & 1 << capability as u8 != 0
    }

    /// Returns whether this set contains every capability of `other`.
    pub const fn includes(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// Returns `message` in a form that a member with the capabilities `to` can read.
pub fn for_peer(message: Message, to: Capabilities) -> Message {
    if to.has(Capability::DataVerdicts) { message } else { without_data_verdicts(message) }
}

/// Translates a message for a member that knows no differences in data. As the primary, it needs no consent to a switchover (G8).
fn without_data_verdicts(mut message: Message) -> Message {
    match &mut message {
        // That member would record the verdict without acting on it, and a replay of its log would act on it.
        Message::Heartbeat(heartbeat) if !heartbeat.extensions.data_verdict.is_unrefuted() => {
            Arc::make_mut(heartbeat).extensions.data_verdict = DataVerdict::Unrefuted;
        }
        Message::Request(request) => {
            if let OperatorRequest::SwitchOverWithDifference { to, drain } = request.command {
                Arc::make_mut(request).command = OperatorRequest::SwitchOver { to, drain };
            }
        }
        Message::SwitchoverRefused(why @ NoSwitchover::DataDiffers { .. })
        | Message::SwitchoverGivenUp {
            why: WentOn::Forbidden(why @ NoSwitchover::DataDiffers { .. }), ..
        }
        | Message::RequestAnswered {
            answer: Err(RequestRefusal::Switchover(why @ NoSwitchover::DataDiffers { .. })),
            ..
        } => *why = NoSwitchover::NoOtherStandby,
        _ => {}
    }
    message
}

impl Field for Capabilities {
    fn put(&self, out: &mut Vec<u64>) {
        self.0.put(out);
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        numbers.next().map(Self)
    }
}
