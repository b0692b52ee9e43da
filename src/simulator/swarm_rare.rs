//! What one seed in so many has besides, each by draws of its own: all other seeds run as they would without it.

use super::draw::Domain;
use super::fault::{Fault, PromotionFault, TimedFault, Unserving};
use super::scenario::{ScenarioMember, Timings};
use super::swarm::{Dice, Stage};
use crate::events::MemberId;

/// Lets some standbys stream from one before them, which can make no circle.
pub(super) fn cascade(seed: u64, members: &mut [ScenarioMember], primary: MemberId) {
    let mut dice = Dice::new(seed ^ 0x0CA5_CADE, Domain::Swarm);
    if !dice.one_in(10) {
        return;
    }
    let is_standby = |i: &usize| !members[*i].witness && *i != usize::from(primary.0);
    let standbys: Vec<usize> = (0..members.len()).filter(is_standby).collect();
    for (before, standby) in standbys.iter().enumerate().skip(1) {
        let above = dice.pick(&standbys[..before]);
        // The first that can always does, so that there is one.
        if dice.next().happens(500) || before == 1 {
            members[*standby].upstream = u8::try_from(above).ok().map(MemberId);
        }
    }
}

/// Draws how long signs of life count, how elections are timed, and which lag is too much. What no daemon would take is
/// never drawn.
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

/// Whether the members of a seed's cluster have a WAL archive.
pub(super) fn has_archive(seed: u64) -> bool {
    Dice::new(seed ^ 0x0A2C_41FE, Domain::Swarm).one_in(5)
}

/// Where there is an archive: a standby replays a stray timeline from it, and often the primary dies soon afterwards.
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

/// Whether the operator makes members whole by `pgfo rejoin`.
pub(super) fn rejoins(seed: u64) -> bool {
    Dice::new(seed ^ 0x02E7_0135, Domain::Swarm).one_in(5)
}

/// The limit of automatic rejoins, in a third of the seeds that have rejoins. A lease's worth of writes is about 200 kB.
pub(super) fn rejoin_loss_max(seed: u64) -> Option<u64> {
    let drawn = |salt: u64, one_in| Dice::new(seed ^ salt, Domain::Swarm).one_in(one_in);
    (rejoins(seed) && drawn(0x0105_53A8, 3)).then(|| if drawn(0x0105_53A9, 2) { 32 << 10 } else { 16 << 20 })
}

/// Whether the fence after a postmaster's end goes before its flush.
pub(super) fn sweeps_at_once(seed: u64) -> bool {
    Dice::new(seed ^ 0x005E_EE95, Domain::Swarm).one_in(10)
}

fn starts(seed: u64, next: u64) -> Dice {
    Dice { next, ..Dice::new(seed ^ 0x0057_A275, Domain::Swarm) }
}

/// Whether the daemons start what was fenced or died.
pub(super) fn starts_again(seed: u64) -> bool {
    starts(seed, 0).one_in(5)
}

/// Whether they know its systemd unit, and leave it to that one at first.
pub(super) fn knows_unit(seed: u64) -> bool {
    starts_again(seed) && starts(seed, 20).one_in(3)
}

/// Standbys that can't be started, that another cluster's PostgreSQL answers for, or where a failover would stumble.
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

/// Primaries that die within a record, and PostgreSQLs that their service managers restart.
pub(super) fn torn_records(stage: &Stage) -> Vec<TimedFault> {
    let dice = &mut starts(stage.seed, 1);
    let (tears, bytes, at_ms) = (dice.one_in(5), dice.pick(&[100, 10_000, 1_000_000]), stage.at_ms(dice));
    let torn = TimedFault { at_ms, fault: Fault::TornRecord { bytes } };
    let (restarts, member) = (dice.one_in(5), dice.pick(&stage.data));
    let (for_ms, at_ms) = (dice.next().between(100, 3_000), stage.at_ms(dice));
    let restarted = TimedFault { at_ms, fault: Fault::RestartPostgres { member, for_ms } };
    tears.then_some(torn).into_iter().chain(restarts.then_some(restarted)).collect()
}

/// A daemon that does not see its PostgreSQL, which is tied to its guard, as the units do it. Alone, it is beyond any rule.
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

/// A daemon that can't look who answers, and a promotion that is told too late to count.
pub(super) fn untold(stage: &Stage) -> Option<TimedFault> {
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

/// Names that stop resolving, and primaries that live without serving.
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
        // The first with PostgreSQL from there on.
        let member = stage.data.iter().find(|m| **m >= first).copied().unwrap_or(stage.data[0]);
        let how = match dice.next().below(5) {
            0 => Unserving::NoCommits,
            1 => Unserving::NoSessions,
            2 => Unserving::StopHangs,
            _ => {
                // One name server for all, mostly.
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

/// An operator who has the primary give over, perhaps to a member that can't.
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

/// An operator who pauses the cluster, may restart a PostgreSQL, and may end the pause before its time is up.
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
    let vouched = dice.one_in(3).then_some(TimedFault { at_ms, fault: Fault::ResumeVouched { at } });
    std::iter::once(paused).chain(resumed).chain(restarted).chain(vouched).collect()
}

/// Guards that die in company: with their daemon, with their PostgreSQL, again and again, or as the lease runs out.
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
        // One that looks for memory, or an upgrade, ends both.
        0 => vec![timed(at_ms, daemon), timed(at_ms, guard)],
        1 => vec![timed(at_ms, Fault::KillBoundGuard { member })],
        2 => {
            let every_ms = dice.next().between(100, 1_500);
            (0..dice.next().between(2, 6)).map(|n| timed(at_ms + n * every_ms, guard.clone())).collect()
        }
        // Nobody extends the lease any more, and the guard dies before it ends.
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

/// An operator who has others vote, and asks again until it is done.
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

/// Standbys that fall far behind, and then a primary that crashes, is stopped or loses its host.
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
