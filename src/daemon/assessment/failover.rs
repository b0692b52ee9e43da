//! Reports the forecast for the loss of the primary's host.

use super::planned::Work;
use crate::health::exposure::momentary_loss;
use crate::health::facts::of_status;
use crate::health::local_status::StatusInputs;
use crate::health::names;
use crate::health::readiness::{bars_commits, effects, is_cut_off};
use crate::health::replication::election::{keeps_confirmed, keeps_guarantee};
use pgfo_api::assessment::{Blocker, BlockerKind, Failover};
use pgfo_api::status::{Member, Role, StatusReport};
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_operator::members::current;
use pgfo_operator::{Facts, PlannedWork, forecast};
use pgfo_system::finding::{Check, Effect};
use pgfo_system::runbook::Heading;

/// Returns whether a member can change its list of synchronous standbys without `ALTER SYSTEM`.
fn can_use_included_file(view: &MemberView, member: MemberId) -> bool {
    let obstacles =
        [Check::ConfigurationStuck, Check::CommandLine, Check::DataUnwritable, Check::CommitGuard];
    let mut found = view.readiness_of(member).into_iter().flat_map(|it| &it.found);
    !found.any(|it| !it.hint && obstacles.contains(&Check::of(it)))
}

pub(super) struct Prospects<'a> {
    view: &'a MemberView,
    status: &'a StatusReport,
    inputs: &'a StatusInputs,
    facts: Facts,
}

impl<'a> Prospects<'a> {
    pub(super) fn new(view: &'a MemberView, status: &'a StatusReport, inputs: &'a StatusInputs) -> Self {
        Self { view, status, inputs, facts: of_status(view, status.primary.is_some(), inputs) }
    }

    pub(super) fn now(&self) -> Failover {
        let view = self.view;
        let outcome = if self.status.out_of_touch {
            Err(pgfo_operator::Blocker::OutOfTouch)
        } else {
            forecast(view, &self.facts, &PlannedWork::default())
        };
        let lossless = outcome.is_ok() && keeps_guarantee(view);
        let loss_bytes = if lossless { Some(0) } else { momentary_loss(view, &self.facts) };
        let has_effect = |member, effect| effects(view, member).any(|it| it == effect);
        let unstartable = current(view).filter(|member| has_effect(*member, Effect::NoStart));
        Failover {
            possible: outcome.is_ok(),
            successor: outcome.as_ref().ok().map(|member| view.settings.name(*member).to_owned()),
            successor_differs: outcome.as_ref().is_ok_and(|member| view.data_differs(*member)),
            loss_bytes: loss_bytes.filter(|_| self.knows_primary()),
            lossless,
            keeps_confirmed: outcome.is_ok() && keeps_confirmed(view),
            blocker: outcome.err().map(|blocker| self.describe(blocker)),
            would_not_start: unstartable.map(|member| view.settings.name(member).to_owned()).collect(),
            needs_standbys: view.sync_state().is_some_and(|state| {
                state.rule.count() > 0
                    && has_effect(state.primary, Effect::NoReconfiguration)
                    && !can_use_included_file(view, state.primary)
            }),
        }
    }

    const fn knows_primary(&self) -> bool {
        self.status.primary.is_some() && !self.status.out_of_touch
    }

    /// Returns what would still prevent a failover after the planned work. A missing primary or quorum is a fault of its own.
    pub(super) fn blocker_after(&self, work: &[Work]) -> Option<Blocker> {
        if !self.knows_primary() {
            return None;
        }
        let members = || self.view.settings.ids();
        let explained = |heading| {
            members()
                .filter(|member| work.iter().any(|it| it.concerns(*member) && it.explains.contains(&heading)))
                .collect()
        };
        let planned = PlannedWork {
            ends_pause: work.iter().any(|it| it.explains.contains(&Heading::Paused)),
            instances: explained(Heading::PostgresDown),
            daemons: explained(Heading::NoHeartbeat),
            voters: members()
                .filter(|member| !work.is_empty() && self.inputs.is_settling(self.view, *member))
                .collect(),
        };
        // A host that shuts down for its maintenance reports its stopped parts.
        let mut facts = self.facts.clone();
        for found in [&mut facts.unpromotable, &mut facts.unserving] {
            found.retain(|member| !self.view.settings.is_in_maintenance(*member));
        }
        forecast(self.view, &facts, &planned).err().map(|blocker| self.describe(blocker))
    }

    fn describe(&self, blocker: pgfo_operator::Blocker) -> Blocker {
        use pgfo_operator::Blocker as Why;
        let (view, status) = (self.view, self.status);
        let (kind, what) = match blocker {
            Why::OutOfTouch => {
                (BlockerKind::OutOfTouch, format!("{} does not know the state of the cluster", status.member))
            }
            Why::NoPrimary => (BlockerKind::NoPrimary, "there is no primary".to_owned()),
            Why::Shadow => (BlockerKind::Shadow, "pgfo runs in shadow mode".to_owned()),
            Why::Paused => (BlockerKind::Paused, "the cluster is paused".to_owned()),
            Why::Manual => (BlockerKind::Manual, "the standbys are in manual mode".to_owned()),
            Why::LagMax => (BlockerKind::LagMax, self.no_standby()),
            Why::NoStandby => (BlockerKind::NoStandby, self.no_standby()),
            Why::Unserving(successor) => {
                let cut_off = is_cut_off(view, successor)
                    .then_some("the other members cannot connect to its PostgreSQL");
                let why = cut_off.or_else(|| bars_commits(view, successor)).unwrap_or_default();
                (
                    BlockerKind::NoStandby,
                    format!("{} would be elected, but {why}", view.settings.name(successor)),
                )
            }
            Why::MemberNeeded(needed) => (
                BlockerKind::MemberNeeded,
                format!("an acknowledged commit may be only on {}", names(view, &needed)),
            ),
            Why::NoQuorum(left) => {
                let (primary, voters, needed) =
                    (status.primary.as_deref().unwrap_or_default(), status.voters, status.quorum);
                (
                    BlockerKind::NoQuorum,
                    format!(
                        "without the host of {primary}, {left} of {voters} voters could vote, and {needed} are needed"
                    ),
                )
            }
        };
        Blocker { kind, what }
    }

    fn no_standby(&self) -> String {
        let is_standby = |(id, member): &(MemberId, &Member)| {
            member.role != Role::Witness && self.view.primary() != Some(*id)
        };
        let describe = |(_, member): (MemberId, &Member)| {
            format!(
                "{}: {}",
                member.name,
                member.unelectable_because.as_deref().unwrap_or("it is unreachable")
            )
        };
        let described: Vec<String> =
            current(self.view).zip(&self.status.members).filter(is_standby).map(describe).collect();
        if described.is_empty() {
            "there is no standby".to_owned()
        } else {
            format!("no standby can be promoted ({})", described.join("; "))
        }
    }
}
