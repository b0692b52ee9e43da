//! The results of the demo, as text and as JSON. This module is also the only place that defines success.

use super::act::Act;
use super::cluster::ReplayOutcome;
use super::styles::{BAD, BOLD, DIM, GOOD};
use pgfo_cli::width::wrapped;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Asynchronous replication loses the commits that were acknowledged just before the failure. A takeover is faulty if it loses
/// more than a tenth of a second of the main client's and the probers' writes.
const LOST_MAX: usize = 40;

/// The default width of a terminal.
pub(super) const WIDTH: usize = 80;

/// The result of `pgfo replay` for one log.
#[derive(Clone, Debug, Serialize)]
pub struct ReplayReport {
    pub member: String,
    /// 0 means that the replay was identical.
    pub exit_code: i32,
    /// True if the replay reproduced every decision.
    pub identical: bool,
}

impl From<ReplayOutcome> for ReplayReport {
    fn from(outcome: ReplayOutcome) -> Self {
        Self { member: outcome.node, exit_code: outcome.exit_code, identical: outcome.exit_code == 0 }
    }
}

/// The result of one act.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ActReport {
    pub data: u8,
    pub witness: u8,
    /// `postmaster_killed`, `node_killed` or `isolated`.
    pub fault: &'static str,
    /// True if the cluster used quorum commit, which must lose nothing.
    pub quorum: bool,
    /// The primary into which the fault was injected.
    pub failed: String,
    /// The longest time without an acknowledged commit, as the client saw it, in milliseconds.
    pub outage_ms: Option<u128>,
    /// The same outage without the client's time to reconnect, in milliseconds.
    pub service_outage_ms: Option<u128>,
    pub promoted: Option<String>,
    pub term: Option<u64>,
    /// Commits acknowledged to the client.
    pub acked: usize,
    /// Acknowledged commits that the new primary does not have.
    pub lost: Option<usize>,
    /// The number of commits that the former primary acknowledged after the new primary's first commit.
    pub split_brain: usize,
    /// The number of PostgreSQL instances that accepted writes at the end.
    pub primaries: usize,
    /// True if commits were acknowledged again.
    pub ended: bool,
    /// Each member's event log, if kept.
    pub logs: BTreeMap<String, PathBuf>,
    /// The audit of each member's log.
    pub replay: Vec<ReplayReport>,
    /// The error, if the act could not be completed.
    pub error: Option<String>,
}

impl ActReport {
    pub(super) fn new(act: Act) -> Self {
        Self {
            data: act.data,
            witness: act.witness,
            fault: act.fault.name(),
            quorum: act.is_quorum(),
            ..Self::default()
        }
    }

    /// Returns the problems of this act, or an empty list if it succeeded.
    pub fn faults(&self) -> Vec<String> {
        let mut faults: Vec<String> = self.error.iter().cloned().collect();
        let mut demand = |holds: bool, fault: String| {
            if !holds {
                faults.push(fault);
            }
        };
        demand(self.ended, "writes did not resume".into());
        demand(self.primaries == 1, format!("{} nodes accept writes", self.primaries));
        demand(
            self.split_brain == 0,
            format!("{} commits were acknowledged during a split brain", self.split_brain),
        );
        let lost = self.lost.unwrap_or(0);
        demand(
            lost <= if self.quorum { 0 } else { LOST_MAX },
            format!("{lost} acknowledged commits were lost"),
        );
        let members = usize::from(self.data) + usize::from(self.witness);
        demand(
            self.replay.len() == members,
            format!("only {} of {members} event logs were audited", self.replay.len()),
        );
        for replay in self.replay.iter().filter(|replay| !replay.identical) {
            demand(false, format!("the event log of {} is not identical on replay", replay.member));
        }
        faults
    }

