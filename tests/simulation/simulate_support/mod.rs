//! Clusters, faults and expectations of the hand-written simulations.
#![allow(dead_code, unreachable_pub, reason = "each test file uses its own part")]

use pgfo_events::{Decision, MemberId, Observation};
use pgfo_simulator::{
    Fault, HostEvent, Outcome, Scenario, ScenarioMember, TimedFault, TranscriptEvent, World, run_with_story,
};

pub const A: MemberId = MemberId(0);
pub const B: MemberId = MemberId(1);
pub const C: MemberId = MemberId(2);
pub const D: MemberId = MemberId(3);

pub fn data() -> ScenarioMember {
    ScenarioMember::default()
}

pub fn witness() -> ScenarioMember {
    ScenarioMember { witness: true, ..data() }
}

pub fn priority(priority: u32) -> ScenarioMember {
    ScenarioMember { priority, ..data() }
}

pub fn scenario(members: Vec<ScenarioMember>, faults: Vec<(u64, Fault)>) -> Scenario {
    Scenario {
        name: "hand-written".to_owned(),
        members,
        faults: faults.into_iter().map(|(at_ms, fault)| TimedFault { at_ms, fault }).collect(),
        heal_at_ms: 90_000,
        end_at_ms: 180_000,
        rebuild_ms: None,
        ..Scenario::default()
    }
}

/// Nothing more happens after the failover.
pub fn short(scenario: Scenario) -> Scenario {
    Scenario { heal_at_ms: 40_000, end_at_ms: 60_000, ..scenario }
}

pub fn three() -> Vec<ScenarioMember> {
    vec![data(), data(), data()]
}

pub fn with_witness() -> Vec<ScenarioMember> {
    vec![data(), data(), witness()]
}

/// The witness `D` is away while `C` and then `A` take over; it is told of `C` last.
pub fn away_for_two_failovers() -> Scenario {
    let faults = vec![
        (10_000, Fault::KillDaemon { member: MemberId(3), for_ms: 70_000 }),
        (20_000, Fault::KillPostgres { member: A }),
        (50_000, Fault::KillPostgres { member: C }),
    ];
    let s = scenario(vec![data(), priority(50), priority(150), witness()], faults);
    let (rebuild_ms, postgres_restart_ms) = (Some(3_000), Some(12_000));
    let write_every_ms = 3_600_000;
    Scenario { rebuild_ms, postgres_restart_ms, write_every_ms, heal_at_ms: 200_000, end_at_ms: 260_000, ..s }
}

