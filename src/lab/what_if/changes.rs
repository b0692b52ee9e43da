//! The requested changes: configuration keys under their usual names, and members that are silent, slow or removed. This module
//! must never accept a change and then ignore it.

use pgfo_config::{
    ATTEMPTS_MAX, Config, FailoverMode, MemberRole, PRIORITY_MAX, ReplicationPolicy, STANDBYS_MAX,
    read_duration, read_size,
};
use pgfo_core::Nanos;
use pgfo_events::{MemberId, Settings, SyncPolicy};
use pgfo_simulator::ScenarioMember;
use pgfo_system::text::closest;

/// A change of one key, for all members or for one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    /// The member that the change applies to, or `None` for all members.
    pub(super) member: Option<String>,
    /// The key, as the configuration names it.
    pub(super) key: &'static str,
    pub(super) value: Value,
}

/// The value of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Length(Nanos),
    Number(u32),
    /// A size, or `None` for no limit.
    Bytes(Option<u64>),
    /// A boolean: automatic mode, quorum mode, the strict policy, or whether the member votes.
    Flag(bool),
}

/// All requested changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    pub(super) keys: Vec<Change>,
    /// Members whose messages are dropped.
    pub(super) dropped: Vec<String>,
    /// Members whose messages are delayed.
    pub(super) delayed: Vec<(String, Nanos)>,
    /// Members that are removed from the cluster.
    pub(super) removed: Vec<String>,
    /// The changes as the user wrote them, for display.
    pub(super) asked: Vec<String>,
}

/// The type of a key's value, and the setting that the key refers to.
#[derive(Clone, Copy)]
pub(super) enum Form {
    /// A duration, with accessors for the field in the settings and in a configuration.
    Length(fn(&mut Settings) -> &mut Nanos, fn(&Config) -> Nanos),
    /// A probe timeout, which is not part of the recorded settings.
    Timeout(fn(&Config) -> Nanos),
    Attempts,
    Priority,
    Bytes,
    Mode,
    Votes,
    Quorum,
    Standbys,
    Strict,
}

/// Every key that affects decisions, or the probes on which decisions are based.
pub(super) const KEYS: [(&str, Form); 21] = [
    ("heartbeat.interval", Form::Length(|s| &mut s.heartbeat_interval, |c| c.heartbeat.interval)),
    ("heartbeat.timeout", Form::Timeout(|c| c.heartbeat.timeout)),
    ("escalation.attempts", Form::Attempts),
    ("escalation.interval", Form::Length(|s| &mut s.escalation_interval, |c| c.escalation.interval)),
    ("escalation.timeout", Form::Timeout(|c| c.escalation.timeout)),
    (
        "escalation.sign_of_life_max",
        Form::Length(|s| &mut s.sign_of_life_max, |c| c.escalation.sign_of_life_max),
    ),
    (
        "election.testimony_timeout",
        Form::Length(|s| &mut s.testimony_timeout, |c| c.election.testimony_timeout),
    ),
    ("election.rank_delay", Form::Length(|s| &mut s.rank_delay, |c| c.election.rank_delay)),
    ("election.retry_interval", Form::Length(|s| &mut s.retry_interval, |c| c.election.retry_interval)),
    ("election.freeze_timeout", Form::Length(|s| &mut s.freeze_timeout, |c| c.election.freeze_timeout)),
    ("lease.duration", Form::Length(|s| &mut s.lease_duration, |c| c.lease.duration)),
    ("fencing.reserve", Form::Length(|s| &mut s.fence_reserve, |c| c.fencing.reserve)),
    ("failover.mode", Form::Mode),
    ("failover.priority", Form::Priority),
    ("failover.lag_max", Form::Bytes),
    ("failover.promote_timeout", Form::Length(|s| &mut s.promote_timeout, |c| c.failover.promote_timeout)),
    ("failover.follow_timeout", Form::Length(|s| &mut s.follow_timeout, |c| c.failover.follow_timeout)),
    ("member.votes", Form::Votes),
    ("replication.mode", Form::Quorum),
    ("replication.standbys", Form::Standbys),
    ("replication.policy", Form::Strict),
];

