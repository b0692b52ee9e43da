//! A voter's side of the choice: whether the candidate's history may win against the voter's own copy (E6, E7).

use super::evidence::{Evidence, WalCopy};
use super::history::History;
use crate::{Plant, planted};
use pgfo_events::{Lineage, MemberId, Position, SyncRule, Unelectable};

/// What a vote request says about the candidate's history.
#[derive(Clone, Copy, Debug)]
pub struct Bid<'a> {
    pub position: Position,
    /// The candidate has tried to fetch the WAL that it lacks, or has proven that this WAL has no acknowledged commit.
    pub accepts_loss: bool,
    pub skips_timeline: bool,
    /// The positions of the candidate's proof, if that proof refers to the voter's synchronous state (Q3).
    pub proof: Option<&'a [(MemberId, Position)]>,
}

/// A voter's own copy.
#[derive(Clone, Copy, Debug)]
pub struct Stake {
    pub member: MemberId,
    pub position: Position,
    pub electable: Result<(), Unelectable>,
    /// Whether the voter has failed to serve clients more recently than the candidate (E5).
    pub has_failed: bool,
}

impl History<'_> {
    /// Returns the newest timeline if the candidate lacks it, unless a proof shows that it has no acknowledged commit (Q13).
    pub fn missed_timeline(&self, bid: &Bid<'_>) -> Option<Lineage> {
        if planted(Plant::TimelineIgnored) {
            return None;
        }
        let newest = self.winners.last()?.lineage;
        let may_skip = bid.skips_timeline && self.state.is_some();
        (bid.position.lineage < newest && !may_skip).then_some(newest)
    }

    /// Returns how many bytes of its WAL a voter gives up with its vote, or `None` if it refuses.
    pub fn conceded_bytes(&self, bid: &Bid<'_>, voter: &Stake) -> Option<u64> {
        use Unelectable::{
            BeingRemoved, Diverged, Manual, Passive, PriorityZero, PromotionFailed, Unguarded,
        };
        let bytes = voter.position.lsn.bytes_since(bid.position.lsn);
        let is_covered = if planted(Plant::TimelineIgnored) {
            bytes == 0
        } else {
            self.covers(bid.position, voter.position)
        };
        if is_covered || planted(Plant::PositionNotCompared) {
            return Some(0);
        }
        let cannot_win = matches!(
            voter.electable,
            Err(PriorityZero | Passive | Manual | PromotionFailed | Unguarded | BeingRemoved | Diverged)
        );
        let is_expendable = cannot_win
            || voter.has_failed && self.state.is_none()
            || self.confirms_proof(bid, voter)
            || self.is_past_unannounced_fork(bid, voter);
        (bid.accepts_loss && is_expendable).then_some(bytes)
    }

    /// Q3: repeats the candidate's proof together with the voter's copy, which the candidate may not have seen.
    fn confirms_proof(&self, bid: &Bid<'_>, voter: &Stake) -> bool {
        let Some(bounds) = bid.proof else { return false };
        let reported = bounds.iter().map(|(member, at)| WalCopy {
            member: *member,
            bound: Some(*at),
            ..WalCopy::default()
        });
        let own = WalCopy { member: voter.member, position: Some(voter.position), ..WalCopy::default() };
        Evidence::new(*self, reported.chain([own]).collect()).proves(bid.position)
    }

    /// E16: no other member can be proven, and the voter's additional WAL lies past the needed member's fork.
    fn is_past_unannounced_fork(&self, bid: &Bid<'_>, voter: &Stake) -> bool {
        self.state.is_some_and(|state| {
            state.rule == SyncRule::ALONE
                && state.primary != voter.member
                && state.version.term > self.winners.last().map(|winner| winner.term).unwrap_or_default()
                && state.floor == Some(bid.position)
                && voter.position.lineage == bid.position.lineage
        })
    }
}
