//! Computes a common time for several logs. A message cannot arrive before it was sent, so a clock that shows this is
//! corrected. Each segment within which a clock was not set gets its own correction.

use super::clock_segments::{Stretch, stretch_of};
use super::gathered::Gathered;
use crate::analysis::{Audit, Senders, Sent, span};
use pgfo_replay::Seq;
use std::collections::BTreeMap;

/// One clock between two adjustments: the index of a log, and the index of a segment in that log.
type Clock = (usize, usize);

/// A message, identified by the log and record that sent it and the log and record that received it.
pub(super) struct Passed {
    pub(super) sent: (usize, Seq),
    pub(super) received: (usize, Seq),
}

/// Two clocks that differ by less than this agree closely enough for a human reader.
const AGREE_NANOS: i64 = 1_000_000_000;

/// The size of a step is known only within the drift of the boot-time clock between two records.
const DRIFT_NANOS: i64 = 20_000_000;

/// A clock offset below this is not mentioned in a report.
const REPORTED_OFFSET_MIN_NANOS: i64 = 1_000_000_000;

/// Sets every clock's offset from the common time.
pub(super) fn align(logs: &mut [Gathered]) {
    let end = |(log, seq): (usize, Seq)| {
        let clock = (log, stretch_of(&logs[log].stretches, seq)?);
        Some((clock, logs[log].wall_of(seq)?.0))
    };
    let mut delays: BTreeMap<(Clock, Clock), Vec<i64>> = BTreeMap::new();
    for message in messages(logs) {
        let Some(((from, sent), (to, received))) = end(message.sent).zip(end(message.received)) else {
            continue;
        };
        delays.entry((from, to)).or_default().push(received - sent);
    }
    let least = shortest(delays);
    tie(logs, least.keys().map(|(from, to)| (from.0, to.0)));
    let mut ahead = Distances::found(logs, &least);
    let off = of_most(logs, &ahead);
    ahead.values_mut().for_each(|ahead| *ahead -= off);
    for (log, gathered) in logs.iter_mut().enumerate() {
        for (at, stretch) in gathered.stretches.iter_mut().enumerate() {
            stretch.ahead_nanos = ahead.get(&(log, at)).copied().unwrap_or(0);
        }
    }
}

/// Returns the shortest apparent delay in each direction. A round trip cannot take less than no time, so a message that
/// contradicts the usual delay in the opposite direction was attributed to the wrong record, and does not count.
fn shortest(mut delays: BTreeMap<(Clock, Clock), Vec<i64>>) -> BTreeMap<(Clock, Clock), i64> {
    delays.values_mut().for_each(|delays| delays.sort_unstable());
    let least = delays.iter().filter_map(|((from, to), there)| {
        let back = delays.get(&(*to, *from)).map(|back| back[back.len() / 2]);
        let is_possible = |delay: &&i64| back.is_none_or(|back| **delay + back >= -DRIFT_NANOS);
        Some(((*from, *to), *there.iter().find(is_possible).or(there.last())?))
    });
    least.collect()
}

/// Assigns one group number to the logs that exchanged messages, directly or through other logs.
fn tie(logs: &mut [Gathered], links: impl Iterator<Item = (usize, usize)>) {
    logs.iter_mut().enumerate().for_each(|(number, log)| log.tied = number);
    for (from, to) in links {
        let (one, other) = (logs[from].tied, logs[to].tied);
        logs.iter_mut().filter(|log| log.tied == other).for_each(|log| log.tied = one);
    }
}

/// Returns the logs of the clock group `number`.
pub(super) fn tied(logs: &[Gathered], number: usize) -> impl Iterator<Item = &Gathered> + Clone {
    logs.iter().filter(move |log| log.tied == number)
}

/// Returns the clock group that contains most of the logs in `some`. In a tie, the first group wins.
pub(super) fn tied_most(logs: &[Gathered], some: &[usize]) -> usize {
    let count = |number: usize| some.iter().filter(|log| logs[**log].tied == number).count();
    let numbers = some.iter().map(|log| logs[*log].tied);
    numbers.reduce(|best, next| if count(next) > count(best) { next } else { best }).unwrap_or(0)
}

