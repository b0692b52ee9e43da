//! Decides when an incident begins and when it is over, and which member reports that for the whole cluster. The members share what
//! was reported, so that any of them can end an incident that another one began. No quorum is needed, because its loss is an incident.

use crate::reports::incident::{IncidentReport, Reported, Severity};
use pgfo_api::assessment::Assessment;
use pgfo_api::events::{ClusterEvent, EventKind};
use pgfo_api::status::{HealthFault, StatusReport};
use pgfo_system::runbook::Heading;
use std::collections::{BTreeMap, VecDeque};

/// For how many consecutive checks a severity must last.
const SETTLE_CHECKS: usize = 10;
/// For how many checks a member must have been the sender in one term. Meanwhile it learns what the previous sender has reported.
const SENDER_CHECKS: usize = 3;

/// What the hook is to receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum News {
    Failover,
    Outage,
    MemberDown,
    Over,
}

/// The result of one check of the cluster.
pub(super) struct Check<'a> {
    pub(super) me: &'a str,
    pub(super) primary: Option<&'a str>,
    pub(super) term: u64,
    /// `None` if the status says nothing about an incident.
    pub(super) severity: Option<Severity>,
    /// The term of the last change of the primary, and whether that was a failover.
    pub(super) change: Option<(u64, bool)>,
    /// The reports of the other reachable members that have the hook.
    pub(super) others: &'a BTreeMap<String, IncidentReport>,
}

/// The recent checks of this process.
#[derive(Default)]
pub(super) struct Watch {
    severities: VecDeque<Option<Severity>>,
    /// The term in which this member is the sender, and for how many checks it has been.
    sends: Option<(u64, usize)>,
}

impl Watch {
    /// Returns this member's report to the others.
    pub(super) fn report(&self, reported: Reported) -> IncidentReport {
        IncidentReport { reported, worst: self.settled(reported).map(|(_, worst)| worst) }
    }

    /// Returns the least and the worst recent severity, once there are enough checks.
    fn settled(&self, reported: Reported) -> Option<(Severity, Severity)> {
        let recent = self.severities.iter().map(|seen| seen.unwrap_or(reported.severity));
        recent.clone().min().zip(recent.max()).filter(|_| self.severities.len() == SETTLE_CHECKS)
    }

    /// Updates `reported`, and returns what this member has to send now.
    pub(super) fn step(&mut self, check: &Check<'_>, reported: &mut Reported) -> Option<News> {
        *reported = check.others.values().fold(*reported, |own, other| own.merged(other.reported));
        if self.severities.len() == SETTLE_CHECKS {
            self.severities.pop_front();
        }
        self.severities.push_back(check.severity);
        let (least, worst) = self.settled(*reported)?;
        if !self.is_sender(check) {
            return None;
        }
        let before = *reported;
        // An incident lasts while any member sees it. Otherwise two members that disagree would begin and end it in turn.
        let worst = check.others.values().filter_map(|other| other.worst).fold(worst, Severity::max);
        let mut news = None;
        if let Some((term, is_failover)) = check.change.filter(|(term, _)| *term > before.term) {
            reported.term = term;
            if is_failover {
                reported.severity = Severity::Degraded;
                // A failover that ends a reported outage belongs to the same incident.
                news = (before.severity != Severity::Outage).then_some(News::Failover);
                self.severities.iter_mut().for_each(|seen| *seen = None);
            }
        } else if least > before.severity {
            reported.severity = check.severity.unwrap_or(least);
            news = Some(if reported.severity == Severity::Outage { News::Outage } else { News::MemberDown });
        } else if worst < before.severity {
            reported.severity = worst;
            news = (worst == Severity::Clear).then_some(News::Over);
        }
        reported.number += u64::from(*reported != before);
        news
    }

