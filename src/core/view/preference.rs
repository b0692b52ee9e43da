//! Describes the members for the choice of a primary (E5). Each member ranks its own location, and sends that rank in its heartbeats.

use super::MemberView;
use super::instances::postgres_of;
use crate::choice::{Evidence, History, Merit, ReplayState, WalCopy};
use crate::{Plant, planted};
use pgfo_events::{DataVerdict, MemberId, Position, Preference};

impl MemberView {
    pub fn history(&self) -> History<'_> {
        History { winners: &self.winners.history, state: self.binding_sync_state().map(|state| &**state) }
    }

    /// Returns the evidence that an election is expected to find, given the copies of the data members.
    pub fn forecast(&self, copies: impl IntoIterator<Item = WalCopy>) -> Evidence<'_> {
        let stores =
            self.settings.others().filter(|member| self.settings.is_witness(*member)).map(|member| {
                let bound = self.announced().and_then(|newest| self.heard_position(member, newest.lineage));
                WalCopy { member, bound, ..WalCopy::default() }
            });
        Evidence::new(self.history(), copies.into_iter().chain(stores).collect())
    }

    /// Returns the copy of an electable member that is expected to report this position.
    pub fn contender(&self, member: MemberId, position: Option<Position>) -> WalCopy {
        WalCopy {
            member,
            position,
            bound: position,
            is_electable: true,
            merit: self.merit(member),
            ..WalCopy::default()
        }
    }

    /// Returns what the preferences compare, according to a member's last heartbeat.
    pub fn merit(&self, member: MemberId) -> Merit {
        let heard = self.peer(member).and_then(|peer| peer.heartbeat.as_ref());
        let replay = postgres_of(self, member).and_then(|postgres| {
            let replayed = postgres.replayed?;
            let backlog_bytes = postgres.received.map_or(0, |lsn| lsn.bytes_since(replayed));
            Some(ReplayState {
                timeline: postgres.timeline,
                replayed,
                backlog_bytes,
                is_late: self.replays_late(member),
            })
        });
        let merit = Merit {
            failed_in: self.failed_in(member),
            failed_as_successor: self.failed_as_successor(member),
            data: if planted(Plant::DifferenceIgnored) {
                DataVerdict::Unrefuted
            } else {
                self.data_verdict(member)
            },
            is_in_maintenance: self.settings.is_in_maintenance(member),
            is_hard_to_reach: self.is_hard_to_reach(member),
            replay,
            ..Merit::default()
        };
        match heard {
            _ if member == self.me() => {
                Merit { preference: self.preference(), missing_slots: self.data.missing_slots, ..merit }
            }
            Some(heard) => Merit {
                preference: heard.preference(),
                missing_slots: heard.extensions.missing_slots,
                ..merit
            },
            None => merit,
        }
    }

    /// Returns the result of comparing a member's data with the primary's. For a peer, it comes from the last heartbeat.
    pub fn data_verdict(&self, member: MemberId) -> DataVerdict {
        if member == self.me() {
            return self.data.verdict;
        }
        let heartbeat = self.peer(member).and_then(|peer| peer.heartbeat.as_ref());
        heartbeat.map(|heard| heard.extensions.data_verdict).unwrap_or_default()
    }

    /// Returns whether a comparison has proven a difference in a member's data.
    pub fn data_differs(&self, member: MemberId) -> bool {
        self.data_verdict(member) == DataVerdict::Differs
    }

    /// Returns this member's preference as the next primary.
    pub fn preference(&self) -> Preference {
        Preference::new(self.settings.priority, self.location_rank())
    }

    /// Returns the preference of a peer that reported `priority`. The rank of its location comes from its last heartbeat.
    pub(crate) fn peer_preference(&self, member: MemberId, priority: u32) -> Preference {
        let heartbeat = self.peer(member).and_then(|peer| peer.heartbeat.as_ref());
        Preference::new(priority, heartbeat.map_or(0, |h| h.extensions.location_rank))
    }

    /// Returns the rank of this member's location; a higher rank is preferred. The order of `failover.locations` applies if it
    /// is set. Otherwise the primary's location has rank 1. If all members are in one location, only the priority counts.
    pub(crate) fn location_rank(&self) -> u32 {
        let settings = &self.settings;
        let Some(own) = settings.location(self.me()) else { return 0 };
        let is_here = |member| settings.location(member) == Some(own);
        if !settings.has_postgres() || settings.ids().all(|m| is_here(m) || self.has_left(m)) {
            return 0;
        }
        let preferred = &settings.extensions.preferred_locations;
        if preferred.is_empty() {
            return u32::from(self.primary().is_some_and(is_here));
        }
        let mut ranked = (1..).zip(preferred.iter().rev());
        ranked.find(|(_, location)| *location == own).map_or(0, |(rank, _)| rank)
    }
}
