//! The input and the result of the choice. Both are plain data, so a test can enumerate them.

use super::history::History;
use super::merit::Merit;
use pgfo_events::prelude::*;
use pgfo_events::{Lsn, MemberId, NoElection, Position, Unelectable};

/// After this many consecutive yields to members that did not win, a candidate disregards the preferences.
pub const YIELDS_MAX: u8 = 2;

/// What is known about the WAL of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalCopy {
    pub member: MemberId,
    /// The end of the WAL that the member could be promoted with, or could pass on (E2).
    pub position: Option<Position>,
    /// The member has confirmed no commit after this position (Q3). It is `None` if its data may have gone back (Q5), and it
    /// lies after `position` if its WAL is damaged (E18).
    pub bound: Option<Position>,
    /// The position in the last heartbeat, if the member has reported no other one. It can only disprove.
    pub heard: Option<Position>,
    pub is_electable: bool,
    /// Whether WAL can be requested from the member: it has a WAL store, or its standby runs.
    pub is_source: bool,
    /// Whether the member can also lead the candidate onto the newest timeline (Q9).
    pub offers_newest: bool,
    /// Whether the candidate has already tried to fetch from the member.
    pub is_tried: bool,
    pub merit: Merit,
}

/// The circumstances of one candidacy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attempt {
    /// The operator has named the candidate (E10).
    pub is_named: bool,
    /// The primary has named the candidate in a switchover (G4).
    pub is_successor: bool,
    /// Another candidate has yielded to this one.
    pub was_yielded_to: bool,
    pub yields: u8,
    /// The time for the responses is over.
    pub has_waited: bool,
    /// A reachable WAL store is about to report its position.
    pub awaits_store: bool,
    /// Another reachable member has not reported its position.
    pub awaits_position: bool,
    /// A reachable WAL store is silent, and the other reachable members are no quorum.
    pub lacks_comparison: bool,
    /// WAL that is never given up automatically, however often fetching it has failed (E14).
    pub required: Option<(MemberId, Lsn)>,
    /// Set if the candidate is beyond `failover.lag_max`.
    pub lagging: Option<Unelectable>,
    /// The newest primary is not expected back, and enough other members could confirm commits (Q13).
    pub can_spare_primary: bool,
}

/// Everything that the choice depends on.
#[derive(Clone, Debug)]
pub struct Evidence<'a> {
    pub history: History<'a>,
    /// The copies in the order of the members, including that of the candidate.
    pub copies: Vec<WalCopy>,
    pub attempt: Attempt,
}

/// The next step of a candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    RequestVotes { skips_timeline: bool },
    Fetch { from: MemberId, until: Lsn },
    Yield { to: MemberId, position: Position },
    Wait,
    GiveUp(NoElection),
}

impl<'a> Evidence<'a> {
    pub fn new(history: History<'a>, copies: Vec<WalCopy>) -> Self {
        Self { history, copies, attempt: Attempt::default() }
    }

    pub fn copy(&self, member: MemberId) -> WalCopy {
        let known = self.copies.iter().find(|copy| copy.member == member);
        known.copied().unwrap_or(WalCopy { member, ..WalCopy::default() })
    }

    /// Returns the other members' copies that have a position, each with that position.
    pub(super) fn placed(&self, but: MemberId) -> impl Iterator<Item = (&WalCopy, Position)> + Clone {
        self.copies
            .iter()
            .filter(move |copy| copy.member != but)
            .filter_map(|copy| Some((copy, copy.position?)))
    }

    /// Returns the positions on which a proof rests.
    pub fn bounds(&self) -> Vec<(MemberId, Position)> {
        self.copies.iter().filter_map(|copy| Some((copy.member, copy.bound?))).collect()
    }

    /// Returns whether a member's WAL up to `end` continues the history `own`, and can be requested.
    pub(super) fn continues(&self, copy: &WalCopy, end: Position, own: Position) -> bool {
        let is_newest = copy.offers_newest
            && self.history.winners.last().is_some_and(|winner| winner.lineage == end.lineage)
            && !self.history.is_superseded(end.lineage);
        copy.is_source && end > own && (end.lineage == own.lineage || is_newest)
    }
}
