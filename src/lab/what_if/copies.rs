//! Infers where the commits of an incident had their copies: the replication mode, the members that confirmed commits, and the members
//! that were down. With quorum commit, these decide whether a standby may take over.

use super::struck::{FOR_GOOD_MS, Struck, log_of, millis};
use pgfo_events::{Decision, Event, MemberId, Settings, SettingsExtensions, SyncPolicy, SyncState};
use pgfo_log::analysis::incidents::{Gathered, Incident, SyncFact};
use pgfo_log::detection::What;
use pgfo_simulator::{Fault, ScenarioMember};

/// The logs do not record `wal_store.size_max`. A store that was full is recognized by the synchronous state instead.
const WAL_STORE_BYTES: u64 = u64::MAX;

/// A member that returned this recently before the fault may not have caught up, and may not vote yet.
const RECENT_NANOS: i64 = 5_000_000_000;
/// A time between the starts of PostgreSQL and of the daemon that keeps their order in every simulation.
const STARTS_APART_NANOS: i64 = 600_000_000;

/// The faults that reproduce the outage of a member other than the primary.
pub(super) struct Outage {
    /// When the faults begin, relative to the primary's fault.
    pub(super) after_ms: i64,
    pub(super) faults: Vec<Fault>,
    pub(super) description: String,
}

/// The replication of a cluster when its primary failed.
pub(super) struct Copies<'a> {
    logs: &'a [Gathered],
    incident: &'a Incident,
    settings: &'a Settings,
    /// The time of the fault, on the common time scale.
    struck: i64,
    /// The time of the takeover, or the end of the incident.
    until: i64,
    /// The synchronous state in force, if the logs have it and quorum commit was on.
    state: Option<&'a SyncState>,
    pub(super) policy: SyncPolicy,
}

impl<'a> Copies<'a> {
    pub(super) fn of(
        logs: &'a [Gathered],
        incident: &'a Incident,
        settings: &'a Settings,
        struck: &Struck,
    ) -> Self {
        let notes =
            logs.iter().flat_map(|log| log.sync.iter().map(move |note| (log.at(note.seq), &note.fact)));
        let states = notes.filter_map(|(at, fact)| match fact {
            SyncFact::State(state) => Some((at, &**state)),
            SyncFact::Proven(_, proof) => Some((at, &*proof.state)),
            SyncFact::Overridden(_) | SyncFact::Bypassed => None,
        });
        // An isolated primary goes on proposing states that no other member accepts.
        let earlier = states.clone().filter(|(at, _)| *at <= struck.earliest).map(|(_, state)| state);
        let state = earlier.max_by_key(|state| state.version);
        // An exported or expired log may begin after the state was recorded. The next state then has its policy, unless it is the first.
        let next = states.map(|(_, state)| state).min_by_key(|state| state.version);
        let policy = match (state, next) {
            (Some(state), _) => state.policy,
            (None, Some(next)) if next.version.number > 1 => next.policy,
            (None, Some(_)) => SyncPolicy::default(),
            (None, None) => settings.extensions.sync_policy,
        };
        let until = incident.taken_over_at(logs).unwrap_or(incident.ended);
        let state = state.filter(|_| policy.is_quorum());
        Self {
            logs,
            incident,
            settings,
            struck: struck.earliest.midpoint(struck.latest),
            until,
            state,
            policy,
        }
    }

