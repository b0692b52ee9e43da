//! The series about the present state of the cluster.

use super::exposition::Exposition;
use pgfo_api::assessment::{Assessment, BlockerKind, FAILOVER_IMPOSSIBLE, Level, WorkKind};
use pgfo_api::locations::Site;
use pgfo_api::stalls::StallMargin;
use pgfo_api::status::{Member, Role, State, StatusReport};
use pgfo_system::runbook::{Heading, anchor};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) fn write(out: &mut Exposition, status: &StatusReport, assessment: &Assessment) {
    out.gauge(
        "pgfo_check_level",
        "The exit code of pgfo check without thresholds.",
        Some(assessment.level as u8),
    );
    out.flag("pgfo_has_primary", "Whether this member knows a working primary.", status.primary.is_some());
    out.flag(
        "pgfo_reaches_quorum",
        "Whether this member reaches a quorum of the voters.",
        !status.out_of_touch,
    );
    out.gauge("pgfo_term", "The term of the last elected primary.", Some(status.term));
    out.gauge("pgfo_quorum_votes", "The votes that an election needs.", Some(status.quorum));
    failover(out, status, assessment);
    faults(out, status, assessment);
    for (name, help, overdue) in [
        ("pgfo_planned_work", "Whether planned work is in progress and on time.", false),
        ("pgfo_planned_work_overdue", "Whether planned work is overdue or stuck.", true),
    ] {
        let has = |kind| assessment.planned.iter().any(|work| (work.kind, work.overdue) == (kind, overdue));
        out.gauges(name, help, WorkKind::ALL.map(|kind| (vec![("kind", kind.word())], u8::from(has(kind)))));
    }
    members(out, status);
    if !status.sites.is_empty() {
        locations(out, status);
    }
    stalls(out, &status.stalls);
    if status.replication.commits.is_quorum() {
        quorum_commit(out, status, assessment);
    }
}

fn locations(out: &mut Exposition, status: &StatusReport) {
    let placed =
        status.members.iter().map(|it| (vec![("member", &*it.name), ("location", &*it.location)], 1_u8));
    out.gauges("pgfo_member_location", "The location of the member.", placed);
    let mut each = |name, help, value: fn(&Site) -> Option<u64>| {
        out.gauges(
            name,
            help,
            status.sites.iter().filter_map(|it| Some((vec![("location", &*it.name)], value(it)?))),
        );
    };
    each("pgfo_location_passive", "Whether the location is passive.", |it| Some(it.passive.into()));
    each(
        "pgfo_location_can_be_lost",
        "Whether writes would resume without an operator if the location failed.",
        |it| it.if_lost.map(|_| it.can_be_lost.into()),
    );
    each(
        "pgfo_location_lossless",
        "Whether every acknowledged commit has a copy outside the location.",
        |it| it.if_lost.map(|_| it.lossless.into()),
    );
    each("pgfo_location_loss_bytes", "The WAL that would be lost with the location.", |it| it.loss_bytes);
}

fn stalls(out: &mut Exposition, margins: &[StallMargin]) {
    let each = || margins.iter().map(|margin| (vec![("kind", margin.kind.word())], margin));
    let seconds = |millis| Duration::from_millis(millis).as_secs_f64();
    out.gauges(
        "pgfo_stall_longest_seconds",
        "The longest recent stall of a primary.",
        each().map(|(kind, it)| (kind, seconds(it.longest.as_ref().map_or(0, |stall| stall.length_ms)))),
    );
    out.gauges(
        "pgfo_stall_tolerated_seconds",
        "The longest stall that the timing tolerates.",
        each().map(|(kind, it)| (kind, seconds(it.tolerated_ms))),
    );
    out.gauges(
        "pgfo_stall_near_limit",
        "Whether a recent stall came near the limit. The command pgfo timing suggests a longer one.",
        each().map(|(kind, it)| (kind, u8::from(it.near_limit))),
    );
}

fn quorum_commit(out: &mut Exposition, status: &StatusReport, assessment: &Assessment) {
    let (replication, commits) = (&status.replication, status.replication.commits);
    out.gauge(
        "pgfo_commit_copies",
        "The members that have a commit when it is acknowledged.",
        commits.copies,
    );
    let configured =
        commits.policy.map(|policy| (vec![("policy", policy.word())], commits.copies_configured()));
    out.gauges("pgfo_commit_copies_configured", "The copies that the policy requires.", configured);
    out.flag(
        "pgfo_commits_wait",
        "Whether too few standbys confirm for a commit to complete.",
        commits.commits_wait,
    );
    out.gauge(
        "pgfo_commit_waiting_sessions",
        "The sessions that wait for a confirmation.",
        Some(commits.waiting_sessions),
    );
    out.flag(
        "pgfo_failover_lossless",
        "Whether a failover is possible and certain to keep every acknowledged commit.",
        assessment.failover.lossless,
    );
    each_member(out, status, "pgfo_member_confirms", "Whether the member confirms commits.", |member| {
        Some(replication.confirming.contains(&member.name).into())
    });
    each_member(out, status, "pgfo_member_needed", "Whether the election waits for the member.", |member| {
        Some(replication.needed.contains(&member.name).into())
    });
    each_member(out, status, "pgfo_wal_store_bytes", "The WAL that the witness keeps.", |member| {
        replication.store_of(&member.name).map(|store| store.bytes)
    });
}