impl Changes {
    /// Parses `KEY=VALUE` arguments for a cluster with these members.
    pub(super) fn parse(texts: &[String], members: &[&str]) -> Result<Self, String> {
        let mut changes = Self { asked: texts.to_vec(), ..Self::default() };
        for text in texts {
            let (key, value) = text.split_once('=').ok_or_else(|| {
                format!("{text:?} is not a valid change; write KEY=VALUE, such as lease.duration=8s")
            })?;
            let (key, value) = (key.trim(), value.trim());
            let member = |name: &str| known(name, members);
            match key {
                "drop" => changes.dropped.push(member(value)?),
                "remove" => changes.removed.push(member(value)?),
                "delay" => {
                    let (name, length) = value
                        .split_once(':')
                        .ok_or_else(|| format!("delay={value} has no duration; write delay=NAME:300ms"))?;
                    changes.delayed.push((member(name)?, read_duration(length)?));
                }
                _ => changes.keys.push(one(key, value, members)?),
            }
        }
        changes.contradict()?;
        Ok(changes)
    }

    /// Rejects two different values for one key.
    fn contradict(&self) -> Result<(), String> {
        for (at, change) in self.keys.iter().enumerate() {
            let other = self.keys[..at].iter().find(|c| (&c.member, c.key) == (&change.member, change.key));
            if other.is_some_and(|other| other.value != change.value) {
                return Err(format!("{} is given two different values; specify only one", change.key));
            }
        }
        Ok(())
    }

    /// Rejects dropping or delaying the messages of a removed member.
    pub(super) fn is_there(&self) -> Result<(), String> {
        let named = self.dropped.iter().chain(self.delayed.iter().map(|(name, _)| name));
        match named.into_iter().find(|name| self.removed.contains(name)) {
            None => Ok(()),
            Some(name) => Err(format!("cannot both remove {name} and drop or delay its messages")),
        }
    }

    /// Takes the changes from a configuration file, for a cluster that was recorded with `settings`. Members that are not in
    /// the file are removed.
    pub(super) fn take_config(&mut self, config: &Config, settings: &Settings) -> Result<(), String> {
        let names: Vec<&str> = settings.members.iter().map(|m| m.name.as_str()).collect();
        let members = config.membership.members();
        for member in members {
            known(&member.name, &names).map_err(|why| format!("member.name: {why}"))?;
            let was = settings.members.iter().find(|m| m.name == member.name);
            if was.is_some_and(|was| was.witness != (member.role == MemberRole::Witness)) {
                return Err(format!(
                    "member.role: {} had a different role in these logs, and its behavior in the new role cannot be \
                     derived; keep the recorded role",
                    member.name
                ));
            }
        }
        let is_gone = |name: &&&str| members.iter().all(|member| member.name != ***name);
        self.removed.extend(names.iter().filter(is_gone).map(|name| (*name).to_owned()));
        for (key, form) in KEYS {
            let value = match form {
                Form::Length(_, reported) | Form::Timeout(reported) => Value::Length(reported(config)),
                Form::Attempts => Value::Number(config.escalation.attempts),
                Form::Priority => Value::Number(config.failover.priority),
                Form::Bytes => Value::Bytes(config.failover.lag_max.map(|b| b.0)),
                Form::Mode => Value::Flag(config.failover.mode == FailoverMode::Automatic),
                Form::Quorum => Value::Flag(config.replication.is_quorum()),
                Form::Standbys | Form::Strict if !config.replication.is_quorum() => continue,
                Form::Standbys => Value::Number(config.replication.standbys.into()),
                Form::Strict => Value::Flag(config.replication.policy == ReplicationPolicy::Strict),
                Form::Votes => continue,
            };
            // Priorities differ from member to member. All other keys are the same in every member's file.
            let member = matches!(form, Form::Priority).then(|| config.node.name.clone());
            self.keys.push(Change { member, key, value });
        }
        for member in members {
            let (name, value) = (member.name.clone(), Value::Flag(member.votes));
            self.keys.push(Change { member: Some(name), key: "member.votes", value });
        }
        Ok(())
    }

