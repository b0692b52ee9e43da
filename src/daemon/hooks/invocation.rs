//! Builds what a hook's process receives. Text from an event reaches it only as variables and as JSON, never in its command line.

use super::process::Invocation;
use super::repmgr;
use super::state::Job;
use pgfo_config::{Config, Hook, HookCommand};
use pgfo_set_up::network::server_of;
use serde_json::{Value, json};

/// `is_primary` is whether this member is the primary now, which may be later than the event.
pub(super) fn invocation(
    hook: Hook,
    command: &HookCommand,
    job: &Job,
    config: &Config,
    is_primary: bool,
) -> Invocation {
    let members = config.membership.members();
    let primary = members.iter().find(|member| Some(&member.name) == job.event.primary.as_ref());
    let (host, port) = primary.and_then(|primary| server_of(primary.conninfo.as_ref()?.expose())).unzip();
    let mut input = json!(job.event);
    input["hook"] = json!(hook);
    input["is_primary"] = json!(is_primary);
    input["primary_host"] = json!(host);
    input["primary_port"] = json!(port);
    let variable = |(key, value): (&String, &Value)| {
        let text = match value {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        (format!("PGFO_{}", key.to_ascii_uppercase()), text)
    };
    let mut environment: Vec<_> = input.as_object().into_iter().flatten().map(variable).collect();
    let shell = |line: String| vec!["/bin/sh".to_owned(), "-c".to_owned(), line];
    let words = match command {
        HookCommand::Shell(line) if hook == Hook::Repmgr => {
            environment.extend(repmgr::variables(&job.event, &job.name, config));
            shell(repmgr::with_references(line))
        }
        HookCommand::Shell(line) => shell(line.clone()),
        HookCommand::Words(words) => words.clone(),
    };
    Invocation { words, environment, input: format!("{input}\n") }
}
