//! The shape of quorum commit for the model checker. It omits order numbers and record numbers, which are only identifiers.

use crate::core::{MemberView, Shape};

impl MemberView {
    pub(in crate::core::view) fn project_quorum_commit(&self, s: &mut Shape<'_>) {
        let own = &self.quorum_commit;
        if own.state.is_none() {
            return;
        }
        s.put("sync_state", (&own.state, own.flushed, own.learned_at > self.flushed, &own.accepted_by));
        let setting = &own.setting;
        let pending = setting.pending.as_ref().map(|(order, _)| &order.change);
        s.put("sync_setting", (pending, &setting.ordered, setting.failure.is_some(), &setting.applied));
        s.put("sync_setting", (&setting.report, setting.postmaster, setting.is_in_doubt));
        for (member, progress) in &own.standbys.progress {
            let flags = (progress.has_failed, progress.has_stalled, progress.keeps_up_since.is_some());
            s.put("sync_standbys", (member, progress.flushed, progress.stuck_since.is_some(), flags));
        }
        s.put("sync_standbys", own.standbys.wal_end);
        let evidence = &own.evidence;
        s.put("sync_evidence", (evidence.term, &evidence.reported, evidence.proven, evidence.wal_end));
        s.put("sync_evidence", (evidence.high_water, evidence.gone_back.map(|gone| gone.until)));
        s.put("sync_evidence", &evidence.fetched_from);
        s.put("sync_store", (&own.store, own.receives_from));
        for heartbeat in self.peers.iter().filter_map(|peer| peer.heartbeat.as_ref()) {
            let sync = &heartbeat.extensions.sync;
            s.put("sync_peer", (sync.version.number > 0, sync.version >= own.version(), sync.obstacle));
        }
    }
}
