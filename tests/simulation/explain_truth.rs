//! Compares the reports of `pgfo explain` with what happened in the simulator, for each subset of the members' logs. The live
//! page and the metrics show the same reports.

use pgfo_events::{MemberId, Term};
use pgfo_log::analysis::incidents::{Gathered, Incident, Kind, Page, Why, combine, incidents, kept};
use pgfo_replay::Seq;
use pgfo_simulator::{Condition, Fault, Scenario, SimNanos, Tenure, Truth, World, swarm};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A record follows the event that it reports by a few milliseconds, and clocks are aligned only within a message's delay.
const RESOLUTION: i64 = 50_000_000;
const SECOND: i64 = 1_000_000_000;

/// A statement of a report that is false.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Wrong {
    Winner,
    Cause(Why),
    OutageAtLeast,
    OutageAtMost,
    OutageWithinReach,
    OutageNotOver,
    LossAtLeast,
    LossAtMost,
    Lossless,
    Contradiction,
}

/// One report, and the run that it is about.
struct Comparison<'a> {
    truth: &'a Truth,
    openings: &'a BTreeMap<Term, i64>,
    logs: &'a [Gathered],
    incident: &'a Incident,
    page: &'a Page,
}

fn nanos(at: SimNanos) -> i64 {
    i64::try_from(at.0).unwrap()
}

/// Returns when the primary of each term could first acknowledge a commit, whether or not a client had sent one.
fn openings(scenario: &Scenario, truth: &Truth) -> BTreeMap<Term, i64> {
    if !truth.world.tracks_commits {
        return truth.tenures.iter().map(|(term, it)| (*term, nanos(it.began))).collect();
    }
    // The world's own scenario has gained the faults that interruptions triggered, so it would give another run.
    let mut world = World::new(scenario.clone(), &mut Vec::new());
    let (mut first_written, mut found) = (BTreeMap::new(), BTreeMap::new());
    while found.len() < truth.tenures.len() && world.step(truth.world.now()) {
        world.facts.clear();
        for (term, tenure) in truth.tenures.iter().filter(|(_, it)| it.began <= world.now()) {
            let postgres = world.node(tenure.primary).postgres.as_ref();
            let Some(p) = postgres.filter(|p| p.is_writable() && p.branch == tenure.branch) else { continue };
            let (first, rule) = (*first_written.entry(*term).or_insert(p.lsn), &p.commits.setting);
            let confirming = p
                .commits
                .senders
                .iter()
                .filter(|it| rule.standbys().contains(&it.member) && it.claimed >= first);
            if !p.commits.waits || confirming.count() >= usize::from(rule.count().max(1)) {
                found.entry(*term).or_insert(nanos(world.now()));
            }
        }
    }
    found
}

