//! Draws clones and restored snapshots for some seeds. The draws have their own keys, so all other seeds stay as they are.

use super::dice::{Dice, Stage};
use super::draw::Domain;
use super::fault::{Fault, TimedFault};

/// Returns a clone at another address. In half of these seeds, the clone boots while the original's daemon is down or cut off.
pub(super) fn clones(stage: &Stage) -> Vec<TimedFault> {
    let dice = &mut Dice::new(stage.seed ^ 0x00C1_07E5, Domain::Fault);
    if !dice.one_in(20) {
        return Vec::new();
    }
    let (member, at_ms, memory) = (dice.pick(&stage.all), stage.at_ms(dice), dice.one_in(3));
    let clone =
        Fault::CloneHost { member, memory, same_address: false, for_ms: dice.next().between(5_000, 60_000) };
    let for_ms = dice.length_ms();
    let other = stage.all.iter().copied().filter(|m| *m != member).collect();
    let gap = match dice.next().below(6) {
        0 => Some(Fault::KillDaemon { member, for_ms }),
        1 => Some(Fault::StopDaemon { member, for_ms }),
        2 => Some(Fault::Split { one: vec![member], other, for_ms }),
        _ => None,
    };
    [Some(clone), gap].into_iter().flatten().map(|fault| TimedFault { at_ms, fault }).collect()
}

/// Returns a pause during which the primary's host is restored from a snapshot. `drawn` contains the other faults of the seed.
pub(super) fn restored_snapshots(stage: &Stage, drawn: &[TimedFault]) -> Vec<TimedFault> {
    let dice = &mut Dice::new(stage.seed ^ 0x0057_A950, Domain::Fault);
    // A role that panics on the heartbeat that reveals the restore misses it, which would be an unnoticed rollback.
    if !dice.one_in(20) || drawn.iter().any(|timed| matches!(timed.fault, Fault::RolePanics { .. })) {
        return Vec::new();
    }
    let (at, at_ms, for_ms) = (dice.pick(&stage.all), stage.at_ms(dice), dice.next().between(6_000, 15_000));
    let pause = Fault::Pause { at, for_ms: for_ms + dice.next().between(3_000, 30_000) };
    let restore = Fault::RestoreSnapshot { for_ms };
    vec![TimedFault { at_ms, fault: pause }, TimedFault { at_ms: at_ms + 1_000, fault: restore }]
}
