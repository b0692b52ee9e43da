//! Predicts the election that would follow if the primary's host failed now.

use super::planned::Work;
use crate::health::exposure::{is_behind_for_long, momentary_loss};
use crate::health::local_status::StatusInputs;
use crate::health::readiness::{bars_commits, bars_promotion, cannot_freeze, effects, is_cut_off};
use crate::health::replication::election::{is_lossless, would_await};
use pgfo_api::assessment::{Blocker, BlockerKind, Failover};
use pgfo_api::status::{Member, Role, State, StatusReport};
use pgfo_core::MemberView;
use pgfo_core::instances::postgres_of;
use pgfo_events::{MemberId, Position, Refusal, Unelectable};
use pgfo_story::listed;
use pgfo_system::finding::Effect;
use pgfo_system::runbook::Heading;

pub(super) struct Prospects<'a> {
    pub(super) view: &'a MemberView,
    pub(super) status: &'a StatusReport,
    pub(super) inputs: &'a StatusInputs,
}

impl Prospects<'_> {
    pub(super) fn now(&self) -> Failover {
        let blocker = match &self.status.primary {
            _ if self.status.out_of_touch => {
                let what = format!("{} does not know the state of the cluster", self.status.member);
                Some(Blocker { kind: BlockerKind::OutOfTouch, what })
            }
            None => Some(Blocker { kind: BlockerKind::NoPrimary, what: "there is no primary".to_owned() }),
            Some(_) => self.blocker(&[]),
        };
        let successor = self.successor().filter(|_| blocker.is_none());
        let is_known = self.status.primary.is_some() && !self.status.out_of_touch;
        let lossless = successor.is_some() && is_lossless(self.view);
        let loss_bytes = if lossless { Some(0) } else { momentary_loss(self.view, self.members()) };
        Failover {
            possible: successor.is_some(),
            successor: successor.map(|member| self.view.settings.name(member).to_owned()),
            loss_bytes: loss_bytes.filter(|_| is_known),
            lossless,
            blocker,
            would_not_start: self
                .members()
                .filter(|(id, _)| self.has_effect(*id, Effect::NoStart))
                .map(|(_, m)| m.name.clone())
                .collect(),
            needs_standbys: self.view.sync_state().is_some_and(|state| {
                state.rule.count() > 0 && self.has_effect(state.primary, Effect::NoReconfiguration)
            }),
        }
    }

    fn has_effect(&self, member: MemberId, effect: Effect) -> bool {
        effects(self.view, member).any(|it| it == effect)
    }

    /// Returns what would still prevent a failover after the planned work. A missing primary or quorum is a fault of its own.
    pub(super) fn blocker_after(&self, work: &[Work]) -> Option<Blocker> {
        self.status.primary.as_ref().filter(|_| !self.status.out_of_touch).and_then(|_| self.blocker(work))
    }

    /// Returns the current members.
    fn members(&self) -> impl Iterator<Item = (MemberId, &Member)> + Clone {
        self.view.settings.ids().filter(|id| !self.view.has_left(*id)).zip(&self.status.members)
    }

    /// Returns the members that have data, except for the primary.
    fn standbys(&self) -> impl Iterator<Item = (MemberId, &Member)> + Clone {
        self.members().filter(|(id, m)| m.role != Role::Witness && self.view.primary() != Some(*id))
    }

    fn electable(&self, member: MemberId) -> Option<Result<(), Unelectable>> {
        let view = self.view;
        if member == view.me() { Some(view.electable()) } else { view.heartbeat(member).map(|h| h.electable) }
    }

    fn blocker(&self, work: &[Work]) -> Option<Blocker> {
        let view = self.view;
        let blocker = |kind, what: &str| Some(Blocker { kind, what: what.to_owned() });
        let is_pause_planned = work.iter().any(|work| work.explains.contains(&Heading::Paused));
        let returns =
            |member, heading| work.iter().any(|w| w.concerns(member) && w.explains.contains(&heading));
        if view.settings.is_shadow() {
            return blocker(BlockerKind::Shadow, "pgfo runs in shadow mode");
        }
        if view.pause_known().is_some() && !is_pause_planned {
            return blocker(BlockerKind::Paused, "the cluster is paused");
        }
        let is_awaited = |(id, m): (MemberId, &Member)| {
            let is_paused = is_pause_planned && self.electable(id) == Some(Err(Unelectable::Paused));
            let is_away = returns(id, Heading::PostgresDown)
                && (m.state != State::NoHeartbeat || returns(id, Heading::NoHeartbeat));
            (is_paused || is_away) && self.may_run(id, m)
        };
        let successor = self.successor();
        if successor.is_none() && !self.standbys().any(is_awaited) {
            return Some(self.no_candidate());
        }
        // Its promotion would succeed, so the election would not move on to another standby.
        let cut_off =
            |id| is_cut_off(view, id).then_some("the other members cannot connect to its PostgreSQL");
        if let Some((successor, why)) =
            successor.and_then(|id| Some((id, cut_off(id).or_else(|| bars_commits(view, id))?)))
        {
            let what = format!("{} would be elected, but {why}", view.settings.name(successor));
            return blocker(BlockerKind::NoStandby, &what);
        }
        let survives = |member: MemberId| {
            let ability = match member == view.me() {
                true => Some(view.ability()),
                false => view.heartbeat(member).map(|heartbeat| heartbeat.able),
            };
            let is_awaited = is_pause_planned && ability == Some(Err(Refusal::Paused))
                || returns(member, Heading::NoHeartbeat)
                || !work.is_empty() && self.inputs.is_settling(view, member);
            view.primary() != Some(member)
                && (ability == Some(Ok(())) && !cannot_freeze(view, member) || is_awaited)
        };
        if view.is_quorum(survives) {
            let needed = would_await(view, |_| false).or_else(|| Some(vec![view.passive_primary()?]))?;
            let needed: Vec<&str> = needed.iter().map(|member| view.settings.name(*member)).collect();
            let what = format!("an acknowledged commit may be only on {}", listed(&needed));
            return blocker(BlockerKind::MemberNeeded, &what);
        }
        let left = view.settings.ids().filter(|m| view.settings.votes(*m) && survives(*m)).count();
        let what = format!(
            "without the host of {}, {left} of {} voters could vote, and {} are needed",
            self.status.primary.as_deref().unwrap_or_default(),
            self.status.voters,
            self.status.quorum
        );
        blocker(BlockerKind::NoQuorum, &what)
    }

    /// Returns whether a standby's configuration lets it take over. A temporary reason in its heartbeat hides these reasons.
    fn may_run(&self, id: MemberId, member: &Member) -> bool {
        self.view.settings.automatic
            && member.priority != Some(0)
            && !member.passive
            && bars_promotion(self.view, id).is_none()
            && !self.inputs.obstacles.get(&id).is_some_and(|obstacle| obstacle.prevents_promotion())
    }

    fn no_candidate(&self) -> Blocker {
        let reasons = || self.standbys().filter_map(|(id, _)| self.electable(id)?.err());
        let is_lagging = |why| matches!(why, Unelectable::Lagging { .. });
        let is_manual =
            |why| why == Unelectable::Manual || why == Unelectable::Paused && !self.view.settings.automatic;
        if reasons().any(is_manual) {
            return Blocker { kind: BlockerKind::Manual, what: "the standbys are in manual mode".to_owned() };
        }
        let describe = |(_, m): (MemberId, &Member)| {
            format!("{}: {}", m.name, m.unelectable_because.as_deref().unwrap_or("it is unreachable"))
        };
        let described: Vec<String> = self.standbys().map(describe).collect();
        Blocker {
            kind: if reasons().any(is_lagging) { BlockerKind::LagMax } else { BlockerKind::NoStandby },
            what: match described.is_empty() {
                true => "there is no standby".to_owned(),
                false => format!("no standby can be promoted ({})", described.join("; ")),
            },
        }
    }

    /// Returns the standby that the election ranks first (E5), among those whose promotion would succeed.
    fn successor(&self) -> Option<MemberId> {
        let is_candidate = |(id, m): &(MemberId, &Member)| {
            (m.electable == Some(true) || self.can_catch_up(*id, m)) && !self.view.is_being_removed(*id)
        };
        let copies =
            self.standbys().filter(is_candidate).map(|(id, m)| self.view.contender(id, self.position(id, m)));
        self.view.forecast(copies).favorite()
    }

    /// E7: a standby beyond `failover.lag_max` first fetches the WAL of a standby that is not elected automatically.
    fn can_catch_up(&self, id: MemberId, member: &Member) -> bool {
        let limit = self.view.settings.lag_bytes_max;
        let is_source = |(other, m): (MemberId, &Member)| {
            matches!(
                self.electable(other),
                Some(Err(Unelectable::PriorityZero | Unelectable::Passive | Unelectable::Manual))
            ) && m.lag_bytes.zip(limit).is_some_and(|(lag, limit)| lag <= limit)
        };
        matches!(self.electable(id), Some(Err(Unelectable::Lagging { .. })))
            && self.may_run(id, member)
            && self.standbys().any(is_source)
    }

    /// Returns the position that a standby would report in the election. The heartbeats have different ages, so all standbys
    /// that keep up with the primary are placed at its position.
    fn position(&self, id: MemberId, member: &Member) -> Option<Position> {
        let (view, postgres) = (self.view, postgres_of(self.view, id)?);
        let own = postgres.received.max(postgres.replayed)?;
        let keeps_up = member.state == State::Streaming && !is_behind_for_long(view, own);
        let primary = view.primary_status.primary_lsn.map(|(_, lsn)| lsn);
        let lsn = primary.map_or(own, |primary| if keeps_up { primary } else { own.min(primary) });
        Some(Position { lineage: view.announced()?.lineage, lsn })
    }
}
