//! Explores the larger models of the cluster on all CPU cores and prints what they covered: `model_campaign [GENERATED_MAX]
//! [MODEL]`. The exit code is 1 if an invariant was violated, or if a model never reached a promotion, because such a model
//! proves nothing.

#[path = "../tests/simulation/model_support/mod.rs"]
mod model_support;

use model_support::quorum::{degraded, essentials, stored, three, without_renewals};
use model_support::{Reach, cut_off, explore, gone, killed, leases, log_lost, voters};
use pgfo_model::{Action, Bounds, ClusterModel, INVARIANTS};
use std::num::NonZeroUsize;
use std::process::ExitCode;

/// Returns the models, with the largest one last.
fn models() -> Vec<Bounds> {
    vec![
        log_lost(),
        Bounds {
            name: "voters change, and a standby is elected",
            ticks: 2,
            leaps: true,
            hasty: true,
            ..voters()
        },
        Bounds { name: "every member may crash, explored completely", hasty: true, ..gone() },
        Bounds { name: "every member may crash", ..gone() },
        Bounds {
            name: "writes while the primary is cut off",
            hasty: true,
            writes: 1,
            behind: vec![0, 1, 0],
            ..cut_off()
        },
        Bounds { name: "two crashes, failing promotions", crashes: 2, promotion_faults: 1, ..killed() },
        Bounds {
            name: "leases: four members, clocks 2 % apart",
            data: 3,
            blind: 0b1110,
            mortal: 0b1110,
            rates: vec![98, 100, 100, 100],
            ticks: 4,
            ..leases()
        },
        Bounds {
            name: "suspension: a crash of any host, clocks 2 % apart",
            crashes: 1,
            mortal: 0b111,
            hosts: true,
            starts: 1,
            rates: vec![98, 100, 100],
            ticks: 4,
            ..model_support::suspension()
        },
        Bounds {
            name: "five members, two crashes",
            data: 4,
            crashes: 2,
            ticks: 2,
            leaps: true,
            hosts: true,
            hasty: true,
            ..gone()
        },
    ]
}

/// Selects the actions that may happen.
type Restriction = fn(&Action) -> bool;

/// Returns the models of quorum commit.
fn quorum_models() -> Vec<(Bounds, Restriction)> {
    let strict = pgfo_events::SyncPolicy { strict: true, ..degraded().policy };
    let killed = Bounds {
        host_losses: 0,
        deaths: 1,
        starts: 1,
        candidates: 0b011,
        terms: 3,
        exclusions: 1,
        ..degraded()
    };
    vec![
        (Bounds { name: "quorum commit: a crash of any daemon", crashes: 1, ..degraded() }, without_renewals),
        (
            Bounds {
                name: "quorum commit: strict, failing changes",
                policy: strict,
                sync_faults: 2,
                gossip: true,
                ..degraded()
            },
            without_renewals,
        ),
        (Bounds { name: "quorum commit: a killed primary starts again", ..killed }, without_renewals),
        (
            Bounds {
                name: "quorum commit: a standby stalls",
                exclusions: 0,
                ticks: 1,
                beats: 2,
                ..degraded()
            },
            without_renewals,
        ),
        (
            Bounds {
                name: "quorum commit: a WAL store, and a crash of any daemon",
                crashes: 1,
                exclusions: 1,
                ..stored()
            },
            essentials,
        ),
        (
            Bounds {
                name: "quorum commit: two candidates, a failing promotion",
                candidates: 0b110,
                terms: 3,
                promotion_faults: 1,
                ..three()
            },
            essentials,
        ),
        (
            Bounds {
                name: "quorum commit: five members lose two primaries",
                witnesses: 2,
                host_losses: 2,
                exclusions: 0,
                candidates: 0b110,
                terms: 3,
                ..three()
            },
            essentials,
        ),
    ]
}

/// Returns the peak memory usage of this process in MiB, as Linux reports it.
fn memory_mib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|l| l.starts_with("VmHWM:"))?;
    line.split_whitespace().nth(1)?.parse::<u64>().ok().map(|kib| kib / 1024)
}

fn main() -> ExitCode {
    let mut args = std::env::args().skip(1);
    let max = match args.next().map(|a| a.parse()) {
        None => 10_000_000,
        Some(Ok(max)) => max,
        Some(Err(_)) => {
            eprintln!(
                "usage: model_campaign [GENERATED_MAX] [MODEL]; GENERATED_MAX is the maximum number of states, MODEL is \
                 part of a model's name"
            );
            return ExitCode::from(2);
        }
    };
    let wanted = args.next().unwrap_or_default();
    for (id, says) in INVARIANTS {
        println!("{id}: {says}");
    }
    let threads = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let (mut distinct, mut broken, mut missed) = (0, false, false);
    let unrestricted = models().into_iter().map(|bounds| (bounds, (|_| true) as Restriction));
    for (bounds, may) in
        quorum_models().into_iter().chain(unrestricted).filter(|(b, _)| b.name.contains(&wanted))
    {
        println!("{bounds:?}");
        let reach = Reach { threads, may, ..Reach::all(max) };
        let found = explore(ClusterModel::new(bounds), &["a standby was promoted"], reach);
        found.print();
        println!("  peak memory usage {} MiB", memory_mib().unwrap_or_default());
        distinct += found.distinct;
        broken |= found.broken.is_some();
        missed |= !found.missed.is_empty();
    }
    println!(
        "{distinct} distinct states; {}",
        match (broken, missed) {
            (true, _) => "an invariant was violated",
            (false, true) => "every invariant held, but a model never reached a promotion",
            (false, false) => "every invariant held",
        }
    );
    ExitCode::from(u8::from(broken || missed))
}
