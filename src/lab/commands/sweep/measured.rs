//! Owns what logs say of a cluster's surroundings: its members, how long messages take, what passed by itself. It must
//! say what it measured, so that nobody takes a table for one about another cluster.

use super::found::{Found, Kind};
use crate::analysis::incidents::{Gathered, usual_delay};
use crate::analysis::span;
use crate::events::{MemberId, Settings};
use crate::simulator::{Passing, Scenario, ScenarioMember};
use serde::Serialize;
use std::io::{self, Write};
use std::time::Duration;

/// What was measured in logs.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Measured {
    /// How long messages took one way, 95 of 100 at most, microseconds.
    pub(super) delay_us: u64,
    #[serde(skip)]
    pub(super) how: &'static str,
    /// How long a time these logs tell of, milliseconds.
    length_ms: u64,
    /// What passed by itself in it.
    passed: Vec<Kind>,
    #[serde(skip)]
    found: Found,
}

impl Measured {
    /// Measures.
    pub(super) fn of(logs: &[Gathered]) -> Result<Self, String> {
        // Probes go there and back: half of what they took is one way, where no messages can be matched.
        let answered = logs.iter().flat_map(|l| &l.glances).filter(|g| g.answered);
        let mut probes: Vec<u64> = answered.map(|g| g.took.0 / 2).collect();
        probes.sort_unstable();
        let probe = probes.len().checked_sub(1).map(|last| probes[last * 95 / 100]);
        let (nanos, how) = match (usual_delay(logs), probe) {
            (Some(delay), _) => (delay.0, "delays as measured between members"),
            (None, Some(probe)) => (
                probe,
                "delays taken as half of what probes took: no messages between these logs can be matched",
            ),
            (None, None) => return Err("no delay can be measured in these logs".to_owned()),
        };
        let found = Found::of(logs);
        Ok(Self { delay_us: nanos / 1_000, how, length_ms: found.length_ms, passed: found.kinds(), found })
    }

    /// Returns what passed, and how often on average, in milliseconds.
    pub(super) fn passing(&self) -> (Vec<Passing>, u64) {
        (self.found.passing.clone(), self.found.every_ms())
    }

    /// Says it, one line each.
    pub(super) fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let delay = span(i64::try_from(self.delay_us * 1_000).unwrap_or(i64::MAX));
        let all = humantime::format_duration(Duration::from_secs(self.length_ms / 1_000));
        writeln!(
            out,
            "measured in these logs: 95 of 100 messages took {delay} at most; in {all} passed by itself:"
        )?;
        for kind in &self.passed {
            writeln!(out, "  {kind}")?;
        }
        if self.passed.is_empty() {
            writeln!(out, "  nothing; --profile adds what passes elsewhere")?;
        }
        Ok(())
    }
}

/// Returns a cluster with these members.
pub(super) fn members(settings: &Settings) -> Result<Scenario, String> {
    let member = |m: &crate::events::MemberSettings| ScenarioMember {
        witness: m.witness,
        votes: m.votes,
        ..ScenarioMember::default()
    };
    let members: Vec<ScenarioMember> = settings.members.iter().map(member).collect();
    let data = members.iter().position(|m| !m.witness).ok_or("no data member in these logs")?;
    let primary = MemberId(u8::try_from(data).unwrap_or(0));
    Ok(Scenario { members, primary, ..Scenario::default() })
}