impl Comparison<'_> {
    fn old(&self) -> MemberId {
        self.incident.about.0
    }

    fn periods(&self, member: MemberId, condition: Condition) -> Vec<Range<i64>> {
        self.truth.periods(member, condition).iter().map(|it| nanos(it.start)..nanos(it.end)).collect()
    }

    /// Returns the true times of a member's records.
    fn records(&self, member: MemberId) -> impl Iterator<Item = i64> {
        (1..).map_while(move |seq| self.truth.time_of(member, Seq(seq))).map(nanos)
    }

    /// Converts a time of the report to the true time, by the record that is closest to it.
    fn true_time(&self, common: i64) -> i64 {
        let mark = *self.incident.marks.iter().min_by_key(|mark| (mark.at - common).abs()).unwrap();
        let (log, seq) = (&self.logs[mark.log], kept(self.logs, mark).record.seq);
        nanos(self.truth.time_of(log.me().unwrap(), seq).unwrap()) + common - log.at(seq)
    }

    fn tenure(&self, (primary, term): (MemberId, Term)) -> Option<Tenure> {
        self.truth.tenures.get(&term).copied().filter(|tenure| tenure.primary == primary)
    }

    /// Returns when the winner became the primary, or else when the logs end.
    fn end(&self) -> i64 {
        if let Some(new) = self.incident.winner.and_then(|winner| self.tenure(winner)) {
            return nanos(new.began);
        }
        let dated = self.logs.iter().filter(|log| log.tied == self.incident.tied);
        let ends = dated.filter_map(|log| self.truth.time_of(log.me()?, log.audit().last?.0));
        nanos(ends.max().unwrap())
    }

    /// Returns when one of the members last served before `end`.
    fn last_served(&self, members: impl Iterator<Item = MemberId>, end: i64) -> i64 {
        let periods = members.flat_map(|member| self.periods(member, Condition::Serves));
        periods.filter(|it| it.start < end).map(|it| it.end.min(end)).max().unwrap_or(0)
    }

    /// Returns when the former primary stopped serving, before it won any later term.
    fn stopped(&self) -> i64 {
        let later = self.truth.tenures.range(Term(self.incident.about.1.0 + 1)..).map(|(_, tenure)| tenure);
        let again = later.filter(|it| it.primary == self.old()).map(|it| nanos(it.began));
        self.last_served([self.old()].into_iter(), again.fold(self.end(), i64::min))
    }

    /// A cause must have held on the former primary's host shortly before the first sign of failure or later, and must have
    /// begun before PostgreSQL was gone for good.
    fn is_cause(&self, why: Why) -> bool {
        use Condition::*;
        let scenario = &self.truth.world.scenario;
        let has_fault = |is: fn(&Fault) -> bool| scenario.faults.iter().any(|timed| is(&timed.fault));
        let conditions: &[Condition] = match why {
            Why::Unknown | Why::Unreachable => return true,
            Why::Operator => {
                return self.incident.winner.is_none()
                    || self.stopped() >= self.true_time(self.incident.began) - RESOLUTION;
            }
            Why::Switchover if !has_fault(|it| matches!(it, Fault::SwitchOver { .. })) => return false,
            Why::InterfaceDown if !has_fault(|it| matches!(it, Fault::ClientLinkDown { .. })) => {
                return false;
            }
            Why::Switchover | Why::InterfaceDown => &[SwitchesOver],
            Why::Killed => &[Crashed],
            Why::Stopped => &[ShutDown],
            Why::Ended => &[Crashed, ShutDown, Fenced],
            Why::Stalled => &[Suspended],
            Why::HostLost => &[PowerOff],
            Why::DaemonGone => &[DaemonDown],
            Why::CutOff => &[Partitioned],
            Why::Hung => &[Hangs],
            Why::NotServing => &[Rejects],
            Why::CouldNotCommit => &[CannotCommit],
        };
        let lease = i64::try_from(scenario.timings.lease_ms).unwrap() * SECOND / 1_000;
        let from = self.true_time(self.incident.began).min(self.stopped()) - lease;
        let ends = [PowerOff, Crashed, ShutDown, Fenced].map(|it| self.periods(self.old(), it));
        let gone = ends.iter().flatten().map(|it| it.start).filter(|at| *at >= self.stopped()).min();
        let mut until = gone.unwrap_or(i64::MAX).min(self.end());
        // A crash erases the last records, so no log can show what else happened before the daemon recorded again.
        if matches!(why, Why::HostLost | Why::DaemonGone | Why::Killed) {
            until = self.records(self.old()).find(|at| *at > until).unwrap_or(i64::MAX);
        }
        let mut periods = conditions.iter().flat_map(|it| self.periods(self.old(), *it));
        periods.any(|it| it.start <= until && from <= it.end)
    }

    fn outage(&self, wrong: &mut Vec<Wrong>) {
        let Some(outage) = &self.page.write_outage else { return };
        // A primary of an earlier term that resumes for a moment provides no service.
        let end = self.end();
        let later =
            self.truth.tenures.range(self.incident.about.1..).filter(|(_, it)| nanos(it.began) <= end);
        let primaries: BTreeSet<MemberId> = later.map(|(_, it)| it.primary).chain([self.old()]).collect();
        let all = || primaries.iter().copied();
        let exceeds =
            |one: Option<i64>, other: Option<i64>| one.zip(other).is_some_and(|(a, b)| a > b + RESOLUTION);
        let mut note = |is_wrong: bool, what| wrong.extend(is_wrong.then_some(what));
        note(outage.at_least_ns.zip(outage.at_most_ns).is_some_and(|(a, b)| a > b), Wrong::Contradiction);
        let gap = end - self.last_served(all(), end);
        let Some((_, won)) = self.incident.winner else {
            note(exceeds(outage.at_least_ns, Some(gap)), Wrong::OutageNotOver);
            return note(exceeds(Some(gap), outage.at_most_ns), Wrong::OutageAtMost);
        };
        let opened = self.openings.range(won..).map(|(_, at)| *at).min();
        let waited = (opened.unwrap_or(nanos(self.truth.world.now())) - end).max(0);
        // The time in which no member served. Other members may have served for a moment since the former primary stopped.
        let (stopped, periods) = (self.stopped(), all().flat_map(|it| self.periods(it, Condition::Serves)));
        let gap = gap.max(
            end - stopped - periods.map(|it| (it.end.min(end) - it.start.max(stopped)).max(0)).sum::<i64>(),
        );
        note(exceeds(Some(end + waited - stopped), outage.at_most_ns), Wrong::OutageAtMost);
        note(exceeds(outage.at_least_ns, Some(gap + waited)), Wrong::OutageAtLeast);
        if let Some(near) = &outage.within_reach {
            let (least, most) = (Some(near.at_least_ns), Some(near.at_most_ns));
            note(exceeds(least, Some(gap)) || exceeds(Some(end - stopped), most), Wrong::OutageWithinReach);
            // With quorum commit, an isolated primary serves no client that writes.
            note(self.page.is_proven(), Wrong::Contradiction);
        }
    }

    fn loss(&self, wrong: &mut Vec<Wrong>) {
        let Some(loss) = &self.page.loss else { return };
        let mut note = |is_wrong: bool, what| wrong.extend(is_wrong.then_some(what));
        note(loss.bytes_max.is_some() && loss.bytes_min > loss.bytes_max, Wrong::Contradiction);
        note(loss.bytes_max == Some(0) && self.page.lost_transactions > Some(0), Wrong::Contradiction);
        let new = self.incident.winner.and_then(|winner| self.tenure(winner));
        let (Some(new), Some((_, won))) = (new, self.incident.winner) else { return };
        // The incident includes the primaries in between, of which these logs may not know.
        let branches: BTreeSet<_> =
            self.truth.tenures.range(self.incident.about.1..won).map(|(_, it)| it.branch).collect();
        let lost = branches.into_iter().map(|old| self.truth.lost(old, new.branch));
        let (bytes, flushed, is_acknowledged) =
            lost.fold((0, 0, false), |all, one| (all.0 + one.0, all.1 + one.1, all.2 || one.2));
        // Every simulated commit waits for its standbys.
        note(self.page.is_proven() && is_acknowledged, Wrong::Lossless);
        if let Some(guarantee) = self.page.quorum_commit.as_ref().filter(|it| it.lossless) {
            return note(guarantee.unacknowledged_bytes > Some(bytes), Wrong::LossAtLeast);
        }
        note(loss.bytes_min > Some(bytes), Wrong::LossAtLeast);
        // Crash recovery discards unflushed WAL also without a failover.
        note(loss.bytes_max.is_some_and(|most| most < flushed), Wrong::LossAtMost);
    }

    fn wrong(&self) -> Vec<Wrong> {
        let mut wrong = Vec::new();
        if self.incident.winner.is_some_and(|winner| self.tenure(winner).is_none()) {
            return vec![Wrong::Winner];
        }
        if let Some(cause) = &self.page.cause {
            wrong.extend((!self.is_cause(cause.kind)).then_some(Wrong::Cause(cause.kind)));
            let is_known = !matches!(cause.kind, Why::Unknown | Why::Unreachable);
            wrong.extend((cause.certain != is_known).then_some(Wrong::Contradiction));
        }
        let has_stayed = self.page.kind == Kind::PrimaryStayed;
        wrong.extend((has_stayed && self.page.write_outage.is_some()).then_some(Wrong::Contradiction));
        self.outage(&mut wrong);
        self.loss(&mut wrong);
        wrong.retain(|it| !self.is_beyond_the_logs(*it));
        wrong
    }

    /// Returns whether a fault that leaves no trace in any log explains a false statement. The manual names these limits.
    fn is_beyond_the_logs(&self, wrong: Wrong) -> bool {
        let mut faults = self.truth.world.scenario.faults.iter();
        faults.any(|timed| match (&timed.fault, wrong) {
            (Fault::RestoreSnapshot { .. }, Wrong::Cause(_))
            | (
                Fault::RestoreSnapshot { .. } | Fault::RestorePrimary { .. } | Fault::RestoreBackup { .. },
                Wrong::LossAtMost | Wrong::Lossless,
            ) => true,
            (
                Fault::WallStep { member, .. },
                Wrong::OutageAtLeast | Wrong::OutageAtMost | Wrong::OutageWithinReach | Wrong::OutageNotOver,
            ) => {
                // The clock was set while its member recorded nothing, so the boot-time clock cannot measure the step.
                let at = nanos(SimNanos::from_millis(timed.at_ms));
                let before = self.records(*member).filter(|it| *it < at).max().unwrap_or(0);
                let after = self.records(*member).find(|it| *it >= at).unwrap_or(i64::MAX);
                after - before > 5 * SECOND
                    || self
                        .periods(*member, Condition::PowerOff)
                        .iter()
                        .any(|off| before <= off.start && off.start <= after)
            }
            (Fault::FreezePostgres { member, .. }, Wrong::OutageAtMost) => {
                // PostgreSQL hung, and exited before a probe could time out.
                let unnoticed =
                    2 * i64::try_from(self.truth.world.scenario.timings.heartbeat_ms).unwrap() * SECOND
                        / 1_000;
                let mut hangs = self.periods(*member, Condition::Hangs).into_iter();
                hangs.any(|it| it.start == self.stopped() && it.end - it.start < unnoticed)
            }
            _ => false,
        })
    }
}

