//! Produces the human-readable story of a run on request. The story contains the members' records, worded as in every other
//! story, and the events around the members that no log contains. This module must never affect the run.

use super::time::SimNanos;
use pgfo_events::{MemberId, Record, Settings, Term};
use pgfo_story::{Level, StoryMemory};

/// One line of a run's story.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NarratedLine {
    pub at: SimNanos,
    /// The member that recorded the event, or on whose host it happened. `None` for faults and operator actions.
    pub member: Option<MemberId>,
    /// The term that the line is about, if any.
    pub term: Option<Term>,
    pub level: Level,
    pub text: String,
}

/// A run's story so far.
#[derive(Debug)]
pub(super) struct Narration {
    narrated: Vec<NarratedLine>,
    memories: Vec<StoryMemory>,
}

impl Narration {
    pub(super) fn new(members: usize) -> Self {
        Self { narrated: Vec::new(), memories: vec![StoryMemory::new(); members] }
    }

    pub(super) fn into_lines(self) -> Vec<NarratedLine> {
        self.narrated
    }

    /// Adds the line for a member's record.
    pub(super) fn record(&mut self, at: SimNanos, member: MemberId, record: &Record, settings: &Settings) {
        let Some(memory) = self.memories.get_mut(usize::from(member.0)) else { return };
        if let Some(line) = pgfo_story::describe_record(record, settings, memory) {
            let (term, level, text) = (line.term, line.level, line.text);
            self.narrated.push(NarratedLine { at, member: Some(member), term, level, text });
        }
    }

    /// Adds the line for an event around the members. A line that starts with `m1` concerns the host of the second member, and
    /// a line that starts with `--` concerns no particular member.
    pub(super) fn happening(&mut self, at: SimNanos, line: &str, settings: &Settings) {
        let (first, rest) = line.split_once(' ').unwrap_or((line, ""));
        let member = number(first);
        let text = named(rest, settings);
        let level = if member.is_some() { Level::Info } else { Level::Warning };
        self.narrated.push(NarratedLine { at, member, term: None, level, text });
    }
}

/// Parses a member number such as `m1`.
fn number(word: &str) -> Option<MemberId> {
    word.strip_prefix('m').and_then(|digits| digits.parse().ok()).map(MemberId)
}

/// Returns the text with member numbers (`m1`, `MemberId(1)`) replaced by member names.
pub fn named(text: &str, settings: &Settings) -> String {
    let known = |id: MemberId| settings.members.get(usize::from(id.0)).map(|m| m.name.as_str());
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let debug = rest.strip_prefix("MemberId(").and_then(|after| after.split_once(')'));
        if let Some((name, after)) =
            debug.and_then(|(id, after)| Some((known(MemberId(id.parse().ok()?))?, after)))
        {
            out.push_str(name);
            rest = after;
            continue;
        }
        let ends = rest.find(|c: char| !c.is_alphanumeric()).unwrap_or(rest.len());
        // Characters that are not part of a word are copied one by one.
        let (word, after) = match ends {
            0 => rest.split_at(rest.chars().next().map_or(1, char::len_utf8)),
            ends => rest.split_at(ends),
        };
        out.push_str(number(word).and_then(known).unwrap_or(word));
        rest = after;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scenario;

    #[test]
    fn numbers_become_names() {
        let settings = Scenario::default().settings(MemberId(0));
        let said = |text| named(text, &settings);
        assert_eq!(said("operator rebuilds m1 from m0"), "operator rebuilds node2 from node1");
        assert_eq!(
            said("fault: Split { one: [MemberId(0)], other: [MemberId(1), MemberId(2)], for_ms: 5 }"),
            "fault: Split { one: [node1], other: [node2, node3], for_ms: 5 }"
        );
        assert_eq!(said("MemberId(9) m9 m1x mé — m2"), "MemberId(9) m9 m1x mé — node3");
    }
}
