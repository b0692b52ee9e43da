//! The layout of quorum commit in a checkpoint. It includes three fields of the data's state.

use super::evidence::Evidence;
use super::standbys::Standbys;
use super::{QuorumCommit, Setting};
use crate::data::{GoneBack, StoredPositions};
use crate::layout::layout;
use alloc::sync::Arc;
use pgfo_events::prelude::*;
use pgfo_events::{BootId, Lsn, MemberId, Position, SyncState, SyncVersion, Term, WalStoreReport};
use pgfo_replay::Seq;

layout! {
    #[derive(Default, PartialEq)]
    #[serde(default)]
    pub(in crate::view) struct StoredQuorumCommit {
        state: Option<Arc<SyncState>>,
        learned_at: Seq,
        flushed: SyncVersion,
        accepted_by: Vec<MemberId>,
        setting: Setting,
        standbys: Standbys,
        evidence: StoredEvidence,
        store: Option<Arc<WalStoreReport>>,
        receives_from: Option<Term>,
        short_forks?: Vec<Term>,
        listed_in?: Vec<Term>,
    }
    is (QuorumCommit, StoredPositions) = (
        QuorumCommit {
            state, learned_at, flushed, accepted_by, setting, standbys, evidence: own_evidence, store, receives_from, short_forks,
            listed_in,
        },
        positions,
    )
    where evidence = (own_evidence, positions)
}

layout! {
    #[derive(Default, PartialEq)]
    #[serde(default)]
    pub(in crate::view) struct StoredEvidence {
        term: Term,
        reported: Vec<(MemberId, Option<Position>)>,
        fetched_from: Vec<MemberId>,
        proven: Option<(Term, Position)>,
        high_water: Option<Position>,
        gone_back: Option<GoneBack>,
        unsynced_in: Option<BootId>,
        wal_end: Option<Lsn>,
        fetching?: Option<(MemberId, Lsn)>,
        tried?: Vec<(MemberId, Lsn)>,
        lagging?: Vec<MemberId>,
    }
    is (Evidence, StoredPositions) = (
        Evidence { term, reported, fetched_from, unsynced_in, wal_end, fetching, tried, lagging },
        (proven, high_water, gone_back),
    )
}