/// The results of many comparisons.
#[derive(Default)]
struct Tally {
    /// The reports about a takeover, and how many of them name a cause, bound the outage from both sides, and bound the loss.
    takeovers: [u64; 4],
    reports: u64,
    /// For each kind of false statement, one example from each scenario.
    wrong: BTreeMap<Wrong, BTreeMap<String, String>>,
}

impl Tally {
    fn compare(&mut self, scenario: &Scenario) {
        let truth = Truth::of(scenario);
        let openings = openings(scenario, &truth);
        let all: Vec<Gathered> =
            truth.world.nodes.iter().map(|n| Gathered::of_records(&n.log.records)).collect();
        for subset in 1..1_u32 << all.len() {
            let chosen = all.iter().enumerate().filter(|(at, _)| subset & 1 << at != 0);
            // Logs that do not belong together give no report.
            let Ok(logs) = combine(chosen.map(|(_, log)| log.clone()).collect()) else { continue };
            for (at, incident) in incidents(&logs).iter().enumerate() {
                let page = Page::of(&logs, incident, at + 1);
                let comparison =
                    Comparison { truth: &truth, openings: &openings, logs: &logs, incident, page: &page };
                self.count(&page);
                for wrong in comparison.wrong() {
                    self.wrong.entry(wrong).or_default().entry(scenario.name.clone()).or_insert_with(|| {
                        let members: Vec<_> = logs.iter().filter_map(|log| log.audit().member()).collect();
                        let (stopped, end) = (comparison.stopped() / 1_000_000, comparison.end() / 1_000_000);
                        format!(
                            "logs {members:?}, incident {}: {}; it served until {stopped} ms of {end} ms",
                            at + 1,
                            page.headline
                        )
                    });
                }
            }
        }
    }