    /// The primary sends, because it knows most about its own promotion. Without it, the member with the first name does.
    fn is_sender(&mut self, check: &Check<'_>) -> bool {
        let ready = check.others.iter().filter(|(_, other)| other.worst.is_some());
        let candidates = ready.map(|(name, _)| name.as_str()).chain([check.me]);
        let sender = candidates.min_by_key(|name| (Some(*name) != check.primary, *name));
        let checks = self.sends.filter(|(term, _)| *term == check.term).map_or(0, |(_, checks)| checks) + 1;
        self.sends = (sender == Some(check.me)).then_some((check.term, checks));
        self.sends.is_some() && checks >= SENDER_CHECKS
    }
}

fn severity_of(fault: &HealthFault) -> Severity {
    match fault.heading() {
        Some(
            Heading::PrimaryDown | Heading::PrimaryNotServing | Heading::OutOfTouch | Heading::CommitsWait,
        ) => Severity::Outage,
        Some(
            Heading::NoHeartbeat | Heading::PostgresDown | Heading::NotStreaming | Heading::CannotFollow,
        ) => Severity::Degraded,
        _ => Severity::Clear,
    }
}

/// Returns the severity of the faults that no planned work explains. Returns `None` while such work keeps a member down, before the
/// first adoption, and if this daemon cannot see the cluster for a reason of its own.
pub(super) fn severity(status: &StatusReport, assessment: &Assessment) -> Option<Severity> {
    let unplanned = status.faults.iter().filter(|fault| !assessment.expected.contains(fault));
    let worst = unplanned.map(severity_of).max().unwrap_or_default();
    let is_planned = assessment.expected.iter().any(|fault| severity_of(fault) > worst);
    let is_known = worst == Severity::Outage || status.primary.is_some() && !is_planned;
    (is_known && status.announced.is_some()).then_some(worst)
}

