//! Extracts the input of the incident analysis from a log: the records that are relevant to a failover, with their text lines,
//! and every probe of a primary. It audits the log on the way, and must never change a log.

use super::clock_segments::ClockWatch;
use super::clocks::align;
use super::gathered::{
    Foretold, Gathered, Glance, HeartbeatSummary, Kept, Met, Paused, ReportedEligibility, SyncFact, SyncNote,
};
use crate::ReadError;
use crate::analysis::escapes::{checks_commit_guard, has_commit_guard};
use crate::analysis::read::audit_without;
use crate::analysis::{AuditOptions, Log, Seen, audit_reader, key, part, same_past, sets};
use crate::detection::{Reading, Shown};
use crate::retention::QuietPeriod;
use pgfo_core::{MemberView, States};
use pgfo_events::{
    Answer, Decision, Event, Heartbeat, MemberId, Message, Observation, ProbeReport, Record, SignOfLife, Term,
};
use pgfo_replay::Seq;
use pgfo_story::{StoryMemory, describe, describe_record};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const OPTIONS: AuditOptions = AuditOptions { all: false, story: false, receipts: true };

/// Reads and audits the logs of one cluster, and aligns their clocks.
///
/// # Errors
/// Returns a usage error if a log does not exist, or if the logs do not belong together.
pub fn gather(paths: &[PathBuf]) -> Result<Vec<Gathered>, String> {
    let mut logs = Vec::new();
    for path in sets::paths(paths)? {
        logs.push(Gathered::read(&path).map_err(|error| error.to_string())?);
    }
    combine(logs)
}

/// Aligns the clocks of logs that were read separately.
///
/// # Errors
/// Returns a usage error if the logs do not belong together.
pub fn combine(mut logs: Vec<Gathered>) -> Result<Vec<Gathered>, String> {
    logs.sort_by(|a, b| key(&a.log).cmp(&key(&b.log)));
    part(&mut logs);
    let plain: Vec<&Log> = logs.iter().map(|log| &log.log).collect();
    same_past(&plain).map_err(|error| error.to_string())?;
    align(&mut logs);
    Ok(logs)
}

impl Gathered {
    /// Reads and audits the log at `path`.
    pub fn read(path: &Path) -> Result<Self, ReadError> {
        Self::read_without(path, |_| false)
    }

    /// Like [`Self::read`], but skips the quiet periods that are `unwanted`.
    pub(super) fn read_without(
        path: &Path,
        unwanted: impl Fn(&QuietPeriod) -> bool,
    ) -> Result<Self, ReadError> {
        let mut gathering = Gathering::default();
        let audit = audit_without(path, unwanted, OPTIONS, |seen| gathering.take(seen))?;
        Ok(gathering.finish(Log { path: path.to_owned(), audit }))
    }

    /// Audits a whole log that is in memory.
    pub fn of_records(records: &[Record]) -> Self {
        let mut gathering = Gathering::default();
        let records = records.iter().inspect(|record| gathering.see(record));
        let audit = audit_reader(records.cloned().map(Ok), OPTIONS);
        gathering.finish(Log { path: PathBuf::new(), audit })
    }
}

#[derive(Default)]
struct Gathering {
    reading: Reading,
    clock: ClockWatch,
    memory: StoryMemory,
    view: Option<MemberView>,
    /// Whether the release that has written the current record checks the commit guard.
    checks_guard: bool,
    found: Gathered,
}

impl Gathering {
    fn finish(self, log: Log) -> Gathered {
        Gathered { log, known: self.reading.known(), stretches: self.clock.stretches, ..self.found }
    }

