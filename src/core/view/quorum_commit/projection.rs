//! The shape of quorum commit for the model checker. It omits order numbers and record numbers, which are only identifiers.

use super::ORDER_TIMEOUTS;
use super::standbys::PATIENCE_DIVISOR;
use crate::view::instances::divergence_of;
use crate::{MemberView, Shape};

impl MemberView {
    pub(in crate::view) fn project_quorum_commit(&self, s: &mut Shape<'_>) {
        let own = &self.quorum_commit;
        if own.state.is_none() {
            return;
        }
        s.put("sync_state", (&own.state, own.flushed, own.learned_at > self.flushed, &own.accepted_by));
        let setting = &own.setting;
        let pending = setting.pending.as_ref();
        let timeout = ORDER_TIMEOUTS * self.settings.freeze_timeout.0;
        s.maybe("sync_setting", pending.map(|(_, at)| at.plus_nanos(timeout)));
        s.put("sync_setting", pending.map(|(order, _)| &order.change));
        s.put("sync_setting", (&setting.ordered, setting.failure.is_some(), &setting.applied));
        // The positions in a report are read only when it arrives.
        let report = setting.report.as_ref().map(|r| (&r.setting, r.in_recovery, r.fsync, r.delayed));
        s.put("sync_setting", (report, setting.postmaster, setting.is_in_doubt));
        self.project_standbys(s);
        let evidence = &own.evidence;
        // The reported positions are not read after a vote in their term, or after a freeze for a later term.
        let has_voted = self.voting.voted.is_some_and(|vote| vote.ask.term >= evidence.term);
        let is_open = !has_voted && self.voting.term_frozen <= evidence.term;
        s.put("sync_evidence", is_open.then_some((evidence.term, &evidence.reported)));
        s.put("sync_evidence", evidence.wal_end);
        s.put("sync_evidence", &evidence.fetched_from);
        s.put("sync_store", (&own.store, own.receives_from));
        for member in self.settings.others() {
            let Some(heartbeat) = self.peer(member).and_then(|peer| peer.heartbeat.as_ref()) else {
                continue;
            };
            let sync = &heartbeat.extensions.sync;
            s.put("sync_peer", (sync.version.number > 0, sync.version >= own.version(), sync.obstacle));
            let in_recovery = heartbeat.postgres.and_then(|p| p.in_recovery);
            s.put("sync_peer", (in_recovery, divergence_of(self, member).is_some()));
        }
    }

    fn project_standbys(&self, s: &mut Shape<'_>) {
        let (standbys, lease) = (&self.quorum_commit.standbys, self.settings.lease_duration.0);
        for (member, progress) in &standbys.progress {
            s.put("sync_standbys", (member, progress.flushed, progress.has_failed, progress.has_stalled));
            s.maybe("sync_standbys", progress.stuck_since.map(|at| at.plus_nanos(lease / PATIENCE_DIVISOR)));
            let quiet = if progress.has_stalled { lease } else { 0 };
            s.maybe("sync_standbys", progress.keeps_up_since.map(|at| at.plus_nanos(quiet)));
        }
        for (member, until) in standbys.excluded.iter().filter(|(_, until)| self.now < **until) {
            s.put("sync_standbys", member);
            s.instant("sync_standbys", *until);
        }
        s.put("sync_standbys", standbys.wal_end);
        s.instant("sync_standbys", standbys.follow_until);
    }
}