    fn count(&mut self, page: &Page) {
        self.reports += 1;
        let says = [
            true,
            page.cause.as_ref().is_some_and(|cause| cause.certain),
            page.write_outage.as_ref().is_some_and(|it| it.at_least_ns.and(it.at_most_ns).is_some()),
            page.loss.as_ref().is_some_and(|loss| loss.bytes_max.is_some()),
        ];
        for (count, says) in self.takeovers.iter_mut().zip(says) {
            *count += u64::from(says && page.winner.is_some());
        }
    }

    #[track_caller]
    fn assert_true(&self) {
        println!(
            "{} reports; takeovers, with a cause, an outage and a loss: {:?}",
            self.reports, self.takeovers
        );
        for (wrong, examples) in &self.wrong {
            println!("{wrong:?} in {} scenarios", examples.len());
            examples.iter().take(5).for_each(|(name, example)| println!("  {name}, {example}"));
        }
        assert!(self.wrong.is_empty(), "false statements: {:?}", self.wrong.keys());
    }
}

/// Compares the reports on a written scenario, and returns the first report from the logs of these members.
fn first_report(scenario: serde_json::Value, members: &[usize]) -> Page {
    let (scenario, mut tally) = (serde_json::from_value(scenario).unwrap(), Tally::default());
    tally.compare(&scenario);
    tally.assert_true();
    let nodes = Truth::of(&scenario).world.nodes;
    let logs =
        combine(members.iter().map(|at| Gathered::of_records(&nodes[*at].log.records)).collect()).unwrap();
    Page::of(&logs, &incidents(&logs)[0], 1)
}

/// Returns the scenario of a seed, with at most one minute of faults and half a minute after them.
fn shortened(seed: u64) -> Scenario {
    let scenario = pgfo_simulator::swarm_mixed(seed);
    let heal_at_ms = scenario.heal_at_ms.min(75_000);
    Scenario { heal_at_ms, end_at_ms: heal_at_ms + 30_000, ..scenario }
}

#[test]
fn reports_agree_with_what_happened() {
    let mut tally = Tally::default();
    // The last seeds found rare errors.
    (100..160).chain([1_057, 1_671, 4_032, 10_205, 11_921]).for_each(|seed| tally.compare(&shortened(seed)));
    for seed in [5_002, 5_102, 5_255, 5_257, 5_276] {
        tally.compare(&swarm(seed));
    }
    tally.assert_true();
    // Reports that stated nothing would agree too.
    let [all, causes, outages, losses] = tally.takeovers;
    assert!(all > 500 && causes > all / 2 && outages > all / 5 && losses > all / 3, "{:?}", tally.takeovers);
}

