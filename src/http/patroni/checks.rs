//! Decides the health checks.

use super::member::{Member, STREAMING};
use pgfo_api::details::SyncRole;
use std::collections::BTreeMap;

/// The limit of `/readiness` if neither the request nor `failover.lag_max` sets one. It is Patroni's default.
const READINESS_LAG_MAX: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    Primary,
    /// The leader of a standby cluster, which pgfo does not have.
    StandbyLeader,
    /// A replica, in the given role if there is one.
    Replica(Option<SyncRole>),
    /// The primary, or such a replica.
    ReadOnly(Option<SyncRole>),
    Health,
    Liveness,
    Readiness,
}

/// The paths of the health checks.
pub(super) const PATHS: [(&str, Check); 20] = [
    ("/", Check::Primary),
    ("/primary", Check::Primary),
    ("/master", Check::Primary),
    ("/read-write", Check::Primary),
    ("/leader", Check::Primary),
    ("/standby-leader", Check::StandbyLeader),
    ("/standby_leader", Check::StandbyLeader),
    ("/replica", Check::Replica(None)),
    ("/sync", Check::Replica(Some(SyncRole::Sync))),
    ("/synchronous", Check::Replica(Some(SyncRole::Sync))),
    ("/quorum", Check::Replica(Some(SyncRole::Quorum))),
    ("/async", Check::Replica(Some(SyncRole::Async))),
    ("/asynchronous", Check::Replica(Some(SyncRole::Async))),
    ("/read-only", Check::ReadOnly(None)),
    ("/read-only-sync", Check::ReadOnly(Some(SyncRole::Sync))),
    ("/read-only-synchronous", Check::ReadOnly(Some(SyncRole::Sync))),
    ("/read-only-quorum", Check::ReadOnly(Some(SyncRole::Quorum))),
    ("/health", Check::Health),
    ("/liveness", Check::Liveness),
    ("/readiness", Check::Readiness),
];

/// The words that Patroni also finds inside a path, such as `/healthz`, in the order in which it looks for them.
const WORDS: [(&str, Check); 9] = [
    ("standby-leader", Check::StandbyLeader),
    ("standby_leader", Check::StandbyLeader),
    ("leader", Check::Primary),
    ("master", Check::Primary),
    ("primary", Check::Primary),
    ("read-write", Check::Primary),
    ("replica", Check::Replica(None)),
    ("read-only", Check::ReadOnly(None)),
    ("health", Check::Health),
];

impl Check {
    /// Returns the check of a path. Only the first segment counts, so that no name inside another path can turn it into a check.
    pub(super) fn of(path: &str) -> Option<Self> {
        let segment = path.trim_start_matches('/').split('/').next()?;
        let listed = PATHS.iter().find(|(listed, _)| listed[1..] == *segment);
        let is_other = segment.contains("sync") || segment.contains("quorum");
        let contained = |(word, check): &&(&str, Self)| {
            segment.contains(word) && !(is_other && *check == Self::ReadOnly(None))
        };
        listed.or_else(|| WORDS.iter().find(contained)).map(|(_, check)| *check)
    }

    pub(super) fn has_body(self) -> bool {
        !matches!(self, Self::Liveness | Self::Readiness)
    }

    pub(super) fn passes(self, member: &Member, query: &Query) -> bool {
        match self {
            Self::Primary => member.is_primary,
            Self::StandbyLeader => false,
            Self::Replica(role) => is_replica(member, role, query) && query.matches_tags(member),
            Self::ReadOnly(role) => {
                (member.is_primary || is_replica(member, role, query)) && query.matches_tags(member)
            }
            Self::Health => member.is_running() && query.matches_tags(member),
            Self::Liveness => {
                member.daemon_is_current || member.known.is_paused && member.daemon_is_connected
            }
            Self::Readiness if member.is_witness => member.known.reaches_quorum,
            Self::Readiness => member.is_primary || is_ready_replica(member, query),
        }
    }
}

fn is_replica(member: &Member, role: Option<SyncRole>, query: &Query) -> bool {
    let is_within = |max: f64| member.known.lag.is_some_and(|lag| lag.replayed as f64 <= max);
    member.is_replica()
        && member.takes_load()
        && role.is_none_or(|role| role == member.sync_role())
        && query.lag_max().is_none_or(is_within)
        && query.get("replication_state").is_none_or(|state| member.replication_state() == Some(state))
}

fn is_ready_replica(member: &Member, query: &Query) -> bool {
    let max = query.lag_max().unwrap_or(member.known.lag_max.unwrap_or(READINESS_LAG_MAX) as f64);
    let lag = member
        .known
        .lag
        .map(|lag| if query.get("mode") == Some("write") { lag.received } else { lag.replayed });
    member.is_replica()
        && member.replication_state() == Some(STREAMING)
        && lag.is_some_and(|lag| lag as f64 <= max)
}

/// The parameters of a check. As in Patroni, an empty value is ignored, and the first of several values counts.
pub(super) struct Query(BTreeMap<String, String>);

impl Query {
    pub(super) fn parse(text: &str) -> Self {
        let mut parameters = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(text.as_bytes()).filter(|(_, value)| !value.is_empty()) {
            parameters.entry(name.into_owned()).or_insert_with(|| value.into_owned());
        }
        Self(parameters)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the limit of the lag in bytes. Like Patroni, the check ignores a value that it cannot read.
    fn lag_max(&self) -> Option<f64> {
        let text = self.get("lag")?.trim();
        if let Some(bytes) = text.strip_prefix("0x").and_then(|digits| u64::from_str_radix(digits, 16).ok()) {
            return Some(bytes as f64);
        }
        let mut units = ["TB", "GB", "MB", "kB", "B", ""].into_iter().zip([40, 30, 20, 10, 0, 0]);
        let (number, shift) =
            units.find_map(|(unit, shift)| Some((text.strip_suffix(unit)?.trim_end(), shift)))?;
        let number = match number.strip_prefix('0').and_then(|digits| u64::from_str_radix(digits, 8).ok()) {
            Some(octal) => octal as f64,
            None => number.parse().ok().filter(|number: &f64| number.is_finite())?,
        };
        Some(number * (1_u64 << shift) as f64)
    }

    fn matches_tags(&self, member: &Member) -> bool {
        let mut wanted = self.0.iter().filter_map(|(name, value)| Some((name.strip_prefix("tag_")?, value)));
        wanted.all(|(name, value)| member.known.tags.get(name).is_some_and(|tag| tag.to_string() == *value))
    }
}
