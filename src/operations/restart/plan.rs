//! Checks everything that can be known before the first instance is stopped (M8), and decides how the members are restarted.

use super::order::{self, Known};
use super::progress::Progress;
use crate::client::call::call;
use crate::client::exclusion::{self, Absence};
use crate::client::request::submit;
use crate::client::{ask, switchover};
use pgfo_api::call::CallError;
use pgfo_api::restart::{BELOW_PRIMARY, DescribeFailingRun, MemberLimits, QueryLimits};
use pgfo_api::status::{Role, StatusReport};
use pgfo_api::switchover::Answer;
use pgfo_config::Config;
use pgfo_host::exit::Refusal;
use pgfo_system::control::{ClientError, Command, Request};
use std::collections::BTreeMap;
use std::time::Duration;

const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The members to restart, and how.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) standbys: Vec<String>,
    pub(super) primary: Option<String>,
    /// Why the primary is restarted before the standbys, if it is.
    pub(super) primary_first: Option<String>,
    pub(super) switches_over: bool,
    /// Whether the primary is restarted in place because a switchover would empty its unlogged tables.
    pub(super) keeps_unlogged: bool,
    /// The standbys to restart that confirm commits.
    pub(super) synchronous: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    /// Returns the plan for the member `named`, or for all members. Without checks, only the strict policy refuses a restart.
    pub(super) fn new(
        config: &Config,
        progress: &Progress<'_>,
        status: &StatusReport,
        named: Option<&str>,
        request: &super::Request,
    ) -> Result<Self, Refusal> {
        let with_data = || status.members.iter().filter(|m| m.role != Role::Witness).map(|m| &m.name);
        let is_meant = |name: &&String| named.is_none_or(|named| named == *name);
        let standbys = with_data().filter(|name| status.primary.as_ref() != Some(name));
        let mut plan = Self {
            standbys: standbys.filter(is_meant).cloned().collect(),
            primary: status.primary.iter().find(is_meant).cloned(),
            ..Self::default()
        };
        for name in &plan.standbys {
            let impact = exclusion::check(config, name, Absence::Temporary)?;
            plan.synchronous.extend(impact.confirms.then(|| name.clone()));
            plan.warnings.extend(impact.warning);
        }
        let mut known = BTreeMap::new();
        for name in with_data()
            .filter(|name| plan.primary.is_some() || is_meant(name) || status.primary.as_ref() == Some(name))
        {
            match limits(config, name)? {
                Ok(limits) => _ = known.insert(name.as_str(), limits),
                Err(CallError::Refused(why)) if is_meant(&name) && !fails_sessions(config, name)? => {
                    return Err(Refusal::refused(why.to_string()));
                }
                Err(why) => plan
                    .warnings
                    .push(format!("limits such as max_connections were not compared with {name}: {why}")),
            }
        }
        let of = |name: &str| known.get_key_value(name).map(|(name, limits)| (*name, limits));
        let primary = status.primary.as_deref().and_then(of);
        let is_rolling = named.is_none() && plan.primary.is_some() && !plan.standbys.is_empty();
        plan.primary_first =
            primary.filter(|_| is_rolling).and_then(|(_, limits)| order::primary_first(limits));
        // An operator who paused the cluster wants the primary to stay where it is.
        plan.switches_over = is_rolling && status.pause.is_none() && plan.primary_first.is_none();
        let successor = if plan.switches_over {
            plan.try_switchover(config, progress, request.discards_unlogged)
        } else {
            None
        };
        if !request.checks {
            return Ok(plan);
        }
        if let Some(primary) = primary {
            let others =
                known.iter().map(|(name, limits)| (*name, limits)).filter(|(name, _)| *name != primary.0);
            let checked =
                plan.check_limits(primary, &others.collect::<Vec<_>>(), successor.as_deref().and_then(of));
            checked.map_err(|why| Refusal::refused(format!("{why}; nothing was restarted")))?;
        }
        for name in plan.standbys.iter().chain(&plan.primary) {
            check_start(config, progress, name, plan.primary_first.is_some())?;
        }
        Ok(plan)
    }

    /// Returns the members in the order of their restarts.
    pub(super) fn members(&self) -> impl Iterator<Item = &String> {
        let (first, last) =
            if self.primary_first.is_some() { (&self.primary, &None) } else { (&None, &self.primary) };
        first.iter().chain(&self.standbys).chain(last)
    }

    fn check_limits(
        &self,
        primary: Known<'_>,
        standbys: &[Known<'_>],
        successor: Option<Known<'_>>,
    ) -> Result<(), String> {
        for &standby in standbys {
            let is_restarted = self.standbys.iter().any(|name| name == standby.0);
            match (is_restarted, self.primary_first.is_some()) {
                (false, _) => order::require_standby_continues(standby, primary)?,
                (true, false) => order::require_standby_starts(standby, primary)?,
                (true, true) if standby.1.replay_paused => {
                    return Err(format!(
                        "{} cannot take over a lowered limit while its WAL replay is paused; `pgfo status` shows how to resume it",
                        standby.0
                    ));
                }
                (true, true) => {}
            }
            if is_restarted && self.primary.is_some() && !self.switches_over {
                order::require_follows(standby, primary, "primary")?;
            }
        }
        let mut all = standbys.iter().chain([&primary]);
        successor.map_or(Ok(()), |to| {
            all.try_for_each(|member| order::require_follows(*member, to, "new primary"))
        })
    }

    /// Runs the checks of the switchover, keeps their warnings, and returns the successor. A check that fails now does not end
    /// the command, because the restart of the standbys may be what fixes it.
    fn try_switchover(
        &mut self,
        config: &Config,
        progress: &Progress<'_>,
        discards_unlogged: bool,
    ) -> Option<String> {
        let drain_ms = switchover::Request::default().drain.as_millis();
        let command = Command::Switchover { to: None, drain_ms, dry_run: true, accepts_difference: false };
        let checking = || submit::<Answer>(config, command, QUERY_TIMEOUT);
        let answer = progress.during(self.primary.as_ref()?, "the checks of the switchover", checking);
        let (answer, _) = answer
            .map_err(|it| self.warnings.push(format!("the switchover could not be checked: {}", it.why)))
            .ok()?;
        if !discards_unlogged && answer.checks.iter().any(switchover::is_about_unlogged_rows) {
            (self.switches_over, self.keeps_unlogged) = (false, true);
            return None;
        }
        for check in answer.checks.iter().filter(|check| check.note || check.forbids) {
            let about =
                if check.forbids { "the switchover would be refused at present" } else { "switchover" };
            self.warnings.push(format!("{about}: {}", check.says));
        }
        answer.to
    }
}

