//! Validates a scenario: checks that it can be run at all, and that its result would be meaningful. This module runs no
//! scenario and must never correct one.

mod faults;

use pgfo_config::{ATTEMPTS_MAX, DURATION_MAX, LeaseTimes, MEMBERS_MAX, Trouble};
use pgfo_core::Nanos;
use pgfo_events::Fencing;
use pgfo_simulator::{Scenario, Timings};
use std::ops::RangeInclusive;

/// The maximum length of a scenario and of any duration in it, in milliseconds. The limit is one day, as in configuration
/// files.
pub(super) const DAY_MS: u64 = DURATION_MAX.0 / 1_000_000;

/// The time by which every undisturbed simulated cluster has adopted its primary.
const ADOPTED_MS: u64 = 6_000;

/// The maximum number of heartbeats that members may send to each other. Each heartbeat is a record, and all records are kept.
const HEARTBEATS_MAX: u64 = 20_000_000;

/// An error or a warning about a scenario.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {problem}; {remedy}")]
pub struct ScenarioFinding {
    /// The location, as a path from the top of the file: `faults[3].fault.Split.other[1]`. List indexes start at 0.
    pub place: String,
    /// The problem, without a final period.
    pub problem: String,
    /// The remedy, as an imperative.
    pub remedy: String,
}

/// All errors and warnings about one scenario.
#[derive(Debug, Default)]
pub(super) struct Findings {
    errors: Vec<ScenarioFinding>,
    doubts: Vec<ScenarioFinding>,
}

impl Findings {
    pub(super) fn error(&mut self, place: &str, problem: impl Into<String>, remedy: impl Into<String>) {
        self.errors.push(finding(place, problem, remedy));
    }

    pub(super) fn doubt(&mut self, place: &str, problem: impl Into<String>, remedy: impl Into<String>) {
        self.doubts.push(finding(place, problem, remedy));
    }

    /// Records an error if `number` is outside `bounds`.
    pub(super) fn within(&mut self, place: &str, number: u64, bounds: RangeInclusive<u64>) {
        if !bounds.contains(&number) {
            let (least, most) = (bounds.start(), bounds.end());
            let remedy = match *most {
                u64::MAX => format!("use {least} or more"),
                _ => format!("use a number from {least} to {most}"),
            };
            self.error(place, format!("{number} is out of range"), remedy);
        }
    }
}

fn finding(place: &str, problem: impl Into<String>, remedy: impl Into<String>) -> ScenarioFinding {
    ScenarioFinding { place: place.to_owned(), problem: problem.into(), remedy: remedy.into() }
}

/// Validates the scenario and returns its warnings if it can be run.
///
/// # Errors
/// Returns all errors if the scenario could not be run, would never end, or would have no meaningful result.
pub fn check(scenario: &Scenario) -> Result<Vec<ScenarioFinding>, Vec<ScenarioFinding>> {
    let mut found = Findings::default();
    members(scenario, &mut found);
    upstreams(scenario, &mut found);
    let own = scenario.members.iter().enumerate().filter_map(|(i, m)| Some((i, m.lease_ms?)));
    timings(&scenario.timings, "timings", &mut found);
    for (i, lease_ms) in own {
        let place = format!("members[{i}].lease_ms");
        lease(&Timings { lease_ms, ..scenario.timings.clone() }, &place, &place, &mut found);
    }
    rest(scenario, &mut found);
    faults::check(scenario, &mut found);
    cost(scenario, &mut found);
    if found.errors.is_empty() { Ok(found.doubts) } else { Err(found.errors) }
}

