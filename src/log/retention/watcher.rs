//! Determines which range of one member's log becomes the file of an incident. The detector defines what an incident is. This
//! is a pure fold over the records, without a clock or I/O.

use crate::detection::{Case, Detector, Outcome, Reading, Shown, What, is_drawn_on};
use pgfo_core::States;
use pgfo_events::{Event, Observation, Record, Term};
use pgfo_replay::{BootNanos, Seq, WallNanos};
use std::collections::{BTreeMap, VecDeque};

/// This much time before the first symptom belongs to the incident.
pub const LEAD_NANOS: i64 = 30_000_000_000;
/// This much time after the end also belongs to the incident, so that the file shows the other members following the new
/// primary.
pub const SETTLE_NANOS: i64 = 10_000_000_000;
/// An incident that has not ended is reported after this time. A later takeover is reported in another file.
const GIVE_UP_NANOS: i64 = 600_000_000_000;
/// The maximum number of batches remembered for the time before the first symptom: half a minute of a busy member.
const LEAD_BATCHES_MAX: usize = 8192;
/// The maximum number of records in one incident. It limits the file's size, and is far above what any election needs.
const RECORDS_MAX: u64 = 200_000;
/// The number of incidents remembered. The return of a former primary belongs to the incident in which it was replaced.
const REMEMBERED_MAX: usize = 16;

/// The range of a log that belongs to one incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The first record, the beginning of a batch.
    pub first: Seq,
    /// The last record, the end of a batch.
    pub last: Seq,
    /// The first symptom that was not retracted.
    pub began: Seq,
    pub at: WallNanos,
    /// The term that was won or attempted.
    pub term: Term,
    pub outcome: Outcome,
}

/// The range of an incident that is still open.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    incident: usize,
    first: Seq,
    /// The first symptom.
    began: (Seq, WallNanos),
    /// The first symptom that was not retracted, if there is one.
    open_symptom: Option<(Seq, WallNanos)>,
    /// The time from which the watcher has been waiting for the end.
    since: i64,
    /// When another member took over. Records are included until the cluster has settled.
    won: Option<i64>,
}

/// Watches one member's records, in order.
#[derive(Debug, Default)]
pub struct IncidentWatcher {
    reading: Reading,
    detector: Detector,
    /// Nanoseconds since the first record, regardless of changes to the wall clock.
    now: i64,
    stamp: Option<(BootNanos, WallNanos)>,
    recent: VecDeque<(Seq, i64)>,
    last: Seq,
    /// The open incidents, in the order in which they began.
    open: Vec<Stretch>,
    /// The outcomes of the completed incidents.
    complete: BTreeMap<usize, Outcome>,
}

impl IncidentWatcher {
    /// Starts at the beginning of a log, or after the record at which the state was `begun`.
    pub fn new(begun: Option<&States>) -> Self {
        let view = begun.map(|states| &states.view);
        let reading = view.map(|view| Reading::behind(&view.settings, view.announced()));
        Self { reading: reading.unwrap_or_default(), ..Self::default() }
    }

