//! The view's layout in a checkpoint: all fields in one flat struct, with the order and the names of layout 1. The groups of
//! the view may change. This layout may change only by a field that is omitted while it has its default value.

use super::claim::Claim;
use super::disturbances::Disturbances;
use super::earlier_position::PrimarySamples;
use super::elections::Elections;
use super::former_primary::Outage;
use super::quorum_commit::StoredQuorumCommit;
use super::reach::LocalReach;
use super::replay::Backlog;
use super::{
    Adoption, BegunSwitchover, Freeze, Health, Leadership, Lease, Local, LocalData, LocalInstance,
    MemberView, Membership, Pauses, Peer, PrimaryStatus, Promise, RefusedSwitchover, RoleFailures, Unserved,
    Vote, Voting, Winners,
};
use crate::data::{Rewind, StoredData, Stream, Unannounced, Written};
use crate::{BootNanos, Nanos, Revision};
use alloc::sync::Arc;
use core::num::NonZeroU32;
use pgfo_events::loss::LostCommits;
use pgfo_events::prelude::*;
use pgfo_events::{
    Announcement, Answer, BootId, DataVerdict, Lineage, ListedRoster, Lsn, PauseId, PlannedPause,
    PostgresIdentity, ProbeReport, ProcessIdentity, Readiness, Roster, Settings, Term, Verdict,
};
use pgfo_replay::{Seq, WallNanos};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(rename = "MemberView")]
pub(super) struct Stored {
    settings: Settings,
    process: ProcessIdentity,
    now: BootNanos,
    started_at: BootNanos,
    flushed: Seq,
    log_stalled: bool,
    quarantined: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    role_failures: Option<RoleFailures>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unguarded_since: Option<BootNanos>,
    forgetful: bool,
    roster: Roster,
    history: Vec<Announcement>,
    verdict: Verdict,
    evidence: Option<ProbeReport>,
    voted: Option<Vote>,
    freeze: Option<Freeze>,
    term_frozen: Term,
    promise: Option<Promise>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    promised_boot: Option<BootId>,
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    duplicate: bool,
    bound_at: Seq,
    winner_at: Seq,
    announced_at: Seq,
    revision: u32,
    roster_agreed: Option<Roster>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    listed: Option<Arc<ListedRoster>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    listed_agreed: Option<Arc<ListedRoster>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    kept_edition: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    kept: Option<Arc<pgfo_events::MemberList>>,
    silence_owed: Nanos,
    released: Term,
    promise_longest: Nanos,
    silent_until: BootNanos,
    paused: Option<PauseId>,
    pause_confirmed: Option<PauseId>,
    resumed: Option<PauseId>,
    lineage: Option<Lineage>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attached: Option<Term>,
    #[serde(default, skip_serializing_if = "super::never")]
    answered_at: BootNanos,
    #[serde(default, skip_serializing_if = "super::never")]
    awake_since: BootNanos,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    streamed_until_frozen: Option<BootNanos>,
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    just_frozen: bool,
    strayed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    foreign_history: Option<String>,
    promotion_ordered: Option<Term>,
    promotion_failed_at: Option<BootNanos>,
    tenure: Option<Term>,
    lease: Option<Lease>,
    local: Local,
    peers: Vec<Peer>,
    primary_lsn: Option<(Term, Lsn)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_answer: Option<Answer>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unserved: Option<Unserved>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "foreseen")]
    readiness: Option<Arc<Readiness>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "stranger")]
    unidentified: Option<PostgresIdentity>,
    #[serde(default, skip_serializing_if = "super::never")]
    shown_at: BootNanos,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unit: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    start_trouble: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cut_off_at: Option<BootNanos>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left_at: Option<Lsn>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removed_after: Option<Lsn>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outage: Option<Outage>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    primary_samples: Option<PrimarySamples>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "giving_over")]
    begun_switchover: Option<BegunSwitchover>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "not_given_over")]
    refused_switchover: Option<RefusedSwitchover>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    planned_pause: Option<Arc<PlannedPause>>,
    #[serde(default, skip_serializing_if = "super::never")]
    planned_at: BootNanos,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    elected_until: Option<WallNanos>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    backlog: Option<Backlog>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    losses: Vec<LostCommits>,
    #[serde(default, skip_serializing_if = "Adoption::is_default")]
    adoption: Adoption,
    #[serde(default, skip_serializing_if = "StoredQuorumCommit::is_default")]
    quorum_commit: StoredQuorumCommit,
    #[serde(default, skip_serializing_if = "LocalReach::is_default")]
    reach: LocalReach,
    #[serde(default, skip_serializing_if = "Elections::is_default")]
    elections: Elections,
    #[serde(default, skip_serializing_if = "Disturbances::is_default")]
    disturbances: Disturbances,
    #[serde(default, skip_serializing_if = "Claim::is_default")]
    claim: Claim,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    missing_slots: Option<NonZeroU32>,
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    is_paused_for_restart: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unannounced: Option<Unannounced>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    written: Option<Written>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stream: Option<Stream>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rewind: Option<Rewind>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mark: Option<pgfo_events::TimelineMark>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    opened_timelines: Vec<pgfo_events::ElectedTimeline>,
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    rewound: bool,
    #[serde(default, skip_serializing_if = "DataVerdict::is_unrefuted")]
    data_verdict: DataVerdict,
}

