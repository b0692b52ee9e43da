//! The preferences, as one ordered list (E5). They decide only which member tries first, so no safety rule depends on them.

use super::evidence::{Evidence, WalCopy};
use crate::{Plant, planted};
use core::cmp::Ordering;
use pgfo_events::{DataVerdict, Lineage, MemberId, Position};

/// A preference. The first one in which two members differ decides between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Criterion {
    /// No difference is known in the member's data (E22).
    SoundData,
    /// The member's data awaits no comparison (E22).
    CheckedData,
    /// The member has not failed to serve clients as a winner, or failed longer ago.
    Serves,
    /// The member is not in maintenance.
    Stays,
    Reachable,
    Location,
    LogicalSlots,
    /// The member is writable sooner, because it has less WAL to replay (E5).
    Replay,
    /// The member is writable sooner, because it has to fetch less WAL that may have been acknowledged.
    NeededWal,
    Priority,
    /// The member has more WAL that was never acknowledged, which spares it a rewind.
    OtherWal,
    /// The members are numbered in the order of their names.
    Name,
}

impl Evidence<'_> {
    /// Returns the preference by which `one` ranks before `other`, or `None` if it does not.
    pub fn advantage(&self, one: &WalCopy, other: &WalCopy) -> Option<Criterion> {
        let (a, b) = (&one.merit, &other.merit);
        let wal = |copy: &WalCopy| match copy.position {
            Some(at) if planted(Plant::TimelineIgnored) => Some(Position { lineage: Lineage::UNKNOWN, ..at }),
            position => position,
        };
        let acknowledged = self.acknowledged_end();
        let needed = |copy| acknowledged.map_or(wal(copy), |end| wal(copy).min(Some(end)));
        let differs = |copy: &WalCopy| copy.merit.data == DataVerdict::Differs;
        // E22: a sound member that cannot serve must not win again (H5).
        let keeps_failing = |copy: &WalCopy| copy.merit.failed_as_successor.then_some(copy.merit.failed_in);
        let list = [
            (Criterion::Serves, keeps_failing(other).cmp(&keeps_failing(one))),
            (Criterion::SoundData, differs(other).cmp(&differs(one))),
            (Criterion::CheckedData, b.data.cmp(&a.data)),
            (Criterion::Serves, b.failed_in.cmp(&a.failed_in)),
            (Criterion::Stays, b.is_in_maintenance.cmp(&a.is_in_maintenance)),
            (Criterion::Reachable, b.is_hard_to_reach.cmp(&a.is_hard_to_reach)),
            (Criterion::Location, a.preference.location_rank.cmp(&b.preference.location_rank)),
            (Criterion::LogicalSlots, b.missing_slots.cmp(&a.missing_slots)),
            (Criterion::Replay, a.replays_sooner(b).cmp(&b.replays_sooner(a))),
            (Criterion::NeededWal, needed(one).cmp(&needed(other))),
            (Criterion::Priority, a.preference.priority.cmp(&b.preference.priority)),
            (Criterion::OtherWal, wal(one).cmp(&wal(other))),
            (Criterion::Name, other.member.cmp(&one.member)),
        ];
        let (criterion, order) = list.into_iter().find(|(_, order)| order.is_ne())?;
        (order == Ordering::Greater).then_some(criterion)
    }

    /// Returns how many electable members rank before a member.
    pub fn rank(&self, copy: &WalCopy) -> usize {
        self.copies.iter().filter(|other| other.is_electable && self.advantage(other, copy).is_some()).count()
    }

    /// Returns the electable member that ranks first.
    pub fn favorite(&self) -> Option<MemberId> {
        let electable = self.copies.iter().filter(|copy| copy.is_electable);
        electable.min_by_key(|copy| self.rank(copy)).map(|copy| copy.member)
    }

    /// E7: returns whether a member that is fetching WAL refuses to be interrupted by a candidate.
    pub fn keeps_fetching(&self, own: &WalCopy, candidate: &WalCopy) -> bool {
        self.advantage(own, candidate).is_some()
    }
}
