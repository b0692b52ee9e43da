//! Compares the answers with those that `make compare-patroni` recorded from a real Patroni, and with the documentation.

use super::checks::{Check, PATHS, Query};
use super::member::Member;
use super::{cluster, series, status};
use pgfo_api::details::{MemberInfo, PendingValue, ServerDetails, SyncRole, WalSender};
use pgfo_api::member_state::{Condition, InstanceState, Lag, MemberState};
use pgfo_config::TagValue;
use pgfo_events::{Answer, Lsn, SystemId, Timeline};
use serde_json::{Value, json};
use std::sync::Arc;

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/patroni.json");
const DOCS: &str = concat!(include_str!("../../../docs/http.md"), include_str!("../../../docs/metrics.md"));
const STATES: [&str; 10] = [
    "healthy",
    "lagging",
    "noloadbalance",
    "synchronous",
    "quorum",
    "pending restart",
    "paused",
    "archive recovery",
    "standby stopped",
    "primary stopped",
];

/// Returns the primary `a` or the standby `b` in one of the states. Each state from `pending restart` on includes those before it.
fn member(state: &str, name: &str) -> Member {
    let place = |state: &str| STATES.iter().position(|it| *it == state).unwrap();
    let (since, is_standby) = (|earlier| place(state) >= place(earlier), name == "b");
    let runs = !since(if is_standby { "standby stopped" } else { "primary stopped" });
    let (streams, lag) = (!since("archive recovery"), if state == "lagging" { 5 << 20 } else { 0 });
    let (sync_role, sync_state) = match state {
        "synchronous" => (SyncRole::Sync, "sync"),
        // Patroni writes no `ANY` for a single standby.
        "quorum" => (SyncRole::Quorum, "sync"),
        _ => (SyncRole::Async, "async"),
    };
    let answer = Answer {
        system_id: SystemId(7),
        in_recovery: is_standby,
        timeline: Some(Timeline(2)),
        received: Some(Lsn(9 << 20)),
        replayed: is_standby.then_some(Lsn((9 << 20) - lag)),
        streaming: is_standby && streams,
        receiver: is_standby && streams,
        waits_for_wal: false,
        postmaster_started: 1_700_000_000_000_001,
    };
    let sender = WalSender {
        usename: Some("replicator".to_owned()),
        application_name: Some("b".to_owned()),
        client_addr: Some("127.0.0.1".to_owned()),
        state: Some("streaming".to_owned()),
        sync_state: Some(sync_state.to_owned()),
        sync_priority: Some(i32::from(sync_role != SyncRole::Async)),
        slot: None,
    };
    let pending = PendingValue { old_value: "1000".to_owned(), new_value: "500".to_owned() };
    let pending = since("pending restart").then(|| ("max_files_per_process".to_owned(), pending));
    let server = ServerDetails {
        version: 150_004,
        replayed_at: Some(1_700_000_001_000_000),
        wal_senders: Vec::from_iter((!is_standby && streams).then_some(sender)),
        has_restore_command: !streams,
        pending_restart: pending.into_iter().collect(),
        ..ServerDetails::default()
    };
    let mut tags = if is_standby { json!({ "rack": "b", "weight": 3, "ssd": true }) } else { json!({}) };
    if is_standby && state == "noloadbalance" {
        tags["noloadbalance"] = true.into();
    }
    let condition = if runs { Condition::Running } else { Condition::Stopped };
    Member {
        scope: "main".to_owned(),
        name: name.to_owned(),
        is_witness: false,
        is_primary: runs && !is_standby,
        postmaster_runs: runs,
        daemon_is_connected: true,
        daemon_is_current: true,
        quorum_seen: 1_700_000_002,
        known: MemberState {
            tags: Arc::new(serde_json::from_value(tags).unwrap()),
            system_id: Some(answer.system_id),
            is_paused: since("paused"),
            reaches_quorum: true,
            other_is_primary: Some(is_standby && !since("primary stopped")),
            postgres: Some(InstanceState {
                condition,
                answer: runs.then_some(answer),
                is_replica: runs && is_standby,
            }),
            server: runs.then(|| Arc::new(server)),
            lag: (runs && is_standby).then_some(Lag { received: 0, replayed: lag }),
            sync_role: runs.then_some(sync_role),
            ..MemberState::default()
        },
    }
}

