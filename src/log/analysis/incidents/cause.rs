//! Determines why a primary failed, as far as the logs show it. From the outside, a lost host, a stalled host and a network
//! partition look the same. Only the host's own log, or the process that returns, distinguishes them. Without such evidence,
//! this module must never report one of these causes as certain.

use super::clocks::tied;
use super::gathered::{Gathered, Kept, heartbeats};
use super::incident::Incident;
use super::planned::{is_restart, switchover_ordered};
use crate::analysis::span;
use crate::detection::What;
use pgfo_core::Quorum;
use pgfo_events::{
    Decision, Event, FenceReason, MemberId, Observation, ProbeFailure, ProbeReport, ProcessIdentity, Service,
    Settings, SignOfLife,
};
use pgfo_replay::Seq;
use serde::Serialize;

/// A daemon records every heartbeat. If it records nothing for more than this number of heartbeats, it is stalled or not
/// running.
const STILL_HEARTBEATS: u64 = 3;

/// Why the primary failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Why {
    /// The primary did not fail: an operator chose another primary.
    Operator,
    /// The primary did not fail: it switched over on request.
    Switchover,
    /// The primary switched over by itself, because the interface of its virtual address was down.
    InterfaceDown,
    /// PostgreSQL was killed or crashed.
    Killed,
    /// PostgreSQL was shut down cleanly.
    Stopped,
    /// PostgreSQL exited, and the logs do not show whether the shutdown was clean.
    Ended,
    /// The host, or every process on it, was stalled.
    #[serde(rename = "stood-still")]
    Stalled,
    /// The host went down.
    HostLost,
    /// The daemon was not running, so the lease expired.
    DaemonGone,
    /// The primary kept running, but too few other members could reach it.
    CutOff,
    /// PostgreSQL was running but did not respond.
    Hung,
    /// PostgreSQL was running but rejected all connections.
    NotServing,
    /// PostgreSQL was running, but no commit reached its disk.
    CouldNotCommit,
    /// The primary was unreachable. The logs do not show whether its host was lost, stalled or partitioned.
    Unreachable,
}

/// The cause of a failure, and whether it is certain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cause {
    /// The machine-readable cause.
    pub kind: Why,
    /// True if the logs prove the cause, false if it is only the best fit.
    pub certain: bool,
    pub words: String,
}

/// Returns why the primary of an incident failed, or `None` if it did not fail.
pub(super) fn cause(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Option<Cause> {
    if !incident.grave && !incident.interrupted {
        return None;
    }
    let case =
        Case { logs, incident, settings, until: incident.announced_at(logs).unwrap_or(incident.ended) };
    let found = case
        .switchover_cause()
        .or_else(|| case.named())
        .or_else(|| case.by_own_log())
        .or_else(|| case.by_others())?;
    Some(case.with_cut(found))
}

impl Why {
    /// Returns whether the former primary kept accepting writes after the other members had lost contact. Those writes are
    /// lost.
    pub(super) fn is_cut_off(self) -> bool {
        self == Self::CutOff
    }

    /// Returns whether the primary had been rejecting clients for some time before it exited.
    pub(super) const fn is_gradual(self) -> bool {
        matches!(
            self,
            Self::Switchover
                | Self::InterfaceDown
                | Self::Stopped
                | Self::Hung
                | Self::NotServing
                | Self::CouldNotCommit
        )
    }
}

struct Case<'a> {
    logs: &'a [Gathered],
    incident: &'a Incident,
    settings: &'a Settings,
    /// The time at which another member had taken over.
    until: i64,
}

impl<'a> Case<'a> {
    fn old(&self) -> MemberId {
        self.incident.about.0
    }

