//! Simulates the WAL in the archive, and a standby's search for WAL of its own timeline (E20). This module makes no decisions.

use super::postgres::{BranchId, Process};
use super::queue::Happening;
use super::world::World;
use pgfo_core::{Nanos, Origin};
use pgfo_events::{Actor, Lsn, MemberId, Observation, SalvageOrder, SalvageReport, Term};
use std::collections::BTreeMap;

const SEARCH_TAKES: Nanos = Nanos::from_millis(5);

#[derive(Clone, Debug, Default)]
pub(super) struct Sources {
    /// The end of the archived WAL of each history.
    pub(super) archived: BTreeMap<BranchId, Lsn>,
    /// The members that each standby was last ordered to ask.
    asked: BTreeMap<MemberId, Vec<MemberId>>,
}

impl World {
    pub(super) fn archive_wal(&mut self) {
        for id in self.writers() {
            self.salvage.archived.extend(self.node(id).postgres.as_ref().map(|p| (p.branch, p.lsn)));
        }
    }

    pub(super) fn salvage(&mut self, id: MemberId, order: &SalvageOrder) {
        let turn = self.begin_turn(id, None);
        self.salvage.asked.insert(id, order.members.clone());
        self.for_daemon(id, SEARCH_TAKES, Happening::SalvageEnds { turn, term: order.term });
    }

    pub(super) fn end_salvage(&mut self, id: MemberId, term: Term) {
        let own = self
            .node(id)
            .postgres
            .as_ref()
            .filter(|p| p.process == Process::Up && p.in_recovery && p.damage.is_none());
        let best = own.and_then(|p| {
            let offers = self
                .salvage
                .asked
                .get(&id)?
                .iter()
                .filter_map(|from| Some((self.offered(id, *from, p.branch)?, Some(*from))));
            let (end, source) =
                offers.chain(self.salvage.archived.get(&p.branch).map(|end| (*end, None))).max()?;
            (end > p.lsn).then(|| (end, source, self.histories.get(p.branch).timeline))
        });
        let copied = best.map(|(end, source, timeline)| {
            self.at_postgres(id, |p| (p.lsn, p.torn, p.held, p.receiver) = (end, 0, true, None));
            SalvageReport::Copied { source, timeline, end, fork: None }
        });
        for report in copied.into_iter().chain([SalvageReport::Ended]) {
            if self.node(id).daemon.is_some() {
                self.observe(id, Actor::PostgresController, Observation::SalvageReported { term, report });
            }
        }
    }

    /// Returns the end of the WAL of a history that a member's daemon sends to `id`.
    fn offered(&self, id: MemberId, from: MemberId, branch: BranchId) -> Option<Lsn> {
        let (now, source) = (self.now(), self.node(from));
        let view = source
            .view()
            .filter(|_| now >= source.daemon_frozen_until() && self.network.carries_wal(now, id, from))?;
        let data = source
            .postgres
            .as_ref()
            .filter(|_| matches!(view.origin(), Origin::Announced(_)) && !view.is_unidentified());
        let (theirs, end) =
            data.map(|p| (p.branch, p.intact_until())).or_else(|| self.fetchable(id, from))?;
        (theirs == branch).then_some(end)
    }
}
