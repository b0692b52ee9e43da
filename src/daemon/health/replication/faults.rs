//! The faults and the hints of quorum commit.

use super::commits::{Confirmations, is_paused};
use super::election::{unusable, would_await};
use crate::health::names;
use crate::health::readiness::finding_of;
use pgfo_api::status::HealthFault;
use pgfo_core::MemberView;
use pgfo_core::instances::postgres_of;
use pgfo_events::{Fencing, MemberId, SyncObstacle, SyncPolicy, SyncRule};
use pgfo_story::{sync_obstacle, sync_rule};
use pgfo_system::finding::Check;
use pgfo_system::runbook::Heading;

/// What the daemon remembers about quorum commit beyond the view.
#[derive(Clone, Debug, Default)]
pub(crate) struct SyncSeen {
    /// The kinds of faults that have lasted longer than an ordinary change of the synchronous standbys takes.
    pub(crate) lasting: Vec<Heading>,
    /// The members that the primary has taken out of the synchronous standbys for planned work.
    pub(crate) excluded: Vec<MemberId>,
    pub(crate) unproven: Option<pgfo_operator::Unproven>,
}

/// Returns the members that have joined and have not been removed.
fn members(view: &MemberView) -> impl Iterator<Item = MemberId> {
    view.settings.ids().filter(|member| !view.has_left(*member) && !view.is_awaited(*member))
}

/// Returns the members other than the primary that have a copy of the WAL, or are meant to have one.
fn standbys(view: &MemberView) -> impl Iterator<Item = MemberId> {
    let keeps_wal = |member: MemberId| {
        let last = view.peer(member).and_then(|peer| peer.heartbeat.as_ref()).map(|it| &it.extensions.sync);
        match member == view.me() {
            true => view.settings.keeps_wal(),
            false => {
                last.is_some_and(|it| it.version.number > 0 && it.obstacle != Some(SyncObstacle::KeepsNoWal))
            }
        }
    };
    members(view).filter(move |member| {
        let has_wal =
            !view.settings.is_witness(*member) || view.is_synchronous(*member) || keeps_wal(*member);
        has_wal && view.primary() != Some(*member) && !view.is_passive(*member)
    })
}

/// Returns whether a member confirms commits unless it has a fault or work is planned on it.
pub(crate) fn is_meant_to_confirm(view: &MemberView, member: MemberId) -> bool {
    use SyncObstacle::{Cascades, Delayed, FsyncOff, OptedOut};
    let obstacle = view.sync_standing_of(member).and_then(|it| it.obstacle);
    standbys(view).any(|standby| standby == member)
        && view.votes(member)
        && !matches!(obstacle, Some(OptedOut | FsyncOff | Delayed | Cascades))
}

/// Returns the faults of a cluster whose primary works, the most severe first.
pub(crate) fn with_primary(view: &MemberView, primary: MemberId, excluded: &[MemberId]) -> Vec<HealthFault> {
    let mut found = Vec::new();
    let mut add =
        |heading, what: Option<String>| found.extend(what.map(|what| HealthFault::new(heading, what)));
    if let Some(seen) = Confirmations::of(view, Some(primary)) {
        add(Heading::CommitsWait, commits_wait(view, &seen, excluded));
        add(
            Heading::CopiesMissing,
            copies_missing(view, &seen, excluded).or_else(|| copies_in_one_location(view, &seen, excluded)),
        );
        add(Heading::FailoverWouldWait, failover_would_wait(view, &seen, primary));
        let unfenced = || {
            "fencing.mode is \"off\", so a former primary may go on acknowledging commits that its successor lacks; \
             set fencing.mode = \"guard\" on all members"
                .to_owned()
        };
        add(Heading::GuaranteeAtRisk, (view.settings.fencing == Fencing::Off).then(unfenced));
    }
    add(Heading::ModeNotInForce, not_in_force(view));
    found
}

/// Returns why a member does not confirm commits, as a clause whose subject is that member.
fn why_not_confirming(
    view: &MemberView,
    seen: &Confirmations<'_>,
    member: MemberId,
    excluded: &[MemberId],
) -> &'static str {
    let (standing, postgres) = (view.sync_standing_of(member), postgres_of(view, member));
    let streams_as =
        view.readiness_of(member).map(|it| it.streams_as.as_str()).filter(|name| !name.is_empty());
    let has_other_name = streams_as
        .is_some_and(|name| !name.eq_ignore_ascii_case(view.settings.name(member)))
        || view.settings.ids().any(|it| finding_of(view, it, &[Check::SyncName]).is_some());
    match standing.as_ref().map(|it| it.obstacle) {
        _ if !view.votes(member) => "it has no vote",
        _ if view.settings.is_in_maintenance(member) => "it is in maintenance",
        _ if excluded.contains(&member) => "work is planned on it",
        None => "its daemon is unreachable",
        _ if postgres.is_some_and(|it| !it.alive) => "its PostgreSQL is not running",
        Some(Some(why)) => sync_obstacle(why),
        _ if postgres.is_some_and(|it| !it.streaming) => "it does not stream",
        _ if view.is_second_choice(member, seen.state.primary) => "it is in the primary's location",
        _ if has_other_name && !seen.keeping_up.contains(&member) => {
            "the primary receives no confirmations under its name"
        }
        _ => "it has not caught up with the primary yet",
    }
}

