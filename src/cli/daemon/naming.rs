//! `pgfo adopt`: whether the operator's word can be taken now, and if not, what to do. It passes the word on and decides no
//! election.

use super::certificate::Peers;
use super::forcing::{has_other_data, other_data_refusal};
use super::members::known;
use super::seen::is_primary;
use crate::actors::{Observer, postgres_of};
use crate::cli::adopt::Plan;
use crate::config::{Config, members_file};
use crate::control::ControlError;
use crate::core::MemberView;
use crate::events::{MemberId, Observation, OperatorRequest, Refusal, Unelectable, Verdict};
use crate::runbook::Heading;
use crate::story::grouped;
use crate::text::closest;
use serde_json::json;

/// Says that nobody has that name, and who may be meant.
pub(super) fn unknown(name: &str, config: &Config) -> ControlError {
    let names = config.membership.members().iter().map(|m| m.name.as_str());
    let remedy = match closest(name, names) {
        Some(near) => format!("did you mean {near}?"),
        None => "see the [[member]] sections of the configuration".to_owned(),
    };
    ControlError::new("unknown-member", format!("there is no member {name}"), remedy)
}

/// Asks the named member to stand for the next term, unless it leads already: `{"primary":true}`. A dry run has no `daemon`.
pub(super) async fn adopt(
    name: &str,
    vouched: bool,
    view: &MemberView,
    config: &Config,
    peers: &Peers,
    daemon: Option<&Observer>,
) -> Result<serde_json::Value, ControlError> {
    let Some(member) = config.membership.id_of(name) else { return Err(unknown(name, config)) };
    if has_other_data(view, member) {
        return Err(other_data_refusal(view, member));
    }
    if let Some(primary) = view.primary().filter(|p| is_primary(view, *p)) {
        let term = view.announced_term();
        if primary == member {
            return Ok(json!({ "asked": name, "primary": true, "term": term.0 }));
        }
        if view.verdict == Verdict::Reachable {
            let lives = view.settings.name(primary);
            return Err(ControlError::new(
                "primary-lives",
                format!(
                    "{lives} is the primary of term {term}, and answers: nobody votes for another beside it"
                ),
                format!("to have it give over on purpose, `pgfo switchover --to {name}`"),
            ));
        }
    }
    if let Some(pause) = view.paused.filter(|_| !vouched) {
        let paused = view.settings.name(pause.primary);
        if view.holds_planned_pause() {
            return Err(ControlError::new("paused", "the cluster is paused", "`pgfo resume` ends it"));
        }
        return Err(ControlError::new(
            "paused",
            format!("the cluster is paused while the daemon of its primary {paused} is away"),
            format!(
                "start the daemon of {paused}; if that is not possible, make sure that no process of its \
                 PostgreSQL is left and that none will start, and say so with --paused-primary-is-gone"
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
            format!("it is not known yet whether the PostgreSQL of {unseen} accepts writes"),
            format!("wait until the daemon of {unseen} can tell (`pgfo status`), or stop that PostgreSQL"),
        ));
    }
    if member == view.me() && view.is_unshown() || heard_unshown(member, view) {
        return Err(ControlError::new(
            "postgres-not-shown",
            format!("the PostgreSQL that answers {name} was not shown to be the one that {name} would fence"),
            format!("`pgfo status` on {name} says why, and what to change"),
        ));
    }
    let asked =
        if vouched { OperatorRequest::AdoptVouched { member } } else { OperatorRequest::Adopt { member } };
    if let Some(daemon) = daemon {
        daemon.tell(Observation::OperatorRequested(asked)).await;
    }
    let (missing_bytes, warning) = missing_wal(view, member).unzip();
    let plan = Plan { missing_bytes, warnings: warning.into_iter().collect(), ..Plan::default() };
    // Until the member's position is known, the command keeps asking for the plan.
    let known = postgres_of(view, member).is_some_and(|p| p.in_recovery.is_some());
    Ok(json!({ "asked": name, "primary": false, "plan": known.then_some(plan) }))
}

/// Returns how many bytes of WAL a member lacks of the furthest position known, and a sentence that says so.
pub(super) fn missing_wal(view: &MemberView, member: MemberId) -> Option<(u64, String)> {
    let own = postgres_of(view, member).filter(|p| p.system_id == view.system_id())?;
    let lsn = own.received.max(own.replayed)?;
    let last_reported = |m: MemberId| match m == view.me() {
        true => view.postgres_state(),
        false => view.peer(m)?.heartbeat.as_ref()?.postgres,
    };
    let of_members = view.settings.ids().filter(|m| *m != member).filter_map(|m| {
        let other = last_reported(m).filter(|p| p.system_id == own.system_id)?;
        Some((other.received.max(other.replayed)?, m))
    });
    let of_primary = view.primary_lsn.zip(view.announced()).filter(|((term, _), a)| *term == a.term);
    let (furthest, holder) = of_members.chain(of_primary.map(|((_, lsn), a)| (lsn, a.primary))).max()?;
    let bytes = Some(furthest.bytes_since(lsn)).filter(|bytes| *bytes > 0)?;
    let (name, holder) = (view.settings.name(member), view.settings.name(holder));
    let text = format!(
        "{name} is {} bytes of WAL behind: its WAL ends at {lsn}, and {holder} had reached {furthest}. The transactions in \
         between will be lost.",
        grouped(bytes)
    );
    Some((bytes, text))
}

/// I2: whether a member says so of itself.
fn heard_unshown(member: MemberId, view: &MemberView) -> bool {
    view.heartbeat(member).is_some_and(|h| h.electable == Err(Unelectable::PostgresNotShown))
}

/// M6: why the first primary can't be named now, if somebody knows other members: the first one's would count from then on.
fn unlike(view: &MemberView, config: &Config, peers: &Peers) -> Option<ControlError> {
    let own = known(&config.membership).now;
    let differs =
        |id: &MemberId| peers.says(*id, |hello| hello.members().is_some_and(|theirs| theirs.now != own));
    let other = view.settings.others().find(differs).filter(|_| view.before_rosters())?;
    let (me, other) = (view.settings.name(view.me()), view.settings.name(other));
    let file = members_file(&config.log.directory);
    Some(ControlError::new(
        "members-differ",
        format!("{me} and {other} know other members, and no log tells who is right"),
        format!(
            "copy {} from the one that knows all to the other, owned by postgres, or remove it there if it has none; \
             restart pgfo there, and repeat the command",
            file.display()
        ),
    ))
}

/// E10: why the first primary can't be named now, if it can't: somebody may remember an earlier one.
fn unremembered(named: MemberId, view: &MemberView) -> Option<ControlError> {
    if !view.before_rosters() {
        return None;
    }
    match view.nobody_remembers().err()? {
        Refusal::MemberUnheard { member } => {
            let silent = view.settings.name(member);
            Some(ControlError::new(
                "not-all-heard",
                format!("{silent} is not heard, and may remember a primary that the logs here have lost"),
                format!(
                    "start the daemon of {silent}, which needs no PostgreSQL for this; if its host is lost for good, \
                     start one under its name elsewhere, with an empty log. No primary is named before every member \
                     is heard, and none remembers one"
                ),
            ))
        }
        Refusal::HistoryExists if named == view.me() => Some(ControlError::new(
            "history-exists",
            "this member's log knows of no primary, but another member remembers one",
            format!(
                "wait until the primary has registered this member's new log (`pgfo status`), or name a member that \
                 remembers; see {}",
                Heading::LogsLost
            ),
        )),
        _ => None,
    }
}
