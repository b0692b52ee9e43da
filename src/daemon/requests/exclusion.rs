//! The daemon's side of planned work under quorum commit (Q7): asks the primary to exclude a member from the synchronous standbys,
//! and recognizes when commits no longer wait for that member, and when it confirms them again. It decides nothing.

use super::goal::{Delivery, Goal, Prepared, Step};
use crate::health::instances::takes_writes;
use crate::member_list::unknown;
use pgfo_actors::postgres_of;
use pgfo_api::exclusion::{EXCLUDED_FOR, Impact, STRICT_REMEDY};
use pgfo_api::requests::{Done, Receipt};
use pgfo_config::Config;
use pgfo_core::{BootNanos, MemberView, Nanos};
use pgfo_events::{MemberId, OperatorRequest, SyncObstacle, SyncPolicy, SyncRule, SyncState};
use pgfo_story::sync_obstacle;
use pgfo_system::control::ControlError;

/// The synchronous standbys, as the primary reports them.
pub(super) struct Standbys {
    pub(super) policy: SyncPolicy,
    /// The number of confirmations below which commits wait.
    pub(super) required: usize,
    /// The members that the primary's setting or the synchronous state names.
    pub(super) named: Vec<MemberId>,
    /// The members that stream from the primary and keep up, whether or not they are named.
    pub(super) streaming: Vec<MemberId>,
    /// The primary's setting. It is `None` while it changes.
    pub(super) applied: Option<SyncRule>,
}

impl Standbys {
    /// Returns `None` in asynchronous mode, and unless the primary's daemon reports that its PostgreSQL accepts writes.
    pub(super) fn of(view: &MemberView) -> Option<Self> {
        let state = view.sync_state()?;
        let standing =
            view.sync_standing_of(view.primary().filter(|primary| takes_writes(view, *primary))?)?;
        Some(Self::new(state, standing.applied, standing.confirming))
    }

    fn new(state: &SyncState, applied: Option<SyncRule>, streaming: Vec<MemberId>) -> Self {
        let policy = state.policy;
        let required = if policy.strict { usize::from(state.reached.min(policy.standbys)) } else { 0 };
        let named = [state.rule.standbys(), applied.as_ref().map_or(&[], SyncRule::standbys)].concat();
        Self { policy, required, named, streaming, applied }
    }

    pub(super) fn confirms(&self, member: MemberId) -> bool {
        self.named.contains(&member) && self.streaming.contains(&member)
    }

    /// Returns the number of members other than `member` that confirm commits.
    pub(super) fn remaining_without(&self, member: MemberId) -> usize {
        self.streaming.iter().filter(|other| **other != member && self.confirms(**other)).count()
    }

    /// Returns whether the primary's setting is in effect, and enough standbys stream to satisfy it.
    pub(super) fn acknowledges(&self) -> bool {
        let Some(SyncRule::Any { count, standbys }) = &self.applied else { return false };
        standbys.iter().filter(|member| self.streaming.contains(member)).count() >= usize::from(*count)
    }

    /// Returns whether the strict policy forbids the work. A standby that has already failed may be restarted or rebuilt, but
    /// its removal would lower the number of copies for good.
    fn needs(&self, member: MemberId, permanent: bool) -> bool {
        let counts = self.confirms(member) || permanent && self.named.contains(&member);
        counts && self.remaining_without(member) < self.required
    }

    /// Returns whether it makes no difference to the commits if this member stops. The strict policy keeps the name of a failed
    /// standby that has no replacement.
    fn can_spare(&self, member: MemberId) -> bool {
        let is_kept = self.policy.strict && !self.streaming.contains(&member);
        self.applied.is_some() && (!self.named.contains(&member) || is_kept)
    }
}

/// Prepares the exclusion of a member. With `permanent`, the member will not confirm commits after the work either.
pub(super) fn exclude(
    name: &str,
    permanent: bool,
    dry_run: bool,
    view: &MemberView,
    config: &Config,
) -> Result<Prepared, ControlError> {
    let member = config.membership.id_of(name).ok_or_else(|| unknown(name, config))?;
    let impact = impact(member, permanent, view)?;
    let requests = impact.excludes && !dry_run;
    let receipt = Receipt::Exclusion(impact);
    if !requests {
        return Ok(Prepared::only(receipt));
    }
    let request = OperatorRequest::ExcludeFromSync { member, lasts: EXCLUDED_FOR };
    Ok(Prepared::new(receipt, request, Goal::Exclusion { member, accepted_at: None }))
}

