//! What a daemon knows apart from its view, as plain data.

use alloc::collections::BTreeMap;
use pgfo_core::{BootNanos, MemberView};
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, MemberId, NoElection, Record, SyncDecision};

/// The results of the readiness checks and of other queries. The default says that they found nothing.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The standbys whose promotion would fail. The roles do not know that, so such a member still runs for election.
    pub unpromotable: Vec<MemberId>,
    /// The members on which clients could not commit after a promotion.
    pub unserving: Vec<MemberId>,
    /// E2: the running standbys that could not stop their WAL receiver, and so would neither vote nor report a position.
    pub unfreezable: Vec<MemberId>,
    /// The standbys whose WAL receiver runs, but gets no WAL from the primary.
    pub stalled: Vec<MemberId>,
    /// M7: the standbys that have more WAL than their primary.
    pub ahead: Vec<MemberId>,
    /// The standbys to which the WAL archive has delivered a file.
    pub archive_readers: Vec<MemberId>,
    /// How many bytes of WAL each candidate of a switchover still has to replay. It is 0 for one that has caught up.
    pub lags: BTreeMap<MemberId, u64>,
    /// M6: a member whose member list differs from the local one.
    pub other_list: Option<MemberId>,
    /// Whether a candidate is fetching WAL.
    pub is_fetching: bool,
    /// Whether the lease of the announced primary has ended since the view's last record.
    pub has_lease_ended: bool,
    pub unproven: Option<Unproven>,
    /// The members that the elections of another candidate needed, if [`Unproven::has_lasted`].
    pub needed_by_other: Option<Vec<MemberId>>,
}

/// This member's latest elections, all of which ended because it may lack an acknowledged commit (Q3).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unproven {
    pub first_at: BootNanos,
    pub last_at: BootNanos,
    /// The members whose WAL the last election needed.
    pub needed: Vec<MemberId>,
}

impl Unproven {
    /// Returns whether the elections have failed for too long for a passing cause. A member that has just started reports no position
    /// for the longest lease that it has ever granted (L4).
    pub fn has_lasted(&self, view: &MemberView) -> bool {
        self.last_at.nanos_since(self.first_at)
            >= view.settings.lease_duration.max(view.voting.promise_longest).0
    }

    /// Folds a record of the local event log.
    pub fn see(known: &mut Option<Self>, record: &Record) {
        let Event::Decided(decision) = &record.event else { return };
        *known = match decision {
            Decision::ElectionAbandoned { term: Some(_), why: NoElection::MayLackCommits { needed } } => {
                let first_at = known.as_ref().map_or(record.boot, |earlier| earlier.first_at);
                Some(Self { first_at, last_at: record.boot, needed: needed.clone() })
            }
            // In the pre-vote, a needed member is unreachable. It may report a position when it is back.
            Decision::ElectionAbandoned { why: NoElection::MayLackCommits { .. }, .. }
            | Decision::ElectionWon { .. }
            | Decision::PrimaryAnnounced(_)
            | Decision::AnnouncementAdopted(_)
            | Decision::QuorumCommit(SyncDecision::Proven(_) | SyncDecision::Adopted(_)) => None,
            _ => return,
        };
    }
}