fn passes(member: &Member, target: &str) -> bool {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    Check::of(path).is_some_and(|check| check.passes(member, &Query::parse(query)))
}

/// Returns those of the paths that pass.
fn passing(member: &Member, paths: &str) -> String {
    paths.split(' ').filter(|path| passes(member, path)).collect::<Vec<_>>().join(" ")
}

/// Replaces each value of `ours` by its type where the recording has only a type.
fn shape(ours: &mut Value, recorded: &Value) {
    match (&mut *ours, recorded.as_str()) {
        (Value::Object(all), _) => all.iter_mut().for_each(|(key, value)| shape(value, &recorded[key])),
        (Value::Array(all), _) => {
            all.iter_mut().enumerate().for_each(|(at, value)| shape(value, &recorded[at]))
        }
        (Value::Number(_), Some("<int>")) => *ours = recorded.clone(),
        (Value::String(text), Some("<str>")) if text != "unknown" => *ours = recorded.clone(),
        _ => {}
    }
}

/// Returns the series as they are recorded, with `n` for a value other than 0 where the recording has it.
fn series_shape(text: &str, recorded: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let word = |lines: &[&str]| {
        let (name, kind) = lines[1].strip_prefix("# TYPE patroni_").unwrap().split_once(' ').unwrap();
        let (labeled, value) = lines[2].split_once(' ').unwrap();
        assert!(labeled.starts_with(&format!("patroni_{name}{{scope=\"main\",name=\"")), "{labeled}");
        let varies = value != "0" && recorded.split(' ').any(|word| word == format!("{name}:{kind}=n"));
        (name.to_owned(), format!("{name}:{kind}={}", if varies { "n" } else { value }))
    };
    let mut words: std::collections::BTreeMap<_, _> = lines.chunks(3).map(word).collect();
    // The recorded Patroni 4 no longer has this series.
    assert_eq!(words.remove("master"), Some(words["primary"].replace("primary", "master")));
    words.into_values().collect::<Vec<_>>().join(" ")
}

/// Returns the entry of a member in `/cluster`.
fn listed(member: &Member) -> Value {
    let (answer, text) = (member.answer(), |lsn: Option<Lsn>| lsn.map(|lsn| lsn.to_string()));
    let (role, state) = match answer {
        None => ("down", "not answering"),
        Some(answer) if !answer.in_recovery => ("primary", "running"),
        Some(answer) => ("standby", if answer.streaming { "streaming" } else { "not streaming" }),
    };
    let status = json!({
        "name": member.name, "role": role, "state": state, "timeline": 2, "votes": true, "location": "", "passive": false,
        "receive_lsn": text(answer.and_then(|it| it.received)),
        "replay_lsn": text(answer.and_then(|it| it.replayed)),
        "lag_bytes": answer.map(|_| 0),
    });
    let server = member.server().cloned().unwrap_or_default();
    let info = MemberInfo {
        host: Some("127.0.0.1".to_owned()),
        port: Some(5432),
        http_url: Some("http://127.0.0.1:8008".to_owned()),
        sync_role: member.sync_role(),
        tags: (*member.known.tags).clone(),
        pending_restart: server.pending_restart,
        has_restore_command: server.has_restore_command,
        ..MemberInfo::default()
    };
    cluster::entry(&serde_json::from_value(status).unwrap(), &info, member.is_primary)
}

