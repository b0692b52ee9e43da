//! Derives a cluster's environment from its event logs: the members, the message delays and the transient faults. This module
//! must report what it measured, so that the table is not mistaken for one about another cluster.

use super::found::{Kind, TransientFaults};
use pgfo_events::{MemberId, Settings};
use pgfo_log::analysis::incidents::{Gathered, usual_delay};
use pgfo_log::analysis::span;
use pgfo_simulator::{Passing, Scenario, ScenarioMember};
use serde::Serialize;
use std::io::{self, Write};
use std::time::Duration;

/// The measurements taken from the logs.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Measured {
    /// The 95th percentile of the one-way message delay, in microseconds.
    pub(super) delay_us: u64,
    #[serde(skip)]
    pub(super) how: &'static str,
    /// The period that the logs cover, in milliseconds.
    length_ms: u64,
    /// The transient faults in that period.
    passed: Vec<Kind>,
    #[serde(skip)]
    found: TransientFaults,
}

impl Measured {
    /// Takes the measurements from the logs.
    pub(super) fn of(logs: &[Gathered]) -> Result<Self, String> {
        // A probe is a round trip. If no messages can be matched, use half of the probe time as the one-way delay.
        let answered = logs.iter().flat_map(|l| &l.glances).filter(|g| g.answered);
        let mut probes: Vec<u64> = answered.map(|g| g.took.0 / 2).collect();
        probes.sort_unstable();
        let probe = probes.len().checked_sub(1).map(|last| probes[last * 95 / 100]);
        let (nanos, how) = match (usual_delay(logs), probe) {
            (Some(delay), _) => (delay.0, "delays measured between members"),
            (None, Some(probe)) => (
                probe,
                "delays estimated as half of the probe time, because no messages can be matched between these logs",
            ),
            (None, None) => return Err("cannot measure network delays from these logs".to_owned()),
        };
        let found = TransientFaults::of(logs);
        Ok(Self { delay_us: nanos / 1_000, how, length_ms: found.length_ms, passed: found.kinds(), found })
    }

    /// Returns the transient faults, and the mean time between them in milliseconds.
    pub(super) fn passing(&self) -> (Vec<Passing>, u64) {
        (self.found.passing.clone(), self.found.every_ms())
    }

    /// Prints the measurements, with one line per kind of fault.
    pub(super) fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let delay = span(i64::try_from(self.delay_us * 1_000).unwrap_or(i64::MAX));
        let all = humantime::format_duration(Duration::from_secs(self.length_ms / 1_000));
        writeln!(
            out,
            "measured in these logs: 95% of messages took at most {delay}; transient faults in {all}:"
        )?;
        for kind in &self.passed {
            writeln!(out, "  {kind}")?;
        }
        if self.passed.is_empty() {
            writeln!(out, "  none; use --profile to simulate the transient faults of a typical environment")?;
        }
        Ok(())
    }
}

/// Returns a cluster with these members.
pub(super) fn members(settings: &Settings) -> Result<Scenario, String> {
    let member = |m: &pgfo_events::MemberSettings| ScenarioMember {
        witness: m.witness,
        votes: m.votes,
        ..ScenarioMember::default()
    };
    let members: Vec<ScenarioMember> = settings.members.iter().map(member).collect();
    let data = members.iter().position(|m| !m.witness).ok_or("these logs contain no data member")?;
    let primary = MemberId(u8::try_from(data).unwrap_or(0));
    Ok(Scenario { members, primary, ..Scenario::default() })
}
