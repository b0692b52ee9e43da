//! The one ranking of successors. It is the election's (E5), and each purpose states only what precedes that.

use crate::Facts;
use crate::members::{current, electable, is_behind_for_long, is_diverged, is_standby, streams, wal_end};
use core::cmp::Reverse;
use pgfo_core::instances::postgres_of;
use pgfo_core::{MemberView, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{DataVerdict, MemberId, Position, Timeline, Unelectable};

/// Why a successor is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The primary's host fails now.
    Failover,
    /// The successor receives all WAL before its promotion, as in a switchover or a swap. Also for copies that keep the same commits.
    Switchover,
    /// O4: the primary's location is lost.
    Takeover,
    /// O5: the data from before a takeover becomes the cluster's data again.
    Abandonment,
}

/// What counts before the election's preferences in a takeover. The first field in which two members differ decides.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Survivor {
    /// The last primary has every commit.
    is_last_primary: bool,
    has_wanted_history: bool,
    is_promotable: bool,
    has_priority: bool,
    timeline: Option<Timeline>,
    /// E22: no difference is known in the data.
    is_sound: bool,
    /// A standby can copy the WAL of the others, but cannot use their access to the archive.
    reads_archive: bool,
    /// E22: a comparison that is still due justifies no loss of commits, so it does not count for a diverged member.
    is_checked: bool,
    /// With quorum commit, the successor fetches what it lacks, so the priority counts more than the position.
    priority: Option<u32>,
    /// The diverged members fetch no WAL from each other.
    diverged_end: Option<pgfo_events::Lsn>,
}

/// Returns the candidates, the best one first.
pub fn successors(
    view: &MemberView,
    facts: &Facts,
    purpose: Purpose,
    candidates: impl IntoIterator<Item = MemberId>,
) -> Vec<MemberId> {
    let copy = |member| view.contender(member, position(view, facts, purpose, member));
    let mut ranked: Vec<MemberId> = candidates.into_iter().collect();
    if planted(Plant::ForecastRanksByName) {
        return ranked;
    }
    let evidence = view.forecast(ranked.iter().copied().map(copy));
    ranked.sort_by_cached_key(|member| {
        // G8: a measured lag counts before the preferences, but not before the verdict on the data.
        let lag = facts.lags.get(member).map(|bytes| (view.data_verdict(*member), *bytes));
        (Reverse(survivor(view, facts, purpose, *member)), lag, evidence.rank(&copy(*member)))
    });
    ranked
}

/// Returns the running standbys of these locations, and the last primary if it is one of their members and reachable.
pub fn survivors(view: &MemberView, locations: &[String]) -> Vec<MemberId> {
    let is_inside =
        |member| locations.iter().any(|location| view.settings.location(member) == Some(location));
    let is_last_primary = |member| view.primary() == Some(member) && electable(view, member).is_some();
    current(view)
        .filter(|member| is_inside(*member) && (is_standby(view, *member) || is_last_primary(*member)))
        .collect()
}

/// Returns the position that a standby would report in the election.
fn position(view: &MemberView, facts: &Facts, purpose: Purpose, member: MemberId) -> Option<Position> {
    let own = wal_end(view, member)?;
    let reports_rarely =
        view.peer(member).is_some_and(|it| view.interval_of(it) > view.settings.heartbeat_interval);
    let lsn = match (purpose, view.primary_status.primary_lsn) {
        (Purpose::Switchover, _) => return None,
        // The heartbeats have different ages, so all standbys that keep up with the primary are placed at its position.
        (Purpose::Failover, Some((_, end)))
            if streams(view, facts, member) && (reports_rarely || !is_behind_for_long(view, own)) =>
        {
            end
        }
        (Purpose::Failover, Some((_, end))) => own.min(end),
        _ => own,
    };
    Some(Position { lineage: view.announced()?.lineage, lsn })
}

fn survivor(view: &MemberView, facts: &Facts, purpose: Purpose, member: MemberId) -> Survivor {
    if matches!(purpose, Purpose::Failover | Purpose::Switchover) {
        return Survivor::default();
    }
    let is_diverged = is_diverged(view, member);
    let priority = view.merit(member).preference.priority;
    Survivor {
        is_last_primary: view.primary() == Some(member),
        has_wanted_history: is_diverged == (purpose == Purpose::Abandonment),
        // The plan is made while the members are still passive.
        is_promotable: !is_diverged
            && !facts.unpromotable.contains(&member)
            && matches!(electable(view, member), Some(Ok(()) | Err(Unelectable::Passive))),
        has_priority: is_diverged || priority > 0,
        timeline: postgres_of(view, member).and_then(|postgres| postgres.timeline),
        is_sound: !view.data_differs(member),
        reads_archive: !is_diverged && facts.archive_readers.contains(&member),
        is_checked: is_diverged || view.data_verdict(member) == DataVerdict::Unrefuted,
        priority: (view.is_quorum_mode() && !is_diverged).then_some(priority),
        diverged_end: if is_diverged { wal_end(view, member) } else { None },
    }
}
