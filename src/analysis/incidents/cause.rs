//! Owns why a primary failed, as far as logs tell it apart. From outside a host that is lost, stands still or is cut off looks
//! the same: only what its own log says, or who comes back, tells. It must never name one of them for sure without that.

use super::clocks::tied;
use super::gathered::{Gathered, Kept, heartbeats};
use super::incident::Incident;
use super::planned::{is_restart, switchover_ordered};
use crate::analysis::span;
use crate::core::Quorum;
use crate::detection::What;
use crate::events::{
    Decision, Event, FenceReason, MemberId, Observation, ProbeFailure, ProbeReport, ProcessIdentity, Service,
    Settings, SignOfLife,
};
use pgfo_replay::Seq;
use serde::Serialize;

/// A daemon that records nothing for more heartbeats than this stands still, or is gone: it records each.
const STILL_HEARTBEATS: u64 = 3;

/// What made the primary fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Why {
    /// Nothing did: an operator named another primary.
    Operator,
    /// Nothing did: it gave over on request.
    Switchover,
    /// PostgreSQL was killed, or crashed.
    Killed,
    /// PostgreSQL was stopped in order.
    Stopped,
    /// PostgreSQL ended; whether it was stopped is not told.
    Ended,
    /// Its host, or all that runs there, stood still.
    StoodStill,
    /// Its host went down.
    HostLost,
    /// Its daemon was gone, so that the lease ran out.
    DaemonGone,
    /// It went on, but too few others could reach it.
    CutOff,
    /// PostgreSQL lived, but did not answer.
    Hung,
    /// PostgreSQL lived, and let nobody in.
    NotServing,
    /// PostgreSQL lived, and no commit reached its disk.
    CouldNotCommit,
    /// It could not be reached; lost, frozen or cut off is not told.
    Unreachable,
}

/// The cause, and how sure it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cause {
    /// In a word, for machines.
    pub kind: Why,
    /// Whether the logs show it; else it is what fits them best.
    pub certain: bool,
    pub words: String,
}

/// Returns why the primary of an incident failed; `None` where it did not.
pub(super) fn cause(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Option<Cause> {
    if !incident.grave && !incident.interrupted {
        return None;
    }
    let case = Case { logs, incident, settings, until: incident.told_at(logs).unwrap_or(incident.ended) };
    let found = case
        .gave_over()
        .or_else(|| case.named())
        .or_else(|| case.by_own_log())
        .or_else(|| case.by_others())?;
    Some(case.with_cut(found))
}

impl Why {
    /// Whether the old primary went on taking writes after others had lost it: nothing of those is left.
    pub(super) fn is_cut_off(self) -> bool {
        self == Self::CutOff
    }

    /// Whether it had turned its clients away for a while when it ended.
    pub(super) const fn is_gradual(self) -> bool {
        matches!(
            self,
            Self::Switchover | Self::Stopped | Self::Hung | Self::NotServing | Self::CouldNotCommit
        )
    }
}

struct Case<'a> {
    logs: &'a [Gathered],
    incident: &'a Incident,
    settings: &'a Settings,
    /// When another had taken over.
    until: i64,
}

impl<'a> Case<'a> {
    fn old(&self) -> MemberId {
        self.incident.about.0
    }

