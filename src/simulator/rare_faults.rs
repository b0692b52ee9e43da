//! Generates additional kinds of faults for some of the seeds, with separate random keys. A seed without such faults runs as it
//! would without this module. In a seed that has some, all other faults are unchanged too.

use super::dice::{Dice, Stage};
use super::draw::Domain;
use super::fault::{ActorReport, FailingRole, Fault, PromotionFault, Rejection, TimedFault};
use super::scenario::Timings;

/// One in this many seeds has such faults.
const ONE_SEED_IN: u64 = 5;
/// The key that separates these draws from those of all other faults.
const KEY: u64 = 0x0A11_F017;
/// The number of kinds to draw from.
const KINDS: u64 = 12;
/// The texts of records on which a role may fail. They cover elections, leases and routine operation. The empty text matches
/// every record.
const POISONS: [&str; 16] = [
    "",
    "HeartbeatDue",
    "ProbeCompleted",
    "DeadlinePassed",
    "Heartbeat(",
    "LeaseGranted",
    "RenewalRequested",
    "PostmasterGone",
    "FreezeRequested",
    "FreezeCompleted",
    "VoteRequested",
    "VoteGranted",
    "ElectionWon",
    "PromotionCompleted",
    "PrimaryAnnounced",
    "FollowCompleted",
];

/// Returns the additional faults of a seed, unsorted.
pub(super) fn more_faults(stage: &Stage, heartbeat_ms: u64) -> Vec<TimedFault> {
    let mut m = Dice::new(stage.seed ^ KEY, Domain::Fault);
    if !m.one_in(ONE_SEED_IN) {
        return Vec::new();
    }
    let kinds: Vec<u64> = (0..m.next().between(1, 4)).map(|_| m.next().below(KINDS)).collect();
    let count = m.next().between(1, 1 + stage.for_ms / 12_000);
    let mut faults = Vec::new();
    for n in 1..=count {
        // Each fault has its own range of draws, so omitting one fault changes no other.
        m.next = n * 1_000 + 1;
        let at_ms = stage.at_ms(&mut m);
        let kind = m.pick(&kinds);
        one(&mut m, kind, stage, heartbeat_ms, at_ms, &mut faults);
    }
    faults
}

fn one(m: &mut Dice, kind: u64, stage: &Stage, heartbeat_ms: u64, at_ms: u64, faults: &mut Vec<TimedFault>) {
    let (member, with_postgres) = (m.pick(&stage.all), m.pick(&stage.data));
    let for_ms = m.length_ms();
    let fault = match kind {
        // This kind is twice as likely as the others, because there are many combinations of role and record.
        0 | 1 => {
            // The role fails once, or often enough to be quarantined.
            let times = m.pick(&[1, 1, 2, 3, 8]);
            let (role, on) = (m.pick(&FailingRole::ALL), m.pick(&POISONS).to_owned());
            Fault::RolePanics { member, role, on, times, for_ms: for_ms.max(10_000) }
        }
        2 => {
            let times = m.pick(&[1, 1, 1, 3, 30]);
            let report = m.pick(&ActorReport::ALL);
            Fault::LoseReports { member: with_postgres, report, times, for_ms: for_ms.max(10_000) }
        }
        3 => Fault::BackendCrashes { member: with_postgres },
        4 => Fault::PostgresDiskFull { member: with_postgres, for_ms },
        5 => {
            let fault = PromotionFault::HalfDoneThenCrash;
            Fault::Promotion { member: with_postgres, fault, for_ms: for_ms.max(20_000) }
        }
        6 => {
            let how = m.pick(&[Rejection::Refused, Rejection::Reset, Rejection::Unreachable]);
            Fault::Reject { member: with_postgres, how, for_ms }
        }
        7 => Fault::CoarseTimers { member, grain_ms: m.next().between(10, 500), for_ms },
        8 => Fault::Retime { member, timings: Box::new(timings(m, heartbeat_ms)) },
        9 => Fault::SlowMember { member, by_ms: m.next().between(50, 3_000), for_ms },
        10 if m.next().happens(200) => Fault::PowerCutLogsLost { for_ms },
        10 => return,
        // The primary dies, and its successor dies during the same failover or soon after it.
        _ => {
            let again_ms = m.pick(&[300, 600, 2_000, 8_000]) + m.next().below(400);
            faults.push(TimedFault { at_ms, fault: Fault::KillPrimary });
            faults.push(TimedFault { at_ms: at_ms + again_ms, fault: Fault::KillPrimary });
            return;
        }
    };
    faults.push(TimedFault { at_ms, fault });
}

/// Returns timings that differ from those of the other members. Heartbeats are as frequent or twice as frequent.
fn timings(m: &mut Dice, heartbeat_ms: u64) -> Timings {
    let heartbeat_ms = m.pick(&[heartbeat_ms, heartbeat_ms, (heartbeat_ms / 2).max(500)]);
    Timings {
        heartbeat_ms,
        escalation_attempts: m.pick(&[1, 3, 5]),
        escalation_ms: m.pick(&[100, 300, 500]),
        rank_delay_ms: m.pick(&[100, 200, 400]),
        retry_ms: m.pick(&[500, 1_000, 3_000]),
        freeze_ms: m.pick(&[1_000, 2_000, 3_000]),
        lease_ms: (heartbeat_ms * m.next().between(4, 8)).max(3_000),
        reserve_ms: m.pick(&[300, 500, 800]),
        promote_ms: m.pick(&[5_000, 20_000, 60_000]),
        follow_ms: m.pick(&[5_000, 20_000, 60_000]),
        ..Timings::default()
    }
}
