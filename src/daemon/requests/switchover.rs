//! The daemon's side of `pgfo switchover`: checks whether a switchover is possible now, and recognizes its end. It decides
//! nothing.

use super::exclusion::Standbys;
use super::goal::{self, Delivery, Goal, Prepared, Step};
use super::switchover_checks;
use super::switchover_facts::Facts;
use crate::calls::Calls;
use crate::comparison::{Comparer, Patience, sentences};
use crate::health::readiness::{cannot_stream, finding_of, refuses_clients};
use crate::member_list::unknown;
use crate::poolers;
use crate::refusals::refusal;
use pgfo_api::comparison::Comparison;
use pgfo_api::requests::{Done, Receipt};
use pgfo_api::status::SwitchoverSeen;
use pgfo_api::switchover::{Answer, Check};
use pgfo_config::Config;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{DataVerdict, MemberId, NoSwitchover, OperatorRequest, Term, Unelectable};
use pgfo_operator::{Candidates, primary_to_switch};
use pgfo_story::{no_switchover, went_on};
use pgfo_system::control::ControlError;
use pgfo_system::finding::{self, Effect};
use std::time::Duration;
use tokio::time::Instant;

/// A standby that streams again is reported within two heartbeats: one triggers the probe, and the next carries the result.
const HEARD_HEARTBEATS: u64 = 3;
const HEARTBEAT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait for a daemon that has just started. The client waits about twice as long for the checks.
const SILENCE_WAIT_MAX: Duration = Duration::from_secs(30);
/// The longest wait for the comparison of a successor's data (G8).
const VERDICT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The operator's request.
pub(crate) struct SwitchoverRequest {
    pub(crate) to: Option<String>,
    pub(crate) drain: Nanos,
    pub(crate) dry_run: bool,
    pub(crate) accepts_difference: bool,
}

pub(super) async fn switch_over(
    request: SwitchoverRequest,
    known: impl AsyncFn() -> Result<MemberView, ControlError>,
    config: &Config,
    calls: &Calls,
    comparer: &Comparer,
) -> Result<Prepared, ControlError> {
    let named = match &request.to {
        None => None,
        Some(name) => Some(config.membership.id_of(name).ok_or_else(|| unknown(name, config))?),
    };
    let until = Instant::now() + Duration::from_nanos(HEARD_HEARTBEATS * config.heartbeat.interval.0);
    let mut view = known().await?;
    // L4: a daemon that has just started can take part in an election after the longest lease that it has ever granted.
    let silence = Duration::from_nanos(view.settings.lease_duration.0.max(view.voting.promise_longest.0));
    let able_by = (until + silence).min(Instant::now() + SILENCE_WAIT_MAX);
    let waits = |view: &MemberView| match view.successor_for(named) {
        Ok(_) => switchover_checks::has_silent_voter(view) && Instant::now() < able_by,
        Err(why) => may_pass(why) && Instant::now() < until,
    };
    while waits(&view) {
        tokio::time::sleep(HEARTBEAT_POLL_INTERVAL).await;
        view = known().await?;
    }
    let first = prepare(&request, named, &view, config, calls, comparer).await?;
    let is_unchecked = |view: &MemberView, to| view.data_verdict(to) == DataVerdict::Unchecked;
    let to = match first.goal {
        Some(Goal::Switchover { to, .. }) if is_unchecked(&view, to) => to,
        _ => return Ok(first),
    };
    // G8: the clients are still served during this wait. The checks are outdated after it.
    let until = Instant::now() + VERDICT_WAIT_MAX;
    while is_unchecked(&view, to) && Instant::now() < until {
        tokio::time::sleep(HEARTBEAT_POLL_INTERVAL).await;
        view = known().await?;
    }
    prepare(&request, named, &view, config, calls, comparer).await
}

