//! Whether clients and the other members can reach a member (E5, G6).
//!
//! These types are part of the log's format, like those in [`super::facts`].

use super::MemberId;
use super::extension::Field;
use crate::prelude::*;
use core::hash::{Hash, Hasher};
use serde::{Deserialize, Serialize};

/// Whether clients could reach a member through the virtual address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientAccess {
    /// The member has no virtual address, or nothing is known about it yet.
    #[default]
    Unknown,
    /// The interface is down, has no carrier or no address in the subnet, or does not exist.
    InterfaceDown,
    /// The member cannot serve the address for another reason, or its interface has only just come up.
    NotReady,
    /// The member could serve the address, but the primary did not answer its probes. Either may be on the wrong segment.
    Unanswered,
    Ready,
}

impl ClientAccess {
    const ALL: [Self; 5] =
        [Self::Unknown, Self::InterfaceDown, Self::NotReady, Self::Unanswered, Self::Ready];

    pub fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }

    /// Returns whether the member could serve the virtual address.
    pub const fn can_serve(self) -> bool {
        matches!(self, Self::Unanswered | Self::Ready)
    }
}

/// The result of a check on this member. It is recorded when it changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReachCheck {
    Clients(ClientAccess),
    /// This member can neither monitor nor follow the running PostgreSQL instances of these members.
    Missed(Vec<MemberId>),
}

/// What a member announces in its heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    pub clients: ClientAccess,
    /// The members whose PostgreSQL the sender cannot connect to.
    pub missed: Vec<MemberId>,
    /// Whether the other members report that they cannot connect to the sender's PostgreSQL.
    pub is_missed: bool,
    /// Whether the sender is switching over, or has switched over, because its interface is down (G6).
    pub gives_way: bool,
}

impl Reach {
    /// Returns whether clients or the other members are known to have trouble reaching the sender.
    pub const fn is_hard(&self) -> bool {
        self.is_missed || !matches!(self.clients, ClientAccess::Unknown | ClientAccess::Ready)
    }
}

/// The default value adds nothing to a hash, so it leaves the digests of existing decisions unchanged.
impl Hash for Reach {
    fn hash<H: Hasher>(&self, state: &mut H) {
        if *self != Self::default() {
            (self.clients, &self.missed, self.is_missed, self.gives_way).hash(state);
        }
    }
}

impl Field for Reach {
    fn put(&self, out: &mut Vec<u64>) {
        out.push(self.clients as u64);
        self.missed.put(out);
        self.is_missed.put(out);
        self.gives_way.put(out);
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        Some(Self {
            clients: *ClientAccess::ALL.get(usize::try_from(numbers.next()?).ok()?)?,
            missed: Field::take(numbers)?,
            is_missed: Field::take(numbers)?,
            gives_way: Field::take(numbers)?,
        })
    }
}
