//! The bounds of a model: its members, faults and clocks. This module contains only numbers.
//!
//! Whatever the bounds are, a model is simpler than the simulator:
//!
//! - A pre-vote is one action, and a restarted member receives the heartbeats of all members at once (`prompt`). A daemon sees
//!   changes of its PostgreSQL instance at once (`sees_changes_at_once`). A candidate that may run for election does so at once (`hasty`).
//! - If the primary's host is gone, nothing happens on it, and each of the other three members has to vote.
//! - A heartbeat stays fresh forever. A restarted lease holder therefore waits for its guard as long as necessary (L9). If no
//!   clock advances, a restarted voter stays silent (L4).
//! - A flush and the effects that wait for it are one step. Either all unflushed records are lost, or none is.
//! - Leases use a shared clock, which advances to just after the next end of a lease, a promise or a silence. Each member's
//!   clock may have its own rate.

use pgfo_core::Nanos;
use pgfo_events::{Fencing, MemberId, MemberSettings, Settings, SettingsExtensions, SyncPolicy};

/// The initial state of a model. No unexpected fault has happened before this state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// The primary is running, all members can reach it, and its lease was just granted.
    #[default]
    Adopted,
    /// The primary's postmaster died. Its daemon has fenced it, confirmed it down and released the lease, and all members know
    /// that.
    Killed,
    /// No other member can reach the primary, and its lease has expired. Its guard has fenced it, but its daemon has not
    /// noticed that yet.
    CutOff,
}

/// The bounds of a model. The model is explored exhaustively within these bounds.
#[derive(Clone, Debug)]
pub struct Bounds {
    /// A human-readable description of the model.
    pub name: &'static str,
    pub start: Start,
    /// The number of members with PostgreSQL. The first one is the primary of term 1.
    pub data: u8,
    pub witnesses: u8,
    /// The highest term in which a member may run for election. Term 1 is the adoption.
    pub terms: u64,
    /// The members that may run for election, as a bit mask.
    pub candidates: u8,
    /// The members that may lose contact with the primary, as a bit mask.
    pub blind: u8,
    /// How often all `blind` members lose contact with the primary together. With 0, each of them loses contact independently.
    pub outages: u8,
    /// The members whose host is gone, as a bit mask. Nothing happens on these hosts, and no other member receives messages
    /// from them.
    pub gone: u8,
    /// The members that may crash, as a bit mask.
    pub mortal: u8,
    /// The number of daemon crashes. The daemon restarts with its flushed records or with all records.
    pub crashes: u8,
    /// Whether the host may crash together with the daemon.
    pub hosts: bool,
    /// The number of logs that are lost. Each loss is noticed.
    pub log_losses: u8,
    /// How often the primary's postmaster dies.
    pub deaths: u8,
    /// How often a PostgreSQL instance that is down is started.
    pub starts: u8,
    pub ticks: u8,
    /// The number of client writes. Each write advances the position by one.
    pub writes: u8,
    /// The number of promotions whose outcome is reported incorrectly or not at all.
    pub promotion_faults: u8,
    /// Whether the clock jumps to the next instant that any member waits for. Otherwise it advances by at most half a lease.
    pub leaps: bool,
    /// The number of heartbeats of each member between two steps of the clock. 0 means unlimited.
    pub beats: u8,
    /// The members whose heartbeat becomes due, as a bit mask.
    pub beating: u8,
    /// Whether steps that affect no other member take no time: all members respond to a pre-vote at once, a WAL receiver stops
    /// as soon as that is promised, and a restarted member receives the heartbeats of all members.
    pub prompt: bool,
    /// Whether a daemon sees changes of its PostgreSQL instance at once, except for its death.
    pub sees_changes_at_once: bool,
    /// Whether a member that may run for election after a pre-vote does so at once. Its messages may still be delayed without
    /// bound.
    pub hasty: bool,
    /// Whether members receive each other's heartbeats repeatedly, rather than only after a restart.
    pub gossip: bool,
    /// Whether a member that lost contact with the primary may reach it again.
    pub sight: bool,
    /// Whether a standby may receive WAL after its upstream has died, if the WAL was sent before.
    pub late_wal: bool,
    /// Whether a deadline may fire early.
    pub early: bool,
    /// The names of the invariants that are checked; an empty list means all. Tests use this to show that a single invariant
    /// detects a bug.
    pub judged: Vec<&'static str>,
    /// The rate of each member's clock, in percent. Missing entries are 100.
    pub rates: Vec<u64>,
    /// The lease duration that each member requests, in percent. Missing entries are 100.
    pub leases: Vec<u64>,
    /// The number of configuration reloads. Each reload halves a member's lease duration.
    pub reloads: u8,
    /// How far each standby initially lags behind the primary. Missing entries are 0.
    pub behind: Vec<u64>,
    /// The sets of voters that the operator requests from the primary, in order, each as a bit mask (M6).
    pub voter_requests: Vec<u8>,
    /// The members with priority 0, as a bit mask. A candidate first streams the WAL that only these members have (E7).
    pub reluctant: u8,
    /// How often the operator requests a switchover (G1).
    pub switchovers: u8,
    /// How often the operator requests a pause. The operator may end the pause at any time (M5).
    pub pauses: u8,
    /// How often the operator requests the rejoin of a member (R1).
    pub rejoins: u8,
    /// The policy of quorum commit. It is in force when the exploration begins. Only models with quorum commit track commits.
    pub policy: SyncPolicy,
    /// Whether the witnesses have a WAL store (Q9).
    pub wal_store: bool,
    /// How often the operator begins or ends the exclusion of a standby (Q7). The primary treats an excluded standby like a failed
    /// one, so this lets a standby fail at any moment without a step of the clock.
    pub exclusions: u8,
    /// The number of changes of `synchronous_standby_names` that fail.
    pub sync_faults: u8,
    /// How often the host of a primary or a winner is lost for good. Its promises then expire, and all members lose contact with it.
    pub host_losses: u8,
    /// Whether the guard suspends a primary at the end of its lease (L14). No time limit ends the suspension.
    pub suspends: bool,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            name: "",
            start: Start::Adopted,
            data: 3,
            witnesses: 1,
            terms: 3,
            candidates: 0xFF,
            blind: 0xFF,
            outages: 0,
            gone: 0,
            mortal: 0xFF,
            crashes: 1,
            hosts: false,
            log_losses: 0,
            deaths: 1,
            starts: 0,
            ticks: 0,
            writes: 0,
            promotion_faults: 0,
            leaps: false,
            beats: 0,
            beating: 0xFF,
            prompt: true,
            sees_changes_at_once: true,
            hasty: false,
            gossip: false,
            sight: false,
            late_wal: false,
            early: false,
            judged: Vec::new(),
            rates: Vec::new(),
            leases: Vec::new(),
            reloads: 0,
            behind: Vec::new(),
            voter_requests: Vec::new(),
            reluctant: 0,
            switchovers: 0,
            pauses: 0,
            rejoins: 0,
            policy: SyncPolicy::default(),
            wal_store: false,
            exclusions: 0,
            sync_faults: 0,
            host_losses: 0,
            suspends: false,
        }
    }
}