/// A scenario that once broke, or showed what it should not, without any bug planted.
pub fn kept(name: &str) -> Scenario {
    let path = format!("{}/tests/scenarios/{name}.json", env!("CARGO_MANIFEST_DIR"));
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

/// Plays a kept scenario as it was kept: its faults are timed by what that seed's members do.
pub fn replay(name: &str, expect: impl Fn(&Outcome)) {
    let (outcome, _) = run_with_story(&kept(name));
    assert!(outcome.broken.is_none(), "{:?}\n{}", outcome.broken, tail(&outcome));
    expect(&outcome);
}

/// Plays a scenario on several seeds; every invariant must hold, and `expect` too.
pub fn play(scenario: &Scenario, expect: impl Fn(&Outcome, &World)) {
    play_seeds(scenario, 8, expect);
}

pub fn play_seeds(scenario: &Scenario, seeds: u64, expect: impl Fn(&Outcome, &World)) {
    for seed in 0..seeds {
        let scenario = Scenario { seed, ..scenario.clone() };
        let (outcome, world) = run_with_story(&scenario);
        if let Some(b) = &outcome.broken {
            panic!("seed {seed}: {} broke at {:?}: {}\n{}", b.id, b.at, b.how, tail(&outcome));
        }
        expect(&outcome, &world);
    }
}

pub fn tail(outcome: &Outcome) -> String {
    let from = outcome.story.len().saturating_sub(60);
    outcome.story[from..].join("\n")
}

/// Returns the times, in milliseconds, of the story's lines that contain `text`. Fails if there is none, so that a reworded
/// line cannot disarm a test. For a decision, an observation or a host event, use `when!`.
#[track_caller]
pub fn when_logged(outcome: &Outcome, text: &str) -> Vec<f64> {
    let at = |line: &String| line.split_whitespace().next().and_then(|t| t.parse::<f64>().ok());
    let lines = outcome.story.iter().filter(|l| l.contains(text));
    let times: Vec<f64> = lines.filter_map(at).map(|s| s * 1e3).collect();
    assert!(!times.is_empty(), "no {text:?}\n{}", tail(outcome));
    times
}

/// Asserts that a line of the story contains `text`.
#[track_caller]
pub fn logged(outcome: &Outcome, text: &str) {
    when_logged(outcome, text);
}

/// A type of event in the transcript. The macros below infer it from their pattern.
pub trait EventKind {
    fn of(event: &TranscriptEvent) -> Option<&Self>;
}

impl EventKind for Decision {
    fn of(event: &TranscriptEvent) -> Option<&Self> {
        if let TranscriptEvent::Decided(inner) = event { Some(inner) } else { None }
    }
}

impl EventKind for Observation {
    fn of(event: &TranscriptEvent) -> Option<&Self> {
        if let TranscriptEvent::Observed(inner) = event { Some(inner) } else { None }
    }
}

impl EventKind for HostEvent {
    fn of(event: &TranscriptEvent) -> Option<&Self> {
        if let TranscriptEvent::Host(inner) = event { Some(inner) } else { None }
    }
}

/// Returns the times of the matching events of one member or of all members, in whole milliseconds as in the story.
#[track_caller]
pub fn times_of<E: EventKind>(
    outcome: &Outcome,
    member: Option<MemberId>,
    matches: impl Fn(&E) -> bool,
) -> Vec<f64> {
    assert!(!outcome.transcript.is_empty(), "the run recorded no transcript");
    outcome
        .transcript
        .iter()
        .filter(|entry| member.is_none_or(|m| m == entry.member) && E::of(&entry.event).is_some_and(&matches))
        .map(|entry| (entry.at.0 as f64 / 1e6).round())
        .collect()
}

/// `when!(outcome, [member,] pattern)` returns the times, in milliseconds, of the events that match a pattern of `Decision`,
/// `Observation` or `HostEvent`. Routine events, such as heartbeats and renewals, are not recorded and never match.
macro_rules! when {
    ($outcome:expr, $pattern:pat) => {
        $crate::simulate_support::times_of($outcome, None, |event| matches!(event, $pattern))
    };
    ($outcome:expr, $member:expr, $pattern:pat) => {
        $crate::simulate_support::times_of($outcome, Some($member), |event| matches!(event, $pattern))
    };
}

/// `never!(outcome, [member,] pattern)` asserts that no event matches.
macro_rules! never {
    ($outcome:expr, $($what:tt)+) => {{
        let times = $crate::simulate_support::when!($outcome, $($what)+);
        assert!(times.is_empty(), "{} at {times:?}\n{}", stringify!($($what)+), $crate::simulate_support::tail($outcome));
    }};
}

/// `some!(outcome, [member,] pattern)` asserts that at least one event matches.
macro_rules! some {
    ($outcome:expr, $($what:tt)+) => {{
        let times = $crate::simulate_support::when!($outcome, $($what)+);
        assert!(!times.is_empty(), "no {}\n{}", stringify!($($what)+), $crate::simulate_support::tail($outcome));
    }};
}

pub(crate) use {never, some, when};

/// Asserts that `times`, as returned by `when!`, holds exactly one time, at most `within_ms` after `from_ms`.
#[track_caller]
pub fn once_within(outcome: &Outcome, times: &[f64], from_ms: f64, within_ms: f64) {
    let fits = matches!(times, [at] if (from_ms..=from_ms + within_ms).contains(at));
    assert!(fits, "at {times:?}, expected once within {within_ms} ms from {from_ms}\n{}", tail(outcome));
}

pub fn writers(world: &World) -> Vec<MemberId> {
    world.writers()
}
