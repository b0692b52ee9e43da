//! Detects commits that wait for a standby's replay (`synchronous_commit = remote_apply`). Any session may ask for that, so only a
//! commit that still waits after its flush was confirmed reveals it. Such a standby has confirmed only what it has replayed (Q7).

use pgfo_events::{Lsn, MemberId, SyncReport};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A commit that was released a moment ago may still show as waiting.
const WAITED_MIN: Duration = Duration::from_millis(100);

/// The standbys whose replay holds up commits.
#[derive(Debug, Default)]
pub(super) struct ApplyWatch {
    /// A commit that waits, the end of the WAL when it was first seen, and the time of that.
    waiter: Option<(String, Lsn, Instant)>,
    /// The position that each of these standbys has to replay before its flush counts again.
    owed: BTreeMap<MemberId, Lsn>,
}

impl ApplyWatch {
    /// Lowers the confirmed positions in `report` to the replayed ones where commits depend on those.
    pub(super) fn adjust(
        &mut self,
        report: &mut SyncReport,
        waiter: Option<&str>,
        replayed: impl Fn(MemberId) -> Option<Lsn>,
    ) {
        let known = self.waiter.take().filter(|(known, ..)| Some(known.as_str()) == waiter);
        self.waiter = known.or_else(|| Some((waiter?.to_owned(), report.wal_end, Instant::now())));
        if let Some((_, end, _)) = self.waiter.as_ref().filter(|(.., since)| since.elapsed() >= WAITED_MIN) {
            let listed = report.senders.iter().filter(|it| report.setting.standbys().contains(&it.member));
            let have_flushed: Vec<MemberId> =
                listed.filter(|it| it.flushed >= *end).map(|it| it.member).collect();
            if have_flushed.len() >= usize::from(report.setting.count()) {
                self.owed.extend(have_flushed.into_iter().map(|member| (member, *end)));
            }
        }
        let before = std::mem::take(&mut self.owed);
        for sender in &mut report.senders {
            let replayed = replayed(sender.member).unwrap_or(sender.flushed);
            if before.get(&sender.member).is_some_and(|owed| replayed < *owed) {
                self.owed.insert(sender.member, sender.flushed);
                sender.flushed = sender.flushed.min(replayed);
            }
        }
    }
}
