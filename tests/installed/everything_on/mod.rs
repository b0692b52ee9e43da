//! One cluster with every feature goes through faults, commands and a major upgrade, in an order that a seed determines.

mod checks;
mod cluster;
mod commands;
mod faults;

use cluster::Cluster;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use std::time::Instant;

/// A step begins with a healthy cluster, and ends with power on all members.
type Step = (&'static str, fn(&mut Cluster));

/// Every seed plays this step.
const UPGRADE: Step = ("upgrade", commands::upgrade);
const OTHERS: [Step; 14] = [
    ("power-cut", faults::power_cut),
    ("two-power-cuts", faults::two_power_cuts),
    ("crash", faults::crash),
    ("partition", faults::partition),
    ("blackout", faults::blackout),
    ("commits-on-the-witness", faults::commits_on_the_witness),
    ("archive-outage", faults::archive_outage),
    ("switchover", commands::switchover),
    ("rebuild", commands::rebuild),
    ("restart", commands::restart),
    ("third-member", commands::third_member),
    ("changes", commands::changes),
    ("changes-without-the-standby", commands::changes_without_the_standby),
    ("changes-without-the-witness", commands::changes_without_the_witness),
];
/// The number of other steps in a seed.
const DRAWN: usize = 4;

/// Consecutive seeds take their steps from one shuffled list after the other, so that they play each step equally often. At least one
/// step follows the upgrade.
fn draw(seed: usize) -> Vec<Step> {
    let step = |position: usize| {
        let mut list = OTHERS;
        list.shuffle(&mut StdRng::seed_from_u64((position / OTHERS.len()) as u64));
        list[position % OTHERS.len()]
    };
    let mut steps: Vec<Step> = (seed * DRAWN..(seed + 1) * DRAWN).map(step).collect();
    steps.insert(StdRng::seed_from_u64(seed as u64).random_range(0..DRAWN), UPGRADE);
    steps
}

fn named(name: &str) -> Step {
    let found = OTHERS.into_iter().chain([UPGRADE]).find(|step| step.0 == name);
    found.unwrap_or_else(|| panic!("PGFO_TEST_STEPS: there is no step {name:?}"))
}

/// Prints the seed and the steps when the test fails.
struct Progress {
    seed: usize,
    steps: String,
    current: String,
}

impl Drop for Progress {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let Self { seed, steps, current } = self;
            println!(
                "failed in {current}; repeat it with PGFO_TEST_SEED={seed}, or shorten PGFO_TEST_STEPS={steps}"
            );
        }
    }
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn no_acknowledged_row_and_no_reported_change_is_lost() {
    let seed = std::env::var("PGFO_TEST_SEED").map_or(0, |seed| seed.parse().expect("PGFO_TEST_SEED"));
    let steps = std::env::var("PGFO_TEST_STEPS")
        .map_or_else(|_| draw(seed), |names| names.split(',').map(named).collect());
    let names = steps.iter().map(|step| step.0).collect::<Vec<_>>().join(",");
    println!("seed {seed}: {names}");
    let mut progress = Progress { seed, steps: names, current: "the setup".to_owned() };
    let mut cluster = Cluster::boot(seed);
    let begun = Instant::now();
    cluster.set_up();
    checks::settled(&mut cluster);
    for (number, (name, play)) in (1..).zip(steps) {
        progress.current = format!("step {number}, {name}");
        println!(
            "{} s: {}, with the primary {}",
            begun.elapsed().as_secs(),
            progress.current,
            cluster.primary
        );
        play(&mut cluster);
        checks::settled(&mut cluster);
    }
    progress.current = "the last checks".to_owned();
    checks::restore(&cluster);
    checks::incidents_are_over(&cluster);
    println!("{} s: seed {seed} passed", begun.elapsed().as_secs());
}

#[test]
fn ten_seeds_play_each_step_several_times() {
    let played: Vec<Step> = (0..10).flat_map(draw).collect();
    let count = |name| played.iter().filter(|step| step.0 == name).count();
    assert_eq!(count(UPGRADE.0), 10);
    assert!(OTHERS.iter().all(|step| count(step.0) >= 2));
}
