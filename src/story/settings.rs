//! Describes the differences between two sets of settings, using the key names of the configuration file.

use pgfo_events::{Fencing, Preference, Settings, SettingsExtensions};
use pgfo_replay::Nanos;

/// Returns one phrase for each setting that differs, such as `escalation.attempts 3 -> 5`.
pub fn describe_settings_changes(old: &Settings, new: &Settings) -> Vec<String> {
    // The settings are destructured so that the compiler reports a new setting that is missing here.
    let Settings {
        cluster: _,
        members,
        me,
        automatic,
        priority,
        lag_bytes_max,
        heartbeat_interval,
        escalation_attempts,
        escalation_interval,
        sign_of_life_max,
        testimony_timeout,
        rank_delay,
        retry_interval,
        freeze_timeout,
        lease_duration,
        fence_reserve,
        fencing,
        promote_timeout,
        follow_timeout,
        extensions:
            SettingsExtensions {
                shadow: _,
                locations,
                preferred_locations,
                sync_policy,
                wal_store,
                nosync,
                suspend_max,
                salvage_timeout,
                in_maintenance,
                unknown: _,
            },
    } = new;
    let mut changes = Changes(Vec::new());
    changes.add("cluster.name", &old.cluster_title(), &new.cluster_title());
    changes.add("members", &membership(&old.members), &membership(members));
    changes.add("node.name", &old.name(old.me).to_owned(), &new.name(*me).to_owned());
    changes.add("failover.mode", &mode(old.automatic), &mode(*automatic));
    changes.add("failover.priority", &Preference::new(old.priority, 0), &Preference::new(*priority, 0));
    // Earlier releases recorded no locations, so an upgrade does not change them.
    if !old.extensions.locations.is_empty() {
        changes.add("member.location", &list(&old.extensions.locations), &list(locations));
        changes.add(
            "failover.locations",
            &list(&old.extensions.preferred_locations),
            &list(preferred_locations),
        );
    }
    let names = |members: &[pgfo_events::MemberId]| {
        list(&Vec::from_iter(members.iter().map(|it| new.name(*it).to_owned())))
    };
    changes.add("members in maintenance", &names(&old.extensions.in_maintenance), &names(in_maintenance));
    changes.add("failover.lag_max", &bytes(old.lag_bytes_max), &bytes(*lag_bytes_max));
    for (name, before, after) in [
        ("heartbeat.interval", old.heartbeat_interval, *heartbeat_interval),
        ("escalation.interval", old.escalation_interval, *escalation_interval),
        ("escalation.sign_of_life_max", old.sign_of_life_max, *sign_of_life_max),
        ("election.testimony_timeout", old.testimony_timeout, *testimony_timeout),
        ("election.rank_delay", old.rank_delay, *rank_delay),
        ("election.retry_interval", old.retry_interval, *retry_interval),
        ("election.freeze_timeout", old.freeze_timeout, *freeze_timeout),
        ("lease.duration", old.lease_duration, *lease_duration),
        ("fencing.reserve", old.fence_reserve, *fence_reserve),
        ("fencing.suspend_max", old.extensions.suspend_max, *suspend_max),
        ("failover.promote_timeout", old.promote_timeout, *promote_timeout),
        ("failover.salvage_timeout", old.extensions.salvage_timeout, *salvage_timeout),
        ("failover.follow_timeout", old.follow_timeout, *follow_timeout),
    ] {
        changes.add::<Nanos>(name, &before, &after);
    }
    changes.add("escalation.attempts", &old.escalation_attempts, escalation_attempts);
    changes.add("fencing.mode", &fencing_word(old.fencing), &fencing_word(*fencing));
    changes.add(
        "replication",
        &sync_policy_words(old.extensions.sync_policy),
        &sync_policy_words(*sync_policy),
    );
    changes.add("wal_store", &old.extensions.wal_store, wal_store);
    changes.add("node.tags.nosync", &old.extensions.nosync, nosync);
    changes.0
}

fn sync_policy_words(policy: pgfo_events::SyncPolicy) -> String {
    let confirm = if policy.other_location { ", other-location" } else { "" };
    match (policy.standbys, policy.strict) {
        (0, _) => "asynchronous".to_owned(),
        (standbys, true) => format!("quorum ({standbys}, strict{confirm})"),
        (standbys, false) => format!("quorum ({standbys}, available{confirm})"),
    }
}

struct Changes(Vec<String>);

impl Changes {
    fn add<T: PartialEq + std::fmt::Display>(&mut self, name: &str, old: &T, new: &T) {
        if old != new {
            self.0.push(format!("{name} {old} -> {new}"));
        }
    }
}

fn list(names: &[String]) -> String {
    format!("[{}]", names.join(", "))
}

fn membership(members: &[pgfo_events::MemberSettings]) -> String {
    let words: Vec<String> = members
        .iter()
        .map(|m| match (m.witness, m.votes) {
            (false, true) => m.name.clone(),
            (false, false) => format!("{} (no vote)", m.name),
            (true, true) => format!("{} (witness)", m.name),
            (true, false) => format!("{} (witness, no vote)", m.name),
        })
        .collect();
    words.join(", ")
}

pub(super) const fn mode(automatic: bool) -> &'static str {
    if automatic { "automatic" } else { "manual" }
}

pub(super) const fn fencing_word(fencing: Fencing) -> &'static str {
    match fencing {
        Fencing::Guard => "guard",
        Fencing::Daemon => "daemon",
        Fencing::Off => "off",
    }
}

fn bytes(limit: Option<u64>) -> String {
    limit.map_or_else(|| "none".to_owned(), |bytes| format!("{} bytes", super::grouped(bytes)))
}
