//! Infers which fault hit a primary, and when, from its log and the other members' logs. This module must never mistake the
//! reaction of a guard or a daemon for the fault itself.

use pgfo_events::{Event, MemberId, Observation, Settings, Verdict};
use pgfo_log::analysis::incidents::{Gathered, Incident, Mark, Pause, kept, switchover_ordered};
use pgfo_log::detection::What;
use pgfo_replay::Seq;
use pgfo_simulator::Fault;

/// Longer than any simulation.
pub(super) const FOR_GOOD_MS: u64 = 3_600_000;
/// The approximate time in the simulator from the switchover request until PostgreSQL has stopped, without open transactions.
const SWITCHOVER_MS: u64 = 400;
const SECOND: i64 = 1_000_000_000;

/// A fault that was inferred.
#[derive(Clone, Debug)]
pub(super) struct Struck {
    /// The fault in the simulator's terms.
    pub(super) fault: Fault,
    pub(super) description: String,
    /// The time at which the primary was last unaffected by this fault, on the common time scale.
    pub(super) earliest: i64,
    /// The time at which the primary was certainly affected, on the common time scale.
    pub(super) latest: i64,
    /// How long an operator's pause continued after the fault, or 0 if there was no pause.
    pub(super) paused_ms: u64,
}

impl Struck {
    /// Infers the fault from the members' observations of the primary, and from the connections that were lost.
    pub(super) fn of(
        logs: &[Gathered],
        incident: &Incident,
        settings: &Settings,
        pause: Option<&Pause>,
    ) -> Result<Self, String> {
        let name = settings.name(incident.about.0);
        let until = incident.taken_over_at(logs).unwrap_or(incident.ended);
        let (own, began) = (log_of(logs, name, incident.began), first_symptom(logs, incident));
        let scene = Scene { logs, incident, settings, name, own, began, until };
        let found =
            scene.switchover_fault().or_else(|| scene.postmaster_ended()).or_else(|| scene.host_lost());
        let found = found.or_else(|| scene.hung()).or_else(|| scene.cut_off());
        let found =
            found.ok_or_else(|| format!("cannot infer the fault on {name} from the lost connections"))?;
        Ok(match pause {
            Some(pause) => scene.within(pause, found),
            None => found,
        })
    }
}

pub(super) fn millis(nanos: i64) -> u64 {
    u64::try_from(nanos / 1_000_000).unwrap_or(0)
}

/// Returns the log of a member, if it is available. If there are several, returns the latest that had begun at `at`, on the
/// common time scale.
pub(super) fn log_of<'a>(logs: &'a [Gathered], name: &str, at: i64) -> Option<&'a Gathered> {
    let mut own = logs.iter().filter(|log| log.audit().member() == Some(name));
    let first = own.next()?;
    own.rfind(|log| log.begin().is_some_and(|begin| begin <= at)).or(Some(first))
}

/// Returns the time of the first symptom of the primary's own fault. An incident also begins when the primary loses a member shortly
/// before. If a third member lost it too, that member had failed instead.
fn first_symptom(logs: &[Gathered], incident: &Incident) -> i64 {
    let primary = incident.about.0;
    let has_failed = |peer: MemberId, lost: i64| {
        let mut records = logs.iter().filter(|log| log.me() != Some(primary)).flat_map(|log| {
            log.kept.iter().filter(move |k| k.action.what == What::Lost(peer)).map(|k| log.happened(k))
        });
        peer != primary && records.any(|at| (at - lost).abs() < SECOND)
    };
    let mut records = incident.records(logs).filter(|(at, _)| *at >= incident.began);
    let symptom = records.find(|(at, k)| match k.action.what {
        What::Lost(peer) => peer == primary || k.action.who == primary && !has_failed(peer, *at),
        // A former primary that returns reports its own fence.
        what if what.is_of_fence() || what == What::Expired => k.action.who == primary && what.is_sign(),
        what => what.is_sign(),
    });
    symptom.map_or(incident.began, |(at, _)| at)
}

struct Scene<'a> {
    logs: &'a [Gathered],
    incident: &'a Incident,
    settings: &'a Settings,
    name: &'a str,
    own: Option<&'a Gathered>,
    began: i64,
    /// Events after another member took over are not part of the fault. This applies above all to the return of the old
    /// primary.
    until: i64,
}

impl<'a> Scene<'a> {
    fn marks(&self) -> impl Iterator<Item = (i64, &'a pgfo_log::analysis::incidents::Kept)> {
        let (logs, during) = (self.logs, self.began..=self.until);
        let is_during = move |m: &&Mark| during.contains(&m.at);
        self.incident.marks.iter().filter(is_during).map(move |m| (m.at, kept(logs, *m)))
    }