    fn name(&self) -> &'a str {
        self.settings.name(self.old())
    }

    /// Returns the records from before another member took over, with their common times.
    fn marks(&self) -> impl Iterator<Item = (i64, &'a Kept)> {
        self.incident.records(self.logs).filter(|(at, _)| *at <= self.until)
    }

    /// Returns the records of the former primary's own daemon.
    fn own(&self) -> impl Iterator<Item = (i64, &'a Kept)> {
        self.marks().filter(|(_, k)| k.action.who == self.old() && !k.action.heard)
    }

    fn heartbeats(&self, count: u64) -> i64 {
        heartbeats(self.settings, count)
    }

    fn new_cause(&self, kind: Why, certain: bool, words: String) -> Cause {
        Cause { kind, certain, words }
    }

    /// Detects a switchover. A switchover stops PostgreSQL, which would otherwise look like a failure.
    fn switchover_cause(&self) -> Option<Cause> {
        let (_, to) = switchover_ordered(self.logs, self.incident)?;
        let to = self.settings.name(to);
        if tied(self.logs, self.incident.tied)
            .any(|log| log.unreachable_terms.contains(&self.incident.about.1))
        {
            let words = format!(
                "{} switched over to {to}, because the interface of its virtual address was down and clients could not reach it",
                self.name()
            );
            return Some(self.new_cause(Why::InterfaceDown, true, words));
        }
        let words = format!("{} switched over to {to} at the operator's request", self.name());
        Some(self.new_cause(Why::Switchover, true, words))
    }

    /// Detects that an operator chose a new primary while the former primary was healthy.
    fn named(&self) -> Option<Cause> {
        let is_wrong = |k: &Kept| matches!(k.action.what, What::HeldDown(_) | What::Expired | What::Fence(_));
        let first =
            self.marks().find(|(_, k)| is_wrong(k) || matches!(k.action.what, What::RanForElection(_)))?.1;
        let What::RanForElection(kind) = first.action.what else { return None };
        let by = self.settings.name(first.action.who);
        let words = format!("an operator chose {by} as the primary; {} had not failed", self.name());
        kind.is_by_name().then(|| self.new_cause(Why::Operator, true, words))
    }

    fn by_own_log(&self) -> Option<Cause> {
        // A member that was rebuilt has one log from before the rebuild and one from after it.
        let own = tied(self.logs, self.incident.tied).filter(|log| log.me() == Some(self.old()));
        let log = own.max_by_key(|log| {
            let begins = log.begin();
            (begins.is_some_and(|at| at <= self.incident.began), begins)
        })?;
        self.stalled(log).or_else(|| self.unserved()).or_else(|| self.ended()).or_else(|| self.lived_on(log))
    }

    /// Detects that the former primary's daemon recorded nothing for some time.
    fn stalled(&self, log: &Gathered) -> Option<Cause> {
        let starts = &log.audit().processes;
        let starts_at = |seq: Seq| starts.iter().any(|(at, _)| *at == seq);
        let longest = self.heartbeats(STILL_HEARTBEATS);
        let begins = self.incident.began - self.heartbeats(STILL_HEARTBEATS + 1);
        // After a power failure of all hosts, the first sign of failure comes from the first member that returns.
        // If that is the former primary, the sign follows the start of its daemon.
        let is_of_it = |last: i64, next: i64, seq| {
            last >= begins || next > self.incident.began - if starts_at(seq) { self.heartbeats(1) } else { 0 }
        };
        // A crash loses the last records of a log, so the other members may have received later heartbeats.
        let silent_since = |last: i64, next: i64, seq| {
            let heard = starts_at(seq).then(|| self.last_heard(next)).flatten();
            heard.map_or(last, |heard| heard.max(last))
        };
        // A gap that begins after the daemon reacted to the failure cannot be the cause of the failure.
        let acted = self.own().find(|(_, k)| k.action.what.is_of_fence() || is_end(k)).map(|(at, _)| at);
        let acted = acted.unwrap_or(self.until);
        let (mut last, mut times) = (None, log.times());
        let silence = loop {
            match (last, times.next()) {
                (Some(last), None) => break Some((last, None)),
                (Some(last), Some((seq, next)))
                    if next - last > longest
                        && is_of_it(last, next, seq)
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
                "the host of {name} was lost or is stalled: its event log ends {} before the other logs",
                span(end - since)
            );
            return (since < self.until && end - since > longest)
                .then(|| self.new_cause(Why::HostLost, false, words));
        };
        let length = span(again - since);
        let Some(start) = starts.iter().position(|(at, _)| *at == seq) else {
            let words =
                format!("the host of {name}, or at least every pgfo process on it, was stalled for {length}");
            return Some(self.new_cause(Why::Stalled, true, words));
        };
        let before = start.checked_sub(1).map(|before| starts[before].1.boot_id);
        Some(if before.is_some_and(|boot| boot != starts[start].1.boot_id) {
            let words = format!(
                "the host of {name} went down; its daemon started again {length} later, after a reboot"
            );
            self.new_cause(Why::HostLost, true, words)
        } else if self.ended_before_its_lease(since) {
            let words = format!(
                "PostgreSQL on {name} exited, and its daemon was also down for {length}; no daemon could confirm \
                 that all PostgreSQL processes had exited, so the other members waited for the lease to expire"
            );
            self.new_cause(Why::Ended, true, words)
        } else {
            let words = format!("the daemon of {name} was down for {length}, so the lease was not renewed");
            self.new_cause(Why::DaemonGone, true, words)
        })
    }

    /// Returns when another member last received a heartbeat from the former primary's daemon before the common time `before`.
    fn last_heard(&self, before: i64) -> Option<i64> {
        let heard = tied(self.logs, self.incident.tied).flat_map(|log| log.heartbeats(self.old()));
        heard.map(|(at, _)| at).filter(|at| *at < before).max()
    }

    /// Returns whether other members found PostgreSQL's port closed while a lease granted at `since` was still valid. The guard
    /// stops PostgreSQL only at the end of the lease, so PostgreSQL exited for another reason.
    fn ended_before_its_lease(&self, since: i64) -> bool {
        let lease = self.settings.lease_duration.0.saturating_sub(self.settings.fence_reserve.0);
        let fenced = since.saturating_add_unsigned(lease) - self.heartbeats(2);
        self.marks().any(|(at, k)| at < fenced && k.action.who != self.old() && shows_end(&k.record.event))
    }

    /// Adds to another cause that the former primary was also partitioned, which explains why the failover took longer.
    fn with_cut(&self, mut found: Cause) -> Cause {
        let is_of_postgres = matches!(
            found.kind,
            Why::Killed | Why::Stopped | Why::Ended | Why::Hung | Why::NotServing | Why::CouldNotCommit
        );
        let lost = |voter: &MemberId| {
            let is_meant = |k: &Kept| k.action.what == What::Lost(*voter);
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
                "; in addition, {} was cut off from {from}, which therefore could not learn of the failure from its daemon",
                self.name()
            ));
        }
        found
    }

    /// Detects that PostgreSQL was fenced because it was not serving clients.
    fn unserved(&self) -> Option<Cause> {
        let (fenced, fence) = self.own().find(|(_, k)| k.action.what.is_of_fence())?;
        match fence.action.what {
            What::Fence(Some(FenceReason::NotServing)) => {}
            What::Fence(Some(FenceReason::ReplicationStalled)) => {
                return Some(self.new_cause(Why::CouldNotCommit, true, fence.text.clone()));
            }
            _ => return None,
        }
        let seen = self.own().filter(|(at, _)| *at <= fenced).filter_map(|(_, k)| match k.action.what {
            What::Serves(service) => Some((service, k.text.clone())),
            _ => None,
        });
        Some(match seen.last() {
            Some((Service::Stopped | Service::Refused(SignOfLife::ShuttingDown), words)) => {
                self.new_cause(Why::Stopped, true, words)
            }
            Some((Service::NoCommit, words)) => self.new_cause(Why::CouldNotCommit, true, words),
            Some((Service::Refused(_), words)) => self.new_cause(Why::NotServing, true, words),
            Some((Service::Given, _)) | None => {
                let words = format!("PostgreSQL on {} was running but not serving clients", self.name());
                self.new_cause(Why::NotServing, false, words)
            }
        })
    }

    /// Detects that PostgreSQL exited before pgfo fenced it.
    fn ended(&self) -> Option<Cause> {
        let (_, first) = self.own().find(|(_, k)| k.action.what.is_of_fence() || is_end(k))?;
        if !is_end(first) {
            return None;
        }
        // The kind of exit is recorded shortly afterwards, when the next primary may already have been elected.
        let mut of_old = self.incident.records(self.logs).filter(|(_, k)| k.action.who == self.old());
        let how = of_old.find_map(|(_, k)| match k.action.what {
            What::Ended { clean_shutdown } if k.record.seq > first.record.seq => Some(clean_shutdown),
            _ => None,
        });
        let name = self.name();
        Some(match how {
            Some(true) => self.stopped(),
            Some(false) => {
                let words =
                    format!("PostgreSQL on {name} was killed or crashed: it wrote no shutdown checkpoint");
                self.new_cause(Why::Killed, true, words)
            }
            None if self.shut_down() || is_restart(self.logs, self.incident) => self.stopped(),
            None => {
                let words = format!(
                    "PostgreSQL on {name} exited; check the PostgreSQL log on that host to see whether it was shut \
                     down, was killed or crashed"
                );
                self.new_cause(Why::Ended, true, words)
            }
        })
    }

    fn stopped(&self) -> Cause {
        let by =
            if is_restart(self.logs, self.incident) { "`pgfo restart`" } else { "a command outside pgfo" };
        let words = format!("PostgreSQL on {} was shut down cleanly by {by}", self.name());
        self.new_cause(Why::Stopped, true, words)
    }

    /// Returns whether any probe received the error that PostgreSQL is shutting down.
    fn shut_down(&self) -> bool {
        let from = self.incident.began - self.heartbeats(STILL_HEARTBEATS);
        let mut probes = tied(self.logs, self.incident.tied).flat_map(|log| log.probes(self.old()));
        probes.any(|(at, g)| g.shuts_down && (from..=self.until).contains(&at))
    }

    /// Detects that PostgreSQL kept running, either until it was fenced or beyond that.
    fn lived_on(&self, log: &Gathered) -> Option<Cause> {
        let old = self.old();
        let name = self.name();
        let hung =
            self.own().any(|(_, k)| k.action.what == What::Fence(Some(FenceReason::HungAndQuorumAgrees)));
        let others =
            self.marks().find(|(_, k)| k.action.who != old && k.action.what.is_doubt()).map(|(at, _)| at);
        let answered =
            |at: i64| log.probes(old).any(|(seen, g)| g.writes() && at < seen && seen <= self.until);
        let expired = self.own().any(|(_, k)| k.action.what == What::Expired);
        let lost = self.own().find(|(_, k)| matches!(k.action.what, What::Lost(_))).map(|(at, _)| at);
        if !hung && (expired || lost.is_some()) && others.or(lost).is_some_and(answered) {
            let words = format!(
                "{name} was cut off from the other members: PostgreSQL still responded to the local daemon, but too \
                 few members were reachable"
            );
            return Some(self.new_cause(Why::CutOff, true, words));
        }
        let is_mute = self.own().any(|(_, k)| matches!(k.action.what, What::Sign | What::HeldDown(_)));
        let words = format!(
            "PostgreSQL on {name} hung: it was running but did not respond, even to the local daemon"
        );
        (hung || is_mute).then(|| self.new_cause(Why::Hung, hung, words))
    }

    /// Determines the cause without the former primary's own log.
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
        let confirmed = self.marks().any(|(_, k)| k.action.who == old && k.action.what == What::Confirmed);
        let (before, after) = self.processes();
        // A host that was silent at first and has rebooted since refuses connections only because it is starting.
        let has_rebooted = before.zip(after).is_some_and(|(before, after)| before.boot_id != after.boot_id);
        let was_lost =
            has_rebooted && matches!(failed, Some(ProbeFailure::TimedOut | ProbeFailure::Unreachable));
        if !was_lost && (confirmed || self.marks().any(|(_, k)| shows_end(&k.record.event))) {
            let words = format!(
                "PostgreSQL on {name} exited while its host was up; the log of that member shows whether it was shut \
                 down or killed"
            );
            return Some(self.new_cause(Why::Ended, confirmed, words));
        }
        failed.or_else(|| (!self.incident.down.is_empty()).then_some(ProbeFailure::TimedOut))?;
        Some(match before.zip(after) {
            Some((before, after)) if before.boot_id != after.boot_id => {
                let words = format!("the host of {name} went down: it had rebooted when it returned");
                self.new_cause(Why::HostLost, true, words)
            }
            Some((before, after)) if before.nonce == after.nonce => {
                let words = format!(
                    "{name} was stalled or cut off from the network: the same daemon process reconnected later; the \
                     event log of that member shows which of the two happened"
                );
                self.new_cause(Why::Unreachable, true, words)
            }
            _ => {
                let words = format!(
                    "{name} was unreachable: its host was lost, stalled or cut off from the network, and the other \
                     members cannot distinguish these cases"
                );
                self.new_cause(Why::Unreachable, false, words)
            }
        })
    }

    /// Returns the former primary's daemon process as other members last saw it before the incident, and first saw it after the
    /// incident.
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

/// Returns whether the event shows that the primary's host is up but PostgreSQL's port is closed.
const fn shows_end(event: &Event) -> bool {
    let (Event::Decided(Decision::SuspicionRaised { evidence: ProbeReport::Failed(why), .. })
    | Event::Decided(Decision::VerdictChanged { evidence: Some(ProbeReport::Failed(why)), .. })) = event
    else {
        return false;
    };
    matches!(why, ProbeFailure::Refused | ProbeFailure::Reset)
}

/// Returns whether the record shows that a postmaster is gone.
const fn is_end(kept: &Kept) -> bool {
    matches!(kept.record.event, Event::Observed(Observation::PostmasterGone { .. }))
}