/// Returns, for each standby that does not confirm, a clause with the reason.
fn reasons(view: &MemberView, seen: &Confirmations<'_>, excluded: &[MemberId]) -> Vec<String> {
    let reason = |member| {
        let why = why_not_confirming(view, seen, member, excluded);
        format!("{} does not confirm commits, because {why}", view.settings.name(member))
    };
    standbys(view).filter(|member| !seen.confirms(*member)).map(reason).collect()
}

fn commits_wait(view: &MemberView, seen: &Confirmations<'_>, excluded: &[MemberId]) -> Option<String> {
    let unmet = seen.unmet.as_ref()?;
    let primary = view.primary()?;
    let name = view.settings.name(primary);
    let sessions = super::waiting::sessions(seen.waiting);
    if unmet.count() == 0 {
        return Some(format!(
            "commits wait on {name}{sessions}: a change of synchronous_standby_names has not taken effect there; if \
             this lasts, check that the checkpointer of its PostgreSQL is running"
        ));
    }
    let remedy = if view.sync_standing_of(primary).is_none() {
        format!("start the daemon of {name}, which manages the setting")
    } else if seen.state.policy.strict {
        "bring a standby back, or accept fewer copies with `pgfo replication quorum --policy available`"
            .to_owned()
    } else {
        format!("{name} goes on with fewer standbys as soon as a quorum has recorded that")
    };
    let why = [reasons(view, seen, excluded), vec![remedy]].concat().join("; ");
    Some(format!("commits wait on {name}{sessions}: {}; {why}", sync_rule(&view.settings, unmet)))
}

fn copies_missing(view: &MemberView, seen: &Confirmations<'_>, excluded: &[MemberId]) -> Option<String> {
    let figures = seen.figures();
    let (copies, configured) = (figures.copies?, figures.copies_configured());
    // Without the paused primary's daemon, its setting may be unknown.
    let is_unknown = || is_paused(view) && view.sync_standing_of(seen.state.primary).is_none();
    // A new cluster has no second member yet that could take over or keep a copy.
    let is_single = !seen.state.policy.strict && members(view).count() == 1;
    if copies >= configured || is_unknown() || is_single {
        return None;
    }
    let primary = view.settings.name(seen.state.primary);
    let mut parts = vec![match copies {
        1 => format!(
            "each commit has only 1 copy instead of {configured}, so a failover would have to wait for {primary}"
        ),
        _ => format!("each commit has only {copies} copies instead of {configured}"),
    }];
    parts.extend(reasons(view, seen, excluded));
    parts.push(match members(view).filter(|member| is_meant_to_confirm(view, *member)).count() {
        0 => "add a standby with `pgfo invite`, or run `pgfo replication asynchronous`".to_owned(),
        able if able < usize::from(figures.standbys) => {
            format!("add a standby with `pgfo invite`, or run `pgfo replication quorum --standbys {able}`")
        }
        _ if standbys(view).any(|member| view.settings.is_in_maintenance(member)) => {
            "a standby counts again once its maintenance is over and it has caught up".to_owned()
        }
        _ => "a standby counts again once it streams and has caught up".to_owned(),
    });
    Some(parts.join("; "))
}

/// Q15: reports that the primary's neighbors suffice to confirm a commit.
fn copies_in_one_location(
    view: &MemberView,
    seen: &Confirmations<'_>,
    excluded: &[MemberId],
) -> Option<String> {
    let is_neighbor = |member: &MemberId| view.is_neighbor(*member, seen.state.primary);
    let neighbors = seen.rule.standbys().iter().copied().filter(is_neighbor).count();
    let location = view
        .settings
        .location(seen.state.primary)
        .filter(|_| neighbors >= usize::from(seen.rule.count().max(1)))?;
    let what = format!(
        "all copies of a commit may be in location {location}, although replication.confirm is \"other-location\""
    );
    let remedy = match standbys(view).any(|member| view.votes(member) && !is_neighbor(&member)) {
        true => "a standby in another location counts again once it streams and has caught up",
        false => {
            "add a voter with data or WAL in another active location, or run `pgfo replication quorum --confirm any`"
        }
    };
    Some([vec![what], reasons(view, seen, excluded), vec![remedy.to_owned()]].concat().join("; "))
}

