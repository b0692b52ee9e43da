//! Detects that a takeover is known only from a member that was offline at the time, and learned of it afterwards. The time of
//! that notification must never be mistaken for the time of the takeover.

use super::gathered::{Gathered, heartbeats};
use super::incident::{Incident, Mark, kept};
use crate::detection::What;
use std::collections::BTreeSet;

/// A member was online during the takeover if it received a message from the winner, or about its candidacy, within this many
/// heartbeats before the announcement.
const RECENT_HEARTBEATS: u64 = 5;

impl Incident {
    /// Returns the common time at which another member took over. Also returns `None` if these logs show the takeover but not
    /// its time.
    pub fn taken_over_at(&self, logs: &[Gathered]) -> Option<i64> {
        self.announced_at(logs).filter(|_| back_too_late(logs, self).is_none())
    }
}

/// Returns the first log that shows the winner, if that log's member had no contact with the winner until then.
pub(super) fn back_too_late<'a>(logs: &'a [Gathered], incident: &Incident) -> Option<&'a Gathered> {
    let news = incident.first_announced(logs)?;
    was_away(logs, incident, news).then(|| &logs[news.log])
}

/// Returns the logs of the members that had no contact with the winner until they received its announcement, and the logs that
/// began only after the takeover.
pub(super) fn notified_too_late(logs: &[Gathered], incident: &Incident) -> BTreeSet<usize> {
    let of_log = |log: usize| {
        incident.marks.iter().copied().find(|m| {
            let action = kept(logs, *m).action;
            let is_news = matches!(action.what, What::Announced | What::Learned);
            m.log == log && is_news && action.term == incident.winner.map(|(_, term)| term)
        })
    };
    let is_late = |log: &usize| of_log(*log).is_some_and(|news| was_away(logs, incident, news));
    (0..logs.len()).filter(is_late).collect()
}

/// Returns whether the member that first learned of the winner at the mark `news` had no contact with the winner until then.
fn was_away(logs: &[Gathered], incident: &Incident, news: Mark) -> bool {
    let Some((winner, won)) = incident.winner else { return false };
    let (log, heartbeat) = (&logs[news.log], kept(logs, news));
    let Some(settings) = log.settings().filter(|settings| settings.me != winner) else { return false };
    let recent = heartbeats(settings, RECENT_HEARTBEATS);
    let is_recent = |at: i64| (0..=recent).contains(&(news.at - at));
    let is_of_election = |m: &&Mark| {
        let action = kept(logs, **m).action;
        m.log == news.log && **m != news && action.term == Some(won) && action.what.is_of_election()
    };
    let took_part = incident.marks.iter().take_while(|m| **m != news).filter(is_of_election);
    // A heartbeat that already names the winner is the notification itself.
    let before =
        log.heartbeats.iter().filter(|t| t.seq < heartbeat.record.seq && t.from == winner && t.knows < won);
    !took_part.map(|m| m.at).chain(before.map(|t| log.at(t.seq))).any(is_recent)
}
