//! The state of each member as the local one knows it, from the heartbeats and the [`Facts`].

use crate::Facts;
use alloc::collections::BTreeSet;
use pgfo_core::MemberView;
use pgfo_core::instances::{divergence_of, has_diverged, is_primary, past_fork_of, postgres_of};
use pgfo_events::PostgresState;
use pgfo_events::prelude::*;
use pgfo_events::{Lsn, MemberId, Unelectable, Verdict};

/// A standby's position excludes an incomplete record, so a streaming standby may stay up to one WAL page behind an idle primary.
const WAL_PAGE_BYTES: u64 = 8_192;

/// Returns the members that have not been removed.
pub fn current(view: &MemberView) -> impl Iterator<Item = MemberId> + Clone {
    view.settings.ids().filter(|member| !view.has_left(*member))
}

/// Returns the announced primary, unless it is down.
pub fn working_primary(view: &MemberView, facts: &Facts) -> Option<MemberId> {
    view.primary().filter(|primary| !facts.has_lease_ended && is_primary(view, *primary))
}

/// Returns whether this member reaches fewer voters than a quorum. The others may then have decided anything since the last contact.
pub fn is_apart(view: &MemberView) -> bool {
    let voters = view.settings.ids().filter(|member| view.settings.votes(*member));
    voters.filter(|member| electable(view, *member).is_some()).count() < view.quorum().needed()
}

/// Returns the active locations.
pub fn active_locations(view: &MemberView) -> Vec<String> {
    let voters = view.settings.ids().filter(|member| view.settings.votes(*member));
    let locations: BTreeSet<&str> = voters.filter_map(|member| view.settings.location(member)).collect();
    locations.into_iter().map(str::to_owned).collect()
}

/// Returns whether a member would run for election, or `None` if it is unreachable.
pub fn electable(view: &MemberView, member: MemberId) -> Option<Result<(), Unelectable>> {
    if member == view.me() { Some(view.electable()) } else { Some(view.heartbeat(member)?.electable) }
}

/// Returns why a reachable member would not run for election.
pub fn obstacle(view: &MemberView, member: MemberId) -> Option<Unelectable> {
    electable(view, member)?.err()
}

/// E10: returns a member with another system identifier than a standby, if no log knows the cluster's and at least half of the
/// answering instances have another one.
pub(crate) fn rival_system(view: &MemberView, standby: MemberId) -> Option<MemberId> {
    let is_in_doubt = |it: &PostgresState| it.in_recovery == Some(true) && view.announced().is_none();
    let own = postgres_of(view, standby).filter(is_in_doubt)?.system_id?;
    let known = current(view).filter_map(|member| Some((member, postgres_of(view, member)?.system_id?)));
    let (same, others): (Vec<_>, Vec<_>) = known.partition(|(_, id)| *id == own);
    (others.len() >= same.len()).then_some(others.first()?.0)
}

/// Returns whether a member can vote, or `None` if it is unreachable.
pub fn ability(view: &MemberView, member: MemberId) -> Option<Result<(), pgfo_events::Refusal>> {
    if member == view.me() { Some(view.ability()) } else { Some(view.heartbeat(member)?.able) }
}

/// Returns whether a member would run for election, could win, and would be promoted.
pub fn is_promotable(view: &MemberView, facts: &Facts, member: MemberId) -> bool {
    electable(view, member) == Some(Ok(()))
        && !facts.unpromotable.contains(&member)
        // E1, I2: no member is elected while the primary's PostgreSQL is one that a fence would not find.
        && view.unidentified_primary().is_none_or(|primary| primary == member)
        // E3: voters that know the newer timeline history reject this member.
        && !is_past_fork(view, member)
}

/// I1: returns whether a member cannot verify that the PostgreSQL it connects to is the instance that it would fence.
pub fn is_unidentified(view: &MemberView, member: MemberId) -> bool {
    if member == view.me() {
        view.is_unidentified()
    } else {
        obstacle(view, member) == Some(Unelectable::PostgresNotShown)
    }
}