#[test]
fn the_answers_are_those_of_patroni() {
    let recorded: Value = serde_json::from_slice(&std::fs::read(RECORDED).unwrap()).unwrap();
    for (state, (at, name)) in STATES.into_iter().flat_map(|state| [(state, (0, "a")), (state, (1, "b"))]) {
        let (member, theirs) = (member(state, name), &recorded[format!("{state} {name}")]);
        assert_eq!(passing(&member, recorded["paths"].as_str().unwrap()), theirs["passes"], "{state} {name}");
        if !member.is_running() {
            // The bodies of a stopped instance differ as documented.
            let body = status::body(&member);
            assert_eq!((&body["state"], &listed(&member)["lag"]), (&json!("stopped"), &json!("unknown")));
            continue;
        }
        let mut body = status::body(&member);
        body.as_object_mut().unwrap().remove("pgfo").unwrap();
        shape(&mut body, &theirs["/patroni"]);
        assert_eq!(body, theirs["/patroni"], "{state} {name}");
        let series = theirs["/metrics"].as_str().unwrap();
        assert_eq!(series_shape(&series::text(&member), series), series, "{state} {name}");
        let (mut entry, theirs) = (listed(&member), &recorded[format!("{state} /cluster")]["members"][at]);
        shape(&mut entry, theirs);
        assert_eq!(entry, *theirs, "{state} {name}");
    }
}

#[test]
fn a_check_fails_if_what_it_asks_is_unknown_or_unsafe() {
    let paths = "/leader /replica /replica?lag=1GB /replica?replication_state=streaming /sync /async /health /liveness \
         /readiness";
    let changed = |name, change: fn(&mut Member)| {
        let mut member = member("synchronous", name);
        change(&mut member);
        passing(&member, paths)
    };
    let diverged = changed("b", |it| it.known.postgres.as_mut().unwrap().is_replica = false);
    assert_eq!(diverged, "/health /liveness");
    let frozen = changed("b", |it| it.known.postgres.as_mut().unwrap().condition = Condition::Unknown);
    assert_eq!(frozen, "/liveness");
    assert_eq!(changed("b", |it| it.postmaster_runs = false), "/liveness");
    assert_eq!(changed("a", |it| it.is_primary = false), "/health /liveness", "its lease has ended");
    let without_daemon = changed("b", |it| {
        (it.daemon_is_connected, it.daemon_is_current, it.known.lag, it.known.sync_role) =
            (false, false, None, None);
    });
    assert_eq!(without_daemon, "/replica /async /health");
    let witness = changed("b", |it| (it.is_witness, it.known.postgres) = (true, None));
    assert_eq!(witness, "/liveness /readiness");
    assert_eq!(passing(&Member::default(), paths), "", "the daemon has published nothing yet");
}

#[test]
fn parameters_are_decoded_and_only_the_first_segment_makes_a_check() {
    let mut member = member("archive recovery", "b");
    Arc::make_mut(&mut member.known.tags)
        .insert("data center".to_owned(), TagValue::Text("Köln&co".to_owned()));
    assert!(passes(
        &member,
        "/replica?tag_data+center=K%C3%B6ln%26co&replication_state=in%20archive%20recovery"
    ));
    assert!(!passes(&member, "/replica?replication_state=streaming") && !passes(&member, "/replica?lag=-1"));
    for path in [
        "/patroni",
        "/cluster",
        "/history",
        "/config",
        "/metrics",
        "/status",
        "/status/primary",
        "/read-only-async",
    ] {
        assert!(!super::is_health_check(path), "{path}");
    }
}

#[test]
fn a_witness_has_no_series_about_postgres() {
    let text = series::text(&Member { is_witness: true, ..Member::default() });
    assert!(text.contains("patroni_dcs_last_seen{") && !text.contains("patroni_postgres"), "{text}");
}

#[test]
fn the_documentation_lists_every_check_and_series() {
    let in_first_column = |heading: &str, prefix: &str| {
        let section = DOCS.split_once(heading).unwrap().1.split("\n#").next().unwrap();
        let cells = section.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next());
        let mut names: Vec<&str> =
            cells.flat_map(|cell| cell.split('`')).filter(|it| it.starts_with(prefix)).collect();
        names.sort_unstable();
        names
    };
    let mut paths = PATHS.map(|(path, _)| path);
    paths.sort_unstable();
    assert_eq!(in_first_column("\n### Health checks\n", "/"), paths);
    let text = series::text(&Member::default());
    let mut names: Vec<&str> =
        text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
    names.sort_unstable();
    assert_eq!(in_first_column("\n## Patroni's metrics\n", "patroni_"), names);
}