fn members(s: &Scenario, found: &mut Findings) {
    let data = s.members.iter().filter(|m| !m.witness).count();
    for (i, _) in s.members.iter().enumerate().filter(|(_, m)| !m.witness && m.wal_store_bytes.is_some()) {
        let remedy = "omit the key, or make the member a witness";
        found.error(&format!("members[{i}].wal_store_bytes"), "only a witness has a WAL store", remedy);
    }
    if s.members.is_empty() {
        return found.error(
            "members",
            "no members",
            "omit the key to get three members, or list the members: [{}, {}, {}]",
        );
    }
    if s.members.len() > MEMBERS_MAX {
        let problem = format!("{} members exceed the maximum of {MEMBERS_MAX}", s.members.len());
        found.error("members", problem, "list fewer");
    }
    if data == 0 {
        let remedy = "list at least one member that is not a witness, such as {}";
        found.error("members", "no member has PostgreSQL, so there is nothing to promote", remedy);
    } else if !s.members.iter().any(|m| m.votes && !m.witness) {
        let remedy = "omit \"votes\" for the members with PostgreSQL";
        found.error("members", "no member with PostgreSQL votes, so no member could be elected", remedy);
    } else if data == 1 {
        let problem = "only one member has PostgreSQL, so no standby can take over";
        found.doubt("members", problem, "list a second member with PostgreSQL to see a failover");
    }
    if let Some(member) = s.stays_down.filter(|it| usize::from(it.0) >= s.members.len()) {
        found.error("stays_down", format!("there is no member {}", member.0), "count the members from 0");
    }
    match s.members.get(usize::from(s.primary.0)) {
        None => {
            let problem = format!("there is no member {}", s.primary.0);
            found.error("primary", problem, counted(s.members.len()));
        }
        Some(member) if member.witness => {
            let problem = format!("member {} is a witness, which has no PostgreSQL", s.primary.0);
            found.error("primary", problem, "choose a member that is not a witness");
        }
        Some(_) => {}
    }
}

/// Checks cascading standbys: every chain of upstreams must lead to the primary.
fn upstreams(s: &Scenario, found: &mut Findings) {
    for (id, member) in s.ids().zip(&s.members) {
        let Some(upstream) = member.upstream else { continue };
        let place = format!("members[{}].upstream", id.0);
        let source = s.members.get(usize::from(upstream.0));
        let mut above = s.ids().scan(upstream, |at, _| {
            *at = s.upstream_of(*at)?;
            Some(*at)
        });
        if member.witness || id == s.primary {
            let who =
                if member.witness { "a witness has no PostgreSQL" } else { "this member is the primary" };
            found.error(&place, format!("{who}, so it cannot have an upstream"), "omit the key");
        } else if source.is_none() {
            found.error(&place, format!("there is no member {}", upstream.0), counted(s.members.len()));
        } else if source.is_some_and(|m| m.witness) {
            let problem = format!("member {} is a witness, which has no PostgreSQL", upstream.0);
            found.error(&place, problem, "choose a member that is not a witness");
        } else if upstream == id || above.any(|at| at == id) {
            let problem = "this member would stream from itself, directly or through other standbys, and would never receive WAL";
            found.error(
                &place,
                problem,
                "omit \"upstream\" for one member of the cycle, so that it streams from the primary",
            );
        }
    }
}

/// Returns the hint that explains which member numbers are valid.
pub(super) fn counted(members: usize) -> String {
    match members {
        1 => "the only member is 0".to_owned(),
        n => format!("members are numbered from 0, so use 0 to {}", n.saturating_sub(1)),
    }
}

/// Checks the timings and the lease of one configuration against the rules that the daemon applies.
pub(super) fn timings(t: &Timings, place: &str, found: &mut Findings) {
    let times = [
        ("heartbeat_ms", t.heartbeat_ms),
        ("escalation_ms", t.escalation_ms),
        ("sign_of_life_ms", t.sign_of_life_ms),
        ("testimony_ms", t.testimony_ms),
        ("retry_ms", t.retry_ms),
        ("freeze_ms", t.freeze_ms),
        ("lease_ms", t.lease_ms),
        ("reserve_ms", t.reserve_ms),
        ("promote_ms", t.promote_ms),
        ("follow_ms", t.follow_ms),
        ("probe_ms", t.probe_ms),
    ];
    let errors = found.errors.len();
    for (name, ms) in times {
        found.within(&format!("{place}.{name}"), ms, 1..=DAY_MS);
    }
    // A delay of 0 is valid: every eligible member then runs for election at once.
    found.within(&format!("{place}.rank_delay_ms"), t.rank_delay_ms, 0..=DAY_MS);
    let attempts = u64::from(t.escalation_attempts);
    found.within(&format!("{place}.escalation_attempts"), attempts, 1..=u64::from(ATTEMPTS_MAX));
    if found.errors.len() == errors {
        lease(t, &format!("{place}.lease_ms"), &format!("{place}.reserve_ms"), found);
    }
}

