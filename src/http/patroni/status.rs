//! Builds the body of `/patroni` and of the health checks. A key that does not apply is left out, because monitors test for its presence.

use super::member::{Member, PATRONI_VERSION};
use super::time;
use pgfo_api::details::{PendingValue, SyncRole, WalSender};
use pgfo_events::Lsn;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) fn body(member: &Member) -> Value {
    let mut body = json!({ "state": member.state().0, "role": member.role() });
    match member.sync_role() {
        SyncRole::Sync => body["sync_standby"] = true.into(),
        SyncRole::Quorum => body["quorum_standby"] = true.into(),
        SyncRole::Async => {}
    }
    if let Some(state) = member.replication_state() {
        body["replication_state"] = state.into();
    }
    let server = member.server();
    if let Some(answer) = member.answer() {
        let position = |lsn: Option<Lsn>| lsn.map_or(0, |lsn| lsn.0);
        body["postmaster_start_time"] = time::spaced(answer.postmaster_started).into();
        body["timeline"] = json!(answer.timeline);
        body["xlog"] = match answer.in_recovery {
            true => json!({
                "received_location": position(answer.lsn()),
                "replayed_location": position(answer.replayed),
                "replayed_timestamp": server.and_then(|server| server.replayed_at).map(time::spaced),
                "paused": server.is_some_and(|server| server.is_replay_paused),
            }),
            false => json!({ "location": position(answer.lsn()) }),
        };
    }
    if let Some(server) = server {
        body["server_version"] = server.version.into();
        if !server.wal_senders.is_empty() {
            body["replication"] = server.wal_senders.iter().map(replication).collect();
        }
        add_pending_restart(&mut body, &server.pending_restart);
    }
    if let Some(system_id) = member.known.system_id {
        body["database_system_identifier"] = system_id.0.to_string().into();
    }
    if !member.known.tags.is_empty() {
        body["tags"] = json!(*member.known.tags);
    }
    if member.known.is_paused {
        body["pause"] = true.into();
    }
    if member.is_unlocked() {
        body["cluster_unlocked"] = true.into();
    }
    let version = PATRONI_VERSION.map(|part| part.to_string()).join(".");
    body["dcs_last_seen"] = member.quorum_seen.into();
    body["patroni"] = json!({ "version": version, "scope": member.scope, "name": member.name });
    body["pgfo"] = json!({ "version": env!("CARGO_PKG_VERSION") });
    if let Some(commits) = member.known.commits {
        body["pgfo"]["replication"] = json!(commits);
    }
    body
}

pub(super) fn add_pending_restart(body: &mut Value, settings: &BTreeMap<String, PendingValue>) {
    if !settings.is_empty() {
        body["pending_restart"] = true.into();
        body["pending_restart_reason"] = json!(settings);
    }
}

fn replication(sender: &WalSender) -> Value {
    json!({
        "usename": sender.usename,
        "application_name": sender.application_name,
        "client_addr": sender.client_addr,
        "state": sender.state,
        "sync_state": sender.sync_state,
        "sync_priority": sender.sync_priority,
    })
}