    fn take(&mut self, seen: Seen<'_>) {
        match seen {
            Seen::Beginning(states) => {
                let view = &states.view;
                self.view = Some(view.clone());
                self.checks_guard =
                    states.start.as_ref().is_some_and(|start| has_commit_guard(&start.version));
                self.clock.resume(states);
                self.found.resumed = view.announced().copied();
                self.reading = Reading::behind(&view.settings, view.announced());
                self.memory.resume(&view.settings, self.reading.known());
                self.found.pauses.push(Paused { seq: Seq(0), planned: view.pauses.planned_pause.clone() });
                let state = view.quorum_commit.state.clone();
                self.found
                    .sync
                    .extend(state.map(|state| SyncNote { seq: Seq(0), fact: SyncFact::State(state) }));
                for who in view.settings.ids() {
                    let process = view.peers.get(usize::from(who.0)).and_then(|peer| peer.process);
                    self.found.met.extend(process.map(|_| Met { seq: Seq(0), peer: who, process }));
                    if let Some(found) = view.readiness_of(who) {
                        self.note_readiness(Seq(0), who, Arc::new(found.clone()));
                    }
                }
            }
            Seen::Record(record) => self.see(record),
            Seen::Skipped { after, states } => self.skip(after, states),
            Seen::Stored(states) => self.view = Some(states.view.clone()),
        }
    }

    /// Continues after a quiet period. Of the facts that outlast their record, only readiness findings change in such a period.
    fn skip(&mut self, after: Seq, states: &States) {
        let view = &states.view;
        self.view = Some(view.clone());
        for who in view.settings.ids() {
            let known = self.found.foretold.iter().rfind(|it| it.who == who).map(|it| &*it.found);
            if let Some(found) = view.readiness_of(who).filter(|found| Some(*found) != known) {
                self.note_readiness(after, who, Arc::new(found.clone()));
            }
        }
    }

    fn note_readiness(&mut self, seq: Seq, who: MemberId, found: Arc<pgfo_events::Readiness>) {
        let checks_guard = self.view.as_ref().is_some_and(|view| match who == view.me() {
            true => self.checks_guard,
            false => checks_commit_guard(view, who),
        });
        self.found.foretold.push(Foretold { seq, who, found, checks_guard });
    }

    fn note_eligibility(&mut self, record: &Record, who: MemberId, h: &Heartbeat) {
        let eligibility = ReportedEligibility { seq: record.seq, able: h.able, electable: h.electable };
        self.found.eligibilities.insert(who, eligibility);
        let Some(own) = h.announced.filter(|winner| winner.primary == who) else { return };
        if h.extensions.reach.gives_way {
            self.found.unreachable_terms.insert(own.term);
        } else if h.lease_left.is_some() {
            self.found.unreachable_terms.remove(&own.term);
        }
    }

    fn fold(&mut self, record: &Record) {
        if let Some(settings) = self.reading.settings() {
            let view = self.view.get_or_insert_with(|| MemberView::new(settings.clone()));
            view.evolve(record);
            super::acknowledgements::note(&mut self.found.openings, view, record);
        }
    }

