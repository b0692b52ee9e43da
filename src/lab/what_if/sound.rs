//! Checks whether a daemon would accept the changed settings, using the same code that checks a configuration file. This module
//! must never reject the settings that the recorded cluster itself had.

use super::changes::{Changes, Form, KEYS, Value};
use pgfo_config::Config;
use pgfo_core::Nanos;
use pgfo_events::{Fencing, Settings};
use std::path::Path;

/// Probe timeouts are not in the logs. Assume the longest that `heartbeat.interval` allows, but at most this default.
const TIMEOUT_MAX: Nanos = Nanos::from_millis(1_000);

/// `heartbeat.timeout` and `escalation.timeout`, which decisions do not read.
pub(crate) type Timeouts = [Nanos; 2];

fn timeouts(settings: &Settings, changes: &Changes) -> Timeouts {
    let me = settings.members.iter().find(|m| !m.witness).map_or("?", |m| m.name.as_str());
    ["heartbeat.timeout", "escalation.timeout"].map(|key| match changes.value(me, key) {
        Some(Value::Length(length)) => length,
        _ => settings.heartbeat_interval.min(TIMEOUT_MAX),
    })
}

/// Returns the first error that `pgfo daemon` would report for the changed values.
pub(super) fn would_be_taken(changes: &Changes, settings: &Settings) -> Result<(), String> {
    let before = refused(settings, timeouts(settings, &Changes::default()));
    let mut changed = settings.clone();
    changes.apply(&mut changed);
    // A removed member only loses its vote in the replay. No operator wrote that configuration, so restore the vote for the
    // check.
    for (member, recorded) in changed.members.iter_mut().zip(&settings.members) {
        member.votes |= recorded.votes && changes.removed.contains(&member.name);
    }
    let after = refused(&changed, timeouts(&changed, changes));
    after.into_iter().find(|error| !before.contains(error)).map_or(Ok(()), Err)
}

/// Returns the errors that `pgfo daemon --check` reports for these settings, each with key, problem and remedy.
pub(crate) fn refused(settings: &Settings, timeouts: Timeouts) -> Vec<String> {
    match Config::parse(Path::new("--what-if"), &as_file(settings, timeouts)) {
        Ok(_) => Vec::new(),
        Err(errors) => {
            let findings = errors.errors().iter().map(|error| &error.0);
            findings.map(|found| format!("{}: {}; {}", found.key, found.problem, found.remedy)).collect()
        }
    }
}

/// Renders the settings as the configuration file of a data member. Keys that are not in the logs get values that are always
/// valid.
fn as_file(settings: &Settings, timeouts: Timeouts) -> String {
    let me = settings.members.iter().find(|m| !m.witness).map_or("?", |m| m.name.as_str());
    let fencing = match settings.fencing {
        Fencing::Guard => "guard",
        Fencing::Daemon => "daemon",
        Fencing::Off => "off",
    };
    let mut members = String::new();
    for (at, member) in settings.members.iter().enumerate() {
        let role = if member.witness { "role = \"witness\"" } else { "conninfo = \"host=127.0.0.1\"" };
        let (name, port, votes) = (&member.name, 7_001 + at, member.votes);
        members.push_str(&format!(
            "[[member]]\nname = {name:?}\naddress = \"127.0.0.1:{port}\"\nvotes = {votes}\n{role}\n"
        ));
    }
    let mut file = format!(
        "cluster.name = {:?}\nnode.name = {me:?}\nnode.run_directory = \"/run/pgfo\"\nlog.directory = \"/var/lib/pgfo\"\n\
         postgres.conninfo = \"host=/tmp\"\npostgres.data_directory = \"/data\"\npostgres.bin_directory = \"/bin\"\n\
         heartbeat.timeout = \"{}ns\"\nescalation.timeout = \"{}ns\"\nescalation.attempts = {}\nfencing.mode = {fencing:?}\n",
        settings.cluster_name(),
        timeouts[0].0,
        timeouts[1].0,
        settings.escalation_attempts,
    );
    let mut settings = settings.clone();
    for (key, form) in KEYS {
        if let Form::Length(setting, _) = form {
            file.push_str(&format!("{key} = \"{}ns\"\n", setting(&mut settings).0));
        }
    }
    file + &members
}
