//! E14: a standby does not take over while a reachable old primary has far more WAL. The old primary's daemon announces the end
//! of its WAL in its heartbeats, for as long as its PostgreSQL instance is expected to come back. The other members compare
//! their positions with it.

use super::MemberView;
use crate::{BootNanos, Nanos, Origin, Plant, planted};
use pgfo_events::{
    Decision, Event, Heartbeat, Lsn, MemberId, Observation, Position, StartOutcome, Timeline, Unelectable,
};
use serde::{Deserialize, Serialize};

/// A standby may lack this much of a reachable old primary's WAL and still take over: one segment of the default size.
pub const TAKEOVER_GAP_MAX: u64 = 16 * 1024 * 1024;
/// The old primary has this long to have a running postmaster again. Its unit may use half of that (E12).
pub const RESTART_WAIT: Nanos = Nanos::from_millis(60_000);
/// A restarted postmaster may replay WAL until this much time has passed in total.
const RECOVERY_WAIT: Nanos = Nanos::from_millis(900_000);

/// The outage of the announced primary, as its own member knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Outage {
    /// When the outage began. If it began during a pause, this is the end of that pause.
    since: BootNanos,
    wal: Wal,
    /// When PostgreSQL was found cleanly stopped, if it has not been started or modified since.
    stopped_at: Option<BootNanos>,
    /// Whether a postmaster was started during the outage.
    restarted: bool,
    /// Whether this daemon has ordered a start during the outage.
    start_ordered: bool,
}

/// What the data directory says about the end of the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Wal {
    #[default]
    Unread,
    EndsAt(Lsn),
    /// The directory holds no data that could be started.
    Gone,
}

impl MemberView {
    /// Folds a record that the rest of the view has folded already.
    pub(super) fn track_outage(&mut self, event: &Event) {
        // Only a frozen position is exact enough to be measured against the true end of the old primary's WAL.
        // A small gap is normal under load and need not hold a commit; the old primary counts its commits later (R5).
        let tolerated = self.settings.lag_bytes_max.map_or(TAKEOVER_GAP_MAX, |max| max.min(TAKEOVER_GAP_MAX));
        if let Some(own) = self.frozen_at().and_then(|frozen| frozen.lsn)
            && let Some(Err(Unelectable::Restarting { wal_end })) =
                self.old_primary_heartbeat().map(|h| h.electable)
            && wal_end.bytes_since(own) > tolerated
        {
            self.primary_status.primary_lsn =
                self.primary_status.primary_lsn.max(Some((self.announced_term(), wal_end)));
        }
        let down = self.local.runs == Some(false) || self.leadership.tenure.is_none() && !self.settled();
        if !down || self.primary() != Some(self.me()) {
            self.instance.outage = None;
            return;
        }
        let begun = Outage { since: self.now, ..Outage::default() };
        let outage = self.instance.outage.get_or_insert(begun);
        if self.pauses.paused.is_some() {
            outage.since = self.now;
        }
        let observation = match event {
            Event::Observed(observation) => observation,
            Event::Decided(Decision::StartOrdered { .. }) if !outage.start_ordered => {
                // After a clean stop, the time for the restart begins with the first attempt.
                outage.since = outage.stopped_at.map_or(outage.since, |_| self.now);
                outage.start_ordered = true;
                return;
            }
            Event::Decided(_) => return,
        };
        match observation {
            Observation::ProcessStarted(_) => *outage = begun,
            Observation::WalEndRead { end } => outage.wal = end.map_or(Wal::Gone, Wal::EndsAt),
            Observation::PostgresLeft { clean_shutdown, end } => {
                outage.wal = end.map_or(outage.wal, Wal::EndsAt);
                outage.stopped_at = clean_shutdown.then_some(self.now);
            }
            Observation::PostmasterSeen { .. } => (outage.stopped_at, outage.restarted) = (None, true),
            Observation::StartCompleted { outcome: StartOutcome::Touched { .. } } => outage.stopped_at = None,
            _ => {}
        }
    }

