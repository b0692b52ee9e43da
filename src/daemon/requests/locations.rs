//! The daemon's side of `pgfo location`: prepares the member list that changes the passive locations (M13, O4), and describes its
//! consequences. It decides nothing.

use super::adoption_loss::missing_wal;
use super::forced_adoption::query_members;
use super::goal::{Goal, Prepared, Step};
use super::membership::{in_force, members, possible};
use crate::calls::Calls;
use crate::health::names;
use crate::health::readiness::of_findings;
use crate::refusals::of_forced;
use crate::reports::Reports;
use pgfo_api::adoption::{Answer, Plan, RankSuccessors, Succession};
use pgfo_api::requests::{Done, Receipt};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_core::instances::{Diverged, divergence_of};
use pgfo_events::{ListedMember, MemberId, MemberList, NoAdoption, OperatorRequest, SyncObstacle, Term};
use pgfo_operator::{Facts, Purpose, successors, survivors};
use pgfo_postgres::Obstacle;
use pgfo_system::control::ControlError;
use std::sync::Arc;
use tokio::sync::watch;

/// Registers the handler of [`RankSuccessors`].
pub(crate) fn serve(calls: &Calls, view: watch::Receiver<MemberView>, reports: Reports) {
    calls.serve(move |_, asked: RankSuccessors| {
        std::future::ready(Ok(rank(&view.borrow(), &reports, &asked)))
    });
}

fn rank(view: &MemberView, reports: &Reports, asked: &RankSuccessors) -> Vec<String> {
    let name = |member| view.settings.name(member).to_owned();
    let archive_readers =
        view.settings.ids().filter(|member| asked.archive_readers.contains(&name(*member))).collect();
    let purpose = match asked.purpose {
        Succession::Swap => Purpose::Switchover,
        Succession::Takeover => Purpose::Takeover,
        Succession::Abandonment => Purpose::Abandonment,
    };
    let mut facts = Facts { archive_readers, ..of_findings(view) };
    // The command has just read the status, which refreshes these reports.
    let is_obstructed = |member: &MemberId| {
        reports.of(*member).obstacle.get().is_some_and(|found| found.iter().any(Obstacle::prevents_promotion))
    };
    facts.unpromotable.extend(view.settings.ids().filter(is_obstructed));
    successors(view, &facts, purpose, survivors(view, &asked.locations)).into_iter().map(name).collect()
}

pub(super) async fn set_passive(
    mut locations: Vec<String>,
    takes_over: bool,
    abandons: bool,
    dry_run: bool,
    view: &MemberView,
    config: &Config,
) -> Result<Prepared, ControlError> {
    locations.sort_unstable();
    locations.dedup();
    let mut list = view.list_request(in_force(view, config), config.membership_digest());
    list.extensions.passive.clone_from(&locations);
    if takes_over {
        list.extensions.abandons = abandons;
    } else if abandons {
        (list.extensions.takeover, list.extensions.abandons) = (view.term_above_takeovers(), false);
    }
    let goal = Goal::Passive(locations, list.extensions.takeover);
    activate(&mut list, view, |member| takes_over || view.is_passive(member));
    let mut plan = if takes_over { takeover(&list, view, config).await? } else { Plan::default() };
    if !takes_over {
        // A swap moves the votes before it moves the primary.
        possible(&list, view, |_| false)?;
    }
    if let Some((why, remedy)) = weakened_commits(&list, view) {
        if !takes_over
            && view.quorum_commit.policy().strict
            && list.voters().iter().filter(|it| view.votes(**it)).count() < view.quorum().voters
        {
            return Err(ControlError::new(
                "needed-for-commits",
                format!("replication.policy is strict, and {why}"),
                format!("run `{remedy}` first"),
            ));
        }
        plan.warnings.push(format!("The cluster will be degraded, because {why}; see `{remedy}`."));
    }
    plan.warnings.push(voters(&list, view));
    let absent = list.voters().into_iter().filter(|it| !view.reaches(*it));
    plan.warnings
        .extend(absent.map(|it| {
            format!("{} is unreachable, so a failover may be impossible.", view.settings.name(it))
        }));
    let receipt = Receipt::Adoption(Answer { plan: Some(plan), ..Answer::default() });
    let request = if takes_over { OperatorRequest::TakeOver } else { OperatorRequest::ChangeMembers };
    Ok(if dry_run { Prepared::only(receipt) } else { Prepared::new(receipt, request(Arc::new(list)), goal) })
}

/// Restores the votes and the priorities of the members that become active, if the operator had removed all of them.
fn activate(list: &mut MemberList, view: &MemberView, was_passive: impl Fn(MemberId) -> bool) {
    let passive = &list.extensions.passive;
    let joined =
        view.settings.ids().zip(&mut list.members).filter(|(id, it)| view.has_joined(*id) && !it.removed);
    let mut active: Vec<&mut ListedMember> = joined
        .filter(|(id, it)| was_passive(*id) && !passive.contains(&it.location))
        .map(|(_, it)| it)
        .collect();
    if active.iter().all(|it| !it.votes) {
        active.iter_mut().for_each(|it| it.votes = true);
    }
    if active.iter().all(|it| it.conninfo.is_none() || it.priority == Some(0)) {
        active.iter_mut().for_each(|it| it.priority = None);
    }
}

