//! Generates features that only a fraction of the seeds have. Each feature uses its own draws, so all other seeds run as they
//! would without it.

use super::dice::{Dice, Stage};
use super::draw::Domain;
use super::fault::{Fault, PromotionFault, TimedFault, Unserving};
use super::scenario::{ScenarioMember, Timings};
use pgfo_events::MemberId;

/// Lets some standbys stream from an earlier standby in the list, which cannot create a cycle.
pub(super) fn cascade(seed: u64, members: &mut [ScenarioMember], primary: MemberId) {
    let mut dice = Dice::new(seed ^ 0x0CA5_CADE, Domain::Swarm);
    if !dice.one_in(10) {
        return;
    }
    let is_standby = |i: &usize| !members[*i].witness && *i != usize::from(primary.0);
    let standbys: Vec<usize> = (0..members.len()).filter(is_standby).collect();
    for (before, standby) in standbys.iter().enumerate().skip(1) {
        let above = dice.pick(&standbys[..before]);
        // The first eligible standby always cascades, so that at least one does.
        if dice.next().happens(500) || before == 1 {
            members[*standby].upstream = u8::try_from(above).ok().map(MemberId);
        }
    }
}

/// Returns whether the daemons know the upstreams, which they do in half of the seeds that have cascading replication.
pub(super) fn repoints(seed: u64, members: &[ScenarioMember]) -> bool {
    members.iter().any(|m| m.upstream.is_some()) && Dice::new(seed ^ 0x02E9_0147, Domain::Swarm).one_in(2)
}

/// Draws the time limit for signs of life, the election timings and the maximum replication lag. Values that a daemon would
/// reject are never drawn.
pub(super) fn more_timings(seed: u64, timings: &mut Timings) {
    let mut dice = Dice { next: 0, ..Dice::new(seed ^ 0x7131_1265, Domain::Swarm) };
    if !dice.one_in(5) {
        return;
    }
    timings.sign_of_life_ms = dice.pick(&[5_000, 20_000, 60_000]);
    timings.testimony_ms = dice.pick(&[50, 150, 500, 1_000]);
    timings.rank_delay_ms = dice.pick(&[50, 200, 1_000]);
    timings.retry_ms = dice.pick(&[300, 1_000, 3_000]);
    timings.freeze_ms = dice.pick(&[500, 2_000, 5_000]);
    timings.lag_bytes_max = dice.pick(&[None, None, Some(100_000), Some(2_000_000)]);
}

/// Returns whether the cluster of a seed has a WAL archive.
pub(super) fn has_archive(seed: u64) -> bool {
    Dice::new(seed ^ 0x0A2C_41FE, Domain::Swarm).one_in(5)
}

/// Returns faults for a cluster with an archive: a standby replays a stray timeline, and the primary often dies soon
/// afterwards.
pub(super) fn stray_timeline(stage: &Stage) -> Vec<TimedFault> {
    let dice = &mut Dice::new(stage.seed ^ 0x057A_A7E1, Domain::Fault);
    if !has_archive(stage.seed) || !dice.one_in(3) {
        return Vec::new();
    }
    let (member, at_ms, bytes) =
        (dice.pick(&stage.data), stage.at_ms(dice), dice.pick(&[100, 100_000, 50_000_000]));
    let stray = TimedFault { at_ms, fault: Fault::StrayTimeline { member, bytes } };
    let killed = TimedFault { at_ms: at_ms + dice.next().below(3_000), fault: Fault::KillPrimary };
    std::iter::once(stray).chain(dice.one_in(2).then_some(killed)).collect()
}

/// Returns whether the operator uses `pgfo rejoin` to repair members.
pub(super) fn rejoins(seed: u64) -> bool {
    Dice::new(seed ^ 0x02E7_0135, Domain::Swarm).one_in(5)
}

/// Returns the loss limit of automatic rejoins for a third of the seeds that have rejoins. The writes during one lease amount
/// to about 200 kB.
pub(super) fn rejoin_loss_max(seed: u64) -> Option<u64> {
    let drawn = |salt: u64, one_in| Dice::new(seed ^ salt, Domain::Swarm).one_in(one_in);
    (rejoins(seed) && drawn(0x0105_53A8, 3)).then(|| if drawn(0x0105_53A9, 2) { 32 << 10 } else { 16 << 20 })
}

