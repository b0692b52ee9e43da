//! The layout of quorum commit in a checkpoint. It includes three fields of the data's state.

use super::evidence::Evidence;
use super::standbys::Standbys;
use super::{QuorumCommit, Setting};
use crate::data::{GoneBack, StoredData};
use alloc::sync::Arc;
use pgfo_events::prelude::*;
use pgfo_events::{BootId, Lsn, MemberId, Position, SyncState, SyncVersion, Term, WalStoreReport};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::view) struct StoredQuorumCommit {
    state: Option<Arc<SyncState>>,
    learned_at: Seq,
    flushed: SyncVersion,
    accepted_by: Vec<MemberId>,
    setting: Setting,
    standbys: Standbys,
    pub(in crate::view) evidence: StoredEvidence,
    store: Option<Arc<WalStoreReport>>,
    receives_from: Option<Term>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    short_forks: Vec<Term>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::view) struct StoredEvidence {
    term: Term,
    reported: Vec<(MemberId, Option<Position>)>,
    fetched_from: Vec<MemberId>,
    pub(in crate::view) proven: Option<(Term, Position)>,
    pub(in crate::view) high_water: Option<Position>,
    pub(in crate::view) gone_back: Option<GoneBack>,
    unsynced_in: Option<BootId>,
    wal_end: Option<Lsn>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fetching: Option<(MemberId, Lsn)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tried: Vec<(MemberId, Lsn)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lagging: Vec<MemberId>,
}

impl StoredQuorumCommit {
    pub(in crate::view) fn new(own: QuorumCommit, data: &StoredData) -> Self {
        let QuorumCommit {
            state,
            learned_at,
            flushed,
            accepted_by,
            setting,
            standbys,
            evidence,
            store,
            receives_from,
            short_forks,
        } = own;
        let Evidence { term, reported, fetched_from, unsynced_in, wal_end, fetching, tried, lagging } =
            evidence;
        let StoredData { proven, high_water, gone_back, .. } = *data;
        let evidence = StoredEvidence {
            term,
            reported,
            fetched_from,
            unsynced_in,
            wal_end,
            fetching,
            tried,
            lagging,
            proven,
            high_water,
            gone_back,
        };
        Self {
            state,
            learned_at,
            flushed,
            accepted_by,
            setting,
            standbys,
            evidence,
            store,
            receives_from,
            short_forks,
        }
    }

    pub(in crate::view) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl From<StoredQuorumCommit> for QuorumCommit {
    fn from(stored: StoredQuorumCommit) -> Self {
        let StoredQuorumCommit {
            state,
            learned_at,
            flushed,
            accepted_by,
            setting,
            standbys,
            evidence,
            store,
            receives_from,
            short_forks,
        } = stored;
        let StoredEvidence {
            term,
            reported,
            fetched_from,
            unsynced_in,
            wal_end,
            fetching,
            tried,
            lagging,
            ..
        } = evidence;
        let evidence =
            Evidence { term, reported, fetched_from, unsynced_in, wal_end, fetching, tried, lagging };
        Self {
            state,
            learned_at,
            flushed,
            accepted_by,
            setting,
            standbys,
            evidence,
            store,
            receives_from,
            short_forks,
        }
    }
}