impl News {
    /// Returns the event. `now` provides the keys that all events have, and `change` is the event of the last change of the primary.
    pub(super) fn event(
        self,
        status: &StatusReport,
        change: Option<&ClusterEvent>,
        now: ClusterEvent,
    ) -> ClusterEvent {
        let change = change.filter(|_| self == Self::Failover);
        let (event, reason, summary) = match self {
            Self::Failover => (EventKind::IncidentBegin, Some("failover"), "a failover has happened"),
            Self::Outage => (EventKind::IncidentBegin, Some("outage"), "clients may be unable to write"),
            Self::MemberDown => (EventKind::IncidentBegin, Some("member-down"), "a member is down"),
            Self::Over => (EventKind::IncidentEnd, None, "all members are back"),
        };
        let summary = change.map_or(summary, |change| &change.message);
        let summary = match (self, &status.primary) {
            (Self::Over, Some(primary)) => {
                format!("the incident is over: {primary} is the primary, and {summary}")
            }
            (Self::Over, None) => format!("the incident is over: {summary}"),
            _ => format!("an incident has begun: {summary}"),
        };
        let faults: String = status.faults.iter().map(|fault| format!(". {}", fault.what)).collect();
        ClusterEvent {
            event,
            reason: reason.map(str::to_owned),
            previous_primary: change.and_then(|change| change.previous_primary.clone()),
            message: pgfo_events::printable(format!("{summary}{faults:.2000}")),
            ..now
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use News::{Failover, MemberDown, Outage, Over};

    const CLEAR: Option<Severity> = Some(Severity::Clear);
    const DEGRADED: Option<Severity> = Some(Severity::Degraded);
    const OUTAGE: Option<Severity> = Some(Severity::Outage);

    /// Three members. Every term after the first begins with a failover.
    #[derive(Default)]
    struct Cluster {
        members: BTreeMap<char, (Watch, Reported)>,
        published: BTreeMap<char, IncidentReport>,
        sent: Vec<(char, News)>,
    }

    impl Cluster {
        fn healthy() -> Self {
            let mut cluster = Self::default();
            cluster.run(20, "abc", ("a", 1), CLEAR);
            cluster
        }

        /// Runs the checks of the members in `group`, which reach each other and see the same. An empty name means no primary.
        fn run(&mut self, checks: usize, group: &str, primary: (&str, u64), severity: Option<Severity>) {
            for me in group.repeat(checks).chars() {
                self.check(me, group, primary, severity);
            }
        }

        fn check(&mut self, me: char, group: &str, (primary, term): (&str, u64), severity: Option<Severity>) {
            let reached = self.published.iter().filter(|(name, _)| **name != me && group.contains(**name));
            let others = &reached.map(|(name, report)| (name.to_string(), *report)).collect();
            let (watch, reported) = self.members.entry(me).or_default();
            self.published.insert(me, watch.report(*reported));
            let (primary, change) = (Some(primary).filter(|it| !it.is_empty()), Some((term, term > 1)));
            let check = Check { me: &me.to_string(), primary, term, severity, change, others };
            self.sent.extend(watch.step(&check, reported).map(|news| (me, news)));
        }
    }

    #[test]
    fn a_failover_and_the_return_of_a_rebooted_host_are_two_messages() {
        for (outage, begin) in [(1, Failover), (7, Failover), (60, Outage)] {
            let mut cluster = Cluster::healthy();
            cluster.members.remove(&'a');
            cluster.run(2, "bc", ("a", 1), DEGRADED);
            cluster.run(outage, "bc", ("", 1), OUTAGE);
            cluster.run(60, "bc", ("c", 2), DEGRADED);
            cluster.run(60, "abc", ("c", 2), None);
            assert_eq!(cluster.sent.len(), 1, "a rejoin does not end the incident");
            cluster.run(20, "abc", ("c", 2), CLEAR);
            assert_eq!(cluster.sent, [(if begin == Outage { 'b' } else { 'c' }, begin), ('c', Over)]);
        }
    }

    #[test]
    fn brief_faults_and_planned_work_are_no_incident() {
        let mut cluster = Cluster::healthy();
        for (checks, severity) in [(9, OUTAGE), (1, CLEAR), (9, DEGRADED), (99, None), (20, CLEAR)] {
            cluster.run(checks, "abc", ("a", 1), severity);
        }
        assert_eq!(cluster.sent, []);
    }

    #[test]
    fn an_open_incident_hides_no_worse_one() {
        let mut cluster = Cluster::healthy();
        cluster.run(30, "ab", ("a", 1), DEGRADED);
        cluster.run(30, "ab", ("b", 2), DEGRADED);
        cluster.run(30, "a", ("", 2), OUTAGE);
        cluster.run(30, "abc", ("b", 2), CLEAR);
        assert_eq!(cluster.sent, [('a', MemberDown), ('b', Failover), ('a', Outage), ('b', Over)]);
    }

    #[test]
    fn a_sender_that_lost_its_state_repeats_nothing() {
        let mut cluster = Cluster::healthy();
        cluster.run(30, "bc", ("b", 2), DEGRADED);
        cluster.members.remove(&'b');
        cluster.run(30, "bc", ("b", 2), DEGRADED);
        cluster.run(30, "abc", ("b", 2), CLEAR);
        assert_eq!(cluster.sent, [('b', Failover), ('b', Over)]);
    }

    #[test]
    fn each_side_of_a_partition_reports_it_and_one_member_ends_it() {
        let mut cluster = Cluster::healthy();
        cluster.run(30, "a", ("", 1), OUTAGE);
        cluster.run(30, "bc", ("b", 2), DEGRADED);
        cluster.run(30, "abc", ("b", 2), CLEAR);
        assert_eq!(cluster.sent, [('a', Outage), ('b', Failover), ('b', Over)]);
    }

    #[test]
    fn members_that_disagree_do_not_take_turns() {
        let mut cluster = Cluster::healthy();
        for _ in 0..99 {
            cluster.check('a', "abc", ("a", 1), CLEAR);
            cluster.check('b', "bc", ("a", 1), DEGRADED);
            cluster.check('c', "abc", ("a", 1), CLEAR);
        }
        assert_eq!(cluster.sent, [('b', MemberDown)]);
    }
}
