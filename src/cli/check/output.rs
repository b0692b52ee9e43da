//! Formats the result by the conventions for Nagios plugins: one line with the performance data after a `|`, then the details.

use pgfo_api::assessment::{Level, Problem};
use pgfo_api::check::CheckReport;
use pgfo_api::status::{FailoverTime, HealthFault, REPLAY_BACKLOG_LARGE, bytes};
use pgfo_system::runbook::Heading;

/// The maximum length of the summary in bytes. NRPE 2 passes on 1,023 bytes, which must include the performance data.
const SUMMARY_BYTES_MAX: usize = 600;

/// The limits for the WAL that a failover would lose, in bytes.
#[derive(Clone, Copy)]
pub(super) struct Thresholds {
    pub(super) warning: Option<u64>,
    pub(super) critical: Option<u64>,
}

impl Thresholds {
    pub(super) fn apply(self, report: &mut CheckReport) {
        let (has_no_stream, assessment) = (report.standbys_streaming == 0, &mut report.assessment);
        let Some(loss) = assessment.failover.loss_bytes else { return };
        let heading = Heading::StandbysBehind;
        if self.warning.is_some() {
            assessment.problems.retain(|problem| problem.fault.kind != heading.kind());
        }
        // The only standby falls behind while it restarts or rejoins. A threshold may be below the loss that is a fault.
        let stopped = [Heading::PostgresDown, Heading::NotStreaming, Heading::CannotFollow];
        let explains = |cause: Heading| assessment.expected.iter().any(|fault| fault.kind == cause.kind());
        let is_expected = explains(heading) || (has_no_stream && stopped.into_iter().any(explains));
        let limits = [(Level::Critical, self.critical), (Level::Warning, self.warning)];
        let exceeded =
            limits.into_iter().find_map(|(level, limit)| Some((level, limit.filter(|it| loss > *it)?)));
        if let Some((level, limit)) = exceeded.filter(|_| !is_expected) {
            let what = format!("the loss of {} exceeds the threshold of {}", bytes(loss), bytes(limit));
            assessment.problems.insert(0, Problem { level, fault: HealthFault::new(heading, what) });
        }
        assessment.conclude();
    }
}

pub(super) fn text(report: &CheckReport, thresholds: Thresholds) -> String {
    let assessment = &report.assessment;
    let primary =
        report.primary.as_ref().map_or_else(|| "no primary".to_owned(), |name| format!("primary {name}"));
    let mut details = vec![format!(
        "Cluster {}, as {} sees it: {primary}, term {}",
        report.cluster, report.member, report.term
    )];
    details.extend(report.replication.sentence());
    details.extend(report.failover_time.as_ref().map(FailoverTime::sentence));
    let is_other = |name: &String| assessment.failover.successor.as_ref() != Some(name);
    let large =
        report.replay_backlogs.iter().filter(|(name, it)| is_other(name) && **it > REPLAY_BACKLOG_LARGE);
    details
        .extend(large.map(|(name, backlog)| format!("{name} has a replay backlog of {}", bytes(*backlog))));
    details.extend(assessment.problems.iter().map(|it| format!("{}: {}", label(it.level), it.fault)));
    let on_time = assessment.planned.iter().filter(|work| !work.overdue);
    details.extend(on_time.map(|work| format!("Planned: {}", work.what)));
    details.extend(
        assessment.expected.iter().map(|fault| format!("Caused by the planned work: {}", fault.what)),
    );
    let first = format!(
        "{} | {}",
        first_line(assessment.level, &assessment.summary),
        performance(report, thresholds)
    );
    [first].into_iter().chain(details.iter().map(|line| plain(line))).collect::<Vec<_>>().join("\n")
}

pub(super) fn failure(level: Level, why: &str, is_json: bool) -> String {
    if is_json {
        serde_json::json!({ "level": level, "summary": why }).to_string()
    } else {
        first_line(level, why)
    }
}

fn label(level: Level) -> String {
    level.word().to_uppercase()
}

fn first_line(level: Level, summary: &str) -> String {
    let mut summary = plain(summary);
    if summary.len() > SUMMARY_BYTES_MAX {
        let end = (0..=SUMMARY_BYTES_MAX).rev().find(|at| summary.is_char_boundary(*at)).unwrap_or(0);
        summary.replace_range(end.., "...");
    }
    format!("PGFO {} - {summary}", label(level))
}

/// Returns text from outside as part of one line. A `|` would begin performance data, also in the details.
fn plain(text: &str) -> String {
    let words = text.split(|c: char| c.is_control() || c.is_whitespace()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ").replace('|', "/")
}

/// Returns the values as `label=value[unit];warning;critical;minimum;maximum`. The labels depend only on the replication mode,
/// because a round-robin database cannot add one later.
fn performance(report: &CheckReport, thresholds: Thresholds) -> String {
    let assessment = &report.assessment;
    let limit = |limit: Option<u64>| limit.map(|bytes| bytes.to_string()).unwrap_or_default();
    let loss = assessment.failover.loss_bytes.map_or_else(|| "U".to_owned(), |loss| format!("{loss}B"));
    let commits = report.replication;
    let copies = commits.copies.map_or_else(|| "U".to_owned(), |copies| copies.to_string());
    let of_quorum = commits.is_quorum().then(|| {
        format!(
            " commit_copies={copies};;;0 commits_wait={};;;0;1 waiting_sessions={};;;0",
            u8::from(commits.commits_wait),
            commits.waiting_sessions
        )
    });
    [
        format!("failover_possible={};;;0;1", u8::from(assessment.failover.possible)),
        format!("failover_loss={loss};{};{};0", limit(thresholds.warning), limit(thresholds.critical)),
        format!("standbys_electable={};;;0", report.standbys_electable),
        format!("standbys_streaming={};;;0", report.standbys_streaming),
        format!("members_reachable={};;;0;{}", report.members_reachable, report.members),
        format!("problems={};;;0", assessment.problems.len()),
        format!("planned_work={};;;0", assessment.planned.len()),
        format!("term={};;;0", report.term),
    ]
    .join(" ")
        + &of_quorum.unwrap_or_default()
}
