//! Measures the stalls that this member has as the primary, and keeps the longest ones of the cluster. Every member stores them all,
//! so that they outlast a lost host. No decision depends on them.

use crate::reports::Reports;
use pgfo_actors::sleep_about;
use pgfo_api::stalls::{STALL_DAYS, Stall, StallKind};
use pgfo_config::{Preset, STALL_SECONDS};
use pgfo_core::{BootNanos, MemberView, Nanos};
use pgfo_events::{Event, MemberId, Observation, Record};
use pgfo_system::blocking::blocking;
use pgfo_system::{limited, os};
use slog::{Logger, warn};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;

/// The file in the log directory that holds the stalls.
const FILE_NAME: &str = "stalls.json";
const DAY_MS: u64 = 24 * 3_600_000;
/// A shorter delay is ordinary jitter.
const LENGTH_MIN_MS: u64 = 200;
/// The storage has hung for about this long when that is reported.
const HANG_NOTICED_AFTER: Nanos = Nanos::from_millis(2_000);
/// The longest time between two checks for stalls that have aged out.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);

/// The last message from a voter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Contact {
    at: BootNanos,
    /// Whether this member was the primary then. A stall may end after a failover.
    was_primary: bool,
    /// The nonce of the voter's process.
    process: Option<u64>,
}

/// Finds stalls in the records of one process. A stall counts when it ends, so a stop or a lost host never does.
#[derive(Default)]
pub(crate) struct StallMeter {
    contacts: BTreeMap<MemberId, Contact>,
    storage_hangs_since: Option<BootNanos>,
}

impl StallMeter {
    /// Returns the stall that ends with this record.
    pub(crate) fn see(&mut self, record: &Record, view: &MemberView) -> Option<Stall> {
        let Event::Observed(observation) = &record.event else { return None };
        let was_primary = view.primary() == Some(view.me());
        let (kind, length) = match observation {
            Observation::MessageReceived { from, .. } if *from != view.me() && view.votes(*from) => {
                let process = view.peer(*from)?.process.map(|it| it.nonce);
                let needed = view.quorum().blocking().saturating_sub(usize::from(view.votes(view.me())));
                let gap = self.gap_until(*from, Contact { at: view.now, was_primary, process }, needed)?;
                (StallKind::Host, gap.saturating_sub(view.settings.heartbeat_interval.0))
            }
            Observation::StorageChecked { hangs } => {
                let since = (*hangs && was_primary).then_some(view.now);
                let began = std::mem::replace(&mut self.storage_hangs_since, since)?;
                (StallKind::Storage, view.now.nanos_since(began) + HANG_NOTICED_AFTER.0)
            }
            // The heartbeat interval or the voters may have changed.
            Observation::SettingsChanged { .. } => {
                self.contacts.clear();
                return None;
            }
            _ => return None,
        };
        let length_ms = Nanos(length).as_millis();
        // An interruption that no preset survives is an outage.
        let is_stall =
            length_ms >= LENGTH_MIN_MS && length_ms <= kind.tolerated_ms(Preset::Stall(*STALL_SECONDS.end()));
        is_stall.then(|| Stall {
            length_ms,
            ended_ms: now_ms(),
            kind,
            member: view.settings.name(view.me()).to_owned(),
        })
    }

    /// Notes a message, and returns for how many nanoseconds the primary had been without contact to `needed` voters.
    fn gap_until(&mut self, voter: MemberId, contact: Contact, needed: usize) -> Option<u64> {
        let before = self.last_contact(needed);
        // A voter that has restarted was stopped, and not stalled.
        self.contacts.insert(voter, contact).filter(|last| last.process == contact.process)?;
        let before = before.filter(|it| it.was_primary)?;
        Some(self.last_contact(needed)?.at.nanos_since(before.at))
    }

    fn last_contact(&self, needed: usize) -> Option<Contact> {
        let mut contacts: Vec<_> = self.contacts.values().copied().collect();
        contacts.sort_unstable();
        contacts.into_iter().nth_back(needed.checked_sub(1)?)
    }
}

/// The longest stall of each kind on each recent day. It is cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct StallHistory(watch::Sender<Vec<Stall>>);

impl StallHistory {
    /// Adds stalls, and forgets those that have aged out.
    pub(crate) fn add(&self, mut stalls: Vec<Stall>) {
        self.0.send_if_modified(|known| {
            stalls.extend_from_slice(known);
            std::mem::replace(known, longest_by_day(stalls, now_ms())) != *known
        });
    }
}