    fn of<'a>(&'a self, member: &'a str) -> impl Iterator<Item = &'a Change> {
        self.keys.iter().filter(move |c| c.member.as_deref().is_none_or(|name| name == member))
    }

    /// Returns the new value of a key for a member, if the key is changed.
    pub(super) fn value(&self, member: &str, key: &str) -> Option<Value> {
        self.of(member).filter(|c| c.key == key).last().map(|c| c.value)
    }

    /// Changes one member's settings.
    pub(super) fn apply(&self, settings: &mut Settings) {
        let me = settings.name(settings.me).to_owned();
        for change in self.of(&me) {
            let form = KEYS.iter().find(|(key, _)| *key == change.key).map(|(_, form)| *form);
            match (form, change.value) {
                (Some(Form::Length(setting, _)), Value::Length(length)) => *setting(settings) = length,
                (Some(Form::Attempts), Value::Number(n)) => {
                    settings.escalation_attempts = u8::try_from(n).unwrap_or(u8::MAX);
                }
                (Some(Form::Priority), Value::Number(n)) => settings.priority = n,
                (Some(Form::Bytes), Value::Bytes(limit)) => settings.lag_bytes_max = limit,
                (Some(Form::Mode), Value::Flag(automatic)) => settings.automatic = automatic,
                _ => {}
            }
        }
        for member in &mut settings.members {
            if let Some(Value::Flag(votes)) = self.value(&member.name, "member.votes") {
                member.votes = votes;
            }
            member.votes &= !self.removed.contains(&member.name);
        }
    }

    /// Returns the replication policy that replaces the recorded one.
    pub(super) fn policy(&self, recorded: SyncPolicy) -> Result<SyncPolicy, String> {
        let value = |key| self.keys.iter().rfind(|change| change.key == key).map(|change| change.value);
        let (standbys, strict) = (value("replication.standbys"), value("replication.policy"));
        if !value("replication.mode").map_or(recorded.is_quorum(), |mode| mode == Value::Flag(true)) {
            return match standbys.or(strict) {
                None => Ok(SyncPolicy::default()),
                Some(_) => Err(
                    "replication.standbys and replication.policy have no effect in asynchronous mode; add \
                                replication.mode=quorum"
                        .to_owned(),
                ),
            };
        }
        let standbys = match standbys {
            Some(Value::Number(count)) => u8::try_from(count).unwrap_or(STANDBYS_MAX),
            _ => recorded.standbys.max(1),
        };
        let strict = strict.map_or(recorded.strict, |strict| strict == Value::Flag(true));
        Ok(SyncPolicy { standbys, strict, ..recorded })
    }

    /// Returns the new probe timeout, if it is changed.
    pub(super) fn probe_timeout(&self) -> Option<Nanos> {
        self.keys.iter().rev().find_map(|change| match change.value {
            Value::Length(length) if change.key.ends_with(".timeout") => Some(length),
            _ => None,
        })
    }

    /// Applies the changes to a simulated member.
    pub(super) fn apply_to_member(&self, name: &str, member: &mut ScenarioMember) {
        if let Some(Value::Flag(automatic)) = self.value(name, "failover.mode") {
            member.automatic = automatic;
        }
        if let Some(Value::Number(priority)) = self.value(name, "failover.priority") {
            member.priority = priority;
        }
        if let Some(Value::Flag(votes)) = self.value(name, "member.votes") {
            member.votes = votes;
        }
    }

    /// Returns the IDs of the members with these names.
    pub(super) fn ids(names: &[String], settings: &Settings) -> Vec<MemberId> {
        settings.ids().filter(|m| names.iter().any(|n| n == settings.name(*m))).collect()
    }
}