/// Returns whether the fence after a postmaster's exit starts before its flush.
pub(super) fn sweeps_at_once(seed: u64) -> bool {
    Dice::new(seed ^ 0x005E_EE95, Domain::Swarm).one_in(10)
}

fn starts(seed: u64, next: u64) -> Dice {
    Dice { next, ..Dice::new(seed ^ 0x0057_A275, Domain::Swarm) }
}

/// Returns whether the daemons restart an instance that was fenced or died.
pub(super) fn starts_again(seed: u64) -> bool {
    starts(seed, 0).one_in(5)
}

/// Returns whether the daemons know PostgreSQL's systemd unit, and let that unit start the instance first.
pub(super) fn knows_unit(seed: u64) -> bool {
    starts_again(seed) && starts(seed, 20).one_in(3)
}

/// Returns faults in which a standby cannot be started, an instance of another cluster answers in its place, or a readiness
/// check fails.
pub(super) fn strange_standbys(stage: &Stage) -> Vec<TimedFault> {
    let dice = &mut Dice { next: 0, ..Dice::new(stage.seed ^ 0x57A2_D3B1, Domain::Swarm) };
    if !dice.one_in(10) {
        return Vec::new();
    }
    let one = |dice: &mut Dice| {
        let (member, at_ms) = (dice.pick(&stage.data), stage.at_ms(dice));
        let for_ms = dice.next().between(2_000, 60_000);
        let fault = match dice.next().below(4) {
            0 => Fault::OtherSystem { member, for_ms },
            1 => Fault::Foresee { member },
            kind => Fault::StartFails { member, touched: kind == 2, for_ms },
        };
        TimedFault { at_ms, fault }
    };
    (0..dice.next().between(1, 3)).map(|_| one(dice)).collect()
}

/// Returns faults in which a primary dies in the middle of a WAL record, or a service manager restarts an instance.
pub(super) fn torn_records(stage: &Stage) -> Vec<TimedFault> {
    let dice = &mut starts(stage.seed, 1);
    let (tears, bytes, at_ms) = (dice.one_in(5), dice.pick(&[100, 10_000, 1_000_000]), stage.at_ms(dice));
    let torn = TimedFault { at_ms, fault: Fault::TornRecord { bytes } };
    let (restarts, member) = (dice.one_in(5), dice.pick(&stage.data));
    let (for_ms, at_ms) = (dice.next().between(100, 3_000), stage.at_ms(dice));
    let restarted = TimedFault { at_ms, fault: Fault::RestartPostgres { member, for_ms } };
    tears.then_some(torn).into_iter().chain(restarts.then_some(restarted)).collect()
}

/// Returns a fault in which a daemon cannot see its PostgreSQL instance. The instance is bound to its guard, as in the systemd
/// units, because no rule can protect an instance that keeps running alone.
pub(super) fn unseen(stage: &Stage) -> Option<TimedFault> {
    let dice = &mut Dice::new(stage.seed ^ 0x1DE2_717F, Domain::Fault);
    if !dice.one_in(20) {
        return None;
    }
    let (member, at_ms) = (dice.pick(&stage.data), stage.at_ms(dice));
    let (for_ms, alone) = (dice.next().between(5_000, 120_000), false);
    let fault = match dice.one_in(2) {
        true => Fault::OutOfSight { member, alone, for_ms },
        false => Fault::WrongDirectory { member, alone, for_ms },
    };
    Some(TimedFault { at_ms, fault })
}

/// Returns a fault in which a daemon cannot identify the instance that answers, or a promotion is reported too late to count.
pub(super) fn unreported_fault(stage: &Stage) -> Option<TimedFault> {
    let dice = &mut Dice::new(stage.seed ^ 0x0017_701D, Domain::Fault);
    if !dice.one_in(20) {
        return None;
    }
    let (member, at_ms, for_ms) =
        (dice.pick(&stage.data), stage.at_ms(dice), dice.next().between(2_000, 60_000));
    let fault = match dice.one_in(2) {
        true => Fault::Unidentified { member, for_ms },
        false => Fault::Promotion { member, fault: PromotionFault::DoneThenUnknown, for_ms: 2 * for_ms },
    };
    Some(TimedFault { at_ms, fault })
}