fn impact(member: MemberId, permanent: bool, view: &MemberView) -> Result<Impact, ControlError> {
    let other = |primary: &MemberId| *primary != member && !view.has_left(view.me());
    let Some(primary) = view.primary().filter(other).filter(|_| view.sync_state().is_some()) else {
        return Ok(Impact::default());
    };
    let Some(standbys) = Standbys::of(view) else {
        return require_unneeded(member, primary, view).map(|()| Impact::default());
    };
    let (name, primary) = (view.settings.name(member), view.settings.name(primary));
    if standbys.needs(member, permanent) {
        return Err(needed_for_commits(name));
    }
    let (confirms, is_named) = (standbys.confirms(member), standbys.named.contains(&member));
    let (remaining, wanted) = (standbys.remaining_without(member), usize::from(standbys.policy.standbys));
    let is_affected = confirms || permanent && (is_named || !view.settings.is_witness(member));
    let until = match permanent {
        true => "until another standby confirms them".to_owned(),
        false => format!("until {name} is back"),
    };
    let warning = (is_affected && remaining < wanted && remaining >= standbys.required).then(|| match remaining {
        0 => format!(
            "without {name}, commits have only one copy, on {primary}, {until}; if {primary} is lost meanwhile, no standby \
             takes over automatically"
        ),
        _ => format!("without {name}, commits have {} copies instead of {}, {until}", remaining + 1, wanted + 1),
    });
    // A member that streams may be named at any moment.
    let excludes = !standbys.can_spare(member) || standbys.streaming.contains(&member);
    Ok(Impact { excludes, confirms, warning })
}

/// Returns the copies of each commit while a member is away, if they are fewer than the policy asks for. A standby replaces the primary.
///
/// # Errors
/// Refuses if commits would wait.
pub(crate) fn copies_without(member: MemberId, view: &MemberView) -> Result<Option<usize>, ControlError> {
    let Some(standbys) = Standbys::of(view) else { return Ok(None) };
    let is_primary = view.primary() == Some(member);
    let remaining = standbys.remaining_without(member).saturating_sub(is_primary.into());
    if (is_primary || standbys.confirms(member)) && remaining < standbys.required {
        return Err(needed_for_commits(view.settings.name(member)));
    }
    Ok((remaining < usize::from(standbys.policy.standbys)).then_some(remaining + 1))
}

fn needed_for_commits(name: &str) -> ControlError {
    let why =
        format!("replication.policy is strict, and no other standby can confirm commits in place of {name}");
    ControlError::new("needed-for-commits", why, STRICT_REMEDY)
}

/// Refuses if the primary keeps running without its daemon, and its last known setting cannot do without this member.
fn require_unneeded(member: MemberId, primary: MemberId, view: &MemberView) -> Result<(), ControlError> {
    let runs_alone =
        view.pause_known().is_some() && !view.reaches(primary) && !view.primary_status.verdict.is_down();
    let last = view.peer(primary).and_then(|peer| peer.heartbeat.as_ref()?.extensions.sync.applied.as_ref());
    let is_needed = |rule: &SyncRule| {
        rule.standbys().contains(&member) && rule.standbys().len() <= usize::from(rule.count())
    };
    let streams = postgres_of(view, member).is_some_and(|postgres| postgres.streaming);
    if !runs_alone || !streams || !last.is_some_and(is_needed) {
        return Ok(());
    }
    let (name, primary) = (view.settings.name(member), view.settings.name(primary));
    Err(ControlError::new(
        "needed-for-commits",
        format!(
            "commits would wait for {name}, because the daemon of the primary {primary} is stopped and cannot exclude it"
        ),
        format!("start the daemon of {primary}"),
    ))
}

/// An exclusion is done when the primary, after accepting it, reports a setting that can spare the member.
pub(super) fn exclusion_step(
    member: MemberId,
    accepted_at: &mut Option<BootNanos>,
    delivery: Delivery,
    view: &MemberView,
) -> Step {
    let name = view.settings.name(member);
    if view.primary() == Some(member) {
        return Step::refused(format!("{name} has become the primary"));
    }
    if delivery == Delivery::Accepted {
        accepted_at.get_or_insert(view.now);
    }
    let is_reported_since = |at: BootNanos| {
        let heard =
            |primary| primary == view.me() || view.peer(primary).is_some_and(|peer| peer.heard_at > at);
        view.primary().is_some_and(heard)
    };
    let is_spared = Standbys::of(view).is_some_and(|standbys| standbys.can_spare(member));
    if view.sync_state().is_none() || is_spared && accepted_at.is_some_and(is_reported_since) {
        return Step::done(Done::Acknowledged);
    }
    Step::Waiting(format!("the primary has not taken {name} out of synchronous_standby_names"))
}

