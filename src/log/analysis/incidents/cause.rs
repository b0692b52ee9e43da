//! Determines why a primary failed, as far as the logs prove it. From the outside, a lost host, a stalled host and a network
//! partition look the same, and only the host's own log distinguishes them. A cause that the logs do not prove must be reported
//! as unknown, and an event that followed the failure must never be reported as its cause.

use super::clocks::tied;
use super::gathered::{Gathered, Kept, heartbeats};
use super::incident::Incident;
use super::planned::{is_restart, switchover_ordered};
use super::tenure::Tenure;
use crate::analysis::span;
use crate::detection::What;
use pgfo_core::Quorum;
use pgfo_events::{
    Decision, Event, FenceReason, LogFound, MemberId, Observation, ProbeFailure, ProcessIdentity, Service,
    Settings, SignOfLife,
};
use pgfo_replay::Seq;
use serde::Serialize;

/// A daemon records every heartbeat. If it records nothing for more than this number of heartbeats, it is stalled or not
/// running.
const STILL_HEARTBEATS: u64 = 3;

/// Why the primary failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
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
    /// The logs do not show why the primary failed.
    Unknown,
}

/// The cause of a failure, and whether it is certain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cause {
    /// The machine-readable cause.
    pub kind: Why,
    /// Whether the logs prove the cause. Otherwise the words say only what was observed.
    pub certain: bool,
    pub words: String,
}

/// Returns why the primary of an incident failed, or `None` if it did not fail.
pub(super) fn cause(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Option<Cause> {
    if !incident.grave && !incident.interrupted {
        return None;
    }
    let until = incident.announced_at(logs).unwrap_or(incident.ended);
    let tenure = Tenure::of(logs, incident);
    let written = tenure.last_written(tied(logs, incident.tied), until);
    let case = Case { logs, incident, settings, tenure, written, until };
    let found = case
        .switchover_cause()
        .or_else(|| case.named())
        .or_else(|| case.by_own_log())
        .or_else(|| case.by_others());
    let unknown =
        || Cause::new(Why::Unknown, format!("these logs do not show what happened to {}", case.name()));
    found.or_else(|| incident.interrupted.then(unknown)).map(|found| case.with_cut(found))
}

impl Cause {
    fn new(kind: Why, words: String) -> Self {
        Self { kind, certain: !matches!(kind, Why::Unreachable | Why::Unknown), words }
    }

    /// Returns the heading under which the words are shown.
    pub const fn heading(&self) -> &'static str {
        if self.certain { "Cause" } else { "Cause not known" }
    }
}

impl Why {
    /// Returns whether the former primary kept accepting writes after the other members had lost contact.
    pub(super) fn is_cut_off(self) -> bool {
        self == Self::CutOff
    }

    /// Returns whether the primary served its clients right up to its exit.
    pub(super) const fn is_sudden(self) -> bool {
        matches!(self, Self::Killed | Self::Ended)
    }
}

