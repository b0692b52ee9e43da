//! The rounds of the layout `zones`. Each cuts off a whole zone, and most of them then cut its power.

use super::arena::{Arena, RECOVERED_WITHIN};
use super::faults::Faults;
use super::kinds::{Fault, Kind};
use super::rounds::{Injected, Round, now, share};
use crate::testbed::Deadline;
use anyhow::{Context as _, ensure};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The zones of four data members and a WAL witness.
pub(super) const ZONES: &[&str] = &["a", "a", "b", "b", "c"];
/// The sequence of random numbers.
const ZONE: u64 = 4;

pub(super) fn bound(lease: Duration) -> Duration {
    lease + Duration::from_secs(1)
}

pub(super) fn play(arena: &Arena<'_>, number: u64, round: &mut Round) -> anyhow::Result<()> {
    let (draw, primary) = (arena.draws.draw(ZONE, &[number]), arena.roles().primary);
    let zone =
        ZONES[if number.is_multiple_of(2) { primary } else { draw.below(ZONES.len() as u64) as usize }];
    let (inside, outside): (Vec<usize>, Vec<usize>) = (0..ZONES.len()).partition(|it| ZONES[*it] == zone);
    let loses_power = draw.again().happens(750);
    round.faults.push(Injected {
        during: None,
        what: if loses_power { "zone without power" } else { "zone cut off" },
        member: zone.to_owned(),
        peer: None,
        to_primary: inside.contains(&primary),
        at: now(),
        healed_at: None,
        succeeded: None,
        bounded: arena.is_quorum,
    });
    let first = arena.workload.history().commits().len().saturating_sub(1);
    std::thread::scope(|scope| {
        let mut faults = Faults::new(scope, arena.cluster);
        faults.split(&inside, &outside)?;
        let cut = Instant::now();
        // The zone gets time to acknowledge commits by itself.
        sleep(share(arena.lease / 2, draw.again().again()));
        for &member in inside.iter().filter(|_| loses_power) {
            faults.inject(Fault { kind: Kind::PowerCut, member, peer: member }, primary)?;
        }
        let resumed =
            arena.cluster.wait_until("a commit in another zone", Deadline::after(RECOVERED_WITHIN), || {
                arena
                    .workload
                    .history()
                    .acknowledging(cut + arena.lease)
                    .find(|it| outside.contains(it))
                    .ok_or_else(String::new)
            });
        let resumed = resumed.with_context(|| arena.statuses());
        Vec::from(faults.active()).into_iter().try_for_each(|fault| faults.heal(fault, false))?;
        resumed
    })?;
    let healed = Instant::now();
    round.faults[0].healed_at = Some(now());
    round.term = arena.recover(healed, Deadline::after(RECOVERED_WITHIN), || Ok(()))?;
    round.recovered_after_ms = Some(healed.elapsed().as_millis() as u64);
    let outage = arena.workload.history().commits()[first..]
        .windows(2)
        .map(|it| it[1].at - it[0].at)
        .max()
        .unwrap_or_default();
    round.longest_outage_ms = outage.as_millis() as u64;
    ensure!(!arena.is_quorum || outage <= bound(arena.lease), "no commit was acknowledged for {outage:.1?}");
    Ok(())
}