/// Returns how far the clocks of the majority of logs are ahead of the first log's clock at the start of the logs. If the
/// result is not 0, the first log's clock is the wrong one.
fn of_most(logs: &[Gathered], ahead: &BTreeMap<Clock, i64>) -> i64 {
    let clocks: Vec<i64> = (0..logs.len()).filter_map(|log| ahead.get(&(log, 0)).copied()).collect();
    let agreeing = |off: i64| clocks.iter().filter(|ahead| (**ahead - off).abs() < AGREE_NANOS).count();
    let is_of_most = |off: &i64| off.abs() >= AGREE_NANOS && agreeing(*off) * 2 > clocks.len();
    clocks.iter().copied().find(is_of_most).unwrap_or(0)
}

/// The clock offsets that are known so far. Each offset is derived from another clock's offset.
struct Distances<'a> {
    logs: &'a [Gathered],
    least: &'a BTreeMap<(Clock, Clock), i64>,
    known: BTreeMap<Clock, i64>,
}

impl<'a> Distances<'a> {
    fn found(logs: &'a [Gathered], least: &'a BTreeMap<(Clock, Clock), i64>) -> BTreeMap<Clock, i64> {
        let mut distances = Self { logs, least, known: BTreeMap::new() };
        let clocks: Vec<Clock> = logs
            .iter()
            .enumerate()
            .flat_map(|(log, gathered)| (0..gathered.stretches.len()).map(move |at| (log, at)))
            .collect();
        // Breadth first: derive every clock from a clock that is already known, with the most reliable method available.
        while let Some(unknown) = clocks.iter().find(|clock| !distances.known.contains_key(*clock)) {
            let open = || clocks.iter().copied().filter(|clock| !distances.known.contains_key(clock));
            let measured = open().filter_map(|clock| Some((distances.measured(clock)?, clock)));
            let next = open()
                .find_map(|clock| {
                    Some((
                        clock,
                        distances.offset_after_step(clock).filter(|ahead| distances.allows(clock, *ahead))?,
                    ))
                })
                .or_else(|| measured.min().map(|((_, ahead), clock)| (clock, ahead)))
                .or_else(|| open().find_map(|clock| Some((clock, distances.offset_after_step(clock)?))))
                .or_else(|| open().find_map(|clock| Some((clock, distances.one_way(clock)?))))
                .or_else(|| open().find_map(|clock| Some((clock, distances.booted(clock)?))));
            let (clock, ahead) = next.unwrap_or((*unknown, 0));
            distances.known.insert(clock, ahead);
        }
        distances.known
    }

    /// Returns the least and the greatest offset with which every message between this clock and a known one arrives after it
    /// was sent.
    fn limits(&self, clock: Clock) -> (Option<i64>, Option<i64>) {
        let least =
            self.known.iter().filter_map(|(base, ahead)| Some(ahead - self.least.get(&(clock, *base))?));
        let most =
            self.known.iter().filter_map(|(base, ahead)| Some(ahead + self.least.get(&(*base, clock))?));
        (least.max(), most.min())
    }

    fn allows(&self, clock: Clock, ahead: i64) -> bool {
        let (least, most) = self.limits(clock);
        least.is_none_or(|least| least - DRIFT_NANOS <= ahead)
            && most.is_none_or(|most| ahead <= most + DRIFT_NANOS)
    }

    /// Returns the uncertainty and the offset, if messages passed in both directions. A clock that is consistent with the causal
    /// order needs no correction.
    fn measured(&self, clock: Clock) -> Option<(i64, i64)> {
        let (Some(least), Some(most)) = self.limits(clock) else { return None };
        let agreeing = self.known.values().copied().filter(|ahead| (least..=most).contains(ahead));
        Some((most - least, agreeing.min_by_key(|ahead| ahead.abs()).unwrap_or(least.midpoint(most))))
    }