/// I2: returns the primary if a voter has last heard it as unidentified, and therefore elects no successor.
pub fn unidentified_primary(view: &MemberView) -> Option<MemberId> {
    let primary = view.primary()?;
    let refusal = Some(Err(pgfo_events::Refusal::PostgresNotShown { member: primary }));
    let is_reported = current(view).any(|member| ability(view, member) == refusal);
    (is_reported || view.unidentified_primary().is_some()).then_some(primary)
}

/// O3: returns whether a member's data has another system identifier or history than the cluster.
pub fn has_other_data(view: &MemberView, member: MemberId) -> bool {
    matches!(
        obstacle(view, member),
        Some(Unelectable::DataChanged | Unelectable::FormerData | Unelectable::OtherSystem)
    )
}

fn is_past_fork(view: &MemberView, member: MemberId) -> bool {
    past_fork_of(view, member).is_some_and(|bytes| bytes > 0)
}

/// Returns whether a member's data is not on the primary's timeline history.
pub fn is_diverged(view: &MemberView, member: MemberId) -> bool {
    is_past_fork(view, member) || has_diverged(view, member) || divergence_of(view, member).is_some()
}

/// Returns whether a member's PostgreSQL runs in recovery.
pub fn is_in_recovery(view: &MemberView, member: MemberId) -> bool {
    postgres_of(view, member).is_some_and(|postgres| postgres.alive && postgres.in_recovery == Some(true))
}

/// Returns whether a member runs a standby, other than a primary that was started sealed.
pub fn is_standby(view: &MemberView, member: MemberId) -> bool {
    let is_sealed =
        view.primary() == Some(member) && postgres_of(view, member).is_some_and(|postgres| postgres.sealed);
    is_in_recovery(view, member) && !is_sealed
}

/// Returns whether a standby receives WAL.
pub fn streams(view: &MemberView, facts: &Facts, member: MemberId) -> bool {
    is_in_recovery(view, member)
        && postgres_of(view, member).is_some_and(|postgres| postgres.streaming)
        && !is_unidentified(view, member)
        && !facts.stalled.contains(&member)
}

/// Returns the end of a member's WAL.
pub fn wal_end(view: &MemberView, member: MemberId) -> Option<Lsn> {
    postgres_of(view, member).and_then(|postgres| postgres.received.max(postgres.replayed))
}

/// Returns how far a member is behind the primary, if it is on the primary's history.
pub fn lag_bytes(view: &MemberView, facts: &Facts, member: MemberId) -> Option<u64> {
    let (term, primary_end) = view.primary_status.primary_lsn?;
    // A primary that is out of reach may have written any amount since its last report.
    let is_current =
        view.primary_status.verdict == Verdict::Reachable || electable(view, view.primary()?).is_some();
    let is_apart = is_past_fork(view, member) || has_diverged(view, member) || facts.ahead.contains(&member);
    let lag = primary_end.bytes_since(wal_end(view, member)?);
    (term == view.announced_term() && is_current && !is_apart).then_some(lag)
}

/// Returns whether a standby's position is further behind than the age of its heartbeat explains.
pub fn is_behind_for_long(view: &MemberView, position: Lsn) -> bool {
    view.earlier_primary_lsn().is_some_and(|lsn| lsn.bytes_since(position) > WAL_PAGE_BYTES)
}

/// Returns the standby with the most WAL of the primary's history, and the end of that WAL. Any successor fetches it first (E7).
pub fn most_wal(view: &MemberView, facts: &Facts) -> Option<(MemberId, Lsn)> {
    let counts = |member: &MemberId| {
        is_standby(view, *member)
            && view.primary() != Some(*member)
            && lag_bytes(view, facts, *member).is_some()
            && obstacle(view, *member) != Some(Unelectable::OtherSystem)
    };
    let copies = current(view).filter(counts).filter_map(|member| Some((member, wal_end(view, member)?)));
    copies.max_by_key(|(member, end)| (*end, obstacle(view, *member).is_none()))
}