/// The initial reading of every clock. It is not 0, so that times in the distant past can be represented.
pub(super) const BOOT_ORIGIN: u64 = 1_000_000_000;
/// The duration of a lease promise.
pub(super) const LEASE: Nanos = Nanos::from_millis(100);
/// The maximum step of the clock, so that a lease can be renewed halfway through.
pub(super) const STEP_MAX: u64 = LEASE.0 / 2;
/// Instants that are closer than this count as the same moment. All timeouts other than leases last single nanoseconds.
pub(super) const MOMENT: u64 = 1_000;
/// A duration longer than any run, so that a received heartbeat stays fresh until the next one arrives.
pub(super) const FRESH: Nanos = Nanos::from_millis(1_000_000_000);

impl Bounds {
    pub fn ids(&self) -> impl Iterator<Item = MemberId> + use<> {
        (0..self.data + self.witnesses).map(MemberId)
    }

    /// Returns the rate of a member's clock, in percent.
    pub(super) fn rate(&self, member: MemberId) -> u64 {
        self.rates.get(usize::from(member.0)).copied().unwrap_or(100)
    }

    /// Returns whether a member is a witness with a WAL store.
    pub(super) const fn keeps_wal(&self, member: MemberId) -> bool {
        self.wal_store && member.0 >= self.data
    }

    /// Returns whether a member is in the bit mask `bits`.
    pub(super) const fn within(bits: u8, member: MemberId) -> bool {
        bits >> member.0 & 1 == 1
    }

    /// Returns the settings of one member. All other durations are negligible compared with the lease, so that any deadline may
    /// fire at any moment.
    pub fn settings(&self, me: MemberId) -> Settings {
        let members = self
            .ids()
            .map(|m| MemberSettings {
                name: format!("{}{}", if m.0 < self.data { "node" } else { "witness" }, m.0 + 1),
                witness: m.0 >= self.data,
                votes: true,
            })
            .collect();
        let percent = self.leases.get(usize::from(me.0)).copied().unwrap_or(100);
        let none = Nanos(0);
        let instant = Nanos(1);
        Settings {
            cluster: "model".to_owned(),
            members,
            me,
            automatic: true,
            priority: if Self::within(self.reluctant, me) { 0 } else { 100 },
            lag_bytes_max: None,
            heartbeat_interval: FRESH,
            escalation_attempts: 1,
            escalation_interval: none,
            sign_of_life_max: none,
            testimony_timeout: instant,
            rank_delay: none,
            retry_interval: none,
            freeze_timeout: instant,
            lease_duration: Nanos(LEASE.0 / 100 * percent),
            fence_reserve: none,
            fencing: Fencing::Guard,
            promote_timeout: instant,
            follow_timeout: none,
            extensions: SettingsExtensions {
                sync_policy: self.policy,
                wal_store: self.keeps_wal(me),
                suspend_max: if self.suspends { FRESH } else { none },
                ..SettingsExtensions::default()
            },
        }
    }
}