/// Returns faults in which host names stop resolving, or a running primary does not serve clients.
pub(super) fn serving_faults(stage: &Stage) -> Vec<TimedFault> {
    let dice = &mut Dice::new(stage.seed ^ 0x5E12_71C3, Domain::Fault);
    let mut faults = Vec::new();
    if !dice.one_in(10) {
        return faults;
    }
    for _ in 0..dice.next().between(1, 3) {
        let at_ms = stage.at_ms(dice);
        let for_ms = dice.next().between(2_000, 60_000);
        let first = dice.pick(&stage.all);
        // The first member with PostgreSQL, starting from `first`.
        let member = stage.data.iter().find(|m| **m >= first).copied().unwrap_or(stage.data[0]);
        let how = match dice.next().below(5) {
            0 if for_ms.is_multiple_of(2) => Unserving::StorageHangs,
            0 => Unserving::NoCommits,
            1 if for_ms.is_multiple_of(2) => Unserving::MemoryRemoved,
            1 => Unserving::NoSessions,
            2 => Unserving::StopHangs,
            _ => {
                // Usually all members share one name server.
                let struck = if dice.next().happens(300) { vec![member] } else { stage.all.clone() };
                let fails = |member| TimedFault { at_ms, fault: Fault::NamesFail { member, for_ms } };
                faults.extend(struck.into_iter().map(fails));
                continue;
            }
        };
        faults.push(TimedFault { at_ms, fault: Fault::NotServing { member, how, for_ms } });
    }
    faults
}

/// Returns switchover requests, some of which name a member that cannot take over.
pub(super) fn switchovers(stage: &Stage) -> Vec<TimedFault> {
    let dice = &mut Dice { next: 0, ..Dice::new(stage.seed ^ 0x0061_7E5F, Domain::Swarm) };
    if !dice.one_in(10) {
        return Vec::new();
    }
    let asked = |dice: &mut Dice| {
        let anybody: Vec<_> = stage.all.iter().copied().map(Some).chain([None]).collect();
        let (at, to) = (dice.pick(&stage.all), dice.pick(&anybody));
        let drain_ms = dice.pick(&[1, 1, 500, 5_000]);
        TimedFault { at_ms: stage.at_ms(dice), fault: Fault::SwitchOver { at, to, drain_ms } }
    };
    (0..dice.next().between(1, 4)).map(|_| asked(dice)).collect()
}

/// Returns a pause by the operator, who may restart a PostgreSQL instance and may end the pause early.
pub(super) fn pauses(stage: &Stage) -> Vec<TimedFault> {
    let dice = &mut Dice { next: 0, ..Dice::new(stage.seed ^ 0x0009_A05E, Domain::Swarm) };
    if !dice.one_in(10) {
        return Vec::new();
    }
    let (at, at_ms) = (dice.pick(&stage.all), stage.at_ms(dice));
    let for_ms = dice.next().between(2_000, 120_000);
    let paused = TimedFault { at_ms, fault: Fault::Pause { at, for_ms } };
    let (ends, at) = (dice.one_in(2), dice.pick(&stage.all));
    let at_ms = at_ms + dice.next().below(for_ms);
    let resumed = ends.then_some(TimedFault { at_ms, fault: Fault::Resume { at } });
    let (restarts, member) = (dice.one_in(2), dice.pick(&stage.data));
    let at_ms = paused.at_ms + dice.next().below(for_ms);
    let restarted = restarts.then_some(TimedFault { at_ms, fault: Fault::Restart { at, member } });
    let confirmed = dice.one_in(3).then_some(TimedFault { at_ms, fault: Fault::ResumeVouched { at } });
    std::iter::once(paused).chain(resumed).chain(restarted).chain(confirmed).collect()
}