impl From<MemberView> for Stored {
    fn from(view: MemberView) -> Self {
        // The patterns are exhaustive, so that a new field cannot be left out of the checkpoint by accident.
        let MemberView {
            settings,
            process,
            now,
            started_at,
            flushed,
            revision,
            local,
            peers,
            adoption,
            quorum_commit,
            health,
            membership,
            voting,
            winners,
            primary_status,
            leadership,
            pauses,
            instance,
            data,
            reach,
            elections,
            disturbances,
        } = view;
        let Health {
            log_stalled,
            quarantined,
            role_failures,
            unguarded_since,
            duplicate,
            awake_since,
            readiness,
        } = health;
        let Membership {
            forgetful,
            roster,
            roster_agreed,
            listed,
            listed_agreed,
            kept_edition,
            kept,
            silence_owed,
        } = membership;
        let Voting {
            voted,
            freeze,
            term_frozen,
            promise,
            promised_boot,
            bound_at,
            released,
            promise_longest,
            silent_until,
        } = voting;
        let Winners { history, winner_at, announced_at, losses } = winners;
        let PrimaryStatus { verdict, evidence, primary_lsn, primary_samples } = primary_status;
        let Leadership {
            promotion_failed_at,
            tenure,
            lease,
            cut_off_at,
            begun_switchover,
            refused_switchover,
        } = leadership;
        let Pauses { paused, pause_confirmed, resumed, planned_pause, planned_at, is_for_restart } = pauses;
        let LocalInstance {
            answered_at,
            last_answer,
            unserved,
            unidentified,
            shown_at,
            unit,
            start_trouble,
            outage,
        } = instance;
        let LocalData {
            state,
            attached,
            streamed_until_frozen,
            just_frozen,
            left_at,
            elected_until,
            backlog,
            claim,
            missing_slots,
            verdict: data_verdict,
        } = data;
        let state = StoredData::from(state);
        let quorum_commit = StoredQuorumCommit::new(quorum_commit, &state);
        let StoredData {
            lineage,
            strayed,
            foreign_history,
            promotion_ordered,
            removed_after,
            unannounced,
            written,
            stream,
            rewind,
            rewound,
            mark,
            opened_timelines,
            proven: _,
            high_water: _,
            gone_back: _,
        } = state;
        Self {
            settings,
            process,
            now,
            started_at,
            flushed,
            log_stalled,
            quarantined,
            role_failures,
            unguarded_since,
            forgetful,
            roster,
            history,
            verdict,
            evidence,
            voted,
            freeze,
            term_frozen,
            promise,
            promised_boot,
            duplicate,
            bound_at,
            winner_at,
            announced_at,
            revision: revision.to_stored(),
            roster_agreed,
            listed,
            listed_agreed,
            kept_edition,
            kept,
            silence_owed,
            released,
            promise_longest,
            silent_until,
            paused,
            pause_confirmed,
            resumed,
            lineage,
            attached,
            answered_at,
            awake_since,
            streamed_until_frozen,
            just_frozen,
            strayed,
            foreign_history,
            promotion_ordered,
            promotion_failed_at,
            tenure,
            lease,
            local,
            peers,
            primary_lsn,
            last_answer,
            unserved,
            readiness,
            unidentified,
            shown_at,
            unit,
            start_trouble,
            cut_off_at,
            removed_after,
            unannounced,
            written,
            stream,
            rewind,
            rewound,
            mark,
            opened_timelines,
            left_at,
            outage,
            primary_samples,
            begun_switchover,
            refused_switchover,
            planned_pause,
            planned_at,
            is_paused_for_restart: is_for_restart,
            elected_until,
            backlog,
            claim,
            missing_slots: NonZeroU32::new(missing_slots),
            data_verdict,
            losses,
            adoption,
            quorum_commit,
            reach,
            elections,
            disturbances,
        }
    }
}

