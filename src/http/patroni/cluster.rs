//! Builds the bodies of `/cluster`, `/config` and `/history`.

use super::member::{IN_ARCHIVE_RECOVERY, STREAMING};
use super::status::add_pending_restart;
use super::time;
use pgfo_api::details::{MemberInfo, SyncRole};
use pgfo_api::monitoring::Monitoring;
use pgfo_api::replication::Policy;
use pgfo_api::status::{Member, Role, State};
use pgfo_api::timelines::TimelineSwitch;
use pgfo_core::Nanos;
use pgfo_events::Lsn;
use serde_json::{Value, json};

/// Lists the members with PostgreSQL. A member whose daemon is unreachable is left out, as in Patroni, unless it is the primary.
pub(super) fn members(monitoring: &Monitoring, is_paused: bool) -> Result<Value, String> {
    let status = &monitoring.status;
    if status.out_of_touch {
        let member = &status.member;
        return Err(format!(
            "{member} cannot reach a quorum and does not know the current primary. Ask another member."
        ));
    }
    let is_leader = |member: &Member| status.primary.as_ref() == Some(&member.name);
    let mut listed: Vec<&Member> = (status.members.iter())
        .filter(|it| it.role != Role::Witness && (it.state != State::NoHeartbeat || is_leader(it)))
        .collect();
    listed.sort_by_key(|member| &member.name);
    let unknown = MemberInfo::default();
    let entries = listed.into_iter().map(|member| {
        let info = monitoring.members.iter().find(|info| info.name == member.name).unwrap_or(&unknown);
        entry(member, info, is_leader(member))
    });
    let mut body = json!({ "scope": status.cluster, "members": entries.collect::<Vec<_>>() });
    if is_paused || status.paused.is_some() {
        body["pause"] = true.into();
    }
    if status.replication.commits.is_quorum() {
        body["pgfo"] = json!({ "replication": status.replication });
    }
    Ok(body)
}

pub(super) fn entry(member: &Member, info: &MemberInfo, is_leader: bool) -> Value {
    let role = match info.sync_role {
        _ if is_leader => "leader",
        SyncRole::Sync => "sync_standby",
        SyncRole::Quorum => "quorum_standby",
        SyncRole::Async => "replica",
    };
    let state = match member.state {
        _ if member.rejoin.is_some() => "creating replica",
        State::Streaming => STREAMING,
        // A diverged standby has no lag, and finds nothing in the archive.
        State::NotStreaming if info.has_restore_command && member.lag_bytes.is_some() => IN_ARCHIVE_RECOVERY,
        // Only the primary is listed without a heartbeat, and a member reaches its PostgreSQL.
        State::NotStreaming | State::Running | State::NoHeartbeat => "running",
        State::NoAnswerYet if is_leader => "running",
        State::NoAnswerYet => "starting",
        State::NotAnswering | State::StoppedSealed => "stopped",
        State::Unidentified => "unknown",
    };
    let timeline = member.timeline.or(info.primary_timeline);
    let mut entry = json!({
        "name": member.name,
        "role": role,
        "state": state,
        "api_url": info.http_url.as_ref().map(|url| format!("{url}/patroni")),
        "host": info.host,
        "port": info.port,
        "timeline": timeline,
    });
    if !info.tags.is_empty() {
        entry["tags"] = json!(info.tags);
    }
    add_pending_restart(&mut entry, &info.pending_restart);
    if !is_leader {
        let is_standby =
            member.role == Role::Standby && matches!(member.state, State::Streaming | State::NotStreaming);
        add_positions(&mut entry, member, is_standby && timeline.is_some());
    }
    entry
}

fn add_positions(entry: &mut Value, member: &Member, is_measured: bool) {
    let parse = |text: &Option<String>| text.as_ref()?.parse::<Lsn>().ok().filter(|_| is_measured);
    let replayed = parse(&member.replay_lsn);
    let received = parse(&member.receive_lsn).max(replayed);
    let primary = received.zip(member.lag_bytes).map(|(lsn, lag)| Lsn(lsn.0.saturating_add(lag)));
    for (prefix, lsn) in [("", received), ("receive_", received), ("replay_", replayed)] {
        let lag = primary.zip(lsn).map(|(primary, lsn)| primary.bytes_since(lsn));
        entry[format!("{prefix}lsn")] =
            lsn.map_or_else(|| "unknown".to_owned(), |lsn| lsn.to_string()).into();
        entry[format!("{prefix}lag")] = lag.map_or_else(|| "unknown".into(), Value::from);
    }
}

/// Returns this member's settings under Patroni's names. A witness lacks most of them, so it shows those of a member with PostgreSQL.
pub(super) fn config(monitoring: &Monitoring) -> Result<Value, String> {
    let known = monitoring.members.iter().filter(|info| info.settings.is_some());
    let settings =
        known.min_by_key(|info| info.name != monitoring.status.member).and_then(|info| info.settings);
    let settings = settings.ok_or("No member with PostgreSQL has reported its settings yet.")?;
    let seconds = |duration: Nanos| duration.0.div_ceil(1_000_000_000);
    let mut body = json!({
        "ttl": seconds(settings.lease_duration),
        "loop_wait": seconds(settings.heartbeat_interval),
        "retry_timeout": seconds(settings.heartbeat_timeout),
        "maximum_lag_on_failover": settings.lag_max.unwrap_or(i64::MAX.unsigned_abs()),
        "synchronous_mode": false,
        "failsafe_mode": false,
        "postgresql": {
            "use_pg_rewind": settings.rewinds,
            "remove_data_directory_on_rewind_failure": settings.rebuilds,
        },
    });
    let commits = monitoring.status.replication.commits;
    if commits.is_quorum() {
        body["synchronous_mode"] = "quorum".into();
        body["synchronous_mode_strict"] = (commits.policy == Some(Policy::Strict)).into();
        body["synchronous_node_count"] = commits.standbys.into();
    }
    if monitoring.status.pause.is_some() {
        body["pause"] = true.into();
    }
    Ok(body)
}

/// Returns a row of `/history`. Only a promotion under pgfo gets a time, because the history file of an earlier one may exist only as a
/// later copy.
pub(super) fn history_row(switch: &TimelineSwitch) -> Value {
    match (switch.time, &switch.promoted) {
        (Some(at), Some(member)) => json!([switch.ended, switch.at, switch.reason, time::iso(at), member]),
        _ => json!([switch.ended, switch.at, switch.reason]),
    }
}
