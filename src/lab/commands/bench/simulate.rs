//! Measures the speed of the simulator. It runs the same roles and the same loop as production, but without PostgreSQL, disk
//! and network.

use super::{Bench, Measured, word};
use crate::commands::simulate::{Campaign, Plan, Seeds, Twice, campaign};
use pgfo_core::{PLANTS_BUILT_IN, Plant};
use pgfo_simulator::{Fault, Runner, Scenario, TimedFault, run, shrink_while, swarm, swarm_lasting};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use std::ops::ControlFlow;
use std::time::Instant;

/// How long each seed's scenario lasts.
const MINUTES: u64 = 10;
/// The number of swarm scenarios to run on one core.
const SWARMS: u64 = 300;
/// The number of fault-free scenarios to run on one core.
const CALMS: u64 = 100;
/// The number of seeds to run twice, on all cores.
const SEEDS_AIM: u64 = 10_000;
/// If the seeds would take longer than this, fewer seeds are run and the result is extrapolated.
const PATIENCE_S: f64 = 300.0;
/// The number of seeds to run in that case.
const SEEDS_FEW: u64 = 1_000;
/// Time between two kills of the primary in the drill.
const KILL_EVERY_MS: u64 = 5_000;
/// The fault-free time at the end of a drill.
const DRILL_CALM_MS: u64 = 60_000;
/// The number of drill scenarios.
const DRILLS: u64 = 100;
/// The maximum number of faults in a shrunk scenario.
const SHRUNK_MAX: usize = 12;
/// The time limit for shrinking, in seconds.
const SHRINK_MAX_S: f64 = 30.0;

/// The results of running scenarios on one core, measured in CPU time.
struct Alone {
    json: Value,
    simulated_a_second: f64,
    failovers_a_second: f64,
    text: String,
    all_held: bool,
}

/// Returns a scenario with three members in which the current primary is killed repeatedly. Each time, its PostgreSQL is
/// restarted, and its data is rebuilt if it cannot follow.
fn drill(seed: u64) -> Scenario {
    let end_at_ms = MINUTES * 60_000;
    let heal_at_ms = end_at_ms - DRILL_CALM_MS;
    let kills = (30_000..heal_at_ms).step_by(KILL_EVERY_MS as usize);
    Scenario {
        name: format!("drill {seed}"),
        seed,
        postgres_restart_ms: Some(1_000),
        rebuild_ms: Some(3_000),
        faults: kills.map(|at_ms| TimedFault { at_ms, fault: Fault::KillPrimary }).collect(),
        heal_at_ms,
        end_at_ms,
        ..Scenario::default()
    }
}

/// Returns a scenario with three members and no faults.
fn calm(seed: u64) -> Scenario {
    let end_at_ms = MINUTES * 60_000;
    Scenario { name: format!("calm {seed}"), seed, heal_at_ms: 1_000, end_at_ms, ..Scenario::default() }
}

