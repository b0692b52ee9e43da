//! Pure functions that compare timeline histories and find where two of them diverge. Timeline IDs alone prove nothing, because
//! two promotions may have chosen the same ID. A timeline is shared only if its contents match.

use crate::parse_history;
pub(super) use crate::segment_name as file_name;
use pgfo_events::{Lsn, Timeline};
use std::path::Path;

/// A timeline, and the position at which it branched from its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Line {
    pub(super) timeline: Timeline,
    pub(super) begin: Lsn,
}

/// A timeline's ancestors, followed by the timeline itself.
pub(super) type History = Vec<Line>;

/// Parses the `.history` file of `timeline`.
pub(super) fn read(text: &str, timeline: Timeline) -> History {
    let mut begin = Lsn(0);
    let mut lines: History = parse_history(text)
        .into_iter()
        .map(|(parent, end)| Line { timeline: parent, begin: std::mem::replace(&mut begin, end) })
        .collect();
    lines.push(Line { timeline, begin });
    lines
}

/// The point at which two histories diverge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fork {
    /// The last common timeline.
    pub(super) line: Line,
    /// The index of that timeline in both histories.
    pub(super) index: usize,
    /// The earliest position at which either history left that timeline, or `None` if both are still on it.
    pub(super) at: Option<Lsn>,
}

/// Returns the point at which two histories diverge, or `None` if even their first timelines differ.
pub(super) fn fork(one: &[Line], other: &[Line]) -> Option<Fork> {
    let common = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    let index = common.checked_sub(1)?;
    let end = |history: &[Line]| history.get(common).map(|next| next.begin);
    let at = match (end(one), end(other)) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    };
    Some(Fork { line: *one.get(index)?, index, at })
}

/// Returns the timeline whose file holds a segment: the newest one that began before the end of the segment. Its file also contains
/// the earlier WAL of that segment.
pub(super) fn timeline_of_segment(history: &[Line], number: u64, segment_bytes: u64) -> Timeline {
    timeline_before(history, Lsn((number + 1) * segment_bytes))
}

/// Returns the timeline of the record that ends at a position.
pub(super) fn timeline_before(history: &[Line], end: Lsn) -> Timeline {
    history.iter().rev().find(|line| line.begin < end).map_or(Timeline(1), |line| line.timeline)
}

/// A range of WAL on one timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stretch {
    pub(super) timeline: Timeline,
    pub(super) from: Lsn,
    pub(super) to: Lsn,
}

impl Stretch {
    /// Returns the readable part of the range, and the first missing file. Files can be missing because a primary that keeps
    /// running long after the fork point removes its oldest WAL.
    pub(super) fn in_files(
        &self,
        segment_bytes: u64,
        is_there: impl Fn(&str) -> bool,
    ) -> (Option<Self>, Option<String>) {
        let segments = self.from.0 / segment_bytes..=self.to.0.saturating_sub(1) / segment_bytes;
        let name = |segment: u64| file_name(self.timeline, Lsn(segment * segment_bytes), segment_bytes);
        let Some(gap) = segments.into_iter().find(|segment| !is_there(&name(*segment))) else {
            return (Some(*self), None);
        };
        let to = Lsn(gap * segment_bytes);
        let rest = (to > self.from).then_some(Self { to, ..*self });
        (rest, Some(name(gap)))
    }

    /// Returns the `pg_waldump` arguments for reading this range. The files are named explicitly because `pg_waldump` otherwise
    /// takes the segment size from an arbitrary file, which may not have been written yet.
    pub(super) fn dump_arguments(&self, wal: &Path, segment_bytes: u64) -> Vec<String> {
        let file = |at| file_name(self.timeline, at, segment_bytes);
        let (from, to, last) = (self.from.to_string(), self.to.to_string(), Lsn(self.to.0.saturating_sub(1)));
        let named = ["-p".to_owned(), wal.display().to_string(), "-t".to_owned(), self.timeline.to_string()];
        let ends = ["-s".to_owned(), from, "-e".to_owned(), to, file(self.from), file(last)];
        named.into_iter().chain(ends).collect()
    }
}

