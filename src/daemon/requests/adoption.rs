//! The daemon's side of `pgfo adopt`: checks whether the request can be accepted now, and otherwise returns a remedy. It
//! decides no election.

use super::adoption_loss;
use super::goal::{self, Goal, Prepared};
use crate::calls::Calls;
use crate::certificate::Peers;
use crate::health::instances::is_primary;
use crate::health::other_data::{has_other_data, other_data_refusal};
use crate::member_list::{known, unknown};
use pgfo_actors::postgres_of;
use pgfo_api::adoption::{Answer, Plan};
use pgfo_api::requests::{Primary, Receipt};
use pgfo_config::{Config, members_file};
use pgfo_core::MemberView;
use pgfo_events::{Lsn, MemberId, OperatorRequest, PostgresState, Refusal, Unelectable, Verdict};
use pgfo_story::grouped;
use pgfo_system::control::{Adoption, ControlError};
use pgfo_system::runbook::Heading;

/// Prepares the request that the named member runs for election in the next term.
pub(super) async fn adopt(
    asked: &Adoption,
    view: &MemberView,
    config: &Config,
    peers: &Peers,
    calls: &Calls,
) -> Result<Prepared, ControlError> {
    let (name, confirmed) = (asked.name.as_str(), asked.confirmed);
    let Some(member) = config.membership.id_of(name) else { return Err(unknown(name, config)) };
    if has_other_data(view, member) {
        return Err(other_data_refusal(view, member));
    }
    if let Some(primary) = view.primary().filter(|p| is_primary(view, *p)) {
        let term = view.announced_term();
        if primary == member {
            return Ok(already_primary(asked, view));
        }
        if view.primary_status.verdict == Verdict::Reachable {
            let lives = view.settings.name(primary);
            return Err(ControlError::new(
                "primary-lives",
                format!(
                    "{lives} is the primary of term {term} and is reachable, so the members will not vote for another primary"
                ),
                format!("for a planned change of primary, run `pgfo switchover --to {name}`"),
            ));
        }
    }
    if let Some(pause) = view.pauses.paused.filter(|_| !confirmed) {
        let paused = view.settings.name(pause.primary);
        if view.holds_planned_pause() {
            return Err(ControlError::new(
                "paused",
                "the cluster is paused",
                "end the pause with `pgfo resume`",
            ));
        }
        return Err(ControlError::new(
            "paused",
            format!("the cluster is paused while the daemon of its primary {paused} is stopped"),
            format!(
                "start the daemon of {paused}; if that is not possible, make sure that no PostgreSQL process remains \
                 there and that none will start, then add --paused-primary-is-gone"
            ),
        ));
    }
    if let Some(why) = unremembered(member, view).or_else(|| unlike(view, config, peers)) {
        return Err(why);
    }
    if let Err(Refusal::PostgresUnknown { member }) = view.no_unled_writer_but(member) {
        let unseen = view.settings.name(member);
        return Err(ControlError::new(
            "postgres-unknown",
            format!("it is not known yet whether PostgreSQL on {unseen} accepts writes"),
            format!("wait until `pgfo status` shows the state of {unseen}, or stop PostgreSQL there"),
        ));
    }
    if member == view.me() && view.is_unidentified() || reports_unidentified(member, view) {
        return Err(ControlError::new(
            "postgres-not-shown",
            format!("{name} cannot verify that the PostgreSQL it connects to runs in `data_directory`"),
            format!("run `pgfo status` on {name} for the cause and the remedy"),
        ));
    }
    if let Some(why) = lags_without_logs(member, view).filter(|_| !asked.accepts_data_loss) {
        return Err(why);
    }
    let registers = view.lacks_registered_logs() || !view.before_rosters() && !view.has_joined(member);
    let is_quorum_mode = view.sync_state().is_some() || view.is_quorum_mode_on(member) && registers;
    let overrides = is_quorum_mode && asked.accepts_data_loss;
    if is_quorum_mode && !overrides {
        adoption_loss::require_lossless(member, calls).await?;
    }
    let request = if overrides || asked.accepts_data_loss && view.is_taking_over() {
        OperatorRequest::AdoptWithLoss { member, confirmed }
    } else if confirmed {
        OperatorRequest::AdoptConfirmed { member }
    } else {
        OperatorRequest::Adopt { member }
    };
    let (missing_bytes, warning) = missing_wal(view, member).unzip();
    // Q3: a proven election fetches the missing WAL, unless that WAL has no acknowledged commit.
    let warning = warning.filter(|_| overrides || view.binding_sync_state().is_none());
    let loss = adoption_loss::override_warning(view, member).filter(|_| overrides);
    let waits = adoption_loss::strict_warning(view, adoption_loss::followers(view, member));
    let may_lose_commits = loss.is_some();
    let warnings = [loss, warning, waits].into_iter().flatten().collect();
    let plan = Plan { missing_bytes, may_lose_commits, warnings, ..Plan::default() };
    // If the member's position is not known yet, a repetition of the request reports the plan. The warning of a loss cannot wait.
    let known = postgres_of(view, member).is_some_and(|p| p.in_recovery.is_some());
    Ok(under_way(asked, (known || may_lose_commits).then_some(plan), vec![request]))
}