fn longest_by_day(mut stalls: Vec<Stall>, now_ms: u64) -> Vec<Stall> {
    // The clock of another member may be ahead.
    let recent = now_ms.saturating_sub(STALL_DAYS * DAY_MS)..now_ms + DAY_MS;
    stalls.retain(|stall| recent.contains(&stall.ended_ms));
    stalls.sort();
    let by_day: BTreeMap<_, _> = stalls.into_iter().map(|it| ((it.ended_ms / DAY_MS, it.kind), it)).collect();
    by_day.into_values().collect()
}

fn now_ms() -> u64 {
    u64::try_from(os::wall_now().0 / 1_000_000).unwrap_or_default()
}

fn read(file: &Path) -> std::io::Result<Vec<Stall>> {
    let bytes = os::if_there(limited::read(file))?;
    Ok(bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose()?.unwrap_or_default())
}

/// Shares the history with the other members and stores it, for as long as the daemon runs.
pub(crate) async fn keep(
    history: StallHistory,
    directory: PathBuf,
    reports: Reports,
    view: watch::Receiver<MemberView>,
    logger: Logger,
) {
    let file = directory.join(FILE_NAME);
    let mut stored = blocking(move || read(&file)).await.unwrap_or_else(|why| {
        warn!(logger, "could not read the recorded stalls; using those of the other members"; "why" => %why);
        Vec::new()
    });
    history.add(stored.clone());
    let (mut known, mut reported) = (history.0.subscribe(), reports.changes());
    loop {
        // K5: a witness could report stalls of its own choice.
        let is_data_member = |member: &MemberId| !view.borrow().settings.is_witness(*member);
        let theirs = view
            .borrow()
            .settings
            .others()
            .filter(is_data_member)
            .flat_map(|it| reports.stalls_of(it))
            .collect();
        history.add(theirs);
        let stalls = known.borrow_and_update().clone();
        reports.publish(|own| &mut own.stalls, stalls.clone());
        if stalls != stored {
            stored.clone_from(&stalls);
            let file = directory.join(FILE_NAME);
            if let Err(why) =
                blocking(move || os::write_whole(&file, &serde_json::to_vec(&stalls)?, 0o600)).await
            {
                warn!(logger, "could not store the recorded stalls"; "why" => %why);
            }
        }
        tokio::select! {
            Ok(()) = known.changed() => {}
            Ok(()) = reported.changed() => {}
            () = sleep_about(EXPIRY_INTERVAL) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each message has a voter, its process and a time. This member is the primary before `deposed_at`.
    fn longest_gap(needed: usize, deposed_at: u64, messages: &[(u8, u64, u64)]) -> Option<u64> {
        let mut meter = StallMeter::default();
        let gap = |&(voter, process, at): &(u8, u64, u64)| {
            let contact = Contact { at: BootNanos(at), was_primary: at < deposed_at, process: Some(process) };
            meter.gap_until(MemberId(voter), contact, needed)
        };
        messages.iter().filter_map(gap).max()
    }

    #[test]
    fn only_a_gap_that_uses_up_the_lease_is_a_stall() {
        let both_silent = [(1, 1, 0), (2, 1, 0), (1, 1, 8), (2, 1, 9)];
        assert_eq!(longest_gap(1, 99, &both_silent), Some(8));
        assert_eq!(longest_gap(2, 5, &both_silent), Some(8), "the stall caused a failover");
        assert_eq!(longest_gap(1, 0, &both_silent), None, "this member is a standby");
        assert_eq!(longest_gap(0, 99, &both_silent), None, "the lease needs no other voter");
        let one_silent = [(1, 1, 0), (2, 1, 0), (1, 1, 1), (1, 1, 2), (1, 1, 3), (2, 1, 3)];
        assert_eq!([1, 2].map(|needed| longest_gap(needed, 99, &one_silent)), [Some(1), Some(3)]);
        assert_eq!(
            longest_gap(1, 99, &[(1, 1, 0), (1, 2, 20), (1, 2, 21)]),
            Some(1),
            "the voter has rebooted"
        );
    }

    #[test]
    fn the_stalls_of_release_0_4_are_read_and_age_out() {
        let recorded = r#"[{"length_ms":9000,"ended_ms":1798600000000,"kind":"host","member":"node1"},
            {"length_ms":500,"ended_ms":1798600009000,"kind":"host","member":"node2"},
            {"length_ms":4000,"ended_ms":1798600009000,"kind":"storage","member":"node2"},
            {"length_ms":300,"ended_ms":1798900000000,"kind":"host","member":"node2"}]"#;
        let after = |days: u64| -> Vec<u64> {
            let kept =
                longest_by_day(serde_json::from_str(recorded).unwrap(), 1_798_600_000_000 + days * DAY_MS);
            kept.iter().map(|stall| stall.length_ms).collect()
        };
        assert_eq!([0, 5, 31, 35].map(after), [vec![9000, 4000], vec![9000, 4000, 300], vec![300], vec![]]);
    }
}