    /// Returns where the WAL of this member ends, while it is the old primary and its PostgreSQL is expected back.
    pub fn returning_wal_end(&self) -> Option<Lsn> {
        let (outage, winner) = self.instance.outage.zip(self.announced())?;
        let waited = self.now.nanos_since(outage.since);
        let recovers = outage.restarted && self.local.runs == Some(true) && waited < RECOVERY_WAIT.0;
        // Cleanly stopped data is intact until a start fails. systemd does not start a unit that the operator stopped.
        let stopped = outage.stopped_at.is_some() && (self.instance.unit.is_some() || !outage.start_ordered);
        let intact = self.origin() == Origin::Announced(winner.lineage) && !self.is_unidentified();
        let expected = waited < RESTART_WAIT.0 || recovers || stopped;
        if !expected || !intact || !self.registered() || self.is_writable() {
            return None;
        }
        match outage.wal {
            Wal::EndsAt(end) => Some(end),
            Wal::Unread => {
                self.primary_status.primary_lsn.filter(|(term, _)| *term == winner.term).map(|(_, lsn)| lsn)
            }
            Wal::Gone => None,
        }
    }

    /// Returns this member's electability as its heartbeats report it.
    pub fn electable_in_heartbeat(&self) -> Result<(), Unelectable> {
        match self.returning_wal_end() {
            Some(wal_end) => Err(Unelectable::Restarting { wal_end }),
            None => self.electable_or_not_serving(),
        }
    }

    /// Returns where the WAL of the restarting old primary ends, whichever member that is.
    pub(crate) fn announced_wal_end(&self) -> Option<Lsn> {
        match self.old_primary_heartbeat().map(|h| h.electable) {
            Some(Err(Unelectable::Restarting { wal_end })) => Some(wal_end),
            _ => self.returning_wal_end(),
        }
    }

    /// Returns the old primary and the end of its WAL, if it is restarting and far ahead of `lsn`.
    pub fn restarting_far_ahead(&self, lsn: Lsn) -> Option<(MemberId, Lsn)> {
        let (primary, end) = self.primary().zip(self.announced_wal_end())?;
        (is_far_ahead(end, lsn) && !self.proof_replaces_wait()).then_some((primary, end))
    }

    /// Returns the old primary and the end of its WAL, if it is another member, runs as a standby, and is far ahead of `lsn`.
    pub fn standby_far_ahead(&self, lsn: Lsn) -> Option<(MemberId, Lsn)> {
        let (winner, heartbeat) = self.announced().zip(self.old_primary_heartbeat())?;
        // Any other reason means that its data is not, or may not be, the cluster's.
        let usable = matches!(
            heartbeat.electable,
            Ok(())
                | Err(Unelectable::PriorityZero
                    | Unelectable::Passive
                    | Unelectable::Manual
                    | Unelectable::PromotionFailed
                    | Unelectable::Unguarded
                    | Unelectable::BeingRemoved
                    | Unelectable::LogStalled
                    | Unelectable::Quarantined)
        );
        let end = standby_lsn(heartbeat, winner.lineage.timeline).filter(|_| usable)?;
        (is_far_ahead(end, lsn) && !self.proof_replaces_wait()).then_some((winner.primary, end))
    }

    /// Q3: with quorum commit, a candidate waits for the old primary exactly if its proof needs that member.
    fn proof_replaces_wait(&self) -> bool {
        if planted(Plant::AwaitsFormerPrimary) {
            return false;
        }
        self.binding_sync_state().is_some()
    }

