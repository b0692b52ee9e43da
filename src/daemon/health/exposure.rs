//! Reports how much WAL a failover would lose now, and why no standby takes over from a former primary that has far more WAL
//! (E14).

use pgfo_actors::postgres_of;
use pgfo_api::status::{FailoverLoss, Member, Role, State, bytes};
use pgfo_core::MemberView;
use pgfo_events::{Lsn, MemberId, Unelectable};

/// A standby's position excludes an incomplete record, so a streaming standby may stay up to one WAL page behind an idle
/// primary.
const WAL_PAGE_BYTES: u64 = 8_192;

/// The standby with the most WAL of the primary's history. Any successor fetches that WAL first (E7).
struct Best<'m> {
    member: &'m Member,
    lsn: Lsn,
    electable: Result<(), Unelectable>,
}

fn best_standby<'m>(
    view: &MemberView,
    members: impl Iterator<Item = (MemberId, &'m Member)>,
) -> Option<Best<'m>> {
    let of = |(id, member): (MemberId, &'m Member)| {
        let electable = if id == view.me() { view.electable() } else { view.heartbeat(id)?.electable };
        let foreign = matches!(electable, Err(Unelectable::Diverged | Unelectable::OtherSystem));
        let counts = member.role == Role::Standby && member.lag_bytes.is_some() && !foreign;
        let postgres = postgres_of(view, id).filter(|_| counts && view.primary() != Some(id))?;
        Some(Best { member, lsn: postgres.received.max(postgres.replayed)?, electable })
    };
    members.filter_map(of).max_by_key(|best| (best.lsn, best.electable.is_ok()))
}

/// Returns whether a standby's position is further behind than the age of its heartbeat explains.
pub(crate) fn is_behind_for_long(view: &MemberView, position: Lsn) -> bool {
    view.earlier_primary_lsn().is_some_and(|lsn| lsn.bytes_since(position) > WAL_PAGE_BYTES)
}

/// Returns the WAL that only the primary has, according to the last heartbeats.
pub(crate) fn momentary_loss<'m>(
    view: &MemberView,
    members: impl Iterator<Item = (MemberId, &'m Member)>,
) -> Option<u64> {
    best_standby(view, members)?.member.lag_bytes
}

/// Returns the WAL that would be lost if the primary's host failed now, unless the lag is only momentary.
pub(crate) fn failover_loss(view: &MemberView, members: &[Member]) -> Option<FailoverLoss> {
    let best = best_standby(view, view.settings.ids().zip(members))?;
    let bytes = best.member.lag_bytes.filter(|bytes| *bytes > 0)?;
    (is_behind_for_long(view, best.lsn) || best.member.state == State::NotStreaming).then(|| FailoverLoss {
        bytes,
        standby: best.member.name.clone(),
        beyond_lag_max: matches!(best.electable, Err(Unelectable::Lagging { .. })),
    })
}

/// Explains why the standbys are waiting for the former primary, if they are.
pub(crate) fn old_primary_awaited(view: &MemberView, members: &[Member]) -> Option<String> {
    let best = best_standby(view, view.settings.ids().zip(members))?;
    let restarting = view.restarting_far_ahead(best.lsn);
    let (primary, end) = restarting.or_else(|| view.standby_far_ahead(best.lsn))?;
    let (primary, standby) = (view.settings.name(primary), &best.member.name);
    let next = match restarting {
        Some(_) => {
            format!("{primary} will be elected again once its PostgreSQL runs; start it if it is stopped")
        }
        None => format!(
            "{primary} will be elected again if it is eligible; otherwise {standby} has to stream that WAL first"
        ),
    };
    Some(format!(
        "no standby takes over, because {standby} lacks {} of the WAL of {primary}: {next}; `pgfo adopt {standby}` \
         promotes {standby} and discards that WAL",
        bytes(end.bytes_since(best.lsn))
    ))
}
