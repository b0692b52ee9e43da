//! The view's layout in a checkpoint: all fields in one flat struct, with the order and the names of layout 1.

use super::claim::Claim;
use super::disturbances::Disturbances;
use super::earlier_position::PrimarySamples;
use super::elections::Elections;
use super::former_primary::Outage;
use super::quorum_commit::StoredQuorumCommit;
use super::reach::LocalReach;
use super::replay::Backlog;
use super::unsent::Unsent;
use super::{
    Adoption, BegunSwitchover, Freeze, Health, Leadership, Lease, Local, LocalData, LocalInstance,
    MemberView, Membership, Pauses, Peer, PrimaryStatus, Promise, RefusedSwitchover, RoleFailures, Unserved,
    Vote, Voting, Winners,
};
use crate::data::{Rewind, StoredData, Stream, Unannounced, Written};
use crate::layout::layout;
use crate::{BootNanos, Nanos, Revision};
use alloc::sync::Arc;
use pgfo_events::loss::LostCommits;
use pgfo_events::prelude::*;
use pgfo_events::{
    Announcement, Answer, BootId, DataVerdict, ElectedTimeline, Lineage, ListedRoster, Lsn, MemberList,
    PauseId, PlannedPause, PostgresIdentity, ProbeReport, ProcessIdentity, Readiness, Roster, Settings, Term,
    TimelineMark, Verdict,
};
use pgfo_replay::{Seq, WallNanos};

layout! {
    #[serde(rename = "MemberView")]
    pub(super) struct Stored {
        settings: Settings,
        process: ProcessIdentity,
        now: BootNanos,
        started_at: BootNanos,
        flushed: Seq,
        log_stalled: bool,
        quarantined: bool,
        role_failures?: Option<RoleFailures>,
        unguarded_since?: Option<BootNanos>,
        forgetful: bool,
        roster: Roster,
        history: Vec<Announcement>,
        verdict: Verdict,
        evidence: Option<ProbeReport>,
        voted: Option<Vote>,
        freeze: Option<Freeze>,
        term_frozen: Term,
        promise: Option<Promise>,
        promised_boot?: Option<BootId>,
        duplicate?: bool,
        bound_at: Seq,
        winner_at: Seq,
        announced_at: Seq,
        revision: Revision,
        roster_agreed: Option<Roster>,
        listed?: Option<Arc<ListedRoster>>,
        listed_agreed?: Option<Arc<ListedRoster>>,
        kept_edition?: Option<u32>,
        kept?: Option<Arc<MemberList>>,
        silence_owed: Nanos,
        released: Term,
        promise_longest: Nanos,
        silent_until: BootNanos,
        paused: Option<PauseId>,
        pause_confirmed: Option<PauseId>,
        resumed: Option<PauseId>,
        lineage: Option<Lineage>,
        attached?: Option<Term>,
        answered_at?: BootNanos,
        awake_since?: BootNanos,
        streamed_until_frozen?: Option<BootNanos>,
        just_frozen?: bool,
        strayed: bool,
        foreign_history?: Option<String>,
        promotion_ordered: Option<Term>,
        promotion_failed_at: Option<BootNanos>,
        tenure: Option<Term>,
        lease: Option<Lease>,
        local: Local,
        peers: Vec<Peer>,
        primary_lsn: Option<(Term, Lsn)>,
        last_answer?: Option<Answer>,
        unserved?: Option<Unserved>,
        #[serde(rename = "foreseen")]
        readiness?: Option<Arc<Readiness>>,
        #[serde(rename = "stranger")]
        unidentified?: Option<PostgresIdentity>,
        shown_at?: BootNanos,
        unit?: Option<String>,
        start_trouble?: Option<String>,
        cut_off_at?: Option<BootNanos>,
        left_at?: Option<Lsn>,
        removed_after?: Option<Lsn>,
        outage?: Option<Outage>,
        primary_samples?: Option<PrimarySamples>,
        #[serde(rename = "giving_over")]
        begun_switchover?: Option<BegunSwitchover>,
        #[serde(rename = "not_given_over")]
        refused_switchover?: Option<RefusedSwitchover>,
        planned_pause?: Option<Arc<PlannedPause>>,
        planned_at?: BootNanos,
        elected_until?: Option<WallNanos>,
        backlog?: Option<Backlog>,
        losses?: Vec<LostCommits>,
        adoption?: Adoption,
        quorum_commit?: StoredQuorumCommit,
        reach?: LocalReach,
        elections?: Elections,
        disturbances?: Disturbances,
        claim?: Claim,
        missing_slots?: u32,
        is_paused_for_restart?: bool,
        unannounced?: Option<Unannounced>,
        written?: Option<Written>,
        stream?: Option<Stream>,
        rewind?: Option<Rewind>,
        mark?: Option<TimelineMark>,
        opened_timelines?: Vec<ElectedTimeline>,
        rewound?: bool,
        data_verdict?: DataVerdict,
        unidentified_in?: Option<Term>,
        confirmed_gone?: Option<Term>,
        unsent?: Vec<Unsent>,
        elected_lsn?: Option<Lsn>,
    }
    is MemberView = (MemberView {
        settings, process, now, started_at, flushed, revision, local, peers, adoption, reach, elections, disturbances,
        quorum_commit: own_quorum_commit,
        health: Health { log_stalled, quarantined, role_failures, unguarded_since, duplicate, awake_since, readiness },
        membership: Membership { forgetful, unsent, roster, roster_agreed, listed, listed_agreed, kept_edition, kept, silence_owed },
        voting: Voting { voted, freeze, term_frozen, promise, promised_boot, bound_at, released, promise_longest, silent_until },
        winners: Winners { history, winner_at, announced_at, losses },
        primary_status: PrimaryStatus { verdict, evidence, primary_lsn, primary_samples, unidentified_in, confirmed_gone },
        leadership: Leadership { promotion_failed_at, tenure, lease, cut_off_at, begun_switchover, refused_switchover },
        pauses: Pauses { paused, pause_confirmed, resumed, planned_pause, planned_at, is_for_restart: is_paused_for_restart },
        instance: LocalInstance { answered_at, last_answer, unserved, unidentified, shown_at, unit, start_trouble, outage },
        data: LocalData {
            state, attached, streamed_until_frozen, just_frozen, left_at, elected_until, elected_lsn, backlog, claim, missing_slots,
            verdict: data_verdict,
        },
    })
    where (StoredData {
        lineage, strayed, foreign_history, promotion_ordered, positions, removed_after, unannounced, written, stream, rewind, rewound,
        mark, opened_timelines,
    }) = state
    where quorum_commit = (own_quorum_commit, positions)
}