    /// Returns when this old primary was found cleanly stopped, if it has to be started because no standby may take over.
    pub fn stopped_though_needed(&self) -> Option<BootNanos> {
        let stopped_at = self.instance.outage?.stopped_at.filter(|_| self.settings.automatic)?;
        let end = self.returning_wal_end()?;
        // A standby that has not streamed since the last promotion is still on an earlier timeline.
        let gap = |h: &Heartbeat| Some(is_far_ahead(end, standby_lsn(h, h.postgres?.timeline?)?));
        let standbys = self.settings.others().filter_map(|m| self.heartbeat(m));
        let mut gaps = standbys.filter_map(|h| Some((h, gap(h)?)));
        let any_stale = gaps.clone().any(|(_, stale)| stale);
        (any_stale && gaps.all(|(h, stale)| stale || h.electable.is_err())).then_some(stopped_at)
    }

    /// E7: returns a standby that is not elected automatically, and whose WAL would bring this member within `failover.lag_max`.
    pub fn source_within_lag_max(&self) -> Option<(MemberId, Lsn)> {
        let may_run =
            self.settings.automatic && self.needs_naming().is_none() && self.unannounced_timeline().is_none();
        let (limit, (_, primary)) =
            self.settings.lag_bytes_max.zip(self.primary_status.primary_lsn).filter(|_| may_run)?;
        let timeline =
            self.lineage().filter(|own| self.announced().is_some_and(|a| a.lineage == *own))?.timeline;
        self.settings.others().find_map(|member| {
            let never_runs = |h: &&Heartbeat| {
                matches!(
                    h.electable,
                    Err(Unelectable::PriorityZero | Unelectable::Passive | Unelectable::Manual)
                )
                // E22: such a member lets a sound one try first.
                || h.electable.is_ok() && self.data_differs(member) && !self.data_differs(self.me())
            };
            let lsn = standby_lsn(self.heartbeat(member).filter(never_runs)?, timeline)?;
            (primary.bytes_since(lsn) <= limit).then_some((member, lsn))
        })
    }

    /// E12: returns a member that has reconnected within the last lease, is electable, and has more WAL than the candidate. The
    /// candidate may not reach that member yet.
    pub fn returned_ahead(&self, candidate: MemberId, position: Position) -> Option<(MemberId, Lsn)> {
        let recent = |at: BootNanos| at.0 > 0 && self.now.nanos_since(at) < self.settings.lease_duration.0;
        let ahead = |member: MemberId| {
            self.peer(member).filter(|p| recent(p.connected_at))?;
            let heartbeat = self.heartbeat(member).filter(|h| h.electable.is_ok())?;
            let lsn = standby_lsn(heartbeat, position.lineage.timeline)?;
            (lsn > position.lsn).then_some((member, lsn))
        };
        let others = self.settings.others().filter(|m| *m != candidate);
        let passed_over = planted(Plant::ReturnedPassedOver) || planted(Plant::MissingPassedOver);
        others.filter(|_| !passed_over).find_map(ahead)
    }

    fn old_primary_heartbeat(&self) -> Option<&Heartbeat> {
        let winner = self.announced()?;
        self.heartbeat(winner.primary).filter(|heard| {
            let named = heard.announced.map(|it| it.term);
            // E8: a winner's heartbeats name its announcement only once it knows of the flush. PostgreSQL may crash before that.
            let is_early = named < Some(winner.term)
                && heard.term_seen >= winner.term
                && matches!(heard.electable, Err(Unelectable::Restarting { .. }));
            named == Some(winner.term) || is_early
        })
    }
}

fn is_far_ahead(end: Lsn, of: Lsn) -> bool {
    end.bytes_since(of) > TAKEOVER_GAP_MAX && !planted(Plant::StaleStandbyTakesOver)
}

/// Returns how much WAL a member has, if its PostgreSQL is a standby on that timeline.
fn standby_lsn(heartbeat: &Heartbeat, timeline: Timeline) -> Option<Lsn> {
    let postgres =
        heartbeat.postgres.filter(|p| p.in_recovery == Some(true) && p.timeline == Some(timeline))?;
    postgres.received.max(postgres.replayed)
}