    /// Returns whether no incident is open, so that no earlier record is needed any more.
    pub fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    /// Processes one whole batch, and returns the incidents that were complete before it.
    pub fn see(&mut self, batch: &[Record]) -> Vec<Window> {
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return Vec::new() };
        self.go_on(first);
        let complete = self.take_complete(Some(first.seq));
        let reading = &mut self.reading;
        let shown: Vec<(&Record, Shown)> =
            batch.iter().filter_map(|record| Some((record, reading.see(record)?))).collect();
        for (at, (record, Shown { action, known, .. })) in shown.iter().enumerate() {
            let next = shown.get(at + 1).map(|(next, _)| *next);
            let Some(known) = known.filter(|_| is_drawn_on(record, action, next)) else { continue };
            if let Some(incident) = self.detector.see(self.now, &record.event, action, known) {
                self.take(incident, action.what, first);
            }
        }
        self.last = last.seq;
        complete
    }

    /// Returns the incidents that are still open, as far as they go. Call this at the end of a finished log.
    pub fn finish(mut self) -> Vec<Window> {
        self.take_complete(None)
    }

    fn go_on(&mut self, first: &Record) {
        let passed = self.stamp.map_or(0, |(boot, wall)| match first.boot < boot {
            // The boot-time clock restarts after a reboot, so use the wall clock.
            true => first.wall.0.saturating_sub(wall.0).max(0),
            false => i64::try_from(first.boot.nanos_since(boot)).unwrap_or(i64::MAX),
        });
        self.now = self.now.saturating_add(passed);
        self.stamp = Some((first.boot, first.wall));
        if matches!(first.event, Event::Observed(Observation::ProcessStarted(_))) {
            self.open.iter_mut().for_each(|stretch| stretch.since = self.now);
        }
        self.recent.push_back((first.seq, self.now));
        let is_stale = |at: i64| self.now - at > LEAD_NANOS;
        while self.recent.len() > LEAD_BATCHES_MAX || self.recent.front().is_some_and(|(_, at)| is_stale(*at))
        {
            self.recent.pop_front();
        }
    }

    /// Adds an event of a batch to the range of its incident.
    fn take(&mut self, incident: usize, what: What, first: &Record) {
        let case = &self.detector.cases[&incident];
        let began = (first.seq, first.wall);
        let at = self.open.iter().position(|stretch| stretch.incident == incident).or_else(|| {
            // A later event of a completed incident opens a new range only if it changes the outcome to something more
            // significant.
            let is_known = |before: &Outcome| [*before, Outcome::Refused].contains(&case.outcome());
            let is_news = !self.complete.get(&incident).is_some_and(is_known);
            let first = self.recent.front().map_or(first.seq, |(seq, _)| *seq);
            let stretch = Stretch { incident, first, began, open_symptom: None, since: self.now, won: None };
            is_news.then(|| self.open.push(stretch))?;
            Some(self.open.len() - 1)
        });
        let Some(stretch) = at.map(|at| &mut self.open[at]) else { return };
        stretch.won = stretch.won.or(case.winner.map(|_| self.now));
        stretch.open_symptom = match stretch.open_symptom {
            _ if stretch.won.is_none() && case.is_taken_back() => None,
            None if what.is_sign() => Some(began),
            open_symptom => open_symptom,
        };
    }

    fn is_complete(&self, stretch: &Stretch, case: &Case, next: Seq) -> bool {
        let is_over = match stretch.won {
            Some(won) => self.now - won >= SETTLE_NANOS,
            None => !case.goes_on(self.now),
        };
        is_over
            || self.now - stretch.since >= GIVE_UP_NANOS
            || next.0 - stretch.first.0 >= RECORDS_MAX
            || self.next_after(stretch).is_some()
    }

    /// Returns the first symptom of a failure of the new primary, if it is more than a suspicion. The previous incident ends
    /// there.
    fn next_after(&self, stretch: &Stretch) -> Option<Seq> {
        stretch.won?;
        let is_next = |other: &&Stretch| {
            other.began > stretch.began && self.detector.cases[&other.incident].is_serious()
        };
        self.open.iter().find(is_next).map(|next| next.began.0)
    }

    /// Removes and returns the incidents that are complete before the record `next`, or all incidents if there is no next
    /// record.
    fn take_complete(&mut self, next: Option<Seq>) -> Vec<Window> {
        let mut complete = Vec::new();
        let mut open = Vec::new();
        for stretch in &self.open {
            let case = &self.detector.cases[&stretch.incident];
            if next.is_some_and(|next| !self.is_complete(stretch, case, next)) {
                open.push(*stretch);
                continue;
            }
            let (term, outcome) = (case.term(), case.outcome());
            self.complete.insert(stretch.incident, outcome);
            if case.is_serious() {
                let last = self.next_after(stretch).map_or(self.last, |next| Seq(next.0 - 1));
                let (began, at) = stretch.open_symptom.unwrap_or(stretch.began);
                complete.push(Window { first: stretch.first, last, began, at, term, outcome });
            }
        }
        self.open = open;
        if self.open.is_empty() {
            while self.detector.cases.len() > REMEMBERED_MAX
                && let Some((forgotten, _)) = self.detector.cases.pop_first()
            {
                self.complete.remove(&forgotten);
            }
        }
        complete
    }
}
