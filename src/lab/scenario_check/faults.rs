//! The rules of a scenario's faults: whom they strike, when, and how hard. It plays none.

use super::{DAY_MS, Findings, counted, lease, timings};
use crate::events::{Fencing, MemberId};
use crate::simulator::{Fault, TimedFault, Trait};
use crate::simulator::{Scenario, Timings};

/// The farthest that a wall clock is set, in seconds: a year.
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
        let problem = format!("no fault begins before everything is mended, at {} ms", s.heal_at_ms);
        found.error("heal_at_ms", problem, "mend later than the faults begin, and let it end later still");
    }
}

fn moment(s: &Scenario, timed: &TimedFault, place: &str, found: &mut Findings) {
    let at_ms = timed.at_ms;
    if at_ms >= s.end_at_ms {
        let problem = format!("it would begin at {at_ms} ms, and the scenario ends at {} ms", s.end_at_ms);
        found.error(place, problem, "let it begin sooner, or raise heal_at_ms and end_at_ms");
    } else if at_ms >= s.heal_at_ms {
        let problem = format!("it never begins: everything is mended at {} ms, and stays so", s.heal_at_ms);
        found.doubt(place, problem, "let it begin sooner, or raise heal_at_ms and end_at_ms");
    }
}

/// Each field by itself: members that there are, and numbers within their bounds.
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
                "permille" => 1..=1_000,
                "bytes" => 16..=1 << 30,
                "records" | "times" => 1..=u64::MAX,
                _ => 1..=DAY_MS,
            };
            found.within(&place, *number, bounds);
        }
    }
}

/// What its fields come to together, in this cluster.
fn whole(s: &Scenario, fault: &Fault, place: &str, found: &mut Findings) {
    let witness = |m: &MemberId| s.members.get(usize::from(m.0)).is_some_and(|m| m.witness);
    if let Some(member) = fault.member().filter(|m| fault.is(Trait::OfPostgres) && witness(m)) {
        let problem = format!("member {} is a witness, which has no PostgreSQL", member.0);
        found.error(&format!("{place}.member"), problem, "name a member that is no witness");
    }
    match fault {
        Fault::Cut { from: one, to: other, .. }
        | Fault::Split { one, other, .. }
        | Fault::Clog { from: one, to: other, .. }
            if !one.iter().any(|a| other.iter().any(|b| a != b)) =>
        {
            found.doubt(place, "no two members are on either side", "list members on both sides");
        }
        Fault::KillGuard { .. } | Fault::KillBoundGuard { .. } if s.fencing != Fencing::Guard => {
            let remedy = "kill the daemon instead: KillDaemon";
            found.doubt(place, "with this fencing the daemon is the only guard", remedy);
        }
        Fault::Reload { lease_ms, .. } if *lease_ms > 0 => {
            let other = Timings { lease_ms: *lease_ms, ..s.timings.clone() };
            let place = format!("{place}.lease_ms");
            lease(&other, &place, &place, found);
        }
        Fault::ChangeVoters { voters, .. } if voters.is_empty() => {
            found.error(place, "nobody would vote", "list at least one member");
        }
        Fault::Retime { timings: other, .. } => timings(other, &format!("{place}.timings"), found),
        _ => {}
    }
}