    /// Derives the offset from the previous or next segment, and the step between the two segments.
    fn offset_after_step(&self, (log, at): Clock) -> Option<i64> {
        let stretches = &self.logs[log].stretches;
        let before = at.checked_sub(1).and_then(|before| self.known.get(&(log, before)));
        if let (Some(before), Some(by)) = (before, stretches[at].set_by_nanos) {
            return Some(before + by);
        }
        let by = stretches.get(at + 1)?.set_by_nanos?;
        Some(self.known.get(&(log, at + 1))? - by)
    }

    fn one_way(&self, clock: Clock) -> Option<i64> {
        let guess = self.booted(clock).unwrap_or(0);
        match self.limits(clock) {
            (Some(least), _) => Some(guess.max(least)),
            (None, most) => Some(guess.min(most?)),
        }
    }

    /// Keeps the previous offset for a host that was rebooted and has exchanged no message since.
    fn booted(&self, (log, at): Clock) -> Option<i64> {
        self.known.get(&(log, at.checked_sub(1)?)).copied()
    }
}

/// Returns all messages whose sending and receiving records are both available.
pub(super) fn messages(logs: &[Gathered]) -> Vec<Passed> {
    let audits: Vec<&Audit> = logs.iter().map(Gathered::audit).collect();
    let senders = Senders::of(&audits);
    let mut passed = Vec::new();
    for (to, audit) in audits.iter().enumerate() {
        for receipt in &audit.receipts {
            if let Sent::Here(from) = senders.find(to, receipt) {
                passed.push(Passed { sent: (from, receipt.sent_by), received: (to, receipt.seq) });
            }
        }
    }
    passed
}

/// Describes which clocks were set or wrong between two common times and by how much, and which logs cannot be placed in time.
pub(super) fn clock_words(logs: &[Gathered], began: i64, ended: i64, undated: &[usize]) -> Vec<String> {
    let of = |(at, log): (usize, &Gathered)| {
        if !undated.contains(&at) {
            return words(log, began, ended);
        }
        Some(format!(
            "the clock of {} cannot be compared with the other clocks, because these logs contain no message between \
             that member and the others; its records are shown without a time",
            log.audit().member()?
        ))
    };
    logs.iter().enumerate().filter_map(of).collect()
}

fn words(log: &Gathered, began: i64, ended: i64) -> Option<String> {
    let member = log.audit().member()?;
    let at = |stretch: &Stretch| log.at(stretch.from);
    let mut set = log.stretches.iter().filter_map(|stretch| Some((stretch, stretch.set_by_nanos?))).filter(
        |(stretch, by)| by.abs() >= REPORTED_OFFSET_MIN_NANOS && (began..=ended).contains(&at(stretch)),
    );
    let corrected = "the times in this report are corrected";
    if let Some((stretch, by)) = set.next() {
        let how = if by < 0 { "back" } else { "forward" };
        let stall_note = if by < 0 { "" } else { " (or its host was stalled for that long)" };
        let again = match set.count() {
            0 => String::new(),
            more => format!(", with {more} more clock changes"),
        };
        let length = span(by.saturating_abs());
        return Some(format!(
            "the clock of {member} was set {how} by {length} at {member}{}{stall_note}{again}; {corrected}",
            stretch.from
        ));
    }
    let then = log.stretches.iter().rfind(|stretch| at(stretch) <= began).or(log.stretches.first())?;
    let how = if then.ahead_nanos < 0 { "behind" } else { "ahead" };
    let since = then.set_by_nanos.map_or(String::new(), |_| format!(" since {member}{}", then.from));
    let length = span(then.ahead_nanos.saturating_abs());
    (then.ahead_nanos.abs() >= REPORTED_OFFSET_MIN_NANOS)
        .then(|| format!("the clock of {member} was {length} {how}{since}; {corrected}"))
}
