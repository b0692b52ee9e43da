//! `pgfo adopt --others-are-gone` and `--replace-history`: describes the consequences and prepares the request for the core,
//! which decides (O1, O2). This module also builds the faults and refusals that point the operator to these commands (O3).

use super::adoption::{already_primary, missing_wal, under_way};
use super::adoption_loss;
use super::goal::Prepared;
use super::membership::in_force;
use crate::health::other_data::has_other_data;
use crate::member_list::unknown;
use crate::settings;
use pgfo_api::adoption::Plan;
use pgfo_api::requests::Primary;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::{Announcement, Capability, MemberId, NoAdoption, OperatorRequest};
use pgfo_postgres::{BeforeAdoption, before_adoption};
use pgfo_story::{listed, no_adoption};
use pgfo_system::control::{Adoption, ControlError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for asking each member's PostgreSQL whether it is a primary. The query to a lost host takes the full timeout.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns this member once its forced adoption is complete, and an error if an ordinary election made it the primary instead.
pub(super) fn adopted(
    asked: &Adoption,
    view: &MemberView,
    config: &Config,
) -> Result<Option<Primary>, ControlError> {
    let leads =
        view.leadership.tenure == Some(view.announced_term()) && view.lease_is_valid() && view.is_writable();
    let pending =
        view.adoption.sole_survivor || view.adoption.changed.is_some() || view.pauses.paused.is_some();
    let is_complete =
        leads && !pending && (is_alone(view) || !asked.others_gone) && members_apply(view, config);
    let (name, term) = (&asked.name, view.announced_term());
    if is_complete && asked.replace_history && !has_begun_history(view) {
        return Err(ControlError::new(
            "history-continues",
            format!(
                "{name} has won an ordinary election in term {term}, so the history was not replaced, and its \
                 data may include WAL from the other members"
            ),
            "if that data is correct, no action is needed; otherwise run `pgfo pause`, restore the data, and repeat this command",
        ));
    }
    Ok(is_complete.then(|| Primary { primary: name.clone(), term: term.0 }))
}

/// Returns whether the history begins with this member's data. Either no member was ever promoted, as after the loss of all event
/// logs, or this member has replaced the history, and no other member has been the primary since.
fn has_begun_history(view: &MemberView) -> bool {
    let winners = || view.winners.history.iter().rev();
    winners().all(|it| it.forked.is_none())
        || winners().take_while(|it| it.primary == view.me()).any(Announcement::replaces_history)
}

fn is_alone(view: &MemberView) -> bool {
    view.settings.others().all(|m| view.has_left(m))
}

/// Returns whether this process uses the member list that is in force. Otherwise it is about to apply that list.
fn members_apply(view: &MemberView, config: &Config) -> bool {
    config.membership.is_by(view.membership.listed.as_ref().map(|listed| &listed.list))
}

/// Prepares a forced adoption, and describes its consequences.
pub(super) async fn force(
    asked: &Adoption,
    view: &MemberView,
    config: &Config,
) -> Result<Prepared, ControlError> {
    let name = &asked.name;
    let Some(member) = config.membership.id_of(name) else { return Err(unknown(name, config)) };
    if member != view.me() {
        let why = format!("only the daemon of {name} can examine the data that is to be adopted");
        return Err(ControlError::new("not-local", why, format!("run the command on {name}")));
    }
    if adopted(asked, view, config)?.is_some() {
        return Ok(already_primary(asked, view));
    }
    let is_promoted = view.leadership.tenure > Some(view.announced_term());
    if view.adoption.sole_survivor || is_promoted || !members_apply(view, config) {
        return Ok(under_way(asked, None, Vec::new()));
    }
    // A sole member is a quorum by itself, so no other member has to be removed.
    let removes = asked.others_gone && !is_alone(view);
    let allowed = match removes {
        true => view.may_continue_alone(asked.replace_history),
        false if !asked.replace_history && has_other_data(view, member) => Err(NoAdoption::DataChanged),
        false => view.may_replace_history(),
    };
    allowed.map_err(|why| refusal(view, why))?;
    let silent_pause = view.pause_known().filter(|pause| !removes && !view.reaches(pause.primary));
    if let Some(pause) = silent_pause.filter(|_| !asked.confirmed) {
        let paused = view.settings.name(pause.primary);
        return Err(ControlError::new(
            "paused",
            format!("the cluster is paused, and the daemon of its primary {paused} is unreachable"),
            format!(
                "start that daemon, or make sure that PostgreSQL on {paused} is stopped and stays stopped, and add \
                 --paused-primary-is-gone"
            ),
        ));
    }
    let is_older = |m: &MemberId| view.lacks(*m, Capability::ForcedAdoption);
    if let Some(older) = view.settings.others().find(is_older).filter(|_| !removes) {
        let why = format!("{} runs a release that cannot replace the history", view.settings.name(older));
        return Err(ControlError::new("older-release", why, "upgrade pgfo there first"));
    }
    let own = query_members(view, config).await?;
    let risk = adoption_loss::risk_of_forced(view, removes);
    if let Some(risk) = risk.as_ref().filter(|_| !asked.accepts_data_loss) {
        return Err(adoption_loss::forced_refusal(view, risk));
    }
    let plan = plan(view, removes, &own, risk.as_deref());
    let list =
        removes.then(|| Arc::new(view.list_request(in_force(view, config), config.membership_digest())));
    let replace_history = asked.replace_history;
    let mut requests = vec![match list {
        list if asked.accepts_data_loss => OperatorRequest::ForceWithLoss { list, replace_history },
        Some(list) => OperatorRequest::OthersAreGone { list, replace_history },
        None => OperatorRequest::ReplaceHistory,
    }];
    // Resume only after the request above, which keeps the other members from running for election when the pause ends.
    requests.extend(silent_pause.map(|_| OperatorRequest::Resume { confirmed: true }));
    Ok(under_way(asked, Some(plan), requests))
}

/// Queries every member's PostgreSQL and returns the local answer. A primary may run on a host whose daemon is down.
pub(super) async fn query_members(
    view: &MemberView,
    config: &Config,
) -> Result<BeforeAdoption, ControlError> {
    let internal = |why: String| ControlError::new("internal", why, "see the daemon's log");
    let connectors = settings::targets(config).map_err(|why| internal(format!("{why:#}")))?.connectors;
    let deadline = Instant::now() + QUERY_TIMEOUT;
    let queries: Vec<_> = connectors
        .into_iter()
        .filter(|(member, _)| *member == view.me() || !view.has_left(*member))
        .map(|(member, connector)| (member, actix::spawn(before_adoption(connector, deadline))))
        .collect();
    let mut own = None;
    for (member, query) in queries {
        match query.await.map_err(|why| internal(why.to_string()))? {
            Ok(answer) if member == view.me() => own = Some(answer),
            Ok(answer) if !answer.in_recovery => {
                return Err(refusal(view, NoAdoption::PrimaryLives { member }));
            }
            // A stopped or lost PostgreSQL is what the operator expects here.
            Ok(_) | Err(_) => {}
        }
    }
    own.ok_or_else(|| refusal(view, NoAdoption::PostgresNotReady))
}

fn plan(view: &MemberView, removes: bool, own: &BeforeAdoption, risk: Option<&str>) -> Plan {
    let me = view.settings.name(view.me());
    let others = || view.settings.others().filter(|m| !view.has_left(*m));
    let name = |m| view.settings.name(m).to_owned();
    let answer = view.answer();
    let missing = missing_wal(view, view.me());
    let mut warnings: Vec<String> = missing.iter().map(|(_, text)| text.clone()).collect();
    warnings.extend(risk.map(|risk| format!("Acknowledged commits may be lost, because {risk}.")));
    let last_commit = own.last_commit.clone().filter(|_| own.in_recovery);
    if let Some(at) = &last_commit {
        warnings.push(format!("The last transaction that {me} replayed was committed at {at}."));
    }
    let (removed, outdated): (Vec<String>, Vec<String>) = match removes {
        true => (others().map(name).collect(), Vec::new()),
        false => (Vec::new(), others().filter(|m| !view.settings.is_witness(*m)).map(name).collect()),
    };
    if removes {
        warnings.push(format!(
            "Transactions that {me} did not receive are lost, including any that the others committed after the last contact."
        ));
        warnings.push(format!(
            "The cluster removes {}. If they still run and cannot reach {me}, there will be two primaries (split brain).",
            listed(&removed)
        ));
    } else {
        warnings.push(format!("Transactions that are not in the data of {me} are lost to the cluster."));
    }
    if !outdated.is_empty() {
        warnings.push(format!(
            "The old data on {} is kept, but cannot be promoted: replace it with `pgfo rejoin NAME --rebuild`.",
            listed(&outdated)
        ));
    }
    if view.is_quorum_mode() {
        let waits = adoption_loss::strict_warning(view, 0).filter(|_| !removes);
        warnings.push(
            waits.unwrap_or_else(|| "Commits will have only one copy until a standby follows.".to_owned()),
        );
    } else if !own.synchronous_standby_names.is_empty() {
        warnings.push(format!(
            "Commits will wait for a standby, because synchronous_standby_names is '{}'. To commit without one, run \
             ALTER SYSTEM SET synchronous_standby_names = '' and reload PostgreSQL.",
            own.synchronous_standby_names
        ));
    }
    Plan {
        system_identifier: answer.map(|a| a.system_id.0.to_string()),
        lsn: answer.and_then(|a| a.lsn()).map(|lsn| lsn.to_string()),
        last_commit,
        missing_bytes: missing.map(|(bytes, _)| bytes),
        removed,
        outdated,
        may_lose_commits: risk.is_some(),
        warnings,
    }
}

pub(super) fn refusal(view: &MemberView, why: NoAdoption) -> ControlError {
    let me = view.settings.name(view.me());
    let (code, remedy) = match why {
        NoAdoption::NoPostgres => ("no-postgres", "run the command on a member with PostgreSQL".to_owned()),
        NoAdoption::DaemonImpaired => ("daemon-impaired", "`pgfo status` shows what to repair".to_owned()),
        NoAdoption::Unidentified => ("postgres-not-shown", "`pgfo status` shows what to change".to_owned()),
        NoAdoption::PrimaryLives { member } => {
            let primary = view.settings.name(member);
            ("primary-lives", format!("to discard its data, stop PostgreSQL on {primary} first"))
        }
        NoAdoption::QuorumReachable => (
            "quorum-reachable",
            format!(
                "use `pgfo adopt {me}` without --others-are-gone, and `pgfo member remove` for a lost host"
            ),
        ),
        NoAdoption::NoQuorum | NoAdoption::LogsUnregistered { .. } => (
            "no-quorum",
            "start pgfo on the other members, or add --others-are-gone if they are lost permanently"
                .to_owned(),
        ),
        NoAdoption::Duplicate => ("duplicate", "run the command on the original host".to_owned()),
        NoAdoption::MayLoseCommits => {
            ("may-lose-commits", "add --accept-data-loss to give up those commits".to_owned())
        }
        NoAdoption::TooEarly => ("too-early", "wait a few seconds".to_owned()),
        NoAdoption::PostgresNotReady => (
            "postgres-not-ready",
            "start it; if a restore is paused at its recovery target, run SELECT pg_wal_replay_resume()"
                .to_owned(),
        ),
        NoAdoption::DataChanged => ("data-changed", "add --replace-history to adopt that data".to_owned()),
    };
    ControlError::new(code, no_adoption(&view.settings, why), remedy)
}