    fn log(&self, member: MemberId) -> Option<&'a Gathered> {
        log_of(self.logs, self.settings.name(member), self.incident.began)
    }

    /// Returns whether the synchronous state names a member, or `None` if that is unknown.
    fn is_listed(&self, member: MemberId) -> Option<bool> {
        self.state.map(|state| state.primary == member || state.rule.standbys().contains(&member))
    }

    /// Returns whether a voter ran and confirmed no commits, for example because it had stalled or its WAL store was full.
    fn is_left_out(&self, member: MemberId) -> bool {
        self.settings.votes(member)
            && self.is_listed(member) == Some(false)
            && self.downtime(member).is_none()
    }

    fn own_settings(&self, member: MemberId) -> Option<&'a SettingsExtensions> {
        Some(&self.log(member)?.settings()?.extensions)
    }

    /// Sets whether a simulated member keeps WAL and confirms commits.
    pub(super) fn configure(&self, id: MemberId, member: &mut ScenarioMember) {
        let own = self.own_settings(id);
        member.nosync = own.is_some_and(|own| own.nosync) || !member.witness && self.is_left_out(id);
        member.wal_store_bytes = own.is_some_and(|own| own.wal_store).then_some(WAL_STORE_BYTES);
    }

    /// Returns when another member's daemon ended and when it returned, if it was down shortly before the fault or before the takeover.
    fn downtime(&self, member: MemberId) -> Option<(i64, Option<i64>)> {
        let log = self.log(member).filter(|_| member != self.incident.about.0)?;
        let last_before = |start| log.times().take_while(|(seq, _)| *seq < start).last().map(|(_, at)| at);
        let starts = log
            .audit()
            .processes
            .iter()
            .map(|(seq, _)| *seq)
            .filter(|seq| log.at(*seq) > self.struck - RECENT_NANOS);
        let restarts = starts.filter_map(|start| Some((last_before(start)?, Some(log.at(start)))));
        let (ended, returned) = restarts.chain(log.end().map(|end| (end, None))).next()?;
        // A log also ends where it was copied, so another member must have lost the connection.
        let noticed = ended.saturating_sub_unsigned(self.settings.heartbeat_interval.0)..=self.until;
        let others = self.logs.iter().filter(|other| other.me() != Some(self.incident.about.0));
        let mut records = others.flat_map(|other| other.kept.iter().map(move |kept| (other, kept)));
        let is_lost = records.any(|(other, kept)| {
            kept.action.what == What::Lost(member) && noticed.contains(&other.happened(kept))
        });
        (ended < self.until && (returned.is_some() || is_lost)).then_some((ended, returned))
    }

    /// Returns the outage of another member. It starts at most `before_ms_max` before the primary's fault.
    pub(super) fn outage(&self, member: MemberId, before_ms_max: i64) -> Option<Outage> {
        let name = self.settings.name(member);
        if self.is_left_out(member)
            && self.own_settings(member).is_some_and(|own| own.wal_store && !own.nosync)
        {
            let faults = vec![Fault::WalStoreFull { member, for_ms: FOR_GOOD_MS }];
            let description = format!("the WAL store of {name} confirmed no commits");
            return Some(Outage { after_ms: -before_ms_max, faults, description });
        }
        let (ended, returned) = self.downtime(member)?;
        let after_ms = ((ended - self.struck) / 1_000_000).max(-before_ms_max);
        let returned = returned.filter(|at| *at <= self.until);
        // The time of the fault is an estimate. It precedes the return of a member that did not find the primary.
        let log = self.log(member)?;
        let finds_primary = |at: &i64| {
            log.met
                .iter()
                .any(|met| met.peer == self.incident.about.0 && (*at..self.until).contains(&log.at(met.seq)))
        };
        let struck = returned.filter(|at| !finds_primary(at)).map_or(self.struck, |at| self.struck.min(at));
        let until =
            |at: Option<i64>| at.map_or(FOR_GOOD_MS, |at| millis(at - struck - after_ms * 1_000_000) + 1);
        let daemon = Fault::KillDaemon { member, for_ms: until(returned) };
        // A standby stays listed without its daemon, for as long as its PostgreSQL confirms commits.
        let has_lasted = ended.saturating_add_unsigned(self.settings.lease_duration.0) < self.struck;
        let (faults, what) = match returned {
            _ if has_lasted && self.is_listed(member) == Some(true) => (vec![daemon], "the daemon of "),
            None => (vec![Fault::KillHost { member, for_ms: FOR_GOOD_MS }], ""),
            Some(_) if self.settings.is_witness(member) => (vec![daemon], ""),
            Some(at) => (
                vec![daemon, Fault::StopPostgres { member, for_ms: until(self.postgres_back(member, at)) }],
                "",
            ),
        };
        let end = if returned.is_some() { " and returned" } else { "" };
        Some(Outage { after_ms, faults, description: format!("{what}{name} was down{end}") })
    }

    /// Returns when PostgreSQL was started on a member whose daemon returned at `returned`. The order matters: unless the daemon finds
    /// PostgreSQL running and a quorum at once, all hosts may have been down, and the election waits for the primary (E12).
    fn postgres_back(&self, member: MemberId, returned: i64) -> Option<i64> {
        let log = self.log(member)?;
        let mut seen = log.kept.iter().filter(|kept| matches!(kept.action.what, What::PostmasterSeen { .. }));
        let seen = seen.find(|kept| log.happened(kept) >= returned)?;
        let met = log.met.iter().find(|met| log.at(met.seq) >= returned)?;
        let is_prompt =
            log.at(met.seq) <= returned.saturating_add_unsigned(self.settings.heartbeat_interval.0);
        Some(match is_prompt && seen.record.seq < met.seq {
            true => returned - STARTS_APART_NANOS,
            false => log.happened(seen).max(returned + STARTS_APART_NANOS),
        })
    }

    /// Returns how long after the fault the former primary's daemon or PostgreSQL was back, if that was before the takeover. An election
    /// may have waited for its WAL.
    pub(super) fn primary_back_ms(&self) -> Option<u64> {
        let mut records = self.incident.records(self.logs).filter(|(at, kept)| {
            (self.struck..self.until).contains(at) && kept.action.who == self.incident.about.0
        });
        let back =
            records.find(|(_, k)| matches!(k.action.what, What::Started | What::PostmasterSeen { .. }));
        back.map(|(at, _)| millis(at - self.struck))
    }

    /// Returns the standbys that fetched WAL from a witness, each with the bytes that it lacked.
    pub(super) fn fetched(&self) -> Vec<(MemberId, u64)> {
        let mut frozen = std::collections::BTreeMap::new();
        let mut fetched = Vec::new();
        for (_, kept) in self.incident.records(self.logs) {
            let who = kept.action.who;
            match (kept.action.what, &kept.record.event) {
                (What::Frozen(Some(at)), _) => _ = frozen.insert(who, at.lsn),
                (_, Event::Decided(Decision::CatchUpOrdered { from, until, .. }))
                    if self.settings.is_witness(*from) && self.downtime(who).is_none() =>
                {
                    fetched.push((who, frozen.get(&who).map_or(0, |own| until.bytes_since(*own))));
                }
                _ => {}
            }
        }
        fetched
    }
}
