//! Explains to the operator why `pgfo adopt` may lose an acknowledged commit, and names the remedy. The core refuses such an adoption
//! unless the operator accepts the loss (Q3, Q12).

use super::feed::{RequestFeed, Unproven};
use crate::calls::Calls;
use pgfo_actors::postgres_of;
use pgfo_api::adoption::CheckLossless;
use pgfo_api::call::CallError;
use pgfo_core::{LossRisk, MemberView};
use pgfo_events::{MemberId, Unelectable};
use pgfo_story::{listed, sync_state, unelectable};
use pgfo_system::control::ControlError;
use std::time::Duration;
use tokio::sync::watch;

const CODE: &str = "may-lose-commits";
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the named member whether an election can prove that it has every acknowledged commit. Only that member knows why its
/// elections fail. If it does not respond, the core still refuses a loss.
pub(super) async fn require_lossless(member: MemberId, calls: &Calls) -> Result<(), ControlError> {
    match calls.ask(member, &CheckLossless {}, CALL_TIMEOUT).await {
        Err(CallError::Refused(why)) if why.code == CODE => Err(why),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Registers the handler of [`CheckLossless`].
pub(crate) fn serve(calls: &Calls, view: watch::Receiver<MemberView>, feed: RequestFeed) {
    calls.serve(move |_, CheckLossless {}| {
        std::future::ready(check_own(&view.borrow(), feed.unproven.borrow().as_ref()))
    });
}

fn check_own(view: &MemberView, unproven: Option<&Unproven>) -> Result<(), ControlError> {
    if view.must_register_logs() {
        let lost = if view.lacks_registered_logs() { "most event logs were" } else { "its event log was" };
        let me = view.settings.name(view.me());
        return Err(ControlError::new(
            CODE,
            format!(
                "{me} may lack acknowledged commits: {lost} lost or restored, so no election can prove it complete"
            ),
            format!(
                "run `pgfo adopt {me} --accept-data-loss`, which first fetches the WAL that the other members have"
            ),
        ));
    }
    let is_needed = !view.has_all_commits_as_primary() && view.leadership.tenure.is_none();
    let Some(state) = view.binding_sync_state().filter(|_| is_needed) else { return Ok(()) };
    let me = view.settings.name(view.me());
    // A witness that is reachable is running already, and has no PostgreSQL to start.
    let others = |members: &[MemberId]| -> Vec<&str> {
        let can_return =
            |m: &&MemberId| **m != view.me() && !(view.settings.is_witness(**m) && view.reaches(**m));
        members.iter().filter(can_return).map(|m| view.settings.name(*m)).collect()
    };
    let refuse = |why: String, remedy: String| {
        let why = format!("{me} may lack acknowledged commits: {why}");
        let remedy = format!("{remedy}; or give up those commits with `pgfo adopt {me} --accept-data-loss`");
        Err(ControlError::new(CODE, why, remedy))
    };
    let bring_back = |members: &[MemberId]| match others(members).as_slice() {
        [] => "start pgfo and PostgreSQL on the other members, or adopt the one with the most WAL".to_owned(),
        [one] => format!("bring back {one} with its data, which the failover needs"),
        several => format!("bring back {} with their data; one of them may suffice", listed(several)),
    };
    let known = sync_state(&view.settings, state);
    if let Some(needed) = view.sync_members_needed() {
        return refuse(known, bring_back(&needed));
    }
    if view.pauses.paused.is_some() {
        let remedy = format!("{}, and run `pgfo resume`", bring_back(&[state.primary]));
        return refuse(format!("{known}, and no election compares the members' WAL during a pause"), remedy);
    }
    let unfit = match view.electable() {
        _ if view.is_writable() => Some("it was promoted without an election".to_owned()),
        Err(why @ Unelectable::Diverged) => Some(unelectable(&why)),
        Ok(()) | Err(_) => None,
    };
    if let Some(why) = unfit {
        let needed = state.needed(|member| member == view.me());
        return refuse(why, format!("adopt another member, or {}", bring_back(&needed)));
    }
    // A member that has just started reports no position for the longest lease that it has ever granted (L4).
    let settings = &view.settings;
    let silence = Duration::from_nanos(settings.lease_duration.0.max(view.voting.promise_longest.0));
    let retried_within = Duration::from_nanos(3 * settings.retry_interval.0 + settings.freeze_timeout.0);
    let lasts =
        |failed: &&Unproven| failed.last - failed.first >= silence && failed.last.elapsed() <= retried_within;
    match unproven.filter(lasts) {
        Some(failed) if failed.needed.is_empty() => {
            refuse("it lacks WAL that the last primary had at its promotion".to_owned(), bring_back(&[]))
        }
        Some(failed) => {
            let why = format!("{known}, and its elections could not compare or fetch that WAL");
            refuse(why, bring_back(&failed.needed))
        }
        None => Ok(()),
    }
}

/// Describes why a forced adoption of this member may lose an acknowledged commit. `removes` says that it asks no other member.
pub(super) fn risk_of_forced(view: &MemberView, removes: bool) -> Option<String> {
    let me = view.settings.name(view.me());
    Some(match view.risk_of_forced_adoption(removes)? {
        LossRisk::OtherData => {
            "its data was restored, upgraded or replaced, so pgfo cannot compare it with the cluster's"
                .to_owned()
        }
        LossRisk::NoState => "its event log does not say where the acknowledged commits are".to_owned(),
        LossRisk::GoneBack => "its data or event log was replaced, or another member has more WAL".to_owned(),
        LossRisk::NotPrimary => {
            let known = sync_state(&view.settings, view.binding_sync_state()?);
            format!("{known}, as far as {me} knows, and this adoption does not compare the members' WAL")
        }
        LossRisk::OthersMayHaveElected => {
            format!("the other members may have elected another primary after their last contact with {me}")
        }
    })
}

/// Refuses a forced adoption that has this risk.
pub(super) fn forced_refusal(view: &MemberView, risk: &str) -> ControlError {
    let me = view.settings.name(view.me());
    ControlError::new(
        CODE,
        format!("{me} may lack acknowledged commits: {risk}"),
        "bring the other members back, so that an election can decide; or add --accept-data-loss to give up those commits",
    )
}

/// Returns the warning for an adoption of `member` with `--accept-data-loss`, unless that member recorded the newest state.
pub(super) fn override_warning(view: &MemberView, member: MemberId) -> Option<String> {
    let state = view.binding_sync_state()?;
    // A member reports only one obstacle, so any other one may hide that its data has gone back.
    let has_gone_back = view.sync_standing_of(member).is_some_and(|standing| standing.obstacle.is_some());
    let (name, known) = (view.settings.name(member), sync_state(&view.settings, state));
    (state.primary != member || has_gone_back).then(|| {
        format!("Acknowledged commits may be lost: {known}, and {name} can fetch WAL only from the reachable members and the archive before its promotion.")
    })
}

/// Returns a warning if the strict policy will make commits wait after the adoption. `follow` standbys can follow at once.
pub(super) fn strict_warning(view: &MemberView, follow: usize) -> Option<String> {
    let state = view.sync_state().filter(|state| state.policy.strict)?;
    (follow < usize::from(state.reached.min(state.policy.standbys))).then(|| {
        "Commits will wait until enough standbys follow the new primary, because replication.policy is strict. To commit \
         without them, run `pgfo replication quorum --policy available` afterwards."
            .to_owned()
    })
}

/// Returns the number of members other than `member` that run a standby or keep WAL.
pub(super) fn followers(view: &MemberView, member: MemberId) -> usize {
    let follows = |other: &MemberId| {
        let is_standby = postgres_of(view, *other).is_some_and(|p| p.in_recovery == Some(true));
        is_standby || view.sync_standing_of(*other).is_some_and(|standing| standing.stored.is_some())
    };
    view.settings.ids().filter(|other| *other != member && view.votes(*other)).filter(follows).count()
}