/// Returns the WAL ranges of a history, starting at `from` and ending at `end`.
pub(super) fn past(history: &[Line], from: Lsn, end: Lsn) -> Vec<Stretch> {
    let mut stretches = Vec::new();
    for (i, line) in history.iter().enumerate() {
        let from = from.max(line.begin);
        let to = history.get(i + 1).map_or(end, |next| next.begin.min(end));
        if to > from {
            stretches.push(Stretch { timeline: line.timeline, from, to });
        }
    }
    stretches
}

/// Returns the timeline and the segment number of a WAL file name, or `None` for other files.
pub(super) fn parse_name(name: &str, segment_bytes: u64) -> Option<(Timeline, u64)> {
    let part = |range| name.get(range).and_then(|text| u64::from_str_radix(text, 16).ok());
    let (timeline, high, low) = (part(0..8)?, part(8..16)?, part(16..24)?);
    let number = high * (0x1_0000_0000 / segment_bytes) + low;
    (name.len() == 24).then_some((Timeline(u32::try_from(timeline).ok()?), number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(lines: &[(u32, u64)]) -> History {
        lines.iter().map(|(t, b)| Line { timeline: Timeline(*t), begin: Lsn(*b) }).collect()
    }

    #[test]
    fn histories_part_where_the_first_leaves_a_common_line() {
        assert_eq!(read("1\t0/300\tx\n2\t0/500\tx\n", Timeline(3)), of(&[(1, 0), (2, 0x300), (3, 0x500)]));
        let at = |a: &[(u32, u64)], b: &[(u32, u64)]| fork(&of(a), &of(b)).map(|f| (f.line.timeline.0, f.at));
        assert_eq!(at(&[(1, 0)], &[(1, 0), (2, 7)]), Some((1, Some(Lsn(7)))));
        assert_eq!(
            at(&[(1, 0), (2, 9)], &[(1, 0), (2, 7)]),
            Some((1, Some(Lsn(7)))),
            "the same timeline ID, but a different timeline"
        );
        assert_eq!(at(&[(1, 0), (2, 7)], &[(1, 0), (2, 7)]), Some((2, None)));
        assert_eq!(at(&[(1, 0), (2, 7), (3, 9)], &[(1, 0), (2, 7), (4, 8)]), Some((2, Some(Lsn(8)))));
        assert_eq!(at(&[], &[(1, 0)]), None);
    }

    #[test]
    fn what_is_past_the_fork_may_lie_on_several_lines() {
        let stretch = |t, from, to| Stretch { timeline: Timeline(t), from: Lsn(from), to: Lsn(to) };
        let history = of(&[(1, 0), (2, 9)]);
        assert_eq!(past(&history, Lsn(7), Lsn(12)), [stretch(1, 7, 9), stretch(2, 9, 12)]);
        assert_eq!(past(&history, Lsn(7), Lsn(7)), []);
    }

    #[test]
    fn wal_is_read_up_to_the_first_file_that_is_gone() {
        let segment = 16 << 20;
        let all = Stretch { timeline: Timeline(1), from: Lsn(segment + 8), to: Lsn(4 * segment) };
        let readable = |gone: &str| {
            let (rest, missing) =
                all.in_files(segment, |name| name != format!("0000000100000000000000{gone}"));
            (rest.map(|rest| rest.to.0 / segment), missing.map(|name| name[22..].to_owned()))
        };
        assert_eq!(readable("04"), (Some(4), None), "nothing was written there yet");
        assert_eq!(readable("03"), (Some(3), Some("03".to_owned())));
        assert_eq!(readable("01"), (None, Some("01".to_owned())));
    }

    #[test]
    fn names_of_wal_files_are_those_of_postgresql() {
        let (segment, at) = (16 << 20, Lsn(0x5_FF00_0010));
        assert_eq!(file_name(Timeline(2), at, segment), "0000000200000005000000FF");
        assert_eq!(parse_name("0000000200000005000000FF", segment), Some((Timeline(2), at.0 / segment)));
        assert_eq!(parse_name("00000002.history", segment), None);
        assert_eq!(parse_name("0000000200000005000000FF.partial", segment), None);
    }
}