pub(super) fn already_primary(asked: &Adoption, view: &MemberView) -> Prepared {
    let term = Some(view.announced_term().0);
    Prepared::only(Receipt::Adoption(Answer { asked: asked.name.clone(), primary: true, term, plan: None }))
}

/// Returns an adoption that is not complete yet. A dry run makes none of its requests.
pub(super) fn under_way(asked: &Adoption, plan: Option<Plan>, requests: Vec<OperatorRequest>) -> Prepared {
    let receipt = Receipt::Adoption(Answer { asked: asked.name.clone(), primary: false, term: None, plan });
    match asked.dry_run {
        true => Prepared::only(receipt),
        false => Prepared { receipt, requests, goal: Some(Goal::Adoption(asked.clone())) },
    }
}

/// Returns the named member once it is the primary.
pub(super) fn adopted(asked: &Adoption, view: &MemberView) -> Option<Primary> {
    let has_own_data = view.primary().is_some_and(|primary| !has_other_data(view, primary));
    goal::primary(view).filter(|primary| primary.primary == asked.name && has_own_data)
}

/// Returns how many bytes a member is behind the furthest known WAL position, and a warning that states this.
pub(crate) fn missing_wal(view: &MemberView, member: MemberId) -> Option<(u64, String)> {
    // If no log knows a primary, a running one is ahead of its last report.
    let is_comparable = |p: &PostgresState| {
        view.system_id().map_or(p.in_recovery == Some(true), |id| p.system_id == Some(id))
    };
    let own = postgres_of(view, member).filter(is_comparable)?;
    let own_end = own.received.max(own.replayed)?;
    // Q12: with quorum commit, the member first fetches what the running standbys and the WAL stores have.
    let fetched = view.settings.ids().filter(|_| view.sync_state().is_some()).filter_map(|m| {
        let runs = |p: &PostgresState| p.in_recovery == Some(true) && p.timeline == own.timeline;
        let of_standby = postgres_of(view, m).filter(runs).and_then(|p| p.received.max(p.replayed));
        let of_store = || view.sync_standing_of(m)?.stored.filter(|(begin, _)| *begin <= own_end);
        of_standby.or_else(|| Some(of_store()?.1))
    });
    let lsn = fetched.fold(own_end, Lsn::max);
    let last_reported = |m: MemberId| match m == view.me() {
        true => view.postgres_state(),
        false => view.peer(m)?.heartbeat.as_ref()?.postgres,
    };
    let of_members = view.settings.ids().filter(|m| *m != member).filter_map(|m| {
        let other = last_reported(m).filter(|p| p.system_id == own.system_id)?;
        Some((other.received.max(other.replayed)?, m))
    });
    let of_stores = view.settings.ids().filter_map(|m| Some((view.sync_standing_of(m)?.stored?.1, m)));
    let of_primary =
        view.primary_status.primary_lsn.zip(view.announced()).filter(|((term, _), a)| *term == a.term);
    let (furthest, holder) =
        of_members.chain(of_stores).chain(of_primary.map(|((_, lsn), a)| (lsn, a.primary))).max()?;
    let bytes = Some(furthest.bytes_since(lsn)).filter(|bytes| *bytes > 0)?;
    let (name, holder) = (view.settings.name(member), view.settings.name(holder));
    let after = if lsn > own_end { " once it has fetched what the reachable members have" } else { "" };
    let unless = view.announced().map_or("", |_| ", unless a reachable member or the archive has them");
    let text = format!(
        "{name} is {} bytes of WAL behind: its WAL ends at {lsn}{after}, and {holder} had reached {furthest}. The transactions \
         in between will be lost{unless}.",
        grouped(bytes)
    );
    Some((bytes, text))
}