/// Returns faults in which a guard dies together with its daemon, together with its PostgreSQL instance, repeatedly, or just as
/// the lease expires.
pub(super) fn guards_die(stage: &Stage, lease_ms: u64) -> Vec<TimedFault> {
    let dice = &mut Dice { next: 0, ..Dice::new(stage.seed ^ 0x0006_0A2D, Domain::Swarm) };
    if !dice.one_in(5) {
        return Vec::new();
    }
    let (member, at_ms) = (dice.pick(&stage.data), stage.at_ms(dice));
    let timed = |at_ms, fault| TimedFault { at_ms, fault };
    let guard = Fault::KillGuard { member };
    let daemon = Fault::KillDaemon { member, for_ms: dice.next().between(50, 3_000) };
    match dice.next().below(4) {
        // The OOM killer or an upgrade ends both processes.
        0 => vec![timed(at_ms, daemon), timed(at_ms, guard)],
        1 => vec![timed(at_ms, Fault::KillBoundGuard { member })],
        2 => {
            let every_ms = dice.next().between(100, 1_500);
            (0..dice.next().between(2, 6)).map(|n| timed(at_ms + n * every_ms, guard.clone())).collect()
        }
        // The lease is no longer extended, and the guard dies before the lease expires.
        _ => {
            dice.next = 7;
            let other = stage.all.iter().copied().filter(|m| *m != member).collect();
            let apart = Fault::Split { one: vec![member], other, for_ms: dice.next().between(5_000, 30_000) };
            let ends_ms = at_ms + dice.next().below(lease_ms + 1_000);
            let frozen = Fault::FreezeDaemon { member, for_ms: dice.next().between(500, 15_000) };
            let with = if dice.next().happens(500) { daemon } else { frozen };
            vec![timed(at_ms, apart), timed(ends_ms, with), timed(ends_ms, guard)]
        }
    }
}

/// Returns requests to change the voters. The operator repeats each request until the change is complete.
pub(super) fn changed_voters(stage: &Stage) -> Vec<TimedFault> {
    let dice = &mut Dice { next: 0, ..Dice::new(stage.seed ^ 0x0003_3B0E, Domain::Swarm) };
    if !dice.one_in(10) {
        return Vec::new();
    }
    let mut asked = Vec::new();
    for _ in 0..dice.next().between(1, 3) {
        let (at, at_ms) = (dice.pick(&stage.all), stage.at_ms(dice));
        let some: Vec<_> = stage.all.iter().copied().filter(|_| dice.next().happens(700)).collect();
        let voters = if some.is_empty() { stage.all.clone() } else { some };
        asked.extend((0..3).map(|n| {
            let fault = Fault::ChangeVoters { at, voters: voters.clone() };
            TimedFault { at_ms: at_ms + n * 1_500, fault }
        }));
    }
    asked
}

/// Returns faults in which standbys fall far behind, and the primary then crashes, is stopped or loses its host.
pub(super) fn stale_standbys(stage: &Stage, primary: MemberId) -> Vec<TimedFault> {
    let dice = &mut Dice { next: 0, ..Dice::new(stage.seed ^ 0x0057_A1E5, Domain::Swarm) };
    if !dice.one_in(20) {
        return Vec::new();
    }
    let (at_ms, for_ms) = (stage.at_ms(dice), dice.next().between(5_000, 60_000));
    let lagging: Vec<_> = stage.data.iter().copied().filter(|_| dice.next().happens(900)).collect();
    let lags =
        lagging.into_iter().map(|member| TimedFault { at_ms, fault: Fault::LagStandby { member, for_ms } });
    let written = Fault::BulkWrite { bytes: dice.pick(&[15_000_000, 17_000_000, 60_000_000]) };
    let (member, for_ms) = (primary, dice.next().between(500, 90_000));
    let failure = match dice.next().below(4) {
        0 => Fault::StopPostgres { member, for_ms },
        1 => Fault::KillHost { member, for_ms },
        _ => Fault::KillPrimary,
    };
    let fails_ms = at_ms + 100 + dice.pick(&[1, 300, 3_000]);
    let rest =
        [TimedFault { at_ms: at_ms + 100, fault: written }, TimedFault { at_ms: fails_ms, fault: failure }];
    lags.chain(rest).collect()
}