/// The state "primary alone" is reported as missing copies, or as a pause. Without a standby, there is no election that could wait.
fn failover_would_wait(view: &MemberView, seen: &Confirmations<'_>, primary: MemberId) -> Option<String> {
    members(view).find(|member| *member != primary && !view.settings.is_witness(*member))?;
    let needed = would_await(view, |_| false).filter(|_| seen.state.rule != SyncRule::ALONE)?;
    let reason = |member: &MemberId| {
        Some(format!(
            "an election could not use the WAL of {}, because {}",
            view.settings.name(*member),
            unusable(view, *member)?
        ))
    };
    let why: Vec<String> = needed.iter().filter(|member| **member != primary).filter_map(reason).collect();
    let has_postgres = needed.iter().any(|member| *member != primary && !view.settings.is_witness(*member));
    let receiver = if has_postgres { "PostgreSQL" } else { "daemon" };
    // A witness that still receives WAL has the second copy of each commit.
    let remedy = if !has_postgres && needed.iter().all(|member| *member == primary || view.reaches(*member)) {
        "bring a standby back, and let it catch up".to_owned()
    } else {
        format!("bring that member back, or stop its {receiver} so that commits no longer depend on it")
    };
    Some(format!(
        "if {} failed now, no standby would take over, because an acknowledged commit may be only on {}; {}; {remedy}",
        view.settings.name(primary),
        names(view, &needed),
        why.join("; ")
    ))
}

fn policy_words(policy: SyncPolicy) -> String {
    let name = if policy.strict { "strict" } else { "available" };
    let name = if policy.other_location { &format!("{name}, other-location") } else { name };
    match policy.standbys {
        0 => "asynchronous replication".to_owned(),
        1 => format!("quorum commit with 1 standby ({name})"),
        count => format!("quorum commit with {count} standbys ({name})"),
    }
}

fn policy_in_force(view: &MemberView) -> SyncPolicy {
    let edition = view.quorum_commit.policy().edition;
    view.binding_sync_state().map_or(SyncPolicy { edition, ..SyncPolicy::default() }, |state| state.policy)
}

/// Returns the data members whose configuration differs from the policy in force.
fn differing(view: &MemberView) -> impl Iterator<Item = (MemberId, SyncPolicy)> {
    let in_force = policy_in_force(view);
    members(view)
        .filter(|member| !view.settings.is_witness(*member))
        .filter_map(|member| Some((member, view.sync_standing_of(member)?.policy)))
        .filter(move |(_, policy)| !policy.agrees_with(in_force))
}

/// A member that has missed a command cannot change the policy, so it gets only a hint.
fn not_in_force(view: &MemberView) -> Option<String> {
    let in_force = policy_in_force(view);
    let current = || differing(view).filter(|(_, policy)| policy.edition >= in_force.edition);
    let (_, wanted) = current().max_by_key(|(_, policy)| policy.edition)?;
    let with: Vec<MemberId> = current().filter(|(_, it)| it.agrees_with(wanted)).map(|(m, _)| m).collect();
    let (switches_on, needs_all) = (!in_force.is_quorum(), wanted.edition == in_force.edition);
    let reason = |member: MemberId| {
        let name = view.settings.name(member);
        let (must_support, must_agree) =
            (switches_on && view.votes(member), needs_all && !view.settings.is_witness(member));
        match view.sync_standing_of(member) {
            None if !must_support && !must_agree => None,
            None => Some(format!("{name} is unreachable: start its daemon")),
            Some(it) => (must_agree && !it.policy.agrees_with(wanted))
                .then(|| format!("{name} is configured for {}", policy_words(it.policy))),
        }
    };
    let command = if wanted.is_quorum() { "quorum" } else { "asynchronous" };
    let mut parts = vec![format!(
        "{} is configured on {}, but {} is in force",
        policy_words(wanted),
        names(view, &with),
        policy_words(in_force)
    )];
    parts.extend(members(view).filter_map(reason));
    parts.push(format!("`pgfo replication {command}` sets the mode on all members"));
    Some(parts.join("; "))
}

/// Returns the hints. `faults` are those of the status, whose reasons the hints do not repeat.
pub(crate) fn hints(
    view: &MemberView,
    primary: Option<MemberId>,
    excluded: &[MemberId],
    faults: &[HealthFault],
) -> Vec<String> {
    let in_force = policy_in_force(view);
    let outdated = differing(view).filter(|(_, policy)| policy.edition < in_force.edition).map(|(member, policy)| {
        let (name, own, in_force) = (view.settings.name(member), policy_words(policy), policy_words(in_force));
        format!("{name} is still configured for {own}, which is ignored, because a later command chose {in_force}")
    });
    let mut hints: Vec<String> = outdated.collect();
    let Some(seen) = Confirmations::of(view, primary) else { return hints };
    if primary.is_some() {
        let is_new = |reason: &String| !faults.iter().any(|fault| fault.what.contains(reason.as_str()));
        hints.extend(reasons(view, &seen, excluded).into_iter().filter(is_new));
    } else if !standbys(view).any(|member| member == view.me() && !view.settings.is_witness(member))
        && !faults.iter().any(|fault| fault.heading() == Some(Heading::MemberNeeded))
    {
        hints.push(
            "only a standby that has every acknowledged commit is elected; if none takes over, `pgfo status` on a \
             standby names the member that it waits for"
                .to_owned(),
        );
    }
    hints
}
