//! Reports how much WAL a failover would lose now, and why no standby takes over from a former primary that has far more WAL
//! (E14).

use crate::actors::postgres_of;
use crate::core::{MemberView, TAKEOVER_GAP_MAX};
use crate::daemon::api::status::{FailoverLoss, HealthFault, Member, Role, State, bytes};
use crate::events::{Lsn, MemberId, Unelectable};
use crate::runbook::Heading;

/// A standby's position excludes an incomplete record, so a streaming standby may stay up to one WAL page behind an idle
/// primary.
const WAL_PAGE_BYTES: u64 = 8_192;

/// The standby with the most WAL of the primary's history. Any successor fetches that WAL first (E7).
struct Best<'m> {
    member: &'m Member,
    lsn: Lsn,
    electable: Result<(), Unelectable>,
}

fn best_standby<'m>(view: &MemberView, members: &'m [Member]) -> Option<Best<'m>> {
    let of = |(id, member): (MemberId, &'m Member)| {
        let electable = if id == view.me() { view.electable() } else { view.heartbeat(id)?.electable };
        let foreign = matches!(electable, Err(Unelectable::Diverged | Unelectable::OtherSystem));
        let counts = member.role == Role::Standby && member.lag_bytes.is_some() && !foreign;
        let postgres = postgres_of(view, id).filter(|_| counts && view.primary() != Some(id))?;
        Some(Best { member, lsn: postgres.received.max(postgres.replayed)?, electable })
    };
    view.settings.ids().zip(members).filter_map(of).max_by_key(|best| (best.lsn, best.electable.is_ok()))
}

/// Returns the WAL that would be lost if the primary's host failed now, unless the lag is only momentary.
pub(crate) fn failover_loss(view: &MemberView, members: &[Member]) -> Option<FailoverLoss> {
    let best = best_standby(view, members)?;
    let bytes = best.member.lag_bytes.filter(|bytes| *bytes > 0)?;
    let behind_for_long =
        view.earlier_primary_lsn().is_some_and(|lsn| lsn.bytes_since(best.lsn) > WAL_PAGE_BYTES);
    (behind_for_long || best.member.state == State::NotStreaming).then(|| FailoverLoss {
        bytes,
        standby: best.member.name.clone(),
        beyond_lag_max: matches!(best.electable, Err(Unelectable::Lagging { .. })),
    })
}

impl FailoverLoss {
    /// Returns whether the loss makes the cluster degraded. A smaller loss is only a hint.
    pub(crate) const fn is_fault(&self) -> bool {
        self.beyond_lag_max || self.bytes > TAKEOVER_GAP_MAX
    }

    pub(crate) fn sentence(&self) -> String {
        let limit = match self.beyond_lag_max {
            true => "; that exceeds failover.lag_max, so it would not take over automatically",
            false => "",
        };
        format!(
            "a failover now would lose {} of WAL: {}, the most advanced standby, is that far behind{limit}",
            bytes(self.bytes),
            self.standby
        )
    }

    pub(crate) fn fault(&self) -> Option<HealthFault> {
        self.is_fault().then(|| HealthFault::new(Heading::StandbysBehind, self.sentence()))
    }
}

/// Explains why the standbys are waiting for the former primary, if they are.
pub(crate) fn old_primary_awaited(view: &MemberView, members: &[Member]) -> Option<String> {
    let best = best_standby(view, members)?;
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