#[test]
#[ignore = "takes several minutes"]
fn reports_agree_with_what_happened_in_thousands_of_seeds() {
    let mut tally = Tally::default();
    (0..5_000).for_each(|seed| tally.compare(&shortened(seed)));
    (5_000..5_300).for_each(|seed| tally.compare(&swarm(seed)));
    tally.assert_true();
}

/// All hosts lose power for 110 s. The primary and the witness return and elect it again, and the standby returns last.
#[test]
fn a_power_cut_is_not_reported_as_a_short_outage_or_as_a_failure_of_postgresql() {
    let off = |member: u8, for_ms: u64| json!({ "at_ms": 20_000, "fault": { "KillHost": { "member": member, "for_ms": for_ms } } });
    let scenario = json!({
        "members": [{}, {}, { "witness": true, "priority": 0 }],
        "replication": { "standbys": 1 },
        "faults": [off(0, 110_000), off(1, 170_000), off(2, 110_000)],
        "heal_at_ms": 200_000,
        "end_at_ms": 220_000,
    });
    for (member, why) in [(0, Why::HostLost), (1, Why::Unreachable), (2, Why::Unreachable)] {
        let page = first_report(scenario.clone(), &[member]);
        assert_eq!((page.winner.as_deref(), page.cause.map(|cause| cause.kind)), (Some("node1"), Some(why)));
        assert!(page.write_outage.unwrap().at_most_ns > Some(110 * SECOND), "{}", page.headline);
    }
}

#[test]
fn an_isolated_primary_serves_its_own_clients_only_without_quorum_commit() {
    for standbys in [0, 1] {
        let scenario = json!({
            "replication": { "standbys": standbys },
            "faults": [{ "at_ms": 20_000, "fault": { "Split": { "one": [0], "other": [1, 2], "for_ms": 20_000 } } }],
            "rebuild_ms": null,
            "heal_at_ms": 45_000,
            "end_at_ms": 60_000,
        });
        let page = first_report(scenario, &[0, 1, 2]);
        assert_eq!(page.is_proven(), standbys == 1, "{page:#?}");
        assert_eq!(page.cause.map(|cause| cause.kind), Some(Why::CutOff));
        assert_eq!(page.write_outage.unwrap().within_reach.is_some(), standbys == 0);
    }
}

/// The only standby is promoted, and no member can confirm its commits until the former primary returns after 20 s.
#[test]
fn the_outage_lasts_while_commits_wait_for_a_standby() {
    let scenario = |end_at_ms: u64| {
        json!({
            "members": [{}, {}, { "witness": true, "priority": 0 }],
            "replication": { "standbys": 1, "strict": true },
            "faults": [{ "at_ms": 20_000, "fault": { "KillHost": { "member": 0, "for_ms": 20_000 } } }],
            "heal_at_ms": end_at_ms,
            "end_at_ms": end_at_ms,
        })
    };
    for member in [1, 2] {
        let page = first_report(scenario(80_000), &[member]);
        assert!(page.write_outage.unwrap().at_most_ns > Some(20 * SECOND), "{}", page.headline);
    }
    let page = first_report(scenario(35_000), &[1, 2]);
    assert!(page.details.iter().any(|it| it.contains("confirmed the commits of node2")), "{page:#?}");
    assert_eq!(page.write_outage.unwrap().at_most_ns, None);
}

/// No member can be elected, and the network returns after the suspension. The voters fall silent for the primary a moment after its
/// requests stop arriving, which can be less than two intervals before its last probe.
#[test]
fn a_short_isolation_is_named_as_the_cause_whenever_it_begins() {
    for at_ms in (20_000..21_000).step_by(50) {
        let cut = |at_ms: u64, from: &[u8]| json!({ "at_ms": at_ms, "fault": { "Cut": { "from": from, "to": [0, 1, 2], "for_ms": 4_000 } } });
        let scenario = json!({
            "members": [{}, {}, { "witness": true, "priority": 0 }],
            "timings": { "lease_ms": 4_000 },
            "suspend_ms": 60_000,
            "faults": [cut(at_ms, &[0]), cut(at_ms + 300, &[1, 2])],
            "heal_at_ms": 30_000,
            "end_at_ms": 35_000,
        });
        let cause = first_report(scenario, &[0]).cause.unwrap();
        assert_eq!(cause.kind, Why::CutOff, "at {at_ms} ms: {}", cause.words);
    }
}
