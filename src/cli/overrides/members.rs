//! Asks all members about their overrides, and gives them new ones.

use crate::call::{call, concurrently};
use crate::report::{Key, Report};
use pgfo_api::call::{Call, CallError};
use pgfo_api::overrides::{InForce, Inspect, Inspected, Offer};
use pgfo_config::{Config, Member, Overrides};
use pgfo_host::exit::{Exit, Refusal};
use serde_json::{Value, json};
use std::time::Duration;

const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);
const OFFER_TIMEOUT: Duration = Duration::from_secs(20);

/// This limit keeps a witness from using up the editions.
const MISSED_EDITIONS_MAX: u32 = 1000;

/// The shared JSON keys of `pgfo timing` and `pgfo replication`.
pub(super) const KEYS: &[Key] = &[Key::Changed, Key::Warnings, Key::Error];

/// The replies of all members.
pub(super) struct Replies<'a>(pub(super) Vec<(&'a Member, Result<Inspected, CallError>)>);

type Outcomes<'a, T> = Vec<(&'a Member, Result<T, CallError>)>;

fn visible_to(member: &Member, overrides: &Overrides) -> Overrides {
    if member.conninfo.is_some() { overrides.clone() } else { overrides.clone().for_witness() }
}

/// Calls the members that have not been removed.
fn call_members<C: Call<Reply: Send>>(
    config: &Config,
    request: impl Fn(&Member) -> C + Sync,
    within: Duration,
) -> Result<Outcomes<'_, C::Reply>, Refusal> {
    let members: Vec<&Member> = config.membership.members().iter().filter(|member| !member.removed).collect();
    concurrently(&members, |member| Ok((member, call(config, &member.name, &request(member), within)?)))
        .into_iter()
        .collect()
}

/// Returns the members that could take over by themselves. An invited or a passive one receives the overrides when it connects.
pub(super) fn joined_data_members(config: &Config) -> Result<Vec<String>, Refusal> {
    let listed = crate::member::members(config).map_err(|why| Refusal::from(&why))?;
    let active = listed.members.into_iter().filter(|it| !listed.passive.contains(&it.member.location));
    let joined = active.filter(|it| it.registered || it.member.votes).map(|it| it.member);
    Ok(joined.filter(|it| !it.removed && it.conninfo.is_some()).map(|it| it.name).collect())
}

/// Asks one member how it is.
pub(super) fn inspect_one(config: &Config, member: &str) -> Result<Result<Inspected, CallError>, Refusal> {
    call(config, member, &Inspect { proposed: None }, INSPECT_TIMEOUT)
}

impl<'a> Replies<'a> {
    /// Asks all members how they are, or how they would be with `proposed`.
    pub(super) fn collect(config: &'a Config, proposed: Option<&Overrides>) -> Result<Self, Refusal> {
        let request = |member: &Member| Inspect { proposed: proposed.map(|it| visible_to(member, it)) };
        call_members(config, request, INSPECT_TIMEOUT).map(Self)
    }

    pub(super) fn answered(&self) -> impl Iterator<Item = (&'a Member, &Inspected)> {
        self.0.iter().filter_map(|(member, reply)| Some((*member, reply.as_ref().ok()?)))
    }

    /// Returns the newest overrides that any data member has. A witness could report values of its own choice (K5).
    pub(super) fn overrides(&self) -> Overrides {
        let data = self.answered().filter(|(member, _)| member.conninfo.is_some());
        data.fold(Overrides::default(), |newest, (_, it)| newest.merged(&it.overrides))
    }

    /// Returns the highest edition of an override. Only a witness may know that of a data member which is down.
    pub(super) fn edition(&self, of: fn(&Overrides) -> u32) -> u32 {
        let highest = self.answered().map(|(_, it)| of(&it.overrides)).max().unwrap_or(0);
        highest.min(of(&self.overrides()).saturating_add(MISSED_EDITIONS_MAX))
    }

    pub(super) fn primary(&self) -> Option<(&'a Member, &Inspected, &InForce)> {
        self.answered().find_map(|(member, it)| Some((member, it, it.in_force.as_ref()?)))
    }