impl From<Stored> for MemberView {
    fn from(s: Stored) -> Self {
        let state = StoredData {
            lineage: s.lineage,
            strayed: s.strayed,
            foreign_history: s.foreign_history,
            promotion_ordered: s.promotion_ordered,
            removed_after: s.removed_after,
            unannounced: s.unannounced,
            written: s.written,
            stream: s.stream,
            rewind: s.rewind,
            rewound: s.rewound,
            mark: s.mark,
            opened_timelines: s.opened_timelines,
            proven: s.quorum_commit.evidence.proven,
            high_water: s.quorum_commit.evidence.high_water,
            gone_back: s.quorum_commit.evidence.gone_back,
        };
        Self {
            settings: s.settings,
            process: s.process,
            now: s.now,
            started_at: s.started_at,
            flushed: s.flushed,
            revision: Revision::new(s.revision),
            local: s.local,
            peers: s.peers,
            adoption: s.adoption,
            quorum_commit: s.quorum_commit.into(),
            reach: s.reach,
            elections: s.elections,
            disturbances: s.disturbances,
            health: Health {
                log_stalled: s.log_stalled,
                quarantined: s.quarantined,
                role_failures: s.role_failures,
                unguarded_since: s.unguarded_since,
                duplicate: s.duplicate,
                awake_since: s.awake_since,
                readiness: s.readiness,
            },
            membership: Membership {
                forgetful: s.forgetful,
                roster: s.roster,
                roster_agreed: s.roster_agreed,
                listed: s.listed,
                listed_agreed: s.listed_agreed,
                kept_edition: s.kept_edition,
                kept: s.kept,
                silence_owed: s.silence_owed,
            },
            voting: Voting {
                voted: s.voted,
                freeze: s.freeze,
                term_frozen: s.term_frozen,
                promise: s.promise,
                promised_boot: s.promised_boot,
                bound_at: s.bound_at,
                released: s.released,
                promise_longest: s.promise_longest,
                silent_until: s.silent_until,
            },
            winners: Winners {
                history: s.history,
                winner_at: s.winner_at,
                announced_at: s.announced_at,
                losses: s.losses,
            },
            primary_status: PrimaryStatus {
                verdict: s.verdict,
                evidence: s.evidence,
                primary_lsn: s.primary_lsn,
                primary_samples: s.primary_samples,
            },
            leadership: Leadership {
                promotion_failed_at: s.promotion_failed_at,
                tenure: s.tenure,
                lease: s.lease,
                cut_off_at: s.cut_off_at,
                begun_switchover: s.begun_switchover,
                refused_switchover: s.refused_switchover,
            },
            pauses: Pauses {
                paused: s.paused,
                pause_confirmed: s.pause_confirmed,
                resumed: s.resumed,
                planned_pause: s.planned_pause,
                planned_at: s.planned_at,
                is_for_restart: s.is_paused_for_restart,
            },
            instance: LocalInstance {
                answered_at: s.answered_at,
                last_answer: s.last_answer,
                unserved: s.unserved,
                unidentified: s.unidentified,
                shown_at: s.shown_at,
                unit: s.unit,
                start_trouble: s.start_trouble,
                outage: s.outage,
            },
            data: LocalData {
                state: state.into(),
                attached: s.attached,
                streamed_until_frozen: s.streamed_until_frozen,
                just_frozen: s.just_frozen,
                left_at: s.left_at,
                elected_until: s.elected_until,
                backlog: s.backlog,
                claim: s.claim,
                missing_slots: s.missing_slots.map_or(0, NonZeroU32::get),
                verdict: s.data_verdict,
            },
        }
    }
}