struct Case<'a> {
    logs: &'a [Gathered],
    incident: &'a Incident,
    settings: &'a Settings,
    tenure: Tenure,
    /// When any member last saw the primary accept writes.
    written: Option<i64>,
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

    /// Detects a switchover. A switchover stops PostgreSQL, which would otherwise look like a failure.
    fn switchover_cause(&self) -> Option<Cause> {
        let (_, to) = switchover_ordered(self.logs, self.incident)?;
        let is_done = self.incident.winner.is_some_and(|(winner, _)| winner == to);
        let is_stopped =
            self.own().any(|(_, k)| k.action.what == What::Fence(Some(FenceReason::SwitchedOver)));
        let (name, to) = (self.name(), self.settings.name(to));
        let what = match (is_done, is_stopped) {
            (true, _) => format!("{name} switched over to {to}"),
            (false, true) => format!("{name} was shut down for a switchover to {to}"),
            (false, false) => return None,
        };
        if tied(self.logs, self.incident.tied)
            .any(|log| log.unreachable_terms.contains(&self.incident.about.1))
        {
            let words = format!(
                "{what}, because the interface of its virtual address was down and clients could not reach it"
            );
            return Some(Cause::new(Why::InterfaceDown, words));
        }
        Some(Cause::new(Why::Switchover, format!("{what} at the operator's request")))
    }

    /// Detects that an operator chose a new primary while the former primary was healthy.
    fn named(&self) -> Option<Cause> {
        let is_wrong = |k: &Kept| matches!(k.action.what, What::HeldDown(_) | What::Expired | What::Fence(_));
        let (at, first) =
            self.marks().find(|(_, k)| is_wrong(k) || matches!(k.action.what, What::RanForElection(_)))?;
        let What::RanForElection(kind) = first.action.what else { return None };
        let by = self.settings.name(first.action.who);
        let words = format!("an operator chose {by} as the primary; {} had not failed", self.name());
        let was_healthy = self.written.is_some_and(|seen| at - seen <= self.heartbeats(2));
        (kind.is_by_name() && was_healthy).then(|| Cause::new(Why::Operator, words))
    }

    /// Determines the cause from the first record that ended the primary's last run, and from the records before it.
    fn by_own_log(&self) -> Option<Cause> {
        // A member that was rebuilt has one log from before the rebuild and one from after it.
        let own = tied(self.logs, self.incident.tied).filter(|log| log.me() == Some(self.old()));
        let (log, run, served) =
            own.filter_map(|log| self.last_run(log)).max_by_key(|(log, _, served)| log.at(*served))?;
        let stops = |k: &&Kept| is_end(k) || matches!(k.action.what, What::Expired | What::Fence(_));
        let end = log.kept.iter().filter(|k| k.record.seq > run && !k.action.heard).find(stops);
        let is_replaced = self.incident.winner.is_some_and(|(winner, _)| winner != self.old());
        // A later failure of a primary that kept its role is another incident.
        let end = end.filter(|k| is_replaced || log.at(k.record.seq) <= self.until);
        let ended = end.map(|k| k.record.seq);
        // A log that lost more than its unflushed end may have lost the failure itself.
        let is_incomplete = |k: &Kept| match &k.record.event {
            Event::Observed(Observation::ProcessStarted(start)) => start.log != LogFound::Intact,
            _ => false,
        };
        let mut between =
            log.kept.iter().filter(|k| k.record.seq > served && ended.is_none_or(|end| k.record.seq < end));
        if between.any(is_incomplete) {
            return None;
        }
        // A postmaster that exits without a seal was not fenced.
        let has_exited = end.is_some_and(|k| {
            k.record.event == Event::Observed(Observation::PostmasterGone { sealed: false })
        });
        if let Some(found) = self.interrupted(log, served, ended, has_exited) {
            return Some(found);
        }
        let lived_on = || {
            let before = ended.and_then(|end| self.tenure.last_probe(log, log.at(end)));
            let served = before.map_or(served, |(_, g)| g.seq.min(served));
            self.hung(log, served).or_else(|| self.cut_off(log, served))
        };
        let Some(end) = end else { return lived_on() };
        match end.action.what {
            _ if has_exited && log.at(end.record.seq) <= self.until => Some(self.exited(log, end)),
            What::Fence(Some(FenceReason::NotServing)) => self.unserved(log, end),
            What::Fence(Some(FenceReason::ReplicationStalled)) => {
                Some(Cause::new(Why::CouldNotCommit, end.text.clone()))
            }
            _ => lived_on().or_else(|| {
                let words = format!("these logs show only the fence, but not what led to it: {}", end.text);
                Some(Cause::new(Why::Unknown, words))
            }),
        }
    }

    /// Returns the record at which the primary's last run as a primary began in its own log, and the last record that shows it
    /// accepting writes.
    fn last_run(&self, log: &'a Gathered) -> Option<(&'a Gathered, Seq, Seq)> {
        let is_promotion = |k: &Kept| {
            let is_meant = matches!(k.action.what, What::Promoted { done: true } | What::Announced);
            is_meant && !k.action.heard && k.action.term == Some(self.incident.about.1)
        };
        // A new log may repeat the announcement of a term that ended before the log began.
        let is_won = |k: &&Kept| {
            matches!(k.action.what, What::Won { .. }) && k.action.term == Some(self.incident.about.1)
        };
        let promoted =
            log.kept.iter().skip_while(|k| !is_won(k)).find(|k| is_promotion(k)).map(|k| k.record.seq);
        // Without a takeover, the primary may have recovered within the incident.
        let failed = self.marks().find(|(at, k)| {
            self.incident.began <= *at
                && matches!(k.action.what, What::HeldDown(_) | What::Expired | What::Fence(_))
        });
        let before = failed.filter(|_| self.incident.winner.is_none()).map_or(self.until, |(at, _)| at);
        let served = self.tenure.last_probe(log, before).map(|(_, g)| g.seq).max(promoted)?;
        let starts = |k: &&Kept| {
            k.record.seq <= served
                && (k.action.what == What::PostmasterSeen { sealed: false } || k.suspended_for().is_some())
        };
        let run = log.kept.iter().rfind(starts).map(|k| k.record.seq).max(promoted);
        Some((log, run.unwrap_or(Seq(0)), served))
    }

    /// Detects that the daemon recorded nothing for some time, between the primary's last write and the record `ended`.
    fn interrupted(
        &self,
        log: &Gathered,
        served: Seq,
        ended: Option<Seq>,
        has_exited: bool,
    ) -> Option<Cause> {
        let (name, starts) = (self.name(), &log.audit().processes);
        // After a stall, a probe may succeed before the fence is recorded.
        let from = log.at(served.min(ended.unwrap_or(served))) - self.heartbeats(1);
        let gaps = log.times().zip(log.times().skip(1)).filter(|((before, last), (seq, next))| {
            // Skipped records are not a gap in the log.
            before.next() == *seq
                && (from <= *next || served < *seq)
                && ended.map_or(*last <= self.until, |end| *seq <= end)
        });
        // If the instance exited while its daemon was down, the first recorded exit is that of the standby which was started next.
        let is_standby =
            |k: &&Kept| k.record.seq > served && k.action.what == What::PostmasterSeen { sealed: true };
        let restarted = log.kept.iter().find(is_standby).map(|k| k.record.seq);
        let ended = ended.map(|end| restarted.map_or(end, |start| start.min(end)));
        let causes = gaps.filter_map(|((_, last), (seq, next))| {
            let start = starts.iter().position(|(at, _)| *at == seq).filter(|at| *at > 0);
            // A crash loses the last records of a log, so the other members may have received later heartbeats.
            let since = start.and_then(|_| self.last_heard(next)).map_or(last, |heard| heard.max(last));
            // The primary has survived a gap that ended more than a lease before the fence.
            let is_recent = ended.is_none_or(|end| {
                log.at(end) <= next.saturating_add_unsigned(self.settings.lease_duration.0)
            });
            let (length, is_long) =
                (span(next - since), is_recent && next - since > self.heartbeats(STILL_HEARTBEATS));
            let has_rebooted = start.is_some_and(|at| starts[at - 1].1.boot_id != starts[at].1.boot_id);
            let (kind, words) = match start {
                Some(_) if has_rebooted && seq > served => (
                    Why::HostLost,
                    format!(
                        "the host of {name} went down: its event log breaks off, and continues after a reboot"
                    ),
                ),
                Some(_) if is_long && (has_exited || self.ended_before_its_lease(since)) => (
                    Why::Ended,
                    format!("PostgreSQL on {name} exited, and its daemon was also down for {length}"),
                ),
                _ if !is_long || has_exited => return None,
                Some(_) => (
                    Why::DaemonGone,
                    format!("the daemon of {name} was down for {length}, so the lease was not renewed"),
                ),
                None => (
                    Why::Stalled,
                    format!("the host of {name}, or at least its daemon, was stalled for {length}"),
                ),
            };
            Some(Cause::new(kind, words))
        });
        // After a reboot, PostgreSQL is gone whatever preceded it.
        causes.min_by_key(|cause| cause.kind != Why::HostLost)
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
        let valid = self.written.unwrap_or(since)..since.saturating_add_unsigned(lease) - self.heartbeats(2);
        let mut probes = tied(self.logs, self.incident.tied).flat_map(|log| log.probes(self.old()));
        probes.any(|(at, g)| valid.contains(&at) && g.failure == Some(ProbeFailure::Refused))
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

    /// Describes why PostgreSQL was not serving clients before this fence.
    fn unserved(&self, log: &Gathered, fence: &Kept) -> Option<Cause> {
        let mut before = log.kept.iter().rev().filter(|k| k.record.seq < fence.record.seq);
        before.find_map(|k| {
            let What::Serves(service) = k.action.what else { return None };
            let kind = match service {
                Service::Stopped | Service::Refused(SignOfLife::ShuttingDown) => Why::Stopped,
                Service::NoCommit => Why::CouldNotCommit,
                Service::Refused(_) => Why::NotServing,
                Service::Given => return None,
            };
            Some(Cause::new(kind, k.text.clone()))
        })
    }

    /// Describes how PostgreSQL exited before pgfo fenced it.
    fn exited(&self, log: &Gathered, end: &Kept) -> Cause {
        let before = log.kept.iter().rev().filter(|k| k.record.seq < end.record.seq);
        let mut run = before.take_while(|k| !matches!(k.action.what, What::PostmasterSeen { .. }));
        if let Some(order) =
            run.find(|k| matches!(k.record.event, Event::Decided(Decision::AutomaticRestartOrdered { .. })))
        {
            return Cause::new(Why::NotServing, order.text.clone());
        }
        // The kind of exit is recorded shortly afterwards. After another start, such a record is about a later exit.
        let later = log.kept.iter().filter(|k| k.record.seq > end.record.seq);
        let mut later =
            later.take_while(|k| !matches!(k.action.what, What::PostmasterSeen { .. } | What::Started));
        let how = later.find_map(|k| match k.action.what {
            What::Ended { clean_shutdown } => Some(clean_shutdown),
            _ => None,
        });
        let name = self.name();
        match how {
            Some(true) => self.stopped(),
            Some(false) => {
                let words =
                    format!("PostgreSQL on {name} was killed or crashed: it wrote no shutdown checkpoint");
                Cause::new(Why::Killed, words)
            }
            None if self.shut_down() || is_restart(self.logs, self.incident) => self.stopped(),
            None => {
                let words = format!(
                    "PostgreSQL on {name} exited; check the PostgreSQL log on that host to see whether it was shut \
                     down, was killed or crashed"
                );
                Cause::new(Why::Ended, words)
            }
        }
    }

    fn stopped(&self) -> Cause {
        // Only the member's own log shows every shutdown that pgfo ordered.
        let is_foreign =
            self.own().next().is_some() && switchover_ordered(self.logs, self.incident).is_none();
        let by = match is_restart(self.logs, self.incident) {
            true => " by `pgfo restart`",
            false if super::planned::pause(self.logs, self.incident).is_some_and(|it| it.is_hold) => {
                " by pgfo, for the cluster to take other data"
            }
            false if is_foreign => " by a command outside pgfo",
            false => "",
        };
        let words = format!("PostgreSQL on {} was shut down cleanly{by}", self.name());
        Cause::new(Why::Stopped, words)
    }

    /// Returns whether a probe received the error that PostgreSQL is shutting down, right after the primary's last write.
    fn shut_down(&self) -> bool {
        let Some(from) = self.written else { return false };
        let until = self.until.min(from + self.heartbeats(STILL_HEARTBEATS));
        let mut probes = tied(self.logs, self.incident.tied).flat_map(|log| log.probes(self.old()));
        probes.any(|(at, g)| g.shuts_down && (from..=until).contains(&at))
    }

    /// Detects that the local daemon's probes timed out after the record `served`.
    fn hung(&self, log: &Gathered, served: Seq) -> Option<Cause> {
        // L14: after the end of the lease, the guard has stopped the instance.
        let expired = log.kept.iter().find(|k| k.record.seq > served && k.action.what == What::Expired);
        let until = expired.map_or(self.until, |k| log.at(k.record.seq).min(self.until));
        let later = log.probes(self.old()).filter(|(at, g)| g.seq > served && *at <= until);
        let timeouts = later
            .take_while(|(_, g)| matches!(g.failure, Some(ProbeFailure::TimedOut | ProbeFailure::Unanswered)))
            .count();
        let name = self.name();
        let words = format!(
            "PostgreSQL on {name} hung: it was running but did not respond, even to the local daemon"
        );
        (timeouts > 1).then(|| Cause::new(Why::Hung, words))
    }

    /// Detects that PostgreSQL still responded to the local daemon after the contact with other members was lost.
    fn cut_off(&self, log: &Gathered, served: Seq) -> Option<Cause> {
        let since_began = || self.marks().filter(|(at, _)| self.incident.began <= *at);
        let doubted = since_began().find(|(_, k)| k.action.who != self.old() && k.action.what.is_doubt());
        let served = log.at(served);
        let lacks_quorum_at = |until: i64| {
            let recently = until - self.heartbeats(2)..=until;
            let is_silent = |voter: &MemberId| !log.heartbeats(*voter).any(|(at, _)| recently.contains(&at));
            let has_listened = !log.audit().processes.iter().any(|(seq, _)| recently.contains(&log.at(*seq)));
            let voters = self.settings.ids().filter(|m| *m != self.old() && self.settings.votes(*m));
            has_listened && voters.filter(is_silent).count() >= Quorum::of(self.settings).needed()
        };
        // The silence may become long enough only between the last probe and the end of the lease. A probe counts until the next is due.
        let expired = self
            .own()
            .find(|(at, k)| k.action.what == What::Expired && (at - served).abs() <= self.heartbeats(2));
        let has_no_quorum = lacks_quorum_at(served)
            || expired.is_some_and(|(at, _)| lacks_quorum_at(at.min(served + self.heartbeats(1))));
        let was_apart = self.own().any(|(_, k)| {
            matches!(
                k.action.what,
                What::Lost(_) | What::Expired | What::Fence(Some(FenceReason::LeaseExpired))
            )
        });
        let words = format!(
            "{} was cut off from the other members: PostgreSQL still responded to the local daemon, but too few \
             members were reachable",
            self.name()
        );
        (was_apart && (has_no_quorum || doubted.is_some_and(|(at, _)| at < served)))
            .then(|| Cause::new(Why::CutOff, words))
    }

    /// Determines the cause from the observations of the other members.
    fn by_others(&self) -> Option<Cause> {
        let (old, name) = (self.old(), self.name());
        if self.shut_down() {
            return Some(self.stopped());
        }
        let since = self.written.unwrap_or(i64::MIN);
        let probes = tied(self.logs, self.incident.tied).flat_map(|log| log.probes(old));
        let failures = probes.filter(|(at, _)| since < *at).filter_map(|(at, g)| Some((at, g.failure?)));
        let silence = failures.filter(|(_, why)| {
            matches!(why, ProbeFailure::TimedOut | ProbeFailure::Unanswered | ProbeFailure::Unreachable)
        });
        let silent_at = silence.map(|(at, _)| at).min().filter(|at| *at <= self.until);
        let confirmed = self.marks().find(|(at, k)| {
            since < *at && k.action.heard && k.action.who == old && k.action.what == What::Confirmed
        });
        let processes = self.processes(since);
        let reboot = processes.windows(2).position(|two| two[0].1.boot_id != two[1].1.boot_id);
        let rebooted = reboot.map(|at| processes[at + 1].0);
        // A daemon also confirms the exit if it fenced an unreachable PostgreSQL, or found none after a reboot.
        let is_first = |at: i64| silent_at.into_iter().chain(rebooted).all(|other| at < other);
        if self.written.is_some() && confirmed.is_some_and(|(at, _)| is_first(at)) {
            let words = format!(
                "PostgreSQL on {name} exited while its host was up; the log of that member shows whether it was shut \
                 down, killed or fenced"
            );
            return Some(Cause::new(Why::Ended, words));
        }
        if silent_at.is_none() && self.incident.down.is_empty() && reboot != Some(0) {
            return None;
        }
        let words = match reboot {
            Some(0) => format!("{name} became unavailable, and its host had been restarted when it returned"),
            _ => format!(
                "{name} became unavailable, and the other members cannot distinguish a failure of PostgreSQL, the host or the network"
            ),
        };
        Some(Cause::new(Why::Unreachable, words))
    }

    /// Returns the former primary's daemon process at the common time `since`, and the processes that other members met later.
    fn processes(&self, since: i64) -> Vec<(i64, ProcessIdentity)> {
        let met = tied(self.logs, self.incident.tied).flat_map(|log| {
            let met = log.met.iter().filter(|met| met.peer == self.old());
            met.filter_map(|met| Some((log.at(met.seq), met.process?)))
        });
        let mut met: Vec<(i64, ProcessIdentity)> = met.collect();
        met.sort_by_key(|(at, _)| *at);
        let later = met.partition_point(|(at, _)| *at <= since);
        met.split_off(later.saturating_sub(1))
    }
}

/// Returns whether the record shows that a postmaster is gone.
const fn is_end(kept: &Kept) -> bool {
    matches!(kept.record.event, Event::Observed(Observation::PostmasterGone { .. }))
}