    /// Returns the reason why commits were lost or not.
    pub(super) const fn replication(&self) -> &'static str {
        if self.quorum { "the isolated primary's commits had to wait" } else { "replication is asynchronous" }
    }

    /// Returns the result of the act as text, followed by an empty line.
    pub(super) fn lines(&self, verbose: bool) -> Vec<String> {
        let mut lines = Vec::new();
        if let (true, Some(promoted), Some(outage)) = (verbose, &self.promoted, self.outage_ms) {
            let (service, term) = (self.service_outage_ms.unwrap_or(outage), self.term.unwrap_or(0));
            lines.push(format!(
                "  {BOLD}{promoted} took over from {} in term {term}; write outage {outage} ms{BOLD:#} {DIM}(for a \
                 client that reconnects; {service} ms for a client with an open connection to each node){DIM:#}",
                self.failed,
            ));
        }
        if let Some(lost) = self.lost {
            let why =
                if lost > 0 || self.quorum { format!(" ({})", self.replication()) } else { String::new() };
            lines.push(format!("  {} commits acknowledged, {lost} lost{why}", self.acked));
        }
        if verbose {
            let logs = self.logs.iter();
            lines.extend(
                logs.map(|(member, log)| format!("  {DIM}event log of {member}: {}{DIM:#}", log.display())),
            );
        } else if let Some(cluster) = self.logs.values().next().and_then(|log| log.ancestors().nth(3)) {
            lines.push(format!("  {DIM}details: pgfo explain {}{DIM:#}", cluster.display()));
        }
        lines.push(self.verdict(verbose));
        lines.push(String::new());
        lines
    }

    fn verdict(&self, verbose: bool) -> String {
        let faults = self.faults();
        if faults.is_empty() {
            return format!("  {GOOD}one primary, every log identical on replay{GOOD:#}");
        }
        // If the act was not completed, its other problems are only consequences of that error.
        let reported = if verbose || self.error.is_none() { &faults[..] } else { &faults[..1] };
        let short: Vec<&str> = reported.iter().filter_map(|fault| fault.lines().next()).collect();
        let text = format!("failed: {}", short.join("; "));
        let text = if verbose { format!("  {text}") } else { wrapped("  ", &text, WIDTH) };
        format!("{BAD}{text}{BAD:#}")
    }
}

/// The result of the whole demo.
#[derive(Clone, Debug, Serialize)]
pub struct DemoReport {
    /// True if every act ended with one primary, no unexpected data loss, no split brain, and every log identical on replay.
    pub good: bool,
    pub acts: Vec<ActReport>,
}

impl DemoReport {
    pub(super) fn new(acts: Vec<ActReport>) -> Self {
        Self { good: !acts.is_empty() && acts.iter().all(|act| act.faults().is_empty()), acts }
    }

    /// Returns the result as one line.
    pub(super) fn verdict(&self) -> String {
        let good = self.acts.iter().filter(|act| act.faults().is_empty()).count();
        let style = if self.good { GOOD } else { BAD };
        format!("{style}{good} of {} acts succeeded{style:#}", self.acts.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testbed::acts::ACTS;

    fn good_act() -> ActReport {
        let mut act = ActReport::new(ACTS[0]);
        (act.primaries, act.ended, act.lost) = (1, true, Some(0));
        let replay = |n| ReplayReport { member: format!("node{n}"), exit_code: 0, identical: true };
        act.replay = (1..=3).map(replay).collect();
        act
    }

    #[test]
    fn an_act_is_good_only_if_all_holds() {
        assert!(DemoReport::new(vec![good_act()]).good);
        let spoil: [fn(&mut ActReport); 7] = [
            |act| (act.quorum, act.lost) = (true, Some(1)),
            |act| act.primaries = 2,
            |act| act.ended = false,
            |act| act.split_brain = 1,
            |act| act.lost = Some(LOST_MAX + 1),
            |act| act.replay[1].identical = false,
            |act| act.replay.truncate(2),
        ];
        for change in spoil {
            let mut act = good_act();
            change(&mut act);
            assert_eq!(act.faults().len(), 1, "{act:?}");
            assert!(!DemoReport::new(vec![good_act(), act]).good);
        }
        assert!(!DemoReport::new(Vec::new()).good);
    }
}
