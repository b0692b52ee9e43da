//! The daemon's side of `pgfo switchover`: checks whether a switchover is possible now, and recognizes its end. It decides
//! nothing.

use super::goal::{self, Delivery, Goal, Prepared, Step};
use super::switchover_checks::Seen;
use crate::actors::{LOWER_SETTING, postgres_of};
use crate::config::Config;
use crate::control::ControlError;
use crate::core::{BootNanos, MemberView, Nanos};
use crate::daemon::api::requests::{Done, Receipt};
use crate::daemon::api::status::SwitchoverSeen;
use crate::daemon::api::switchover::{Answer, Check};
use crate::daemon::health::components::POOLER;
use crate::daemon::health::instances::is_primary;
use crate::daemon::member_list::unknown;
use crate::daemon::settings;
use crate::events::{MemberId, NoSwitchover, OperatorRequest, Term, Unelectable};
use crate::postgres::{before_switchover, prospects};
use crate::story::{no_switchover, went_on};
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for the queries to the PostgreSQL instances.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// A standby that streams again is reported within two heartbeats: one triggers the probe, and the next carries the result.
const HEARD_HEARTBEATS: u64 = 3;
const HEARTBEAT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long `pgfo status` reports a refused switchover.
const REPORTED_FOR: Nanos = Nanos::from_millis(60_000);

/// The operator's request.
pub(crate) struct SwitchoverRequest {
    pub(crate) to: Option<String>,
    pub(crate) drain: Nanos,
    pub(crate) dry_run: bool,
}

pub(super) async fn switch_over(
    request: SwitchoverRequest,
    known: impl AsyncFn() -> Result<MemberView, ControlError>,
    config: &Config,
) -> Result<Prepared, ControlError> {
    let named = match &request.to {
        None => None,
        Some(name) => Some(config.membership.id_of(name).ok_or_else(|| unknown(name, config))?),
    };
    let until = Instant::now() + Duration::from_nanos(HEARD_HEARTBEATS * config.heartbeat.interval.0);
    let mut view = known().await?;
    while view.successor_for(named).is_err_and(may_pass) && Instant::now() < until {
        tokio::time::sleep(HEARTBEAT_POLL_INTERVAL).await;
        view = known().await?;
    }
    let view = &view;
    let Some(primary) = view.primary().filter(|p| is_primary(view, *p)) else {
        return Err(ControlError::new(
            "no-primary",
            "cannot switch over, because there is no primary",
            "`pgfo status` shows why; electing a new primary does not require a switchover",
        ));
    };
    let mut checks = Vec::new();
    let to = match view.successor_for(named) {
        Ok(to) => Some(to),
        Err(why) => {
            checks.push(Check::forbids("successor", no_switchover(&view.settings, &why)));
            None
        }
    };
    if let Some(to) = to {
        checks.push(Check::fine(
            "successor",
            format!("{} is streaming and can be promoted", view.settings.name(to)),
        ));
        add_readiness_findings(view, primary, to, &mut checks);
        checks.extend(
            asked(view, config, primary, to, request.drain).await.unwrap_or_else(|check| vec![check]),
        );
    }
    let begins = !request.dry_run && checks.iter().all(|check| !check.forbids);
    let name = |m: MemberId| view.settings.name(m).to_owned();
    let term = view.announced_term().0;
    let last = last_seen(view).map(|seen| seen.id);
    let receipt =
        Receipt::Switchover(Answer { primary: name(primary), to: to.map(name), term, checks, last, begins });
    let Some(to) = to.filter(|_| begins) else { return Ok(Prepared::only(receipt)) };
    let asked = OperatorRequest::SwitchOver { to: Some(to), drain: request.drain };
    Ok(Prepared::new(receipt, asked, Goal::Switchover { term: Term(term), to, last }))
}

/// A switchover is done when a later term has a primary, which may be another member than `to`.
pub(super) fn step(
    term: Term,
    to: MemberId,
    last: Option<u64>,
    delivery: Delivery,
    view: &MemberView,
) -> Step {
    let seen = match delivery {
        Delivery::Unconfirmed => None,
        // A refusal would have come under the request's ID, so the one in the view belongs to another request.
        Delivery::Accepted => begun(view),
        Delivery::Unanswered => last_seen(view).filter(|_| view.successor().is_none()),
    };
    if let Some(why) = seen.filter(|seen| Some(seen.id) != last).and_then(|seen| seen.given_up) {
        return Step::refused(why);
    }
    match goal::primary(view).filter(|primary| primary.term > term.0) {
        Some(primary) => Step::done(Done::Primary(primary)),
        None => Step::Waiting(format!(
            "{} is not the primary yet, but may still be promoted; see `pgfo status`",
            view.settings.name(to)
        )),
    }
}