/// Prepares a new end for an exclusion.
pub(super) fn extend(name: &str, lasts: Nanos, config: &Config) -> Result<Prepared, ControlError> {
    let member = config.membership.id_of(name).ok_or_else(|| unknown(name, config))?;
    let request = OperatorRequest::ExcludeFromSync { member, lasts: lasts.min(EXCLUDED_FOR) };
    Ok(Prepared::new(Receipt::Empty, request, Goal::Acknowledgement))
}

/// Awaits that a member is a synchronous standby.
pub(super) fn await_confirming(name: &str, config: &Config) -> Result<Prepared, ControlError> {
    let member = config.membership.id_of(name).ok_or_else(|| unknown(name, config))?;
    Ok(Prepared { goal: Some(Goal::Confirming(member)), ..Prepared::only(Receipt::Empty) })
}

/// A member is back when commits count on it, and a failover can too. The wait also ends if it cannot confirm commits any more.
pub(super) fn confirming_step(member: MemberId, view: &MemberView, config: &Config) -> Step {
    let obstacle = view.sync_standing_of(member).and_then(|standing| standing.obstacle);
    let has_upstream = config.membership.iter().any(|(id, listed)| {
        let upstream = listed.upstream.as_ref().and_then(|upstream| config.membership.id_of(upstream));
        id == member && upstream.is_some() && upstream != view.primary()
    });
    let is_other_kind = view.primary() == Some(member)
        || !view.votes(member)
        || view.settings.is_in_maintenance(member)
        || has_upstream
        || view.primary().is_some_and(|primary| view.is_second_choice(member, primary) && obstacle.is_none())
        || matches!(obstacle, Some(SyncObstacle::OptedOut | SyncObstacle::Delayed | SyncObstacle::FsyncOff));
    let is_back = Standbys::of(view).is_some_and(|standbys| {
        let is_applied = standbys.applied.as_ref().is_some_and(|rule| rule.standbys().contains(&member));
        // Q6: during a pause, the synchronous state names no standby.
        is_applied && standbys.confirms(member) && (view.is_synchronous(member) || view.is_pausing())
    });
    if view.sync_state().is_none() || is_other_kind || is_back {
        return Step::done(Done::Acknowledged);
    }
    let why = obstacle.map_or_else(String::new, |why| format!(", because {}", sync_obstacle(why)));
    Step::Waiting(format!(
        "{} does not confirm commits yet{why}; see `pgfo status`",
        view.settings.name(member)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_events::{SyncVersion, Term};

    const B: MemberId = MemberId(1);
    const C: MemberId = MemberId(2);

    fn standbys(strict: bool, named: &[MemberId], streaming: &[MemberId]) -> Standbys {
        let rule = SyncRule::any(u8::from(!named.is_empty()), named.to_vec());
        let state = SyncState {
            version: SyncVersion::default(),
            primary: MemberId(0),
            policy: SyncPolicy { standbys: 1, strict, other_location: false, edition: 0 },
            rule: rule.clone(),
            floor: None,
            reached: 1,
            lossless_since: Term(1),
        };
        Standbys::new(&state, Some(rule), streaming.to_vec())
    }

    #[test]
    fn the_strict_policy_needs_its_last_standby() {
        assert!(standbys(true, &[B], &[B]).needs(B, false));
        assert!(standbys(true, &[B], &[B, C]).needs(B, false), "a standby that is not named replaces none");
        assert!(standbys(true, &[B, C], &[B]).needs(B, false), "a failed standby replaces none");
        assert!(!standbys(true, &[B, C], &[B, C]).needs(B, true));
        assert!(!standbys(false, &[B], &[B]).needs(B, true));
    }

    #[test]
    fn a_failed_standby_may_be_repaired_but_not_removed_under_the_strict_policy() {
        let waiting = standbys(true, &[B], &[]);
        assert!(!waiting.acknowledges());
        assert!(!waiting.needs(B, false) && waiting.can_spare(B));
        assert!(waiting.needs(B, true));
    }

    #[test]
    fn a_member_is_spared_once_the_setting_without_it_is_in_effect() {
        assert!(!standbys(false, &[B, C], &[B, C]).can_spare(B));
        assert!(standbys(false, &[C], &[B, C]).can_spare(B));
        assert!(!Standbys { applied: None, ..standbys(false, &[C], &[B, C]) }.can_spare(B));
        assert!(standbys(false, &[], &[B]).acknowledges());
    }
}