/// Chooses the successor, and runs the checks.
async fn prepare(
    request: &SwitchoverRequest,
    named: Option<MemberId>,
    view: &MemberView,
    config: &Config,
    calls: &Calls,
    comparer: &Comparer,
) -> Result<Prepared, ControlError> {
    let primary = primary_to_switch(view).map_err(|why| refusal(view, config, why))?;
    let (to, checks) = match Candidates::of(view, named) {
        Ok(candidates) => {
            let (facts, comparison) = tokio::join!(
                Facts::gather(view, config, calls, primary, &candidates.members),
                comparer.compare(Patience::BRIEF)
            );
            let checker = Checker { view, primary, request, facts, calls, comparison: &comparison };
            let (to, checks) = checker.choose(&candidates).await;
            (Some(to), checks)
        }
        Err(why) => (None, vec![Check::forbids("successor", no_switchover(&view.settings, &why))]),
    };
    let begins = !request.dry_run && checks.iter().all(|check| !check.forbids);
    let name = |m: MemberId| view.settings.name(m).to_owned();
    let term = view.announced_term().0;
    let last = last_seen(view).map(|seen| seen.id);
    let (primary, outage_ms) = (name(primary), None);
    let receipt =
        Receipt::Switchover(Answer { primary, to: to.map(name), term, checks, last, begins, outage_ms });
    let Some(to) = to.filter(|_| begins) else { return Ok(Prepared::only(receipt)) };
    let asked = if request.accepts_difference {
        OperatorRequest::SwitchOverWithDifference { to: Some(to), drain: request.drain }
    } else {
        OperatorRequest::SwitchOver { to: Some(to), drain: request.drain }
    };
    Ok(Prepared::new(receipt, asked, Goal::Switchover { term: Term(term), to, last }))
}

/// Runs the checks for the possible successors.
struct Checker<'a> {
    view: &'a MemberView,
    primary: MemberId,
    request: &'a SwitchoverRequest,
    facts: Facts,
    calls: &'a Calls,
    comparison: &'a Comparison,
}

impl Checker<'_> {
    /// Returns the best candidate that passes the checks, or else the best one, together with its checks.
    async fn choose(&self, candidates: &Candidates) -> (MemberId, Vec<Check>) {
        let preferred = candidates.preferred;
        let lags = candidates.members.iter().map(|member| (*member, self.facts.lag_of(*member))).collect();
        let name = |member| self.view.settings.name(member);
        let mut refused: Vec<(MemberId, Vec<Check>)> = Vec::new();
        let mut chosen = None;
        for to in candidates.ranked(self.view, &pgfo_operator::Facts { lags, ..Default::default() }) {
            let checks = self.checks(to).await;
            if checks.iter().all(|check| !check.forbids) {
                chosen = Some((to, checks));
                break;
            }
            refused.push((to, checks));
        }
        let (to, mut checks) = match chosen {
            Some(chosen) => chosen,
            None if refused.is_empty() => (preferred, self.checks(preferred).await),
            None => refused.remove(0),
        };
        for (other, theirs) in &refused {
            let own = theirs.iter().find(|check| check.forbids && !checks.contains(check));
            let why = own.map(|check| format!("{} was not chosen: {}", name(*other), check.says));
            checks.extend(why.map(|why| Check::note("choice", why)));
        }
        if to != preferred && refused.iter().all(|(other, _)| *other != preferred) {
            let why = format!(
                "{} was not chosen, because it is further behind or does not answer",
                name(preferred)
            );
            checks.push(Check::note("choice", why));
        }
        (to, checks)
    }

    /// Returns all checks for a switchover to `to`. Append a new check here.
    async fn checks(&self, to: MemberId) -> Vec<Check> {
        let Self { view, primary, request, facts, calls, comparison } = self;
        let name = view.settings.name(to);
        let mut checks = vec![match cannot_stream(view, to) {
            true => Check::forbids("successor", format!("{name} does not stream from the primary")),
            false => Check::fine("successor", format!("{name} is streaming and can be promoted")),
        }];
        if view.settings.is_in_maintenance(to) {
            let text = format!(
                "{name} is in maintenance: choose another standby, or run `pgfo maintenance end {name}`"
            );
            checks.push(Check::forbids("maintenance", text));
        }
        checks.extend(data_check(view, to, request.accepts_difference));
        checks.extend(switchover_checks::election(view, to));
        checks.extend(switchover_checks::votes(view, *primary, to));
        checks.extend(switchover_checks::commits(view, *primary, to));
        add_readiness_findings(view, *primary, to, &mut checks);
        let comparison = sentences::without_refusals(comparison, refuses_clients(view, *primary));
        checks.extend(sentences::checks(&comparison, view.settings.name(*primary), name));
        checks.extend(facts.checks(view, to, request.drain));
        checks.extend(poolers::switchover_checks(calls, view, (*primary, to), request.dry_run).await);
        checks
    }
}