fn voters(list: &MemberList, view: &MemberView) -> String {
    let voters = list.voters();
    let data = list.members.iter().filter(|it| !it.settings().witness && !list.is_passive(it)).count();
    let limit = match voters.len() < 3 || data < 2 {
        true => {
            " They cannot fail over after the loss of a host, which needs three voters and two data members."
        }
        false => "",
    };
    format!("These members will vote: {}.{limit}", names(view, &voters))
}

/// Returns how the voters of `list` fall short of the replication settings, and the command that accepts this.
fn weakened_commits(list: &MemberList, view: &MemberView) -> Option<(&'static str, &'static str)> {
    let (policy, mut holders) = (view.sync_state()?.policy, list.voters());
    holders.retain(|it| {
        view.sync_standing_of(*it).is_none_or(|it| it.obstacle != Some(SyncObstacle::KeepsNoWal))
    });
    if holders.len() <= usize::from(policy.standbys) {
        return Some((
            "too few of the new voters can confirm commits",
            "pgfo replication quorum --policy available",
        ));
    }
    holders.iter().all(|it| view.is_neighbor(*it, holders[0])).then_some((
        "no second active location remains to confirm commits",
        "pgfo replication quorum --confirm any",
    ))
}

/// Checks a takeover, and describes what it may lose.
async fn takeover(list: &MemberList, view: &MemberView, config: &Config) -> Result<Plan, ControlError> {
    let me = view.settings.name(view.me());
    view.may_take_over(list).map_err(|why| {
        let usual = of_forced(view, why);
        let is_suspended = |member| match view.heartbeat(member) {
            Some(heard) => heard.lease_left.is_none() && heard.paused.is_none(),
            None => member == view.me() && (view.suspended().is_some() || !view.lease_is_valid()) && view.pauses.paused.is_none(),
        };
        let remedy = match why {
            // The primary of an interrupted swap has lost its voters, and is about to be fenced.
            NoAdoption::PrimaryLives { member } if view.leases() && is_suspended(member) => return of_forced(view, NoAdoption::TooEarly),
            NoAdoption::PrimaryLives { .. } => "a working primary moves with `pgfo location swap`, which loses nothing".to_owned(),
            NoAdoption::QuorumReachable => {
                format!("the voters can elect a primary; if they have no standby, run `pgfo adopt {me}`, and then `pgfo location swap`")
            }
            NoAdoption::NoQuorum => format!(
                "start pgfo on most of {}; if they are lost too, run `pgfo adopt {me} --others-are-gone`",
                names(view, &list.voters())
            ),
            NoAdoption::DataChanged => "run the command on a member that has the cluster's data".to_owned(),
            _ => return usual,
        };
        ControlError { remedy, ..usual }
    })?;
    let last_commit = if list.extensions.abandons {
        None
    } else {
        query_members(view, config).await?.map_err(|why| of_forced(view, why))?.last_commit
    };
    let (missing_bytes, missing) = match divergence_of(view, view.me()).zip(view.primary()) {
        Some((how, primary)) => (None, Some(whose_commits(view, how, primary))),
        None => missing_wal(view, view.me()).unzip(),
    };
    let replayed = last_commit
        .as_ref()
        .map(|at| format!("The last transaction that {me} replayed was committed at {at}."));
    let lost: Vec<MemberId> =
        view.settings.others().filter(|it| view.votes(*it) && view.heartbeat(*it).is_none()).collect();
    let risks = [
        (!list.extensions.abandons).then(|| "Transactions that are neither on a reachable member nor in the archive are lost, even if they were acknowledged. Their number is unknown."
            .to_owned()),
        (!lost.is_empty()).then(|| format!(
            "If {} still run or return, and cannot reach this location, there will be two primaries (split brain).",
            names(view, &lost)
        )),
    ];
    Ok(Plan {
        lsn: view.answer().and_then(|it| it.lsn()).map(|lsn| lsn.to_string()),
        warnings: missing.into_iter().chain(replayed).chain(risks.into_iter().flatten()).collect(),
        may_lose_commits: true,
        last_commit,
        missing_bytes,
        ..Plan::default()
    })
}

/// Says whose commits survive if this member, which has diverged from `primary`, is promoted.
fn whose_commits(view: &MemberView, how: Diverged, primary: MemberId) -> String {
    let (me, other) = (view.settings.name(view.me()), view.settings.name(primary));
    let [here, there] = [view.me(), primary].map(|it| view.settings.location(it).unwrap_or_default());
    let own = match how {
        Diverged::PastFork(_) => format!("the commits of location {here}"),
        Diverged::OtherTimeline => "the commits on its own timeline".to_owned(),
    };
    format!(
        "{me} has diverged from {other}. Its promotion keeps {own}, and gives up ALL that {other} in location {there} has made since the fork."
    )
}

/// A change is done when a quorum of the new voters has it, and the former voters no longer count.
pub(super) fn step(wanted: &[String], takeover: Term, view: &MemberView, config: &Config) -> Step {
    let now = members(view, config);
    if now.passive == wanted && now.settled && view.takeover_term() >= takeover {
        return Step::done(Done::Members(now));
    }
    Step::Waiting(
        now.pending_with_remedy()
            .unwrap_or_else(|| "the votes have not moved yet; repeat the command".to_owned()),
    )
}