    fn struck(&self, fault: Fault, description: String, last_well: Option<i64>) -> Struck {
        let latest = self.began;
        Struck { fault, description, earliest: last_well.unwrap_or(latest).min(latest), latest, paused_ms: 0 }
    }

    /// Detects a switchover. Open transactions and the checkpoint take as long as they did in the record.
    fn switchover_fault(&self) -> Option<Struck> {
        let (at, to) = switchover_ordered(self.logs, self.incident)?;
        let drain_ms = millis(self.began - at).saturating_sub(SWITCHOVER_MS).max(1);
        let fault = Fault::SwitchOver { at: self.incident.about.0, to: Some(to), drain_ms };
        let description =
            format!("a switchover from {} to {} was requested", self.name, self.settings.name(to));
        Some(Struck { fault, description, earliest: at, latest: at, paused_ms: 0 })
    }

    /// During a pause, a PostgreSQL instance that stopped may come back as the primary.
    fn within(&self, pause: &Pause, mut struck: Struck) -> Struck {
        struck.paused_ms = pause.ended_ns.map_or(FOR_GOOD_MS, |ns| millis(ns).max(1));
        let is_back =
            self.incident.winner.is_none() && self.marks().any(|(_, k)| k.action.what == What::SeenAgain);
        if let (Fault::KillPostgres { member }, true) = (&struck.fault, is_back) {
            struck.fault = Fault::RestartPostgres { member: *member, for_ms: self.for_ms(None) };
            struck.description += " and was restarted";
        }
        struck.description += ", during an operator's pause";
        struck
    }

    /// Detects a postmaster that exited on its own, which its daemon observed before it ordered anything. A postmaster that is
    /// already sealed at that point was stopped by the guard, so the real fault came earlier.
    fn postmaster_ended(&self) -> Option<Struck> {
        let member = self.incident.about.0;
        let description = format!("the postmaster of {} exited", self.name);
        let fault = Fault::KillPostgres { member };
        if self.own.is_some() {
            let is_own = |what: What| matches!(what, What::Sign | What::Fence(_) | What::Expired);
            let mut own = self.marks().filter(|(_, k)| k.action.who == member && !k.action.heard);
            let (at, first) = own.find(|(_, k)| is_own(k.action.what))?;
            // No postmaster runs after a reboot, and that is not a separate fault.
            if self.booted().is_some_and(|boot| boot < first.record.seq) {
                return None;
            }
            let ended = Event::Observed(Observation::PostmasterGone { sealed: false });
            return (first.record.event == ended).then_some(Struck {
                fault,
                description,
                earliest: at,
                latest: at,
                paused_ms: 0,
            });
        }
        // The primary's daemon reports an exited postmaster immediately. If the other members detected the failure first, the
        // primary was fenced instead.
        let is_announced =
            |what: What| matches!(what, What::Confirmed | What::HeldDown(Verdict::Unreachable));
        let (_, first) = self.marks().find(|(_, k)| is_announced(k.action.what))?;
        let is_confirmed = first.action.who == member && first.action.what == What::Confirmed;
        is_confirmed.then(|| self.struck(fault, description, self.last_answer()))
    }

    fn host_lost(&self) -> Option<Struck> {
        let member = self.incident.about.0;
        let began = self.began;
        let end = self.logs.iter().filter_map(Gathered::end).max().unwrap_or(i64::MAX);
        // It does not matter whether the host came back.
        let seen_until =
            self.incident.taken_over_at(self.logs).map_or(i64::MAX, |at| at.max(began + 3 * SECOND));
        let own_end = self.own.and_then(|log| {
            let until = self.booted().unwrap_or(Seq(u64::MAX));
            let times = log.times().take_while(|(seq, _)| *seq < until).map(|(_, at)| at);
            times.filter(|at| *at <= seen_until).max()
        });
        let is_silent = own_end.is_none_or(|at| at < began + SECOND && at + 2 * SECOND < end)
            && (self.booted().is_some()
                || !self.marks().any(|(_, k)| k.action.who == member && k.action.what == What::Confirmed));
        if !is_silent || !self.lost().any(|(_, peer)| peer == member) {
            return None;
        }
        let other: Vec<MemberId> = self.settings.ids().filter(|m| *m != member).collect();
        let last = own_end.max(self.last_message(&other));
        let (fault, description) = if own_end.is_some() {
            let description = format!("the host of {} went down, including its daemon", self.name);
            (Fault::KillHost { member, for_ms: FOR_GOOD_MS }, description)
        } else {
            let description = format!(
                "{} went down or was isolated from all other members; its event log for that time is missing, so the \
                 model assumes isolation, which loses more data",
                self.name
            );
            (Fault::Split { one: vec![member], other, for_ms: FOR_GOOD_MS }, description)
        };
        Some(self.struck(fault, description, last))
    }