/// Returns whether the refusal may be temporary, because the standby was restarted a moment ago.
const fn may_pass(why: NoSwitchover) -> bool {
    matches!(
        why,
        NoSwitchover::NoOtherStandby
            | NoSwitchover::NotStreaming { .. }
            | NoSwitchover::NotElectable { why: Unelectable::PostgresDown | Unelectable::Unsettled, .. }
    )
}

/// Returns the last switchover, for as long as a client may still ask for its outcome.
pub(crate) fn last_seen(view: &MemberView) -> Option<SwitchoverSeen> {
    let refused = view.leadership.refused_switchover.as_ref().map(|refused| SwitchoverSeen {
        id: refused.at.0,
        to: None,
        given_up: Some(no_switchover(&view.settings, &refused.why)),
    });
    let is_notified = |seen: &SwitchoverSeen| view.now.nanos_since(BootNanos(seen.id)) < REPORTED_FOR.0;
    [refused.filter(is_notified), begun(view)].into_iter().flatten().max_by_key(|seen| seen.id)
}

fn begun(view: &MemberView) -> Option<SwitchoverSeen> {
    view.leadership.begun_switchover.as_ref().filter(|g| view.now < g.until).map(|g| SwitchoverSeen {
        id: g.begun.0,
        to: Some(view.settings.name(g.to).to_owned()),
        given_up: g.given_up.as_ref().map(|why| went_on(&view.settings, why)),
    })
}

/// Adds the readiness findings of the successor, and of the current primary, which has to follow the successor afterwards.
fn add_readiness_findings(view: &MemberView, primary: MemberId, to: MemberId, checks: &mut Vec<Check>) {
    for member in [to, primary] {
        let all = view.readiness_of(member).into_iter().flat_map(|f| &f.found);
        // Settings are compared separately, against the values that the former primary will restart with.
        for found in all.filter(|found| !found.hint && found.check != LOWER_SETTING) {
            let text = format!("{}: {found}", view.settings.name(member));
            // The clients of a failing pooler are cut off with or without a switchover, and the clients of the other poolers
            // need not be affected.
            let forbids = found.check != POOLER;
            checks.push(if forbids { Check::forbids("foreseen", text) } else { Check::note("pooler", text) });
        }
    }
}

/// Runs the checks that need a query to PostgreSQL. All instances are queried concurrently. The error is the check for a
/// required instance that does not answer.
async fn asked(
    view: &MemberView,
    config: &Config,
    primary: MemberId,
    to: MemberId,
    drain: Nanos,
) -> Result<Vec<Check>, Check> {
    let name = |member: MemberId| view.settings.name(member);
    let mute = |check, member, why: &dyn std::fmt::Display| {
        Check::forbids(check, format!("could not query PostgreSQL on {}: {why}", name(member)))
    };
    let connectors = settings::targets(config).map_err(|why| mute("primary", primary, &why))?.connectors;
    let connector = |check, member| {
        connectors
            .get(&member)
            .cloned()
            .ok_or_else(|| mute(check, member, &"no conninfo is configured for it"))
    };
    let streams_as = view.readiness_of(to).map(|f| f.streams_as.as_str()).filter(|name| !name.is_empty());
    let streams_as = streams_as.unwrap_or(name(to));
    let deadline = Instant::now() + QUERY_TIMEOUT;
    // A stopped instance reads its settings when it starts, and `pgfo status` reports any problem then.
    let runs = |m: &MemberId| ![primary, to].contains(m) && postgres_of(view, *m).is_some_and(|p| p.alive);
    let others = connectors.iter().filter(|(m, _)| runs(m));
    let others: Vec<_> = others.map(|(m, c)| (*m, actix::spawn(prospects(c.clone(), deadline)))).collect();
    let (old, new) = (connector("primary", primary)?, connector("successor", to)?);
    let at_primary = async {
        (before_switchover(old.clone(), streams_as, deadline).await, prospects(old, deadline).await)
    };
    let ((facts, old), successor) = tokio::join!(at_primary, prospects(new, deadline));
    let mut seen = Seen {
        primary: facts.map_err(|why| mute("primary", primary, &why))?,
        old: (name(primary), old.map_err(|why| mute("primary", primary, &why))?),
        to: (name(to), streams_as),
        successor: successor.map_err(|why| mute("successor", to, &why))?,
        others: Vec::new(),
        drain,
    };
    let mut unseen = Vec::new();
    for (member, answer) in others {
        match answer.await.map_err(|why| why.to_string()).and_then(|a| a.map_err(|why| why.to_string())) {
            Ok(other) => seen.others.push((name(member), other)),
            Err(why) => unseen.push(Check::note("settings", mute("", member, &why).says)),
        }
    }
    Ok([seen.checks(), unseen].concat())
}