/// E10: refuses a standby that is behind the advised member while no log knows a primary. No election fetches the difference then.
fn lags_without_logs(member: MemberId, view: &MemberView) -> Option<ControlError> {
    let best = view.adoptable(false).filter(|_| view.announced().is_none())?.member;
    let standby = |member| postgres_of(view, member).filter(|it| it.in_recovery == Some(true));
    let (own, other) = standby(member).zip(standby(best)).filter(|(a, b)| a.system_id == b.system_id)?;
    let (own_end, other_end) = (own.received.max(own.replayed)?, other.received.max(other.replayed)?);
    let (name, best) = (view.settings.name(member), view.settings.name(best));
    let why = match own.timeline.zip(other.timeline) {
        Some((own, other)) if own < other => {
            format!("it is on timeline {own}, and {best} is on timeline {other}")
        }
        _ if own_end < other_end => format!("its WAL ends at {own_end}, and {best} has reached {other_end}"),
        _ => return None,
    };
    Some(ControlError::new(
        "may-lose-commits",
        format!("{name} may lack commits: {why}"),
        format!(
            "adopt {best} as `pgfo status` advises, or give up those commits with `pgfo adopt {name} --accept-data-loss`"
        ),
    ))
}

/// I2: returns whether a member reports in its heartbeat that its PostgreSQL is unidentified.
fn reports_unidentified(member: MemberId, view: &MemberView) -> bool {
    view.heartbeat(member).is_some_and(|h| h.electable == Err(Unelectable::PostgresNotShown))
}

/// M6: refuses to adopt the first primary while the members have different member lists, because the first primary's list would
/// apply from then on.
fn unlike(view: &MemberView, config: &Config, peers: &Peers) -> Option<ControlError> {
    let own = known(&config.membership).now;
    let differs =
        |id: &MemberId| peers.says(*id, |hello| hello.members().is_some_and(|theirs| theirs.now != own));
    let other = view.settings.others().find(differs).filter(|_| view.before_rosters())?;
    let (me, other) = (view.settings.name(view.me()), view.settings.name(other));
    let file = members_file(&config.log.directory);
    Some(ControlError::new(
        "members-differ",
        format!("{me} and {other} have different member lists, and no event log shows which one is correct"),
        format!(
            "copy {} from the member with the complete list to the other member, owned by postgres; if the member \
             with the complete list has no such file, remove it on the other member; then restart pgfo there and \
             repeat the command",
            file.display()
        ),
    ))
}

/// E10: refuses to adopt the first primary while some member may have a record of an earlier primary.
fn unremembered(named: MemberId, view: &MemberView) -> Option<ControlError> {
    if !view.before_rosters() {
        return None;
    }
    match view.no_member_remembers().err()? {
        Refusal::MemberUnreachable { member } => {
            let silent = view.settings.name(member);
            Some(ControlError::new(
                "not-all-heard",
                format!(
                    "{silent} is unreachable, and may have a record of a primary that the other event logs have lost"
                ),
                format!(
                    "start the daemon of {silent}, which does not need PostgreSQL for this; if its host is lost \
                     permanently, start a daemon under that name on another host, with an empty event log. The first \
                     primary can be adopted only when all members are reachable and none has a record of an earlier \
                     primary"
                ),
            ))
        }
        Refusal::HistoryExists if named == view.me() => Some(ControlError::new(
            "history-exists",
            "this member's event log has no record of a primary, but another member's log has one",
            format!(
                "wait until the primary has registered this member's new event log (`pgfo status`), or adopt a \
                 member that has that record; see {}",
                Heading::LogsLost
            ),
        )),
        _ => None,
    }
}