/// Returns whether a member's PostgreSQL fails every new session. It cannot be queried, but may need the restart (I4).
fn fails_sessions(config: &Config, member: &str) -> Result<bool, Refusal> {
    Ok(matches!(call(config, member, &DescribeFailingRun {}, QUERY_TIMEOUT)?, Ok(Some(_))))
}

/// Asks a member's daemon for its limits, because the restricted role cannot read another member's configuration files. The local
/// daemon stands in for an unreachable one.
pub(super) fn limits(config: &Config, member: &str) -> Result<Result<MemberLimits, CallError>, Refusal> {
    let ask = |daemon| call(config, daemon, &QueryLimits { member: member.to_owned() }, QUERY_TIMEOUT);
    match ask(member)? {
        Err(CallError::Unreachable) => ask(&config.node.name),
        answer => Ok(answer),
    }
}

/// Asks a member to check whether its PostgreSQL would start. That check compares a standby's limits last, so with
/// `after_primary`, a failure at that step means that everything else is in order.
pub(super) fn check_start(
    config: &Config,
    progress: &Progress<'_>,
    name: &str,
    after_primary: bool,
) -> Result<(), Refusal> {
    let request = Request::CheckStart { name: name.to_owned() };
    match progress.during(name, &format!("the trial start on {name}"), || ask(config, &request)) {
        Ok(_) => Ok(()),
        Err(ClientError::Refused(why)) if after_primary && why.code == BELOW_PRIMARY => Ok(()),
        Err(why) => Err(Refusal::from(&why)),
    }
}
