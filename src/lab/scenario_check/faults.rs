//! Validates the faults of a scenario: the affected members, the start times and the parameters. This module injects no fault.

use super::{DAY_MS, Findings, counted, lease, timings};
use pgfo_events::{Fencing, MemberId};
use pgfo_simulator::{Fault, TimedFault, Trait};
use pgfo_simulator::{Scenario, Timings};

/// The largest step of a wall clock, in seconds: one year.
const WALL_STEP_S_MAX: u64 = 366 * 24 * 3600;

pub(super) fn check(s: &Scenario, found: &mut Findings) {
    for (i, timed) in s.faults.iter().enumerate() {
        moment(s, timed, &format!("faults[{i}].at_ms"), found);
        let place = format!("faults[{i}].fault.{}", timed.fault.kind());
        fields(s, &timed.fault, &place, found);
        whole(s, &timed.fault, &place, found);
    }
    let late = |timed: &TimedFault| timed.at_ms >= s.heal_at_ms;
    if !s.faults.is_empty() && s.faults.iter().all(late) {
        let problem = format!("no fault begins before {} ms, when all faults end", s.heal_at_ms);
        found.error(
            "heal_at_ms",
            problem,
            "set heal_at_ms to a time after the faults begin, and end_at_ms to a still later time",
        );
    }
}

fn moment(s: &Scenario, timed: &TimedFault, place: &str, found: &mut Findings) {
    let at_ms = timed.at_ms;
    if at_ms >= s.end_at_ms {
        let problem =
            format!("the fault would begin at {at_ms} ms, but the scenario ends at {} ms", s.end_at_ms);
        found.error(place, problem, "lower at_ms, or raise heal_at_ms and end_at_ms");
    } else if at_ms >= s.heal_at_ms {
        let problem = format!(
            "the fault never begins, because all faults end at {} ms and none begins later",
            s.heal_at_ms
        );
        found.doubt(place, problem, "lower at_ms, or raise heal_at_ms and end_at_ms");
    }
}

/// Checks each field on its own: members must exist, and numbers must be within their bounds.
fn fields(s: &Scenario, fault: &Fault, place: &str, found: &mut Findings) {
    for (name, value) in fault.fields() {
        let place = format!("{place}.{name}");
        let mut member = |place: &str, member: MemberId| {
            if usize::from(member.0) >= s.members.len() {
                found.error(place, format!("there is no member {}", member.0), counted(s.members.len()));
            }
        };
        if let Some(one) = value.downcast_ref() {
            member(&place, *one);
        } else if let Some(perhaps) = value.downcast_ref::<Option<MemberId>>() {
            perhaps.iter().for_each(|one| member(&place, *one));
        } else if let Some(several) = value.downcast_ref::<Vec<MemberId>>() {
            several.iter().enumerate().for_each(|(i, one)| member(&format!("{place}[{i}]"), *one));
        } else if let Some(seconds) = value.downcast_ref::<i64>() {
            found.within(&place, seconds.unsigned_abs(), 0..=WALL_STEP_S_MAX);
        } else if let Some(number) = value.downcast_ref() {
            let bounds = match name {
                "for_ms" if fault.is(Trait::AtOnce) => 0..=DAY_MS,
                "after_ms" => 0..=DAY_MS,
                "flushed_bytes" => 0..=1 << 30,
                "permille" => 1..=1_000,
                "bytes" => 16..=1 << 30,
                "records" | "times" => 1..=u64::MAX,
                _ => 1..=DAY_MS,
            };
            found.within(&place, *number, bounds);
        }
    }
}

/// Checks that the combination of the fault's fields makes sense in this cluster.
fn whole(s: &Scenario, fault: &Fault, place: &str, found: &mut Findings) {
    let witness = |m: &MemberId| s.members.get(usize::from(m.0)).is_some_and(|m| m.witness);
    if let Some(member) = fault.member().filter(|m| fault.is(Trait::OfPostgres) && witness(m)) {
        let problem = format!("member {} is a witness, which has no PostgreSQL", member.0);
        found.error(&format!("{place}.member"), problem, "choose a member that is not a witness");
    }
    match fault {
        Fault::Cut { from: one, to: other, .. }
        | Fault::Split { one, other, .. }
        | Fault::Clog { from: one, to: other, .. }
            if !one.iter().any(|a| other.iter().any(|b| a != b)) =>
        {
            found.doubt(
                place,
                "the fault separates no two members",
                "list different members on the two sides",
            );
        }
        Fault::KillGuard { .. } | Fault::KillBoundGuard { .. } if s.fencing != Fencing::Guard => {
            let remedy = "use KillDaemon to kill the daemon instead";
            found.doubt(place, "this fencing mode has no guard process", remedy);
        }
        Fault::Reload { lease_ms, .. } if *lease_ms > 0 => {
            let other = Timings { lease_ms: *lease_ms, ..s.timings.clone() };
            let place = format!("{place}.lease_ms");
            lease(&other, &place, &place, found);
        }
        Fault::ChangeVoters { voters, .. } if voters.is_empty() => {
            found.error(place, "no member would vote", "list at least one member");
        }
        Fault::Retime { timings: other, .. } => timings(other, &format!("{place}.timings"), found),
        _ => {}
    }
}