    /// Returns the first record after the primary's host rebooted.
    fn booted(&self) -> Option<Seq> {
        let log = self.own?;
        let starts = log.audit().processes.windows(2).filter(|two| two[0].1.boot_id != two[1].1.boot_id);
        let during = self.began - 3 * SECOND..=self.until;
        let mut starts = starts.map(|two| two[1].0);
        starts.find(|seq| during.contains(&log.at(*seq)))
    }

    fn hung(&self) -> Option<Struck> {
        let member = self.incident.about.0;
        let log = self.own?;
        let (from, to) = (self.began - 2 * SECOND, self.until + 2 * SECOND);
        let is_hung = log.glances.iter().any(|g| {
            let is_near = (from..=to).contains(&log.at(g.seq));
            g.target == member && is_near && !g.answered && g.took.0 >= 100_000_000
        });
        is_hung.then(|| {
            let last = self.last_answer();
            let fault = Fault::FreezePostgres { member, for_ms: self.for_ms(last) };
            let description = format!("PostgreSQL on {} did not respond, although its daemon did", self.name);
            self.struck(fault, description, last)
        })
    }

    fn cut_off(&self) -> Option<Struck> {
        let member = self.incident.about.0;
        let is_lost = |m: MemberId| self.lost().any(|pair| pair == (m, member) || pair == (member, m));
        let other: Vec<MemberId> = self.settings.ids().filter(|m| *m != member && is_lost(*m)).collect();
        if other.is_empty() {
            return None;
        }
        let names: Vec<&str> = other.iter().map(|m| self.settings.name(*m)).collect();
        let description = format!("{} was cut off from {}", self.name, names.join(" and "));
        let last = self.last_message(&other);
        // Members that did not lose their connection can still reach both sides.
        Some(self.struck(
            Fault::Split { one: vec![member], other, for_ms: self.for_ms(last) },
            description,
            last,
        ))
    }

    /// Returns the lost connections, as pairs of the observing member and its peer.
    fn lost(&self) -> impl Iterator<Item = (MemberId, MemberId)> {
        self.marks().filter_map(|(_, k)| match k.action.what {
            What::Lost(peer) => Some((k.action.who, peer)),
            _ => None,
        })
    }

    /// Returns the duration of the fault, which lasted until a member saw the primary again. The fault began between the
    /// primary's last sign of life and the next one that was due, at most one heartbeat later. Its first symptom may have been
    /// delayed by timeouts.
    fn for_ms(&self, last_well: Option<i64>) -> u64 {
        let began = self.began;
        let heartbeat = i64::try_from(self.settings.heartbeat_interval.0).unwrap_or(i64::MAX);
        let struck = last_well.map_or(began, |last| last + (began - last).clamp(0, heartbeat) / 2);
        let again = self.marks().find(|(_, k)| k.action.what == What::SeenAgain);
        let nanos = again.map(|(at, _)| at - struck);
        nanos.and_then(|nanos| u64::try_from(nanos / 1_000_000).ok()).unwrap_or(FOR_GOOD_MS)
    }

    /// Returns when the primary's PostgreSQL last responded to any member.
    fn last_answer(&self) -> Option<i64> {
        let (primary, began) = (self.incident.about.0, self.began);
        self.logs.iter().filter_map(|log| answered(log, primary, began)).max()
    }

    /// Returns when the last message passed between the primary and any of `others`, in either direction, or when the primary's
    /// PostgreSQL last responded to one of them.
    fn last_message(&self, others: &[MemberId]) -> Option<i64> {
        let (primary, began) = (self.incident.about.0, self.began);
        let last = |log: &Gathered| {
            let me = log.me()?;
            let passed = |from: MemberId| match me == primary {
                true => others.contains(&from),
                false => from == primary && others.contains(&me),
            };
            let received = log.audit().receipts.iter().rev().filter(|r| passed(r.from));
            let heard = received.map(|r| log.at(r.seq)).find(|at| *at <= began);
            heard.max(others.contains(&me).then(|| answered(log, primary, began)).flatten())
        };
        self.logs.iter().filter_map(last).max()
    }
}

/// Returns when a PostgreSQL instance last responded to a member before the time `before`. The response may have been in
/// transit for the whole duration of the probe, so that duration is subtracted, as in the calculation of an outage.
fn answered(log: &Gathered, who: MemberId, before: i64) -> Option<i64> {
    let glance = log.last_answer(who, before)?;
    Some(log.at(glance.seq).saturating_sub_unsigned(glance.took.0))
}
