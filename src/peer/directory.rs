//! The members that a link knows. A change of the member list replaces them as a whole, so a handshake sees only one list.

use crate::config::{LinkConfig, PeerMember};
use crate::handshake::Local;
use crate::keys::Keys;
use pgfo_events::MemberId;
use std::sync::Arc;

pub(crate) struct Directory {
    pub(crate) local: Local,
    /// All members, indexed by [`MemberId`].
    pub(crate) members: Vec<PeerMember>,
}

impl Directory {
    pub(crate) fn new(config: &LinkConfig, keys: Arc<Keys>) -> Self {
        let names = config.members.iter().map(|m| m.name.clone()).collect();
        Self {
            local: Local { hello: config.hello.clone(), me: config.me, names, keys },
            members: config.members.clone(),
        }
    }

    pub(crate) fn member(&self, id: MemberId) -> Option<&PeerMember> {
        self.members.get(usize::from(id.0))
    }
}
