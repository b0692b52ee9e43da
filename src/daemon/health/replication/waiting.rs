//! Reports the commits that were seen to wait on the primary, and for whom they wait.

use pgfo_actors::CommitsWaiting;
use pgfo_api::status::HealthFault;
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::Awaited;
use pgfo_story::listed;
use pgfo_system::runbook::Heading;

/// Returns the wait, if it concerns the working primary. In quorum mode, the heartbeats already show that standbys are missing.
pub(crate) fn current<'w>(
    view: &MemberView,
    primary: Option<MemberId>,
    seen: Option<&'w CommitsWaiting>,
) -> Option<&'w CommitsWaiting> {
    seen.filter(|it| Some(it.primary) == primary && (it.lasted.is_some() || view.sync_state().is_none()))
}

/// Returns the fault. `known` is the one that the synchronous state shows, which has the members' own reasons.
pub(crate) fn fault(
    view: &MemberView,
    seen: Option<&CommitsWaiting>,
    known: Option<HealthFault>,
) -> Option<HealthFault> {
    let Some(seen) = seen.filter(|it| known.is_none() || it.awaited == Awaited::Checkpointer) else {
        return known;
    };
    let why = match &seen.awaited {
        Awaited::Checkpointer => "they wait for the checkpointer, which has not applied the empty \
             synchronous_standby_names yet; it does so at the latest when the current checkpoint ends: if none is in \
             progress, check that this process is running"
            .to_owned(),
        Awaited::Standbys { absent, not_flushing, not_replaying } => {
            let reasons = [
                (absent, "no WAL is streamed to"),
                (not_flushing, "the WAL has not been flushed by"),
                (not_replaying, "the WAL has not been replayed, as synchronous_commit = remote_apply requires, by"),
            ];
            let mut parts = vec![format!("synchronous_standby_names is \"{}\"", seen.setting)];
            parts.extend(reasons.into_iter().filter(|(names, _)| !names.is_empty()).map(|(names, reason)| {
                format!("{reason} {}", listed(&names.iter().map(String::as_str).collect::<Vec<_>>()))
            }));
            parts.push(match view.sync_state() {
                None => "bring the standbys back, or change the setting with `pgfo config set`".to_owned(),
                Some(_) => "check the disk, the network and the long queries of the standbys".to_owned(),
            });
            parts.join("; ")
        }
    };
    let (name, sessions) = (view.settings.name(seen.primary), sessions(seen.sessions));
    Some(HealthFault::new(Heading::CommitsWait, format!("commits wait on {name}{sessions}: {why}")))
}

/// Returns the number of waiting sessions as a parenthesis.
pub(super) fn sessions(count: u32) -> String {
    match count {
        0 => String::new(),
        1 => " (1 session is waiting)".to_owned(),
        count => format!(" ({count} sessions are waiting)"),
    }
}
