//! Finds the standbys and WAL stores that receive nothing although the primary has more WAL. Both ends of a stalled connection
//! report "streaming" until a timeout, and again after each reconnection, so only the positions show the stall.

use pgfo_api::status::{HealthFault, seconds};
use pgfo_core::{BootNanos, MemberView, Nanos};
use pgfo_events::{Heartbeat, Lsn, MemberId, Refusal, SyncObstacle};
use pgfo_system::runbook::Heading;
use std::collections::BTreeMap;

/// A stream is stalled after this time without progress, and after no fewer than [`STALLED_HEARTBEATS`].
const STALLED_AFTER: Nanos = Nanos::from_millis(15_000);
const STALLED_HEARTBEATS: u64 = 5;
const WAL_PAGE_BYTES: u64 = 8_192;

#[derive(Clone, Debug, Default)]
pub(crate) struct Stalls {
    /// The last position of each member as a primary.
    written: BTreeMap<MemberId, Lsn>,
    behind: BTreeMap<MemberId, Behind>,
}

/// A member that lacks WAL of its primary, since its last progress.
#[derive(Clone, Copy, Debug)]
struct Behind {
    primary: MemberId,
    /// The received position and the end of the WAL. After a restart, a standby receives its last segment again.
    positions: (Option<Lsn>, Lsn),
    /// The primary's position when the member was first seen here.
    written: Lsn,
    /// Since when the member has had a connection that owes it a complete record.
    since: Option<BootNanos>,
    heard_at: BootNanos,
}

impl Stalls {
    /// A probe also shows the position of a primary whose daemon is stopped.
    pub(crate) fn see_primary(&mut self, member: MemberId, written: Option<Lsn>) {
        self.written.extend(written.map(|at| (member, at)));
    }

    pub(crate) fn hear(&mut self, member: MemberId, heartbeat: &Heartbeat, now: BootNanos) {
        let before = self.behind.remove(&member);
        let sync = &heartbeat.extensions.sync;
        let (received, end, streams) = match heartbeat.postgres {
            Some(it) if it.in_recovery == Some(false) => return self.see_primary(member, it.received),
            Some(it) => (it.received, it.received.max(it.replayed), it.streaming),
            None => (None, sync.stored.map(|(_, end)| end), true),
        };
        let Some((winner, end)) = heartbeat.announced.zip(end) else { return };
        let (primary, positions) = (winner.primary, (received, end));
        let Some(&written) = self.written.get(&primary).filter(|written| **written > end) else { return };
        let unchanged = before.filter(|it| (it.primary, it.positions) == (primary, positions));
        let behind = unchanged.unwrap_or(Behind { primary, positions, written, since: None, heard_at: now });
        // An idle primary may have written whole pages up to the middle of a record, which no receiver counts.
        let has_record = written.0 % WAL_PAGE_BYTES != 0 || written != behind.written;
        let since = behind.since.or((streams && has_record).then_some(now));
        self.behind.insert(member, Behind { since, heard_at: now, ..behind });
    }

    /// Returns the fault of a member whose stream is stalled.
    pub(crate) fn fault(&self, view: &MemberView, member: MemberId) -> Option<HealthFault> {
        let behind = self.behind.get(&member).filter(|it| Some(it.primary) == view.primary())?;
        let limit = STALLED_AFTER.max(Nanos(STALLED_HEARTBEATS * view.settings.heartbeat_interval.0));
        if behind.heard_at.nanos_since(behind.since?) < limit.0 {
            return None;
        }
        let (name, primary) = (view.settings.name(member), view.settings.name(behind.primary));
        let (heading, receiver) = match view.settings.is_witness(member) {
            false => (Heading::NotStreaming, name.to_owned()),
            // A store that has failed reports its own reason.
            true if view.sync_state().is_none()
                || view.sync_standing_of(member)?.obstacle == Some(SyncObstacle::StoreFails) =>
            {
                return None;
            }
            true => (Heading::WalStoreFails, format!("the WAL store of {name}")),
        };
        let able =
            if member == view.me() { Some(view.ability()) } else { view.heartbeat(member).map(|it| it.able) };
        // The order that starts a store has to be recorded first.
        let advice = match able.filter(|_| view.settings.is_witness(member)) {
            Some(Err(Refusal::LogStalled)) => format!(
                "{name} cannot write its event log, and its store does not start without that: free space on the disk of its \
                 log.directory, or repair that disk"
            ),
            _ => format!(
                "check the network to {name} with large packets, its disk, and whether its WAL sender or receiver hangs"
            ),
        };
        let what = format!(
            "the stream to {receiver} is stalled at {}: it has received nothing for more than {}, although {primary} has more \
             WAL; {advice}",
            behind.positions.1,
            seconds(limit.as_millis())
        );
        Some(HealthFault::new(heading, what))
    }
}