/// Checks the lease arithmetic as the daemon does. `place` and `reserve_place` are the locations of the lease and the reserve
/// in the file.
pub(super) fn lease(t: &Timings, place: &str, reserve_place: &str, found: &mut Findings) {
    if !(1..=DAY_MS).contains(&t.lease_ms) {
        return found.within(place, t.lease_ms, 1..=DAY_MS);
    }
    let ms = Nanos::from_millis;
    let (lease, reserve) = (ms(t.lease_ms), ms(t.reserve_ms.min(DAY_MS)));
    let (heartbeat, timeout) = (ms(t.heartbeat_ms.min(DAY_MS)), ms(t.probe_ms.min(DAY_MS)));
    let times = LeaseTimes { lease, reserve, heartbeat, timeout };
    if let Err(Trouble { problem, remedy }) = times.reserve_fits() {
        found.error(reserve_place, problem, remedy);
    } else if let Err(Trouble { problem, remedy }) = times.outlasts_one_lost_heartbeat() {
        found.doubt(
            place,
            format!("a real daemon would refuse to start with this setting: {problem}"),
            remedy,
        );
    }
}

fn rest(s: &Scenario, found: &mut Findings) {
    found.within("delay_us_max", s.delay_us_max, 0..=60_000_000);
    found.within("write_every_ms", s.write_every_ms, 1..=DAY_MS);
    for (place, ms) in [("postgres_restart_ms", s.postgres_restart_ms), ("rebuild_ms", s.rebuild_ms)] {
        if let Some(ms) = ms {
            found.within(place, ms, 1..=DAY_MS);
        }
    }
    if s.end_at_ms <= ADOPTED_MS {
        let problem = format!(
            "the scenario ends after {} ms, but a cluster may need {ADOPTED_MS} ms to start",
            s.end_at_ms
        );
        found.error("end_at_ms", problem, "use a larger value, such as 60000");
    }
    found.within("end_at_ms", s.end_at_ms, 0..=DAY_MS);
    if s.heal_at_ms > s.end_at_ms {
        let problem = format!(
            "all faults end at {} ms, after the end of the scenario at {} ms, so the simulator never checks whether \
             the cluster recovers",
            s.heal_at_ms, s.end_at_ms
        );
        found.error("heal_at_ms", problem, "lower heal_at_ms or raise end_at_ms");
    }
    if s.fencing == Fencing::Off && s.live {
        let problem = "without fencing there is no lease and no seal, so two primaries are possible and both may keep running";
        found.error("fencing", problem, "set \"live\": false as well, or use \"Guard\" or \"Daemon\"");
    }
}

fn cost(s: &Scenario, found: &mut Findings) {
    let members = s.members.len() as u64;
    let said = u128::from(members * members.saturating_sub(1)) * u128::from(s.end_at_ms)
        / u128::from(s.timings.heartbeat_ms.max(1));
    if s.end_at_ms <= DAY_MS && s.members.len() <= MEMBERS_MAX && said > u128::from(HEARTBEATS_MAX) {
        let problem = format!(
            "{members} members would send {said} heartbeats in {} ms, which exceeds the limit of {HEARTBEATS_MAX}",
            s.end_at_ms
        );
        found.error(
            "end_at_ms",
            problem,
            "lower end_at_ms, raise timings.heartbeat_ms, or list fewer members",
        );
    }
}