fn failover(out: &mut Exposition, status: &StatusReport, assessment: &Assessment) {
    let failover = &assessment.failover;
    out.flag(
        "pgfo_failover_possible",
        "Whether a standby would take over if the primary's host failed.",
        failover.possible,
    );
    let blocks = |kind| failover.blocker.as_ref().is_some_and(|blocker| blocker.kind == kind);
    let reasons = BlockerKind::ALL.map(|kind| (vec![("reason", kind.word())], u8::from(blocks(kind))));
    out.gauges("pgfo_failover_blocked", "Why no standby would take over.", reasons);
    each_member(
        out,
        status,
        "pgfo_start_would_fail",
        "Whether the member's PostgreSQL would not start again.",
        |member| {
            (member.role != Role::Witness).then(|| failover.would_not_start.contains(&member.name).into())
        },
    );
    each_member(out, status, "pgfo_failover_successor", "Whether the member would take over.", |member| {
        (member.role != Role::Witness).then(|| (failover.successor.as_ref() == Some(&member.name)).into())
    });
    out.gauge("pgfo_failover_loss_bytes", "The WAL that a failover would lose.", failover.loss_bytes);
}

/// Every kind has a series from the start, so that a graph can tell "none" from "no data".
fn faults(out: &mut Exposition, status: &StatusReport, assessment: &Assessment) {
    let mut faults: BTreeMap<&str, usize> = Heading::ALL.iter().map(|heading| (heading.kind(), 0)).collect();
    for fault in &status.faults {
        *faults.entry(&fault.kind).or_default() += 1;
    }
    let faults = faults.into_iter().map(|(kind, count)| (vec![("kind", kind)], count));
    out.gauges("pgfo_faults", "The faults that pgfo status reports.", faults);

    let known = Heading::ALL.iter().map(|heading| (heading.kind(), Level::of(*heading), heading.text()));
    let known = known.chain([(FAILOVER_IMPOSSIBLE, Level::Critical, Heading::NoFailover.text())]);
    let mut problems: BTreeMap<_, usize> =
        known.map(|(kind, level, text)| ((kind, level, anchor(text)), 0)).collect();
    for problem in &assessment.problems {
        *problems.entry((&problem.fault.kind, problem.level, anchor(&problem.fault.runbook))).or_default() +=
            1;
    }
    let problems = problems.iter().map(|((kind, level, anchor), count)| {
        (vec![("kind", *kind), ("severity", level.word()), ("runbook", anchor.as_str())], count)
    });
    out.gauges(
        "pgfo_problems",
        "The problems that need an operator, without those that planned work explains.",
        problems,
    );

    let mut findings: BTreeMap<_, usize> = BTreeMap::new();
    for finding in &status.findings {
        *findings.entry((finding.hint, finding.member.as_str(), finding.check.as_str())).or_default() += 1;
    }
    let findings = findings.into_iter().map(|((is_hint, member, check), count)| {
        (
            vec![("member", member), ("check", check), ("severity", if is_hint { "hint" } else { "fault" })],
            count,
        )
    });
    out.gauges("pgfo_readiness_findings", "The findings of the readiness checks.", findings);
}

fn members(out: &mut Exposition, status: &StatusReport) {
    let is_reachable = |member: &Member| member.state != State::NoHeartbeat;
    each_member(out, status, "pgfo_member_reachable", "Whether the member's heartbeats arrive.", |member| {
        Some(is_reachable(member).into())
    });
    each_member(out, status, "pgfo_member_maintenance", "Whether the member is in maintenance.", |member| {
        Some(member.maintenance.is_some().into())
    });
    each_member(
        out,
        status,
        "pgfo_member_warm_percent",
        "The part of the primary's hot data that the successor has in memory.",
        |member| member.warmth.map(|warmth| warmth.percent()),
    );
    each_member(
        out,
        status,
        "pgfo_member_data_compared_timestamp_seconds",
        "When all of the member's data was last compared, or 0.",
        |member| Some(member.data.as_ref()?.compared_at.unwrap_or(0).cast_unsigned()),
    );
    each_member(
        out,
        status,
        "pgfo_member_data_differs",
        "Whether the member's data is known to differ from another member's.",
        |member| Some((!member.data.as_ref()?.differences.is_empty()).into()),
    );
    each_member(
        out,
        status,
        "pgfo_member_data_unknown",
        "Whether the member's data cannot be compared at present.",
        |member| Some(member.data.as_ref()?.unknown_because.is_some().into()),
    );
    each_member(out, status, "pgfo_member_can_vote", "Whether the member could vote.", |member| {
        Some((member.votes && member.able == Some(true)).into())
    });
    each_member(
        out,
        status,
        "pgfo_member_ready",
        "Whether the member's readiness checks report no fault.",
        |member| {
            let is_ready =
                status.findings.iter().all(|finding| finding.hint || finding.member != member.name);
            is_reachable(member).then_some(is_ready.into())
        },
    );
    each_member(out, status, "pgfo_member_electable", "Whether the member could be promoted.", |member| {
        (member.role != Role::Witness).then_some((member.electable == Some(true)).into())
    });
    each_member(
        out,
        status,
        "pgfo_member_streaming",
        "Whether the member is a streaming standby.",
        |member| (member.role != Role::Witness).then_some((member.state == State::Streaming).into()),
    );
    each_member(
        out,
        status,
        "pgfo_member_lag_bytes",
        "The WAL that the standby has not received.",
        |member| member.lag_bytes.filter(|_| member.role == Role::Standby),
    );
}

fn each_member(
    out: &mut Exposition,
    status: &StatusReport,
    name: &str,
    help: &str,
    value: impl Fn(&Member) -> Option<u64>,
) {
    let series = status
        .members
        .iter()
        .filter_map(|member| Some((vec![("member", member.name.as_str())], value(member)?)));
    out.gauges(name, help, series);
}