    /// Refuses unless a majority of the voters has answered. The other members could have a newer override otherwise.
    pub(super) fn require_majority(&self) -> Result<(), Refusal> {
        let voters = self.0.iter().filter(|(member, _)| member.has_vote()).count();
        if self.answered().filter(|(member, _)| member.has_vote()).count() > voters / 2 {
            return Ok(());
        }
        let silent =
            self.0.iter().filter_map(|(it, reply)| Some(format!("{}: {}", it.name, reply.as_ref().err()?)));
        let silent = silent.collect::<Vec<_>>().join("; ");
        Err(Refusal::refused(format!(
            "nothing was changed, because no majority of the voters answered ({silent})"
        )))
    }

    /// K7: refuses unless every data member has answered. One that has missed a change could take over without it, because no
    /// witness passes it on.
    pub(super) fn require_data_members(&self, config: &Config) -> Result<(), Refusal> {
        let joined = joined_data_members(config)?;
        let Some((member, Err(why))) =
            self.0.iter().find(|(it, reply)| reply.is_err() && joined.contains(&it.name))
        else {
            return Ok(());
        };
        let name = &member.name;
        Err(Refusal::refused(format!(
            "nothing was changed, because {name} could take over without the change ({why}): start its daemon, or run \
             `pgfo member remove {name}`"
        )))
    }

    /// Refuses if a member could not apply the proposed overrides.
    pub(super) fn require_no_obstacle(&self) -> Result<(), Refusal> {
        let obstacles = self.0.iter().filter_map(|(member, reply)| match reply {
            Ok(inspected) => Some(format!("\n  {}: {}", member.name, inspected.obstacle.as_ref()?)),
            Err(CallError::Refused(why)) => Some(format!("\n  {}: {why}", member.name)),
            Err(_) => None,
        });
        match obstacles.collect::<String>() {
            none if none.is_empty() => Ok(()),
            list => Err(Refusal::refused(format!("nothing was changed:{list}"))),
        }
    }

    /// Adds a table with one row for each member, and the key `members` with `value` for each of them.
    pub(super) fn list<const N: usize>(
        &self,
        report: &mut Report,
        header: [&str; N],
        cells: impl Fn(&Inspected) -> [String; N],
        value: impl Fn(&Inspected) -> Value,
    ) {
        let mut rows = vec![("MEMBER", Ok(header.map(str::to_owned)))];
        let mut members = Vec::new();
        for (member, reply) in &self.0 {
            rows.push((&member.name, reply.as_ref().map(&cells)));
            let mut entry = reply.as_ref().map_or_else(|why| json!({ "error": why.to_string() }), &value);
            entry["name"] = member.name.as_str().into();
            members.push(entry);
        }
        let name_width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        let width = |at: usize| {
            rows.iter().filter_map(|(_, it)| Some(it.as_ref().ok()?[at].len())).max().unwrap_or(0)
        };
        for (name, row) in &rows {
            let rest = match row {
                Ok(cells) => {
                    (0..N).map(|at| format!("{:1$}", cells[at], width(at))).collect::<Vec<_>>().join("  ")
                }
                Err(why) => format!("({why})"),
            };
            report.lines.push(format!("{name:name_width$}  {}", rest.trim_end()));
        }
        report.set("members", members);
    }
}

/// Gives all members the overrides. Returns whether the `needed` members, and each other member that is running, have applied them.
pub(super) fn offer(
    config: &Config,
    overrides: &Overrides,
    needed: &[String],
    report: &mut Report,
) -> Result<bool, Refusal> {
    let unknown = |why: String| Refusal { exit: Exit::Unknown, why };
    let replies =
        call_members(config, |member| Offer { overrides: visible_to(member, overrides) }, OFFER_TIMEOUT)
            .map_err(|refusal| unknown(format!("{}; run the command again", refusal.why)))?;
    let mut is_complete = true;
    for (member, reply) in &replies {
        let name = &member.name;
        is_complete &= reply.is_ok() || !needed.contains(name);
        report.warnings.extend(reply.as_ref().err().map(|why| match why {
            CallError::Unreachable => {
                format!("{name} is unreachable, and receives the change when it connects")
            }
            CallError::TimedOut | CallError::Refused(_) | CallError::Unsupported => {
                is_complete = false;
                format!("{name} has not applied the change: {why}")
            }
        }));
    }
    match replies.iter().any(|(_, reply)| reply.is_ok()) {
        true => Ok(is_complete),
        false => Err(unknown("no member has confirmed the change; run the command again".to_owned())),
    }
}

/// Returns where a member's value comes from.
pub(super) fn source(is_overridden: bool, file: impl std::fmt::Display) -> String {
    if is_overridden { format!("command (file: {file})") } else { "file".to_owned() }
}