    fn see(&mut self, record: &Record) {
        self.clock.see(record);
        let shown = self.reading.see(record);
        self.fold(record);
        let (seq, me) = (record.seq, self.reading.settings().map(|s| s.me));
        self.found.counted.extend(me.into_iter().flat_map(|me| super::counted::in_record(record, me)));
        self.found.sync.extend(me.and_then(|me| super::guarantee::in_record(record, me)));
        match &record.event {
            Event::Observed(Observation::ProbeCompleted { target, report, took, .. }) => {
                let answer = match report {
                    ProbeReport::Answered(answer) => Some(answer),
                    ProbeReport::Alive(_) | ProbeReport::Failed(_) => None,
                };
                self.found.glances.push(Glance {
                    seq,
                    target: *target,
                    took: *took,
                    answered: answer.is_some(),
                    lsn: answer.and_then(Answer::lsn),
                    timeline: answer.and_then(|a| a.timeline),
                    failure: if let ProbeReport::Failed(why) = report { Some(*why) } else { None },
                    shuts_down: *report == ProbeReport::Alive(SignOfLife::ShuttingDown),
                    in_recovery: answer.is_some_and(|a| a.in_recovery),
                    waits_for_wal: answer.is_some_and(|a| a.waits_for_wal),
                });
            }
            Event::Observed(Observation::MessageReceived {
                from, message: Message::Heartbeat(h), ..
            }) => {
                let writes = h.postgres.filter(|p| p.in_recovery == Some(false));
                let lsn = writes.and_then(|p| p.received.max(p.replayed));
                self.note_eligibility(record, *from, h);
                let standby = h.postgres.filter(|p| p.in_recovery == Some(true));
                self.found.heartbeats.push(HeartbeatSummary {
                    seq,
                    from: *from,
                    lsn,
                    timeline: writes.and_then(|p| p.timeline),
                    knows: h.announced.map_or(Term(0), |a| a.term),
                    standby: standby.is_some(),
                    streams: standby.is_some_and(|p| p.streaming),
                });
            }
            Event::Observed(Observation::ProcessStarted(start)) => {
                self.checks_guard = has_commit_guard(&start.version)
            }
            Event::Observed(Observation::ReadinessChecked(found)) => {
                me.into_iter().for_each(|who| self.note_readiness(seq, who, Arc::clone(found)));
            }
            Event::Observed(Observation::MessageReceived {
                from,
                message: Message::ReadinessChecked(found),
                ..
            }) => {
                self.note_readiness(seq, *from, Arc::clone(found));
            }
            Event::Observed(Observation::PeerConnected { member, process }) => {
                self.found.met.push(Met { seq, peer: *member, process: Some(*process) });
            }
            Event::Observed(Observation::ReceiverSeen { from: Some(peer) }) => {
                self.found.streamed.push(Met { seq, peer: *peer, process: None });
            }
            Event::Decided(Decision::PausePlanned(planned)) => {
                self.found.pauses.push(Paused { seq, planned: Some(Arc::clone(planned)) });
            }
            Event::Decided(
                Decision::PauseEnded(_) | Decision::PauseOver(_) | Decision::PauseNotAgreed { .. },
            ) => {
                self.found.pauses.push(Paused { seq, planned: None });
            }
            Event::Decided(Decision::ElectionWon { term, .. })
                if self.view.as_ref().is_some_and(|view| view.adoption.sole_survivor) =>
            {
                self.found.survivor_terms.insert(*term);
            }
            Event::Decided(Decision::RestartOrdered { .. }) => self.found.restarts.push(seq),
            Event::Decided(Decision::HeartbeatSent(h)) => {
                if let Some(me) = me {
                    self.note_eligibility(record, me, h);
                }
            }
            Event::Observed(_) | Event::Decided(_) => {}
        }
        let Some(settings) = self.reading.settings() else { return };
        let line = describe_record(record, settings, &mut self.memory);
        let is_new = |shown: &Shown| {
            !shown.action.what.is_of_fence()
                || !self.found.kept.iter().rev().any(|k| is_same_fence(&k.record, record))
        };
        let Some(Shown { action, known, words }) = shown.filter(is_new) else { return };
        let text = words
            .or(line.map(|line| line.text))
            .unwrap_or_else(|| describe(record, settings, &self.memory).text);
        let advantages =
            self.view.iter().flat_map(|view| super::candidates::advantages(view, &record.event)).collect();
        self.found.kept.push(Kept { record: record.clone(), action, text, known, advantages });
    }
}

/// Returns whether two records describe the same fence: one gives the time of the fence, and the other was recorded when this
/// daemon learned of it.
fn is_same_fence(one: &Record, other: &Record) -> bool {
    let ended = |record: &Record| match &record.event {
        Event::Observed(Observation::FenceDated(fence)) => Some((fence.ended(), fence.took)),
        _ => None,
    };
    let reported = |record: &Record| match &record.event {
        Event::Observed(Observation::FenceCompleted(outcome)) => Some((record.boot, outcome.took)),
        _ => None,
    };
    match (ended(one), ended(other)) {
        (Some(one), Some(other)) => one == other,
        // The fence was reported late, and its time was recorded just before the report.
        (Some((_, took)), None) => reported(other).is_some_and(|reported| reported.1 == took),
        // The fence was reported when it happened, and a daemon that started later recorded its time again.
        (None, Some((_, took))) => reported(one).is_some_and(|reported| reported.1 == took),
        (None, None) => false,
    }
}