    fn name(&self) -> &'a str {
        self.settings.name(self.old())
    }

    /// What was recorded before another had taken over, with its common time.
    fn marks(&self) -> impl Iterator<Item = (i64, &'a Kept)> {
        self.incident.records(self.logs).filter(|(at, _)| *at <= self.until)
    }

    /// What the old primary's own daemon recorded.
    fn own(&self) -> impl Iterator<Item = (i64, &'a Kept)> {
        self.marks().filter(|(_, k)| k.deed.who == self.old() && !k.deed.heard)
    }

    fn heartbeats(&self, count: u64) -> i64 {
        heartbeats(self.settings, count)
    }

    fn told(&self, kind: Why, certain: bool, words: String) -> Cause {
        Cause { kind, certain, words }
    }

    /// Whoever gives over has its PostgreSQL stopped, which looks like a failure.
    fn gave_over(&self) -> Option<Cause> {
        let (_, to) = switchover_ordered(self.logs, self.incident)?;
        let to = self.settings.name(to);
        let words = format!("{} gave over to {to}, as an operator asked", self.name());
        Some(self.told(Why::Switchover, true, words))
    }

    /// An operator who names a primary while nothing is wrong with the old one.
    fn named(&self) -> Option<Cause> {
        let is_wrong = |k: &Kept| matches!(k.deed.what, What::HeldDown(_) | What::Expired | What::Fence(_));
        let first = self.marks().find(|(_, k)| is_wrong(k) || matches!(k.deed.what, What::Stood(_)))?.1;
        let What::Stood(kind) = first.deed.what else { return None };
        let by = self.settings.name(first.deed.who);
        let words = format!("an operator named {by}; nothing was wrong with {}", self.name());
        kind.is_by_name().then(|| self.told(Why::Operator, true, words))
    }

    fn by_own_log(&self) -> Option<Cause> {
        // One that was rebuilt has a log of before, and one of after.
        let own = tied(self.logs, self.incident.tied).filter(|log| log.me() == Some(self.old()));
        let log = own.max_by_key(|log| {
            let begins = log.begin();
            (begins.is_some_and(|at| at <= self.incident.began), begins)
        })?;
        self.stood_still(log)
            .or_else(|| self.unserved())
            .or_else(|| self.ended())
            .or_else(|| self.lived_on(log))
    }

    /// The old primary's daemon recorded nothing for a while.
    fn stood_still(&self, log: &Gathered) -> Option<Cause> {
        let starts = &log.audit().processes;
        let starts_at = |seq: Seq| starts.iter().any(|(at, _)| *at == seq);
        let longest = self.heartbeats(STILL_HEARTBEATS);
        let begins = self.incident.began - self.heartbeats(STILL_HEARTBEATS + 1);
        // After a power cut of all, the first sign is that of the first who is back.
        let is_of_it = |last: i64, next: i64| last >= begins || next > self.incident.began;
        // A crash takes the last moments of a log with it: the others heard more.
        let silent_since = |last: i64, next: i64, seq| {
            let heard = starts_at(seq).then(|| self.last_heard(next)).flatten();
            heard.map_or(last, |heard| heard.max(last))
        };
        // What its own daemon did about a failure comes before: a silence after that is no cause of it.
        let acted = self.own().find(|(_, k)| k.deed.what.is_of_fence() || is_end(k)).map(|(at, _)| at);
        let acted = acted.unwrap_or(self.until);
        let (mut last, mut times) = (None, log.times());
        let silence = loop {
            match (last, times.next()) {
                (Some(last), None) => break Some((last, None)),
                (Some(last), Some((seq, next)))
                    if next - last > longest
                        && is_of_it(last, next)
                        && next - silent_since(last, next, seq) > longest =>
                {
                    break Some((silent_since(last, next, seq), Some((next, seq))));
                }
                (Some(_), Some((seq, next))) if next > self.incident.began + longest && starts_at(seq) => {
                    break Some((self.last_heard(next).unwrap_or(self.incident.began), Some((next, seq))));
                }
                (None, None) => break None,
                (_, Some((_, next))) if next > self.until.max(acted) => break None,
                (_, Some((_, next))) => last = Some(next),
            }
        };
        let (since, until) = silence.filter(|(since, _)| *since <= acted)?;
        let name = self.name();
        let Some((again, seq)) = until else {
            let end = tied(self.logs, self.incident.tied).filter_map(Gathered::end).max()?;
            let words = format!(
                "the host of {name} was lost, or stands still: its own log ends there, {} before the others'",
                span(end - since)
            );
            return (since < self.until && end - since > longest)
                .then(|| self.told(Why::HostLost, false, words));
        };
        let length = span(again - since);
        let Some(start) = starts.iter().position(|(at, _)| *at == seq) else {
            let words = format!("the host of {name} stood still for {length}, or at least all of pgfo there");
            return Some(self.told(Why::StoodStill, true, words));
        };
        let before = start.checked_sub(1).map(|before| starts[before].1.boot_id);
        Some(if before.is_some_and(|boot| boot != starts[start].1.boot_id) {
            let words =
                format!("the host of {name} went down; its daemon was back {length} later, after a boot");
            self.told(Why::HostLost, true, words)
        } else if self.ended_before_its_lease(since) {
            let words = format!(
                "PostgreSQL on {name} ended, and its daemon was gone, too, for {length}: nobody could say that nothing was left, \
                 so that the others waited for the end of its lease"
            );
            self.told(Why::Ended, true, words)
        } else {
            let words =
                format!("the daemon of {name} was gone for {length}, so that the lease was not extended");
            self.told(Why::DaemonGone, true, words)
        })
    }

    /// When others last heard the old primary's daemon before a common instant.
    fn last_heard(&self, before: i64) -> Option<i64> {
        let heard = tied(self.logs, self.incident.tied).flat_map(|log| log.heartbeats(self.old()));
        heard.map(|(at, _)| at).filter(|at| *at < before).max()
    }

    /// Whether others saw that nobody listened any more where PostgreSQL had been, while a lease of `since` still stood: its
    /// guard ends it only then.
    fn ended_before_its_lease(&self, since: i64) -> bool {
        let lease = self.settings.lease_duration.0.saturating_sub(self.settings.fence_reserve.0);
        let fenced = since.saturating_add_unsigned(lease) - self.heartbeats(2);
        self.marks().any(|(at, k)| at < fenced && k.deed.who != self.old() && shows_end(&k.record.event))
    }

    /// Adds to another cause that the old primary was cut off as well: that is why it took so long.
    fn with_cut(&self, mut found: Cause) -> Cause {
        let is_of_postgres = matches!(
            found.kind,
            Why::Killed | Why::Stopped | Why::Ended | Why::Hung | Why::NotServing | Why::CouldNotCommit
        );
        let lost = |voter: &MemberId| {
            let is_meant = |k: &Kept| k.deed.what == What::Lost(*voter);
            let refused = |k: &Kept| {
                matches!(k.record.event, Event::Observed(Observation::PeerDisconnected { refused: true, .. }))
            };
            self.own().any(|(_, k)| is_meant(k) && !refused(k))
        };
        let others = self.settings.ids().filter(|m| *m != self.old() && self.settings.votes(*m));
        let cut: Vec<MemberId> = others.filter(lost).collect();
        if is_of_postgres && cut.len() >= Quorum::of(self.settings).blocking() {
            let from = cut.iter().map(|m| self.settings.name(*m)).collect::<Vec<_>>().join(" and ");
            found.words.push_str(&format!(
                "; besides, {} was cut off from {from}, which could not hear what had become of it",
                self.name()
            ));
        }
        found
    }

    /// PostgreSQL was fenced since it served nobody.
    fn unserved(&self) -> Option<Cause> {
        let is_for_that = |k: &Kept| k.deed.what == What::Fence(Some(FenceReason::NotServing));
        let fenced = self.own().find(|(_, k)| k.deed.what.is_of_fence()).filter(|(_, k)| is_for_that(k))?.0;
        let seen = self.own().filter(|(at, _)| *at <= fenced).filter_map(|(_, k)| match k.deed.what {
            What::Serves(service) => Some((service, k.text.clone())),
            _ => None,
        });
        Some(match seen.last() {
            Some((Service::Stopped | Service::Refused(SignOfLife::ShuttingDown), words)) => {
                self.told(Why::Stopped, true, words)
            }
            Some((Service::NoCommit, words)) => self.told(Why::CouldNotCommit, true, words),
            Some((Service::Refused(_), words)) => self.told(Why::NotServing, true, words),
            Some((Service::Given, _)) | None => {
                let words = format!("PostgreSQL on {} lived, and served nobody", self.name());
                self.told(Why::NotServing, false, words)
            }
        })
    }

    /// PostgreSQL ended before anybody stopped it on account of the cluster.
    fn ended(&self) -> Option<Cause> {
        let (_, first) = self.own().find(|(_, k)| k.deed.what.is_of_fence() || is_end(k))?;
        if !is_end(first) {
            return None;
        }
        // Told right behind, by then the next primary may lead.
        let mut of_old = self.incident.records(self.logs).filter(|(_, k)| k.deed.who == self.old());
        let how = of_old.find_map(|(_, k)| match k.deed.what {
            What::Ended { in_order } if k.record.seq > first.record.seq => Some(in_order),
            _ => None,
        });
        let name = self.name();
        Some(match how {
            Some(true) => self.stopped(),
            Some(false) => {
                let words =
                    format!("PostgreSQL on {name} was killed or crashed: it wrote no shutdown checkpoint");
                self.told(Why::Killed, true, words)
            }
            None if self.shut_down() || is_restart(self.logs, self.incident) => self.stopped(),
            None => {
                let words = format!(
                    "PostgreSQL on {name} ended: whether it was stopped, was killed or crashed, PostgreSQL's log there tells"
                );
                self.told(Why::Ended, true, words)
            }
        })
    }

    fn stopped(&self) -> Cause {
        let by = if is_restart(self.logs, self.incident) {
            "`pgfo restart`"
        } else {
            "somebody who did not ask pgfo"
        };
        let words = format!("PostgreSQL on {} was stopped in order, by {by}", self.name());
        self.told(Why::Stopped, true, words)
    }

    /// Whether somebody was told that PostgreSQL was shutting down.
    fn shut_down(&self) -> bool {
        let from = self.incident.began - self.heartbeats(STILL_HEARTBEATS);
        let mut probes = tied(self.logs, self.incident.tied).flat_map(|log| log.probes(self.old()));
        probes.any(|(at, g)| g.shuts_down && (from..=self.until).contains(&at))
    }

    /// PostgreSQL lived, until it was fenced, or on.
    fn lived_on(&self, log: &Gathered) -> Option<Cause> {
        let old = self.old();
        let name = self.name();
        let hung =
            self.own().any(|(_, k)| k.deed.what == What::Fence(Some(FenceReason::HungAndQuorumAgrees)));
        let others =
            self.marks().find(|(_, k)| k.deed.who != old && k.deed.what.is_doubt()).map(|(at, _)| at);
        let answered =
            |at: i64| log.probes(old).any(|(seen, g)| g.writes() && at < seen && seen <= self.until);
        let expired = self.own().any(|(_, k)| k.deed.what == What::Expired);
        let lost = self.own().find(|(_, k)| matches!(k.deed.what, What::Lost(_))).map(|(at, _)| at);
        if !hung && (expired || lost.is_some()) && others.or(lost).is_some_and(answered) {
            let words = format!(
                "{name} was cut off from the others: its own daemon still saw PostgreSQL answer, but too few members were \
                 in reach"
            );
            return Some(self.told(Why::CutOff, true, words));
        }
        let is_mute = self.own().any(|(_, k)| matches!(k.deed.what, What::Sign | What::HeldDown(_)));
        let words =
            format!("PostgreSQL on {name} hung: it lived, and answered not even the daemon beside it");
        (hung || is_mute).then(|| self.told(Why::Hung, hung, words))
    }

    /// Without the old primary's own log.
    fn by_others(&self) -> Option<Cause> {
        let (old, name) = (self.old(), self.name());
        if self.shut_down() {
            return Some(self.stopped());
        }
        let failed = self.marks().find_map(|(_, k)| match &k.record.event {
            Event::Decided(Decision::SuspicionRaised { evidence: ProbeReport::Failed(why), .. }) => {
                Some(*why)
            }
            _ => None,
        });
        let confirmed = self.marks().any(|(_, k)| k.deed.who == old && k.deed.what == What::Confirmed);
        if confirmed || self.marks().any(|(_, k)| shows_end(&k.record.event)) {
            let words = format!(
                "PostgreSQL on {name} ended, while its host was there: whether it was stopped or killed, its own log tells"
            );
            return Some(self.told(Why::Ended, confirmed, words));
        }
        failed.or_else(|| (!self.incident.down.is_empty()).then_some(ProbeFailure::TimedOut))?;
        let (before, after) = self.processes();
        Some(match before.zip(after) {
            Some((before, after)) if before.boot_id != after.boot_id => {
                let words = format!("the host of {name} went down: when it was back, it had booted anew");
                self.told(Why::HostLost, true, words)
            }
            Some((before, after)) if before.nonce == after.nonce => {
                let words = format!(
                    "{name} stood still, or was cut off: the same daemon was back later; which of the two, its own log tells"
                );
                self.told(Why::Unreachable, true, words)
            }
            _ => {
                let words = format!(
                    "{name} could not be reached: its host was lost, stood still, or was cut off, which look alike from \
                     outside"
                );
                self.told(Why::Unreachable, false, words)
            }
        })
    }

    /// The old primary's daemon as others met it last before the incident, and first after it.
    fn processes(&self) -> (Option<ProcessIdentity>, Option<ProcessIdentity>) {
        let met = tied(self.logs, self.incident.tied).flat_map(|log| {
            let met = log.met.iter().filter(|met| met.peer == self.old());
            met.filter_map(|met| Some((log.at(met.seq), met.process?)))
        });
        let mut met: Vec<(i64, ProcessIdentity)> = met.collect();
        met.sort_by_key(|(at, _)| *at);
        let before = met.iter().rfind(|(at, _)| *at <= self.incident.began);
        let after = met.iter().find(|(at, _)| *at > self.incident.began);
        (before.map(|(_, process)| *process), after.map(|(_, process)| *process))
    }
}

/// Whether it tells that the primary's host answers, and nobody listens there.
const fn shows_end(event: &Event) -> bool {
    let (Event::Decided(Decision::SuspicionRaised { evidence: ProbeReport::Failed(why), .. })
    | Event::Decided(Decision::VerdictChanged { evidence: Some(ProbeReport::Failed(why)), .. })) = event
    else {
        return false;
    };
    matches!(why, ProbeFailure::Refused | ProbeFailure::Reset)
}

/// Whether it tells that a postmaster is gone.
const fn is_end(kept: &Kept) -> bool {
    matches!(kept.record.event, Event::Observed(Observation::PostmasterGone { .. }))
}