/// G8: returns what the comparison of the successor's data says, unless no difference is known.
fn data_check(view: &MemberView, to: MemberId, accepts_difference: bool) -> Option<Check> {
    let name = view.settings.name(to);
    Some(match view.data_verdict(to) {
        DataVerdict::Unrefuted => return None,
        DataVerdict::Unchecked => Check::note(
            "data",
            format!(
                "the data of {name} has not been compared with the primary's since it was rewound, copied, upgraded or recovered; a \
                 switchover waits up to {} s for the result, and then proceeds without it",
                VERDICT_WAIT_MAX.as_secs()
            ),
        ),
        DataVerdict::Differs if accepts_difference => Check::note(
            "data",
            format!("a comparison has found a difference in the data of {name}, which you have accepted"),
        ),
        DataVerdict::Differs => {
            Check::forbids("data", no_switchover(&view.settings, &NoSwitchover::DataDiffers { member: to }))
        }
    })
}

/// A switchover is done when a later term has a primary that acknowledges commits. It may be another member than `to`.
pub(super) fn step(
    term: Term,
    to: MemberId,
    last: Option<u64>,
    delivery: Delivery,
    view: &MemberView,
) -> Step {
    if delivery == Delivery::Accepted
        && let Some(SwitchoverSeen { id, given_up: Some(why), .. }) = last_seen(view)
        && Some(id) != last
    {
        return Step::refused(why);
    }
    match goal::primary(view).filter(|primary| primary.term > term.0) {
        Some(primary)
            if view.sync_state().is_some() && !Standbys::of(view).is_some_and(|it| it.acknowledges()) =>
        {
            Step::Waiting(format!(
                "{} was promoted, but its commits wait for a standby; see `pgfo status`",
                primary.primary
            ))
        }
        Some(primary) => Step::done(Done::Primary(primary)),
        None => Step::Waiting(format!(
            "{} is not the primary yet, but may still be promoted; see `pgfo status`",
            view.settings.name(to)
        )),
    }
}

/// Returns whether the refusal may be temporary, because the standby or its daemon was started a moment ago.
const fn may_pass(why: NoSwitchover) -> bool {
    matches!(
        why,
        NoSwitchover::NoOtherStandby
            | NoSwitchover::NotStreaming { .. }
            | NoSwitchover::NotElectable {
                why: Unelectable::PostgresDown | Unelectable::Unsettled | Unelectable::LineageUnknown,
                ..
            }
    )
}

/// Returns the switchover that is in progress, or was recently aborted.
pub(crate) fn last_seen(view: &MemberView) -> Option<SwitchoverSeen> {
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
        for found in all.filter(|found| !found.hint) {
            let check = finding::Check::of(found);
            let text = format!("{}: {found}", view.settings.name(member));
            // A switchover is a remedy for a primary that cannot hold the virtual address, or whose storage fails.
            let is_remedy = matches!(
                check,
                finding::Check::Vip | finding::Check::ChecksumFailures | finding::Check::DiskFull
            ) && member == primary;
            // It must also be possible to leave a primary that refuses clients, whose other checks then fail too.
            let is_symptom =
                member == primary && refuses_clients(view, primary) && check.effect() == Effect::NoSwitchover;
            let is_shared = check == finding::Check::ReadOnly
                && finding_of(view, primary, &[finding::Check::ClientWrites]).is_some();
            match if is_remedy || is_symptom || is_shared { Effect::Noted } else { check.effect() } {
                // The primary has just had a trial start, and the successor keeps running.
                Effect::NoStart if check == finding::Check::LogUnwritable && member == to => {
                    checks.push(Check::note(check.name(), text))
                }
                Effect::NoStart if check == finding::Check::NextStart => {
                    checks.extend((member == to).then(|| Check::note(check.name(), text)))
                }
                Effect::NoPromotion(_)
                | Effect::NoReconfiguration
                | Effect::NoStart
                | Effect::NoCommits(_)
                | Effect::NoSwitchover => {
                    checks.push(Check::forbids("foreseen", text));
                }
                Effect::Noted => checks.push(Check::note(check.name(), text)),
                Effect::Ignored => {}
            }
        }
    }
}