fn known(name: &str, members: &[&str]) -> Result<String, String> {
    if members.contains(&name) {
        return Ok(name.to_owned());
    }
    let meant =
        closest(name, members.iter().copied()).map_or(String::new(), |m| format!("; did you mean {m:?}?"));
    Err(format!("{name:?} is not a member of this cluster; the members are {}{meant}", members.join(", ")))
}

/// Returns whether `text` names the key, either in full or by its last component. `mode` alone is `failover.mode`.
fn is_named(key: &str, text: &str) -> bool {
    key == text || key != "replication.mode" && key.rsplit('.').next() == Some(text)
}

fn one(key: &str, text: &str, members: &[&str]) -> Result<Change, String> {
    let of_member = members.iter().find_map(|m| Some((*m, key.strip_prefix(*m)?.strip_prefix('.')?)));
    let (member, named) = of_member.map_or((None, key), |(member, rest)| (Some(member.to_owned()), rest));
    let found: Vec<&(&'static str, Form)> = KEYS.iter().filter(|(k, _)| is_named(k, named)).collect();
    let (key, form) = match found.as_slice() {
        [one] => *one,
        [] => {
            // In `node7.failover.priority` or `node7.priority`, the key is correct and the member name is wrong. In
            // `failovr.priority`, the key is wrong.
            let sections = || KEYS.iter().filter_map(|(k, _)| k.split('.').next());
            if let Some((name, rest)) = named.split_once('.')
                && KEYS.iter().any(|(k, _)| is_named(k, rest))
                && closest(name, sections()).is_none()
            {
                known(name, members)?;
            }
            let words = KEYS.iter().flat_map(|(k, _)| [*k, k.rsplit('.').next().unwrap_or(k)]);
            let words = words.chain(["drop", "delay", "remove"]);
            let meant = closest(named, words).map_or(String::new(), |k| format!("; did you mean {k:?}?"));
            let keys: Vec<&str> = KEYS.iter().map(|(k, _)| *k).collect();
            let keys = keys.join(", ");
            return Err(format!(
                "{named:?} is not a key that affects decisions{meant}; valid keys are {keys}"
            ));
        }
        several => {
            let names: Vec<&str> = several.iter().map(|(k, _)| *k).collect();
            return Err(format!("{named:?} is ambiguous; write one of {}", names.join(", ")));
        }
    };
    let whose = matches!(form, Form::Mode | Form::Priority | Form::Votes);
    if member.is_some() && !whose {
        return Err(format!("{key} is the same for all members; omit the member's name"));
    }
    let number = |max: u32| match text.parse::<u32>() {
        Ok(n) if n <= max => Ok(Value::Number(n)),
        _ => Err(format!("{key}={text}: the value must be an integer of at most {max}")),
    };
    let either = |yes: &str, no: &str| match text == yes || text == no {
        true => Ok(Value::Flag(text == yes)),
        false => Err(format!("{key}={text}: the value must be {yes} or {no}")),
    };
    let positive = |max: u32| match number(max)? {
        Value::Number(0) => Err(format!("{key}=0: the value must be at least 1")),
        value => Ok(value),
    };
    let value = match form {
        Form::Length(..) | Form::Timeout(_) => {
            Value::Length(read_duration(text).map_err(|why| format!("{key}={text}: {why}"))?)
        }
        Form::Attempts => positive(ATTEMPTS_MAX)?,
        Form::Standbys => positive(STANDBYS_MAX.into())?,
        Form::Priority => number(PRIORITY_MAX)?,
        Form::Bytes if text == "none" => Value::Bytes(None),
        Form::Bytes => Value::Bytes(Some(read_size(text).map_err(|why| format!("{key}={text}: {why}"))?.0)),
        Form::Mode => either("automatic", "manual")?,
        Form::Votes => either("true", "false")?,
        Form::Quorum => either("quorum", "asynchronous")?,
        Form::Strict => either("strict", "available")?,
    };
    Ok(Change { member, key, value })
}