/// Returns the CPU time of this thread or of the whole process. Time used by other processes does not count.
fn core_s(clock: ClockId) -> f64 {
    let time = clock_gettime(clock);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn alone(bench: &Bench, name: &str, scenarios: impl Iterator<Item = Scenario>) -> Alone {
    let mut runner = Runner::default();
    let (mut runs, mut simulated_s, mut failovers, mut observations) = (0, 0.0, 0, 0);
    let mut broken = Vec::new();
    let begun = core_s(ClockId::ThreadCPUTime);
    for scenario in scenarios {
        let outcome = runner.run(&scenario);
        runs += 1;
        simulated_s += outcome.end.0 as f64 / 1e9;
        failovers += outcome.promotions;
        observations += outcome.batches;
        broken.extend(outcome.broken.map(|broken| format!("{} ({})", scenario.name, broken.id)));
    }
    let core_s = core_s(ClockId::ThreadCPUTime) - begun;
    let (simulated_a_second, failovers_a_second) = (simulated_s / core_s, failovers as f64 / core_s);
    let rates =
        format!("{simulated_a_second:.0} simulated s and {failovers_a_second:.0} failovers per second");
    bench.say(&format!(
        "simulator: {name}: {rates} on one core; {} of {runs} runs violated an invariant",
        broken.len()
    ));
    let held = if broken.is_empty() {
        "all invariants held".to_owned()
    } else {
        format!("VIOLATED: {}", broken.join(", "))
    };
    let each_ns = core_s * 1e9 / observations as f64;
    let text = format!(
        "  {name}: {runs} runs, {simulated_s:.0} simulated s, {failovers} failovers, {observations} observations at \
         {each_ns:.0} ns each; {held}\n"
    );
    let all_held = broken.is_empty();
    let json = json!({
        "runs": runs, "simulated_s": simulated_s, "failovers": failovers, "observations": observations,
        "core_s": core_s, "broken": broken,
    });
    Alone { json, simulated_a_second, failovers_a_second, text, all_held }
}

/// Shrinks a scenario that fails with a planted bug, if this build has planted bugs. Otherwise shrinks the first seed that
/// failed.
fn shrinking(wrong: &[u64]) -> Option<Measured> {
    let plant = PLANTS_BUILT_IN.then_some(Plant::VotesTwice);
    let planted = |seed| Scenario { planted: plant, ..swarm(seed) };
    let failing = match plant {
        Some(_) => (0..1_000).map(planted).find(|scenario| run(scenario).broken.is_some()),
        None => wrong.first().map(|seed| swarm_lasting(*seed, MINUTES * 60_000)),
    }?;
    let started = Instant::now();
    let small = shrink_while(&failing, || started.elapsed().as_secs_f64() < SHRINK_MAX_S)?;
    let took_s = started.elapsed().as_secs_f64();
    let (before, after) = (failing.faults.len(), small.faults.len());
    let reached = after <= SHRUNK_MAX && took_s <= SHRINK_MAX_S;
    let planted = plant.map(Plant::name);
    let with = planted.map_or(String::new(), |plant| format!(" with the planted bug {plant}"));
    let text = format!(
        "shrinking {}{with}: {after} of {before} faults remain after {took_s:.1} s (at most {SHRUNK_MAX} in \
         {SHRINK_MAX_S:.0} s: {})",
        failing.name,
        word(reached)
    );
    let json = json!({
        "name": failing.name, "planted": planted, "faults_before": before, "faults_after": after, "took_s": took_s,
        "reached": reached,
    });
    Some(Measured { json, text, reached })
}

/// Runs the simulator.
pub(super) fn measure(bench: &Bench) -> anyhow::Result<Measured> {
    let of_ten_minutes = |seed| swarm_lasting(seed, MINUTES * 60_000);
    bench.say("simulator: measuring on one core");
    let swarms = alone(bench, "swarm", (0..SWARMS).map(of_ten_minutes));
    let calms = alone(bench, "no fault", (0..CALMS).map(calm));
    let drills = alone(bench, "primary killed", (0..DRILLS).map(drill));
    let threads = std::thread::available_parallelism()?.get();
    let expected_s = (SEEDS_AIM * MINUTES * 60 * 2) as f64 / swarms.simulated_a_second / threads as f64;
    let seeds = if expected_s <= PATIENCE_S { SEEDS_AIM } else { SEEDS_FEW };
    bench.say(&format!("simulator: {seeds} seeds of {MINUTES} minutes, twice, on {threads} cores"));
    let plan = Plan { seeds: Seeds::Range(0, seeds), threads, twice: Twice::All };
    let begun = core_s(ClockId::ProcessCPUTime);
    let made: Campaign = campaign(plan, of_ten_minutes, |_, _| ControlFlow::Continue(()));
    // The wall-clock time that the campaign would take on an otherwise idle machine.
    let each_core_s = (core_s(ClockId::ProcessCPUTime) - begun) / threads as f64;
    let (campaign_s, wrong) = (made.wall_s, made.wrong_seeds());
    let all_s = campaign_s * SEEDS_AIM as f64 / seeds as f64;
    let times = format!("{campaign_s:.1} s elapsed, {each_core_s:.1} s of CPU time per core");
    bench.say(&format!("simulator: {times}; {} of {seeds} seeds failed", wrong.len()));
    bench.say("simulator: shrinking a failing scenario");
    let shrinking = shrinking(&wrong);
    let reached = wrong.is_empty()
        && [&swarms, &calms, &drills].iter().all(|a| a.all_held)
        && shrinking.as_ref().is_none_or(|s| s.reached);

    let mut text = "simulator, per second of CPU time on one core\n".to_owned();
    for (name, rate) in [
        ("simulated s, swarm: 2 to 7 members, every kind of fault", swarms.simulated_a_second),
        ("simulated s, 3 members at default settings, no fault", calms.simulated_a_second),
        ("failovers, 3 members, the primary killed repeatedly", drills.failovers_a_second),
    ] {
        text += &format!("{name:<56}{rate:>10.0}\n");
    }
    text += &[&*swarms.text, &calms.text, &drills.text].concat();
    let extrapolated = if seeds == SEEDS_AIM { "" } else { ", extrapolated" };
    text += &format!(
        "{seeds} seeds of {MINUTES} minutes, each twice, on {threads} cores: {times}; 10,000: {all_s:.0} s{extrapolated}\n"
    );
    text += &match &wrong[..] {
        [] => "  every seed passed and was deterministic\n".to_owned(),
        _ => {
            let again = format!("pgfo simulate --seed N --minutes {MINUTES}");
            format!("  {} seeds FAILED: {wrong:?}; reproduce with: {again}\n", wrong.len())
        }
    };
    let nothing = "nothing to shrink: build with `--features planted-bugs` to plant a bug";
    text += shrinking.as_ref().map_or(nothing, |s| &s.text);
    let json = json!({
        "swarm": swarms.json, "calm": calms.json, "drill": drills.json,
        "seeds": seeds, "minutes": MINUTES, "threads": threads,
        "campaign_s": campaign_s, "campaign_core_s": each_core_s, "campaign_of_10_000_s": all_s,
        "wrong": wrong, "shrinking": shrinking.map(|s| s.json), "reached": reached,
    });
    Ok(Measured { json, text, reached })
}
